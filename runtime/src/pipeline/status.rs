//! What is known of a pipeline's connections to the outside.

use crate::secrets::Secrets;
use crate::sink::OpenSink;
use crate::wiring::EndpointName;
use rarog_connectors::connector::{ConnectionState, MessageSource};

/// The current status of a source or sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointStatus {
    pub name: EndpointName,
    pub state: ConnectionState,
    /// Messages received.
    pub received: u64,
    /// Outputs confirmed.
    pub sent: u64,
    /// Exactly-once outputs that may have been duplicated.
    pub maybe_repeated: u64,
}

impl EndpointStatus {
    pub fn of_sink(OpenSink { name, sink, .. }: &OpenSink) -> EndpointStatus {
        let (sent, maybe_repeated) = (sink.confirmed(), sink.maybe_repeated());
        EndpointStatus { name: name.clone(), state: sink.state(), received: 0, sent, maybe_repeated }
    }

    /// Returns the status of an open source. `source` is `None` unless it is a message source.
    pub fn of_source(name: &EndpointName, source: Option<&dyn MessageSource>) -> EndpointStatus {
        let (state, received) =
            source.map_or((ConnectionState::Connected, 0), |source| (source.state(), source.counts().received));
        EndpointStatus { name: name.clone(), state, received, sent: 0, maybe_repeated: 0 }
    }

    /// Redacts secrets.
    pub fn without(self, secrets: &Secrets) -> EndpointStatus {
        let state = match self.state {
            ConnectionState::Disconnected(reason) => ConnectionState::Disconnected(secrets.hidden(&reason)),
            other => other,
        };
        EndpointStatus { state, ..self }
    }

    /// Returns the status of an endpoint that is not yet open.
    pub fn waiting(name: &EndpointName) -> EndpointStatus {
        let state = ConnectionState::Connecting;
        EndpointStatus { name: name.clone(), state, received: 0, sent: 0, maybe_repeated: 0 }
    }
}

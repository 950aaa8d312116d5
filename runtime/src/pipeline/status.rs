//! What is known of a pipeline's connections to the outside.

use crate::secrets::Secrets;
use crate::sink::OpenSink;
use crate::wiring::EndpointName;
use rarog_connectors::connector::{ConnectionState, MessageSource};

/// One end of a connector, now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointStatus {
    pub name: EndpointName,
    /// Whether records can pass.
    pub state: ConnectionState,
    /// Messages that have come in by it.
    pub received: u64,
    /// Messages that went out by it and were confirmed.
    pub sent: u64,
    /// Of the outputs that were to arrive once, those that may have arrived again.
    pub maybe_repeated: u64,
}

impl EndpointStatus {
    /// Of a sink.
    pub fn of_sink(OpenSink { name, sink, .. }: &OpenSink) -> EndpointStatus {
        let (sent, maybe_repeated) = (sink.confirmed(), sink.maybe_repeated());
        EndpointStatus { name: name.clone(), state: sink.state(), received: 0, sent, maybe_repeated }
    }

    /// Of a source that has been opened; `None`: it is none of messages.
    pub fn of_source(name: &EndpointName, source: Option<&dyn MessageSource>) -> EndpointStatus {
        let (state, received) =
            source.map_or((ConnectionState::Connected, 0), |source| (source.state(), source.counts().received));
        EndpointStatus { name: name.clone(), state, received, sent: 0, maybe_repeated: 0 }
    }

    /// The same without what was read for the connection.
    pub fn without(self, secrets: &Secrets) -> EndpointStatus {
        let state = match self.state {
            ConnectionState::Disconnected(reason) => ConnectionState::Disconnected(secrets.hidden(&reason)),
            other => other,
        };
        EndpointStatus { state, ..self }
    }

    /// Of an end that waits for others to be opened first.
    pub fn waiting(name: &EndpointName) -> EndpointStatus {
        let state = ConnectionState::Connecting;
        EndpointStatus { name: name.clone(), state, received: 0, sent: 0, maybe_repeated: 0 }
    }
}

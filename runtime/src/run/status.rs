//! The status of a pipeline's sources and sinks.

use crate::output::sink::OpenSink;
use crate::support::secrets::Secrets;
use crate::wiring::EndpointName;
use rarog_connectors::connector::{ConnectionState, MessageCounts, MessageSource};
use rarog_connectors::partitions::PartitionStatus;

/// The current status of a source or sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointStatus {
    pub name: EndpointName,
    pub state: ConnectionState,
    /// Messages received.
    pub received: u64,
    /// Outputs confirmed.
    pub sent: u64,
    /// Outputs that are neither confirmed nor dead letters.
    pub pending: u64,
    /// See [`Sink::refused_repeats`](rarog_connectors::connector::Sink::refused_repeats).
    pub refused_repeats: u64,
    /// See [`OpenSink::stuck_outputs`].
    pub stuck: u64,
    /// Exactly-once outputs that may have been duplicated.
    pub maybe_repeated: u64,
    /// How often the server has lost the session of a source.
    pub sessions_lost: u64,
    pub partitions: Vec<PartitionStatus>,
}

impl EndpointStatus {
    pub fn of_sink(open @ OpenSink { name, sink, .. }: &OpenSink) -> EndpointStatus {
        let sent = sink.confirmed();
        let maybe_repeated = sink.maybe_repeated();
        EndpointStatus {
            state: sink.state(),
            sent,
            maybe_repeated,
            pending: open.activity.pending(),
            refused_repeats: sink.refused_repeats(),
            stuck: open.stuck_outputs(),
            ..EndpointStatus::waiting(name)
        }
    }

    /// Returns the status of an open source. `source` is `None` unless it is a message source.
    pub fn of_source(name: &EndpointName, source: Option<&dyn MessageSource>) -> EndpointStatus {
        let state = source.map_or(ConnectionState::Connected, |source| source.state());
        let MessageCounts { received, sessions_lost, .. } = source.map(|source| source.counts()).unwrap_or_default();
        let partitions =
            source.and_then(|source| source.partitioned()).map(|source| source.statuses()).unwrap_or_default();
        EndpointStatus { state, received, sessions_lost, partitions, ..EndpointStatus::waiting(name) }
    }

    /// Redacts secrets.
    pub fn redacted(self, secrets: &Secrets) -> EndpointStatus {
        let state = match self.state {
            ConnectionState::Disconnected(reason) => ConnectionState::Disconnected(secrets.redact_text(&reason)),
            other => other,
        };
        EndpointStatus { state, ..self }
    }

    /// Returns the status of an endpoint that is not yet open.
    pub fn waiting(name: &EndpointName) -> EndpointStatus {
        let state = ConnectionState::Connecting;
        EndpointStatus {
            name: name.clone(),
            state,
            received: 0,
            sent: 0,
            pending: 0,
            refused_repeats: 0,
            stuck: 0,
            maybe_repeated: 0,
            sessions_lost: 0,
            partitions: Vec::new(),
        }
    }
}

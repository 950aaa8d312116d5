//! What comes in by a source and goes out by a sink, whatever the kind of the connector.
//!
//! ```text
//!   source ── Message ──> pipeline ── Output ──> sink
//!          <── Receipt ──          <── Outcome ──
//! ```

use bytes::Bytes;
use std::sync::Arc;

/// A message as it came.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub payload: Bytes,
    /// The topic it was published to.
    pub topic: Arc<str>,
    /// Packet id; 0 for QoS 0.
    pub packet_id: u16,
    /// Whether the broker marked it as sent before.
    pub dup: bool,
    /// Whether it is a retained message.
    pub retain: bool,
    /// The number of the connection it came over.
    pub generation: u64,
    /// Quality of service it was delivered with.
    pub qos: Qos,
    /// What to acknowledge it by.
    pub receipt: Receipt,
}

/// Names one delivered message towards its source.
///
/// Receipts of one process are unique: they hold across connections, and rise in the order in
/// which messages were delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Receipt(pub(crate) u64);

impl Receipt {
    /// The receipt of a message that needs no acknowledgement (QoS 0).
    pub const NONE: Receipt = Receipt(0);
}

/// One message to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// Topic without wildcards.
    pub topic: Arc<str>,
    pub payload: Bytes,
    /// Value of the user property `rarog-id`; empty leaves the property out.
    pub rarog_id: Arc<str>,
    /// Quality of service.
    pub qos: Qos,
    /// Whether the broker keeps it for later subscribers.
    pub retain: bool,
    /// The sender's own mark; comes back with the outcome.
    pub tag: u64,
}

/// Names one output between sending it and its [`Outcome`]; tickets rise by one.
///
/// The outcome may be reported before `send` has returned: [`Output::tag`] is known earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// What became of an output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The broker has it (QoS 1), or it was handed to the network (QoS 0).
    Confirmed {
        /// The ticket it was sent under.
        ticket: Ticket,
        /// [`Output::tag`].
        tag: u64,
    },
    /// The broker refuses it; it is in nobody's hands any more but the receiver's of this.
    Failed(Box<RefusedOutput>),
}

/// An output that the broker refuses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedOutput {
    /// The ticket it was sent under.
    pub ticket: Ticket,
    /// The output, for the dead letters.
    pub output: Output,
    pub reason: String,
}

/// Quality of service of a subscription or a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Qos {
    /// QoS 0: nothing is acknowledged; what is on its way when a connection ends is lost.
    AtMostOnce,
    /// QoS 1: acknowledged; may come more than once.
    #[default]
    AtLeastOnce,
}

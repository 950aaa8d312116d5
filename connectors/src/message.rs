//! The protocol-neutral messages that sources produce and the outputs that sinks accept.
//!
//! ```text
//!   source ── Message ──> pipeline ── Output ──> sink
//!          <── Receipt ──          <── Outcome ──
//! ```
//!
//! Protocol details travel in three opaque types that the runtime carries but only the connector interprets:
//! [`MessagePosition`], [`ResumeState`] and [`SendOptions`].

use bytes::Bytes;
use std::sync::Arc;
use std::time::SystemTime;

/// A message received by a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub payload: Bytes,
    /// The topic, request path or listening address that the message was sent to.
    pub topic: Arc<str>,
    /// The partitioning key, if the protocol has one.
    pub key: Option<Bytes>,
    /// Header names and values, in the order received.
    pub headers: Vec<(Arc<str>, Bytes)>,
    /// The timestamp assigned by the broker, if the protocol has one.
    pub timestamp: Option<SystemTime>,
    /// The position at the broker. `None` if the message is never redelivered, or cannot be identified when it is.
    pub position: Option<MessagePosition>,
    /// The token to acknowledge the message with; [`Receipt::NONE`] if it needs no acknowledgement.
    pub receipt: Receipt,
    /// Whether the broker marked the message as a redelivery.
    pub is_redelivered: bool,
    /// Whether the message is part of the snapshot that the broker sends to a new subscriber, rather than a live update.
    pub is_snapshot: bool,
    /// The partition and offset, if the topic is partitioned.
    pub place: Option<RecordPlace>,
    /// Whether it has no payload at all, as opposed to an empty one.
    pub is_tombstone: bool,
    /// Why it is a dead letter, if its source could not convert it.
    pub rejection: Option<Arc<str>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPlace {
    pub partition: u32,
    pub offset: u64,
}

impl Message {
    /// Creates a live message without metadata that needs no acknowledgement. Does not allocate.
    pub fn new(topic: Arc<str>, payload: Bytes) -> Message {
        Message {
            payload,
            topic,
            key: None,
            headers: Vec::new(),
            timestamp: None,
            position: None,
            receipt: Receipt::NONE,
            is_redelivered: false,
            is_snapshot: false,
            place: None,
            is_tombstone: false,
            rejection: None,
        }
    }

    pub(crate) fn of_partition(topic: Arc<str>, payload: Bytes, place: RecordPlace) -> Message {
        // Offsets have far fewer than 48 bits.
        let position = MessagePosition::new(place.offset ^ u64::from(place.partition).rotate_left(48), 0);
        Message { place: Some(place), position: Some(position), ..Message::new(topic, payload) }
    }
}

/// The position of a message at its broker. The connector defines what the two numbers mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessagePosition {
    id: u64,
    context: u64,
}

impl MessagePosition {
    /// Creates a position. `id` must be the same for every delivery of a message; `context` is private to the connector.
    pub const fn new(id: u64, context: u64) -> MessagePosition {
        MessagePosition { id, context }
    }

    /// Returns the number that identifies the message across redeliveries, together with its topic and payload.
    ///
    /// Output ids are derived from it, so a connector must not change how it is computed.
    pub const fn id(self) -> u64 {
        self.id
    }

    pub(crate) const fn context(self) -> u64 {
        self.context
    }
}

/// The state that a source needs to resume from a checkpoint, serialized by its connector and stored verbatim.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ResumeState(Vec<u8>);

impl ResumeState {
    pub fn from_bytes(bytes: Vec<u8>) -> ResumeState {
        ResumeState(bytes)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The token with which a message is acknowledged to its source.
///
/// The receipts of a source are unique across reconnects and increase in delivery order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Receipt(pub(crate) u64);

impl Receipt {
    /// The receipt of a message that needs no acknowledgement.
    pub const NONE: Receipt = Receipt(0);

    /// Creates the receipt with this number, which must be positive.
    pub const fn new(number: u64) -> Receipt {
        Receipt(number)
    }
}

/// A message to send to a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The topic, without wildcards.
    pub topic: Arc<str>,
    pub payload: Bytes,
    /// The deduplication id, sent as `rarog-id` where the protocol allows it. Omitted if empty.
    pub rarog_id: Arc<str>,
    /// The options of the output's [`Destination`](crate::connector::Destination).
    pub options: SendOptions,
    /// A number chosen by the caller and returned with the [`Outcome`].
    pub tag: u64,
    /// `None` stands for the default. Checkpoints store only its key and headers.
    pub metadata: Option<Box<OutputMetadata>>,
}

impl Output {
    pub fn metadata(&self) -> &OutputMetadata {
        static DEFAULT: OutputMetadata = OutputMetadata::JSON;
        self.metadata.as_deref().unwrap_or(&DEFAULT)
    }

    /// Returns what follows the payload in a byte stream. Binary formats delimit themselves.
    pub(crate) fn terminator(&self) -> &'static [u8] {
        if self.metadata().is_binary { b"" } else { b"\n" }
    }
}

/// The pseudo-header with the event time of an output, in ms. No real header can have this name.
pub const EVENT_TIME_HEADER: &str = ":time";

/// Output metadata that some sinks need in addition to the payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputMetadata {
    /// The media type of the payload.
    pub content_type: &'static str,
    pub is_binary: bool,
    /// Whether the payload may share a request with others, separated by line breaks, and be sent again without effect.
    pub is_batchable: bool,
    /// Whether a user has replayed its dead letter.
    pub is_resent: bool,
    /// Valid names with values that contain no control characters.
    pub headers: Vec<(Arc<str>, String)>,
    /// The key of a Kafka record.
    pub key: Option<Bytes>,
    /// The first line of a file of such payloads, with its line break.
    pub file_header: Option<Arc<[u8]>>,
    /// Outputs with equal keys must arrive in order.
    pub order_key: u64,
}

impl OutputMetadata {
    pub const JSON: OutputMetadata = OutputMetadata {
        content_type: "application/json",
        is_binary: false,
        is_batchable: false,
        is_resent: false,
        headers: Vec::new(),
        key: None,
        file_header: None,
        order_key: 0,
    };
}

/// Per-destination options, encoded by the connector that planned the destination.
///
/// Checkpoints store the encoding with each pending output, so a connector must not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendOptions([u8; 2]);

impl SendOptions {
    pub const fn from_bytes(bytes: [u8; 2]) -> SendOptions {
        SendOptions(bytes)
    }

    pub const fn to_bytes(self) -> [u8; 2] {
        self.0
    }
}

impl Default for SendOptions {
    /// The options of a destination that has none. Every connector decodes them as its own defaults.
    fn default() -> SendOptions {
        SendOptions([1, 0])
    }
}

/// Identifies an output between sending it and its [`Outcome`]. Tickets are consecutive.
///
/// The outcome may be reported before `send` returns the ticket; use [`Output::tag`] to correlate in that case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The final result of sending an output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The server confirmed the output or, if the destination has no confirmations, the operating system accepted it.
    Confirmed {
        ticket: Ticket,
        /// The output's [`Output::tag`].
        tag: u64,
    },
    /// The output was rejected and will not be retried. The receiver of the outcome must dead-letter it.
    Failed(Box<RefusedOutput>),
}

/// An output that cannot be delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedOutput {
    pub ticket: Ticket,
    pub output: Output,
    pub reason: String,
}

/// The user property that carries an output's id.
pub const ID_PROPERTY: &str = "rarog-id";

//! Rejected records and the reasons for rejection (docs/dead-letters.md).

/// Why a line or message is no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reason {
    /// Not JSON, or nested deeper than the limit.
    BadJson,
    /// JSON, but no object.
    NotObject,
    /// Not text, where text is asked for.
    BadText,
    /// The field that is to be taken apart is no array.
    NoArray,
    /// Nothing says which type it has.
    NoType,
    /// Not a line of the `.evt` format.
    BadLine,
    /// Not valid in its binary format.
    BadPayload,
    /// A Sparkplug metric whose alias no birth message has defined.
    UnknownAlias,
    /// The time field is there and cannot be read.
    BadEventTime,
    /// A declared field has a value of another type.
    BadField,
    /// Longer than [`super::MESSAGE_BYTES`].
    TooLarge,
    /// Live: too far ahead of the wall clock.
    Future,
}

impl Reason {
    /// Returns the name used in dead letters and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Reason::BadJson => "bad_json",
            Reason::NotObject => "not_object",
            Reason::BadText => "bad_text",
            Reason::NoArray => "no_array",
            Reason::NoType => "no_type",
            Reason::BadLine => "bad_line",
            Reason::BadPayload => "bad_payload",
            Reason::UnknownAlias => "unknown_alias",
            Reason::BadEventTime => "bad_event_time",
            Reason::BadField => "bad_field",
            Reason::TooLarge => "too_large",
            Reason::Future => "future",
        }
    }
}

/// Why a record could not be decoded, on its way to becoming a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DecodeError {
    pub reason: Reason,
    /// Human-readable error message.
    pub detail: String,
}

impl DecodeError {
    #[cold]
    pub fn new(reason: Reason, detail: impl Into<String>) -> DecodeError {
        DecodeError { reason, detail: detail.into() }
    }
}

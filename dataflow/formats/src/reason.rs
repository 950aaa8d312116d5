//! Why a record is rejected.

/// Why a line or message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reason {
    /// Not JSON, or nested deeper than the limit.
    BadJson,
    /// Valid JSON, but not an object.
    NotObject,
    /// Not valid text, although the format requires it.
    BadText,
    /// The field to unnest is not an array.
    NoArray,
    /// The event type cannot be determined.
    NoType,
    /// Not a line of the `.evt` format.
    BadLine,
    /// Not valid in its binary format.
    BadPayload,
    /// A Sparkplug metric whose alias no birth message has defined.
    UnknownAlias,
    /// The time field is present but cannot be parsed.
    BadEventTime,
    /// A declared field has a value of another type.
    BadField,
    /// Longer than [`rarog_columns::limits::message_bytes`].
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

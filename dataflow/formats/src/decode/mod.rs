//! Decodes files and messages into columnar rows (docs/connectors/formats.md).
//!
//! ```text
//! JSON ───► scanner ──┐
//! CSV ────► cells ────┼─► tokens ─► recipe ─► columns of the input
//! Arrow ──► columns ──┤
//! binary ─► codec ────┘
//! ```
//! Decoding takes a single pass. Every byte of a document is validated, and declared fields are type-checked even if
//! unused, but only the fields that the plan reads become columns. Any number of threads can share one [`Decoder`].
//!
//! Connectors supply the bytes, and the host handles rejected records.

mod advice;
mod chunk;
mod columnar;
mod computed_time;
mod connect;
mod counts;
pub mod csv;
mod decoder;
mod envelope;
mod error;
mod event_time;
mod evt;
mod fingerprint;
mod interleave;
mod irregular;
pub(crate) mod json_document;
mod lines;
mod member_paths;
mod messages;
mod mismatch;
mod nested;
mod notes;
mod paths;
mod payload;
mod ranking;
mod reading;
mod recipe;
mod record_key;
mod record_lines;
mod recorded;
mod repeated_hour;
mod row_builder;
mod scan;
mod schema_row;
mod shared;
mod tables;
mod template;
mod text_chunk;
mod text_lines;
mod time_carry;
mod time_text;
mod timed;
mod tombstone;
mod transcode;
mod translation;
mod typed;
mod unread;
mod vital_fields;

pub use chunk::{DeadRecord, DecodedChunk, RecordRemark};
pub use columnar::{ColumnBatch, ColumnRequest};
pub use decoder::{DecodedMessages, Decoder};
pub use envelope::{BrokerEnvelope, RecordedBytes, RecordedEnvelope};
pub use evt::batch_offset_after;
pub use fingerprint::{ComparedFields, Fingerprint, Fingerprinter};
pub use interleave::interleave;
pub use messages::IncomingMessage;
pub use notes::{DecodeNotes, DecodedClocks};
pub use rarog_columns::json::marked::unmarked;
pub use rarog_columns::json::token::JSON_DEPTH;
pub use reading::{TopicReading, TopicReadings};
pub use record_key::RecordKey;
pub use record_lines::RecordLines;
pub use recorded::{RecordedMessage, TranslatedRecord};
pub use text_chunk::{
    OffsetMapper, RecordSource, SourceFile, TEXT_CHUNK_BYTES, TextChunk, TextForm, TextSyntax, chunk_bytes,
};
pub use time_carry::{ClockChain, LastTime, TimeCarry, TimeCarryChain};
pub use timed::{RecordTimer, TimedRecord, TimedRecords};
pub use unread::{TypeOrigin, UnreadRecord};

/// Maximum size of a chunk's text, because spans have 31 bits.
pub const CHUNK_BYTES: usize = 1 << 30;
/// Timestamps before 2000 may be in a misread unit, or come from a clock that was never set.
const EARLY_BEFORE_NS: i64 = 946_684_800 * 1_000_000_000;

#[cfg(test)]
mod tests;

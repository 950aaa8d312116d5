//! Recordings: a snapshot of a live pipeline and the chunks that follow it, as `.evt` text
//! (docs/internals/stored-formats.md).
//!
//! ```text
//!  intake, host ──> IntakeObservers ──> Recorder ──> text ──> RecordingReader ──> Replay
//!  secondaries ───────────┘
//! ```
//! Invariant: with the recorded program, a replay feeds the dataflow the same chunks as the live run. It makes no
//! ordering or idleness decisions of its own.

mod decoder;
mod format;
mod lines;
mod notes;
pub(crate) mod observers;
mod reader;
mod recorder;
mod snapshot;
mod sources;

pub(crate) use format::{ChunkHeader, RecordingHeader};
pub use format::{RecordingItem, is_header, is_preamble};
pub(crate) use lines::render;
pub use notes::RecordedAnswers;
pub(crate) use notes::{RecordedNotes, answer_line, enrich_name, found_lines, has_notes};
pub use reader::NO_RECORDED_STATE;
pub use reader::is_recording;
pub(crate) use reader::{RecordingReader, starts_recording};
pub use recorder::{MAX_STATE_BYTES, Recorder, RecordingOptions};

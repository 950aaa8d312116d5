//! `.watermark`: late records, reordering, and per-key clocks (docs/language/time.md).

pub(super) mod per_key;
pub(super) mod reorder;
pub(super) mod waiting_records;

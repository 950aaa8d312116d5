//! `.watermark`: late records, reordering, and per-key clocks (docs/language/time.md).

pub(crate) mod per_key;
pub(super) mod reorder;
pub(crate) mod waiting_records;

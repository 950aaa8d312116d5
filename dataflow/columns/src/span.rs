//! The place of a text in the buffers of a chunk.

/// Start and length in bytes; see `StrColumn`.
pub type StrSpan = (u32, u32);

/// The span start that marks a null row.
pub const NULL_SPAN: u32 = u32::MAX;

/// Set in the start of a span that points into `StrColumn::extra`.
pub const EXTRA_BIT: u32 = 1 << 31;

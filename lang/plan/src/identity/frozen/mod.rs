//! The texts that ids hash. They resemble `Debug` output and descriptions, but every name in them is a literal of this
//! module.
//!
//! Invariant: checkpoints store these hashes, so the text of an existing plan never changes. A new variant gets a new
//! name, and a new field is written only if it differs from its default.

mod encoding;
mod expr_text;
mod function_names;
mod table_definition;

pub(super) use encoding::{IdPart, encoded};
pub(super) use expr_text::ExprText;
pub use table_definition::table_definition;

//! Terminal output that several commands share.

mod document;
mod screen;
mod style;
mod table;

pub use document::{Document, print};
pub use screen::TerminalScreen;
pub use style::{Style, unified};
pub use table::{aligned, table};

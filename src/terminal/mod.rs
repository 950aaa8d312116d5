//! Terminal output that several commands share.

mod document;
mod prompt;
mod screen;
mod style;
mod table;

pub use document::{Document, print};
pub use prompt::confirm;
pub use screen::TerminalScreen;
pub use style::{Style, unified};
pub use table::{aligned, table};

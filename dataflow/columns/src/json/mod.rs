//! Reads JSON values into columns. Columns keep nested values and whole records as JSON text, and parse them on demand.

pub mod entries;
pub mod marked;
pub mod number;
pub mod rounding;
pub mod string;
pub mod texts;
pub mod token;
pub mod value;

//! Columns and batches of rows: the data that formats produce and operators exchange.

pub mod batch;
pub mod column;
pub mod cpu;
pub mod json;
pub mod key_hash;
pub mod limits;
pub mod span;

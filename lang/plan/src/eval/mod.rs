//! The scalar semantics of the language, shared by constant folding, the kernels' fallback path and their test oracle.
//!
//! ```text
//! effort ◄─ order ◄─ ops ◄─ access ◄─ builtin ◄─ interpreter      (comparison, operators, indexing, calls)
//! text ◄─ json   time ◄─ convert, written_time          (formatting and parsing)
//! ```
//! All functions here are total: an undefined operation returns null and never panics.

pub mod access;
pub mod builtin;
pub mod convert;
pub mod effort;
pub mod interpreter;
#[cfg(test)]
mod laws;
pub mod nesting;
pub mod ops;
pub mod order;
pub mod sum;

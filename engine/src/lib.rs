//! Runs VPL programs inside a Rust program.

#[cfg(feature = "why")]
#[doc(hidden)]
pub mod why;

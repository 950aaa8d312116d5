//! Compiles VPL source to a checked [`plan::Plan`] and reports all diagnostics in one pass.
//!
//! ```text
//! text ─► lexer ─► parser ─► ast ─► checker ─► plan ─► explain, graph
//!                                     └─► diagnostics
//! ```
//! The crate does no I/O: imports are read through a callback that the caller provides.

pub mod analysis;
pub mod ast;
pub mod check;
pub mod compile;
pub mod connector_kind;
pub mod embedded;
pub mod explain;
pub mod explanation;
pub mod format;
pub mod graph;
pub mod lexer;
pub mod parser;
pub mod redaction;
pub mod render;
pub mod written;

pub use rarog_plan::{
    codec, describe, diagnostic, edit, eval, evt, field_name, hash, identity, input_end, limits, model, plan, span,
    time_zone, topic, types, value, variables,
};

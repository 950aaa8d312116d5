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
pub mod codec;
pub mod compile;
pub mod composed;
pub mod connector_kind;
pub mod describe;
mod describe_tables;
pub mod diagnostic;
mod edit_distance;
pub mod embedded;
pub mod eval;
pub mod evt;
mod expand;
pub mod explain;
pub mod format;
pub mod graph;
pub mod hash;
pub mod lexer;
pub mod limits;
mod locals;
pub mod model;
pub mod parser;
pub mod plan;
pub mod render;
mod rewrite;
pub mod span;
pub mod stable_id;
pub mod time_zone;
pub mod topic;
pub mod value;
pub mod variables;
pub mod written;

//! The PostgreSQL connector: key lookups, table fetches and a sink.
//!
//! ```text
//!   kind ──> config ──> login ──> connection ── rows as text ──> json
//!            sink ──> rows ───> transaction
//! ```
//! Keys and values use the text format, which the server supports for every type. Invariant: keys are never
//! interpolated into SQL.

mod config;
mod connection;
mod cursor;
mod json;
mod kind;
mod login;
mod position;
mod probe;
mod queries;
mod rows;
mod sink;
mod target;

pub use kind::{DATABASE, POSTGRES, PostgresKind};

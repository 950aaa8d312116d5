//! PostgreSQL: asked for the first row that a key gives or for all rows of a table, or written to.
//!
//! ```text
//!   kind ──> config ──> login ──> connection ── rows as text ──> json
//!            sink ──> rows ───> transaction
//! ```
//! Keys and values travel as text, which the server reads and writes for every type. Invariant: a key is never a part of SQL.

mod config;
mod connection;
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

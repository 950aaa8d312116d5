//! PostgreSQL: asked for the first row that a key gives, or for all rows of a table.
//!
//! ```text
//!   kind ──> config ──> login ──> connection ── rows as text ──> json
//! ```
//! Keys and values travel as text, which the server reads and writes for every type. Invariant: a key is never a part of SQL.

mod config;
mod connection;
mod json;
mod kind;
mod login;
mod queries;

pub use kind::{DATABASE, POSTGRES, PostgresKind};

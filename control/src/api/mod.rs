//! What all HTTP servers share: those of coordinators, workers and Raft nodes, and `rarog run --metrics`.
//!
//! ```text
//!   Listener ──> server ──> cors, auth, limits ──> handler of a Route ──> extract ──> page, error
//!
//!   Route ──> RouteTable ──> axum's Router, and the AccessRules by which callers are let in
//!     └──> Operation ──────> the same as an OpenAPI document
//! ```
//! Each call is described once, with its path, who may make it, what it takes and what it answers. Invariant: routers are made of
//! [`ApiRoute`]s, and there is no route without an [`auth::Access`], so nothing is served to everybody because somebody forgot a rule,
//! and the document shows what is there. Only [`types`] knows coordinators, workers or Raft.

pub mod auth;
#[cfg(test)]
pub(crate) mod conformance;
pub mod cors;
mod document;
pub mod error;
pub mod extract;
pub mod limits;
pub mod page;
pub mod read_allowance;
mod route;
mod route_table;
mod schema;
pub mod server;
pub mod types;
mod write_deadline;

pub use document::{OpenApiDocument, openapi};
pub use route::{ApiRoute, CLUSTER_BASE, Operation, ResponseBody, below, delete, get, not_offered, post, put};
pub use route_table::{AccessRules, RouteTable, no_such_method, no_such_path};
pub use schema::BodyType;

/// The header of event streams that turns off response buffering in nginx.
pub const UNBUFFERED: (&str, &str) = ("x-accel-buffering", "no");

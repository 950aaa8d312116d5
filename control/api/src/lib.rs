//! What the servers and clients of the control plane share: the [`types`] of the REST API, the frames of agents ([`wire`]),
//! an HTTP client, and the parts of an HTTP server.
//!
//! ```text
//!   Listener ──> server ──> cors, auth, limits ──> handler of a Route ──> extract ──> page, error
//!
//!   Route ──> RouteTable ──> axum's Router, and the AccessRules that authorize requests
//!     └──> Operation ──────> the same as an OpenAPI document
//! ```
//! Each route is defined once, with its path, access rule, request and responses. Invariant: routers are built from
//! [`ApiRoute`]s, each of which has an [`auth::Access`], so no route is public by accident and the document matches the
//! server.

pub mod auth;
mod cluster_errors;
#[cfg(feature = "testing")]
pub mod conformance;
pub mod coordinator_rpc;
pub mod cors;
mod document;
pub mod error;
pub mod exposition;
pub mod extract;
pub mod http_client;
pub mod injection;
pub mod limits;
pub mod line_marks;
pub mod page;
pub mod read_allowance;
pub mod revocation;
mod route;
mod route_table;
mod schema;
pub mod seams;
pub mod server;
pub mod server_error;
pub mod state_changes;
pub mod types;
pub mod units;
pub mod wire;
mod write_deadline;

pub use document::{OpenApiDocument, openapi};
pub use route::{
    ApiRoute, CLUSTER_BASE, EDITOR_BASE, OVERVIEW_BASE, Operation, ResponseBody, delete, get, not_offered, post, put,
    with_prefix,
};
pub use route_table::{AccessRules, RouteTable, no_such_method, no_such_path};
pub use schema::BodyType;

/// The header of event streams that turns off response buffering in nginx.
pub const UNBUFFERED: (&str, &str) = ("x-accel-buffering", "no");

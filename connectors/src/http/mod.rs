//! HTTP: a sink that posts each output until it is answered for good, and a source that answers when effects are safe.
//!
//! Version 1.1, requests also over TLS; each end is a task with others below it. Invariants: no queue without a
//! bound, an output is forgotten only confirmed or reported as failed, a request is answered with 200 only when everything
//! that it caused is safe.

mod body;
mod client;
mod cloud_event;
mod config;
mod fetch;
mod kind;
mod order;
mod pages;
mod request;
mod sink;
mod source;
mod tls;
mod url;

pub use body::MESSAGE_LIMIT_BYTES;
pub(crate) use client::with_cause;
pub use config::{HttpSinkConfig, HttpTarget, TargetError};
pub(crate) use fetch::exchange;
pub use kind::{HttpKind, webhook};
pub use request::BODY_LIMIT_BYTES;
pub use sink::{HttpSink, HttpSinkCounters};
pub use source::{HttpSource, HttpSourceConfig, HttpSourceCounters};
pub use url::{Url, UrlError};

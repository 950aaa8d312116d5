//! The HTTP connector: a sink that retries each output until it gets a final response, and a source that responds once
//! effects are durable.
//!
//! Both use HTTP/1.1, and outgoing requests can use TLS and a proxy. Each runs as a task with subtasks. Invariants: all
//! queues are bounded; an output is dropped only after it is confirmed or reported as failed; a request gets 200
//! only after all its effects are durable.

mod batch;
mod body;
mod client;
mod cloud_event;
mod config;
mod connect;
mod cors;
mod fetch;
mod kind;
mod lane;
mod order;
mod pages;
mod pool;
mod proxy;
mod remote_write;
mod request;
mod sink;
mod sink_settings;
mod source;
mod url;

pub use self::url::Url;
pub use crate::error::UrlError;
pub use body::{BodyError, message_limit_bytes, set_message_limit_bytes};
pub use client::{ExchangeError, HttpClient};
pub use cloud_event::FieldUse;
pub use config::{Batching, HttpSinkConfig, HttpTarget, TargetError};
pub(crate) use kind::with_request_options;
pub use kind::{HttpKind, webhook, webhook_with};
pub(crate) use proxy::basic_login;
pub use proxy::{Proxy, ProxyError};
pub use request::{BODY_LIMIT_BYTES, json_objects};
pub use sink::{HttpSink, HttpSinkCounters};
pub use source::{HttpSource, HttpSourceConfig, HttpSourceCounters, ServedPath};

pub(crate) use client::retry_after;

//! Key lookups of hashes and JSON strings in Redis and compatible servers.
//!
//! Cluster and Sentinel are not supported. Invariant: the connector never writes.

mod connection;
mod keys;
mod kind;

pub use kind::RedisKind;

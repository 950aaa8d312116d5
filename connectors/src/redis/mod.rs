//! Redis, and servers that speak its protocol: asked for the hash or the JSON under a key.
//!
//! One server, no cluster and no sentinels. Invariant: nothing is written there.

mod connection;
mod keys;
mod kind;

pub use kind::RedisKind;

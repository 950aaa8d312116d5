//! Tests key lookups and table sources against local servers.

mod from_files;
mod from_http;
mod from_mqtt;
mod from_postgres;
mod from_redis;
mod setups;
pub mod uses;

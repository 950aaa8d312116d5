//! The declarations of all connector kinds, and the syntax of their addresses. Checking a program needs only these, and
//! so links no broker client.

pub mod console;
pub mod declaration;
pub mod duration;
pub mod file;
pub mod generator;
pub mod host_port;
pub mod http;
pub mod http_path;
pub mod kafka;
pub mod mqtt;
pub mod nats;
pub mod postgres;
pub mod redis;
mod shared;
pub mod tcp;
pub mod url_secrets;
pub mod websocket;

pub use declaration::KindDeclaration;

/// All connector kinds, in display order.
pub static KINDS: &[&KindDeclaration] = &[
    &mqtt::MQTT,
    &file::FILE,
    &file::STDIN,
    &console::STDOUT,
    &console::CONSOLE,
    &http::HTTP,
    &generator::GENERATOR,
    &tcp::TCP,
    &postgres::POSTGRES,
    &postgres::DATABASE,
    &redis::REDIS,
    &kafka::KAFKA,
    &nats::NATS,
    &websocket::WEBSOCKET,
];

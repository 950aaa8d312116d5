//! The declarations of all connector kinds. They are plain data, so checking a program links no broker client.

pub mod console;
pub mod declaration;
pub mod file;
pub mod generator;
pub mod http;
pub mod kafka;
pub mod mqtt;
pub mod nats;
pub mod postgres;
pub mod redis;
mod shared;
pub mod tcp;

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
];

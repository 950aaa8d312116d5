//! NATS: core subjects, and JetStream as a partitioned source (docs/adr/0024-kafka-and-nats.md).

mod config;
mod jetstream;
mod kind;
mod puller;
mod sink;
mod subject;
mod subscriber;

pub use kind::NatsKind;

//! Kafka, on librdkafka (docs/adr/0024-kafka-and-nats.md). Without the feature `kafka`, only its declaration exists.

#[cfg(feature = "kafka")]
mod admin;
#[cfg(feature = "kafka")]
mod client;
#[cfg(feature = "kafka")]
mod config;
#[cfg(feature = "kafka")]
mod ffi;
#[cfg(feature = "kafka")]
mod kind;
#[cfg(not(feature = "kafka"))]
mod left_out;
#[cfg(feature = "kafka")]
mod oauth;
#[cfg(feature = "kafka")]
mod record_form;
#[cfg(feature = "kafka")]
mod sink;
#[cfg(feature = "kafka")]
mod source;
#[cfg(feature = "kafka")]
mod topic_rules;
#[cfg(feature = "kafka")]
mod writer;

#[cfg(feature = "kafka")]
pub use kind::KafkaKind;
#[cfg(not(feature = "kafka"))]
pub use left_out::LeftOutKafka as KafkaKind;

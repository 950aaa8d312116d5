//! Tracks data in flight between sources and sinks: which outputs a message has caused, when it can be acknowledged,
//! and the ids that identify duplicate outputs.

pub mod acknowledgements;
pub mod attributes;
pub mod causes;
pub mod hold;
pub mod outbox;
pub mod output_id;
pub mod progress;
pub mod responses;
pub mod sink_outputs;
pub(crate) mod writers;

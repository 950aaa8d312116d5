//! What is under way between sources and sinks: which outputs a message has caused, when it may be acknowledged, and the ids by
//! which repeated outputs are told.

pub mod acknowledgements;
pub mod causes;
pub mod hold;
pub mod outbox;
pub mod output_id;
pub mod progress;

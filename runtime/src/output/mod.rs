//! What leaves a pipeline: results, the outputs of sinks and their delivery, and dead letters.

pub mod dead_letters;
pub mod delivery;
pub mod position;
pub mod results;
pub mod sink;
pub mod unusable_input;

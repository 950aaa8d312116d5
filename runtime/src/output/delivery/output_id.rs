//! The id of an output: sent as `rarog-id`, the same whenever the same cause is processed again.
//!
//! ```text
//! id = hash128(pipeline, incarnation, output node, cause of the row)
//! ```
//! Pure. Invariant: an id depends on nothing but these, in particular not on where chunks were cut, on the number of
//! threads or on the process.

use super::causes::unique;
use rarog_dataflow::batch::RecordCause;
use rarog_plan::hash::hash128;

/// The producer of outputs: one incarnation of a program under one name. A run that forgets its session is a new
/// incarnation, because the broker then gives the same positions to other messages.
#[derive(Debug, Clone, Copy)]
pub struct ProducerIdentity(RecordCause);

impl ProducerIdentity {
    pub fn new(name: &str, incarnation: u64) -> ProducerIdentity {
        let (high, low) = hash128(name.as_bytes());
        ProducerIdentity(RecordCause::of([high, low, incarnation]))
    }

    /// `writer` is the [id](super::writers::OutputWriter::id) of the output node.
    pub fn output_id(self, writer: u64, cause: Option<RecordCause>) -> u128 {
        let [pipeline, incarnation] = self.0.halves();
        let [high, low] = cause.unwrap_or_else(unique).halves();
        RecordCause::of([pipeline, incarnation, writer, high, low]).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn id_depends_on_every_component() {
        let mut ids = HashSet::new();
        for (name, incarnation) in [("a", 0), ("b", 0), ("a", 1)] {
            for (writer, cause) in [(0, Some(1)), (1, Some(1)), (0, Some(1 << 64)), (0, None), (0, None)] {
                assert!(ids.insert(ProducerIdentity::new(name, incarnation).output_id(writer, cause.map(RecordCause))));
            }
        }
        assert!(ids.contains(&ProducerIdentity::new("a", 0).output_id(0, Some(RecordCause(1)))));
    }
}

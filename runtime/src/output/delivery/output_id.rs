//! The id of an output: sent as `rarog-id`, the same whenever the same cause is processed again.
//!
//! ```text
//! id = hash128(pipeline, incarnation, cause, output node, index among the outputs of that cause and node)
//! ```
//! Pure. Invariant: an id depends on nothing but these, in particular not on where chunks were cut, on the number of
//! threads or on the process.

use rarog_dataflow::batch::RecordCause;
use rarog_plan::hash::hash128;
use rarog_plan::plan::NodeId;
use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;

/// The 128-bit deduplication id of an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OutputId(pub u64, pub u64);

impl OutputId {
    /// Formats the id as 32 hexadecimal digits.
    pub fn text(self) -> String {
        format!("{:016x}{:016x}", self.0, self.1)
    }

    /// Derives the cause of one of several parts. Part 0 keeps the original id.
    pub fn nth(self, part: u64) -> OutputId {
        if part == 0 { self } else { mix(&[self.0, self.1, 6, part, 0]) }
    }
}

impl From<OutputId> for RecordCause {
    fn from(OutputId(high, low): OutputId) -> RecordCause {
        RecordCause(u128::from(high) << 64 | u128::from(low))
    }
}

impl From<RecordCause> for OutputId {
    fn from(RecordCause(cause): RecordCause) -> OutputId {
        OutputId((cause >> 64) as u64, cause as u64)
    }
}

/// The producer of outputs: one incarnation of a program under one name. A run that forgets its session is a new
/// incarnation, because the broker then gives the same positions to other messages.
#[derive(Debug, Clone, Copy)]
pub struct ProducerIdentity(OutputId);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputCause<'m> {
    /// A message. Two messages with the same topic, id and payload are indistinguishable.
    Message {
        topic: &'m str,
        /// The [id](rarog_connectors::message::MessagePosition::id) of its position.
        id: u64,
        payload: &'m [u8],
    },
    /// A record of a source with positions.
    Position {
        /// Index of the source.
        source: u32,
        /// Number of the record.
        position: u64,
    },
    /// The result of a window.
    Window {
        operator: NodeId,
        /// Hash of its key.
        key: u64,
        /// Its end, ns.
        end: i64,
        /// The number of corrections so far.
        revision: i64,
    },
    /// A cause that is never redelivered, numbered uniquely within this process.
    Once(u64),
}

impl ProducerIdentity {
    pub fn new(name: &str, incarnation: u64) -> ProducerIdentity {
        let pipeline = hash(name.as_bytes());
        ProducerIdentity(mix(&[pipeline.0, pipeline.1, incarnation]))
    }

    /// Hashes a cause. The result is shared by all its outputs.
    pub fn cause(self, cause: OutputCause<'_>) -> OutputId {
        let own = |kind: u64, a: u64, b: u64| mix(&[self.0.0, self.0.1, kind, a, b]);
        match cause {
            OutputCause::Message { topic, id, payload } => {
                let topic = hash(topic.as_bytes());
                let payload = hash(payload);
                mix(&[self.0.0, self.0.1, 1, id, topic.0, topic.1, payload.0, payload.1])
            }
            OutputCause::Position { source, position } => own(2, u64::from(source), position),
            OutputCause::Window { operator, key, end, revision } => {
                let [end, revision] = [end, revision].map(i64::cast_unsigned);
                mix(&[self.0.0, self.0.1, 3, u64::from(operator), key, end, revision])
            }
            OutputCause::Once(number) => own(4, process(), number),
        }
    }

    /// Hashes a row that is identified only by its time and content.
    pub fn content(self, time: i64, content: &[u8]) -> OutputId {
        let content = hash(content);
        mix(&[self.0.0, self.0.1, 5, time.cast_unsigned(), content.0, content.1])
    }
}

/// Returns a random number that identifies this process.
fn process() -> u64 {
    static NUMBER: OnceLock<u64> = OnceLock::new();
    *NUMBER.get_or_init(|| RandomState::new().hash_one(std::process::id()))
}

/// The id of output `index` of a cause at a node.
pub fn output(cause: OutputId, node: NodeId, index: u64) -> OutputId {
    mix(&[cause.0, cause.1, u64::from(node), index])
}

/// Hashes numbers.
fn mix(numbers: &[u64]) -> OutputId {
    let mut bytes = [0; 64];
    for (chunk, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
        *chunk = number.to_le_bytes();
    }
    hash(&bytes[..numbers.len() * 8])
}

/// A hash that is stable across versions and hosts, unlike the standard library's.
fn hash(bytes: &[u8]) -> OutputId {
    let (high, low) = hash128(bytes);
    OutputId(high, low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_depends_on_every_component() {
        let run = ProducerIdentity::new("a", 0);
        let message = |topic, id, payload| OutputCause::Message { topic, id, payload };
        let causes = [
            message("t", 1, b"x".as_slice()),
            message("t", 2, b"x"),
            message("t", 1, b"y"),
            message("u", 1, b"x"),
            OutputCause::Position { source: 0, position: 1 },
            OutputCause::Position { source: 1, position: 0 },
            OutputCause::Window { operator: 0, key: 0, end: 0, revision: 1 },
            OutputCause::Window { operator: 0, key: 0, end: 1, revision: 0 },
            OutputCause::Window { operator: 0, key: 1, end: 0, revision: 0 },
            OutputCause::Window { operator: 1, key: 0, end: 0, revision: 0 },
            OutputCause::Once(1),
        ];
        let runs = [run, ProducerIdentity::new("b", 0), ProducerIdentity::new("a", 1)];
        let causes = runs.iter().flat_map(|run| causes.map(|cause| run.cause(cause)));
        let ids = causes.flat_map(|cause| [(0, 0), (0, 1), (1, 0)].map(|(node, index)| output(cause, node, index)));
        let ids: Vec<OutputId> = ids.collect();
        let distinct: std::collections::HashSet<OutputId> = ids.iter().copied().collect();
        assert_eq!((ids.len(), distinct.len()), (99, 99));
        assert_eq!(run.cause(message("t", 1, b"x")), ProducerIdentity::new("a", 0).cause(message("t", 1, b"x")));
        assert_eq!(OutputId(1, 0xab).text(), "000000000000000100000000000000ab");
    }
}

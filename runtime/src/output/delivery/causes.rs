//! Identifies the records of the input, so that the outputs that they [cause](rarog_dataflow::batch::RowCause) have ids.
//!
//! ```text
//!  a message            its topic, position and payload
//!  a record of a text   its source, file, offset and bytes
//! ```
//! Invariant: two records have the same cause only if one is a replay of the other.

use rarog_connectors::message::Message;
use rarog_dataflow::batch::{RecordCause, RecordCauses};
use rarog_dataflow::decode::RecordLines;
use rarog_dataflow::state::snapshot::hash_bytes;
use rarog_plan::plan::{Op, Plan, Window};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

pub fn has_timer(plan: &Plan) -> bool {
    plan.nodes.iter().any(|node| matches!(node.op, Op::Timer { .. }))
}

/// Returns whether the id of any output derives from a record. That of a window's result or an alarm does not.
pub fn needs_record_causes(plan: &Plan) -> bool {
    let mut derives: Vec<bool> = Vec::with_capacity(plan.nodes.len());
    for node in &plan.nodes {
        derives.push(match &node.op {
            Op::Input(_) | Op::Late { .. } => true,
            Op::Alarm(_) => false,
            Op::Window {
                window: Window::Time { .. } | Window::Calendar(_) | Window::Session { .. },
                allowed_lateness: 0,
                ..
            } => false,
            _ => node.inputs.iter().any(|input| derives[*input as usize]),
        });
    }
    plan.nodes.iter().zip(derives).any(|(node, derives)| derives && node.op.payload().is_some())
}

/// Returns a cause for input that has no identity, and is never delivered again.
pub fn unique() -> RecordCause {
    static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(std::process::id()));
    static COUNT: AtomicU64 = AtomicU64::new(0);
    RecordCause::of([*PROCESS, COUNT.fetch_add(1, Ordering::Relaxed)])
}

fn lazily(cause: impl Fn(usize) -> Option<RecordCause> + Send + Sync + 'static) -> Arc<RecordCauses> {
    Arc::new(RecordCauses::Read(Box::new(move |record| cause(record as usize))))
}

/// `of_records` has the index of each record's message.
pub fn of_messages(messages: Arc<Vec<Message>>, of_records: Vec<u32>) -> Arc<RecordCauses> {
    lazily(move |record| {
        let message = *of_records.get(record)?;
        let Message { position, topic, payload, .. } = &messages[message as usize];
        let Some(position) = position else { return Some(unique()) };
        let earlier = if of_records.get(record.wrapping_sub(1)) == Some(&message) {
            record - of_records.partition_point(|other| *other < message)
        } else {
            0
        };
        Some(RecordCause::of([hash_bytes(topic.as_bytes()), position.id(), hash_bytes(payload), earlier as u64]))
    })
}

pub struct SourceText {
    /// The hash of the source's name.
    pub source: u64,
    pub lines: RecordLines,
}

impl SourceText {
    fn cause(&self, record: usize) -> Option<RecordCause> {
        let [file, offset, bytes, earlier] = self.lines.identity(record)?;
        Some(RecordCause::of([self.source, file, offset, bytes, earlier]))
    }
}

pub fn of_text(text: SourceText) -> Arc<RecordCauses> {
    lazily(move |record| text.cause(record))
}

/// `of_records` has the text of each record.
pub fn of_texts(texts: Vec<SourceText>, of_records: impl Iterator<Item = u32>) -> Arc<RecordCauses> {
    let mut counts = vec![0; texts.len()];
    let place = |text: u32| {
        counts[text as usize] += 1;
        (text as usize, counts[text as usize] - 1)
    };
    let places = Vec::from_iter(of_records.map(place));
    lazily(move |record| places.get(record).and_then(|(text, record)| texts[*text].cause(*record)))
}

/// The fetches of a table have no positions, so their records are counted. `first` is the number of the first one.
pub fn of_fetch(source: u64, first: u64) -> Arc<RecordCauses> {
    lazily(move |record| Some(RecordCause::of([source, first + record as u64])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_connectors::message::MessagePosition;
    use std::collections::HashSet;

    fn message(topic: &str, id: u64, payload: &'static [u8]) -> Message {
        Message { position: Some(MessagePosition::new(id, 1)), ..Message::new(topic.into(), payload.into()) }
    }

    fn causes(messages: &[Message], of_records: &[u32]) -> Vec<RecordCause> {
        let causes = of_messages(Arc::new(messages.to_vec()), of_records.to_vec());
        (0..of_records.len() as u32).map(|record| causes.get(record).unwrap()).collect()
    }

    #[test]
    fn records_differ_and_are_independent_of_chunks() {
        let messages = [message("t", 1, b"x"), message("t", 2, b"x"), message("t", 1, b"y"), message("u", 1, b"x")];
        let together = causes(&messages, &[0, 1, 1, 1, 2, 3]);
        assert_eq!(HashSet::<&RecordCause>::from_iter(&together).len(), 6);
        assert_eq!(causes(&messages[1..], &[0, 0, 0, 2]), [&together[1..4], &together[5..]].concat());
    }

    #[test]
    fn message_without_a_position_is_never_a_repeat() {
        let messages = [Message { position: None, ..message("t", 1, b"x") }];
        assert_ne!(causes(&messages, &[0]), causes(&messages, &[0]));
    }
}

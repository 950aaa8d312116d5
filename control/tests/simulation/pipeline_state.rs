//! The state and outputs of a model pipeline, which counts numbered messages and emits its totals every few messages.
//!
//! Messages are numbered consecutively from 1, so the fault-free state after each one is known. Invariant: an encoded
//! state is the concatenation of its [`CheckpointContent`].

use bytes::Bytes;
use rarog_copies::{CheckpointContent, Segment};

/// Messages per output.
pub const WINDOW: u64 = 5;

/// Message numbers per segment.
const PAGE: u64 = 32;

/// Full pages retained in addition to the current one.
const PAGES: u64 = 3;

/// The number of fields encoded after the message numbers: chunk, last, count, sum.
const FIELDS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PipelineState {
    /// The last checkpointed chunk.
    pub chunk: u64,
    /// The last message.
    pub last: u64,
    /// The number of messages processed.
    pub count: u64,
    /// The sum of their numbers.
    pub sum: u64,
    /// Recent message numbers, starting at a page boundary. Empty if the pipeline does not retain them.
    recent: Vec<u64>,
}

/// A model pipeline's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    /// Stable across replays.
    pub id: u64,
    /// The number of messages processed so far.
    pub count: u64,
    /// The sum of their numbers.
    pub sum: u64,
}

impl Output {
    /// Returns the output with this id in a fault-free run.
    pub fn expected(id: u64) -> Output {
        let count = id * WINDOW;
        Output { id, count, sum: sum_up_to(count) }
    }

    /// Returns a stateless pipeline's output for a message.
    pub fn of_message(number: u64) -> Output {
        Output { id: number, count: 1, sum: number }
    }
}

fn sum_up_to(last: u64) -> u64 {
    last * (last + 1) / 2
}

impl PipelineState {
    /// Processes a message, and retains its number if `remembers` is set.
    pub fn process(&mut self, number: u64, remembers: bool) -> Option<Output> {
        (self.last, self.count, self.sum) = (number, self.count + 1, self.sum + number);
        if remembers {
            self.recent.push(number);
            if self.recent.len() as u64 > (PAGES + 1) * PAGE {
                self.recent.drain(..PAGE as usize);
            }
        }
        let is_end = number.is_multiple_of(WINDOW);
        is_end.then_some(Output { id: number / WINDOW, count: self.count, sum: self.sum })
    }

    /// Returns an error description if the state cannot occur in a fault-free run.
    pub fn problem(&self) -> Option<String> {
        let is_whole = self.count == self.last && self.sum == sum_up_to(self.last);
        let is_in_order =
            self.recent.iter().rev().zip((0..=self.last).rev()).all(|(number, expected)| *number == expected);
        (!is_whole || !is_in_order).then(|| format!("a state that no undisturbed run has: {self:?}"))
    }

    /// Encodes the state as a checkpoint, omitting the bytes of segments already committed up to message `stored`.
    pub fn content(&self, stored: u64) -> CheckpointContent {
        let (pages, rest) = self.recent.as_chunks::<{ PAGE as usize }>();
        let segment = |page: &[u64; _]| {
            let segment = Segment::new(bytes(page));
            let is_new = page.last().is_none_or(|last| *last > stored);
            (segment.id, is_new.then_some(segment.bytes))
        };
        let segments = pages.iter().map(segment).collect();
        let rest = [rest, &[self.chunk, self.last, self.count, self.sum]].concat();
        CheckpointContent { segments, ..bytes(&rest).into() }
    }

    pub fn encode(&self) -> Vec<u8> {
        let CheckpointContent { segments, rest, .. } = self.content(0);
        segments.into_iter().filter_map(|(_, bytes)| bytes).chain([rest]).collect::<Vec<_>>().concat()
    }

    /// Decodes the output of `encode`.
    pub fn decode(state: &[u8]) -> Option<PipelineState> {
        let (numbers, rest) = state.as_chunks::<8>();
        let numbers: Vec<u64> = numbers.iter().map(|number| u64::from_le_bytes(*number)).collect();
        let (recent, fields) = numbers.split_at_checked(numbers.len().checked_sub(FIELDS)?)?;
        let [chunk, last, count, sum] = fields.try_into().ok()?;
        rest.is_empty().then(|| PipelineState { chunk, last, count, sum, recent: recent.to_vec() })
    }
}

fn bytes(numbers: &[u64]) -> Bytes {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

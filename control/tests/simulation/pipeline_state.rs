//! What a pipeline of a simulation remembers, and what it puts out: it counts numbered messages, and puts out its state behind every
//! few of them.
//!
//! Messages are numbered from 1 without gaps, so what an undisturbed run has behind each of them is known. Invariant: the bytes of a
//! state are those of its [`CheckpointContent`] put together.

use bytes::Bytes;
use rarog_control::agent::copies::Segment;
use rarog_control::agent::engine::CheckpointContent;

/// Messages from one output to the next.
pub const WINDOW: u64 = 5;

/// Messages whose numbers are a segment of their own.
const PAGE: u64 = 32;

/// Pages that are remembered beside the one that is not full.
const PAGES: u64 = 3;

/// Numbers behind those of messages: chunk, last, count, sum.
const FIELDS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PipelineState {
    /// The last chunk behind which there was a checkpoint.
    pub chunk: u64,
    /// The last message.
    pub last: u64,
    /// How many there were.
    pub count: u64,
    /// The sum of their numbers.
    pub sum: u64,
    /// The numbers of the last ones, from the beginning of a page on; none if the pipeline remembers none.
    recent: Vec<u64>,
}

/// What a pipeline puts out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    /// The same whenever the same messages are processed again.
    pub id: u64,
    /// How many messages there were up to it.
    pub count: u64,
    /// The sum of their numbers.
    pub sum: u64,
}

impl Output {
    /// That of an undisturbed run.
    pub fn expected(id: u64) -> Output {
        let count = id * WINDOW;
        Output { id, count, sum: sum_up_to(count) }
    }

    /// Of a pipeline that remembers nothing: each message is one.
    pub fn of_message(number: u64) -> Output {
        Output { id: number, count: 1, sum: number }
    }
}

fn sum_up_to(last: u64) -> u64 {
    last * (last + 1) / 2
}

impl PipelineState {
    /// Takes a message in. `remembers`: its number, too.
    pub fn take(&mut self, number: u64, remembers: bool) -> Option<Output> {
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

    /// What is wrong with it, compared with that of an undisturbed run.
    pub fn problem(&self) -> Option<String> {
        let is_whole = self.count == self.last && self.sum == sum_up_to(self.last);
        let is_in_order =
            self.recent.iter().rev().zip((0..=self.last).rev()).all(|(number, expected)| *number == expected);
        (!is_whole || !is_in_order).then(|| format!("a state that no undisturbed run has: {self:?}"))
    }

    /// As it is stored. What a committed checkpoint has up to message `stored` is not sent again.
    pub fn content(&self, stored: u64) -> CheckpointContent {
        let mut pages = self.recent.chunks_exact(PAGE as usize);
        let segment = |page: &[u64]| {
            let segment = Segment::new(bytes(page));
            let is_new = page.last().is_none_or(|last| *last > stored);
            (segment.id, is_new.then_some(segment.bytes))
        };
        let segments = pages.by_ref().map(segment).collect();
        let rest = [pages.remainder(), &[self.chunk, self.last, self.count, self.sum]].concat();
        CheckpointContent { segments, rest: bytes(&rest) }
    }

    pub fn encode(&self) -> Vec<u8> {
        let CheckpointContent { segments, rest } = self.content(0);
        segments.into_iter().filter_map(|(_, bytes)| bytes).chain([rest]).collect::<Vec<_>>().concat()
    }

    /// From the bytes of its content.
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

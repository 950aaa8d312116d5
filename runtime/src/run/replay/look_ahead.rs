//! Holds decoded chunks back until the input after them is known to be in time order too.
//!
//! ```text
//! released │ checked: 64 MB │ being decoded │ unread
//!          └ where sorting begins if a record is out of order
//! ```
//! Ordered input is thus decoded only once.

use crate::checkpoint::FilePosition;
use crate::support::error::InputError;
use rarog_dataflow::decode::{DecodedChunk, TextChunk, TextSyntax};
use rarog_dataflow::state::time::NEVER;
use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

const LOOK_AHEAD_BYTES: usize = if cfg!(test) { 4 << 10 } else { 64 << 20 };
/// What a row of a columnar file counts as, if it is merged with a text.
const ROW_BYTES: usize = 64;

pub(super) struct HeldChunk {
    pub decoded: DecodedChunk,
    /// The position after it.
    pub position: FilePosition,
    /// Set if its records are observed.
    pub part: Option<TextChunk>,
}

pub(super) enum LookAheadStep {
    /// The next chunk, and whether it is the last.
    Release(Box<HeldChunk>, bool),
    Read,
    Sort,
    /// Without an error, a thread has failed while it decoded a chunk.
    Failed(Option<InputError>),
}

pub(super) struct LookAhead {
    /// Each with its size.
    checked: VecDeque<(HeldChunk, usize)>,
    decoding: VecDeque<(Receiver<HeldChunk>, usize)>,
    checked_bytes: usize,
    /// The highest time of the checked records.
    reached: i64,
    /// The position after the released chunks.
    pub position: FilePosition,
    has_read_all: bool,
    /// Why the rest cannot be read. The chunks before it are released first.
    error: Option<InputError>,
    /// Whether the input has turned out to have `.evt` lines, which are taken as given.
    is_script: bool,
}

impl LookAhead {
    pub fn new(position: FilePosition) -> LookAhead {
        let reached = position.reached.unwrap_or(NEVER);
        LookAhead {
            checked: VecDeque::new(),
            decoding: VecDeque::new(),
            checked_bytes: 0,
            reached,
            position: FilePosition { reached: Some(reached), ..position },
            has_read_all: false,
            error: None,
            is_script: false,
        }
    }

    /// Reserves the place of the next chunk.
    pub fn expect(&mut self, part: &TextChunk, is_last: bool) -> SyncSender<HeldChunk> {
        let mut bytes = part.text.len();
        self.is_script |= part.syntax == TextSyntax::Evt;
        if let TextSyntax::Mixed(sources) = &part.syntax {
            for source in sources.iter() {
                match source.file.syntax {
                    TextSyntax::Evt => self.is_script = true,
                    TextSyntax::Columns(_) => bytes += ROW_BYTES,
                    _ => {}
                }
            }
        }
        let (sender, receiver) = sync_channel(1);
        self.decoding.push_back((receiver, bytes));
        self.has_read_all = is_last;
        sender
    }

    pub fn fail(&mut self, error: InputError) {
        self.has_read_all = true;
        self.error = Some(error);
    }

    /// At the end of the input, this waits for the chunks that other threads are decoding.
    pub fn step(&mut self) -> LookAheadStep {
        while let Some((receiver, bytes)) = self.decoding.front() {
            let held = if self.has_read_all { receiver.recv().ok() } else { receiver.try_recv().ok() };
            let Some(mut held) = held else {
                if self.has_read_all {
                    return LookAheadStep::Failed(None);
                }
                break;
            };
            let chunk = &held.decoded.chunk;
            if !self.is_script && !chunk.is_in_order_from(self.reached) {
                return LookAheadStep::Sort;
            }
            self.reached = self.reached.max(chunk.clocks.last().copied().unwrap_or(NEVER));
            held.position.reached = (!self.is_script).then_some(self.reached);
            self.checked_bytes += bytes;
            self.checked.push_back((held, *bytes));
            self.decoding.pop_front();
        }
        let is_free = self.has_read_all || self.is_script;
        let is_due = |(_, bytes): &mut (HeldChunk, usize)| is_free || self.checked_bytes - *bytes >= LOOK_AHEAD_BYTES;
        let Some((held, bytes)) = self.checked.pop_front_if(is_due) else {
            return if self.has_read_all { LookAheadStep::Failed(self.error.take()) } else { LookAheadStep::Read };
        };
        self.checked_bytes -= bytes;
        self.position = held.position.clone();
        let is_last = self.has_read_all && self.checked.is_empty() && self.error.is_none();
        if is_last {
            // What is appended later is sorted by itself.
            self.position.reached = self.position.reached.and(Some(NEVER));
        }
        LookAheadStep::Release(Box::new(held), is_last)
    }
}

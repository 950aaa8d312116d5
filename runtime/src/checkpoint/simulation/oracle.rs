//! Checks the invariants from what an outside observer sees: chunks, outputs, storage results and acknowledgements. It
//! shares no code or state with the system under test.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    AcknowledgedTooEarly,
    AcknowledgedTwice,
    AcknowledgedOutOfOrder,
    /// A checkpoint covers an output that is neither confirmed nor part of it.
    StoredTooEarly,
    StoredAfterLostOutput,
    StoredPartialState,
    /// An exactly-once output was sent before a stored checkpoint held it.
    SentTooEarly,
    ChainOutOfOrder,
    ConcurrentWriters,
    ConcurrentCallbacks,
    /// Something is still pending although nothing fails any more.
    Stuck(&'static str),
}

pub type Verdict = Result<(), Violation>;

pub fn require(holds: bool, violation: Violation) -> Verdict {
    if holds { Ok(()) } else { Err(violation) }
}

struct ObservedOutput {
    chunk: u64,
    message: Option<usize>,
    is_confirmed: bool,
}

#[derive(Default)]
pub struct CheckpointOracle {
    /// Whether acknowledgements must wait for checkpoints.
    is_durable: bool,
    /// The chunk of each message.
    messages: Vec<u64>,
    acknowledged: BTreeSet<usize>,
    outputs: Vec<ObservedOutput>,
    completed: Option<u64>,
    /// Incremental barriers that are not encoded yet.
    links: VecDeque<u64>,
    /// The outputs in each encoded checkpoint that has a complete state.
    contents: BTreeMap<u64, BTreeSet<usize>>,
    stored: BTreeSet<u64>,
    pub has_lost_output: bool,
}

impl CheckpointOracle {
    pub fn new(is_durable: bool) -> CheckpointOracle {
        CheckpointOracle { is_durable, ..CheckpointOracle::default() }
    }

    pub fn message(&mut self, chunk: u64) -> usize {
        self.messages.push(chunk);
        self.messages.len() - 1
    }

    pub fn output(&mut self, chunk: u64, message: Option<usize>) -> usize {
        self.outputs.push(ObservedOutput { chunk, message, is_confirmed: false });
        self.outputs.len() - 1
    }

    pub fn confirmed(&mut self, output: usize) {
        self.outputs[output].is_confirmed = true;
    }

    pub fn completed(&mut self, chunk: u64) {
        self.completed = Some(chunk);
    }

    pub fn link_begun(&mut self, chunk: u64) {
        self.links.push_back(chunk);
    }

    pub fn link_encoded(&mut self, chunk: u64) -> Verdict {
        require(self.links.pop_front() == Some(chunk), Violation::ChainOutOfOrder)
    }

    pub fn encoded(&mut self, chunk: u64, outputs: BTreeSet<usize>) {
        self.contents.insert(chunk, outputs);
    }

    /// From here on the storage may make the checkpoint durable at any time.
    pub fn put(&self, chunk: u64) -> Verdict {
        require(!self.has_lost_output, Violation::StoredAfterLostOutput)?;
        let content = self.contents.get(&chunk).ok_or(Violation::StoredPartialState)?;
        let mut covered = self.outputs.iter().enumerate().filter(|(_, output)| output.chunk <= chunk);
        let are_safe = covered.all(|(id, output)| output.is_confirmed || content.contains(&id));
        require(are_safe && self.completed >= Some(chunk), Violation::StoredTooEarly)
    }

    pub fn stored(&mut self, chunk: u64) {
        self.stored.insert(chunk);
    }

    pub fn is_stored(&self, chunk: u64) -> bool {
        self.stored.contains(&chunk)
    }

    pub fn sent_once(&self, output: usize) -> Verdict {
        require(self.stored.iter().any(|chunk| self.contents[chunk].contains(&output)), Violation::SentTooEarly)
    }

    pub fn acknowledged(&mut self, message: usize) -> Verdict {
        let chunk = self.messages[message];
        let is_safe = if self.is_durable {
            self.stored.last() >= Some(&chunk)
        } else {
            let mut caused = self.outputs.iter().filter(|output| output.message == Some(message));
            self.completed >= Some(chunk) && caused.all(|output| output.is_confirmed)
        };
        require(is_safe, Violation::AcknowledgedTooEarly)?;
        require(self.acknowledged.insert(message), Violation::AcknowledgedTwice)?;
        require(!self.is_durable || self.acknowledged.len() == message + 1, Violation::AcknowledgedOutOfOrder)
    }

    pub fn is_all_delivered(&self) -> bool {
        self.acknowledged.len() == self.messages.len() && self.outputs.iter().all(|output| output.is_confirmed)
    }
}

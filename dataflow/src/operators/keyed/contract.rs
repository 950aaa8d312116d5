//! What an operator with deadlines provides so that its keys can move to the disk.
//!
//! Keys are selected by their hashes. The rare keys with equal hashes move together.

use crate::clock::Progress;
use crate::interface::{Operator, OperatorContext};
use crate::state::key::KeySet;
use crate::state::snapshot::{self, OperatorState, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::spill::KeyFacts;
use crate::state::time::{FOREVER, RestoredClock};
use serde::Serialize;
use std::ops::Range;

/// [`Operator::restore`] must add keys to those that the operator has, in a time that depends on the added ones.
pub trait KeyedState: Operator {
    /// Returns the hash of every key, at least once.
    fn key_hashes(&self) -> Vec<u64>;

    /// Estimates the memory of a key.
    fn key_bytes(&self, hash: u64) -> usize;

    /// Estimates the memory that [`KeyedState::key_bytes`] does not include.
    fn shared_bytes(&self) -> usize {
        0
    }

    /// Writes the common part of a snapshot.
    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext);

    /// Writes what a full snapshot has of the selected keys.
    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, context: &OperatorContext);

    /// Drops keys without any results.
    fn remove_keys(&mut self, keys: &KeySet);

    /// Takes back entries that [`KeyedState::save_keys`] has written.
    fn add_keys(&mut self, entries: Vec<u8>, load: KeyLoad, context: &OperatorContext) -> Result<(), SnapshotError> {
        let state = OperatorState { bins: [(0, entries)].into(), ..common_state(self, context) };
        let from = SnapshotReader::new(&state, 0, 1).with_clock(load.clock);
        self.restore(&if load.is_first { from } else { from.reloading() }, context)
    }

    /// Returns whether a batch can make keys due earlier than their [facts](KeyFacts) say.
    fn advances_deadlines(&self, _progress: &Progress) -> bool {
        false
    }
}

/// The circumstances in which keys return from the disk.
#[derive(Clone, Copy)]
pub struct KeyLoad<'c> {
    /// The operator's time.
    pub clock: &'c RestoredClock,
    /// Whether this run has not had them before.
    pub is_first: bool,
}

/// Returns the state of an operator without its keys.
pub fn common_state<O: KeyedState + ?Sized>(operator: &O, context: &OperatorContext) -> OperatorState {
    let mut common = SnapshotWriter::of_common();
    operator.save_common(&mut common, context);
    OperatorState::of(vec![common])
}

impl KeyFacts {
    pub const NONE: KeyFacts = KeyFacts { due: FOREVER, open: 0, is_listed: false };

    pub fn new(due: Option<i128>, open: usize) -> KeyFacts {
        let due = due.map_or(FOREVER, |due| due.clamp(i64::MIN.into(), FOREVER.into()) as i64);
        KeyFacts { due, open: open as u32, is_listed: false }
    }

    fn add(&mut self, other: KeyFacts) {
        self.due = self.due.min(other.due);
        self.open += other.open;
        self.is_listed |= other.is_listed;
    }
}

/// Collects the snapshot entries of some keys.
#[derive(Default)]
pub struct SavedKeys {
    /// The watermark that the operator has reached.
    pub watermark: i64,
    bytes: Vec<u8>,
    entries: Vec<(u64, KeyFacts, Range<usize>)>,
}

impl SavedKeys {
    pub(super) fn new(watermark: i64) -> SavedKeys {
        SavedKeys { watermark, ..SavedKeys::default() }
    }

    pub fn push(&mut self, hash: u64, facts: KeyFacts, entry: &impl Serialize) {
        let start = self.bytes.len();
        snapshot::write(&mut self.bytes, entry);
        self.entries.push((hash, facts, start..self.bytes.len()));
    }

    /// Joins the entries of each key. Returns the bytes, and the facts and range of each of `keys`.
    pub(super) fn by_key(self, keys: &KeySet) -> (Vec<u8>, Vec<(KeyFacts, Range<usize>)>) {
        let number = |hash: &u64| keys.number(*hash).expect("only selected keys are saved");
        let mut order: Vec<(usize, usize)> = self.entries.iter().map(|(hash, ..)| number(hash)).zip(0..).collect();
        order.sort_unstable();
        let mut joined = Vec::with_capacity(self.bytes.len());
        let mut saved = vec![(KeyFacts::NONE, 0..0); keys.len()];
        for of_key in order.chunk_by(|one, other| one.0 == other.0) {
            let (all, range) = &mut saved[of_key[0].0];
            range.start = joined.len();
            for (_, entry) in of_key {
                let (_, facts, bytes) = &self.entries[*entry];
                all.add(*facts);
                joined.extend_from_slice(&self.bytes[bytes.clone()]);
            }
            range.end = joined.len();
        }
        (joined, saved)
    }
}

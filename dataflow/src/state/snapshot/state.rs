//! The serialized state of one operator across its peers, and of all operators after one chunk.

use super::bytes::SnapshotError;
use super::{STATE_VERSION, SnapshotWriter};
use crate::state::spill::{ReadError, SpilledState};
use rarog_plan::identity::StateEdit;
use rarog_plan::plan::NodeId;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The serialized state of one operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorState {
    /// The [`STATE_VERSION`] of the release that wrote it.
    pub version: u32,
    /// State that is equal on every peer.
    pub common: Vec<u8>,
    /// The non-empty bins.
    pub bins: BTreeMap<u8, Vec<u8>>,
    /// When written by an operator: the bins are incremental, and the full state consists of all snapshots from this
    /// number on. When restored: the oldest snapshot that contributed to the state, if incremental snapshots continue
    /// from it.
    pub since: Option<u64>,
    /// Whether state is missing that a later snapshot will contain. A partial state cannot be restored.
    pub is_partial: bool,
    /// Set if the operator was edited since it wrote the state.
    pub edit: Option<StateEdit>,
    /// The keys that are on disk instead of in `bins`.
    pub spilled: SpilledState,
}

/// The parts of a state: the common part under `None`, and each bin under its number.
pub type StateParts = Vec<(Option<u8>, Vec<u8>)>;

/// The state of each node after one chunk.
pub type OperatorStates = BTreeMap<NodeId, OperatorState>;

impl OperatorState {
    /// Merges the parts of all peers.
    pub(crate) fn of(parts: Vec<SnapshotWriter>) -> OperatorState {
        let mut state = OperatorState { version: STATE_VERSION, ..OperatorState::default() };
        for (index, part) in parts.into_iter().enumerate() {
            if index == 0 {
                state.common = part.common;
            }
            state.since = state.since.into_iter().chain(part.since).min();
            state.is_partial |= part.is_partial;
            state.spilled.extend(part.spilled);
            state.add_bins((0..=u8::MAX).zip(part.bins).filter(|(_, bytes)| !bytes.is_empty()));
        }
        state
    }

    /// Adds the part of another process.
    pub fn merge(&mut self, part: OperatorState) {
        self.since = self.since.into_iter().chain(part.since).min();
        self.is_partial |= part.is_partial;
        self.spilled.extend(part.spilled);
        self.add_bins(part.bins);
    }

    /// Adds the keys that a process has stored by itself.
    pub fn add_own_keys(&mut self, part: OperatorState) {
        self.bins.retain(|bin, _| !part.spilled.covers(*bin));
        self.spilled.extend(part.spilled);
        self.add_bins(part.bins);
    }

    fn add_bins(&mut self, bins: impl IntoIterator<Item = (u8, Vec<u8>)>) {
        for (bin, bytes) in bins {
            match self.bins.entry(bin) {
                Entry::Vacant(vacant) => _ = vacant.insert(bytes),
                Entry::Occupied(known) => known.into_mut().extend(bytes),
            }
        }
    }

    /// Reads the spilled keys of a full snapshot into its bins, which makes it self-contained.
    pub fn read_spilled(&mut self) -> Result<(), ReadError> {
        if !self.spilled.is_empty() {
            self.since = None;
        }
        std::mem::take(&mut self.spilled).read_into(&mut self.bins)
    }

    /// Returns whether it has keyed state.
    pub fn has_keys(&self) -> bool {
        !self.bins.is_empty() || self.spilled.segments().next().is_some()
    }

    /// Returns the size of the contents in bytes.
    pub fn len(&self) -> usize {
        self.common.len() + self.bins.values().map(Vec::len).sum::<usize>()
    }

    /// Returns the size of what a restore reads into memory.
    pub(crate) fn restored_len(&self) -> usize {
        self.len() + self.spilled.overflow_bytes() as usize
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the common part (under `None`) and the bins. Each is to be stored with its length and checksum.
    pub fn parts(&self) -> impl Iterator<Item = (Option<u8>, &[u8])> {
        let bins = self.bins.iter().map(|(bin, bytes)| (Some(*bin), &bytes[..]));
        std::iter::once((None, &self.common[..])).chain(bins)
    }

    /// Adds a part that was read from storage.
    pub fn add_part(&mut self, bin: Option<u8>, bytes: Vec<u8>) -> Result<(), SnapshotError> {
        match bin {
            None if self.common.is_empty() => self.common = bytes,
            Some(bin) if !self.bins.contains_key(&bin) => _ = self.bins.insert(bin, bytes),
            _ => return Err(SnapshotError::Damaged),
        }
        Ok(())
    }
}

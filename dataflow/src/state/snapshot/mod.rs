//! Snapshots: the serialized state of operators after a numbered chunk.
//!
//! ```text
//!  chunk N with a barrier ──► operator at peer 0: SnapshotWriter ─┐
//!                         └─► operator at peer 1: SnapshotWriter ─┴─► OperatorState ──► bytes with checksums
//! ```
//! Every operator applies chunks in order, so its state after chunk N depends only on the input, and the states of all
//! operators after the same chunk are consistent. Keyed state is hashed into [`BINS`] bins. Each bin belongs to exactly
//! one peer, so a run with a different number of peers can restore the bins unchanged. State that is equal on every
//! peer (watermarks) or belongs to no key is *common*; unkeyed entries are in bin 0.
//!
//! Invariant: an operator restores exactly the bytes that it wrote. Any mismatch is an error.

mod bytes;
pub(super) mod changes;
mod requests;
mod size;
mod state;

pub use bytes::SnapshotError;
pub(crate) use bytes::{size, take, write};
pub use changes::{LaterState, StateChanges, StateView, later_states, newest_states};
pub use rarog_columns::key_hash::{BINS, bin, hash_bytes, hash_check, hash_rows, hash_values, peer};
pub use requests::{RequestedSnapshot, SnapshotRequests};
pub use size::EntrySample;
pub use state::{OperatorState, OperatorStates, StateParts};

use super::EntryId;
use crate::state::spill::{BinOverflow, HashedKeys, SpilledPart, SpilledState};
use crate::state::time::RestoredClock;
use rarog_plan::identity::StateEdit;
use serde::Serialize;
use serde::de::DeserializeOwned;
use size::SizeEstimate;
use std::borrow::Cow;
use std::collections::HashSet;

/// The version of the state that operators write and read. Earlier ones are converted in `migrate`.
pub const STATE_VERSION: u32 = 7;

/// Takes one entry of an earlier version from the front of the input, and appends it in the current version.
pub(crate) type EntryConversion<'c> = dyn Fn(&mut &[u8], &mut Vec<u8>) -> Result<(), SnapshotError> + 'c;

/// Serializes the state of one operator on one peer.
#[derive(Debug)]
pub struct SnapshotWriter {
    common: Vec<u8>,
    bins: Vec<Vec<u8>>,
    /// The lowest and highest bin that [`SnapshotWriter::keyed`] has written.
    keyed_bins: (u8, u8),
    /// Set if entries are only measured.
    measured: Option<MeasuredEntries>,
    /// The estimated size of all incrementally tracked entries.
    entries: SizeEstimate,
    /// The bytes written for those entries.
    entry_bytes: usize,
    /// Their ids, in debug builds.
    entry_ids: HashSet<EntryId>,
    /// The snapshot's number, if it is incremental.
    changes: Option<u64>,
    /// The oldest snapshot needed to restore this one, or `None` if it is self-contained.
    since: Option<u64>,
    /// Whether all state that no snapshot contains yet must be written.
    must_be_complete: bool,
    /// Whether state was left for later snapshots.
    is_partial: bool,
    /// Whether a run that starts from it gets exactly the chunks that follow it.
    pub(crate) is_for_replay: bool,
    /// The keys that are on disk instead of in `bins`.
    spilled: SpilledState,
    overflow: Option<Box<BinOverflow>>,
}

/// Entries whose bytes are counted and not kept.
#[derive(Clone, Copy, Debug, Default)]
struct MeasuredEntries {
    count: usize,
    bytes: usize,
}

/// The number of entries that are measured exactly. After that, one in `SAMPLE_INTERVAL` is measured and extrapolated.
const EXACT_ENTRIES: usize = 4096;
const SAMPLE_INTERVAL: usize = 16;

impl Default for SnapshotWriter {
    /// Creates a writer for a full snapshot.
    fn default() -> SnapshotWriter {
        SnapshotWriter { bins: vec![Vec::new(); BINS], ..SnapshotWriter::of_common() }
    }
}

impl SnapshotWriter {
    /// Creates a writer for the common part alone.
    pub(crate) fn of_common() -> SnapshotWriter {
        SnapshotWriter {
            common: Vec::new(),
            bins: Vec::new(),
            keyed_bins: (u8::MAX, 0),
            measured: None,
            entries: SizeEstimate::default(),
            entry_bytes: 0,
            entry_ids: HashSet::new(),
            changes: None,
            since: None,
            must_be_complete: false,
            is_partial: false,
            is_for_replay: false,
            spilled: SpilledState::default(),
            overflow: None,
        }
    }

    /// Lets a full snapshot move its bins to the disk. It then needs [`SnapshotWriter::finish`].
    pub(crate) fn with_overflow(self, overflow: Option<BinOverflow>) -> SnapshotWriter {
        SnapshotWriter { overflow: overflow.map(Box::new), ..self }
    }

    pub(crate) fn finish(&mut self) {
        self.spilled.parts.extend(self.overflow.take().and_then(|overflow| overflow.finish(&mut self.bins)));
    }

    /// Creates a writer for the changes since the previous incremental snapshot, whose number must be less than
    /// `number`.
    pub fn of_changes(number: u64) -> SnapshotWriter {
        SnapshotWriter { changes: Some(number), ..SnapshotWriter::default() }
    }

    /// Requires the snapshot to include all state that no earlier snapshot contains.
    pub fn complete(self) -> SnapshotWriter {
        SnapshotWriter { must_be_complete: true, ..self }
    }

    /// Returns whether [`SnapshotWriter::complete`] was requested.
    pub fn must_be_complete(&self) -> bool {
        self.must_be_complete
    }

    /// Marks the snapshot as partial: it omits state that no snapshot contains yet, and that later ones will.
    pub fn mark_partial(&mut self) {
        self.is_partial = true;
    }

    /// Creates a writer that only measures the serialized size, without buffering anything.
    pub fn measuring() -> SnapshotWriter {
        let measured = Some(MeasuredEntries::default());
        SnapshotWriter { bins: vec![Vec::new()], measured, ..SnapshotWriter::default() }
    }

    pub(crate) fn for_replay() -> SnapshotWriter {
        SnapshotWriter { is_for_replay: true, ..SnapshotWriter::default() }
    }

    pub(crate) fn is_measuring(&self) -> bool {
        self.measured.is_some()
    }

    pub(crate) fn is_for_checkpoint(&self) -> bool {
        !self.is_measuring() && !self.is_for_replay
    }

    /// Refers to keys on disk instead of writing entries.
    pub(crate) fn spilled(&mut self, part: SpilledPart) {
        self.spilled.parts.push(part);
    }

    /// Completes the keys that [`SnapshotWriter::spilled`] has added last.
    pub(crate) fn spilled_by_hash(&mut self, hashed: HashedKeys) {
        if let Some(part) = self.spilled.parts.last_mut() {
            part.hashed = Some(hashed);
        }
    }

    /// Declares the next entries a sample of a larger set, for estimating the state size.
    pub fn samples(&mut self, sample: EntrySample) {
        self.entries.begin(sample);
    }

    /// Returns the snapshot's number if it is incremental. An operator that does not track changes writes everything
    /// with [`SnapshotWriter::keyed`]; one that does writes all its entries with [`SnapshotWriter::entry`].
    pub fn changes(&self) -> Option<u64> {
        self.changes
    }

    /// Declares that every entry not written now is contained in `snapshot` or a later one.
    pub fn since(&mut self, snapshot: u64) {
        self.since = Some(self.since.map_or(snapshot, |since| since.min(snapshot)));
    }

    /// Writes an entry that a later snapshot may update or delete.
    pub fn entry(&mut self, id: EntryId, entry: &impl Serialize) {
        if self.changes.is_none() {
            return self.keyed(id.hash, entry);
        }
        debug_assert!(self.entry_ids.insert(id), "an entry replaces another one of the same snapshot");
        let bytes = &mut self.bins[usize::from(bin(id.hash))];
        let before = bytes.len();
        changes::write(bytes, id, |into| bytes::write(into, entry));
        self.entries.add(bytes.len() - before);
        self.entry_bytes += bytes.len() - before;
    }

    /// Writes a tombstone for an entry that an earlier snapshot may contain. Tombstones must precede all live entries.
    pub fn tombstone(&mut self, id: EntryId) {
        if self.changes.is_some() {
            changes::write_tombstone(&mut self.bins[usize::from(bin(id.hash))], id);
        }
    }

    /// Writes state that is equal on every peer. It is read back in the order of writing.
    pub fn common(&mut self, state: &impl Serialize) {
        bytes::write(&mut self.common, state);
    }

    /// Writes an entry for the key with this hash, or with hash 0 for unkeyed state. A keyed operator may use 0 only
    /// for entries that each of its peers can add to, because another run may assign the bin to a different peer.
    pub fn keyed(&mut self, hash: u64, entry: &impl Serialize) {
        let Some(measured) = &mut self.measured else {
            self.keyed_bins = (self.keyed_bins.0.min(bin(hash)), self.keyed_bins.1.max(bin(hash)));
            let bytes = &mut self.bins[usize::from(bin(hash))];
            let before = bytes.len();
            bytes::write(bytes, entry);
            if let Some(overflow) = &mut self.overflow {
                overflow.add(bytes.len() - before, &mut self.bins);
            }
            return;
        };
        measured.count += 1;
        let stands_for = if measured.count > EXACT_ENTRIES { SAMPLE_INTERVAL } else { 1 };
        if !measured.count.is_multiple_of(stands_for) {
            return;
        }
        bytes::write(&mut self.bins[0], entry);
        measured.bytes += self.bins[0].len() * stands_for;
        self.bins[0].clear();
    }

    /// Takes the parts of a full snapshot, in the form of [`OperatorState::parts`], and leaves the writer empty.
    pub fn take_parts(&mut self) -> StateParts {
        let (lowest, highest) = std::mem::replace(&mut self.keyed_bins, (u8::MAX, 0));
        let bins = (lowest..=highest).zip(&mut self.bins[usize::from(lowest)..]).filter(|(_, bytes)| !bytes.is_empty());
        let bins = bins.map(|(bin, bytes)| (Some(bin), std::mem::take(bytes)));
        std::iter::once((None, std::mem::take(&mut self.common))).chain(bins).collect()
    }

    /// Returns the estimated size of the full state.
    pub(crate) fn state_bytes(&self) -> u64 {
        let others = self.written_bytes() - self.entry_bytes as u64 + self.measured.unwrap_or_default().bytes as u64;
        others + self.entries.bytes() + self.spilled.parts.iter().map(|part| part.bytes).sum::<u64>()
    }

    /// How many bytes were written.
    pub(crate) fn written_bytes(&self) -> u64 {
        (self.common.len() + self.bins.iter().map(Vec::len).sum::<usize>()) as u64
    }
}

/// Deserializes the state of one operator for one of its peers.
#[derive(Clone, Copy)]
pub struct SnapshotReader<'s> {
    state: &'s OperatorState,
    /// What is left of the common part.
    common: &'s [u8],
    spilled: &'s SpilledState,
    /// Set if the entries are of an earlier version.
    conversion: Option<&'s EntryConversion<'s>>,
    pub(crate) clock: &'s RestoredClock,
    peer: usize,
    peers: usize,
    /// Whether the bins hold incremental changes.
    is_incremental: bool,
    /// Whether [`SnapshotReader::each_entry`] includes the bins of other peers.
    reads_all_bins: bool,
    /// Whether the entries return from the disk to a run that has had them before.
    pub(crate) is_reload: bool,
}

impl<'s> SnapshotReader<'s> {
    /// Creates a reader for the share of `peer` among `peers`. An operator that runs on a single peer reads everything.
    pub fn new(state: &'s OperatorState, peer: usize, peers: usize) -> SnapshotReader<'s> {
        SnapshotReader {
            state,
            common: &state.common,
            spilled: &state.spilled,
            conversion: None,
            clock: RestoredClock::TIMELESS,
            peer,
            peers,
            is_incremental: false,
            reads_all_bins: false,
            is_reload: false,
        }
    }

    /// Creates a reader for incremental changes to the state of an operator that runs on a single peer.
    pub fn of_changes(changes: &'s StateChanges) -> SnapshotReader<'s> {
        SnapshotReader { is_incremental: true, ..SnapshotReader::new(&changes.0, 0, 1) }
    }

    pub(crate) fn with_all_bins(self) -> SnapshotReader<'s> {
        SnapshotReader { reads_all_bins: true, ..self }
    }

    pub(crate) fn reloading(self) -> SnapshotReader<'s> {
        SnapshotReader { is_reload: true, ..self }
    }

    /// Returns a state with the same common part, and these entries instead of the keys.
    pub(crate) fn with_entries(&self, entries: Vec<u8>) -> OperatorState {
        OperatorState {
            common: self.common.to_vec(),
            bins: [(0, entries)].into(),
            edit: self.state.edit.clone(),
            ..OperatorState::default()
        }
    }

    /// Returns the size of the entries that a restore reads at once, on average over the peers.
    pub(crate) fn entry_bytes(&self) -> usize {
        let own = self.state.bins.iter().filter(|(bin, _)| peer(**bin, self.peers) == self.peer);
        own.map(|(_, bytes)| bytes.len()).sum::<usize>() + self.spilled.overflow_bytes() as usize / self.peers
    }

    pub(crate) fn is_incremental(&self) -> bool {
        self.is_incremental
    }

    /// Passes the entries of this peer to `take`, one bin after the other.
    pub(crate) fn each_bin(
        &self,
        mut take: impl FnMut(Vec<u8>) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        for own in (0..=u8::MAX).filter(|bin| peer(*bin, self.peers) == self.peer) {
            let mut entries = Vec::new();
            for piece in self.spilled.overflow(|bin| bin == own) {
                entries.extend(piece.map_err(|error| SnapshotError::Unreadable(error.to_string()))?.1);
            }
            entries.extend(self.state.bins.get(&own).into_iter().flatten());
            if !entries.is_empty() {
                take(self.converted(entries.into())?.into_owned())?;
            }
        }
        Ok(())
    }

    /// Returns the index of this peer and the number of peers.
    pub(crate) fn peer(&self) -> (usize, usize) {
        (self.peer, self.peers)
    }

    /// Returns whether the key with this hash belongs to this peer.
    pub(crate) fn owns(&self, hash: u64) -> bool {
        peer(bin(hash), self.peers) == self.peer
    }

    pub(crate) fn spilled(&self) -> &'s SpilledState {
        self.spilled
    }

    /// Returns the number of the oldest snapshot that contributed entries, if the next snapshot may be incremental.
    pub fn resume_point(&self) -> Option<u64> {
        // Entries of two versions must not share a chain.
        if self.changes_entries() { None } else { self.state.since }
    }

    pub fn edit(&self) -> Option<&'s StateEdit> {
        self.state.edit.as_ref()
    }

    /// See [`StateEdit::values`].
    pub fn accumulators(&self) -> Option<&'s [Option<u32>]> {
        self.edit()?.values.as_deref()
    }

    /// Returns whether an edit or an upgrade makes the operator write other entries. Spilled ones must then be rewritten.
    pub fn changes_entries(&self) -> bool {
        self.conversion.is_some() || self.edit().is_some_and(StateEdit::changes_entries)
    }

    /// See [`StateEdit::stored_name`].
    pub fn stored_name<'n>(&self, part: usize, name: &'n str) -> Option<&'n str>
    where
        's: 'n,
    {
        self.edit().map_or(Some(name), |edit| edit.stored_name(part, name))
    }

    /// Returns the version in which the state was stored.
    pub(crate) fn version(&self) -> u32 {
        self.state.version
    }

    /// Returns what is left of the common part.
    pub(crate) fn common_bytes(&self) -> &'s [u8] {
        self.common
    }

    /// Returns a reader for the current version of an earlier state, given what differs.
    pub(crate) fn migrated<'m>(
        self,
        common: &'m [u8],
        spilled: &'m SpilledState,
        conversion: Option<&'m EntryConversion<'m>>,
    ) -> SnapshotReader<'m>
    where
        's: 'm,
    {
        SnapshotReader { common, spilled, conversion, ..self }
    }

    /// Like [`SnapshotReader::migrated`], for a conversion of each entry that follows those of earlier versions.
    pub(crate) fn converting<T>(
        &self,
        common: &[u8],
        conversion: &EntryConversion<'_>,
        read: impl FnOnce(&SnapshotReader<'_>) -> T,
    ) -> T {
        let both = |entry: &mut &[u8], into: &mut Vec<u8>| {
            let Some(first) = self.conversion else { return conversion(entry, into) };
            let mut current = Vec::new();
            first(entry, &mut current)?;
            into.extend(convert_entries(&current, conversion)?);
            Ok(())
        };
        read(&self.migrated(common, self.spilled, Some(&both)))
    }

    /// Returns stored entries in the current version.
    pub(crate) fn converted<'e>(&self, entries: Cow<'e, [u8]>) -> Result<Cow<'e, [u8]>, SnapshotError> {
        match self.conversion {
            Some(conversion) => convert_entries(&entries, conversion).map(Cow::Owned),
            None => Ok(entries),
        }
    }

    /// Deserializes the entire common part. Several writes are read back as one tuple.
    pub fn common<T: DeserializeOwned>(&self) -> Result<T, SnapshotError> {
        let (value, rest) = bytes::read(self.common)?;
        if rest.is_empty() { Ok(value) } else { Err(SnapshotError::Damaged) }
    }

    /// Removes the first value of the common part.
    pub(crate) fn take_front<T: DeserializeOwned>(&mut self) -> Result<T, SnapshotError> {
        bytes::take(&mut self.common)
    }

    pub(crate) fn with_clock<'c>(self, clock: &'c RestoredClock) -> SnapshotReader<'c>
    where
        's: 'c,
    {
        SnapshotReader { clock, ..self }
    }

    /// For an incremental snapshot, calls `forget` with every entry that was deleted or is about to be read again.
    pub fn replaced(&self, mut forget: impl FnMut(EntryId)) -> Result<(), SnapshotError> {
        for mut rest in self.state.bins.values().filter(|_| self.is_incremental).map(Vec::as_slice) {
            while !rest.is_empty() {
                let (id, _, after) = changes::read(rest)?;
                forget(id);
                rest = after;
            }
        }
        Ok(())
    }

    /// Deserializes every entry in this peer's bins, in bin order and then in the order of writing.
    pub fn each<T: DeserializeOwned>(
        &self,
        mut take: impl FnMut(T) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        self.read(false, |bytes| take(bytes::take(bytes)?))
    }

    /// Like [`SnapshotReader::each`], for a callback that takes the entry from the front of its argument.
    pub(crate) fn each_entry(
        &self,
        mut take: impl FnMut(&mut &[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        self.read(self.reads_all_bins, &mut take)
    }

    fn read(
        &self,
        reads_all_bins: bool,
        mut take: impl FnMut(&mut &[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        let is_read = |bin: u8| reads_all_bins || peer(bin, self.peers) == self.peer;
        for piece in self.spilled.overflow(is_read) {
            let (_, bytes) = piece.map_err(|error| SnapshotError::Unreadable(error.to_string()))?;
            let bytes = self.converted(bytes.into())?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                take(&mut rest)?;
            }
        }
        for (&bin, bytes) in &self.state.bins {
            if !is_read(bin) {
                continue;
            }
            if self.is_incremental {
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    let (_, entry, after) = changes::read(rest)?;
                    if let Some(entry) = entry
                        && let entry @ [_, ..] = &self.converted(entry.into())?[..]
                    {
                        take(&mut { entry })?;
                    }
                    rest = after;
                }
            } else {
                let bytes = self.converted(bytes.into())?;
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    take(&mut rest)?;
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn convert_entries(mut entries: &[u8], conversion: &EntryConversion<'_>) -> Result<Vec<u8>, SnapshotError> {
    let mut converted = Vec::with_capacity(entries.len());
    while !entries.is_empty() {
        conversion(&mut entries, &mut converted)?;
    }
    Ok(converted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::spill::{RunSpill, SpillPool};

    fn written(entries: &[(u64, u32)]) -> SnapshotWriter {
        let mut snapshot = SnapshotWriter::default();
        snapshot.common(&("watermark", 7_i64));
        for (hash, entry) in entries {
            snapshot.keyed(*hash, entry);
        }
        snapshot
    }

    fn read(state: &OperatorState, peer: usize, peers: usize) -> Vec<u32> {
        let mut entries = Vec::new();
        let read = SnapshotReader::new(state, peer, peers).each(|entry| {
            entries.push(entry);
            Ok(())
        });
        read.expect("it was written like this");
        entries
    }

    #[test]
    fn restores_with_different_peer_count() {
        let hash = |bin: u64| bin << 32;
        let parts =
            [written(&[(hash(0), 0), (hash(2), 2), (hash(254), 254)]), written(&[(hash(1), 1), (hash(255), 255)])];
        let state = OperatorState::of(parts.into());
        assert_eq!(SnapshotReader::new(&state, 0, 1).common::<(String, i64)>(), Ok(("watermark".into(), 7)));
        assert_eq!(read(&state, 0, 1), [0, 1, 2, 254, 255]);
        assert_eq!([0, 1, 2].map(|peer| read(&state, peer, 3)), [vec![0, 255], vec![1], vec![2, 254]]);
    }

    #[test]
    fn large_snapshot_overflows_to_segments() {
        let spill = RunSpill::new(Some(SpillPool::new(0, std::env::temp_dir())));
        let entries: Vec<(u64, u32)> = (0..50_000).map(|key| (u64::from(key % 300) << 32, key)).collect();
        let mut snapshot = written(&[]).with_overflow(BinOverflow::new(&spill, 7));
        for (hash, entry) in &entries {
            snapshot.keyed(*hash, entry);
            assert!(snapshot.written_bytes() < 10_000);
        }
        snapshot.finish();
        assert_eq!(snapshot.state_bytes(), written(&entries).state_bytes());
        let in_memory = OperatorState::of(vec![written(&entries)]);
        let mut state = OperatorState::of(vec![snapshot]);
        assert!(state.bins.is_empty());
        for (peer, peers) in [(0, 1), (0, 3), (2, 3)] {
            assert_eq!(read(&state, peer, peers), read(&in_memory, peer, peers));
        }
        state.read_spilled().unwrap();
        assert_eq!(state, in_memory);
    }

    #[test]
    fn measured_size_matches_written_size() {
        let written = |mut writer: SnapshotWriter| {
            writer.common(&7_u32);
            for key in 0..100_000_u64 {
                writer.keyed(key << 32, &(key % 100, "value"));
            }
            writer.state_bytes()
        };
        assert_eq!(written(SnapshotWriter::measuring()), written(SnapshotWriter::default()));
    }

    #[test]
    fn converted_entries_leave_their_chain() {
        let state = OperatorState { since: Some(7), ..OperatorState::of(vec![written(&[(0, 1), (0, 2)])]) };
        let stored = SnapshotReader::new(&state, 0, 1);
        assert_eq!(stored.migrated(&[], &state.spilled, None).resume_point(), Some(7));
        let double = |entry: &mut &[u8], into: &mut Vec<u8>| take(entry).map(|old: u32| write(into, &(2 * old)));
        let converted = stored.migrated(&[], &state.spilled, Some(&double));
        assert_eq!(converted.resume_point(), None);
        let mut bins = Vec::new();
        let read = converted.each_bin(|entries| {
            bins.push(entries);
            Ok(())
        });
        assert_eq!((read, bins), (Ok(()), vec![vec![2, 4]]));
    }

    #[test]
    fn type_mismatch_is_rejected() {
        let state = OperatorState::of(vec![written(&[(0, 1)])]);
        let restore = SnapshotReader::new(&state, 0, 1);
        assert_eq!(restore.common::<String>(), Err(SnapshotError::Damaged));
        assert_eq!(restore.each(|_: (u64, String)| Ok(())), Err(SnapshotError::Damaged));
    }
}

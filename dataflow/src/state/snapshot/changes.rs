//! Incremental snapshots, which contain only the changes since the previous snapshot.
//!
//! ```text
//!   snapshot 7   a=1 b=2 c=3          since 7
//!   snapshot 8   a=4 -b               since 7      7 and 8 together:  a=4 c=3
//!   snapshot 9   c=3 a=4              since 9      all entries were written again: 7 and 8 are not needed any more
//! ```
//! Each snapshot also rewrites some unchanged entries in rotation, so that old snapshots soon become obsolete.
//!
//! Invariant: the snapshots from `since` on together contain exactly the operator's state at the last of them.

use super::bytes::SnapshotError;
use super::state::OperatorState;
use crate::state::EntryId;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};

/// Ids are hashes already.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// A borrowed view of an [`OperatorState`].
#[derive(Clone, Debug)]
pub struct StateView<'s> {
    pub version: u32,
    pub common: &'s [u8],
    pub bins: Vec<(u8, &'s [u8])>,
    pub since: Option<u64>,
}

impl<'s> From<&'s OperatorState> for StateView<'s> {
    fn from(state: &'s OperatorState) -> StateView<'s> {
        let OperatorState { version, common, bins, since, .. } = state;
        let bins = bins.iter().map(|(bin, bytes)| (*bin, &bytes[..])).collect();
        StateView { version: *version, common, bins, since: *since }
    }
}

impl<'s> From<&StateView<'s>> for StateView<'s> {
    fn from(view: &StateView<'s>) -> StateView<'s> {
        view.clone()
    }
}

/// An operator's state at a snapshot, for a consumer that already has the state at an earlier one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LaterState {
    /// The changes since the earlier snapshot.
    Changes(StateChanges),
    Whole(OperatorState),
}

impl LaterState {
    /// Adds the parts that are stored separately from the bins: the version, the common state and the spilled keys.
    pub fn complete(&mut self, with: &OperatorState) {
        // The state is that of a single peer, whose keys are either all spilled or all in the bins.
        if !with.spilled.is_empty() && !with.spilled.complements_bins() {
            *self = LaterState::Whole(with.clone());
        }
        let (LaterState::Changes(StateChanges(state)) | LaterState::Whole(state)) = self;
        (state.version, state.common) = (with.version, with.common.clone());
        state.spilled = with.spilled.clone();
    }
}

/// A state whose bins contain only the changes since an earlier snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateChanges(pub(super) OperatorState);

/// The length that marks a tombstone.
const TOMBSTONE: u32 = u32::MAX;

/// Appends an entry.
pub(crate) fn write(bytes: &mut Vec<u8>, id: EntryId, entry: impl FnOnce(&mut Vec<u8>)) {
    id.write(bytes, 0);
    let start = bytes.len();
    entry(bytes);
    let length = u32::try_from(bytes.len() - start).expect("an entry has less than 4 GiB");
    bytes[start - 4..start].copy_from_slice(&length.to_le_bytes());
}

/// Appends a tombstone.
pub(super) fn write_tombstone(bytes: &mut Vec<u8>, id: EntryId) {
    id.write(bytes, TOMBSTONE);
}

/// An entry's id, its bytes (`None` for a tombstone), and the remaining input.
type ReadEntry<'s> = (EntryId, Option<&'s [u8]>, &'s [u8]);

pub(super) fn read(bytes: &[u8]) -> Result<ReadEntry<'_>, SnapshotError> {
    let take = |bytes: &[u8]| bytes.split_first_chunk::<8>().map(|(word, _)| u64::from_le_bytes(*word));
    let (head, rest) = bytes.split_at_checked(20).ok_or(SnapshotError::Damaged)?;
    let id = take(head).zip(take(&head[8..])).map(|(hash, check)| EntryId { hash, check });
    let length = head[16..].try_into().map(u32::from_le_bytes).map_err(|_| SnapshotError::Damaged)?;
    let id = id.ok_or(SnapshotError::Damaged)?;
    if length == TOMBSTONE {
        return Ok((id, None, rest));
    }
    let (entry, rest) = rest.split_at_checked(length as usize).ok_or(SnapshotError::Damaged)?;
    Ok((id, Some(entry), rest))
}

/// The latest version of each entry, in order of first appearance.
#[derive(Default)]
struct LatestEntries<'s> {
    places: HashMap<EntryId, usize, BuildHasherDefault<IdHasher>>,
    entries: Vec<(EntryId, Option<&'s [u8]>)>,
}

type LatestBins<'s> = BTreeMap<u8, LatestEntries<'s>>;

impl<'s> LatestEntries<'s> {
    fn add(&mut self, mut bytes: &'s [u8]) -> Result<(), SnapshotError> {
        while !bytes.is_empty() {
            let (id, entry, rest) = read(bytes)?;
            let next = self.entries.len();
            match *self.places.entry(id).or_insert(next) {
                place if place == next => self.entries.push((id, entry)),
                place => self.entries[place].1 = entry,
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Concatenates the live entries.
    fn bytes(&self) -> Vec<u8> {
        self.entries.iter().filter_map(|(_, entry)| *entry).collect::<Vec<_>>().concat()
    }

    /// Serializes the live entries and tombstones in the incremental format.
    fn changes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (id, entry) in &self.entries {
            match entry {
                Some(entry) => write(&mut bytes, *id, |bytes| bytes.extend_from_slice(entry)),
                None => write_tombstone(&mut bytes, *id),
            }
        }
        bytes
    }
}

/// Collects the latest version of each entry from snapshots ordered oldest first.
fn latest<'s>(snapshots: &[StateView<'s>]) -> Result<LatestBins<'s>, SnapshotError> {
    let mut bins = LatestBins::new();
    for snapshot in snapshots.iter().filter(|snapshot| snapshot.since.is_some()) {
        for (bin, bytes) in &snapshot.bins {
            bins.entry(*bin).or_default().add(bytes)?;
        }
    }
    Ok(bins)
}

/// Merges snapshots, ordered oldest first, into one state. If the last one is a full snapshot, it is used alone.
fn merged(snapshots: &[StateView<'_>]) -> Result<OperatorState, SnapshotError> {
    let Some((newest, _)) = snapshots.split_last() else { return Ok(OperatorState::default()) };
    let bins: BTreeMap<u8, Vec<u8>> = match newest.since {
        None => newest.bins.iter().map(|(bin, bytes)| (*bin, bytes.to_vec())).collect(),
        Some(_) => latest(snapshots)?.into_iter().map(|(bin, entries)| (bin, entries.bytes())).collect(),
    };
    let bins = bins.into_iter().filter(|(_, bytes)| !bytes.is_empty()).collect();
    let StateView { version, common, since, .. } = newest;
    Ok(OperatorState { version: *version, common: common.to_vec(), bins, since: *since, ..OperatorState::default() })
}

/// Returns an operator's state in each snapshot from `since` on, oldest first.
fn of_operator<'s, K: Ord, S>(
    snapshots: &'s BTreeMap<u64, BTreeMap<K, S>>,
    operator: &K,
    since: u64,
) -> Vec<StateView<'s>>
where
    &'s S: Into<StateView<'s>>,
{
    snapshots.range(since..).filter_map(|(_, states)| states.get(operator)).map(Into::into).collect()
}

/// Merges numbered snapshots into the state of each operator at the last one. Incremental snapshots can continue from
/// the result.
pub fn newest_states<'s, K: Ord + Clone, S>(
    snapshots: &'s BTreeMap<u64, BTreeMap<K, S>>,
) -> Result<BTreeMap<K, OperatorState>, SnapshotError>
where
    &'s S: Into<StateView<'s>>,
{
    let whole = |(operator, state): (K, LaterState)| {
        let (LaterState::Changes(StateChanges(state)) | LaterState::Whole(state)) = state;
        (operator, state)
    };
    Ok(later_states(snapshots, 0, |_| false)?.into_iter().map(whole).collect())
}

/// Like [`newest_states`], for a consumer that has the states at snapshot `known`. Operators that accept changes get
/// only those.
pub fn later_states<'s, K: Ord + Clone, S>(
    snapshots: &'s BTreeMap<u64, BTreeMap<K, S>>,
    known: u64,
    takes_changes: impl Fn(&K) -> bool,
) -> Result<BTreeMap<K, LaterState>, SnapshotError>
where
    &'s S: Into<StateView<'s>>,
{
    let Some((number, newest)) = snapshots.last_key_value() else { return Ok(BTreeMap::new()) };
    let state = |(operator, newest): (&K, &'s S)| {
        let newest: StateView<'s> = newest.into();
        let since = newest.since.unwrap_or(*number);
        if newest.since.is_none_or(|since| since > known) || !takes_changes(operator) {
            return Ok((operator.clone(), LaterState::Whole(merged(&of_operator(snapshots, operator, since))?)));
        }
        let changes = latest(&of_operator(snapshots, operator, known + 1))?;
        let bins = changes.into_iter().map(|(bin, entries)| (bin, entries.changes())).collect();
        let StateView { version, common, since, .. } = newest;
        let changes =
            StateChanges(OperatorState { version, common: common.to_vec(), bins, since, ..OperatorState::default() });
        Ok((operator.clone(), LaterState::Changes(changes)))
    };
    newest.iter().map(state).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(since: u64, entries: &[(u64, Option<&[u8]>)]) -> OperatorState {
        let mut bytes = Vec::new();
        for (key, entry) in entries {
            let id = EntryId { hash: 0, check: *key };
            match entry {
                Some(entry) => write(&mut bytes, id, |bytes| bytes.extend_from_slice(entry)),
                None => write_tombstone(&mut bytes, id),
            }
        }
        OperatorState {
            version: 1,
            common: vec![since as u8],
            bins: [(0, bytes)].into(),
            since: Some(since),
            ..OperatorState::default()
        }
    }

    #[test]
    fn latest_entry_wins() {
        let first = snapshot(7, &[(1, Some(b"a1")), (2, Some(b"b2")), (3, Some(b"c3"))]);
        let second = snapshot(7, &[(2, None), (1, Some(b"a4")), (4, None)]);
        let both = [(7, [((), first.clone())].into()), (8, [((), second)].into())].into();
        let merged = newest_states(&both).expect("they are whole").remove(&()).expect("it is there");
        assert_eq!((&merged.common[..], &merged.bins[&0][..]), (&[7][..], &b"a4c3"[..]));
        let changes = |takes| later_states(&both, 7, |()| takes).expect("they are whole").remove(&());
        let Some(LaterState::Changes(StateChanges(changed))) = changes(true) else {
            panic!("expected incremental changes")
        };
        let entries = LatestEntries::default().with(&changed.bins[&0]);
        assert_eq!(entries, [(2, None), (1, Some(&b"a4"[..])), (4, None)]);
        assert_eq!(changes(false), Some(LaterState::Whole(merged)));
        let plain = OperatorState { bins: [(0, b"x".to_vec())].into(), ..OperatorState::default() };
        let replaced = [(7, [((), first)].into()), (9, [((), plain.clone())].into())].into();
        assert_eq!(newest_states(&replaced), Ok([((), plain.clone())].into()));
        assert_eq!(later_states(&replaced, 7, |()| true), Ok([((), LaterState::Whole(plain))].into()));
    }

    impl<'s> LatestEntries<'s> {
        fn with(mut self, bytes: &'s [u8]) -> Vec<(u64, Option<&'s [u8]>)> {
            self.add(bytes).expect("they are whole");
            self.entries.into_iter().map(|(id, entry)| (id.check, entry)).collect()
        }
    }

    #[test]
    fn truncated_snapshot_is_rejected() {
        let whole = snapshot(7, &[(1, Some(b"a1"))]);
        for length in 1..whole.bins[&0].len() {
            let cut = OperatorState { bins: [(0, whole.bins[&0][..length].to_vec())].into(), ..whole.clone() };
            let snapshots = [(7, [((), cut)].into())].into();
            assert_eq!(newest_states(&snapshots), Err(SnapshotError::Damaged), "{length}");
        }
    }
}

//! The part of an operator's snapshot that is on disk.

use super::block::bin_of;
use super::overflow::key_of;
use super::pool::RunSpill;
use super::run::{BinSet, SortedRun, for_each_entry};
use super::segment::{ReadError, Segment};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Refers to segments, and keeps them readable. Deserialized segments need a [source](Segment::set_source).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpilledState {
    pub(crate) parts: Vec<SpilledPart>,
}

/// The keys of one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpilledPart {
    /// The runs hold all keys of these bins. Entries of these bins in older incremental snapshots are obsolete. Empty
    /// for the [overflow](super::overflow) of a full snapshot.
    pub bins: BinSet,
    /// Estimates of the number of keys and of their serialized size.
    pub keys: u64,
    pub bytes: u64,
    pub runs: Vec<SortedRun>,
    /// Set if the values are [`StoredKey`]s instead of single entries.
    pub hashed: Option<HashedKeys>,
}

/// Describes keys that are stored by their hashes, each with all its snapshot entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashedKeys {
    /// The runs of a [`DeadlineOrder`](super::DeadlineOrder).
    pub deadlines: Vec<SortedRun>,
    /// Identifies the operator whose entries and deadlines these are.
    pub fingerprint: u64,
    /// The sum of [`KeyFacts::open`].
    pub open: u64,
    pub bins: BinContent,
}

/// What the bins of a snapshot have beside its spilled keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BinContent {
    Obsolete,
    /// The clocks of the keys, in states that were written before these could spill.
    Clocks,
}

/// What is known of a key without restoring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyFacts {
    /// A lower bound of the watermark at which time changes its state, or `i64::MAX`.
    pub due: i64,
    /// Its share of [`Operator::open`](crate::interface::Operator::open).
    pub open: u32,
    /// Whether it is in the alarm list.
    pub is_listed: bool,
}

/// The state of all keys with one hash.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredKey<'s> {
    pub hash: [u8; 8],
    pub facts: KeyFacts,
    #[serde(serialize_with = "as_bytes")]
    pub entries: &'s [u8],
}

fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl<'s> StoredKey<'s> {
    pub fn read(value: &'s [u8]) -> Result<StoredKey<'s>, ReadError> {
        postcard::from_bytes(value).map_err(|_| ReadError::Damaged("the entry of a key is malformed".into()))
    }
}

impl SpilledPart {
    /// Estimates how much of a sum over all keys is in these bins.
    pub fn share(&self, total: u64, bins: BinSet) -> u64 {
        total * u64::from((self.bins & bins).count()) / u64::from(self.bins.count())
    }

    fn replaces_bins(&self) -> bool {
        self.hashed.as_ref().is_none_or(|hashed| hashed.bins == BinContent::Obsolete)
    }

    fn is_overflow(&self) -> bool {
        self.bins == BinSet::default()
    }
}

impl SpilledState {
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns whether it replaces the entries of this bin.
    pub fn covers(&self, bin: u8) -> bool {
        self.parts.iter().any(|part| part.bins.contains(bin) && part.replaces_bins())
    }

    /// Returns whether the bins of the same snapshot are still needed.
    pub fn complements_bins(&self) -> bool {
        self.parts.iter().any(|part| !part.replaces_bins())
    }

    /// Returns whether its entries have times from which they expire.
    pub(crate) fn expires(&self) -> bool {
        self.parts.iter().flat_map(|part| &part.runs).flat_map(|run| &run.blocks).any(|block| block.earliest < i64::MAX)
    }

    /// Adds the keys of other peers.
    pub fn extend(&mut self, other: SpilledState) {
        self.parts.extend(other.parts);
    }

    pub fn segments(&self) -> impl Iterator<Item = &Arc<Segment>> {
        let deadlines = self.parts.iter().flat_map(|part| &part.hashed).flat_map(|hashed| &hashed.deadlines);
        let runs = self.parts.iter().flat_map(|part| &part.runs).chain(deadlines);
        runs.flat_map(|run| &run.blocks).flat_map(|block| &block.segments)
    }

    fn overflow_runs(&self) -> impl Iterator<Item = &SortedRun> {
        self.parts.iter().filter(|part| part.is_overflow()).flat_map(|part| &part.runs)
    }

    pub(crate) fn overflow_bytes(&self) -> u64 {
        self.parts.iter().filter(|part| part.is_overflow()).map(|part| part.bytes).sum()
    }

    /// Returns the segments that a restore reads at once, instead of on demand.
    pub fn overflow_segments(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.overflow_runs().flat_map(|run| &run.blocks).flat_map(|block| &block.segments)
    }

    /// Reads the pieces of the wanted bins that have overflowed, in the order of bins and then of writing.
    pub(crate) fn overflow(
        &self,
        is_wanted: impl Fn(u8) -> bool,
    ) -> impl Iterator<Item = Result<(u8, Vec<u8>), ReadError>> {
        let bins = self.overflow_runs().next().into_iter().flat_map(|_| 0..=u8::MAX).filter(move |bin| is_wanted(*bin));
        bins.flat_map(|bin| {
            self.overflow_runs().filter(move |run| run.bins.contains(bin)).map(move |run| {
                let mut piece = None;
                run.search(
                    &mut vec![crate::state::spill::filter::FilterProbe::new(key_of(bin, run))],
                    &RunSpill::default(),
                    &mut |value| {
                        piece = Some((bin, value.to_vec()));
                        Ok(())
                    },
                )?;
                piece.ok_or_else(|| ReadError::Damaged(format!("a piece of bin {bin} is missing")))
            })
        })
    }

    /// Reads all entries, and appends them to their bins.
    pub(crate) fn read_into(&self, bins: &mut BTreeMap<u8, Vec<u8>>) -> Result<(), ReadError> {
        for piece in self.overflow(|_| true) {
            let (bin, bytes) = piece?;
            bins.entry(bin).or_default().extend(bytes);
        }
        for part in self.parts.iter().filter(|part| !part.is_overflow()) {
            for_each_entry(&part.runs, 0, &RunSpill::default(), |entry| {
                if let Some(value) = entry.value {
                    let entries = if part.hashed.is_some() { StoredKey::read(value)?.entries } else { value };
                    bins.entry(bin_of(entry.key)).or_default().extend_from_slice(entries);
                }
                Ok(true)
            })?;
        }
        Ok(())
    }
}

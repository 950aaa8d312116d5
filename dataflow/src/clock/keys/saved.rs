//! Serializes per-key clocks.

use super::KeyTimes;
use super::key_clock::KeyClock;
use super::present::Present;
use crate::state::EntryId;
use crate::state::snapshot::SnapshotWriter;
use rarog_columns::key_hash;
use serde::{Deserialize, Serialize};

/// The clocks of one operator.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedKeyTimes {
    /// By clock and source.
    pub fleets: Vec<Vec<SavedFleet>>,
    pub connected_since: Option<i64>,
}

#[derive(Serialize, Deserialize)]
pub struct SavedFleet {
    pub present: Present,
    pub keys: Vec<(u64, KeyClock)>,
}

/// One key's clock, as an entry of an incremental snapshot.
#[derive(Serialize, Deserialize)]
pub struct SavedKeyClock {
    pub clock: u32,
    pub source: u32,
    pub key: u64,
    pub state: KeyClock,
}

impl SavedKeyTimes {
    /// Returns `None` if it has no such fleet.
    pub fn add(&mut self, SavedKeyClock { clock, source, key, state }: SavedKeyClock) -> Option<()> {
        self.fleets.get_mut(clock as usize)?.get_mut(source as usize)?.keys.push((key, state));
        Some(())
    }
}

/// Every peer reads the clocks of all keys.
fn in_first_bin(id: EntryId) -> EntryId {
    EntryId { hash: key_hash::in_first_bin(id.hash), ..id }
}

impl KeyTimes {
    /// Returns everything but the clocks of keys.
    pub fn saved_presents(&self) -> SavedKeyTimes {
        let fleets = self.clocks.iter().map(|clock| {
            clock.fleets.iter().map(|fleet| SavedFleet { present: fleet.present.clone(), keys: Vec::new() }).collect()
        });
        SavedKeyTimes { fleets: fleets.collect(), connected_since: self.connected_since }
    }

    pub fn saved(&self) -> SavedKeyTimes {
        let mut saved = self.saved_presents();
        let fleets = self.clocks.iter().flat_map(|clock| &clock.fleets);
        for (saved, fleet) in saved.fleets.iter_mut().flatten().zip(fleets) {
            saved.keys.extend(fleet.keys.iter().map(|(key, clock)| (*key, clock.clone())));
            saved.keys.sort_unstable_by_key(|(key, _)| *key);
        }
        saved
    }

    /// Writes the tombstones of an incremental snapshot, and returns the entries of this peer that it needs.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> Vec<(EntryId, SavedKeyClock)> {
        let mut changed = Vec::new();
        for (clock, sources) in (0..).zip(&mut self.clocks) {
            for (source, fleet) in (0..).zip(&mut sources.fleets) {
                for id in fleet.changed.take_removed() {
                    if into.has_bin_of(id.hash) {
                        into.tombstone(in_first_bin(id));
                    }
                }
                let keys = fleet.keys.len();
                for place in fleet.changed.take(keys, |place| place < keys, None, into) {
                    if let Some((&key, state)) = fleet.keys.get_index(place)
                        && into.has_bin_of(key)
                    {
                        let id = in_first_bin(fleet.entry_id(key));
                        changed.push((id, SavedKeyClock { clock, source, key, state: state.clone() }));
                    }
                }
            }
        }
        changed
    }

    /// `saved_sources` maps each source to its saved index, and `None` is the identity. For `written`, see
    /// [`ChangedKeys::resume_from`](crate::state::changed_keys::ChangedKeys::resume_from).
    pub fn restore(&mut self, saved: SavedKeyTimes, saved_sources: Option<&[Option<u32>]>, written: Option<u64>) {
        self.connected_since = saved.connected_since;
        for (clock, fleets) in self.clocks.iter_mut().zip(saved.fleets) {
            for (source, fleet) in clock.fleets.iter_mut().enumerate() {
                let index = match saved_sources {
                    Some(sources) => sources.get(source).copied().flatten().map(|index| index as usize),
                    None => Some(source),
                };
                let Some(SavedFleet { present, keys }) = index.and_then(|index| fleets.get(index)) else { continue };
                fleet.present = present.clone();
                fleet.restore(keys);
                fleet.changed.resume_from(written);
            }
        }
    }

    /// Returns whether a snapshot has the same clocks, so that its entries keep their ids.
    pub fn has_clocks_of(&self, saved: &SavedKeyTimes) -> bool {
        self.clocks.len() == saved.fleets.len()
    }
}

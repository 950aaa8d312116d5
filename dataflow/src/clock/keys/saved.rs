//! Serializes per-key clocks, and reads those of 0.4.0 and before.

use super::KeyTimes;
use super::dating::Dating;
use super::key_clock::{KeyClock, KeyPosition, Standing};
use super::present::Present;
use crate::state::EntryId;
use crate::state::snapshot::SnapshotWriter;
use crate::state::time::NEVER;
use rarog_columns::key_hash;
use serde::{Deserialize, Serialize};

/// The clocks of one operator.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedKeyTimes {
    /// By clock and source.
    fleets: Vec<Vec<SavedFleet>>,
    connected_since: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct SavedFleet {
    present: Present,
    keys: Vec<(u64, KeyClock)>,
}

/// One key's clock, as an entry of an incremental snapshot.
#[derive(Serialize, Deserialize)]
pub struct SavedKeyClock {
    clock: u32,
    source: u32,
    key: u64,
    state: KeyClock,
}

#[derive(Serialize, Deserialize)]
pub struct KeyClockOf040 {
    time: i64,
    silent_since: i64,
    offset: i64,
    is_heard: bool,
}

#[derive(Deserialize)]
pub struct FleetOf040 {
    present: i64,
    idle_elapsed: i64,
    source_clock: i64,
    keys: Vec<(u64, KeyClockOf040)>,
}

impl From<KeyClockOf040> for KeyClock {
    fn from(KeyClockOf040 { time, silent_since, offset, is_heard }: KeyClockOf040) -> KeyClock {
        let standing = if is_heard { Standing::Heard } else { Standing::Unheard };
        let position = KeyPosition { time, silent_since, arrived: NEVER, standing };
        KeyClock { position, offset, least_offset: offset, dating: Dating::Final, change: None }
    }
}

impl From<Vec<FleetOf040>> for SavedKeyTimes {
    fn from(sources: Vec<FleetOf040>) -> SavedKeyTimes {
        let fleet = |FleetOf040 { present, idle_elapsed, source_clock, keys }| SavedFleet {
            present: if present < NEVER / 2 {
                Present::default()
            } else {
                Present::resumed(present.saturating_add(idle_elapsed), idle_elapsed, source_clock)
            },
            keys: keys.into_iter().map(|(key, clock)| (key, clock.into())).collect(),
        };
        SavedKeyTimes { fleets: vec![sources.into_iter().map(fleet).collect()], connected_since: None }
    }
}

impl SavedKeyClock {
    pub fn of_0_4_0(source: u32, key: u64, clock: KeyClockOf040) -> SavedKeyClock {
        SavedKeyClock { clock: 0, source, key, state: clock.into() }
    }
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

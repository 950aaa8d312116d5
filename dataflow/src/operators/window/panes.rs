//! The state of sliding windows and windows with corrections: each key's panes, its pending windows, and how often each
//! fired window has been corrected.
//!
//! The pane width is the greatest common divisor of size and slide, so a record is in exactly one pane however many
//! windows cover it. Invariant: a pane is dropped once the watermark `w` reaches the end of its last window plus the
//! allowed lateness. A key is dropped with its last pane, even if it never appears again.

use super::grid::Grid;
use crate::state::arrival::Arrival;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyColumns, KeySet, KeyTable, SharedEntry};
use crate::state::sparse::SlotMapping;
use crate::state::spill::KeyFacts;
use rarog_columns::cpu::prefetch_all;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The records of one key in one time interval.
#[derive(Serialize, Deserialize)]
pub struct Pane<P> {
    /// The start time, in ns.
    pub start: i128,
    /// The key's representation in the pane's earliest record.
    pub key: Arc<[Value]>,
    /// The time and arrival position of that record.
    pub earliest: i64,
    pub earliest_arrival: Arrival,
    /// The position of the first record to arrive.
    pub began: Arrival,
    /// Whether a later pane of the key may have begun before this one.
    #[serde(skip)]
    pub is_overtaken: bool,
    /// The accumulators or stored records.
    pub state: P,
}

/// The state of one key.
pub struct KeyContent<P> {
    /// The non-empty panes, in time order.
    pub panes: VecDeque<Pane<P>>,
    /// Whether an unfired window contains a record of this key.
    is_pending: bool,
    /// Whether its windows are skipped.
    is_asleep: bool,
    /// While it is asleep, the end of the next window that fires. Otherwise the expiry time that is registered in
    /// [`Panes::expiries`], or [`i128::MIN`].
    due: i128,
    /// Few keys have any.
    fired: Option<Box<FiredWindows>>,
}

/// Firing counts by window end, for corrected windows and for fired windows that end after the watermark.
#[derive(Default)]
struct FiredWindows(Vec<(i128, u64)>);

/// The serialized state of one key: the key, its panes, and the firing counts of corrected windows.
pub type SavedPanes<S> = (Arc<[Value]>, Vec<Pane<S>>, Vec<(i128, u64)>);

/// A record that is being added to a pane.
pub struct PaneRecord {
    /// The instant by which it is placed, ns.
    pub time: i64,
    pub began: Arrival,
}

/// The pane that receives a record: the key's slot, the pane's start and the current watermark `w`.
#[derive(Clone, Copy)]
pub struct PaneTarget {
    pub slot: usize,
    pub start: i128,
    pub w: i128,
}

/// The panes of all keys.
pub struct Panes<P> {
    grid: Grid,
    lateness: i128,
    pub keys: KeyTable<SharedEntry>,
    contents: Vec<KeyContent<P>>,
    /// The keys with an unfired window.
    waiting: Vec<u32>,
    /// End of the next window that fires.
    next: Option<i128>,
    /// The keys whose windows are skipped, by [`KeyContent::due`], and their number. Stale entries are ignored.
    sleeping: BTreeMap<i128, Vec<u32>>,
    sleepers: usize,
    /// The other keys, by the expiry time of their last pane. Stale entries are ignored.
    expiries: BTreeMap<i128, Vec<u32>>,
}

heap_size!(Pane<P> { key, state });
heap_size!(KeyContent<P> { panes, fired });
heap_size!(FiredWindows { 0 });
heap_size!(Panes<P> { keys, contents, waiting, sleeping, expiries });

impl<P> KeyContent<P> {
    fn new() -> KeyContent<P> {
        KeyContent { panes: VecDeque::new(), is_pending: false, is_asleep: false, due: i128::MIN, fired: None }
    }

    #[inline]
    fn fired(&self) -> &[(i128, u64)] {
        self.fired.as_ref().map_or(&[], |fired| &fired.0)
    }

    /// Returns the indices of the panes in `start..end`.
    #[inline(always)]
    pub fn between(&self, start: i128, end: i128) -> std::ops::Range<usize> {
        let at = |time: i128| self.panes.partition_point(|pane| pane.start < time);
        at(start)..at(end)
    }

    /// Returns the arrival of the first record in these panes. Panes after one that is not overtaken began later, so
    /// for ordered input this reads only the first pane.
    pub fn began(&self, panes: std::ops::Range<usize>) -> Arrival {
        let count = self.panes.range(panes.clone()).position(|pane| !pane.is_overtaken).map_or(usize::MAX, |at| at + 1);
        self.panes.range(panes).take(count).map(|pane| pane.began).min().unwrap_or_default()
    }
}

impl<P> Panes<P> {
    /// `lateness` is in ns.
    pub fn new(grid: Grid, lateness: i64) -> Panes<P> {
        Panes {
            grid,
            lateness: lateness.into(),
            keys: KeyTable::empty(),
            contents: Vec::new(),
            waiting: Vec::new(),
            next: None,
            sleeping: BTreeMap::new(),
            sleepers: 0,
            expiries: BTreeMap::new(),
        }
    }

    pub fn content(&self, slot: usize) -> &KeyContent<P> {
        &self.contents[slot]
    }

    pub fn content_mut(&mut self, slot: usize) -> &mut KeyContent<P> {
        &mut self.contents[slot]
    }

    /// End of the next window that fires.
    pub fn next(&self) -> Option<i128> {
        self.next.into_iter().chain(self.sleeping.first_key_value().map(|(end, _)| *end)).min()
    }

    /// Returns the end of the next window in which a key's panes may differ from those of the window with this end, or
    /// after which one is dropped.
    pub fn next_change(&self, slot: usize, end: i128) -> i128 {
        let content = &self.contents[slot];
        let window = content.between(self.grid.start(end), end);
        let leaves = self.grid.last_end(content.panes[window.start].start);
        content.panes.get(window.end).map_or(leaves, |later| leaves.min(self.grid.first_end(later.start)))
    }

    /// Skips a key's windows, from the one that is firing until the one that ends at `wakes` or gets another record.
    pub fn sleep(&mut self, slot: usize, wakes: i128) {
        let content = &mut self.contents[slot];
        self.sleepers += usize::from(!std::mem::replace(&mut content.is_asleep, true));
        content.due = wakes;
        self.sleeping.entry(wakes).or_default().push(slot as u32);
    }

    pub fn is_asleep(&self, slot: usize) -> bool {
        self.contents[slot].is_asleep
    }

    pub fn has_sleepers(&self) -> bool {
        self.sleepers > 0
    }

    /// Wakes the keys whose next window has this end.
    pub fn wake(&mut self, end: i128) {
        for slot in self.sleeping.remove(&end).unwrap_or_default() {
            let content = &mut self.contents[slot as usize];
            if content.is_asleep && content.due == end {
                (content.is_asleep, content.due) = (false, i128::MIN);
                self.sleepers -= 1;
                self.waiting.push(slot);
            }
        }
    }

    /// Returns when the next window fires or the next key expires.
    pub fn due(&self) -> Option<i128> {
        let expires = self.expiries.first_key_value().map(|(expires, _)| *expires);
        self.next().into_iter().chain(expires).min()
    }

    /// Returns whether all windows of a pane are past their allowed lateness at `w`.
    pub fn is_late(&self, start: i128, w: i128) -> bool {
        self.grid.last_end(start) + self.lateness <= w
    }

    /// Returns whether any window of a pane has fired at `w`.
    pub fn has_fired(&self, start: i128, w: i128) -> bool {
        self.grid.first_end(start) <= w
    }

    /// Slot of the key of a row.
    pub fn slot(&mut self, columns: &KeyColumns, row: usize) -> usize {
        let slot = self.keys.find_or_insert(columns, row);
        if slot == self.contents.len() {
            self.contents.push(KeyContent::new());
        }
        slot
    }

    /// Slots of the keys of some rows.
    pub fn slots_of(&mut self, columns: &KeyColumns, rows: std::ops::Range<usize>, slots: &mut Vec<u32>) {
        self.keys.find_or_insert_all(columns, rows, slots);
        self.contents.resize_with(self.keys.slots(), KeyContent::new);
    }

    /// Prefetches the newest pane of a key.
    #[inline]
    pub fn prefetch(&self, slot: usize) {
        if let Some(entry) = self.contents[slot].panes.back() {
            prefetch_all(entry);
        }
    }

    /// Registers a record in the key's pane at `start`, and returns the pane's state. `state` initializes a new pane.
    pub fn pane(
        &mut self,
        target: PaneTarget,
        record: &PaneRecord,
        columns: &KeyColumns,
        row: usize,
        state: impl FnOnce() -> P,
    ) -> &mut P {
        let PaneTarget { slot, start, w } = target;
        self.keys.touch(slot);
        let content = &self.contents[slot];
        if content.is_asleep
            && let Some(end) = self.grid.next_end(start, w).filter(|end| *end < content.due)
        {
            self.sleep(slot, end);
        }
        let panes = &mut self.contents[slot].panes;
        let found = match panes.back() {
            Some(last) if last.start == start => Ok(panes.len() - 1),
            Some(last) if last.start < start => Err(panes.len()),
            _ => panes.binary_search_by_key(&start, |pane| pane.start),
        };
        let order = (record.time, record.began);
        let place = match found {
            Ok(place) => {
                let pane = &mut panes[place];
                pane.began = pane.began.min(record.began);
                if order < (pane.earliest, pane.earliest_arrival) {
                    (pane.earliest, pane.earliest_arrival) = order;
                    pane.key = columns.like(row, &pane.key);
                }
                place
            }
            Err(place) => {
                let key = columns.like(row, &self.keys.entry(slot).values);
                let began = record.began;
                let is_overtaken = place < panes.len();
                if panes.capacity() == 0 {
                    // Many keys never get a second pane.
                    panes.reserve_exact(1);
                }
                let (earliest, earliest_arrival) = order;
                panes.insert(
                    place,
                    Pane { start, key, earliest, earliest_arrival, began, is_overtaken, state: state() },
                );
                self.schedule(slot, start, w);
                place
            }
        };
        &mut self.contents[slot].panes[place].state
    }

    /// Schedules the next firing or the expiry of a key that has a new pane.
    fn schedule(&mut self, slot: usize, start: i128, w: i128) {
        let content = &mut self.contents[slot];
        match self.grid.next_end(start, w) {
            Some(end) => {
                self.next = Some(self.next.map_or(end, |next| next.min(end)));
                if !content.is_pending {
                    content.is_pending = true;
                    self.waiting.push(slot as u32);
                }
            }
            None if !content.is_pending => self.schedule_expiry(slot),
            None => {}
        }
    }

    /// Schedules the expiry of a key without pending windows.
    fn schedule_expiry(&mut self, slot: usize) {
        let content = &mut self.contents[slot];
        let Some(last) = content.panes.back() else { return };
        let expires = self.grid.last_end(last.start) + self.lateness;
        if expires > content.due {
            content.due = expires;
            self.expiries.entry(expires).or_default().push(slot as u32);
        }
    }

    /// Returns the slots of the keys in the window with this end, ordered by the arrival of their first record in it.
    pub fn reported(&self, end: i128) -> Vec<u32> {
        let start = self.grid.start(end);
        let mut reported: Vec<(Arrival, u64, u32)> = Vec::with_capacity(self.waiting.len());
        for &slot in &self.waiting {
            let content = &self.contents[slot as usize];
            let has_fired = content.fired().iter().any(|(fired, _)| *fired == end);
            let panes = content.between(start, end);
            if !panes.is_empty() && !has_fired {
                reported.push((content.began(panes), self.keys.entry(slot as usize).hash, slot));
            }
        }
        reported.sort_unstable();
        reported.into_iter().map(|(_, _, slot)| slot).collect()
    }

    /// Marks the window with this end as fired. Panes that are no longer needed are passed to `on_drop`.
    pub fn fired(&mut self, end: i128, mut on_drop: impl FnMut(usize, P)) {
        let mut next: Option<i128> = None;
        let waiting = std::mem::take(&mut self.waiting);
        for slot in waiting {
            let content = &mut self.contents[slot as usize];
            if content.is_asleep {
                continue;
            }
            let grid = &self.grid;
            let lateness = self.lateness;
            let closed = |pane: &Pane<P>, at: i128| grid.last_end(pane.start) <= at;
            let done = content.panes.partition_point(|pane| closed(pane, end - lateness));
            for pane in content.panes.drain(..done) {
                on_drop(slot as usize, pane.state);
            }
            if let Some(FiredWindows(fired)) = content.fired.as_deref_mut() {
                fired.retain(|(fired, _)| fired + lateness > end);
            }
            let first = content.panes.get(content.panes.partition_point(|pane| closed(pane, end)));
            match first.and_then(|pane| grid.next_end(pane.start, end)) {
                Some(fires) => {
                    next = Some(next.map_or(fires, |next| next.min(fires)));
                    self.waiting.push(slot);
                }
                None => {
                    content.is_pending = false;
                    self.expiries.entry(end).or_default().push(slot);
                }
            }
        }
        self.next = next;
    }

    /// Removes the keys whose windows are all past their allowed lateness at `w`.
    pub fn free(&mut self, w: i128, mut on_drop: impl FnMut(usize, P)) {
        while let Some(entry) = self.expiries.first_entry().filter(|entry| *entry.key() <= w) {
            for slot in entry.remove() {
                let content = &mut self.contents[slot as usize];
                let last = content.panes.back().map(|pane| self.grid.last_end(pane.start) + self.lateness);
                if content.is_pending {
                    continue;
                }
                if last.is_some_and(|last| last > w) {
                    self.schedule_expiry(slot as usize);
                    continue;
                }
                for pane in content.panes.drain(..) {
                    on_drop(slot as usize, pane.state);
                }
                *content = KeyContent::new();
                self.keys.remove(slot as usize);
            }
        }
    }

    /// Compacts the key slots after a chunk of `records` records, if occupancy has stayed low. Returns the slot
    /// mapping.
    pub fn compact(&mut self, records: usize) -> Option<SlotMapping> {
        let moved = self.keys.compact(records)?;
        moved.keep(&mut self.contents);
        let to = |slots: &[u32]| slots.iter().filter_map(|slot| Some(moved.to(*slot as usize)? as u32)).collect();
        self.waiting = to(&self.waiting);
        for slots in self.expiries.values_mut().chain(self.sleeping.values_mut()) {
            *slots = to(slots);
        }
        Some(moved)
    }

    /// Iterates over the states of all panes.
    pub fn states_mut(&mut self) -> impl Iterator<Item = &mut P> {
        self.contents.iter_mut().flat_map(|content| &mut content.panes).map(|pane| &mut pane.state)
    }

    /// Ends of the windows that a record in the pane at `start` corrects at w.
    pub fn corrected(&self, start: i128, w: i128) -> impl Iterator<Item = i128> {
        self.grid.ends(start).filter(move |end| *end <= w && w < end + self.lateness)
    }

    /// Returns how often the window with this end has fired for a key. `held` is whether it has records of the key.
    pub fn times_fired(&self, slot: usize, end: i128, held: bool) -> u64 {
        let fired = self.contents[slot].fired().iter().find(|(fired, _)| *fired == end);
        fired.map_or(u64::from(held), |(_, times)| *times)
    }

    /// Sets the firing count of a window.
    pub fn note_fired(&mut self, slot: usize, end: i128, times: u64) {
        self.keys.touch(slot);
        let fired = &mut self.contents[slot].fired.get_or_insert_default().0;
        match fired.iter_mut().find(|(fired, _)| *fired == end) {
            Some((_, known)) => *known = times,
            None => fired.push((end, times)),
        }
    }

    /// Prepares to move the watermark from `w` back to `lowest`, by marking the windows in between as fired.
    pub fn step_back(&mut self, lowest: i128, w: i128) {
        for slot in 0..self.contents.len() {
            let panes = &self.contents[slot].panes;
            let (Some(first), Some(last)) = (panes.front(), panes.back()) else { continue };
            let until = w.min(self.grid.last_end(last.start));
            let mut end = self.grid.first_end(lowest.max(first.start));
            while end <= until {
                if !self.contents[slot].between(self.grid.start(end), end).is_empty() {
                    let times = self.times_fired(slot, end, true);
                    self.note_fired(slot, end, times);
                }
                end = self.grid.first_end(end);
            }
        }
    }

    /// Returns a key's state for serialization, converting each pane with `state`.
    pub fn saved<S>(&self, slot: usize, state: impl Fn(&P) -> S) -> SavedPanes<S> {
        let content = &self.contents[slot];
        let pane = |pane: &Pane<P>| Pane {
            start: pane.start,
            key: pane.key.clone(),
            earliest: pane.earliest,
            earliest_arrival: pane.earliest_arrival,
            began: pane.began,
            is_overtaken: pane.is_overtaken,
            state: state(&pane.state),
        };
        let panes = content.panes.iter().map(pane).collect();
        (self.keys.entry(slot).values.clone(), panes, content.fired().to_vec())
    }

    /// Restores a key that was saved at watermark `w`, and returns its slot.
    pub fn restore(&mut self, (key, mut panes, mut fired): SavedPanes<P>, w: i128) -> usize {
        let mut later: Option<Arrival> = None;
        for pane in panes.iter_mut().rev() {
            pane.is_overtaken = later.is_some_and(|later| later < pane.began);
            later = if pane.is_overtaken { later } else { Some(pane.began) };
        }
        // It may have been written before some of its windows were fired.
        fired.retain(|(fired, _)| fired + self.lateness > w);
        let slot = self.keys.insert(SharedEntry::of(key));
        if slot == self.contents.len() {
            self.contents.push(KeyContent::new());
        }
        let open = panes.iter().find(|pane| self.grid.last_end(pane.start) > w).or(panes.last()).map(|pane| pane.start);
        let fired = (!fired.is_empty()).then(|| Box::new(FiredWindows(fired)));
        self.contents[slot] = KeyContent { panes: panes.into(), fired, ..KeyContent::new() };
        if let Some(start) = open {
            self.schedule(slot, start, w);
        }
        slot
    }

    /// Returns when a key's next window fires after the watermark `w`, or else when it expires.
    pub fn facts(&self, slot: usize, w: i64) -> KeyFacts {
        let content = &self.contents[slot];
        if content.is_asleep {
            return KeyFacts::new(Some(content.due), 1);
        }
        let open = content.panes.iter().find(|pane| self.grid.last_end(pane.start) > w.into());
        match open.and_then(|pane| self.grid.next_end(pane.start, w.into())) {
            Some(end) => KeyFacts::new(Some(end), 1),
            None => {
                let expires = content.panes.back().map(|last| self.grid.last_end(last.start) + self.lateness);
                KeyFacts::new(expires.or(Some(w.into())), 0)
            }
        }
    }

    /// Estimates the memory of the keys with a hash. `state_bytes` has that of a slot beyond its panes.
    pub fn key_bytes(&self, hash: u64, state_bytes: impl Fn(usize) -> usize) -> usize
    where
        P: HeapSize,
    {
        self.keys
            .key_bytes(hash, |slot| size_of::<KeyContent<P>>() + self.contents[slot].heap_bytes() + state_bytes(slot))
    }

    /// Removes keys without firing their windows.
    pub fn remove_keys(&mut self, keys: &KeySet, mut on_drop: impl FnMut(usize, P)) {
        for slot in self.keys.remove_keys(keys) {
            let content = std::mem::replace(&mut self.contents[slot], KeyContent::new());
            self.sleepers -= usize::from(content.is_asleep);
            for pane in content.panes {
                on_drop(slot, pane.state);
            }
        }
        let is_used = |slot: &u32| self.keys.is_used(*slot as usize);
        self.waiting.retain(is_used);
        for by_time in [&mut self.sleeping, &mut self.expiries] {
            by_time.retain(|_, slots| {
                slots.retain(is_used);
                !slots.is_empty()
            });
        }
    }

    /// Returns the number of keys with open windows, which a stopped run loses.
    pub fn open(&self) -> u64 {
        (self.waiting.len() + self.sleepers) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column::from_values;

    fn add(panes: &mut Panes<u32>, key: i64, time: i64, w: i128) {
        let columns = KeyColumns::new(vec![from_values(vec![Value::Int(key)])], 1);
        let slot = panes.slot(&columns, 0);
        let start = Grid::new(10, 5).pane(time);
        *panes.pane(
            PaneTarget { slot, start, w },
            &PaneRecord { time, began: Arrival::default() },
            &columns,
            0,
            || 0,
        ) += 1;
    }

    /// Fires and frees everything up to `w`. Returns the fired window ends with their key counts.
    fn advance(panes: &mut Panes<u32>, w: i128, gone: &mut u32) -> Vec<(i128, usize)> {
        let mut ends = Vec::new();
        while let Some(end) = panes.next().filter(|end| *end <= w) {
            ends.push((end, panes.reported(end).len()));
            panes.fired(end, |_, records| *gone += records);
        }
        panes.free(w, |_, records| *gone += records);
        ends
    }

    #[test]
    fn idle_key_is_freed_after_last_window() {
        for (lateness, freed) in [(0, 20), (7, 27)] {
            let mut panes = Panes::new(Grid::new(10, 5), lateness);
            let mut gone = 0;
            for key in 0..100 {
                add(&mut panes, key, 12, 0);
            }
            assert_eq!(advance(&mut panes, 19, &mut gone), [(15, 100)]);
            add(&mut panes, 7, 31, 19);
            assert_eq!(advance(&mut panes, freed - 1, &mut gone).len(), usize::from(lateness > 0));
            assert_eq!((panes.keys.len(), gone), (100, 0), "{lateness}");
            advance(&mut panes, freed, &mut gone);
            // The key that reappeared still has a pending window.
            assert_eq!(panes.keys.len(), 1, "{lateness}");
            advance(&mut panes, i128::MAX, &mut gone);
            assert_eq!((panes.keys.len(), gone, panes.open()), (0, 101, 0), "{lateness}");
        }
    }

    #[test]
    fn slots_are_compacted_after_key_burst() {
        let mut panes = Panes::new(Grid::new(10, 5), 0);
        let mut gone = 0;
        for key in 0..9_000 {
            add(&mut panes, key, 2, 0);
        }
        advance(&mut panes, 10, &mut gone);
        for key in 8_990..9_002 {
            add(&mut panes, key, 12, 10);
        }
        assert!((0..9).all(|_| panes.compact(0).is_none()), "compaction is amortized over records");
        assert_eq!(panes.keys.slots(), 9_000);
        let moved = (0..9_000).find_map(|_| panes.compact(100)).expect("few slots are used");
        assert_eq!((moved.len(), panes.keys.slots(), panes.contents.len()), (12, 12, 12));
        for key in 8_980..8_992 {
            add(&mut panes, key, 13, 10);
        }
        assert_eq!(panes.keys.len(), 22, "two of them are known");
        assert_eq!(advance(&mut panes, i128::MAX, &mut gone), [(15, 22), (20, 22)]);
        assert_eq!((panes.keys.len(), gone), (0, 9_024));
    }

    #[test]
    fn late_record_is_kept_for_allowed_lateness() {
        let mut panes = Panes::new(Grid::new(10, 5), 4);
        let mut gone = 0;
        add(&mut panes, 1, 2, 11);
        assert_eq!(panes.corrected(0, 11).collect::<Vec<_>>(), [10]);
        assert!(!panes.is_late(0, 13) && panes.is_late(0, 14));
        assert!(advance(&mut panes, 13, &mut gone).is_empty());
        assert_eq!(panes.keys.len(), 1);
        advance(&mut panes, 14, &mut gone);
        assert_eq!((panes.keys.len(), gone), (0, 1));
    }
}

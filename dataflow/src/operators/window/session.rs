//! Session windows: maximal chains of a key's records with gaps of at most `gap`; out of order records may join two.
//!
//! A record that belongs to a closed session is late. To detect this, a session's end is retained by key hash for two
//! more gaps, and each open session stores the end of its predecessor. A session starts at most one gap before the
//! watermark `w`, and each out-of-order record can extend it backwards by another gap.
//!
//! A chunk is processed in passes, whose cache misses overlap: keys, then sessions, then aggregates, then results. A session that
//! closes keeps its id, and its key keeps its slot, until the last pass.

use super::rows::{ColumnAlignment, ReleasedRows, WindowColumns, WindowRecord, held_columns};
use super::session_ends::{SessionEnd, SessionEnds};
use crate::batch::{Chunk, Released, Rows, phase};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::aggregate::{AggregateCalls, AggregateResults, Arguments, GroupResult, Groups};
use crate::operators::keyed::contract::{KeyedState, SavedKeys};
use crate::state::EntryId;
use crate::state::arrival::Arrival;
use crate::state::changed_queue::ChangedQueue;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyColumns, KeySet, KeyTable, SavedKey, prefetch_texts};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::sparse::{CompactionTrigger, SlotMapping};
use crate::state::spill::KeyFacts;
use crate::state::time::NEVER;
use hashbrown::HashMap;
use rarog_columns::cpu::{prefetch, prefetch_all, prefetch_shared};
use rarog_plan::plan::{Aggregate, Key};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

/// How many rows ahead sessions are prefetched.
const AHEAD: usize = 8;
/// More sessions would not stay in the cache.
const MAX_PREFETCHED: usize = 2048;

/// An open session. Its aggregate's states are in the slot of its id.
struct OpenSession {
    first: i64,
    last: i64,
    /// Unique among open sessions.
    id: u32,
    /// The arrival position of its first record.
    began: Arrival,
    /// The key's representation in the earliest record.
    key: Arc<[Value]>,
    records: Vec<WindowRecord>,
    /// The end of the key's previous session, or [`NEVER`] if unknown.
    before: i64,
}

pub struct SessionWindow {
    gap: i64,
    keys: KeyEvaluator,
    /// Keys with open sessions.
    table: KeyTable,
    /// Open sessions by key slot, in time order. They are more than one gap apart.
    open: Vec<VecDeque<OpenSession>>,
    /// The ends of closed sessions, by key hash.
    closed: HashMap<u64, i64, foldhash::fast::RandomState>,
    /// The same entries in expiry order, except for those that have returned from the disk.
    expiry_queue: VecDeque<(i64, u64)>,
    changed_expiries: ChangedQueue,
    ends: SessionEnds,
    states: Option<SessionStates>,
    free: Vec<u32>,
    ids: u32,
    sparse: CompactionTrigger,
    instances: u64,
}

struct SessionStates {
    calls: AggregateCalls,
    groups: Groups,
}

heap_size!(OpenSession { key, records });
heap_size!(SessionStates { groups });
heap_size!(SessionWindow { table, open, closed, expiry_queue, ends, states, free });

struct ClosedSession {
    session: OpenSession,
    slot: usize,
    end: i64,
    /// The position of its result.
    pos: u64,
}

impl SessionWindow {
    /// `gap` in ns.
    pub fn new(gap: i64, key: &[Key], aggregate: Option<&Aggregate>, context: &OperatorContext) -> SessionWindow {
        let states = aggregate.map(|aggregate| {
            let calls = AggregateCalls::new(aggregate, key.len(), context);
            SessionStates { groups: calls.groups(), calls }
        });
        SessionWindow {
            gap,
            keys: KeyEvaluator::new(key, context),
            table: KeyTable::default(),
            open: Vec::new(),
            closed: HashMap::default(),
            expiry_queue: VecDeque::new(),
            changed_expiries: ChangedQueue::default(),
            ends: SessionEnds::new(gap),
            states,
            free: Vec::new(),
            ids: 0,
            sparse: CompactionTrigger::default(),
            instances: 0,
        }
    }

    /// Closes the sessions that end before `w`, the watermark before the record `next`. Returns false if it has stopped
    /// because those in `closing` must be emitted first.
    #[inline(never)]
    fn close(&mut self, w: i128, next: usize, progress: &Progress, closing: &mut ClosingSessions) -> bool {
        let ClosingSessions { closed, context, .. } = closing;
        while let Some(bound) = self.ends.first_before(w, |bucket| refresh(bucket, &self.open, self.gap)) {
            if context.should_emit(closed.len()) {
                return false;
            }
            let first = closed.len();
            let mut met = None;
            while let Some(&Reverse((_, slot))) = self.ends.near.peek().filter(|earliest| earliest.0.0 == bound)
                && !context.should_emit(closed.len())
            {
                self.ends.near.pop();
                let end = self.open[slot].front().map(|session| session.last.saturating_add(self.gap));
                // A merged session has two entries, which eventually coincide.
                if let Some(end) = end.filter(|end| *end > bound && met != Some(slot)) {
                    self.ends.push((end, slot));
                } else if end == Some(bound)
                    && let Some(session) = self.open[slot].pop_front()
                {
                    let index = progress.reaches_before(i128::from(bound) + 1, next);
                    let pos = (index as u64) << phase::BITS | phase::FIRED;
                    closed.push(ClosedSession { session, slot, end: bound, pos });
                }
                met = Some(slot);
            }
            closed[first..].sort_by_key(|of| (of.session.began, self.table.hash(of.slot)));
            for &ClosedSession { slot, end, .. } in &closed[first..] {
                let key = self.table.hash(slot);
                self.closed.insert(key, end);
                self.expiry_queue.push_back((end, key));
                if let Some(next) = self.open[slot].front_mut() {
                    next.before = end;
                    self.table.touch(slot);
                }
            }
        }
        while let Some((end, key)) = self.expiry_queue.front().copied() {
            if i128::from(end) + self.retention() >= w {
                break;
            }
            self.expiry_queue.pop_front();
            self.changed_expiries.trim(1);
            if self.closed.get(&key) == Some(&end) {
                self.closed.remove(&key);
            }
        }
        true
    }

    /// Returns whether [`SessionWindow::close`] has anything to do at w.
    #[inline]
    fn is_due(&self, w: i128) -> bool {
        self.ends.may_precede(w)
            || self.expiry_queue.front().is_some_and(|(end, _)| i128::from(*end) + self.retention() < w)
    }

    /// Returns how long the end of a closed session is retained.
    fn retention(&self) -> i128 {
        2 * i128::from(self.gap)
    }

    /// Returns the end of the session of a key that has closed last, if that is retained at the watermark `w`.
    fn closed_end(&self, hash: u64, w: i64) -> Option<i64> {
        self.closed.get(&hash).copied().filter(|end| i128::from(*end) + self.retention() >= w.into())
    }

    fn report(&mut self, closing: &mut ClosingSessions, chunk: &Chunk) -> Option<Rows> {
        let context = closing.context;
        let closed = std::mem::take(&mut closing.closed);
        let mut results = self.states.as_ref().map(|states| AggregateResults::new(&states.calls));
        let mut releases = ReleasedRows::new(context);
        for of in closed.iter().take(MAX_PREFETCHED) {
            prefetch_shared(&of.session.key);
            if let Some(states) = &self.states {
                states.groups.prefetch(of.session.id as usize);
            }
        }
        for of in closed.iter().take(MAX_PREFETCHED) {
            prefetch_texts(&of.session.key);
        }
        for ClosedSession { mut session, slot, end, pos } in closed {
            let rank = session.began.rank(self.table.hash(slot));
            let window = Released::first(session.first, end);
            if let Some((SessionStates { calls, groups }, results)) = self.states.as_mut().zip(results.as_mut()) {
                let key = &session.key;
                let id = session.id as usize;
                results.push(calls, pos, &GroupResult { key, groups, slot: id, window: Some(window), time: end, rank });
                groups.reset(id);
            } else {
                self.instances += 1;
                session.records.sort_by_key(|held| held.rank);
                releases.push(pos, rank, Released { instance: self.instances, ..window }, session.records.iter());
            }
            self.free.push(session.id);
            closing.slots.push(slot);
        }
        match (&mut self.states, results) {
            (Some(states), Some(results)) => results.rows(&mut states.calls, chunk, context),
            _ => releases.rows(),
        }
    }

    /// Merges the key's sessions that a record at `time` touches, and returns the index of the result, or `None` for a late record.
    #[inline(never)]
    fn session(&mut self, input: &mut SessionInput, row: usize, slot: usize, time: i64, w: i64) -> Option<usize> {
        let began = Arrival::of(input.chunk.seq, input.rows, row);
        let low = time.saturating_sub(self.gap);
        let high = time.saturating_add(self.gap);
        let index = self.open[slot].partition_point(|session| session.last < low);
        let touches = |session: &OpenSession| session.first <= high;
        if self.open[slot].get(index).is_some_and(|session| touches(session) && time <= session.before) {
            return None;
        }
        if !self.open[slot].get(index).is_some_and(touches) {
            // Closed sessions end before the watermark.
            let before = self.closed_end(self.table.hash(slot), w);
            if high < w || time < w && before.is_some_and(|end| time <= end) {
                return None;
            }
            let key = input.columns.like(row, self.table.key(slot));
            self.begin(slot, index, time, began, key).before = before.unwrap_or(NEVER);
        }
        while self.open[slot].get(index + 1).is_some_and(touches) {
            if let Some(other) = self.open[slot].remove(index + 1) {
                self.aggregate(input, row);
                self.join(slot, index, other);
            }
        }
        let session = &mut self.open[slot][index];
        if time < session.first {
            session.first = time;
            session.key = input.columns.like(row, &session.key);
        }
        session.last = session.last.max(time);
        Some(index)
    }

    /// Opens a session before the one at `index`.
    fn begin(&mut self, slot: usize, index: usize, time: i64, began: Arrival, key: Arc<[Value]>) -> &mut OpenSession {
        let id = self.free.pop().unwrap_or_else(|| {
            self.ids += 1;
            self.ids - 1
        });
        if let Some(states) = &mut self.states {
            states.groups.grow(self.ids as usize);
        }
        self.ends.push((time.saturating_add(self.gap), slot));
        let records = Vec::new();
        // Most keys never have a second open session.
        if self.open[slot].capacity() == 0 {
            self.open[slot].reserve_exact(1);
        }
        self.open[slot].insert(index, OpenSession { first: time, last: time, id, began, key, records, before: NEVER });
        &mut self.open[slot][index]
    }

    /// Reclaims memory after a burst of keys or sessions. `records` is the size of the last chunk.
    fn compact(&mut self, records: usize) {
        if let Some(moved) = self.table.compact(records) {
            moved.keep(&mut self.open);
            self.ends.move_slots(|slot| moved.to(slot));
        }
        let ids = self.ids as usize;
        if self.sparse.is_due(ids - self.free.len(), ids, records) {
            let moved = SlotMapping::without(ids, std::mem::take(&mut self.free).into_iter().map(|id| id as usize));
            for session in self.open.iter_mut().flatten() {
                session.id = moved.to(session.id as usize).expect("an open session has its id") as u32;
            }
            self.ids = moved.len() as u32;
            if let Some(states) = &mut self.states {
                states.groups.compact(&moved);
            }
        }
    }

    fn join(&mut self, slot: usize, into: usize, other: OpenSession) {
        let session = &mut self.open[slot][into];
        if other.first < session.first {
            session.first = other.first;
            session.key = other.key;
        }
        session.last = session.last.max(other.last);
        session.began = session.began.min(other.began);
        session.before = session.before.max(other.before);
        session.records.extend(other.records);
        if let Some(states) = &mut self.states {
            states.groups.absorb(session.id as usize, other.id as usize, &states.calls);
        }
        self.free.push(other.id);
        self.ends.has_duplicates = true;
    }

    /// Joins the open sessions of a key that are within a gap that an edit has made longer.
    fn close_gaps(&mut self, slot: usize) {
        for index in (1..self.open[slot].len()).rev() {
            let sessions = &mut self.open[slot];
            if sessions[index].first.saturating_sub(sessions[index - 1].last) <= self.gap
                && let Some(later) = sessions.remove(index)
            {
                self.join(slot, index - 1, later);
            }
        }
    }

    /// Adds the rows of a chunk to their sessions, and closes those that end meanwhile.
    fn add(&mut self, input: &mut SessionInput, closing: &mut ClosingSessions) {
        let context = closing.context;
        let rows = input.rows;
        let order = input.chunk.order();
        let mut slots = Vec::new();
        self.table.slots_of(&input.columns, 0..rows.len(), |_| (0, Arrival::default()), None, &mut slots);
        self.table.touch_all(&slots);
        self.open.resize_with(self.table.slots(), VecDeque::new);
        for (row, ((&slot, &time), &pos)) in slots.iter().zip(&*rows.time).zip(&*rows.pos).enumerate() {
            if let Some(slot) = slots.get(row + 2 * AHEAD) {
                prefetch(&self.open[*slot as usize]);
            }
            if let Some(entry) = slots.get(row + AHEAD).and_then(|slot| self.open[*slot as usize].back()) {
                prefetch_all(entry);
            }
            let slot = slot as usize;
            let record = (pos >> phase::BITS) as usize;
            let w = input.progress.before(record);
            while self.is_due(w.into()) && !self.close(w.into(), record, input.progress, closing) {
                self.aggregate(input, row);
                context.emit(self.report(closing, input.chunk));
            }
            let extends =
                |of: &OpenSession| of.before < time && of.last <= time && time.saturating_sub(self.gap) <= of.last;
            let session = match self.open[slot].back_mut() {
                Some(newest) if extends(newest) => {
                    newest.last = time;
                    newest
                }
                _ => {
                    let Some(index) = self.session(input, row, slot, time, w) else {
                        self.aggregate(input, row);
                        closing.slots.push(slot);
                        context.late(0, rows, row);
                        continue;
                    };
                    &mut self.open[slot][index]
                }
            };
            match input.arguments {
                Some(_) => input.ids.push(session.id),
                None => session.records.push(WindowRecord::of(rows, row, (time, order, pos))),
            }
        }
        self.aggregate(input, rows.len());
    }

    /// Aggregates the rows that are pending before `end`.
    fn aggregate(&mut self, input: &mut SessionInput, end: usize) {
        if let Some((states, arguments)) = self.states.as_mut().zip(input.arguments.as_ref()) {
            let rows = input.rows;
            let order = input.chunk.order();
            let rank = |row: usize| (rows.time[row], order, rows.pos[row]);
            states.groups.add_rows(&input.ids, end - input.ids.len()..end, arguments, &rank);
            input.ids.clear();
        }
    }
}

/// Raises the bounds to the ends of the keys' first sessions.
fn refresh(bounds: &mut [SessionEnd], open: &[VecDeque<OpenSession>], gap: i64) {
    for (end, slot) in bounds {
        if let Some(first) = open[*slot].front() {
            *end = first.last.saturating_add(gap).max(*end);
        }
    }
}

/// The input and context of the current chunk.
struct SessionInput<'p> {
    chunk: &'p Chunk,
    progress: &'p Progress<'p>,
    rows: &'p Rows,
    columns: KeyColumns,
    arguments: Option<Arguments>,
    /// The sessions of the latest rows, which are consecutive and not yet aggregated.
    ids: Vec<u32>,
}

struct ClosingSessions<'c> {
    /// Those that are not reported yet.
    closed: Vec<ClosedSession>,
    /// The keys of reported sessions and late rows, which may have no open session.
    slots: Vec<usize>,
    context: &'c OperatorContext,
}

/// A serialized open session. Ids are reassigned on restore.
#[derive(Serialize, Deserialize)]
pub struct SavedSession<'s> {
    first: i64,
    last: i64,
    began: Arrival,
    key: Arc<[Value]>,
    records: Cow<'s, [WindowRecord]>,
    states: Option<Vec<SavedAccumulator<'s>>>,
}

/// A snapshot entry for one key.
#[derive(Serialize, Deserialize)]
pub enum SavedKeySessions<'s> {
    /// Its open sessions, each with the end of the one before it.
    Open(SavedKey, Vec<(i64, SavedSession<'s>)>),
    /// The hash of the key, and the end of the session that closed last.
    Closed(u64, i64),
}

impl SessionWindow {
    fn saved<'s>(&'s self, session: &'s OpenSession) -> SavedSession<'s> {
        SavedSession {
            first: session.first,
            last: session.last,
            began: session.began,
            key: session.key.clone(),
            records: Cow::Borrowed(&session.records),
            states: self.states.as_ref().map(|states| states.groups.saved(session.id as usize)),
        }
    }

    fn saved_key(&self, slot: usize) -> SavedKeySessions<'_> {
        let sessions = self.open[slot].iter().map(|session| (session.before, self.saved(session))).collect();
        SavedKeySessions::Open(self.table.saved(slot), sessions)
    }

    fn restore_session(
        &mut self,
        slot: usize,
        before: i64,
        saved: SavedSession<'_>,
        realign: &ColumnAlignment,
        from: &SnapshotReader<'_>,
    ) -> Result<(), SnapshotError> {
        let index = self.open[slot].partition_point(|session| session.last < saved.last);
        self.begin(slot, index, saved.last, saved.began, saved.key);
        let session = &mut self.open[slot][index];
        (session.first, session.before) = (saved.first, before);
        session.records = saved.records.into_owned().into_iter().map(|held| realign.align(held)).collect();
        match (&mut self.states, saved.states) {
            (Some(states), Some(saved)) => states.groups.restore(session.id as usize, saved, from),
            _ => Ok(()),
        }
    }
}

impl KeyedState for SessionWindow {
    fn key_hashes(&self) -> Vec<u64> {
        self.table.hashes().chain(self.closed.keys().copied()).collect()
    }

    fn key_bytes(&self, hash: u64) -> usize {
        let open = self.table.key_bytes(hash, |slot| {
            let sessions = &self.open[slot];
            let group =
                |of: &OpenSession| self.states.as_ref().map_or(0, |states| states.groups.bytes_of(of.id as usize));
            let own = size_of::<VecDeque<OpenSession>>() + size_of::<SessionEnd>() + sessions.heap_bytes();
            own + sessions.iter().map(group).sum::<usize>()
        });
        open + if self.closed.contains_key(&hash) { 3 * size_of::<(i64, u64)>() } else { 0 }
    }

    fn save_common(&self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&held_columns(context.input_layout(0)));
    }

    fn save_keys(&mut self, keys: &KeySet, into: &mut SavedKeys, _: &OperatorContext) {
        for slot in self.table.slots_in(keys) {
            let sessions = &self.open[slot];
            let due = sessions.front().map(|first| i128::from(first.last.saturating_add(self.gap)) + 1);
            into.push(self.table.hash(slot), KeyFacts::new(due, sessions.len()), &self.saved_key(slot));
        }
        for hash in keys.hashes() {
            if let Some(end) = self.closed_end(hash, into.watermark) {
                let facts = KeyFacts::new(Some(i128::from(end) + self.retention() + 1), 0);
                into.push(hash, facts, &SavedKeySessions::Closed(hash, end));
            }
        }
    }

    fn remove_keys(&mut self, keys: &KeySet) {
        for slot in self.table.remove_keys(keys) {
            for session in std::mem::take(&mut self.open[slot]) {
                if let Some(states) = &mut self.states {
                    states.groups.reset(session.id as usize);
                }
                self.free.push(session.id);
            }
        }
        self.ends.move_slots(|slot| self.table.is_used(slot).then_some(slot));
        for hash in keys.hashes() {
            self.closed.remove(&hash);
        }
        self.expiry_queue.retain(|(_, hash)| !keys.contains(*hash));
    }
}

impl Operator for SessionWindow {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.save_common(into, context);
        for slot in self.table.take_changed(into, None) {
            into.entry(self.table.id(slot), &self.saved_key(slot));
        }
        for place in self.changed_expiries.take(0..self.expiry_queue.len(), 0, into) {
            let (end, key) = self.expiry_queue[place];
            // Only a key's latest closed session is retained.
            if self.closed.get(&key) == Some(&end) {
                into.entry(EntryId { hash: key, check: key }, &SavedKeySessions::Closed(key, end));
            }
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let columns: WindowColumns = from.common()?;
        let realign = ColumnAlignment::new(&columns, context.input_layout(0), from);
        let forgotten = i128::from(from.clock.watermark) - self.retention();
        let known_expiries = self.expiry_queue.len();
        from.each(|entry: SavedKeySessions<'_>| match entry {
            SavedKeySessions::Open(key, sessions) => {
                let slot = self.table.restore(key);
                self.open.resize_with(self.table.slots(), VecDeque::new);
                for (before, saved) in sessions {
                    self.restore_session(slot, before, saved, &realign, from)?;
                }
                if from.edit().is_some() {
                    self.close_gaps(slot);
                }
                Ok(())
            }
            // Skip entries that the watermark has expired.
            SavedKeySessions::Closed(_, end) if i128::from(end) < forgotten => Ok(()),
            SavedKeySessions::Closed(key, end) => {
                self.closed.insert(key, end);
                self.expiry_queue.push_back((end, key));
                Ok(())
            }
        })?;
        if known_expiries == 0 {
            self.expiry_queue.make_contiguous().sort_unstable();
        }
        self.table.resume_from(from.resume_point());
        self.changed_expiries.resume_from(from.resume_point(), self.expiry_queue.len());
        Ok(())
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let rows = ports.pop().flatten();
        let mut closing = ClosingSessions { closed: Vec::new(), slots: Vec::new(), context };
        if let Some(rows) = &rows {
            let columns = self.keys.of(rows);
            let ids = Vec::with_capacity(rows.len());
            let arguments = self.states.as_mut().map(|states| states.calls.arguments(chunk, rows, context));
            let mut input = SessionInput { chunk, progress, rows, columns, arguments, ids };
            self.add(&mut input, &mut closing);
        }
        while !self.close(progress.reached(), 0, progress, &mut closing) {
            context.emit(self.report(&mut closing, chunk));
        }
        let results = self.report(&mut closing, chunk);
        for slot in closing.slots.into_iter().filter(|slot| self.open[*slot].is_empty()) {
            self.table.remove(slot);
        }
        self.compact(rows.as_ref().map_or(0, Rows::len));
        results
    }

    fn open(&self) -> u64 {
        self.open.iter().map(|sessions| sessions.len() as u64).sum()
    }

    fn due(&mut self) -> Option<i128> {
        let end = |session: &OpenSession| i128::from(session.last.saturating_add(self.gap)) + 1;
        let leaves = self.expiry_queue.front().map(|(end, _)| i128::from(*end) + self.retention() + 1);
        self.open.iter().filter_map(|sessions| sessions.front().map(end)).chain(leaves).min()
    }
}

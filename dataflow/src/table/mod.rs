//! The rows of tables and views, by key and event time.
//!
//! ```text
//!  pipeline 1: TableRows ── slot ► row, time ──┐
//!  pipeline 2: TableRows ── slot ► row, time ──┼──► RowStore: key ► slot, deduplicated rows and pages
//!                  ▲     └─► lookups, views, changes, queries
//!           its operator writes
//! ```
//! Invariant: a pipeline sees only the rows from its own input, so its results and checkpoints are independent of other
//! pipelines. Rows that it has in common with others in its group are stored once.

pub mod enrichment;
mod expiry;
mod export;
pub mod fetched;
mod interner;
mod key_kinds;
mod overtaking;
pub(crate) mod packed;
mod pages;
mod query;
pub(crate) mod row_definition;
pub(crate) mod row_format;
mod row_index;
mod saved;
mod store;
mod undo_log;
mod versions;
pub(crate) mod writer;

pub use export::TableExport;
pub use query::{QueryResult, Tables};

use crate::limits::max_ahead_ns;
use crate::state::heap_size::HeapSize;
use crate::state::time::NEVER;
use interner::NONE;
use key_kinds::KeyKinds;
pub(crate) use overtaking::OvertakingRows;
use packed::{Packed, PackedRows};
use parking_lot::RwLock;
use rarog_plan::plan::{LookupWait, NodeId, Op, Plan, Table};
use row_format::RowFormat;
use row_index::RowIndexes;
pub(crate) use row_index::field_hash;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use store::{RowStore, SharedStore};
use undo_log::{RecordStamp, UndoLog};
use versions::{DELETED, Version, Versions};

/// The event time of rows that have always been valid. They never expire.
pub const TIMELESS: i64 = i64::MIN;

/// The key whose deletions record when the table was cleared, so that they are checkpointed and compacted like any other
/// version. No row has it: only views can have an empty key, and they are never cleared.
const CLEARS: &[u8] = &[];

/// A change to the row of a key.
#[derive(Clone, Debug)]
pub(crate) struct RowChange {
    /// As [`crate::batch::Rows::pos`].
    pub pos: u64,
    pub time: i64,
    pub key: Packed,
    pub before: Option<Packed>,
    pub after: Option<Packed>,
    /// Whether this is the key's first row, which also applies to earlier events.
    pub is_first: bool,
}

/// The state of a table that a record reads.
#[derive(Clone, Copy)]
pub(crate) struct LookupMoment {
    /// The last record whose changes it sees.
    pub stamp: RecordStamp,
    pub time: i64,
    /// A row that is later than this is hidden if this last record adds it, or if it has overtaken the event.
    pub latest: i64,
    /// When the event arrived.
    pub arrived: RecordStamp,
}

/// A table shared by its operator and its readers.
pub(crate) type SharedTable = Arc<RwLock<TableRows>>;

/// One pipeline's rows of a table.
pub(crate) struct TableRows {
    pub table: Table,
    pub format: RowFormat,
    store: SharedStore,
    versions: Versions,
    undo_log: UndoLog,
    indexes: RowIndexes,
    /// The field of its records that is their event time, unless that is part of the key.
    time_field: Option<Arc<str>>,
    /// `timestamp: null`
    by_arrival: bool,
    key_kinds: KeyKinds,
    /// The removals in this run that left a row in place because it is newer.
    pub ignored_removals: u64,
    /// Without lookups, old versions are not needed.
    has_lookups: bool,
    /// Whether all lookups wait for the initial load.
    do_lookups_wait: bool,
    /// The versions received so far in a refresh, with their slots.
    staged: Vec<(u32, Version)>,
    /// The number of edges to reading operators.
    readers: usize,
    /// For each chunk that some readers have not consumed: the number of those readers, and the changes.
    unread: BTreeMap<u64, (usize, Arc<Vec<RowChange>>)>,
    /// The unconsumed chunks that backdated a row.
    backdating: BTreeSet<u64>,
    /// Versions superseded at or before this time may have been dropped.
    horizon: i64,
}

impl HeapSize for TableRows {
    fn heap_bytes(&self) -> usize {
        let shared = self.store.read().heap_bytes() / Arc::strong_count(&self.store);
        shared + self.versions.heap_bytes() + self.undo_log.heap_bytes() + self.indexes.heap_bytes()
    }
}

impl TableRows {
    /// Creates an empty table for a plan node.
    pub fn new(plan: &Plan, node: NodeId, table: &Table) -> TableRows {
        let readers =
            || plan.nodes.iter().flat_map(|of| of.inputs.iter().filter(|input| **input == node).map(|_| &of.op));
        let input = plan.input_of_table(node).map(|input| &plan.inputs[input as usize]);
        let time_field = input.and_then(|input| input.time_field.clone());
        let name = &plan.streams[plan.nodes[node as usize].stream as usize].name;
        TableRows {
            table: table.clone(),
            format: RowFormat::of(table),
            store: store::open(plan.group.as_ref(), name),
            versions: Versions::new(table.ttl),
            undo_log: UndoLog::default(),
            indexes: RowIndexes::new(
                readers().filter_map(|op| if let Op::Lookup(of) = op { of.search.clone() } else { None }),
            ),
            time_field: time_field.filter(|name| table.key.iter().all(|part| part.name != *name)),
            by_arrival: input.is_some_and(|input| input.by_arrival),
            key_kinds: KeyKinds::default(),
            ignored_removals: 0,
            has_lookups: readers().any(|op| matches!(op, Op::Lookup(_))),
            do_lookups_wait: !readers().any(|op| matches!(op, Op::Lookup(of) if of.wait == LookupWait::Nothing)),
            staged: Vec::new(),
            readers: readers().count(),
            unread: BTreeMap::new(),
            backdating: BTreeSet::new(),
            horizon: NEVER,
        }
    }

    /// Returns the history horizon. Lookups for earlier times may get a newer row than was valid then.
    pub fn horizon(&self) -> i64 {
        self.horizon
    }

    /// Returns whether a chunk replaced the history of a key with a row or deletion that waited at a broker.
    pub fn is_backdated_by(&self, chunk: u64) -> bool {
        self.backdating.contains(&chunk)
    }

    /// Looks up each key as of the record and event time from `at`, and passes the rows to `read`. Records must be in
    /// order.
    pub fn look_up<R>(
        &self,
        keys: &PackedRows,
        at: impl Fn(usize) -> LookupMoment,
        overtaking: &OvertakingRows,
        read: impl FnOnce(Vec<Option<&[u8]>>) -> R,
    ) -> R {
        let store = self.store.read();
        let mut numbers = store.keys.find_all(keys);
        if self.undo_log.is_empty() && self.versions.is_timeless() && overtaking.is_empty() {
            for number in &mut numbers {
                *number = self.versions.newest_row(*number);
            }
        } else {
            let newest: Vec<Option<Version>> = numbers.iter().map(|slot| self.versions.newest(*slot)).collect();
            let mut earlier = self.undo_log.rewinding(&self.versions);
            let mut before_last = self.undo_log.rewinding(&self.versions);
            for (row, (number, newest)) in numbers.iter_mut().zip(newest).enumerate().rev() {
                let LookupMoment { stamp, time, latest, arrived } = at(row);
                let is_newest = self.undo_log.is_empty() && newest.is_none_or(|newest| newest.time <= time);
                let mut version = if is_newest { newest } else { earlier(*number, stamp, time) };
                if version.is_some_and(|version| version.time > latest) {
                    version = before_last(*number, previous(stamp), time);
                    version.take_if(|of| of.time > latest && overtaking.arrived_after(keys.get(row), of.time, arrived));
                }
                *number = version.filter(|version| self.lasts(version.time, time)).map_or(NONE, |version| version.row);
            }
        }
        store.rows.prefetch(&numbers);
        read(numbers.iter().map(|row| (*row > DELETED).then(|| &**store.rows.get(*row))).collect())
    }

    /// Returns whether a row of the time `written` has not expired at `time`.
    pub fn lasts(&self, written: i64, time: i64) -> bool {
        self.versions.expiry.end(written).is_none_or(|end| time < end)
    }

    /// Returns one of the `missed` keys that matches a row except for its type (number or string), and
    /// the key of that row. `keys` and `at` are as in [`TableRows::look_up`].
    pub fn find_other_spelling(
        &self,
        keys: &PackedRows,
        at: impl Fn(usize) -> LookupMoment,
        missed: impl Iterator<Item = usize>,
    ) -> Option<[Packed; 2]> {
        let mut spellings: Vec<(usize, Packed)> = Vec::new();
        for row in missed {
            spellings.extend(self.key_kinds.other_spellings(keys.get(row)).into_iter().map(|key| (row, key)));
        }
        spellings.first()?;
        let others = PackedRows::of_packed(spellings.iter().map(|(_, key)| key));
        let at = |index: usize| at(spellings[index].0);
        let found = self.look_up(&others, at, &OvertakingRows::default(), |rows| rows.iter().position(Option::is_some));
        let (row, other) = spellings.swap_remove(found?);
        Some([keys.get(row).into(), other])
    }

    /// Marks a chunk as consumed by one reader, and returns its changes. Each reader calls this once per chunk.
    pub fn pass(&mut self, chunk: u64) -> Arc<Vec<RowChange>> {
        let Some((left, changes)) = self.unread.get_mut(&chunk) else { return Arc::default() };
        let changes = changes.clone();
        *left -= 1;
        if *left == 0 {
            self.unread.remove(&chunk);
            self.backdating.remove(&chunk);
            let mut store = self.store.write();
            self.undo_log.truncate(chunk, |slot, row| {
                self.indexes.count(&store, &self.format, slot, row, -1);
                release(&mut store, slot, row);
            });
        }
        changes
    }

    /// Returns the rows as they were before a chunk that a reader has not passed yet.
    pub fn rows_before(&self, chunk: u64) -> BTreeMap<Packed, Option<Packed>> {
        let mut rows: BTreeMap<_, _> = self.insertions().into_iter().map(|row| (row.key, row.after)).collect();
        let later = self.unread.range(chunk..).flat_map(|(_, (_, changes))| changes.iter());
        rows.extend(later.rev().map(|change| (change.key.clone(), change.before.clone())));
        rows
    }

    /// Returns all current rows as insertions.
    pub fn insertions(&self) -> Vec<RowChange> {
        let store = self.store.read();
        let insertion = |slot| {
            let Version { time, row } = self.versions.current(slot)?;
            let key = store.keys.get(slot).clone();
            let after = Some(store.rows.get(row).clone());
            Some(RowChange { pos: 0, time: shown_time(time), key, before: None, after, is_first: true })
        };
        self.versions.slots().filter_map(insertion).collect()
    }
}

fn previous((chunk, record): RecordStamp) -> RecordStamp {
    match (chunk.checked_sub(1), record) {
        (Some(previous), 0) => (previous, u32::MAX),
        _ => (chunk, record.saturating_sub(1)),
    }
}

/// The event time of a change.
fn shown_time(time: i64) -> i64 {
    if time == TIMELESS { 0 } else { time }
}

/// Returns the wall clock `now` instead of a time in the future. A change dated then would hold back all later ones.
pub(crate) fn not_ahead(time: i64, now: Option<i64>) -> i64 {
    now.filter(|now| time > now.saturating_add(max_ahead_ns())).unwrap_or(time)
}

/// Creates a version, which holds a reference to its key and its row.
fn acquire(store: &mut RowStore, key: &[u8], time: i64, row: Option<&[u8]>) -> (u32, Version) {
    (store.keys.acquire(key), Version { time, row: row.map_or(DELETED, |row| store.rows.acquire(row)) })
}

fn release(store: &mut RowStore, slot: u32, row: u32) {
    if row != NONE {
        store.keys.release(slot);
        store.rows.release(row);
    }
}

impl Drop for TableRows {
    fn drop(&mut self) {
        if !store::close(&self.store) {
            let mut store = self.store.write();
            self.undo_log.truncate(u64::MAX, |slot, row| release(&mut store, slot, row));
            for (slot, version) in self.versions.all().chain(self.staged.drain(..)) {
                release(&mut store, slot, version.row);
            }
        }
    }
}

#[cfg(test)]
mod tests;

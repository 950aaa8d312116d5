//! Keys of `partition_by` over a batch: their values, and a table from keys to dense slots.
//!
//! Keys are equal if they are equal in the language's total order (1 and 1.0 are one key). A result shows the key as
//! represented in its first record, so operators that keep their own contents also store that representation.

use super::changed_keys::ChangedKeys;
use super::sparse::{CompactionTrigger, SlotMapping};
use crate::arrival::Arrival;
use crate::batch::Rows;
use crate::column::Column;
use crate::cpu::{prefetch, prefetch_all, prefetch_shared};
use crate::kernel::Kernel;
use crate::key_hash::{check_values, combined, hash_bytes, hash_value, hash_values};
use crate::result_rank::ResultRank;
use crate::snapshot::{EntryId, SnapshotWriter};
use hashbrown::HashTable;
use rarog_plan::eval::order::same_key;
use rarog_plan::eval::text::to_text;
use rarog_plan::plan::{Expr, Key};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// Tables with at least this many keys prefetch entries `AHEAD` rows in advance.
const MANY_KEYS: usize = 512;
const AHEAD: usize = 8;

/// Evaluates the key of each row.
pub struct KeyEvaluator {
    kernels: Vec<Kernel>,
}

/// Key values of the rows of a batch.
pub struct KeyColumns {
    columns: Vec<Column>,
    /// One per row.
    pub hashes: Vec<u64>,
}

/// A key of one integer, or of one text below 16 bytes, packed so that comparing it follows no pointer.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShortKey([u64; 2]);

impl ShortKey {
    /// Returns the default, which matches nothing, for any other key.
    pub fn of(key: &[Value]) -> ShortKey {
        match key {
            [Value::Str(text)] => ShortKey::of_text(text.as_bytes()),
            [Value::Int(int)] => ShortKey::of_int(*int),
            _ => ShortKey::default(),
        }
    }

    #[inline]
    fn of_int(int: i64) -> ShortKey {
        ShortKey([int as u64, u64::MAX])
    }

    /// The first and last bytes overlap, and determine the text together with its length.
    #[inline]
    fn of_text(text: &[u8]) -> ShortKey {
        let length = (text.len() as u64 + 1) << 56;
        if let Some((first, last)) = text.first_chunk().zip(text.last_chunk()) {
            let packed = ShortKey([u64::from_le_bytes(*first), u64::from_le_bytes(*last) >> 8 | length]);
            if text.len() < 16 { packed } else { ShortKey::default() }
        } else if let Some((first, last)) = text.first_chunk().zip(text.last_chunk()) {
            ShortKey([u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last)), length])
        } else {
            let byte = |index: usize| u64::from(text.get(index).copied().unwrap_or_default());
            ShortKey([byte(0) << 16 | byte(1) << 8 | byte(2), length])
        }
    }

    /// If this returns `false`, the keys may still be the same.
    #[inline]
    pub fn matches(self, other: ShortKey) -> bool {
        self.0[0] == other.0[0] && self.0[1] == other.0[1] && self.0[1] != 0
    }
}

impl KeyEvaluator {
    /// Compiles the key's expressions.
    pub fn new(keys: &[Key], context: &super::OperatorContext) -> KeyEvaluator {
        KeyEvaluator::of_port(keys.iter().map(|key| &key.value), 0, context)
    }

    /// Compiles a key's expressions over the records of one input.
    pub fn of_port<'e>(
        values: impl IntoIterator<Item = &'e Expr>,
        port: usize,
        context: &super::OperatorContext,
    ) -> KeyEvaluator {
        let layout = context.input_layout(port);
        let kernel = |value| context.kernel(value, layout);
        KeyEvaluator { kernels: values.into_iter().map(kernel).collect() }
    }

    /// Keys of all rows.
    pub fn of(&mut self, rows: &Rows) -> KeyColumns {
        KeyColumns::new(self.kernels.iter_mut().map(|kernel| kernel.eval(rows)).collect(), rows.len())
    }
}

impl KeyEvaluator {
    /// Evaluates the keys of the `picked` rows. The hashes of other rows are unspecified.
    pub fn of_rows(&mut self, rows: &Rows, picked: &[u32]) -> KeyColumns {
        let columns: Vec<Column> = self.kernels.iter_mut().map(|kernel| kernel.eval(rows)).collect();
        if picked.len() == rows.len() {
            return KeyColumns::new(columns, rows.len());
        }
        let mut hashes = vec![0; rows.len()];
        for column in &columns {
            for &row in picked {
                let hash = &mut hashes[row as usize];
                *hash = combined(*hash, hash_at(column, row as usize));
            }
        }
        KeyColumns { columns, hashes }
    }
}

#[inline]
fn hash_at(column: &Column, row: usize) -> u64 {
    match column {
        Column::Str(texts) => texts.bytes(row).map_or_else(|| hash_value(&Value::Null), hash_bytes),
        column => hash_value(&column.get(row)),
    }
}

impl KeyColumns {
    /// Gathers the rows with these indices.
    pub fn take(&self, rows: &[u32]) -> KeyColumns {
        KeyColumns {
            columns: self.columns.iter().map(|column| column.take(rows)).collect(),
            hashes: rows.iter().map(|&row| self.hashes[row as usize]).collect(),
        }
    }

    /// The values of these columns, row by row, as keys.
    pub fn new(columns: Vec<Column>, rows: usize) -> KeyColumns {
        let mut hashes = vec![0u64; rows];
        for column in &columns {
            match column {
                Column::Str(texts) => {
                    let null = hash_value(&Value::Null);
                    for (row, hash) in hashes.iter_mut().enumerate() {
                        *hash = combined(*hash, texts.bytes(row).map_or(null, hash_bytes));
                    }
                }
                column => {
                    for (row, hash) in hashes.iter_mut().enumerate() {
                        *hash = combined(*hash, hash_value(&column.get(row)));
                    }
                }
            }
        }
        KeyColumns { columns, hashes }
    }

    /// The key of a row.
    pub fn values(&self, row: usize) -> Arc<[Value]> {
        self.columns.iter().map(|column| column.get(row)).collect()
    }

    /// Returns whether equal keys can have different representations. Strings cannot.
    pub fn varies(&self) -> bool {
        !self.columns.iter().all(|column| matches!(column, Column::Str(_)))
    }

    /// Returns whether a row's key, which must equal `key`, also has the same representation.
    fn is_identical(&self, row: usize, key: &[Value]) -> bool {
        self.columns.iter().zip(key).all(|(column, value)| match (column, value) {
            (Column::Str(_), Value::Str(_)) => true,
            (column, value) => match (column.get(row), value) {
                (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
                (a, b) => a == *b,
            },
        })
    }

    /// Returns a row's key, sharing the equal `key` if its representation is identical.
    pub fn like(&self, row: usize, key: &Arc<[Value]>) -> Arc<[Value]> {
        if !self.varies() || self.is_identical(row, key) { key.clone() } else { self.values(row) }
    }

    /// Prefetches the text of a row's key.
    #[inline]
    pub fn prefetch(&self, row: usize) {
        if let [Column::Str(texts)] = &self.columns[..]
            && let Some(entry) = texts.bytes(row)
        {
            prefetch(entry);
        }
    }

    #[inline(always)]
    pub fn short(&self, row: usize) -> ShortKey {
        match &self.columns[..] {
            [Column::Str(texts)] => texts.bytes(row).map_or_else(ShortKey::default, ShortKey::of_text),
            [Column::Int(ints)] => ints.get(row).map_or_else(ShortKey::default, ShortKey::of_int),
            _ => ShortKey::default(),
        }
    }

    /// Returns whether a row has this key.
    #[inline(never)]
    pub fn is(&self, row: usize, key: &[Value]) -> bool {
        self.columns.iter().zip(key).all(|(column, value)| match (column, value) {
            (Column::Str(texts), Value::Str(text)) => texts.get(row) == Some(text),
            (column, value) => same_key(&column.get(row), value),
        })
    }
}

struct KeyEntry {
    hash: u64,
    short: ShortKey,
    /// The representation in the earliest record.
    key: Arc<[Value]>,
    /// The event time of the earliest record, if tracked.
    time: i64,
    /// The arrival position of the first record.
    began: Arrival,
    is_used: bool,
}

impl KeyEntry {
    fn new(hash: u64, key: Arc<[Value]>, time: i64, began: Arrival) -> KeyEntry {
        KeyEntry { hash, short: ShortKey::of(&key), key, time, began, is_used: true }
    }

    fn id(&self) -> EntryId {
        EntryId { hash: self.hash, check: check_values(&self.key) }
    }
}

/// The serialized form of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedKey {
    /// The representation in the earliest record.
    pub key: Arc<[Value]>,
    time: i64,
    began: Arrival,
}

impl SavedKey {
    /// Creates a key without time or arrival metadata.
    pub fn of(key: Arc<[Value]>) -> SavedKey {
        SavedKey { key, time: 0, began: Arrival::default() }
    }

    pub fn hash(&self) -> u64 {
        hash_values(&self.key)
    }
}

/// Maps keys to dense slots in order of appearance, reusing the slots of removed keys.
#[derive(Default)]
pub struct KeyTable {
    table: HashTable<u32>,
    entries: Vec<KeyEntry>,
    free: Vec<u32>,
    sparse: CompactionTrigger,
    changed: ChangedKeys,
}

impl KeyTable {
    /// A table that will hold about as many keys as another one does.
    pub fn like(other: &KeyTable) -> KeyTable {
        let keys = other.len();
        KeyTable { table: HashTable::with_capacity(keys), entries: Vec::with_capacity(keys), ..KeyTable::default() }
    }

    /// Number of slots, free ones included.
    pub fn slots(&self) -> usize {
        self.entries.len()
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    #[inline(always)]
    pub fn find(&self, columns: &KeyColumns, row: usize) -> Option<usize> {
        let hash = columns.hashes[row];
        let short = columns.short(row);
        let same = |slot: &u32| {
            let entry = &self.entries[*slot as usize];
            entry.short.matches(short) || entry.hash == hash && columns.is(row, &entry.key)
        };
        self.table.find(hash, same).map(|slot| *slot as usize)
    }

    /// Returns the slot that a hash probably has, unless the table is small enough to stay in the cache.
    #[inline]
    pub fn slot_to_prefetch(&self, hash: u64) -> Option<usize> {
        (self.entries.len() >= MANY_KEYS).then(|| self.table.find(hash, |_| true))?.map(|slot| *slot as usize)
    }

    /// Slot of the key of a row; true if it is new.
    #[inline(always)]
    pub fn slot(&mut self, columns: &KeyColumns, row: usize) -> (usize, bool) {
        match self.find(columns, row) {
            Some(slot) => (slot, false),
            None => (self.insert_row(columns, row, 0, Arrival::default(), None), true),
        }
    }

    /// Adds the key of a row, which is shared with `known` if that has it.
    #[inline(never)]
    fn insert_row(
        &mut self,
        columns: &KeyColumns,
        row: usize,
        time: i64,
        began: Arrival,
        known: Option<&KeyTable>,
    ) -> usize {
        let shared = known.and_then(|known| known.find(columns, row).map(|slot| known.key(slot)));
        let key = shared.map_or_else(|| columns.values(row), |key| columns.like(row, key));
        self.insert(KeyEntry::new(columns.hashes[row], key, time, began))
    }

    /// Finds or inserts the keys of some rows. `at` returns a row's event time and arrival position. Keys that are in
    /// `known` share its allocations.
    pub fn slots_of(
        &mut self,
        columns: &KeyColumns,
        rows: Range<usize>,
        at: impl Fn(usize) -> (i64, Arrival),
        known: Option<&KeyTable>,
        slots: &mut Vec<u32>,
    ) {
        slots.clear();
        let varies = columns.varies();
        // Without keys all rows have the same one.
        let looked_up = if columns.columns.is_empty() { rows.len().min(1) } else { rows.len() };
        slots.reserve(rows.len());
        let is_large = self.entries.len() >= MANY_KEYS;
        for row in rows.clone().take(looked_up) {
            if let Some(hash) = columns.hashes.get(row + AHEAD).filter(|_| is_large)
                && let Some(slot) = self.table.find(*hash, |_| true)
            {
                self.prefetch(*slot as usize);
            }
            let found = self.find(columns, row);
            if let Some(slot) = found.filter(|_| varies) {
                self.update_representation(slot, columns, row, at(row).0);
            }
            slots.push(found.unwrap_or_else(|| {
                let (time, began) = at(row);
                self.insert_row(columns, row, time, began, known)
            }) as u32);
        }
        slots.resize(rows.len(), slots.first().copied().unwrap_or_default());
    }

    /// Keeps the representation from the earliest record.
    fn update_representation(&mut self, slot: usize, columns: &KeyColumns, row: usize, time: i64) {
        let entry = &mut self.entries[slot];
        if time < entry.time {
            entry.time = time;
            entry.key = columns.like(row, &entry.key);
        }
    }

    /// Finds or inserts a key from another table, which holds later records.
    pub fn slot_of(&mut self, other: &KeyTable, slot: usize) -> usize {
        let KeyEntry { hash, key, time, began, .. } = &other.entries[slot];
        let same = |slot: &u32| {
            let entry = &self.entries[*slot as usize];
            entry.hash == *hash && entry.key.iter().zip(key.iter()).all(|(a, b)| same_key(a, b))
        };
        match self.table.find(*hash, same) {
            Some(&slot) => {
                let entry = &mut self.entries[slot as usize];
                entry.began = entry.began.min(*began);
                slot as usize
            }
            None => self.insert(KeyEntry::new(*hash, key.clone(), *time, *began)),
        }
    }

    fn insert(&mut self, entry: KeyEntry) -> usize {
        let hash = entry.hash;
        let slot = match self.free.pop() {
            Some(slot) => {
                self.entries[slot as usize] = entry;
                slot
            }
            None => {
                self.entries.push(entry);
                (self.entries.len() - 1) as u32
            }
        };
        let entries = &self.entries;
        self.table.insert_unique(hash, slot, |&slot| entries[slot as usize].hash);
        self.touch(slot as usize);
        slot as usize
    }

    /// Marks a key's state as changed.
    #[inline]
    pub fn touch(&mut self, slot: usize) {
        self.changed.touch(slot);
    }

    /// Marks several keys as changed. This is free unless changes are tracked.
    pub fn touch_all(&mut self, slots: &[u32]) {
        self.changed.touch_all(slots);
    }

    /// Removes a key and frees its slot.
    pub fn remove(&mut self, slot: usize) {
        if let Ok(entry) = self.table.find_entry(self.entries[slot].hash, |&other| other as usize == slot) {
            entry.remove();
            let entry = &mut self.entries[slot];
            self.changed.remove(|| entry.id());
            (entry.key, entry.is_used) = (Arc::default(), false);
            self.free.push(slot as u32);
        }
    }

    /// Removes a key that an incremental snapshot deletes or replaces, and returns its slot. For `part`, see
    /// [`EntryId::within`].
    pub fn remove_by_id(&mut self, id: EntryId, part: Option<i128>) -> Option<usize> {
        let is_it = |slot: &u32| {
            let known = self.entries[*slot as usize].id();
            part.map_or(known, |part| known.within(part)) == id
        };
        let slot = self.table.find(id.hash, is_it).map(|slot| *slot as usize)?;
        self.remove(slot);
        Some(slot)
    }

    /// Compacts the slots after a chunk of `records` records, if occupancy has stayed low. Returns the slot mapping.
    pub fn compact(&mut self, records: usize) -> Option<SlotMapping> {
        if !self.sparse.is_due(self.len(), self.entries.len(), records) {
            return None;
        }
        let moved = SlotMapping::without(self.entries.len(), self.free.iter().map(|slot| *slot as usize));
        moved.keep(&mut self.entries);
        self.changed.moved(|slot| moved.to(slot));
        self.free = Vec::new();
        self.table = HashTable::with_capacity(self.entries.len());
        let entries = &self.entries;
        for (entry, slot) in entries.iter().zip(0..) {
            self.table.insert_unique(entry.hash, slot, |&slot| entries[slot as usize].hash);
        }
        Some(moved)
    }

    /// Order of a key among those that are reported together.
    pub fn rank(&self, slot: usize) -> ResultRank {
        let entry = &self.entries[slot];
        entry.began.rank(entry.hash)
    }

    /// Slots that have a key.
    pub fn used(&self) -> Vec<usize> {
        let mut used = vec![true; self.entries.len()];
        for &slot in &self.free {
            used[slot as usize] = false;
        }
        (0..used.len()).filter(|&slot| used[slot]).collect()
    }

    /// Returns the slots that a snapshot must write, and writes tombstones if it is incremental. For `part`, see
    /// [`EntryId::within`].
    pub fn take_changed(&mut self, into: &mut SnapshotWriter, part: Option<i128>) -> Vec<usize> {
        let entries = &self.entries;
        self.changed.take(entries.len(), |slot| entries[slot].is_used, part, into)
    }

    /// Resumes change tracking after restoring state written by `snapshot` or later. With `None`, the next snapshots
    /// rewrite everything.
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.changed.resume_from(snapshot);
    }

    /// Returns the id of a key's snapshot entry.
    pub fn id(&self, slot: usize) -> EntryId {
        self.entries[slot].id()
    }

    /// Returns the key in a slot for serialization.
    pub fn saved(&self, slot: usize) -> SavedKey {
        let entry = &self.entries[slot];
        SavedKey { key: entry.key.clone(), time: entry.time, began: entry.began }
    }

    /// Inserts a saved key, which must not be present, and returns its slot.
    pub fn restore(&mut self, saved: SavedKey) -> usize {
        self.insert(KeyEntry::new(saved.hash(), saved.key, saved.time, saved.began))
    }

    /// All slots in the order of their ranks. Only for tables from which nothing was removed.
    pub fn in_order(&self) -> Vec<u32> {
        let mut slots: Vec<u32> = (0..self.entries.len() as u32).collect();
        let rank = |slot: &u32| self.rank(*slot as usize);
        if !slots.is_sorted_by_key(rank) {
            slots.sort_by_key(rank);
        }
        slots
    }

    #[inline]
    pub fn prefetch(&self, slot: usize) {
        prefetch_all(&self.entries[slot]);
    }

    /// The hash of a slot's key.
    pub fn hash(&self, slot: usize) -> u64 {
        self.entries[slot].hash
    }

    #[inline]
    pub fn key(&self, slot: usize) -> &Arc<[Value]> {
        &self.entries[slot].key
    }
}

/// Prefetches the texts of a key, which results and captures share.
#[inline]
pub fn prefetch_texts(key: &[Value]) {
    for value in key {
        if let Value::Str(text) = value {
            prefetch_shared(text);
        }
    }
}

/// `_partition`: the keys' texts joined by `|`, null as `default`; without keys `default`.
pub fn partition_text(key: &[Value]) -> Value {
    if key.is_empty() {
        return Value::Str("default".into());
    }
    let texts: Vec<String> = key
        .iter()
        .map(|value| if *value == Value::Null { "default".to_string() } else { to_text(value).to_string() })
        .collect();
    Value::Str(texts.join("|").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column::from_values;
    use crate::key_hash::hash_check;

    /// Bins, saved state and window result ids depend on these hashes, so a change requires a new checkpoint version.
    #[test]
    fn key_hashes_are_stable() {
        assert_eq!(hash_check(), 11_702_423_170_176_585_791);
        let values = vec![Value::Str("a".into()), Value::Null, Value::Int(3), Value::Float(3.0)];
        let columns = KeyColumns::new(vec![from_values(values.clone())], 4);
        let alone: Vec<u64> = values.iter().map(|value| hash_values(std::slice::from_ref(value))).collect();
        assert_eq!(columns.hashes, alone);
    }

    #[test]
    fn short_keys_match_only_when_equal() {
        let mut keys = vec![Value::Int(0), Value::Int(-1), Value::Null];
        for length in 0..18 {
            keys.push(Value::Str("\0".repeat(length).into()));
            let with_one =
                |at: usize| (0..length).map(|index| if index == at { 'x' } else { '\0' }).collect::<String>();
            keys.extend((0..length).map(|at| Value::Str(with_one(at).into())));
        }
        for (index, key) in keys.iter().enumerate() {
            let of_row = KeyColumns::new(vec![from_values(vec![key.clone()])], 1).short(0);
            let is_short = matches!(key, Value::Int(_)) || matches!(key, Value::Str(text) if text.len() < 16);
            let found = (0..keys.len()).filter(|other| ShortKey::of(&keys[*other..=*other]).matches(of_row));
            assert_eq!(Vec::from_iter(found), Vec::from_iter(is_short.then_some(index)), "{key:?}");
        }
    }

    #[test]
    fn freed_slots_are_reused() {
        let text = |text: &str| Value::Str(text.into());
        let values = vec![text("a"), text("b"), Value::Int(1), Value::Float(1.0), Value::Null, text("a")];
        let columns = KeyColumns::new(vec![from_values(values)], 6);
        let mut table = KeyTable::default();
        let mut slots = Vec::new();
        table.slots_of(&columns, 0..6, |_| (0, Arrival::default()), None, &mut slots);
        assert_eq!(slots, [0, 1, 2, 2, 3, 0]);
        table.remove(1);
        assert_eq!((table.len(), table.slots()), (3, 4));
        assert_eq!(table.slot(&columns, 1), (1, true));
        let mut other = KeyTable::default();
        assert_eq!(other.slot_of(&table, 2), 0);
        assert_eq!(other.slot(&columns, 3), (0, false));
    }
}

//! Keys of `partition_by` over a batch: their values, and a [table](KeyTable) from keys to dense slots.
//!
//! Keys are equal if they are equal in the language's total order (1 and 1.0 are one key). A result shows the key as
//! represented in its first record, so operators that keep their own contents also store that representation.

mod packed;
mod set;
mod shared;
mod table;

pub(crate) use packed::PackedEntry;
pub(crate) use set::KeySet;
pub(crate) use shared::SharedEntry;
pub(crate) use table::{KeyEntry, KeyTable, SavedKey, TableEntry};

use crate::column::Column;
use crate::state::EntryId;
use rarog_columns::cpu::{prefetch, prefetch_shared};
use rarog_columns::key_hash::{check_text, check_values, hash_bytes, hash_rows, hash_value};
use rarog_plan::eval::order::same_key;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::sync::Arc;

/// Key values of the rows of a batch.
pub struct KeyColumns {
    pub(crate) columns: Vec<Column>,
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

    fn is_valid(self) -> bool {
        self.0[1] != 0
    }

    /// Unpacks a valid key.
    fn value(self) -> Value {
        let [first, last] = self.0;
        if last == u64::MAX {
            return Value::Int(first as i64);
        }
        let length = (last >> 56) as usize - 1;
        let mut text = [0; 16];
        if length >= 8 {
            text[..8].copy_from_slice(&first.to_le_bytes());
            text[length - 7..length].copy_from_slice(&last.to_le_bytes()[..7]);
        } else if length >= 4 {
            text[..4].copy_from_slice(&first.to_le_bytes()[4..]);
            text[length - 4..length].copy_from_slice(&first.to_le_bytes()[..4]);
        } else {
            text[..3].copy_from_slice(&first.to_be_bytes()[5..]);
        }
        Value::Str(String::from_utf8_lossy(&text[..length]).into())
    }

    /// If this returns `false`, the keys may still be the same.
    #[inline]
    pub fn matches(self, other: ShortKey) -> bool {
        self.0[0] == other.0[0] && self.0[1] == other.0[1] && self.0[1] != 0
    }
}

/// A record without the fields that are null, as if they were missing.
pub fn without_nulls(record: Value) -> Value {
    match record {
        Value::Map(fields) if fields.values().any(|value| *value == Value::Null) => {
            let fields = fields.iter().filter(|(_, value)| **value != Value::Null);
            Value::Map(Arc::new(fields.map(|(name, value)| (name.clone(), value.clone())).collect()))
        }
        other => other,
    }
}

#[inline]
pub(crate) fn hash_at(column: &Column, row: usize) -> u64 {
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
        KeyColumns { hashes: hash_rows(&columns, rows), columns }
    }

    /// Keys of which only the hashes are known.
    pub fn of_hashes(hashes: Vec<u64>) -> KeyColumns {
        KeyColumns { hashes, columns: Vec::new() }
    }

    /// The key of a row.
    pub fn values(&self, row: usize) -> Arc<[Value]> {
        self.columns.iter().map(|column| column.get(row)).collect()
    }

    /// Returns a row's key if it is one text.
    #[inline]
    fn text(&self, row: usize) -> Option<&[u8]> {
        if let [Column::Str(texts)] = &self.columns[..] { texts.bytes(row) } else { None }
    }

    /// Returns the id of a row's key.
    #[inline]
    pub fn id(&self, row: usize) -> EntryId {
        let check = match (&self.columns[..], self.text(row)) {
            (_, Some(text)) => check_text(text),
            ([column], None) => check_values(&[column.get(row)]),
            _ => check_values(&self.values(row)),
        };
        EntryId { hash: self.hashes[row], check }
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
        if let Some(text) = self.text(row) {
            prefetch(text);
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
            (Column::Str(texts), Value::Str(text)) => texts.bytes(row).is_some_and(|own| is_same(own, text.as_bytes())),
            (column, value) => same_key(&column.get(row), value),
        })
    }
}

/// Compares texts. Keys of 16 to 48 bytes, such as UUIDs, need no call.
#[inline(always)]
fn is_same(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() || !(16..=48).contains(&a.len()) {
        return a == b;
    }
    let is_same_at = |at: usize| a[at..].first_chunk::<16>() == b[at..].first_chunk::<16>();
    is_same_at(0) & is_same_at((a.len() - 15) / 2) & is_same_at(a.len() - 16)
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
    use crate::state::arrival::Arrival;
    use rarog_columns::key_hash::{hash_check, hash_values};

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
    fn texts_differ_in_any_byte() {
        for length in 0..60 {
            let text = vec![b'a'; length];
            assert!(is_same(&text, &text.clone()) && !is_same(&text, &[b'a'; 60]));
            for index in 0..length {
                let mut other = text.clone();
                other[index] = b'b';
                assert!(!is_same(&text, &other), "{index} of {length}");
            }
        }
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
            assert_eq!(of_row.is_valid().then(|| of_row.value()), is_short.then(|| key.clone()));
        }
    }

    #[test]
    fn packed_entries_match_ordinary_ones() {
        let text = |text: &str| Value::Str(text.into());
        let long = text("žluťoučký kůň úpěl ódy");
        let keys =
            [vec![text("ž")], vec![long.clone()], vec![Value::Int(3)], vec![Value::Float(0.5)], vec![long, text("")]];
        for key in keys {
            let typed = KeyColumns::new(key.iter().map(|value| from_values(vec![value.clone()])).collect(), 1);
            let mixed = |value: &Value| from_values(vec![value.clone(), Value::Bool(true)]);
            let mixed = KeyColumns::new(key.iter().map(mixed).collect(), 2);
            let id = EntryId { hash: hash_values(&key), check: check_values(&key) };
            for entry in [PackedEntry::of_row(&typed, 0), PackedEntry::of_row(&mixed, 0), PackedEntry::of(&key)] {
                assert_eq!((entry.id(), typed.id(0), mixed.id(0), &*entry.values()), (id, id, id, &key[..]));
                assert!(entry.matches(&typed, 0, typed.short(0)) && entry.matches(&mixed, 0, mixed.short(0)));
                assert!(!entry.matches(&mixed, 1, mixed.short(1)));
            }
        }
        let three = KeyColumns::new(vec![from_values(vec![Value::Float(3.0)])], 1);
        assert!(PackedEntry::of(&[Value::Int(3)]).matches(&three, 0, three.short(0)));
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

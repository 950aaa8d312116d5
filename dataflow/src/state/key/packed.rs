//! A compact table entry, for keys that no result shares.

use super::{KeyColumns, ShortKey, TableEntry};
use crate::state::EntryId;
use crate::state::heap_size::HeapSize;
use rarog_columns::key_hash::{check_text, check_values, hash_values};
use rarog_plan::value::Value;
use std::borrow::Cow;

enum PackedKey {
    Vacant,
    Short(ShortKey),
    /// One text that is not short.
    Text(Box<[u8]>),
    Values(Box<[Value]>),
}

pub struct PackedEntry {
    hash: u64,
    key: PackedKey,
    /// For the owner of the table.
    pub time: i64,
}

impl PackedEntry {
    pub fn of(key: &[Value]) -> PackedEntry {
        let packed = match (ShortKey::of(key), key) {
            (short, _) if short.is_valid() => PackedKey::Short(short),
            (_, [Value::Str(text)]) => PackedKey::Text(text.as_bytes().into()),
            _ => PackedKey::Values(key.into()),
        };
        PackedEntry { hash: hash_values(key), key: packed, time: 0 }
    }

    #[inline]
    pub fn of_row(columns: &KeyColumns, row: usize) -> PackedEntry {
        let key = match (columns.short(row), columns.text(row)) {
            (short, _) if short.is_valid() => PackedKey::Short(short),
            (_, Some(text)) => PackedKey::Text(text.into()),
            _ => PackedKey::Values(columns.columns.iter().map(|column| column.get(row)).collect()),
        };
        PackedEntry { hash: columns.hashes[row], key, time: 0 }
    }

    pub fn values(&self) -> Cow<'_, [Value]> {
        match &self.key {
            PackedKey::Vacant => Cow::Borrowed(&[]),
            PackedKey::Short(short) => vec![short.value()].into(),
            PackedKey::Text(text) => vec![Value::Str(String::from_utf8_lossy(text).into())].into(),
            PackedKey::Values(values) => Cow::Borrowed(values),
        }
    }

    #[inline(never)]
    fn equals(&self, columns: &KeyColumns, row: usize) -> bool {
        match (&self.key, columns.text(row)) {
            (PackedKey::Text(own), Some(text)) => **own == *text,
            _ => columns.is(row, &self.values()),
        }
    }
}

impl HeapSize for PackedEntry {
    fn heap_bytes(&self) -> usize {
        match &self.key {
            PackedKey::Vacant | PackedKey::Short(_) => 0,
            PackedKey::Text(text) => text.heap_bytes(),
            PackedKey::Values(values) => values.heap_bytes(),
        }
    }
}

impl TableEntry for PackedEntry {
    #[inline]
    fn hash(&self) -> u64 {
        self.hash
    }

    fn id(&self) -> EntryId {
        let check = if let PackedKey::Text(text) = &self.key { check_text(text) } else { check_values(&self.values()) };
        EntryId { hash: self.hash, check }
    }

    #[inline(always)]
    fn matches(&self, columns: &KeyColumns, row: usize, short: ShortKey) -> bool {
        matches!(self.key, PackedKey::Short(own) if own.matches(short))
            || self.hash == columns.hashes[row] && self.equals(columns, row)
    }

    #[inline]
    fn is_used(&self) -> bool {
        !matches!(self.key, PackedKey::Vacant)
    }

    fn vacate(&mut self) {
        self.key = PackedKey::Vacant;
    }
}

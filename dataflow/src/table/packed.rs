//! The binary encoding of keys and rows in tables and views. Equal bytes mean equal values, so they can be hashed,
//! compared and stored without decoding.
//!
//! ```text
//! null, false, true    tag
//! numbers, times       tag, 8 bytes
//! short text           tag + length, bytes
//! text, array, map     tag, length in 4 bytes, content; that of a map is name, value, name, value, … by name
//! ```
//! Invariant: checkpoints contain these bytes, so tags never change. Decoding arbitrary bytes never panics.

use crate::column::{Column, Prim, StrColumn, from_values};
use crate::span::{EXTRA_BIT, NULL_SPAN};
use crate::state::heap_size::HeapSize;
use rarog_plan::eval::order::{compare, compare_int_float};
use rarog_plan::value::{Type, Value};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// The cell of null.
pub const NULL: &[u8] = &[0];
/// Two cells that are equal to no value, nor to each other.
pub const UNEQUAL: [&[u8]; 2] = [&[10], &[11]];

const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT: u8 = 3;
const FLOAT: u8 = 4;
const TIME: u8 = 5;
const DURATION: u8 = 6;
const LONG_TEXT: u8 = 7;
const ARRAY: u8 = 8;
const MAP: u8 = 9;
const SHORT_TEXT: u8 = 16;

/// The header size of a long string, an array or a map.
const HEAD_BYTES: usize = 5;
/// Values up to this size need no allocation.
const INLINE_BYTES: usize = 22;
/// The maximum nesting depth.
const DEPTH: u32 = 512;

/// A sequence of encoded values, called *cells*. Clones share their bytes.
#[derive(Clone, Debug)]
pub enum Packed {
    /// Length and bytes.
    Inline(u8, [u8; INLINE_BYTES]),
    /// Longer data on the heap.
    Shared(Arc<[u8]>),
}

impl HeapSize for Packed {
    fn heap_bytes(&self) -> usize {
        if let Packed::Shared(bytes) = self { bytes.heap_bytes() } else { 0 }
    }
}

impl From<&[u8]> for Packed {
    fn from(bytes: &[u8]) -> Packed {
        let mut inline = [0; INLINE_BYTES];
        match inline.get_mut(..bytes.len()) {
            Some(room) => room.copy_from_slice(bytes),
            None => return Packed::Shared(bytes.into()),
        }
        Packed::Inline(bytes.len() as u8, inline)
    }
}

impl Default for Packed {
    fn default() -> Packed {
        Packed::Inline(0, [0; INLINE_BYTES])
    }
}

impl Deref for Packed {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Packed::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Packed::Shared(bytes) => bytes,
        }
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Packed) -> bool {
        **self == **other
    }
}

impl Eq for Packed {}

impl PartialOrd for Packed {
    fn partial_cmp(&self, other: &Packed) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders by bytes. Use [`compare_cells`] to order by value.
impl Ord for Packed {
    // Not inlined, because differential sorts and merges in many places.
    #[inline(never)]
    fn cmp(&self, other: &Packed) -> Ordering {
        // Inline bytes are zero-padded.
        let words = |bytes: &[u8; INLINE_BYTES]| {
            (bytes.first_chunk().copied().map(u128::from_be_bytes), bytes.last_chunk().copied().map(u64::from_be_bytes))
        };
        match (self, other) {
            (Packed::Inline(m, a), Packed::Inline(n, b)) => (words(a), m).cmp(&(words(b), n)),
            _ => (**self).cmp(other),
        }
    }
}

impl Hash for Packed {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self);
    }
}

impl Serialize for Packed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Packed, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Packed::from)
    }
}

impl Packed {
    /// Concatenates encoded parts.
    pub fn join(parts: &[&[u8]]) -> Packed {
        parts.concat()[..].into()
    }

    /// Encodes one value.
    pub fn of(value: &Value, form: CellForm) -> Packed {
        let mut bytes = Vec::new();
        pack(&mut bytes, value, form);
        bytes[..].into()
    }
}

/// How a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellForm {
    /// Round-trips exactly.
    Exact,
    /// Canonical for equal keys: `1.0` is encoded as `1`.
    Key,
}

/// Appends the value of a row of a column.
#[inline]
pub fn pack_at(into: &mut Vec<u8>, column: &Column, row: usize, form: CellForm) {
    match column {
        Column::Str(texts) => match texts.bytes(row) {
            Some(text) => pack_text(into, text),
            None => into.extend_from_slice(NULL),
        },
        Column::Int(Prim { values, valid: None }) => pack_number(into, INT, values[row].to_le_bytes()),
        column => pack(into, &column.get(row), form),
    }
}

/// Appends a value.
pub fn pack(into: &mut Vec<u8>, value: &Value, form: CellForm) {
    match value {
        Value::Null => into.extend_from_slice(NULL),
        Value::Bool(flag) => into.push(if *flag { TRUE } else { FALSE }),
        Value::Int(int) => pack_number(into, INT, int.to_le_bytes()),
        Value::Float(float) if form == CellForm::Key && compare_int_float(*float as i64, *float).is_eq() => {
            pack_number(into, INT, (*float as i64).to_le_bytes());
        }
        Value::Float(float) => pack_number(into, FLOAT, float.to_le_bytes()),
        Value::Time(ns) => pack_number(into, TIME, ns.to_le_bytes()),
        Value::Duration(ns) => pack_number(into, DURATION, ns.to_le_bytes()),
        Value::Str(text) => pack_text(into, text.as_bytes()),
        Value::Array(items) => pack_content(into, ARRAY, |into| {
            for item in items.iter() {
                pack(into, item, form);
            }
        }),
        Value::Map(map) => pack_content(into, MAP, |into| {
            let mut members: Vec<_> = map.iter().collect();
            members.sort_unstable_by_key(|(name, _)| *name);
            for (name, value) in members {
                pack_text(into, name.as_bytes());
                pack(into, value, form);
            }
        }),
    }
}

#[inline]
fn pack_number(into: &mut Vec<u8>, tag: u8, bytes: [u8; 8]) {
    into.push(tag);
    into.extend_from_slice(&bytes);
}

#[inline]
fn pack_text(into: &mut Vec<u8>, text: &[u8]) {
    match u8::try_from(text.len() + usize::from(SHORT_TEXT)) {
        Ok(tag) => {
            into.push(tag);
            into.extend_from_slice(text);
        }
        Err(_) => pack_content(into, LONG_TEXT, |into| into.extend_from_slice(text)),
    }
}

fn pack_content(into: &mut Vec<u8>, tag: u8, content: impl FnOnce(&mut Vec<u8>)) {
    into.extend_from_slice(&[tag, 0, 0, 0, 0]);
    let start = into.len();
    content(into);
    let length = u32::try_from(into.len() - start).expect("a value has less than 4 GiB");
    into[start - 4..start].copy_from_slice(&length.to_le_bytes());
}

/// The cells in these bytes.
#[inline]
pub fn cells(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = match *bytes.first()? {
            tag @ SHORT_TEXT.. => 1 + usize::from(tag - SHORT_TEXT),
            INT..=DURATION => 9,
            LONG_TEXT..=MAP => HEAD_BYTES + u32::from_le_bytes(*bytes[1..].first_chunk()?) as usize,
            _ => 1,
        };
        let (cell, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        Some(cell)
    })
}

/// Returns the cell at an index, or null if there is none.
#[inline]
pub fn cell(bytes: &[u8], place: usize) -> &[u8] {
    cells(bytes).nth(place).unwrap_or(NULL)
}

/// A member of the map in a cell.
pub fn member<'c>(cell: &'c [u8], name: &str) -> &'c [u8] {
    members(cell).find(|(of, _)| *of == name.as_bytes()).map_or(NULL, |(_, value)| value)
}

fn members(cell: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut cells = cells(if cell[0] == MAP { &cell[HEAD_BYTES..] } else { &[] });
    std::iter::from_fn(move || Some((text(cells.next()?)?, cells.next()?)))
}

#[inline]
fn text(cell: &[u8]) -> Option<&[u8]> {
    match cell[0] {
        SHORT_TEXT.. => Some(&cell[1..]),
        LONG_TEXT => Some(&cell[HEAD_BYTES..]),
        _ => None,
    }
}

#[inline]
pub fn is_text(cell: &[u8]) -> bool {
    text(cell).is_some()
}

#[inline]
pub fn is_number(cell: &[u8]) -> bool {
    matches!(cell[0], INT | FLOAT)
}

#[inline]
fn number(cell: &[u8]) -> [u8; 8] {
    cell.last_chunk().copied().unwrap_or_default()
}

/// The value of a cell.
pub fn unpack(cell: &[u8]) -> Value {
    unpack_within(cell, DEPTH)
}

/// Decodes a key part that has this static type.
pub fn unpack_key(cell: &[u8], ty: &Type) -> Value {
    match (unpack(cell), ty) {
        (Value::Int(int), Type::Float) => Value::Float(int as f64),
        (value, _) => value,
    }
}

fn unpack_within(cell: &[u8], depth: u32) -> Value {
    let int = || i64::from_le_bytes(number(cell));
    let inner = |cell| unpack_within(cell, depth - 1);
    let shared = |text: &[u8]| Arc::<str>::from(std::str::from_utf8(text).unwrap_or_default());
    match cell[0] {
        FALSE | TRUE => Value::Bool(cell[0] == TRUE),
        INT => Value::Int(int()),
        FLOAT => Value::Float(f64::from_le_bytes(number(cell))),
        TIME => Value::Time(int()),
        DURATION => Value::Duration(int()),
        ARRAY if depth > 0 => Value::Array(Arc::new(cells(&cell[HEAD_BYTES..]).map(inner).collect())),
        MAP if depth > 0 => {
            Value::Map(Arc::new(members(cell).map(|(name, value)| (shared(name), inner(value))).collect()))
        }
        _ => text(cell).map_or(Value::Null, |text| Value::Str(shared(text))),
    }
}

/// Compares two keys in the language's order.
pub fn compare_cells(a: &[u8], b: &[u8]) -> Ordering {
    let part = |(a, b)| text(a).zip(text(b)).map_or_else(|| compare(&unpack(a), &unpack(b)), |(a, b)| a.cmp(b));
    cells(a).zip(cells(b)).map(part).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// A column of the narrowest physical type that holds these cells.
pub fn column(cells: &[&[u8]]) -> Column {
    let mut tags = cells.iter().map(|cell| cell[0].min(SHORT_TEXT)).filter(|tag| *tag != NULL[0]);
    let Some(first) = tags.next() else { return Column::Null(cells.len()) };
    let values = || from_values(cells.iter().map(|cell| unpack(cell)).collect());
    match first {
        _ if tags.any(|tag| tag != first) => values(),
        INT => Column::Int(numbers(cells, i64::from_le_bytes)),
        FLOAT => Column::Float(numbers(cells, f64::from_le_bytes)),
        TIME => Column::Time(numbers(cells, i64::from_le_bytes)),
        DURATION => Column::Duration(numbers(cells, i64::from_le_bytes)),
        SHORT_TEXT => texts(cells).unwrap_or_else(values),
        _ => values(),
    }
}

fn numbers<T>(cells: &[&[u8]], read: impl Fn([u8; 8]) -> T) -> Prim<T> {
    let is_valid = |cell: &&[u8]| cell.len() > NULL.len();
    let valid = (!cells.iter().all(is_valid)).then(|| Arc::new(cells.iter().map(is_valid).collect()));
    Prim { values: Arc::new(cells.iter().map(|cell| read(number(cell))).collect()), valid }
}

fn texts(cells: &[&[u8]]) -> Option<Column> {
    let length = Some(cells.iter().map(|cell| cell.len()).sum()).filter(|length| *length < EXTRA_BIT as usize)?;
    let mut bytes = Vec::with_capacity(length);
    let mut span = |text: &[u8]| {
        bytes.extend_from_slice(text);
        ((bytes.len() - text.len()) as u32, text.len() as u32)
    };
    let spans = Arc::new(cells.iter().map(|cell| text(cell).map_or((NULL_SPAN, 0), &mut span)).collect());
    Some(Column::Str(StrColumn { text: std::str::from_utf8(&bytes).ok()?.into(), extra: "".into(), spans }))
}

/// The values of some columns, row by row.
pub struct PackedRows {
    bytes: Vec<u8>,
    /// Where each row begins, and where the last one ends.
    bounds: Vec<usize>,
}

impl PackedRows {
    /// Encodes `rows` rows from columns.
    pub fn of(columns: &[Column], rows: usize, form: CellForm) -> PackedRows {
        let mut bytes = Vec::with_capacity(rows * columns.len() * 16);
        let mut bounds = Vec::with_capacity(rows + 1);
        bounds.push(0);
        for row in 0..rows {
            for column in columns {
                pack_at(&mut bytes, column, row, form);
            }
            bounds.push(bytes.len());
        }
        PackedRows { bytes, bounds }
    }

    /// Collects rows that are already encoded.
    pub fn of_packed<'r>(rows: impl Iterator<Item = &'r Packed>) -> PackedRows {
        let mut bytes = Vec::new();
        let mut bounds = vec![0];
        for row in rows {
            bytes.extend_from_slice(row);
            bounds.push(bytes.len());
        }
        PackedRows { bytes, bounds }
    }

    #[inline]
    pub fn get(&self, row: usize) -> &[u8] {
        &self.bytes[self.bounds[row]..self.bounds[row + 1]]
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.bounds.array_windows().map(|&[start, end]| &self.bytes[start..end])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            prop_oneof![-1..2_i64, Just(i64::MAX)].prop_map(Value::Int),
            prop::sample::select(vec![-0.0, 0.5, 1.0, 2f64.powi(63)]).prop_map(Value::Float),
            (0..2_i64).prop_map(Value::Time),
            (0..2_i64).prop_map(Value::Duration),
            prop_oneof![0..2_usize, 118..122_usize].prop_map(|length| Value::Str("ä".repeat(length).into())),
        ];
        leaf.prop_recursive(2, 6, 2, |inner| {
            let member = (prop::sample::select(vec!["a", "b"]).prop_map(Arc::from), inner.clone());
            prop_oneof![
                prop::collection::vec(inner, 0..3).prop_map(|items| Value::Array(items.into())),
                prop::collection::vec(member, 0..3).prop_map(|all| Value::Map(Arc::new(all.into_iter().collect()))),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn round_trips_and_preserves_key_order(a in values(), b in values()) {
            let rows = PackedRows::of(&[from_values(vec![a.clone(), b.clone()])], 2, CellForm::Exact);
            let back = column(&rows.iter().collect::<Vec<_>>());
            prop_assert_eq!((&back.get(0), &back.get(1)), (&a, &b));
            let [x, y] = [&a, &b].map(|value| Packed::of(value, CellForm::Key));
            prop_assert_eq!((x == y, compare_cells(&x, &y)), (compare(&a, &b).is_eq(), compare(&a, &b)));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(prop_oneof![Just(0), 0..20_u8, Just(200)], 0..40)) {
            let cells: Vec<&[u8]> = cells(&bytes).collect();
            prop_assert_eq!(column(&cells).len(), cells.len());
        }
    }
}

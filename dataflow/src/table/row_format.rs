//! Maps fields to the cells of a row, and converts rows to columns and maps.

use super::packed::{self, CellForm, NULL, Packed, cell, cells, member, unpack, unpack_key};
use crate::column::{Column, from_values};
use crate::state::snapshot::SnapshotReader;
use rarog_plan::identity::MovedField;
use rarog_plan::plan::{ColumnSource, Table};
use rarog_plan::value::{Map, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One cell per known field, optionally followed by a map of the other fields.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RowFormat {
    fields: Vec<Arc<str>>,
    has_others: bool,
}

impl RowFormat {
    pub fn of(table: &Table) -> RowFormat {
        RowFormat {
            fields: table.fields.iter().map(|field| field.name.clone()).collect(),
            has_others: table.others.is_some(),
        }
    }

    /// Returns an accessor for a field.
    pub(super) fn field(&self, name: &str) -> impl Fn(&[u8]) -> &[u8] {
        let place = self.fields.iter().position(|field| **field == *name);
        move |row| match place {
            Some(place) => cell(row, place),
            None => member(cell(row, self.fields.len()), name),
        }
    }

    /// A row as a map, without the fields that are null.
    pub fn map(&self, row: &[u8]) -> Value {
        let mut map = match unpack(cell(row, self.fields.len())) {
            Value::Map(others) => Arc::unwrap_or_clone(others),
            _ => Map::with_capacity(self.fields.len()),
        };
        let fields = self.fields.iter().zip(cells(row)).filter(|(_, cell)| *cell != NULL);
        map.extend(fields.map(|(name, cell)| (name.clone(), unpack(cell))));
        Value::Map(Arc::new(map))
    }

    /// Returns how a snapshot has stored each field.
    pub fn stored_fields(&self, from: &SnapshotReader<'_>) -> Vec<MovedField> {
        let moved = from.edit().map_or(&[][..], |edit| &edit.fields);
        let stored = |name: &Arc<str>| {
            let unmoved = || MovedField { part: 0, name: name.clone(), stored: Some(name.clone()), was_int: false };
            moved.iter().find(|field| field.name == *name).cloned().unwrap_or_else(unmoved)
        };
        self.fields.iter().map(stored).collect()
    }

    /// Returns whether it has the rows of another format with these [fields](RowFormat::stored_fields).
    pub fn is_same(&self, from: &RowFormat, fields: &[MovedField]) -> bool {
        self == from && fields.iter().all(|field| field.stored.as_ref() == Some(&field.name) && !field.was_int)
    }

    /// Converts a row stored by an earlier version of the program. Missing fields are null.
    pub fn converted(&self, from: &RowFormat, fields: &[MovedField], row: Packed) -> Packed {
        let converted = |field: &MovedField| {
            let cell = field.stored.as_ref().map_or(NULL, |name| from.field(name)(&row));
            if field.was_int
                && let Value::Int(int) = unpack(cell)
            {
                return Packed::of(&Value::Float(int as f64), CellForm::Exact);
            }
            cell.into()
        };
        let others = self.has_others.then(|| Packed::of(&from.map(&row), CellForm::Exact));
        let cells: Vec<Packed> = fields.iter().map(converted).chain(others).collect();
        Packed::join(&cells.iter().map(|cell| &**cell).collect::<Vec<_>>())
    }

    /// A field of these rows, or the rows as maps.
    pub fn column(&self, source: &ColumnSource, rows: &[Option<&[u8]>]) -> Column {
        let ColumnSource::Field(_, name) = source else {
            // Many records find the same row.
            let mut maps: foldhash::HashMap<*const [u8], Value> = Default::default();
            let mut map = |row: &[u8]| maps.entry(row).or_insert_with(|| self.map(row)).clone();
            return from_values(rows.iter().map(|row| row.map_or(Value::Null, &mut map)).collect());
        };
        let field = self.field(name);
        packed::column(&rows.iter().map(|row| row.map_or(NULL, &field)).collect::<Vec<_>>())
    }
}

/// Builds the column for one key part or the whole key. Returns `None` if `source` is not a key column.
pub fn key_column<'k>(table: &Table, source: &ColumnSource, keys: impl Iterator<Item = &'k Packed>) -> Option<Column> {
    let part = |key: &Packed, place: usize| unpack_key(cell(key, place), &table.key[place].ty);
    Some(from_values(match source {
        ColumnSource::KeyPart(_, place) => keys.map(|key| part(key, *place as usize)).collect(),
        ColumnSource::Key => {
            keys.map(|key| table.shown_key((0..table.key.len()).map(|place| part(key, place)).collect())).collect()
        }
        _ => return None,
    }))
}

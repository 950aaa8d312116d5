//! Maps fields to the cells of a row, and converts rows to columns and maps.

use super::packed::{self, NULL, Packed, cell, cells, member, unpack, unpack_key};
use crate::column::{Column, from_values};
use crate::state::snapshot::SnapshotReader;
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

    /// Returns the name under which a snapshot has each field, if it has the field's definition.
    pub fn stored_names(&self, from: &SnapshotReader<'_>) -> Vec<Option<Arc<str>>> {
        self.fields.iter().map(|name| from.stored_name(0, name).map(Arc::from)).collect()
    }

    /// Returns whether it has the rows of another format with these [names](RowFormat::stored_names).
    pub fn is_same(&self, from: &RowFormat, names: &[Option<Arc<str>>]) -> bool {
        self == from && names.iter().flatten().eq(&self.fields)
    }

    /// Converts a row stored by an earlier version of the program. Missing fields are null.
    pub fn converted(&self, from: &RowFormat, names: &[Option<Arc<str>>], row: Packed) -> Packed {
        let others = self.has_others.then(|| Packed::of(&from.map(&row), packed::CellForm::Exact));
        let fields = names.iter().map(|name| name.as_ref().map_or(NULL, |name| from.field(name)(&row)));
        Packed::join(&fields.chain(others.as_deref()).collect::<Vec<_>>())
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

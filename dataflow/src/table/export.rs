//! All versions of a table's rows, as records that give them to another table.

use super::TableRows;
use super::packed::{Packed, cells, unpack_key};
use super::row_format::RowFormat;
use super::versions::{DELETED, Version};
use rarog_lang::plan::{CHANGE_MEMBER, TableCommand, TableField};
use rarog_lang::value::Value;
use std::sync::Arc;

/// A copy that shares its bytes with the table.
#[derive(Debug)]
pub struct TableExport {
    /// Time, key and row.
    versions: Vec<(i64, Packed, Option<Packed>)>,
    format: RowFormat,
    key: Vec<TableField>,
}

impl TableExport {
    pub(super) fn of(rows: &TableRows) -> TableExport {
        let store = rows.store.read();
        let copy = |(slot, Version { time, row })| {
            (time, store.keys.get(slot).clone(), (row != DELETED).then(|| store.rows.get(row).clone()))
        };
        TableExport {
            versions: rows.versions.all().map(copy).collect(),
            format: rows.format.clone(),
            key: rows.table.key.clone(),
        }
    }

    /// The records as maps, with their event times and in the order of these.
    pub fn records(mut self) -> impl Iterator<Item = (i64, Value)> + Send {
        self.versions.sort_unstable();
        self.versions.into_iter().map(move |(time, key, row)| {
            let deletion = || {
                let key = self
                    .key
                    .iter()
                    .zip(cells(&key))
                    .map(|(part, cell)| (part.name.clone(), unpack_key(cell, &part.ty)));
                let command = (CHANGE_MEMBER.into(), Value::Str(TableCommand::Delete.name().into()));
                Value::Map(Arc::new(key.chain([command]).collect()))
            };
            (time, row.map_or_else(deletion, |row| self.format.map(&row)))
        })
    }
}

//! Exports all row versions of a table as records that can rebuild it.

use super::fetched::FetchedRows;
use super::packed::Packed;
use super::row_format::RowFormat;
use super::versions::Version;
use super::{CLEARS, TableRows};
use rarog_plan::plan::{CHANGE_MEMBER, ROW_MEMBER, TableCommand};
use rarog_plan::value::{Map, Value};
use std::collections::HashMap;
use std::sync::Arc;

/// A copy that shares its bytes with the table.
#[derive(Debug)]
pub struct TableExport {
    /// Time, key and row.
    versions: Vec<(i64, Packed, Option<Packed>)>,
    format: RowFormat,
    time_field: Option<Arc<str>>,
}

impl TableExport {
    pub(super) fn of(rows: &TableRows) -> TableExport {
        let store = rows.store.read();
        let copy =
            |(slot, version): (u32, Version)| (version.time, store.keys.get(slot).clone(), store.row(version).cloned());
        TableExport {
            versions: rows.versions.all().map(copy).collect(),
            format: rows.format.clone(),
            time_field: rows.time_field.clone(),
        }
    }

    /// Exports rows that were fetched for a table.
    pub(crate) fn of_fetched(table: &TableRows, rows: &FetchedRows) -> TableExport {
        TableExport {
            versions: rows.0.iter().map(|(key, (time, row))| (*time, key.clone(), Some(row.clone()))).collect(),
            format: table.format.clone(),
            time_field: table.time_field.clone(),
        }
    }

    /// Returns the records as maps with their event times, in event-time order.
    pub fn records(mut self) -> impl Iterator<Item = (i64, Value)> + Send {
        // A key may be computed from any fields, so a deletion is exported with the fields of one of its rows.
        let rows: HashMap<Packed, Packed> =
            self.versions.iter().filter_map(|(_, key, row)| Some((key.clone(), row.clone()?))).collect();
        self.versions.sort_unstable();
        self.versions.into_iter().filter_map(move |(time, key, row)| {
            if *key == *CLEARS {
                return Some((time, object([(CHANGE_MEMBER, Value::Str(TableCommand::Clear.name().into()))])));
            }
            let mut record = self.format.map(row.as_ref().or_else(|| rows.get(&key))?);
            if let (Value::Map(members), None) = (&mut record, row) {
                let members = Arc::make_mut(members);
                members.retain(|name, _| Some(name) != self.time_field.as_ref());
                members.insert(CHANGE_MEMBER.into(), Value::Str(TableCommand::Delete.name().into()));
            }
            Some((time, enveloped(record)))
        })
    }
}

/// Wraps a row that has fields which would be mistaken for its envelope.
fn enveloped(row: Value) -> Value {
    match &row {
        Value::Map(fields) if ["data", "event_type", "type"].iter().any(|name| fields.contains_key(*name)) => {
            object([(ROW_MEMBER, Value::Bool(true)), ("data", row)])
        }
        _ => row,
    }
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    Value::Map(Arc::new(members.into_iter().map(|(name, value)| (Arc::from(name), value)).collect::<Map>()))
}

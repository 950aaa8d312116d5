//! Computes the keys and rows of a table from its records.

use super::packed::{CellForm, PackedRows};
use crate::column::{Column, from_values};
use crate::kernel::Kernel;
use rarog_plan::plan::{CHANGE_MEMBER, Expr, TABLE_MEMBER, Table};
use rarog_plan::value::Value;
use std::sync::Arc;

pub(crate) struct RowDefinition {
    key: Vec<Kernel>,
    fields: Vec<Kernel>,
    others: Option<Kernel>,
    read_others: Vec<(Arc<str>, Kernel)>,
}

impl RowDefinition {
    pub fn new(table: &Table, kernel: impl Fn(&Expr) -> Kernel) -> RowDefinition {
        RowDefinition {
            key: table.key.iter().map(|part| kernel(&part.value)).collect(),
            fields: table.fields.iter().map(|field| kernel(&field.value)).collect(),
            others: table.others.as_ref().map(&kernel),
            read_others: table.read_others.iter().map(|field| (field.name.clone(), kernel(&field.value))).collect(),
        }
    }

    /// Returns the keys of `count` records, and the fields of their rows. If the table keeps undeclared fields, the last
    /// column has these as maps.
    pub fn eval(&mut self, count: usize, eval: impl Fn(&mut Kernel) -> Column) -> (PackedRows, Vec<Column>) {
        let keys = PackedRows::of(&self.key.iter_mut().map(&eval).collect::<Vec<_>>(), count, CellForm::Key);
        let read: Vec<_> = self.read_others.iter_mut().map(|(name, value)| (name.clone(), eval(value))).collect();
        let others = self.others.as_mut().map(|others| only_fields(&eval(others), &read));
        (keys, self.fields.iter_mut().map(&eval).chain(others).collect())
    }

    pub fn has_others(&self) -> bool {
        self.others.is_some()
    }
}

/// Adds the `read` fields to records, and removes nulls and table control members.
fn only_fields(records: &Column, read: &[(Arc<str>, Column)]) -> Column {
    let fields = |row: usize| {
        let Value::Map(members) = records.get(row) else { return Value::Null };
        let mut members = Arc::unwrap_or_clone(members);
        members.extend(read.iter().map(|(name, values)| (name.clone(), values.get(row))));
        members.retain(|name, value| *value != Value::Null && ![TABLE_MEMBER, CHANGE_MEMBER].contains(&&**name));
        Value::Map(Arc::new(members))
    };
    from_values((0..records.len()).map(fields).collect())
}

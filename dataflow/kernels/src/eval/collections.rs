//! Slices, and array and map literals.

use crate::eval::Evaluation;
use crate::eval::lists::text_size;
use crate::node::{KernelNode, SliceNode};
use crate::operand::{Operand, each};
use crate::scope::RowScope;
use rarog_columns::column::{Column, JsonColumn, from_values};
use rarog_plan::eval::access;
use rarog_plan::value::{Map, Value};
use std::sync::Arc;

/// Returns whether there are collections whose depth and size are unknown.
fn has_collections(operand: &Operand) -> bool {
    let is_collection = |value: &Value| matches!(value, Value::Array(_) | Value::Map(_));
    match operand {
        Operand::Const(value) => is_collection(value),
        Operand::Column(Column::Any(values)) => values.iter().any(is_collection),
        Operand::Column(_) => false,
    }
}

impl Evaluation<'_> {
    pub(super) fn slice(&mut self, node: &SliceNode, scope: &RowScope) -> Column {
        let value = self.eval(&node.value, scope);
        let from = node.from.as_ref().map(|from| self.eval(from, scope));
        let to = node.to.as_ref().map(|to| self.eval(to, scope));
        let mut first = Value::Null;
        let mut last = Value::Null;
        if let Operand::Column(Column::Str(texts)) = &value {
            return texts.parts(|row, text| {
                let from = from.as_ref().map(|from| from.at(row, &mut first));
                access::slice_text(text, from, to.as_ref().map(|to| to.at(row, &mut last)))
            });
        }
        each(scope.len(), |row, scratch| {
            let from = from.as_ref().map(|from| from.at(row, &mut first));
            access::slice(value.at(row, scratch), from, to.as_ref().map(|to| to.at(row, &mut last)))
        })
    }

    /// Returns `None` if the interpreter has to check the limits of the collection.
    fn elements<'n>(&mut self, nodes: impl Iterator<Item = &'n KernelNode>, scope: &RowScope) -> Option<Vec<Column>> {
        let operands: Vec<Operand> = nodes.map(|node| self.eval_unparsed(node, scope)).collect();
        if operands.iter().any(has_collections) {
            self.give_up();
        }
        self.spend(0).then(|| operands.into_iter().map(|operand| operand.into_column(scope.len())).collect())
    }

    pub(super) fn array(&mut self, items: &[KernelNode], scope: &RowScope) -> Column {
        let Some(columns) = self.elements(items.iter(), scope) else { return Column::Null(scope.len()) };
        each(scope.len(), |row, _| access::array(columns.iter().map(|column| column.get(row)).collect()))
    }

    pub(super) fn map(&mut self, entries: &[(Arc<str>, KernelNode)], scope: &RowScope) -> Column {
        let rows = scope.len();
        let Some(columns) = self.elements(entries.iter().map(|(_, value)| value), scope) else {
            return Column::Null(rows);
        };
        let size = columns.iter().map(|column| 16 + text_size(column) / rows.max(1)).sum::<usize>() as u32;
        let members = entries.iter().map(|(key, _)| key.clone()).zip(columns).collect();
        Column::Json(Arc::new(JsonColumn::of_maps(std::iter::repeat_n(Some(size), rows), members)))
    }
}

/// `CONSTANT[key]`, without building the keys. Returns `None` for other keys than strings.
pub fn constant_entries(map: &Map, keys: &Operand) -> Option<Column> {
    let Operand::Column(Column::Str(keys)) = keys else { return None };
    let value = |row| keys.get(row).and_then(|key| map.get(key)).cloned().unwrap_or_default();
    Some(from_values((0..keys.spans.len()).map(value).collect()))
}

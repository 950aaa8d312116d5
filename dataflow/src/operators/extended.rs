//! Adds fields to records.

use crate::batch::Rows;
use crate::batch::whole::Whole;
use crate::column::Column;
use crate::interface::OperatorContext;
use rarog_plan::plan::{ColumnSource, ColumnSources};
use rarog_plan::value::Value;
use std::sync::Arc;

/// Converts rows of the first input to the node's layout. `added` computes the new columns.
pub fn extended(
    rows: Rows,
    of: &ColumnSources,
    mut added: impl FnMut(&ColumnSource) -> Column,
    context: &OperatorContext,
) -> Rows {
    let column = |source: &ColumnSource| match source {
        ColumnSource::Input(column) => rows.columns[*column as usize].clone(),
        source => added(source),
    };
    let columns: Vec<Column> = of.sources.iter().map(column).collect();
    let record = |row: usize, added: &[u32]| {
        let Value::Map(mut record) = rows.record(context.input_layout(0), row) else { return Value::Null };
        let fields = Arc::make_mut(&mut record);
        for &column in added {
            let name = &context.layout().columns[column as usize].name;
            match columns[column as usize].get(row) {
                Value::Null => fields.shift_remove(name),
                value => fields.insert(name.clone(), value),
            };
        }
        Value::Map(record)
    };
    let whole =
        of.whole.as_ref().map(|added| Whole::Values(Arc::new((0..rows.len()).map(|row| record(row, added)).collect())));
    Rows { columns, whole, tags: None, ..rows }
}

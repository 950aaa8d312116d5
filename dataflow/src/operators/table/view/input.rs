//! The changes of one table of a view, as tuples for its join.

use super::ViewTurn;
use super::join::{TupleCell, TupleUpdate};
use crate::column::Column;
use crate::interface::OperatorContext;
use crate::kernel::Kernel;
use crate::table::RowChange;
use crate::table::packed::{CellForm, NULL, UNEQUAL, pack_at};
use crate::table::row_format::key_column;
use rarog_plan::plan::{self, ColumnSource, Expr, ViewStep};

pub struct ViewInput {
    port: u32,
    condition: Option<Kernel>,
    /// This input's equality operands, as (equality index, side, value).
    compared: Vec<(usize, usize, Kernel)>,
    /// This input's columns that are read after the join.
    columns: Vec<usize>,
}

/// Returns the expressions of a view that read joined rows.
fn over_joined(view: &plan::View) -> Vec<&Expr> {
    let mut all = Vec::new();
    for (step, layout) in &view.steps {
        match step {
            ViewStep::Filter(condition) => all.push(condition),
            ViewStep::Project(items) => all.extend(items),
            ViewStep::Aggregate(keys, aggregate) => {
                all.extend(
                    keys.iter()
                        .map(|(key, _)| &key.value)
                        .chain(aggregate.calls.iter().flat_map(|call| &call.argument)),
                );
            }
        }
        if *layout != view.joined {
            break;
        }
    }
    all
}

impl ViewInput {
    pub fn new(view: &plan::View, port: u32, context: &OperatorContext) -> ViewInput {
        let kernel = |expr: &Expr| context.kernel(expr, &context.plan().layouts[view.joined as usize]);
        let own_side = |(number, sides): (usize, &[(u32, Expr); 2])| {
            let side = sides.iter().position(|(input, _)| *input == port)?;
            Some((number, side, kernel(&sides[side].1)))
        };
        let mut columns: Vec<usize> =
            over_joined(view).into_iter().flat_map(Expr::columns).map(|column| column as usize).collect();
        columns.retain(|column| view.columns.sources[*column].row() == Some(port));
        columns.sort_unstable();
        columns.dedup();
        let compared = view.equalities.iter().enumerate().filter_map(own_side).collect();
        ViewInput { port, condition: view.conditions[port as usize].as_ref().map(kernel), compared, columns }
    }

    /// Returns the layout of this input's tuples.
    pub fn cells(&self) -> Vec<TupleCell> {
        let compared = self.compared.iter().map(|(number, ..)| TupleCell::Equal(*number));
        compared.chain(self.columns.iter().copied().map(TupleCell::Column)).collect()
    }

    /// Converts row changes to tuple retractions and insertions, in order.
    pub fn tuples(
        &mut self,
        view: &plan::View,
        changes: &[RowChange],
        turn: &ViewTurn<'_>,
    ) -> Option<Vec<TupleUpdate>> {
        let mut keys = Vec::new();
        let mut rows = Vec::new();
        let mut updates = Vec::new();
        for change in changes {
            for (row, count) in [(&change.before, -1), (&change.after, 1)].into_iter().filter(|(row, _)| row.is_some())
            {
                keys.push(&change.key);
                rows.push(row.as_deref());
                updates.push((turn.moment_of(change), count));
            }
        }
        let table = turn.context.table(self.port as usize);
        let layout = turn.layout(view.joined);
        let table = table.read();
        let column = |source: &ColumnSource| {
            if source.row() == Some(self.port) {
                key_column(&table.table, source, keys.iter().copied())
                    .unwrap_or_else(|| table.format.column(source, &rows))
            } else {
                Column::Null(rows.len())
            }
        };
        let mut deltas = turn.deltas(updates, view.columns.sources.iter().map(column).collect())?;
        if let Some(condition) = &mut self.condition {
            deltas = turn.filter(condition, deltas, layout)?;
        }
        let compared: Vec<(usize, Column)> =
            self.compared.iter_mut().map(|(_, side, value)| (*side, turn.eval(value, &deltas, layout))).collect();
        let mut tuples: Vec<TupleUpdate> = Vec::new();
        let mut bytes = Vec::new();
        for (row, &(moment, count)) in deltas.updates.iter().enumerate() {
            bytes.clear();
            for (side, column) in &compared {
                let start = bytes.len();
                pack_at(&mut bytes, column, row, CellForm::Key);
                if bytes[start..] == *NULL {
                    bytes[start..].copy_from_slice(UNEQUAL[*side]);
                }
            }
            for column in &self.columns {
                pack_at(&mut bytes, &deltas.rows.columns[*column], row, CellForm::Exact);
            }
            if tuples.pop_if(|(last, at, by)| (*at, *by) == (moment, -count) && **last == *bytes).is_none() {
                tuples.push((bytes[..].into(), moment, count));
            }
        }
        Some(tuples)
    }
}

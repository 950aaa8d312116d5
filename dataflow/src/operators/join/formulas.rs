//! Expressions over the records of several inputs, evaluated for many combinations at once: the columns that they read are
//! gathered into a batch of their own, over which they are kernels like any others.

use super::layout::{CellSource, JoinLayout, read, reads};
use super::side::JoinSide;
use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::column::Column;
use crate::decode::DeadRecord;
use crate::interface::{OperatorContext, limits};
use crate::kernel::Kernel;
use rarog_plan::plan::{ColumnDef, Expr, Layout};
use rarog_plan::value::Type;
use std::sync::Arc;

/// Compiled expressions over joined records.
pub struct Formulas {
    /// One per expression.
    pub kernels: Vec<Kernel>,
    /// Input and cell of each column that they read.
    reads: Vec<(usize, usize)>,
}

/// Combinations of records of a join.
#[derive(Default)]
pub struct Tuples {
    /// For each combination, the caller's index of the entry that completes it.
    pub entry: Vec<u32>,
    /// For each input, the row of each combination. Empty for inputs that are not joined yet.
    pub rows: Vec<Vec<u32>>,
}

impl Tuples {
    pub fn new(inputs: usize) -> Tuples {
        Tuples { entry: Vec::new(), rows: vec![Vec::new(); inputs] }
    }

    /// Number of combinations.
    pub fn len(&self) -> usize {
        self.entry.len()
    }

    /// Gathers the combinations with these indices, in this order.
    pub fn take(&self, picked: &[u32]) -> Tuples {
        let take = |all: &Vec<u32>| {
            if all.is_empty() { Vec::new() } else { picked.iter().map(|&index| all[index as usize]).collect() }
        };
        Tuples { entry: take(&self.entry), rows: self.rows.iter().map(take).collect() }
    }

    /// Appends combinations that cover the same inputs.
    pub fn append(&mut self, mut others: Tuples) {
        self.entry.append(&mut others.entry);
        for (rows, more) in self.rows.iter_mut().zip(&mut others.rows) {
            rows.append(more);
        }
    }
}

impl Formulas {
    /// Compiles expressions over columns and records of inputs.
    pub fn compile(exprs: &[&Expr], layout: &JoinLayout, context: &OperatorContext) -> Formulas {
        let mut columns: Vec<(usize, CellSource)> = Vec::new();
        for read in exprs.iter().flat_map(|expr| reads(expr)) {
            if !columns.contains(&read) {
                columns.push(read);
            }
        }
        let def = |_: &_| ColumnDef { name: "".into(), ty: Type::Any, keep_null: false, hidden: false };
        let columns_read = Layout { columns: columns.iter().map(def).collect(), open: false };
        let lower = |expr: &Expr| {
            let read = read(expr)?;
            columns.iter().position(|column| *column == read).map(|place| Expr::Column(place as u32))
        };
        let kernel = |expr: &&Expr| context.kernel(&expr.map(&lower), &columns_read);
        let kernels = exprs.iter().map(kernel).collect();
        let cell = |(input, source): &(usize, CellSource)| {
            (*input, layout.inputs[*input].cell_of(source).expect("columns read by conditions and items are stored"))
        };
        Formulas { kernels, reads: columns.iter().map(cell).collect() }
    }

    /// Gathers the referenced columns for some combinations. They are null for inputs without rows.
    pub fn table(&self, sides: &[JoinSide], rows: &[Vec<u32>], pos: Vec<u64>, time: Vec<i64>) -> Rows {
        let column = |&(input, cell): &(usize, usize)| {
            if rows[input].is_empty() {
                Column::Null(time.len())
            } else {
                sides[input].records.cells[cell].gather(&rows[input])
            }
        };
        Rows {
            columns: self.reads.iter().map(column).collect(),
            pos: Arc::new(pos),
            time: Arc::new(time),
            event: EventTypes::One("".into()),
            whole: None,
            released: None,
            rank: None,
            tags: None,
        }
    }
}

/// Reports combinations whose evaluation ran into a limit, by the record that completed them.
pub fn report_limits(chunk: &Chunk, table: &Rows, hits: &[u32], context: &OperatorContext) {
    for &row in hits {
        context.shared.dead(DeadRecord {
            reason: "eval_limit",
            chunk: chunk.seq,
            index: table.pos[row as usize] >> phase::BITS,
            position: None,
            stream: Some(context.stream()),
            detail: format!("an expression of the join hit a limit: {}; its value is null", limits()),
            raw: Vec::new(),
            retry: None,
        });
    }
}

impl Tuples {
    /// Returns the time of a combination, which is that of its latest record.
    #[inline]
    pub fn time(&self, index: usize, sides: &[JoinSide]) -> i64 {
        let times =
            self.rows.iter().zip(sides).filter_map(|(rows, side)| Some(side.records.time[*rows.get(index)? as usize]));
        times.fold(i64::MIN, i64::max)
    }
}

//! Prepares join input: applies per-input conditions, detects late records, and computes the values to store.

use super::layout::{CellSource, JoinInput};
use super::records::NewRecords;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::Progress;
use crate::column::{Column, from_values};
use crate::interface::OperatorContext;
use crate::kernel::Kernel;
use crate::state::arrival::Arrival;
use crate::state::key::KeyColumns;
use rarog_plan::plan::{Expr, Layout};
use rarog_plan::value::Value;
use std::sync::Arc;

/// The per-record work that precedes the join.
pub struct InputFilter {
    input: usize,
    /// The input's own condition.
    condition: Option<Kernel>,
    /// The conditions of earlier inputs that read the same node, so that a late record is reported only once.
    twins: Vec<Option<Kernel>>,
    /// One per cell.
    cells: Vec<CellValue>,
    /// The cell of each equivalence class.
    classes: Vec<usize>,
    /// Whether this is an outer side, which keeps records that cannot match.
    kept: bool,
    layout: Layout,
}

enum CellValue {
    Column(usize),
    Value(Box<Kernel>),
    Whole,
}

/// The rows of a chunk that passed one input's filter.
pub struct FilteredRows {
    /// The original rows.
    pub rows: Rows,
    /// The values to store.
    pub new_records: NewRecords,
    /// The indices of the rows that enter the join, in arrival order.
    pub picked: Vec<u32>,
}

fn compile(expr: &Expr, input: usize, context: &OperatorContext) -> Kernel {
    context.kernel(expr, context.input_layout(input))
}

impl InputFilter {
    /// Creates the filter for `input`. `conditions` has one entry per input.
    pub fn new(
        input: usize,
        conditions: &[Option<Expr>],
        join_input: &JoinInput,
        kept: bool,
        context: &OperatorContext,
    ) -> InputFilter {
        let nodes = &context.node().inputs;
        let condition = |of: usize| conditions[of].as_ref().map(|condition| compile(condition, input, context));
        let cell = |source: &CellSource| match source {
            CellSource::Column(column) => CellValue::Column(*column as usize),
            CellSource::Value(value) => CellValue::Value(Box::new(compile(value, input, context))),
            CellSource::Whole => CellValue::Whole,
            CellSource::Time => CellValue::Value(Box::new(compile(&Expr::EventTime, input, context))),
        };
        InputFilter {
            input,
            condition: condition(input),
            twins: (0..input).filter(|other| nodes[*other] == nodes[input]).map(condition).collect(),
            cells: join_input.sources.iter().map(cell).collect(),
            classes: join_input.classes.iter().map(|(_, cell)| *cell).collect(),
            kept,
            layout: context.input_layout(input).clone(),
        }
    }

    /// Returns the rows that satisfy the condition.
    fn select(&mut self, chunk: &Chunk, rows: Rows, context: &OperatorContext) -> Option<Rows> {
        let Some(condition) = &mut self.condition else { return Some(rows) };
        let selected = condition.select(&rows);
        context.limit_hits_of(self.input, chunk, &rows, &condition.limit_hits());
        rows.select(&selected)
    }

    /// Splits rows into on-time ones, and those that are more than `grace` ns behind the watermark.
    pub fn split(&self, rows: Rows, grace: i64, progress: &Progress) -> (Option<Rows>, Option<Rows>) {
        let is_late = |row: usize| {
            rows.time[row].saturating_add(grace) < progress.before((rows.pos[row] >> phase::BITS) as usize)
        };
        if progress.are_in_order(&rows) || !(0..rows.len()).any(is_late) {
            return (Some(rows), None);
        }
        let (late, timely): (Vec<u32>, Vec<u32>) = (0..rows.len() as u32).partition(|row| is_late(*row as usize));
        let late = rows.take(&late);
        (rows.select(&timely), Some(late))
    }

    /// Returns the late rows to report for this input: those that satisfy its condition, but not that of an earlier
    /// twin.
    pub fn late(&mut self, chunk: &Chunk, rows: Rows, context: &OperatorContext) -> Option<Rows> {
        let mut late = self.select(chunk, rows, context)?;
        for twin in &mut self.twins {
            let known = twin.as_mut()?.select(&late);
            let others: Vec<u32> = (0..late.len() as u32).filter(|row| known.binary_search(row).is_err()).collect();
            late = late.select(&others)?;
        }
        Some(late)
    }

    /// Filters the on-time rows of a chunk.
    pub fn pass(&mut self, chunk: &Arc<Chunk>, rows: Rows, context: &OperatorContext) -> Option<FilteredRows> {
        let rows = self.select(chunk, rows, context)?;
        let new_records = self.new_records(chunk, &rows, context);
        let mut picked: Vec<u32> = (0..rows.len() as u32).collect();
        if !self.kept && !self.classes.is_empty() {
            let null = |row: &u32| self.classes.iter().any(|cell| is_null(&new_records.columns[*cell], *row as usize));
            if picked.iter().any(null) {
                picked.retain(|row| !null(row));
            }
        }
        Some(FilteredRows { rows, new_records, picked })
    }

    fn new_records(&mut self, chunk: &Chunk, rows: &Rows, context: &OperatorContext) -> NewRecords {
        let mut columns = Vec::with_capacity(self.cells.len());
        for cell in &mut self.cells {
            columns.push(match cell {
                CellValue::Column(column) => rows.columns[*column].clone(),
                CellValue::Value(kernel) => {
                    let column = kernel.eval(rows);
                    context.limit_hits_of(self.input, chunk, rows, &kernel.limit_hits());
                    column
                }
                CellValue::Whole => from_values((0..rows.len()).map(|row| rows.record(&self.layout, row)).collect()),
            });
        }
        let hash = |cell: &usize| KeyColumns::new(vec![columns[*cell].clone()], rows.len()).hashes;
        NewRecords {
            hashes: self.classes.iter().map(hash).collect(),
            began: (0..rows.len()).map(|row| Arrival::of(chunk.seq, rows, row)).collect(),
            causes: context.short_causes(chunk, self.input, rows),
            time: rows.time.to_vec(),
            columns,
        }
    }
}

#[inline]
fn is_null(column: &Column, row: usize) -> bool {
    match column {
        Column::Str(texts) => texts.bytes(row).is_none(),
        column => column.get(row) == Value::Null,
    }
}

//! Builds the output of a join: matches in the order in which they were completed, and unmatched records.

use super::formulas::{Formulas, Tuples, report_limits};
use super::layout::{CellSource, JoinInput, JoinLayout};
use super::lookup::EnteringChunk;
use super::records::StoredRecords;
use super::side::JoinSide;
use crate::batch::result_rank::{ResultRank, number_ties};
use crate::batch::whole::Whole;
use crate::batch::{Chunk, EventTypes, Origin, RecordCause, Rows};
use crate::interface::OperatorContext;
use crate::kernel::RowRecord;
use crate::observe::trace::{RowId, TracePoint, Tracer};
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{self, Expr};
use rarog_plan::value::{Map, Value};
use std::collections::HashMap;
use std::sync::Arc;

/// At equal times, unmatched records sort after matches, as if they came from a later input of a merge.
const UNMATCHED: u64 = 1 << 56;

/// Builds output rows.
pub struct JoinResults {
    items: Formulas,
    /// Name of each input.
    names: Vec<Arc<str>>,
    /// For each input the cell of its records as maps, if the rows are needed whole.
    wholes: Vec<Option<usize>>,
    /// For each input the names of its fields in the rows.
    prefixed: Vec<HashMap<Arc<str>, Arc<str>>>,
}

/// Hidden columns of rows.
#[derive(Default)]
struct Hidden {
    pos: Vec<u64>,
    time: Vec<i64>,
    rank: Vec<ResultRank>,
}

impl JoinResults {
    /// Compiles the items.
    pub fn new(join: &plan::Join, layout: &JoinLayout, context: &OperatorContext) -> JoinResults {
        let whole = |input: usize| layout.inputs[input].cell_of(&CellSource::Whole).filter(|_| join.whole);
        JoinResults {
            items: Formulas::compile(&join.items.iter().collect::<Vec<&Expr>>(), layout, context),
            names: join.names.clone(),
            wholes: (0..join.names.len()).map(whole).collect(),
            prefixed: vec![HashMap::new(); join.names.len()],
        }
    }

    /// Builds the rows for matches. Ties in position and time are ordered independently of the number of peers.
    pub fn matched(
        &mut self,
        found: Tuples,
        sides: &[JoinSide],
        layout: &JoinLayout,
        entering: &EnteringChunk,
    ) -> Option<Rows> {
        let rank = |(index, entry): (usize, &u32)| {
            let entry = &entering.entries[*entry as usize];
            let join_input = &layout.inputs[entry.input as usize];
            let records = &sides[entry.input as usize].records;
            let row = entry.row as usize;
            (entry.pos, found.time(index, sides), records.began[row].rank(join_input.key_hash(records, row)))
        };
        let mut places: Vec<(u64, i64, ResultRank)> = found.entry.iter().enumerate().map(rank).collect();
        let mut found = found;
        if !(1..places.len()).all(|at| (places[at - 1], found.entry[at - 1]) <= (places[at], found.entry[at])) {
            let mut order: Vec<u32> = (0..places.len() as u32).collect();
            order.sort_by_key(|&at| (places[at as usize], found.entry[at as usize]));
            places = order.iter().map(|&at| places[at as usize]).collect();
            found = found.take(&order);
        }
        let mut hidden = Hidden::default();
        for (pos, time, rank) in places {
            hidden.pos.push(pos);
            hidden.time.push(time);
            hidden.rank.push(rank);
        }
        number_ties(&hidden.pos, &hidden.time, &mut hidden.rank);
        self.rows(&found.rows, hidden, sides, layout, entering.chunk, entering.context)
    }

    /// Builds the rows for the unmatched records of one input, given as (position, time, row).
    pub fn unmatched(
        &mut self,
        input: usize,
        left: &[(u64, i64, u32)],
        sides: &[JoinSide],
        layout: &JoinLayout,
        chunk: &Chunk,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let join_input = &layout.inputs[input];
        let records = &sides[input].records;
        let rank = |row: usize| {
            let mut rank = records.began[row].rank(join_input.key_hash(records, row));
            rank.parts[0] = UNMATCHED;
            rank.origin = Origin::Implied;
            rank
        };
        let mut rows = vec![Vec::new(); sides.len()];
        rows[input] = left.iter().map(|(.., row)| *row).collect();
        let hidden = Hidden {
            pos: left.iter().map(|(pos, ..)| *pos).collect(),
            time: left.iter().map(|(_, time, _)| *time).collect(),
            rank: left.iter().map(|(.., row)| rank(*row as usize)).collect(),
        };
        self.rows(&rows, hidden, sides, layout, chunk, context)
    }

    fn rows(
        &mut self,
        rows: &[Vec<u32>],
        hidden: Hidden,
        sides: &[JoinSide],
        layout: &JoinLayout,
        chunk: &Chunk,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let Hidden { pos, time, mut rank } = hidden;
        if time.is_empty() {
            return None;
        }
        if context.has_ids() {
            for (index, rank) in rank.iter_mut().enumerate() {
                *rank = rank.caused_by(cause(rows, index, sides));
            }
        }
        let whole = self.whole(rows, sides, time.len());
        let table = self.items.table(sides, rows, pos, time);
        let mut columns = Vec::with_capacity(self.items.kernels.len());
        for kernel in &mut self.items.kernels {
            columns.push(kernel.eval(&table));
            report_limits(chunk, &table, &kernel.limit_hits(), context);
        }
        if let Some(tracer) = context.tracer() {
            let part = |index: usize, input: usize| {
                let join_input = &layout.inputs[input];
                let records = &sides[input].records;
                let stored = *rows[input].get(index)? as usize;
                Some((input as u32, locate(tracer, input, join_input, records, stored, context)))
            };
            let parts = (0..table.len()).map(|index| (0..rows.len()).filter_map(|input| part(index, input)).collect());
            columns.push(tracer.parts_column(TracePoint { chunk: chunk.seq, node: context.node }, parts.collect()));
        }
        let event = EventTypes::One(context.stream());
        Some(Rows { columns, event, whole, rank: Some(Arc::new(rank)), ..table })
    }

    /// Builds whole records with all fields named `input_field`, if the plan needs them.
    fn whole(&mut self, rows: &[Vec<u32>], sides: &[JoinSide], count: usize) -> Option<Whole> {
        self.wholes.iter().any(Option::is_some).then(|| {
            let maps = (0..count).map(|index| Value::Map(Arc::new(self.fields(rows, sides, index))));
            Whole::Values(Arc::new(maps.collect()))
        })
    }

    fn fields(&mut self, rows: &[Vec<u32>], sides: &[JoinSide], index: usize) -> Map {
        let mut map = Map::default();
        for (input, cell) in self.wholes.iter().enumerate() {
            let (Some(cell), Some(row)) = (cell, rows[input].get(index)) else { continue };
            let Value::Map(fields) = sides[input].records.cells[*cell].get(*row as usize) else { continue };
            for (field, value) in fields.iter() {
                let named = || format!("{}_{field}", self.names[input]).into();
                let name = match self.prefixed[input].get(field) {
                    Some(name) => name.clone(),
                    None => self.prefixed[input].entry(field.clone()).or_insert_with(named).clone(),
                };
                map.insert(name, value.clone());
            }
        }
        map
    }
}

/// Returns the cause of a result: its record of each input that has one.
fn cause(rows: &[Vec<u32>], index: usize, sides: &[JoinSide]) -> RecordCause {
    let mut all = RecordCause(0);
    for (input, (rows, side)) in (0..).zip(rows.iter().zip(sides)) {
        if let Some(&row) = rows.get(index) {
            let [high, low] = all.halves();
            let time = side.records.time[row as usize].cast_unsigned();
            all = RecordCause::of([high, low, input, side.records.cause(row as usize), time]);
        }
    }
    all
}

/// Finds a stored record in the trace of its input.
fn locate(
    tracer: &Tracer,
    input: usize,
    join_input: &JoinInput,
    records: &StoredRecords,
    stored: usize,
    context: &OperatorContext,
) -> Option<RowId> {
    let (chunk, index) = records.began[stored].record();
    tracer.locate(TracePoint { chunk, node: context.node().inputs[input] }, index, |rows, row| {
        let record = RowRecord { rows, layout: context.input_layout(input), row, parts: &[] };
        let value = |source: &CellSource| match source {
            CellSource::Column(column) => record.column(*column),
            CellSource::Value(expr) => context.evaluator().eval(expr, &record),
            CellSource::Whole => record.record(),
            CellSource::Time => Value::Time(record.time()),
        };
        let mut cells = join_input.sources.iter().zip(&records.cells);
        record.time() == records.time[stored] && cells.all(|(source, cells)| value(source) == cells.get(stored))
    })
}

//! `changes` and `every`: a table as a stream.
//!
//! With `every`, a change belongs to the interval that contains its time, or to the latest interval that has started.
//! When the watermark reaches the end of an interval, the operator emits one net change per modified key, or all rows.

use crate::batch::result_rank::ResultRank;
use crate::batch::whole::Whole;
use crate::batch::{Chunk, EventTypes, Origin, Rows, phase};
use crate::clock::Progress;
use crate::column::Column;
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::table::RowChange;
use crate::table::packed::{Packed, compare_cells};
use crate::table::row_format::{RowFormat, key_column};
use rarog_columns::batch::RecordCause;
use rarog_columns::key_hash::hash_bytes;
use rarog_plan::plan::{Changes, ColumnSource, NodeId, Op, Plan, Table};
use rarog_plan::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Input that starts within this time of 1970 has offsets, which count from the initial rows.
const DAY_NS: u64 = 86_400_000_000_000;

/// For each key, the row before and after an interval.
type NetChanges = BTreeMap<Packed, [Option<Packed>; 2]>;

pub struct TableChanges {
    plan: Changes,
    table: Table,
    format: RowFormat,
    /// The open intervals, keyed by end time.
    intervals: BTreeMap<i64, NetChanges>,
    /// In snapshot mode, the rows as of the start of the open intervals.
    rows: BTreeMap<Packed, Packed>,
    /// Set until the first event of a backtest, if the time of the changes matters.
    initial_rows: Option<Vec<RowChange>>,
}

heap_size!(TableChanges { intervals, rows });

impl TableChanges {
    pub fn new(plan: &Changes, context: &OperatorContext) -> TableChanges {
        let Op::Table(table) = &context.plan().nodes[context.node().inputs[0] as usize].op else {
            unreachable!("changes are those of a table")
        };
        let format = RowFormat::of(table);
        let is_dated =
            context.clock_mode.is_replay() && !plan.snapshots && feeds_timed_operator(context.plan(), context.node);
        TableChanges {
            plan: plan.clone(),
            table: Table::clone(table),
            format,
            intervals: BTreeMap::new(),
            rows: BTreeMap::new(),
            initial_rows: if is_dated { Some(Vec::new()) } else { None },
        }
    }

    /// Buffers the changes of a chunk, and returns the net changes of the intervals that it closes.
    fn compacted(&mut self, every: i64, progress: &Progress, changes: &[RowChange]) -> Vec<RowChange> {
        for RowChange { pos, time, key, before, after, .. } in changes.iter().cloned() {
            let time = time.max(progress.before((pos >> phase::BITS) as usize));
            let end = time.saturating_add(every - time.rem_euclid(every));
            let end = self.intervals.last_key_value().map_or(end, |(latest, _)| end.max(*latest));
            self.intervals.entry(end).or_default().entry(key).or_insert([before, None])[1] = after;
        }
        let mut results = Vec::new();
        while let Some(over) =
            self.intervals.first_entry().filter(|first| i128::from(*first.key()) <= progress.reached())
        {
            let (time, mut net) = over.remove_entry();
            let pos = (progress.reaches(time) as u64) << phase::BITS | phase::FIRED;
            let first = results.len();
            net.retain(|_, [before, after]| before != after);
            if self.plan.snapshots && !net.is_empty() {
                for (key, [_, after]) in net {
                    set(&mut self.rows, key, after);
                }
                net = self.rows.iter().map(|(key, row)| (key.clone(), [None, Some(row.clone())])).collect();
            }
            results.extend(net.into_iter().map(|(key, [before, after])| RowChange {
                pos,
                time,
                key,
                before,
                after,
                is_first: false,
            }));
            results[first..].sort_unstable_by(|a, b| compare_cells(&a.key, &b.key));
        }
        results
    }

    /// Holds back the changes of a backtest's initial rows, and gives them the time of its first event.
    fn date_initial_rows(&mut self, chunk: &Chunk, progress: &Progress, changes: &mut Arc<Vec<RowChange>>) {
        let Some(initial) = &mut self.initial_rows else { return };
        let first = progress.first_time();
        if chunk.now.is_none() && chunk.loading && !progress.end {
            initial.extend(std::mem::take(changes).iter().cloned());
        } else if chunk.now.is_some() {
            self.initial_rows = None;
        } else if first.is_some() || progress.end {
            let time = first.filter(|time| time.unsigned_abs() > DAY_NS).unwrap_or(0);
            let dated = initial.drain(..).map(|change| RowChange { pos: phase::TIMER, time, ..change });
            *changes = Arc::new(dated.chain(changes.iter().cloned()).collect());
            self.initial_rows = None;
        }
    }

    /// At the end of a history, returns the rows that the following changes apply to, as insertions.
    fn rows_after_history(&self, chunk: &Chunk, progress: &Progress, context: &OperatorContext) -> Option<Rows> {
        // A snapshot does not build on earlier ones.
        if self.plan.snapshots || context.is_continued() {
            return None;
        }
        let time = progress.history_end?.time;
        let mut rows = context.table(0).read().rows_before(chunk.seq);
        rows.extend(self.intervals.values().rev().flatten().map(|(key, [before, _])| (key.clone(), before.clone())));
        let insertion = |(key, after)| RowChange { pos: phase::TIMER, time, key, before: None, after, is_first: true };
        let mut insertions: Vec<RowChange> = rows.into_iter().filter(|(_, row)| row.is_some()).map(insertion).collect();
        insertions.sort_unstable_by(|a, b| compare_cells(&a.key, &b.key));
        let mut rows = self.records(&insertions, context)?;
        for rank in rows.rank.iter_mut().flat_map(Arc::make_mut) {
            rank.origin = Origin::CurrentRow;
        }
        Some(rows)
    }

    fn records(&self, changes: &[RowChange], context: &OperatorContext) -> Option<Rows> {
        changes.first()?;
        let (after, before): (Vec<_>, Vec<_>) =
            changes.iter().map(|of| (of.after.as_deref(), of.before.as_deref())).unzip();
        let column = |source: &ColumnSource| {
            let of_keys = key_column(&self.table, source, changes.iter().map(|change| &change.key));
            of_keys
                .unwrap_or_else(|| self.format.column(source, if source.row() == Some(0) { &after } else { &before }))
        };
        let columns: Vec<Column> = self.plan.columns.sources.iter().map(column).collect();
        let record = |row: usize, fields: &[u32]| {
            let field = |column: &u32| {
                (context.layout().columns[*column as usize].name.clone(), columns[*column as usize].get(row))
            };
            if self.plan.snapshots {
                field(&fields[0]).1
            } else {
                Value::Map(Arc::new(fields.iter().map(field).collect()))
            }
        };
        let whole = self.plan.columns.whole.as_ref();
        let whole =
            whole.map(|fields| Whole::Values(Arc::new((0..changes.len()).map(|row| record(row, fields)).collect())));
        let of_causes = changes.chunk_by(|a, b| a.pos == b.pos).flat_map(|of_cause| of_cause.iter().zip(0..));
        let rank = |(change, number): (&RowChange, u64)| {
            let rank = ResultRank::default().numbered(change.pos, number);
            if context.has_ids() { identified(rank, change, number) } else { rank }
        };
        let rank = of_causes.map(rank).collect();
        let (pos, time) = changes.iter().map(|change| (change.pos, change.time)).unzip();
        Some(Rows {
            whole,
            rank: Some(Arc::new(rank)),
            ..Rows::new(pos, time, EventTypes::One(context.stream()), columns)
        })
    }
}

/// A change is known by its rows too, because a table that is fetched again may differ.
fn identified(rank: ResultRank, change: &RowChange, number: u64) -> ResultRank {
    let [before, after] = [&change.before, &change.after].map(|row| row.as_deref().map_or(0, hash_bytes));
    let key = hash_bytes(&change.key);
    if phase::of(change.pos) == phase::DIRECT {
        rank.branch(number).branch(RecordCause::of([key, before, after]).short(0))
    } else {
        rank.caused_by(RecordCause::of([key, before, after, change.time.cast_unsigned()]))
    }
}

/// Returns whether the results of a node reach an operator that measures time between records.
fn feeds_timed_operator(plan: &Plan, node: NodeId) -> bool {
    let mut is_fed = vec![false; plan.nodes.len()];
    is_fed[node as usize] = true;
    for (id, reader) in plan.nodes.iter().enumerate().skip(node as usize + 1) {
        is_fed[id] = reader.inputs.iter().any(|input| is_fed[*input as usize]);
        if is_fed[id] && (reader.op.has_late_records() || matches!(reader.op, Op::Alarm(_))) {
            return true;
        }
    }
    false
}

fn set(rows: &mut BTreeMap<Packed, Packed>, key: Packed, row: Option<Packed>) {
    match row {
        Some(row) => rows.insert(key, row),
        None => rows.remove(&key),
    };
}

impl Operator for TableChanges {
    fn begin(&mut self, context: &OperatorContext) {
        if self.initial_rows.is_some() {
            let table = context.table(0);
            let table = table.read();
            self.initial_rows = if table.has_watermark() { None } else { Some(table.insertions()) };
        }
        if self.plan.snapshots {
            for of in context.table(0).read().insertions() {
                set(&mut self.rows, of.key, of.after);
            }
            for (key, [before, _]) in self.intervals.values().rev().flatten() {
                set(&mut self.rows, key.clone(), before.clone());
            }
        }
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        _: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let current = self.rows_after_history(chunk, progress, context);
        let mut changes = context.table(0).write().pass(chunk.seq);
        if chunk.restores {
            let rows = changes.iter().filter(|_| self.plan.snapshots).cloned();
            for change in rows {
                set(&mut self.rows, change.key, change.after);
            }
            return None;
        }
        self.date_initial_rows(chunk, progress, &mut changes);
        let compacted = self.plan.every.map(|every| self.compacted(every, progress, &changes));
        let changes = self.records(compacted.as_deref().unwrap_or(&changes), context);
        Rows::concat(current.into_iter().chain(changes).collect())
    }

    fn has_state(&self) -> bool {
        self.plan.every.is_some()
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&self.format);
        for (end, net) in &self.intervals {
            for (key, rows) in net {
                into.keyed(0, &(end, key, rows));
            }
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        let format = from.common()?;
        let fields = self.format.stored_fields(from);
        from.each(|(end, key, rows): (i64, Packed, [Option<Packed>; 2])| {
            let rows = rows.map(|row| row.map(|row| self.format.converted(&format, &fields, row)));
            self.intervals.entry(end).or_default().insert(key, rows);
            Ok(())
        })
    }

    fn open(&self) -> u64 {
        self.intervals.len() as u64
    }
}

//! `table`: turns records into upserts and deletes, expires rows and compacts old versions.
//!
//! Readers get changes directly from the table. The operator's output rows carry values only while they are observed.

pub(super) mod changes;
pub(super) mod view;
mod warnings;

use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::clock::{LookupProgress, Progress};
use crate::column::Column;
use crate::interface::{Operator, OperatorContext};
use crate::kernel::Kernel;
use crate::observe::gauge::StateFootprint;
use crate::state::heap_size::HeapSize;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::state::time::FOREVER;
use crate::table::packed::{CellForm, NULL, PackedRows, cells};
use crate::table::row_definition::RowDefinition;
use crate::table::row_format::key_column;
use crate::table::writer::{TableWriter, WaitedRows};
use crate::table::{RowChange, SharedTable, TIMELESS, TableRows};
use rarog_plan::plan::{self, ColumnSource, Expr, TableCommand};
use rarog_plan::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use warnings::TableWarnings;

pub struct Table {
    rows: SharedTable,
    definition: RowDefinition,
    /// The names of the parts of the key, unless they may be null.
    required: Vec<Arc<str>>,
    /// The target table, the command, and whether a record is a deletion.
    meaning: [Kernel; 3],
    condition: Option<Kernel>,
    clears: Option<Kernel>,
    /// The indices and names of the fields without a declared type.
    undeclared: Vec<(usize, Arc<str>)>,
    /// Whether its records can be ahead of the wall clock.
    has_future_rows: bool,
    /// The `out_of_order` of its watermark.
    tolerance: Option<i64>,
    warnings: TableWarnings,
    refresh: Option<OpenRefresh>,
}

impl HeapSize for Table {
    fn heap_bytes(&self) -> usize {
        self.rows.read().heap_bytes()
    }
}

/// A refresh in progress.
#[derive(Default, Serialize, Deserialize)]
struct OpenRefresh {
    /// Whether any record had a key, or `None` without records. If none had, the content is not what was expected.
    has_keys: Option<bool>,
}

/// The table updates in a chunk.
struct Updates {
    records: Rows,
    keys: PackedRows,
    rows: PackedRows,
    requests: Vec<RowRequest>,
}

/// The update requested by one record.
struct RowRequest {
    record: usize,
    command: Option<TableCommand>,
    /// Whether `.delete_when` matched.
    deletes: bool,
    has_key: bool,
    /// Whether a `.where` before the key rejected the record.
    is_ignored: bool,
    /// Whether the record belongs to the open refresh, if there is one.
    is_fetched: bool,
}

impl Table {
    pub fn new(table: &plan::Table, context: &OperatorContext) -> Table {
        let plan = context.plan();
        let null = Expr::Const(Value::Null);
        let kernel = |expr: &Expr| context.kernel(expr, context.input_layout(0));
        let undeclared = table.fields.iter().enumerate().filter(|(_, field)| field.ty == Type::Any && !table.is_view);
        let mut inputs = plan.streams[context.node().stream as usize].clock.iter().filter_map(|term| term.input);
        Table {
            rows: Arc::new(TableRows::new(plan, context.node, table).into()),
            definition: RowDefinition::new(table, kernel),
            required: table.key.iter().filter(|_| !table.is_view).map(|part| part.name.clone()).collect(),
            meaning: [&table.addressee, &table.command, &table.deletes]
                .map(|expr| kernel(expr.as_ref().unwrap_or(&null))),
            condition: table.condition.as_ref().map(kernel),
            clears: table.clears.as_ref().map(kernel),
            undeclared: undeclared.map(|(index, field)| (index, field.name.clone())).collect(),
            has_future_rows: inputs.any(|input| plan.is_time_only_a_version(input)),
            tolerance: plan.streams[context.node().stream as usize].clock.iter().map(|term| term.delay).max(),
            warnings: TableWarnings::default(),
            refresh: None,
        }
    }

    fn waited_rows(chunk: &Chunk, lookups: &LookupProgress) -> Option<WaitedRows> {
        let arrival = chunk.waited_arrival()?;
        // While tables load, lookups still hold the events that preceded these rows.
        let held = if chunk.loading { lookups.highest_elsewhere } else { None };
        Some(WaitedRows { arrival, valid_from: held.map_or(TIMELESS, |time| time.saturating_add(1)) })
    }

    fn updates(&mut self, chunk: &Chunk, records: Rows, context: &OperatorContext) -> Updates {
        let eval = |kernel: &mut Kernel| context.eval(kernel, chunk, &records);
        let (keys, fields) = self.definition.eval(records.len(), eval);
        if let (Some(others), true) = (fields.last(), self.definition.has_others() && !self.required.is_empty()) {
            self.warnings.check_member_digits(others, context);
        }
        for (index, name) in &self.undeclared {
            self.warnings.check_digits(name, &fields[*index], context);
        }
        let [addressees, names, deletes] = self.meaning.each_mut().map(eval);
        let [counts, clears] = [&mut self.condition, &mut self.clears].map(|kernel| kernel.as_mut().map(eval));
        let table = context.stream();
        let mut requests = Vec::with_capacity(records.len());
        for record in 0..records.len() {
            let is_fetched = match addressees.get(record) {
                Value::Str(name) if name == table => true,
                Value::Str(name) if !name.is_empty() => continue,
                _ => self.required.is_empty(),
            };
            let command = if let Value::Str(name) = names.get(record) { TableCommand::named(&name) } else { None };
            let missing = self.required.iter().zip(cells(keys.get(record))).find(|(_, cell)| *cell == NULL);
            let is_ignored =
                command.is_none() && counts.as_ref().is_some_and(|counts| counts.get(record) != Value::Bool(true));
            let is_clear = !is_ignored && clears.as_ref().is_some_and(|clears| clears.get(record) == Value::Bool(true));
            let command = command.or(is_clear.then_some(TableCommand::Clear));
            let detail = missing.filter(|_| !is_ignored).and_then(|(part, _)| match command {
                Some(TableCommand::Begin | TableCommand::End | TableCommand::Merge | TableCommand::Clear) => None,
                Some(TableCommand::Delete) => Some(format!(
                    "an empty message deletes a row only if its topic contains the key: topic: \"…/{{{part}}}\""
                )),
                Some(TableCommand::Update) | None => {
                    Some(format!("{part} is missing, and it is the key of table {table}"))
                }
            });
            if let Some(detail) = detail {
                context.dead("no_key", detail, chunk, &records, context.input_layout(0), record)
            }
            requests.push(RowRequest {
                record,
                command,
                deletes: deletes.get(record) == Value::Bool(true),
                has_key: missing.is_none(),
                is_ignored,
                is_fetched,
            });
        }
        Updates { keys, rows: PackedRows::of(&fields, records.len(), CellForm::Exact), records, requests }
    }
}

impl Updates {
    fn write(
        &self,
        writer: &mut TableWriter<'_>,
        refresh: &mut Option<OpenRefresh>,
        warnings: &mut TableWarnings,
        clocks: &mut TableClocks<'_>,
        context: &OperatorContext,
    ) {
        for &RowRequest { record, command, deletes, has_key, is_ignored, is_fetched } in &self.requests {
            let pos = self.records.pos[record];
            let time = self.records.time[record];
            // The advance that has fired a result must not expire it, or its predecessor, before its time.
            let limit = if phase::of(pos) == phase::FIRED { time } else { FOREVER };
            clocks.advance(writer, (pos >> phase::BITS) as usize, limit);
            let key = self.keys.get(record);
            let row = self.rows.get(record);
            if let Some(OpenRefresh { has_keys }) = refresh.as_mut().filter(|_| is_fetched && command.is_none()) {
                *has_keys.get_or_insert(false) |= has_key;
            }
            if let Some(deadline) = clocks.missed_deadline(time) {
                let is_change = match command {
                    _ if is_fetched && refresh.is_some() => false,
                    Some(TableCommand::Begin | TableCommand::End | TableCommand::Merge) => false,
                    Some(TableCommand::Clear) => writer.has_rows_at(time),
                    _ if !has_key || is_ignored => false,
                    Some(TableCommand::Update) => !writer.repeats(key, time, Some(row)),
                    Some(TableCommand::Delete) => !writer.repeats(key, time, None),
                    None => !writer.repeats(key, time, (!deletes).then_some(row)),
                };
                if is_change {
                    warnings.missed_lookups(time, deadline, context);
                }
            }
            match (command, refresh.as_mut().filter(|_| is_fetched)) {
                (Some(TableCommand::Begin), _) => {
                    writer.drop_staged();
                    *refresh = Some(OpenRefresh::default());
                }
                (Some(end @ (TableCommand::End | TableCommand::Merge)), _) => match refresh.take() {
                    Some(OpenRefresh { has_keys: Some(false) }) => {
                        let text = format!(
                            "table {}: none of the fetched records has the table's key; no row is removed",
                            context.stream()
                        );
                        context.shared.host.log("warn", text);
                    }
                    Some(_) => writer.refresh(end == TableCommand::End, pos, time),
                    None => {}
                },
                (Some(TableCommand::Clear), Some(refresh)) => {
                    writer.drop_staged();
                    refresh.has_keys = Some(true);
                }
                (Some(TableCommand::Clear), None) => {
                    if let Some(reason) = writer.clear(pos, time) {
                        warnings.superseded(reason, time, context);
                    }
                }
                _ if !has_key || is_ignored => {}
                (Some(TableCommand::Update), _) => writer.update(pos, key, time, row),
                (Some(TableCommand::Delete), _) => writer.replace(pos, key, time, None),
                (None, Some(_)) => writer.stage(key, time, (!deletes).then_some(row)),
                (None, None) => {
                    if let Some(reason) = writer.put(pos, key, time, (!deletes).then_some(row)) {
                        warnings.superseded(reason, time, context);
                    }
                }
            }
        }
    }
}

/// Returns the `key`, `before` and `after` columns of changes.
fn change_columns(table: &TableRows, changes: &[RowChange]) -> Vec<Column> {
    let (before, after): (Vec<_>, Vec<_>) =
        changes.iter().map(|of| (of.before.as_deref(), of.after.as_deref())).unzip();
    let key = key_column(&table.table, &ColumnSource::Key, changes.iter().map(|change| &change.key));
    key.into_iter().chain([before, after].map(|rows| table.format.column(&ColumnSource::Row(0), &rows))).collect()
}

/// The watermarks over the records of a chunk.
struct TableClocks<'c> {
    own: &'c Progress<'c>,
    of_lookups: &'c Progress<'c>,
    deadlines: &'c [Progress<'c>],
    /// The table's watermark after the chunk. The end of the input expires nothing.
    last: i64,
    /// The current record index.
    record: usize,
}

impl TableClocks<'_> {
    /// Returns the watermark of a lookup that has stopped waiting for rows of this time.
    fn missed_deadline(&self, time: i64) -> Option<i64> {
        let deadline = self.deadlines.iter().map(|deadline| deadline.before(self.record)).max()?;
        (TIMELESS < time && time < deadline).then_some(deadline)
    }

    /// Returns the next record at which an expiry or compaction is due.
    fn due(&self, rows: &TableRows) -> Option<usize> {
        let expiry = rows.next_expiry().filter(|time| *time <= self.last).map(|time| self.own.reaches(time));
        let compaction = rows.next_compaction().map(|time| {
            if time <= self.of_lookups.before(self.record) { self.record } else { self.of_lookups.reaches(time) + 1 }
        });
        expiry.into_iter().chain(compaction).min().filter(|record| *record <= self.own.records())
    }

    /// Advances time to record `to`, where the record count means the end of the chunk. At that record, rows expire
    /// only up to `limit`.
    fn advance(&mut self, writer: &mut TableWriter<'_>, to: usize, limit: i64) {
        loop {
            self.record = self.due(writer.rows()).map_or(to, |due| due.max(self.record).min(to));
            let watermark_after =
                if self.record < self.own.records() { self.own.before(self.record + 1) } else { self.last };
            writer.expire(self.record, if self.record == to { watermark_after.min(limit) } else { watermark_after });
            writer.compact(self.record, self.of_lookups.before(self.record));
            if self.record == to {
                return;
            }
        }
    }
}

impl Operator for Table {
    fn begin(&mut self, context: &OperatorContext) {
        context.shared.env.tables.add(context.node, self.rows.clone());
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        self.warnings.check_load(chunk, context);
        let updates = ports.pop().flatten().map(|records| self.updates(chunk, records, context));
        let lookups = progress.lookups.as_deref().expect("a table is told the time of its lookups");
        let records = progress.records();
        let tolerance = if chunk.now.is_some() && !chunk.loading { self.tolerance } else { None };
        let last = match tolerance {
            _ if !progress.end => progress.last(),
            // A source that has ended since the previous chunk may have held the watermark back.
            Some(delay) => progress.before(records).max(progress.highest.saturating_sub(delay)),
            None => progress.before(records),
        };
        let deadlines = if chunk.loading { &[][..] } else { &lookups.waiting };
        let mut clocks = TableClocks { own: progress, of_lookups: &lookups.slowest, deadlines, last, record: 0 };
        let waited = Table::waited_rows(chunk, lookups);
        let mut rows = self.rows.write();
        context.shared.env.tables.export(context.node, chunk.seq, &rows);
        rows.set_gaps(progress.gaps);
        if updates.is_none() && clocks.due(&rows).is_none() {
            rows.skip(last);
            return None;
        }
        let changes = rows.write(chunk.seq, |writer| {
            if chunk.loading && !chunk.end {
                writer.note_loading();
            }
            writer.note_backlog(waited);
            writer.note_tolerance(tolerance.filter(|_| !chunk.end));
            writer.note_wall_clock(chunk.now.filter(|_| self.has_future_rows));
            if let Some(updates) = &updates {
                updates.write(writer, &mut self.refresh, &mut self.warnings, &mut clocks, context);
            }
            clocks.advance(writer, records, FOREVER);
        });
        let (pos, time) = changes.iter().map(|change| (change.pos, change.time)).unzip();
        let columns = if context.shared.env.gauges.is_watched() {
            change_columns(&rows, &changes)
        } else {
            vec![Column::Null(changes.len()); context.layout().columns.len()]
        };
        (!changes.is_empty()).then(|| Rows::new(pos, time, EventTypes::One(context.stream()), columns))
    }

    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        // A live run begins with a new refresh.
        let refresh = self.refresh.as_ref().filter(|_| context.clock_mode.is_replay() || into.is_for_replay);
        into.common(&refresh);
        self.rows.write().save(into, refresh.is_some());
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        let (refresh, table) = from.common()?;
        self.refresh = refresh;
        self.rows.write().restore(table, from)
    }

    fn takes_changes(&self) -> bool {
        true
    }
}

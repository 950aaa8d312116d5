//! `table`: records become upserts and deletes, and time lets rows expire and versions be forgotten.
//!
//! Its rows have no columns, and tell no more than how much has changed: readers take changes out of the table.

use super::{Operator, OperatorContext};
use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::clock::{Progress, Watermark};
use crate::column::{Column, from_values};
use crate::kernel::Kernel;
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::table::packed::{CellForm, NULL, PackedRows, cells};
use crate::table::writer::{Refresh, TableWriter};
use crate::table::{SharedTable, TableRows};
use rarog_lang::plan::{self, CHANGE_MEMBER, Expr, Op, TABLE_MEMBER, TableCommand};
use rarog_lang::value::Value;
use std::sync::Arc;

/// The operator.
pub struct Table {
    rows: SharedTable,
    key: Vec<Kernel>,
    /// The names of the parts of the key, unless they may be null.
    required: Vec<Arc<str>>,
    fields: Vec<Kernel>,
    others: Option<Kernel>,
    /// Addressee, command, and whether a record deletes.
    meaning: [Kernel; 3],
    refresh: Option<Refresh>,
    /// By which rows expire.
    watermark: Watermark,
    /// The lowest of that and those of its lookups.
    of_lookups: Watermark,
}

/// What the records of a chunk ask for.
struct Updates {
    records: Rows,
    keys: PackedRows,
    rows: PackedRows,
    /// The records that count; without a command they are upserts.
    commands: Vec<(usize, Option<TableCommand>)>,
}

impl Table {
    /// Without rows.
    pub fn new(table: &plan::Table, context: &OperatorContext) -> Table {
        let (plan, null) = (context.plan(), Expr::Const(Value::Null));
        let kernel = |expr: &Expr| context.kernel(expr, context.input_layout(0));
        let lookups =
            plan.nodes.iter().filter(|node| matches!(node.op, Op::Lookup(_)) && node.inputs[1] == context.node);
        let clocks: Vec<_> =
            lookups.chain([context.node()]).flat_map(|node| plan.streams[node.stream as usize].clock.clone()).collect();
        Table {
            rows: Arc::new(TableRows::new(plan, context.node, table).into()),
            key: table.key.iter().map(|part| kernel(&part.value)).collect(),
            required: table.key.iter().filter(|_| !table.is_view).map(|part| part.name.clone()).collect(),
            fields: table.fields.iter().map(|field| kernel(&field.value)).collect(),
            others: table.others.as_ref().map(kernel),
            meaning: [&table.addressee, &table.command, &table.deletes]
                .map(|expr| kernel(expr.as_ref().unwrap_or(&null))),
            refresh: None,
            watermark: context.watermark(),
            of_lookups: context.watermark_of(&clocks),
        }
    }

    fn updates(&mut self, chunk: &Chunk, records: Rows, context: &OperatorContext) -> Updates {
        let eval = |kernel: &mut Kernel| context.eval(kernel, chunk, &records);
        let keys = PackedRows::of(&self.key.iter_mut().map(eval).collect::<Vec<_>>(), records.len(), CellForm::Key);
        let others = self.others.as_mut().map(|others| only_fields(&eval(others)));
        let fields: Vec<Column> = self.fields.iter_mut().map(eval).chain(others).collect();
        let [addressees, names, deletes] = self.meaning.each_mut().map(eval);
        let (table, mut commands) = (context.stream(), Vec::with_capacity(records.len()));
        for row in 0..records.len() {
            if matches!(addressees.get(row), Value::Str(name) if !name.is_empty() && name != table) {
                continue;
            }
            let command = if let Value::Str(name) = names.get(row) { TableCommand::named(&name) } else { None };
            let is_empty = command == Some(TableCommand::Delete);
            let missing = self.required.iter().zip(cells(keys.get(row))).find(|(_, cell)| *cell == NULL);
            match missing.filter(|_| command.is_none() || is_empty) {
                None => commands
                    .push((row, command.or((deletes.get(row) == Value::Bool(true)).then_some(TableCommand::Delete)))),
                Some((part, _)) => {
                    let detail = match is_empty {
                        true => format!(
                            "an empty message removes a row if its topic gives the key: topic: \"…/{{{part}}}\""
                        ),
                        false => format!("{part} is missing, and it is the key of table {table}"),
                    };
                    context.dead(("no_key", detail), chunk, (&records, context.input_layout(0)), row);
                }
            }
        }
        Updates { keys, rows: PackedRows::of(&fields, records.len(), CellForm::Exact), records, commands }
    }
}

/// Records without nulls, and without what they say to tables.
fn only_fields(records: &Column) -> Column {
    let fields = |mut record: Value| {
        let is_field =
            |name: &str, value: &Value| *value != Value::Null && name != TABLE_MEMBER && name != CHANGE_MEMBER;
        if let Value::Map(members) = &mut record
            && !members.iter().all(|(name, value)| is_field(name, value))
        {
            Arc::make_mut(members).retain(|name, value| is_field(name, value));
        }
        record
    };
    from_values((0..records.len()).map(|row| fields(records.get(row))).collect())
}

impl Updates {
    fn write(&self, writer: &mut TableWriter<'_>, refresh: &mut Option<Refresh>, clocks: &mut TableClocks<'_>) {
        for &(row, command) in &self.commands {
            let (pos, time) = (self.records.pos[row], self.records.time[row]);
            clocks.advance(writer, (pos >> phase::BITS) as usize);
            let (key, content) = (self.keys.get(row), command.is_none().then(|| self.rows.get(row)));
            match (command, refresh.as_mut()) {
                (Some(TableCommand::Begin), _) => *refresh = Some(Refresh::default()),
                (Some(TableCommand::End), _) => {
                    refresh.take().into_iter().for_each(|all| writer.end_refresh(all, pos, time))
                }
                (_, Some(refresh)) => writer.refresh(refresh, pos, key, time, content),
                (_, None) => writer.put(pos, key, time, content),
            }
        }
    }
}

/// Both watermarks over the records of a chunk.
struct TableClocks<'c> {
    own: Progress<'c>,
    of_lookups: Progress<'c>,
    /// The own one behind the chunk. The end of the input lets nothing expire.
    last: i64,
    /// The record at which the table stands.
    record: usize,
}

impl TableClocks<'_> {
    /// The next record at which time does something to the table.
    fn due(&self, rows: &TableRows) -> Option<usize> {
        let expiry = rows.next_expiry().filter(|time| *time <= self.last).map(|time| self.own.reaches(time));
        let compaction = rows.next_compaction().map(|time| match time <= self.of_lookups.before(self.record) {
            true => self.record,
            false => self.of_lookups.reaches(time) + 1,
        });
        expiry.into_iter().chain(compaction).min().filter(|record| *record <= self.own.records())
    }

    /// Lets time pass up to a record; the number of records stands for the end of the chunk.
    fn advance(&mut self, writer: &mut TableWriter<'_>, to: usize) {
        loop {
            self.record = self.due(writer.rows()).map_or(to, |due| due.max(self.record).min(to));
            let behind = if self.record < self.own.records() { self.own.before(self.record + 1) } else { self.last };
            writer.expire(self.record, behind);
            writer.compact(self.record, self.of_lookups.before(self.record));
            if self.record == to {
                return;
            }
        }
    }
}

impl Operator for Table {
    fn begin(&mut self, context: &OperatorContext) {
        context.shared.counters.tables.add(context.node, self.rows.clone());
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let updates = ports.pop().flatten().map(|records| self.updates(chunk, records, context));
        let own = self.watermark.over(chunk);
        let (records, last) = (own.records(), if chunk.end { own.before(own.records()) } else { own.last() });
        let mut clocks = TableClocks { own, of_lookups: self.of_lookups.over(chunk), last, record: 0 };
        self.watermark.pass(chunk);
        self.of_lookups.pass(chunk);
        let mut rows = self.rows.write();
        context.shared.counters.tables.export(context.node, chunk.seq, &rows);
        if updates.is_none() && clocks.due(&rows).is_none() {
            rows.skip(last);
            return None;
        }
        let changes = rows.write(chunk.seq, |writer| {
            updates.iter().for_each(|updates| updates.write(writer, &mut self.refresh, &mut clocks));
            clocks.advance(writer, records);
        });
        let (pos, time) = changes.iter().map(|change| (change.pos, change.time)).unzip();
        (!changes.is_empty()).then(|| Rows::new(pos, time, EventTypes::One(context.stream()), Vec::new()))
    }

    fn state_version(&self) -> Option<u32> {
        Some(1)
    }

    // A refresh that is under way begins anew with the run.
    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&(self.watermark.saved(), self.of_lookups.saved()));
        self.rows.write().save(into);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        let (watermark, of_lookups, table) = from.common()?;
        self.watermark.restore(watermark);
        self.of_lookups.restore(of_lookups);
        self.rows.write().restore(table, from)
    }

    fn takes_changes(&self) -> bool {
        true
    }
}

//! Explains which row a lookup found, or why it found none.
//!
//! A row of a table is represented by the input record that has stored it.

use super::condition::failure;
use super::reader::{KeyedRow, TraceReader, is_same_key, key_text, time_text};
use rarog_dataflow::observe::trace::RowId;
use rarog_dataflow::table::TIMELESS;
use rarog_lang::describe::{ExprNames, duration};
use rarog_lang::eval::interpreter::RecordAccess;
use rarog_lang::eval::order::same_key;
use rarog_lang::explanation::{StepOutcome, StoryStep};
use rarog_lang::plan::{ColumnSource, Expr, Lookup, NodeId, Op, Table, TableCommand};
use rarog_lang::value::Value;

/// A lookup and its table.
struct TableLookup<'t> {
    node: NodeId,
    lookup: &'t Lookup,
    table: &'t Table,
    /// The node whose rows the table stores.
    source: NodeId,
    name: &'t str,
}

impl TableLookup<'_> {
    fn field(&self, name: &str) -> Expr {
        let mut known = self.table.key.iter().chain(&self.table.fields).chain(&self.table.read_others);
        let other =
            || Expr::Member(Box::new(self.table.others.clone().unwrap_or(Expr::Const(Value::Null))), name.into());
        known.find(|field| *field.name == *name).map_or_else(other, |field| field.value.clone())
    }

    fn key(&self) -> Vec<Expr> {
        match &self.lookup.search {
            Some(fields) => fields.iter().map(|name| self.field(name)).collect(),
            None => self.table.key.iter().map(|part| part.value.clone()).collect(),
        }
    }
}

impl<'t> TraceReader<'t> {
    fn lookup(&self, node: NodeId) -> Option<TableLookup<'t>> {
        let Op::Lookup(lookup) = &self.node(node).op else { return None };
        let of_table = self.node(self.node(node).inputs[1]);
        let Op::Table(table) = &of_table.op else { return None };
        Some(TableLookup {
            node,
            lookup,
            table,
            source: of_table.inputs[0],
            name: &self.plan.streams[of_table.stream as usize].name,
        })
    }

    fn deletes(&self, table: &Table, id: RowId) -> bool {
        let command = table.command.as_ref().map(|command| self.eval(command, id));
        command == Some(Value::Str(TableCommand::Delete.name().into()))
            || table.deletes.as_ref().is_some_and(|of| self.holds(of, id))
    }

    /// Returns the records with a similar key that the table has accepted.
    fn versions(&self, of: &TableLookup, key: &[Value]) -> Vec<KeyedRow> {
        let is_accepted =
            |row: &&KeyedRow| of.table.condition.as_ref().is_none_or(|condition| self.holds(condition, row.id));
        self.with_similar_key(of.source, &of.key(), key).iter().filter(is_accepted).cloned().collect()
    }

    /// Selects the version that is valid at a time, among those that have arrived by `place`.
    fn current<'v>(
        versions: impl Iterator<Item = &'v KeyedRow> + Clone,
        time: i64,
        place: (u64, u64),
    ) -> Option<&'v KeyedRow> {
        let arrived = versions.filter(|row| row.place <= place);
        arrived
            .clone()
            .filter(|row| row.time <= time)
            .max_by_key(|row| row.time)
            .or_else(|| arrived.min_by_key(|row| row.time))
    }

    /// Returns the table's name and the record that stored the row in a lookup's result. The record is `None` if it
    /// predates the trace.
    pub fn looked_up(&self, result: RowId, input: Option<RowId>) -> Option<(&'t str, Option<RowId>)> {
        let of = self.lookup(result.node)?;
        let record = self.record(result);
        let read = (0..).zip(&of.lookup.columns.sources).filter_map(|(column, source)| match source {
            ColumnSource::Field(_, name) => Some((of.field(name), record.column(column))),
            _ => None,
        });
        let read: Vec<(Expr, Value)> = read.collect();
        let key = input.map(|input| self.values(&of.lookup.key, input));
        let versions = key.as_ref().map_or_else(Vec::new, |key| self.versions(&of, key));
        let fits = |row: &&KeyedRow| {
            key.as_ref().is_some_and(|key| is_same_key(&row.key, key))
                && (self.deletes(of.table, row.id)
                    || read.iter().all(|(field, value)| same_key(&self.eval(field, row.id), value)))
        };
        let found = Self::current(versions.iter().filter(fits), record.time(), self.place(result));
        let is_missing = of.lookup.outer && found.is_none() && read.iter().all(|(_, value)| *value == Value::Null);
        (!is_missing).then_some((of.name, found.map(|row| row.id)))
    }

    fn has_untraced_rows(&self) -> bool {
        self.is_live || self.found.has_earlier_input
    }

    /// Returns whether the trace allows that a lookup forwarded the record.
    pub fn can_find_row(&self, node: NodeId, id: RowId) -> bool {
        let Some(of) = self.lookup(node).filter(|of| !of.lookup.outer && !self.has_untraced_rows()) else {
            return true;
        };
        let key = self.values(&of.lookup.key, id);
        self.versions(&of, &key).iter().any(|row| is_same_key(&row.key, &key))
    }

    /// Explains why a lookup did not forward a record.
    pub fn missing_row(&self, node: NodeId, id: RowId) -> Option<StoryStep> {
        let of = self.lookup(node)?;
        let key = self.values(&of.lookup.key, id);
        let time = self.time(id);
        let versions = self.versions(&of, &key);
        let same = versions.iter().filter(|row| is_same_key(&row.key, &key));
        let no_row =
            format!("{} has no row for {}", of.name, if key.is_empty() { "it".into() } else { key_text(&key) });
        let step = |outcome, detail: String| Some(self.step(node, outcome, detail));
        let Some(row) = Self::current(same.clone(), time, self.place(id)) else {
            return match (same.into_iter().next(), versions.first()) {
                _ if key.contains(&Value::Null) => {
                    step(StepOutcome::NoRow, format!("{no_row}: a null key equals nothing"))
                }
                (Some(later), _) => {
                    step(StepOutcome::NoRow, format!("{no_row} yet; {} adds it later", self.label(Some(later.id))))
                }
                (None, Some(similar)) => {
                    step(StepOutcome::OtherKey, format!("{no_row}, but one for {}", key_text(&similar.key)))
                }
                (None, None) if self.has_untraced_rows() && of.lookup.residual.is_some() => {
                    step(StepOutcome::NoRow, format!("{no_row} that satisfies the condition"))
                }
                (None, None) => step(StepOutcome::NoRow, format!("{no_row}; outer: true would keep the record")),
            };
        };
        let expiry = of
            .table
            .ttl
            .map(|ttl| row.time.saturating_add(ttl))
            .filter(|expiry| row.time != TIMELESS && *expiry <= time);
        if self.deletes(of.table, row.id) {
            step(StepOutcome::NoRow, format!("{no_row}: {} has deleted it", self.label(Some(row.id))))
        } else if let Some(expiry) = expiry {
            step(
                StepOutcome::NoRow,
                format!("{no_row}: it expired {} earlier, at {}", duration(time - expiry), time_text(expiry)),
            )
        } else if let Some(failed) = self.residual_failure(&of, id, row.id) {
            step(StepOutcome::Condition, failed)
        } else if row.time > time {
            step(StepOutcome::NoRow, format!("{no_row} before {}", time_text(row.time)))
        } else {
            step(StepOutcome::NoRow, format!("{no_row} any more, or the record still waits for the watermark"))
        }
    }

    fn residual_failure(&self, of: &TableLookup, id: RowId, row: RowId) -> Option<String> {
        let layout = Some(&self.plan.layouts[self.node(of.node).layout as usize]);
        let bound = |part: &Expr| {
            let Expr::Column(column) = part else { return None };
            Some(match &of.lookup.columns.sources[*column as usize] {
                ColumnSource::Input(column) => Expr::Column(*column),
                ColumnSource::Field(_, name) => Expr::Const(self.eval(&of.field(name), row)),
                _ => Expr::Const(self.record(row).record()),
            })
        };
        let names = ExprNames { plan: self.plan, layout, aggregate: None, parts: None };
        failure(of.lookup.residual.as_ref()?, &names, &|expr| self.eval(&expr.map(&bound), id))
    }

    /// Describes how a table handled a record.
    pub fn stored(&self, node: NodeId, table: &Table, id: RowId) -> StoryStep {
        let key: Vec<Value> = table.key.iter().map(|part| self.eval(&part.value, id)).collect();
        match table.condition.as_ref().and_then(|condition| self.failure(condition, id)) {
            Some(failed) => self.step(node, StepOutcome::Condition, failed),
            None if key.contains(&Value::Null) => self.step(node, StepOutcome::Dropped, "has no key"),
            None if self.deletes(table, id) => {
                self.step(node, StepOutcome::Taken, format!("deletes the row {}", key_text(&key)))
            }
            None => self.step(node, StepOutcome::Taken, format!("is stored as the row {}", key_text(&key))),
        }
    }

    /// Returns the records that the same input record has stored in the tables that a node reads.
    pub fn table_changes(&self, id: RowId) -> Vec<RowId> {
        let sources = self.node(id.node).inputs.iter().map(|table| self.node(*table).inputs[0]);
        sources.flat_map(|source| self.caused_with(id, source)).collect()
    }
}

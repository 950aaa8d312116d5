//! Records that a window holds and releases, for windows without a fused aggregate.

use crate::batch::result_rank::{ResultRank, number_ties};
use crate::batch::whole::Whole;
use crate::batch::{EventTypes, Released, Rows, phase};
use crate::column::{Column, from_values};
use crate::interface::OperatorContext;
use crate::operators::aggregate::accumulator::Rank;
use crate::state::heap_size::heap_size;
use crate::state::snapshot::SnapshotReader;
use rarog_plan::identity::StateEdit;
use rarog_plan::plan::{ColumnDef, Layout, Op};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The one value of the phase bits that is not a phase. In the rank of a held record it marks a window result, which is
/// ranked 1 ns before its timestamp.
const WINDOW_RESULT: u64 = (1 << phase::BITS) - 1;

const LARGE_WINDOW_RECORDS: usize = 32_768;

impl OperatorContext {
    /// Returns whether the node is a window with a key. Otherwise, two of its windows can have the same rank.
    pub fn has_keyed_window(&self) -> bool {
        matches!(&self.node().op, Op::Window { key, .. } if !key.is_empty())
    }
}

/// A record that a window holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WindowRecord {
    /// Its sort key within the window.
    pub rank: Rank,
    event: Arc<str>,
    pub values: Vec<Value>,
    whole: Option<Value>,
}

heap_size!(WindowRecord { values, whole });

impl WindowRecord {
    /// Row `row` of a batch.
    pub fn of(rows: &Rows, row: usize, rank: Rank) -> WindowRecord {
        WindowRecord {
            rank,
            event: rows.event.get(row).clone(),
            values: rows.columns.iter().map(|column| column.get(row)).collect(),
            whole: rows.whole.as_ref().map(|whole| whole.get(row)),
        }
    }

    pub fn of_values(event: Arc<str>, values: Vec<Value>) -> WindowRecord {
        WindowRecord { rank: Rank::default(), event, values, whole: None }
    }

    /// Replaces it with a row of the same layout, reusing its allocations.
    pub fn replace(&mut self, rows: &Rows, row: usize) {
        if !Arc::ptr_eq(&self.event, rows.event.get(row)) {
            self.event = rows.event.get(row).clone();
        }
        for (value, column) in self.values.iter_mut().zip(&rows.columns) {
            if !matches!((column, &*value), (Column::Str(texts), Value::Str(text)) if texts.get(row) == Some(text)) {
                *value = column.get(row);
            }
        }
        self.whole = rows.whole.as_ref().map(|whole| whole.get(row));
    }

    pub fn event(&self) -> &Arc<str> {
        &self.event
    }

    /// Changes the value of a column, also in the original record.
    pub fn set(&mut self, column: usize, value: Value, layout: &Layout) {
        if let (Some(Value::Map(whole)), ColumnDef { name, hidden: false, .. }) =
            (&mut self.whole, &layout.columns[column])
        {
            let whole = Arc::make_mut(whole);
            _ = if value == Value::Null { whole.shift_remove(name) } else { whole.insert(name.clone(), value.clone()) };
        }
        self.values[column] = value;
    }

    /// Returns the original record, or else a map of its visible columns.
    pub fn to_map(&self, layout: &Layout) -> Value {
        self.whole.clone().unwrap_or_else(|| {
            let fields = layout.columns.iter().zip(&self.values);
            let visible =
                fields.filter(|(column, value)| !column.hidden && (column.keep_null || **value != Value::Null));
            Value::Map(Arc::new(visible.map(|(column, value)| (column.name.clone(), value.clone())).collect()))
        })
    }

    /// Returns a copy with this time. If `layout` is given, it has a whole record.
    pub fn at(&self, time: i64, layout: Option<&Layout>) -> WindowRecord {
        let whole = layout.map(|layout| self.to_map(layout));
        WindowRecord { rank: (time, 0, 0), event: self.event.clone(), values: self.values.clone(), whole }
    }

    /// Holds a row of chunk `seq` that a time window places at `instant`.
    pub fn placed(rows: &Rows, row: usize, instant: i64, seq: u64) -> WindowRecord {
        let mark = if instant == rows.time[row] { 0 } else { WINDOW_RESULT };
        WindowRecord::of(rows, row, (instant, seq, rows.pos[row] | mark))
    }

    /// Returns the event time of a record that a window holds.
    fn time(&self) -> i64 {
        let (instant, _, pos) = self.rank;
        instant.saturating_add((pos & WINDOW_RESULT == WINDOW_RESULT).into())
    }

    /// Builds a batch from records, with these positions and the times from their ranks.
    pub fn rows(mut records: Vec<WindowRecord>, pos: Vec<u64>, columns: usize) -> Rows {
        let column =
            |place: usize| from_values(records.iter_mut().map(|of| std::mem::take(&mut of.values[place])).collect());
        let columns = (0..columns).map(column).collect();
        let whole: Option<Vec<Value>> = records.iter_mut().map(|of| of.whole.take()).collect();
        let time = records.iter().map(|of| of.rank.0).collect();
        let event = EventTypes::Each(Arc::new(records.into_iter().map(|of| of.event).collect()));
        Rows { whole: whole.map(|whole| Whole::Values(Arc::new(whole))), ..Rows::new(pos, time, event, columns) }
    }
}

/// The name and hidden flag of each column, saved with the stored records.
pub type WindowColumns = Vec<(Arc<str>, bool)>;

/// Returns the column descriptions for records of a layout.
pub fn held_columns(layout: &Layout) -> WindowColumns {
    layout.columns.iter().map(|column| (column.name.clone(), column.hidden)).collect()
}

/// Maps the columns of saved records to the current layout, because an edited program may read more or fewer fields.
pub struct ColumnAlignment(Vec<Option<usize>>);

impl ColumnAlignment {
    pub fn new(saved: &WindowColumns, layout: &Layout, from: &SnapshotReader<'_>) -> ColumnAlignment {
        ColumnAlignment::between(saved, &held_columns(layout), from.edit())
    }

    pub fn between(saved: &WindowColumns, wanted: &WindowColumns, edit: Option<&StateEdit>) -> ColumnAlignment {
        let place = |(name, is_hidden): &(Arc<str>, bool)| {
            let name = edit.map_or(Some(&**name), |edit| edit.stored_name(0, name))?;
            let named = saved.iter().enumerate().filter(|(_, column)| *column.0 == *name);
            named.min_by_key(|(_, column)| column.1 != *is_hidden).map(|(place, _)| place)
        };
        ColumnAlignment(wanted.iter().map(place).collect())
    }

    /// Converts a saved record to the current layout. Columns that were not saved are null.
    pub fn align(&self, held: WindowRecord) -> WindowRecord {
        let value = |place: &Option<usize>| place.and_then(|place| held.values.get(place).cloned()).unwrap_or_default();
        WindowRecord { values: self.0.iter().map(value).collect(), ..held }
    }
}

/// The latest released records, which have the same cause, window end and rank.
#[derive(Clone, Copy, Default)]
pub struct ReleasedTies {
    place: Option<(u64, i64, ResultRank)>,
    records: u64,
    /// Ties are numbered within a batch, so those that span several need their numbers beforehand.
    spans_batches: bool,
}

/// Collects released records.
pub struct ReleasedRows<'c> {
    context: &'c OperatorContext,
    names: Vec<Arc<str>>,
    /// Whether the records keep their own time instead of taking the window's.
    keep_time: bool,
    pos: Vec<u64>,
    time: Vec<i64>,
    event: Vec<Arc<str>>,
    columns: Vec<Vec<Value>>,
    whole: Vec<Value>,
    released: Vec<Released>,
    rank: Vec<ResultRank>,
    /// An operator that can release ties in several slices of a chunk carries this over.
    pub ties: ReleasedTies,
}

impl<'c> ReleasedRows<'c> {
    /// Creates a collector with the node's output layout.
    pub fn new(context: &'c OperatorContext) -> ReleasedRows<'c> {
        let names: Vec<Arc<str>> = context.layout().columns.iter().map(|column| column.name.clone()).collect();
        let columns = vec![Vec::new(); names.len()];
        ReleasedRows {
            context,
            names,
            keep_time: context.feeds_aggregate,
            columns,
            pos: vec![],
            time: vec![],
            event: vec![],
            whole: vec![],
            released: vec![],
            rank: vec![],
            ties: ReleasedTies::default(),
        }
    }

    pub fn len(&self) -> usize {
        self.pos.len()
    }

    /// [Emits](OperatorContext::emit) the rows if there are many.
    fn limit(&mut self) {
        let context = self.context;
        if context.should_emit(self.len()) {
            let next = ReleasedRows { ties: self.ties, ..ReleasedRows::new(context) };
            context.emit(std::mem::replace(self, next).rows());
        }
    }

    /// Releases the content of a window, in its order.
    pub fn push<'h>(
        &mut self,
        pos: u64,
        rank: ResultRank,
        released: Released,
        content: impl Iterator<Item = &'h WindowRecord>,
    ) {
        // Window instance numbers are local to a peer.
        let released = Released { instance: rank.fingerprint(released.instance), ..released };
        let is_large = content.size_hint().0 >= LARGE_WINDOW_RECORDS;
        let place = Some((pos, released.end, rank));
        if self.ties.place == place {
            self.ties.spans_batches |= is_large || self.pos.is_empty();
        } else {
            self.ties = ReleasedTies { place, records: 0, spans_batches: is_large };
        }
        for (index, held) in (0..).zip(content) {
            let rank = rank.branch(index);
            if is_large {
                self.limit();
            }
            self.pos.push(pos);
            self.time.push(if self.keep_time { held.time() } else { released.end });
            self.event.push(held.event.clone());
            self.released.push(released);
            self.rank.push(if self.ties.spans_batches { rank.numbered(pos, self.ties.records) } else { rank });
            self.ties.records += 1;
            self.whole.extend(held.whole.clone());
            for (index, column) in self.columns.iter_mut().enumerate() {
                column.push(match held.values.get(index) {
                    Some(value) => value.clone(),
                    None if &*self.names[index] == "window_start" => Value::Time(released.start),
                    None if &*self.names[index] == "window_end" => Value::Time(released.end),
                    None => Value::Null,
                });
            }
        }
        if self.context.has_keyed_window() {
            self.limit();
        }
    }

    /// The rows, if there are any.
    pub fn rows(mut self) -> Option<Rows> {
        if self.pos.is_empty() {
            return None;
        }
        let ends: Vec<i64> = self.released.iter().map(|window| window.end).collect();
        number_ties(&self.pos, &ends, &mut self.rank);
        let whole = (self.whole.len() == self.pos.len()).then(|| Whole::Values(Arc::new(self.whole)));
        Some(Rows {
            pos: Arc::new(self.pos),
            time: Arc::new(self.time),
            event: EventTypes::Each(Arc::new(self.event)),
            columns: self.columns.into_iter().map(from_values).collect::<Vec<Column>>(),
            whole,
            released: Some(Arc::new(self.released)),
            rank: Some(Arc::new(self.rank)),
            tags: None,
        })
    }
}

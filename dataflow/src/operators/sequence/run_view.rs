//! The evaluation context of sequence expressions: the candidate record and a run's captures.

use super::aggregate;
use super::buffer::{CaptureBuffer, CaptureChain};
use super::matches::MatchNames;
use super::predicate::SequenceInterpreter;
use crate::batch::Rows;
use crate::batch::whole::Whole;
use crate::state::key::partition_text;
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{Capture, Layout};
use rarog_plan::value::{Map, Value};
use std::cell::RefCell;
use std::sync::Arc;

/// A record of an input.
#[derive(Clone, Copy)]
pub struct EventRow<'e> {
    pub rows: &'e Rows,
    pub row: usize,
    /// The input's layout.
    pub layout: &'e Layout,
}

impl EventRow<'_> {
    /// The record as a map.
    pub fn record(&self) -> Value {
        match &self.rows.whole {
            Some(whole) => whole.get(self.row),
            None => Value::Map(Arc::new(Whole::fields(self.rows, self.layout, self.row))),
        }
    }
}

/// A run with a candidate record, or a match if there is no record.
#[derive(Clone, Copy)]
pub struct RunView<'t> {
    pub event: Option<EventRow<'t>>,
    /// The run's captures, by slot.
    pub slots: &'t [CaptureChain],
    /// The storage for captured records.
    pub buffer: &'t CaptureBuffer,
    pub key: &'t [Value],
    /// Time of the first captured record.
    pub start: i64,
    /// Time of the match.
    pub end: i64,
    /// Evaluates arguments of aggregates.
    pub inner: &'t RefCell<SequenceInterpreter>,
    /// The result fields of a forecast.
    pub results: &'t [Value],
}

impl<'t> RunView<'t> {
    /// A column of the last record of a slot.
    #[inline(always)]
    pub fn last(&self, slot: usize, column: usize) -> &'t Value {
        self.buffer.value(slot, self.slots[slot].last, column)
    }
}

impl RecordAccess for RunView<'_> {
    fn column(&self, column: u32) -> Value {
        self.event.map_or(Value::Null, |event| event.rows.columns[column as usize].get(event.row))
    }

    fn of(&self, slot: u32, column: u32) -> Value {
        self.last(slot as usize, column as usize).clone()
    }

    fn record(&self) -> Value {
        self.event.map_or(Value::Null, |event| event.record())
    }

    fn time(&self) -> i64 {
        self.event.map_or(self.end, |event| event.rows.time[event.row])
    }

    fn event_type(&self) -> Arc<str> {
        self.event.map_or_else(|| Arc::from(""), |event| event.rows.event.get(event.row).clone())
    }

    fn key(&self, key: u32) -> Value {
        self.key.get(key as usize).cloned().unwrap_or_default()
    }

    fn partition(&self) -> Value {
        partition_text(self.key)
    }

    fn aggregate(&self, result: u32) -> Value {
        self.results.get(result as usize).cloned().unwrap_or_default()
    }

    fn match_start(&self) -> i64 {
        self.start
    }

    fn captured(&self, slot: u32, capture: &Capture) -> Value {
        let slot = slot as usize;
        let chain @ CaptureChain { first, last } = self.slots[slot];
        match capture {
            Capture::Count => Value::Int(i64::from(self.buffer.count(slot, chain))),
            Capture::Last(column) | Capture::Previous(column) => self.last(slot, *column as usize).clone(),
            Capture::First(column) => self.buffer.value(slot, first, *column as usize).clone(),
            Capture::Time => self.buffer.time(slot, last).map_or(Value::Null, Value::Time),
            Capture::Record => self.buffer.whole(slot, last),
            Capture::Records => {
                let records = self.buffer.records(slot, chain);
                Value::Array(Arc::new(records.into_iter().map(|node| self.buffer.whole(slot, node)).collect()))
            }
            Capture::Aggregate(call) => aggregate::aggregate(call, slot, self),
            Capture::At(..) => Value::Null,
        }
    }

    fn captured_at(&self, slot: u32, column: u32, at: usize) -> Value {
        let slot = slot as usize;
        let chain = self.slots[slot];
        let Some(steps) = (self.buffer.count(slot, chain) as usize).checked_sub(at + 1) else { return Value::Null };
        let node = (0..steps).fold(chain.last, |node, _| self.buffer.previous(slot, node));
        self.buffer.value(slot, node, column as usize).clone()
    }
}

/// One of several captured records of a slot: [`rarog_plan::plan::Expr::Of`] of that slot reads it.
pub struct OneOf<'o> {
    pub run: &'o RunView<'o>,
    pub slot: usize,
    /// The record.
    pub node: u32,
}

impl RecordAccess for OneOf<'_> {
    fn column(&self, column: u32) -> Value {
        self.run.column(column)
    }

    fn of(&self, slot: u32, column: u32) -> Value {
        if slot as usize == self.slot {
            self.run.buffer.value(self.slot, self.node, column as usize).clone()
        } else {
            self.run.of(slot, column)
        }
    }

    fn record(&self) -> Value {
        self.run.record()
    }

    fn time(&self) -> i64 {
        self.run.buffer.time(self.slot, self.node).unwrap_or_default()
    }

    fn event_type(&self) -> Arc<str> {
        self.run.event_type()
    }

    fn key(&self, key: u32) -> Value {
        self.run.key(key)
    }

    fn partition(&self) -> Value {
        self.run.partition()
    }

    fn match_start(&self) -> i64 {
        self.run.match_start()
    }

    fn captured(&self, slot: u32, capture: &Capture) -> Value {
        match capture {
            // The record itself, as a map.
            Capture::Record if slot as usize == self.slot => self.run.buffer.whole(self.slot, self.node),
            Capture::Time if slot as usize == self.slot => {
                self.run.buffer.time(self.slot, self.node).map_or(Value::Null, Value::Time)
            }
            _ => self.run.captured(slot, capture),
        }
    }

    fn captured_at(&self, slot: u32, column: u32, at: usize) -> Value {
        self.run.captured_at(slot, column, at)
    }
}

/// Fields of a match as a whole record: `alias_f`, `_count_alias`, keys, `_partition`.
pub fn whole_match(view: &RunView, names: &MatchNames) -> Value {
    let mut map = match view.results.last() {
        Some(Value::Int(slot)) => match view.buffer.whole(*slot as usize, view.slots[*slot as usize].last) {
            Value::Map(event) => Map::clone(&event),
            _ => Map::default(),
        },
        _ => Map::default(),
    };
    let results =
        rarog_plan::plan::Forecast::FIELDS.into_iter().zip(view.results).filter(|(_, value)| **value != Value::Null);
    map.extend(results.map(|((name, _), value)| (name.into(), value.clone())));
    for (slot, (name, many)) in names.slots.iter().enumerate() {
        let chain = view.slots[slot];
        if let Value::Map(fields) = view.buffer.whole(slot, chain.last) {
            let prefixed = fields.iter().map(|(field, value)| (format!("{name}_{field}").into(), value.clone()));
            map.extend(prefixed);
        }
        if *many && view.buffer.keeps_whole(slot) {
            map.insert(format!("_count_{name}").into(), Value::Int(view.buffer.count(slot, chain).into()));
        }
    }
    let named = names.keys.iter().cloned().zip(view.key.iter().cloned());
    map.extend(named.filter(|(_, value)| *value != Value::Null));
    map.insert("_partition".into(), partition_text(view.key));
    Value::Map(Arc::new(map))
}

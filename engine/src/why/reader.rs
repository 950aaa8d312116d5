//! Reads the rows of a trace: their values, their keys, and how they are shown.

use super::alarms::AlarmResults;
use super::links::LinkTable;
use super::replay::Findings;
use super::runs::RunHistory;
use super::windows::Segments;
use rarog_dataflow::batch::{Rows, phase};
use rarog_dataflow::kernel::RowRecord;
use rarog_dataflow::observe::trace::{RowId, Trace};
use rarog_dataflow::table::TIMELESS;
use rarog_lang::describe::constant;
use rarog_lang::eval::interpreter::{Evaluator, RecordAccess};
use rarog_lang::eval::order::same_key;
use rarog_lang::explanation::{OperatorPlace, StepOutcome, StoryStep, TracedRecord, operator_place};
use rarog_lang::plan::{Expr, Function, Node, NodeId, Op, Plan};
use rarog_lang::value::text::to_text;
use rarog_lang::value::{Map, Value};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::rc::Rc;
use std::sync::Arc;

/// Longer values are truncated in sentences.
const VALUE_CHARS: usize = 80;

/// Values that are computed when they are first needed.
pub struct Memo<K, V>(RefCell<HashMap<K, Rc<V>>>);

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Memo(RefCell::default())
    }
}

impl<K: Eq + Hash, V> Memo<K, V> {
    pub fn get(&self, key: K, compute: impl FnOnce() -> V) -> Rc<V> {
        let known = self.0.borrow().get(&key).cloned();
        known.unwrap_or_else(|| {
            let value = Rc::new(compute());
            self.0.borrow_mut().insert(key, value.clone());
            value
        })
    }
}

/// A row in an index.
#[derive(Clone, Debug)]
pub struct KeyedRow {
    pub id: RowId,
    pub time: i64,
    /// Its chunk and position.
    pub place: (u64, u64),
    pub key: Vec<Value>,
}

type KeyIndex = HashMap<String, Rc<[KeyedRow]>>;

pub struct TraceReader<'t> {
    pub plan: &'t Plan,
    pub trace: &'t Trace,
    pub found: &'t Findings,
    pub is_live: bool,
    evaluator: RefCell<Evaluator<&'t [Function]>>,
    indexes: Memo<(NodeId, String), KeyIndex>,
    late: Memo<NodeId, HashSet<RowId>>,
    pub links: Memo<(NodeId, Option<u64>), LinkTable>,
    pub results_by_part: Memo<NodeId, HashMap<RowId, Vec<RowId>>>,
    pub runs: Memo<NodeId, RunHistory<'t>>,
    pub segments: Memo<(NodeId, String), Segments>,
    pub alarms: Memo<NodeId, AlarmResults<'t>>,
}

impl<'t> TraceReader<'t> {
    pub fn new(plan: &'t Plan, trace: &'t Trace, found: &'t Findings, is_live: bool) -> TraceReader<'t> {
        let (indexes, late, links, results_by_part, runs, segments, alarms) = Default::default();
        let evaluator = RefCell::new(Evaluator::new(&plan.functions[..]));
        TraceReader {
            plan,
            trace,
            found,
            is_live,
            evaluator,
            indexes,
            late,
            links,
            results_by_part,
            runs,
            segments,
            alarms,
        }
    }

    pub fn node(&self, node: NodeId) -> &'t Node {
        &self.plan.nodes[node as usize]
    }

    /// Returns whether input before the trace may have left state.
    pub fn is_cut(&self) -> bool {
        let has_dropped =
            self.found.is_full && self.trace.chunks.first_key_value().is_some_and(|(first, _)| *first > 0);
        self.found.has_earlier_input || has_dropped
    }

    /// Returns whether a row has not been dropped from the trace.
    pub fn has(&self, id: RowId) -> bool {
        self.trace.rows(id.chunk, id.node).is_some()
    }

    pub fn rows(&self, id: RowId) -> &'t Rows {
        self.trace.rows(id.chunk, id.node).expect("ids are taken from the trace")
    }

    pub fn record(&self, id: RowId) -> RowRecord<'t> {
        let layout = &self.plan.layouts[self.node(id.node).layout as usize];
        RowRecord { rows: self.rows(id), layout, row: id.row as usize, parts: &[] }
    }

    pub fn time(&self, id: RowId) -> i64 {
        self.rows(id).time[id.row as usize]
    }

    pub fn place(&self, id: RowId) -> (u64, u64) {
        (id.chunk, self.rows(id).pos[id.row as usize])
    }

    pub fn in_chunk(&self, chunk: u64, node: NodeId) -> impl DoubleEndedIterator<Item = RowId> + use<> {
        (0..self.trace.rows(chunk, node).map_or(0, Rows::len) as u32).map(move |row| RowId { chunk, node, row })
    }

    pub fn all(&self, node: NodeId) -> impl Iterator<Item = RowId> {
        self.trace.chunks.keys().flat_map(move |chunk| self.in_chunk(*chunk, node))
    }

    /// Returns a node's rows that stem from the same input record as `cause`.
    pub fn caused_with(&self, cause: RowId, node: NodeId) -> impl DoubleEndedIterator<Item = RowId> + use<> {
        let chunk = cause.chunk;
        let record = self.place(cause).1 >> phase::BITS;
        let positions = self.trace.rows(chunk, node).map_or(&[][..], |rows| &rows.pos);
        let [from, to] =
            [record, record + 1].map(|record| positions.partition_point(|pos| pos >> phase::BITS < record) as u32);
        (from..to).map(move |row| RowId { chunk, node, row })
    }

    pub fn eval_on(&self, expr: &Expr, record: &dyn RecordAccess) -> Value {
        let mut evaluator = self.evaluator.borrow_mut();
        evaluator.reset();
        evaluator.eval(expr, record)
    }

    pub fn eval(&self, expr: &Expr, id: RowId) -> Value {
        self.eval_on(expr, &self.record(id))
    }

    pub fn holds(&self, expr: &Expr, id: RowId) -> bool {
        self.eval(expr, id) == Value::Bool(true)
    }

    pub fn values(&self, exprs: &[Expr], id: RowId) -> Vec<Value> {
        exprs.iter().map(|expr| self.eval(expr, id)).collect()
    }

    /// Returns the rows of a node, in order, for which `exprs` are [similar](loose) to `key`.
    pub fn with_similar_key(&self, node: NodeId, exprs: &[Expr], key: &[Value]) -> Rc<[KeyedRow]> {
        let index = self.indexes.get((node, format!("{exprs:?}")), || {
            let mut index: HashMap<String, Vec<KeyedRow>> = HashMap::new();
            for id in self.all(node) {
                let row = KeyedRow { id, time: self.time(id), place: self.place(id), key: self.values(exprs, id) };
                index.entry(loose(&row.key)).or_default().push(row);
            }
            index.into_iter().map(|(key, rows)| (key, rows.into())).collect()
        });
        index.get(&loose(key)).cloned().unwrap_or_else(|| Rc::new([]))
    }

    pub fn is_late(&self, node: NodeId, id: RowId) -> bool {
        let of_chunks = || self.trace.chunks.values().filter_map(|chunk| chunk.nodes.get(&node));
        self.late.get(node, || of_chunks().flat_map(|of| &of.late).copied().collect()).contains(&id)
    }

    /// Returns the number of the input event that a row directly stems from.
    pub fn number(&self, id: RowId) -> Option<u64> {
        let pos = self.place(id).1;
        let before = self.trace.chunks.get(&id.chunk)?.records_before?;
        let index = before + (pos >> phase::BITS);
        let number = self.found.event_numbers.get(index as usize).copied().unwrap_or(index + 1);
        (pos & ((1 << phase::BITS) - 1) == phase::DIRECT).then_some(number)
    }

    /// Names a row within a sentence.
    pub fn label(&self, id: Option<RowId>) -> String {
        let Some(id) = id.filter(|id| self.has(*id)) else { return "an earlier event".into() };
        match (self.number(id), self.timestamp(id)) {
            (Some(number), _) => format!("#{number}"),
            (None, Some(time)) => format!("the {} of {time}", self.record(id).event_type()),
            (None, None) => "a row of a table file".into(),
        }
    }

    fn timestamp(&self, id: RowId) -> Option<String> {
        Some(self.time(id)).filter(|time| *time != TIMELESS).map(time_text)
    }

    /// Returns all known fields of a row.
    pub fn fields(&self, id: RowId) -> Arc<Map> {
        let record = self.record(id);
        let node = self.node(id.node);
        let records = self.trace.chunks.get(&id.chunk).and_then(|of| of.chunk.records.as_ref());
        let index = (self.place(id).1 >> phase::BITS) as usize;
        let original = records.filter(|records| matches!(node.op, Op::Input(_)) && records.has(index));
        let Value::Map(mut fields) = original.map_or_else(|| record.record(), |records| records.get(index)) else {
            return Arc::default();
        };
        if !node.op.is_sink() && (fields.is_empty() || matches!(node.op, Op::Input(_))) {
            let columns =
                (0..).zip(&record.layout.columns).map(|(column, def)| (def.name.trim_end(), record.column(column)));
            let is_internal =
                |name: &str| ["from ", "through ", "sent null "].iter().any(|kind| name.starts_with(kind));
            for (name, value) in columns.filter(|(name, value)| *value != Value::Null && !is_internal(name)) {
                Arc::make_mut(&mut fields).entry(name.into()).or_insert(value);
            }
        }
        fields
    }

    pub fn shown(&self, id: RowId) -> TracedRecord {
        let node = self.node(id.node);
        // The change of an alarm carries the type of the key's latest record.
        let event_type = match node.op {
            Op::Alarm(_) => self.plan.streams[node.stream as usize].name.to_string(),
            _ => self.record(id).event_type().to_string(),
        };
        TracedRecord {
            number: self.number(id).filter(|_| matches!(node.op, Op::Input(_))),
            event_type,
            timestamp: self.timestamp(id),
            data: serde_json::from_str(&to_text(&Value::Map(self.fields(id)))).unwrap_or_default(),
        }
    }

    /// Returns a node's source location. An implicit node uses that of its owning operator.
    pub fn operator(&self, node: NodeId) -> OperatorPlace {
        let owner = match self.node(node).op {
            Op::Emit => self.node(node).inputs.first().copied(),
            Op::Reorder { .. } => {
                (node..self.plan.nodes.len() as NodeId).find(|id| self.node(*id).record_inputs() == [node])
            }
            _ => None,
        };
        operator_place(self.plan, owner.unwrap_or(node))
    }

    pub fn step(&self, node: NodeId, outcome: StepOutcome, detail: impl Into<String>) -> StoryStep {
        StoryStep { operator: Some(self.operator(node)), outcome, detail: detail.into() }
    }
}

pub fn time_text(ns: i64) -> String {
    to_text(&Value::Time(ns))
}

pub fn value_text(value: &Value) -> String {
    let text = constant(value);
    text.char_indices().nth(VALUE_CHARS).map_or(text.clone(), |(end, _)| format!("{}…", &text[..end]))
}

pub fn key_text(key: &[Value]) -> String {
    key.iter().map(value_text).collect::<Vec<_>>().join(", ")
}

pub fn is_same_key(a: &[Value], b: &[Value]) -> bool {
    a.iter().zip(b).all(|(a, b)| same_key(a, b))
}

/// Normalizes a key, ignoring case, surrounding white space and the difference between numbers and strings.
pub fn loose(key: &[Value]) -> String {
    let of_value = |value: &Value| {
        let text = to_text(value).trim().to_lowercase();
        // Longer integers would lose digits as floats.
        text.parse::<f64>().ok().filter(|number| number.abs() < 1e15).map_or(text, |number| (number + 0.0).to_string())
    };
    key.iter().map(of_value).collect::<Vec<_>>().join("|")
}

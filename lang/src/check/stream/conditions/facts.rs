//! What is known about the records of each node: their columns as expressions over symbols, and conditions that hold.
//!
//! A symbol stands for a value that is not analyzed further, such as a field of the input or the result of an aggregate
//! function. It is written as an [`Expr::Column`] with its own number.

use crate::plan::{
    Aggregate, AggregateCall, AggregateFn, Alarm, BinOp, Builtin, ColumnSource, Expr, Node, NodeId, Op, Plan, Remember,
    TrailingRange, Window,
};
use crate::value::Value;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Larger expressions are not analyzed.
const MAX_SIZE: usize = 100;
/// Only the latest facts are kept.
const MAX_FACTS: usize = 12;

/// Why a condition holds.
#[derive(Clone, Copy, PartialEq)]
pub enum FactCause {
    Filter(NodeId),
    /// This window or `.remember` has no result without a record.
    NotEmpty(NodeId),
    /// The value has no other possibilities.
    Domain,
}

pub struct Fact {
    pub condition: Expr,
    pub cause: FactCause,
}

/// A count or sum over a period in which no record may arrive, and which then gets no result.
#[derive(Clone, Copy)]
pub struct PeriodTotal {
    pub node: NodeId,
    pub length: i64,
    /// Whether it is 0 mainly when there are no records, unlike a count with `where:` or a sum of readings.
    pub needs_silence: bool,
}

#[derive(Clone, Default)]
pub struct KnownRecords {
    columns: Rc<[Expr]>,
    pub facts: Vec<Rc<Fact>>,
    /// Whether a filter precedes it.
    is_filtered: bool,
    /// The time between a key's records, if they are the results of a window.
    pub interval: Option<i64>,
}

pub struct RecordAnalysis<'p> {
    plan: &'p Plan,
    pub nodes: Vec<KnownRecords>,
    /// Indexed by symbol.
    pub totals: Vec<Option<PeriodTotal>>,
}

impl KnownRecords {
    /// Translates an expression over the records. Returns `None` if it is too large, or reads more than the columns.
    pub fn translate(&self, expr: &Expr) -> Option<Expr> {
        substitute(expr, &|part| match part {
            Expr::Column(column) => self.columns.get(*column as usize).cloned(),
            _ => None,
        })
    }

    fn add(&mut self, condition: Expr, cause: FactCause) {
        if self.facts.len() == MAX_FACTS {
            self.facts.remove(0);
        }
        self.facts.push(Rc::new(Fact { condition, cause }));
    }
}

/// Replaces each read of the record by the result of `read`.
fn substitute(expr: &Expr, read: &dyn Fn(&Expr) -> Option<Expr>) -> Option<Expr> {
    if !is_small(expr) {
        return None;
    }
    let is_known = Cell::new(true);
    let replaced = expr.map(&|part| match part {
        Expr::Column(_) | Expr::Of(..) | Expr::Aggregate(_) | Expr::Key(_) => {
            let value = read(part);
            is_known.set(is_known.get() && value.is_some());
            value
        }
        Expr::Record | Expr::EventType | Expr::Captured(..) | Expr::Partition | Expr::Revision => {
            is_known.set(false);
            None
        }
        _ => None,
    });
    (is_known.get() && is_small(&replaced)).then_some(replaced)
}

fn is_small(expr: &Expr) -> bool {
    let size = Cell::new(0);
    expr.map(&|_| {
        size.set(size.get() + 1);
        (size.get() > MAX_SIZE).then_some(Expr::Record)
    });
    size.get() <= MAX_SIZE
}

fn compare(value: &Expr, op: BinOp, bound: i64) -> Expr {
    Expr::Binary(op, value.clone().into(), Expr::Const(Value::Int(bound)).into())
}

/// Returns the bounds of the functions with a small range that a condition calls.
pub fn function_ranges(condition: &Expr) -> Vec<Fact> {
    let facts = RefCell::new(Vec::new());
    condition.map(&|part| {
        let (min, max) = match part {
            Expr::Call(Builtin::Hour, _) => (0, 23),
            Expr::Call(Builtin::Minute | Builtin::Second, _) => (0, 59),
            Expr::Call(Builtin::Weekday, _) => (1, 7),
            Expr::Call(Builtin::Day, _) => (1, 31),
            Expr::Call(Builtin::Month, _) => (1, 12),
            _ => return None,
        };
        let condition = Expr::And(compare(part, BinOp::Ge, min).into(), compare(part, BinOp::Le, max).into());
        facts.borrow_mut().push(Fact { condition, cause: FactCause::Domain });
        None
    });
    facts.into_inner()
}

impl<'p> RecordAnalysis<'p> {
    pub fn of(plan: &'p Plan) -> RecordAnalysis<'p> {
        let mut analysis = RecordAnalysis { plan, nodes: Vec::new(), totals: Vec::new() };
        for (id, node) in (0..).zip(&plan.nodes) {
            let known = analysis.node(id, node);
            analysis.nodes.push(known);
        }
        analysis
    }

    fn symbol(&mut self, total: Option<PeriodTotal>) -> Expr {
        self.totals.push(total);
        Expr::Column(self.totals.len() as u32 - 1)
    }

    /// Gives a symbol to each column that has no known value.
    fn columns(&mut self, node: &Node, value: impl Fn(usize) -> Option<Expr>) -> Rc<[Expr]> {
        let count = self.plan.layouts[node.layout as usize].columns.len();
        (0..count).map(|column| value(column).unwrap_or_else(|| self.symbol(None))).collect()
    }

    fn node(&mut self, id: NodeId, node: &Node) -> KnownRecords {
        let input = node.inputs.first().and_then(|input| self.nodes.get(*input as usize)).cloned().unwrap_or_default();
        let passed = |column: usize| input.columns.get(node.op.passed_column(column as u32)? as usize).cloned();
        match &node.op {
            Op::Filter(condition) if self.is_written_filter(node) => {
                let mut known = KnownRecords { is_filtered: true, ..input };
                if let Some(condition) = known.translate(condition) {
                    known.add(condition, FactCause::Filter(id));
                }
                known
            }
            Op::Project { items, .. } => {
                KnownRecords { columns: self.columns(node, |column| input.translate(items.get(column)?)), ..input }
            }
            Op::Window { window, aggregate: Some(aggregate), empty, .. } => {
                self.window(id, window, aggregate, empty.is_some(), &input)
            }
            Op::Remember(remember) => self.remember(id, remember, input),
            Op::Alarm(alarm) => self.alarm(node, alarm, &input),
            Op::Lookup(_) | Op::Enrich(_) | Op::Score(_) => {
                KnownRecords { columns: self.columns(node, passed), ..input }
            }
            Op::Filter(_) | Op::Retype(_) | Op::Reorder { .. } | Op::Print(_) | Op::Log { .. } => input,
            Op::Clocks(_) => input,
            Op::Emit | Op::Send { .. } | Op::Alert { .. } => input,
            _ => KnownRecords { columns: self.columns(node, |_| None), ..KnownRecords::default() },
        }
    }

    pub fn is_written_filter(&self, node: &Node) -> bool {
        !self.plan.filters_table_records(node) && self.plan.kept_subscriptions(node).is_none()
    }

    /// Returns the symbol for the result of a call over a period of this length.
    fn call(&mut self, node: NodeId, call: &AggregateCall, length: Option<i64>, is_filtered: bool) -> Expr {
        let needs_silence = match call.function {
            AggregateFn::Count => true,
            AggregateFn::CountValues | AggregateFn::CountDistinct | AggregateFn::ApproxCountDistinct => {
                !matches!(call.argument, Some(Expr::If(..)))
            }
            AggregateFn::Sum => is_filtered && !matches!(call.argument, Some(Expr::If(..))),
            _ => return self.symbol(None),
        };
        self.symbol(length.map(|length| PeriodTotal { node, length, needs_silence }))
    }

    fn window(
        &mut self,
        id: NodeId,
        window: &Window,
        aggregate: &Aggregate,
        has_empty: bool,
        input: &KnownRecords,
    ) -> KnownRecords {
        let (length, interval) = match window {
            Window::Time { size, slide } => Some((*size, *slide)),
            Window::Calendar(calendar) => {
                let shortest = calendar.period.length().0;
                Some((shortest, calendar.period.even().map_or(shortest, |(_, slide, _)| slide)))
            }
            _ => None,
        }
        .unzip();
        let mut known = KnownRecords { interval, is_filtered: input.is_filtered, ..KnownRecords::default() };
        let mut results = Vec::new();
        for call in &aggregate.calls {
            let result = self.call(id, call, if has_empty { None } else { length }, input.is_filtered);
            match (call.function, window) {
                (AggregateFn::Count, Window::Count { size, .. }) => {
                    known.add(compare(&result, BinOp::Eq, *size as i64), FactCause::Domain);
                }
                (AggregateFn::Count, _) if !has_empty => {
                    known.add(compare(&result, BinOp::Ge, 1), FactCause::NotEmpty(id));
                }
                _ => {}
            }
            results.push(result);
        }
        let result = |part: &Expr| match part {
            Expr::Aggregate(call) => results.get(*call as usize).cloned(),
            _ => None,
        };
        let node = &self.plan.nodes[id as usize];
        known.columns = self.columns(node, |column| substitute(aggregate.items.get(column)?, &result));
        known
    }

    fn remember(&mut self, id: NodeId, remember: &Remember, mut known: KnownRecords) -> KnownRecords {
        let mut results = Vec::new();
        for trailing in &remember.trailing {
            let length = if let TrailingRange::Duration(length) = trailing.over { Some(length) } else { None };
            let result = self.call(id, &trailing.call, length, known.is_filtered);
            if trailing.call.function == AggregateFn::Count && trailing.has_current {
                known.add(compare(&result, BinOp::Ge, 1), FactCause::NotEmpty(id));
            }
            if let (AggregateFn::Count | AggregateFn::CountValues, TrailingRange::Records(records)) =
                (trailing.call.function, trailing.over)
            {
                known.add(compare(&result, BinOp::Le, records as i64), FactCause::Domain);
            }
            results.push(result);
        }
        let mut items: Vec<Expr> = Vec::new();
        for (_, item) in &remember.items {
            let value = substitute(item, &|part| match part {
                Expr::Column(column) => known.columns.get(*column as usize).cloned(),
                Expr::Of(Remember::ITEMS, item) => items.get(*item as usize).cloned(),
                Expr::Of(Remember::TRAILING, call) => results.get(*call as usize).cloned(),
                _ => None,
            });
            items.push(value.unwrap_or_else(|| self.symbol(None)));
        }
        let column = |column: usize| match remember.columns.sources.get(column)? {
            ColumnSource::Input(column) => known.columns.get(*column as usize).cloned(),
            ColumnSource::Item(item) => items.get(*item as usize).cloned(),
            _ => None,
        };
        KnownRecords { columns: self.columns(&self.plan.nodes[id as usize], column), ..known }
    }

    fn alarm(&mut self, node: &Node, alarm: &Alarm, input: &KnownRecords) -> KnownRecords {
        let mut known = KnownRecords { is_filtered: input.is_filtered, ..KnownRecords::default() };
        known.columns = self.columns(node, |_| None);
        let changes = ["raised", "acknowledged", "shelved", "cleared"].into_iter();
        let changes = changes.chain(alarm.repeat.map(|_| "reminder"));
        let causes = alarm.when.iter().map(|_| "condition").chain(alarm.silent.map(|_| "silent"));
        let texts = |texts: Vec<&str>| {
            Value::Array(texts.into_iter().map(|text| Value::Str(text.into())).collect::<Vec<_>>().into())
        };
        let [changes, causes] = [texts(changes.collect()), texts(causes.collect())];
        for (source, value) in alarm.columns.sources.iter().zip(known.columns.clone().iter()) {
            let one_of = |values: &Value| Expr::In(value.clone().into(), Expr::Const(values.clone()).into());
            match source {
                ColumnSource::Item(0) => known.add(one_of(&changes), FactCause::Domain),
                ColumnSource::Item(1) => known.add(one_of(&causes), FactCause::Domain),
                ColumnSource::Item(3) if alarm.repeat.is_none() => {
                    known.add(compare(value, BinOp::Eq, 0), FactCause::Domain);
                }
                _ => {}
            }
        }
        known
    }
}

//! Reports the values that an aggregate function skips because of their type, or because one of their terms is null.

use crate::column::Column;
use crate::interface::OperatorContext;
use rarog_plan::describe::{ExprNames, input_layout};
use rarog_plan::plan::definitions;
use rarog_plan::plan::{AccumulatorKind, AggregateCall, BinOp, Expr, NodeId, Op};
use rarog_plan::value::Value;
use std::sync::atomic::Ordering::Relaxed;

/// Returns whether an accumulator takes only numbers, or only bools.
#[inline]
pub fn may_skip(kind: AccumulatorKind) -> bool {
    use AccumulatorKind::{Moments, Numbers, Sum, TimedFlags, TimedNumbers};
    matches!(kind, Sum | Moments | Numbers | TimedNumbers | TimedFlags)
}

/// Returns the type name of each skipped value in an argument.
pub fn of(kind: AccumulatorKind, column: &Column) -> impl Iterator<Item = &'static str> {
    let is_numeric = matches!(column, Column::Null(_) | Column::Int(_) | Column::Float(_));
    let rows = if may_skip(kind) && !is_numeric { column.len() } else { 0 };
    (0..rows).filter_map(move |row| match column.get(row) {
        Value::Array(pair) if kind.holds_values() => skipped_type(kind, pair.get(1)?),
        value => skipped_type(kind, &value),
    })
}

fn skipped_type(kind: AccumulatorKind, value: &Value) -> Option<&'static str> {
    let takes_bools = kind == AccumulatorKind::TimedFlags;
    match value {
        Value::Null => None,
        Value::Int(_) | Value::Float(_) => takes_bools.then_some("a number"),
        Value::Str(_) => Some("a string"),
        Value::Bool(_) => (!takes_bools).then_some("a bool"),
        Value::Time(_) => Some("a timestamp"),
        Value::Duration(_) => Some("a duration"),
        Value::Array(_) => Some("an array"),
        Value::Map(_) => Some("a map"),
    }
}

/// Counts the skipped values, and warns of the first one in a run.
pub fn report(kind: AccumulatorKind, column: &Column, context: &OperatorContext) {
    let mut skipped = of(kind, column);
    let Some(first) = skipped.next() else { return };
    let shared = &context.shared;
    if shared.env.counters.skipped_values.fetch_add(1 + skipped.count() as u64, Relaxed) == 0 {
        let stream = context.stream();
        let reason = match kind {
            AccumulatorKind::TimedFlags => "time_in takes a condition; compare the value, as in time_in(x > 0)",
            _ => "it takes only numbers; declare the type of the field, or convert it with to_float(…)",
        };
        let warning =
            format!("an aggregate of {stream} has skipped {first}, because {reason}. Further values are counted");
        shared.host.log("warn", warning);
    }
}

/// An addition or subtraction of fields that is summed. One missing field makes the sum skip the others too.
pub struct SummedTerms {
    written: String,
    with_defaults: String,
}

fn with_defaults(expr: &Expr) -> Expr {
    match expr {
        Expr::Binary(op @ (BinOp::Add | BinOp::Sub), a, b) => {
            Expr::Binary(*op, with_defaults(a).into(), with_defaults(b).into())
        }
        Expr::Const(_) | Expr::Coalesce(..) => expr.clone(),
        term => Expr::Coalesce(term.clone().into(), Expr::Const(Value::Int(0)).into()),
    }
}

impl SummedTerms {
    pub fn of(call: &AggregateCall, context: &OperatorContext) -> Option<SummedTerms> {
        if call.function.accumulator() != AccumulatorKind::Sum {
            return None;
        }
        let plan = context.plan();
        let of_input = |id: NodeId, column: u32| definitions(plan, plan.nodes[id as usize].inputs[0], column);
        let is_remembered = |id: NodeId| matches!(plan.nodes[id as usize].op, Op::Remember(_));
        let found = match call.argument.as_ref()? {
            Expr::Column(column) => of_input(context.node, *column),
            argument => vec![(context.node, argument)],
        };
        // The first difference from a previous value is null by design.
        let (id, terms) = found.into_iter().find(|&(id, expr)| {
            let Expr::Binary(BinOp::Add | BinOp::Sub, a, b) = expr else { return false };
            let has_previous = |column: u32| of_input(id, column).iter().any(|(id, _)| is_remembered(*id));
            [a, b].iter().all(|term| !term.columns().is_empty())
                && expr.map(&|part| matches!(part, Expr::Of(..)).then_some(Expr::EventTime)) == *expr
                && !expr.columns().into_iter().any(has_previous)
        })?;
        let layout = input_layout(plan, &plan.nodes[id as usize]);
        let names = ExprNames { plan, layout, aggregate: None, parts: None };
        Some(SummedTerms { written: names.expr(terms), with_defaults: names.expr(&with_defaults(terms)) })
    }

    /// Warns of the first null in a run.
    pub fn report(&self, column: &Column, context: &OperatorContext) {
        let has_warned = &context.shared.env.warned.null_term;
        if !has_warned.load(Relaxed) && has_nulls(column) && !has_warned.swap(true, Relaxed) {
            let warning = format!(
                "an aggregate of {} has skipped a record, because a term of `{}` is null; if a missing term counts as 0, write \
                 `{}`, or else select the records with where:",
                context.stream(),
                self.written,
                self.with_defaults
            );
            context.shared.host.log("warn", warning);
        }
    }
}

pub fn has_nulls(column: &Column) -> bool {
    match column {
        Column::Int(ints) => (0..column.len()).any(|row| ints.get(row).is_none()),
        Column::Float(floats) => (0..column.len()).any(|row| floats.get(row).is_none()),
        _ => (0..column.len()).any(|row| column.get(row) == Value::Null),
    }
}

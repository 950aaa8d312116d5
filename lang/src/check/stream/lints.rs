//! Lints for valid code that is certainly a mistake, because its result is always empty or constant.

use super::chain::Chain;
use super::record::StreamRecord;
use super::record::shape::RecordShape;
use crate::ast::{AstExpr, Ident};
use crate::check::expression::Expressions;
use crate::check::problems::Problems;
use crate::describe::duration;
use crate::diagnostic::Diagnostic;
use crate::field_name::written;
use crate::plan::{AggregateFn, BinOp, Calendar, Expr, MessageFormat, Op, Plan, Window};
use crate::value::{Type, Value};
use std::cell::Cell;
use std::sync::Arc;

const LISTED_FIELDS: usize = 12;
pub(super) const TIME_OF_TEXT: &str = "extract the time in the .from: `timestamp: to_timestamp(extract(value, r\"^(\\S+)\"))`, or write `timestamp: null` for the arrival time";

fn is_non_numeric(ty: &Type) -> bool {
    matches!(
        ty,
        Type::Str | Type::Bool | Type::Time | Type::Duration | Type::Array(_) | Type::Map(..) | Type::Record(..)
    )
}

/// E0806 for `min` or `max` of values that have no order.
fn refuse_unordered_type(function: AggregateFn, name: &Ident, ty: &Type, expressions: &mut Expressions) {
    let of = &name.name;
    let end = if function == AggregateFn::Min { 0 } else { -1 };
    let (what, help) = match ty {
        Type::Array(_) => (
            "an array",
            format!(
                "to compare its elements, write {of}(sort(xs)[{end}]); to find the record with that value, \
                 filter(collect({{id: id, v: v}}), r => r.v == {of}(v))[0]"
            ),
        ),
        Type::Map(..) | Type::Record(..) => ("a map", format!("select one of its fields: {of}(m.v)")),
        _ => return,
    };
    let message =
        format!("{of} of {what} is always null: it compares numbers, strings, timestamps, durations and bools");
    expressions.report(Diagnostic::new("E0806", name.span, message).help(help));
}

/// E0806 and W0307 for an aggregate function that does not suit its argument's type.
pub(super) fn check_argument_type(function: AggregateFn, name: &Ident, ty: &Type, expressions: &mut Expressions) {
    use AggregateFn::{Avg, Ema, Integral, Max, Min, Percentile, Stddev, Sum, TimeAvg, TopK, Variance};
    let result = match function {
        Min | Max => return refuse_unordered_type(function, name, ty, expressions),
        TopK(k) if *ty == Type::Float => {
            let problem =
                Diagnostic::new("W0307", name.span, "top_k returns the most frequent values, not the largest");
            let help =
                format!("for the largest, write top_by(x, x, {k}); for the most frequent, round the values first");
            return expressions.report(problem.help(help));
        }
        Sum | Integral(_) => "0",
        Avg | Variance | Stddev | Ema(_) | Percentile(_) | TimeAvg => "null",
        _ => return,
    };
    if is_non_numeric(ty) {
        let message =
            format!("{} takes numbers, but its argument is never a number: the result is always {result}", name.name);
        let help = match ty {
            Type::Duration => "convert the duration to a number: seconds(…), or divide it by 1m",
            _ => "use another field, or convert it: to_float(…); count(…) and count_distinct(…) accept any type",
        };
        expressions.report(Diagnostic::new("E0806", name.span, message).help(help));
    }
}

/// Reports E0809 for `count(a > b)`.
pub(super) fn refuse_counted_condition(value: &AstExpr, expressions: &mut Expressions) {
    use crate::ast::{ExprKind::*, UnOp::Not};
    use BinOp::{Eq, Ge, Gt, Le, Lt, Ne};
    if matches!(
        value.kind,
        Binary(Eq | Ne | Lt | Le | Gt | Ge, ..) | And(..) | Or(..) | In(..) | IsNull(..) | Unary(Not, ..)
    ) {
        let problem = Diagnostic::new("E0809", value.span, "count of a condition would also count where it is false");
        let help = format!("to count where it is true, write count(where: {})", expressions.quoted(value.span));
        expressions.report(problem.help(help));
    }
}

/// Reports E0808 for the integer 1 as a quantile, because the integers above it are percentages.
pub(super) fn refuse_percentile_one(quantile: &AstExpr, expressions: &mut Expressions) {
    let problem = Diagnostic::new("E0808", quantile.span, "the quantile 1 is the maximum, not the first percentile");
    expressions.report(problem.help("write percentile(…, 0.01) for the first percentile, or 100 for the maximum"));
}

/// Reports E0803 for a field that late records never have.
pub(super) fn refuse_absent_field(record: &StreamRecord, name: &Ident, expressions: &mut Expressions) {
    if let Some((of, fields)) = record.late_fields.as_deref()
        && !fields.fields.contains_key(&name.name)
    {
        let message = format!("late({of}) has no field {}, which is always null", name.name);
        let known: Vec<&str> = fields.fields.keys().map(|field| &**field).collect();
        let help = format!("late records are the unmodified input records of {of}, with {}", known.join(", "));
        expressions.report(Diagnostic::new("E0803", name.span, message).help(help));
    }
}

/// Returns the possible fields of the late records of a sequence or join, if all are known. `parts` are the input
/// shapes.
pub(super) fn fields_of<'p>(
    stream: &Arc<str>,
    inputs: usize,
    parts: impl Iterator<Item = &'p RecordShape>,
) -> Option<Arc<(Arc<str>, RecordShape)>> {
    let parts: Vec<&RecordShape> = parts.collect();
    // Inputs that a sequence does not capture are missing from `parts`.
    let is_known = parts.len() >= inputs && parts.iter().all(|part| !part.open);
    let all = parts.into_iter().fold(RecordShape::default(), |all, part| all.union(part));
    is_known.then(|| Arc::new((stream.clone(), all)))
}

/// W0504 for the lines of a file that reach an event-time operator without `timestamp:`.
pub(super) fn warn_on_untimed_lines(plan: &Plan, problems: &mut Problems) {
    let mut untimed = Vec::new();
    for node in &plan.nodes {
        let event = match node.op {
            Op::Input(input) => Some(&plan.inputs[input as usize]).filter(|input| {
                let mut sources = input.subscriptions.iter().map(|of| &plan.subscriptions[*of as usize]);
                let reads_lines = sources.any(|of| {
                    let connector = &plan.connectors[of.connector as usize];
                    // Besides its text, a line has only the fields of its path.
                    let has_time = input.time_field.as_ref().is_some_and(|field| {
                        let in_path = |(_, value): &(Arc<str>, Value)| matches!(value, Value::Str(path) if path.contains(&format!("{{{field}}}")));
                        of.time_field.is_some() || &**field == "value" || connector.params.iter().chain(&of.params).any(in_path)
                    });
                    of.form.format == MessageFormat::Text && &*connector.kind == "file" && !has_time
                });
                reads_lines && !input.by_arrival && input.computed_time.is_none()
            }),
            _ => node.inputs.iter().find_map(|input| *untimed.get(*input as usize)?),
        };
        let needs_time = match &node.op {
            Op::Sequence(sequence) => {
                sequence.within.is_some()
                    || sequence.events().any(|step| step.within.is_some())
                    || sequence.has_timed_absence()
            }
            Op::Join(_) | Op::Alarm(_) | Op::Remember(_) | Op::Window { .. } => node.op.uses_watermark(),
            _ => false,
        };
        if let Some(input) = event
            && needs_time
        {
            let message =
                format!("the lines of {} have no event time, so this ignores the times written in them", input.event);
            problems.report(Diagnostic::new("W0504", node.span, message).help(TIME_OF_TEXT));
        }
        untimed.push(if needs_time { None } else { event });
    }
}

/// Returns the usual length of windows that daylight saving time makes shorter or longer.
fn uneven_length(calendar: &Calendar) -> Option<i64> {
    const HOUR: i64 = 3_600_000_000_000;
    const START_OF_2025: jiff::Timestamp = jiff::Timestamp::constant(1_735_689_600, 0);
    let zone = crate::time_zone::find(calendar.time_zone.as_ref()?)?;
    let (shortest, longest) = calendar.period.length();
    (shortest == longest && shortest > HOUR && zone.following(START_OF_2025).next().is_some()).then_some(shortest)
}

fn divides_by(expr: &Expr, length: i64) -> bool {
    let is_found = Cell::new(false);
    expr.map(&|part| {
        if let Expr::Binary(BinOp::Div, _, divisor) = part {
            let seconds = length / 1_000_000_000;
            let lengths = [Value::Duration(length), Value::Int(seconds), Value::Float(seconds as f64)];
            is_found.set(is_found.get() || matches!(&**divisor, Expr::Const(value) if lengths.contains(value)));
        }
        None
    });
    is_found.get()
}

/// W0308 for a share of a window whose length varies.
pub(super) fn warn_on_fixed_lengths(plan: &Plan, problems: &mut Problems) {
    let mut lengths: Vec<Option<i64>> = Vec::new();
    for node in &plan.nodes {
        let of_input = node.inputs.first().and_then(|input| *lengths.get(*input as usize)?);
        let (length, items) = match &node.op {
            Op::Window { window: Window::Calendar(calendar), aggregate: Some(aggregate), .. } => {
                (uneven_length(calendar), &aggregate.items[..])
            }
            Op::Project { items, .. } => (of_input, &items[..]),
            Op::Filter(condition) => (of_input, std::slice::from_ref(condition)),
            Op::Retype(_) | Op::Emit => (of_input, &[][..]),
            _ => (None, &[][..]),
        };
        if let Some(length) = length
            && items.iter().any(|item| divides_by(item, length))
        {
            let message =
                format!("the window is not {} long when daylight saving time begins or ends", duration(length));
            let help = "divide by its real length, `window_end - window_start`, or by `seconds(…)` of that";
            problems.report(Diagnostic::new("W0308", node.span, message).help(help));
        }
        lengths.push(length);
    }
}

impl Chain<'_, '_> {
    /// W0211: `.emit()` looks as if it emitted all fields.
    pub(super) fn warn_on_empty_emit(&mut self, word: &Ident) {
        let fields = self.record.shape.fields.keys().filter(|name| !name.starts_with('_'));
        let mut fields: Vec<String> = fields.take(LISTED_FIELDS + 1).map(|name| written(name).into()).collect();
        if fields.is_empty() || fields.len() > LISTED_FIELDS {
            fields.truncate(LISTED_FIELDS);
            fields.push("…".into());
        }
        let help =
            format!("list the fields: `.emit({})`; for an empty record, write `.emit as Name()`", fields.join(", "));
        self.expressions
            .report(Diagnostic::new("W0211", word.span, ".emit() emits a record without fields").help(help));
    }
}

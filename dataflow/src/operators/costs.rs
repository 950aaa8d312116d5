//! The parts of a plan that cost much more per event than the rest, for `rarog explain`.

use crate::kernel::{Emitter, ScalarExpr, is_interpreted};
use crate::operators::remember::trailing::reads_all_values;
use crate::operators::sequence::cost as sequence_cost;
use crate::operators::window::having::skip_condition;
use rarog_plan::describe::ExprNames;
use rarog_plan::plan::{Aggregate, AggregateFn, Expr, HELD_PREFIX, Key, Node, NodeId, Op, Plan, Window};

/// From this many windows per record on, a key's results outweigh its records.
const MANY_WINDOWS: i64 = 100;

/// Returns a line for each expression that is interpreted row by row, and for each operator whose cost per event grows
/// with its state.
pub fn notes(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let stream = &plan.streams[node.stream as usize].name;
        lines.extend(interpreted(plan, node).iter().map(|expr| format!("{stream}: interpreted row by row: {expr}")));
        lines.extend(
            growth(node)
                .or_else(|| repeated_results(plan, id))
                .map(|reason| format!("{stream}: the cost per event grows with its state: {reason}")),
        );
    }
    lines.dedup();
    lines
}

/// Describes the expressions over input records that are not vectorized.
fn interpreted(plan: &Plan, node: &Node) -> Vec<String> {
    fn of_groups<'p>(key: &'p [Key], aggregate: Option<&'p Aggregate>) -> Vec<&'p Expr> {
        let calls = aggregate.into_iter().flat_map(|aggregate| &aggregate.calls);
        let arguments = calls.flat_map(|call| match &call.argument {
            // These arguments are packed into an array that the program does not have.
            Some(Expr::Array(parts)) if call.function.ranks() || call.function.holds_values() => {
                &parts[..parts.len().min(HELD_PREFIX)]
            }
            argument => argument.as_slice(),
        });
        key.iter().map(|key| &key.value).chain(arguments).collect()
    }
    let describe = |port: u32, expr: &Expr| {
        let layout =
            node.inputs.get(port as usize).map(|input| &plan.layouts[plan.nodes[*input as usize].layout as usize]);
        ExprNames { plan, layout, aggregate: None, parts: Some(node) }.expr(expr)
    };
    let is_slow = |expr: &&Expr| is_interpreted(expr, &plan.functions);
    let exprs = match &node.op {
        Op::Filter(condition) => vec![condition],
        Op::Project { items, .. } => items.iter().collect(),
        Op::Window { key, aggregate, .. } => of_groups(key, aggregate.as_ref()),
        Op::AggregateReleased { key, aggregate } | Op::AggregateRunning { key, aggregate } => {
            of_groups(key, Some(aggregate))
        }
        Op::Distinct { by, .. } => by.iter().collect(),
        Op::Alarm(alarm) => of_groups(&alarm.key, None).into_iter().chain(alarm.conditions()).collect(),
        Op::Lookup(lookup) => lookup.key.iter().collect(),
        Op::Process { function, args, .. } => {
            match Emitter::new(plan, &plan.functions[..].into(), *function, args.len()) {
                Some(_) => args.iter().collect(),
                None => return vec![format!("{}(…)", plan.functions[*function as usize].name)],
            }
        }
        Op::Remember(remember) => {
            let exprs = remember.expressions().filter(|expr| ScalarExpr::of(expr).is_none());
            return exprs.map(|expr| describe(0, expr)).collect();
        }
        Op::Sequence(sequence) => {
            let filters =
                sequence.events().filter_map(|event| Some((event.input, event.filter.as_ref().filter(is_slow)?)));
            let conditions = sequence.events().filter_map(|event| Some((event.input, event.condition.as_ref()?)));
            let conditions = conditions.filter(|(_, condition)| sequence_cost::is_interpreted(condition));
            return filters.chain(conditions).map(|(port, expr)| describe(port, expr)).collect();
        }
        _ => Vec::new(),
    };
    exprs.into_iter().filter(is_slow).map(|expr| describe(0, expr)).collect()
}

fn growth(node: &Node) -> Option<String> {
    match &node.op {
        Op::Window { window, aggregate, .. } => {
            let overlaps = match window {
                Window::Time { size, slide } => size > slide,
                Window::Count { size, slide } => size > slide,
                Window::Calendar(calendar) => calendar.period.even().is_some_and(|(size, slide, _)| size > slide),
                _ => false,
            };
            let Some(aggregate) = aggregate else {
                return overlaps.then(|| "each window releases all its records".into());
            };
            let mut functions = aggregate.calls.iter().map(|call| call.function).filter(|_| overlaps);
            let function = functions.find(|function| {
                matches!(function, AggregateFn::Collect | AggregateFn::Ema(_))
                    || matches!((function, window), (AggregateFn::TopK(_), Window::Count { .. }))
                    || function.holds_values()
            })?;
            Some(format!("{} reads all values of each window", function.properties().names[0]))
        }
        Op::Remember(remember) => {
            let function = remember.trailing.iter().map(|of| of.call.function).find(|of| reads_all_values(*of))?;
            Some(format!("{} reads all values that it covers", function.properties().names[0]))
        }
        Op::Sequence(sequence) => sequence_cost::growth(sequence).map(String::from),
        Op::Join(join) if join.equalities.is_empty() => Some("the join has no equality, and tests all pairs".into()),
        Op::Lookup(lookup) if lookup.search.as_ref().is_some_and(|fields| fields.is_empty()) => {
            Some("the lookup has no equality, and tests all rows".into())
        }
        _ => None,
    }
}

fn repeated_results(plan: &Plan, id: NodeId) -> Option<String> {
    let Op::Window { window: Window::Time { size, slide }, key, .. } = &plan.nodes[id as usize].op else { return None };
    let repeats = size / slide >= MANY_WINDOWS && !key.is_empty() && skip_condition(plan, id).is_none();
    repeats.then(|| "each slide has a result for every key; a .having after the aggregate skips idle keys".into())
}

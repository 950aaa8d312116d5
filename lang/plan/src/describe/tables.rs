//! Human-readable descriptions of tables, views and the operators that read them.

use crate::describe::{ExprNames, duration, input_layout};
use crate::field_name::written;
use crate::limits::{CACHED_RESPONSES, HISTORY_NS, PAST_VERSIONS};
use crate::plan::{
    Changes, Enrich, Expr, JoinKind, Layout, LayoutId, Lookup, LookupWait, Node, NodeId, Op, Plan, Table, View,
    ViewStep,
};
use crate::value::Value;

fn over<'p>(plan: &'p Plan, layout: Option<&'p Layout>) -> ExprNames<'p> {
    ExprNames { plan, layout, aggregate: None, parts: None }
}

fn name(plan: &Plan, table: NodeId) -> &str {
    &plan.streams[plan.nodes[table as usize].stream as usize].name
}

fn list(parts: impl Iterator<Item = String>, between: &str) -> String {
    parts.collect::<Vec<_>>().join(between)
}

/// `table .key(…)`
pub fn table(plan: &Plan, node: &Node, table: &Table) -> String {
    let kind = if table.is_view { "view" } else { "table" };
    let mut parts =
        vec![format!("{kind} .key({})", list(table.key.iter().map(|part| written(&part.name).into()), ", "))];
    let names = over(plan, input_layout(plan, node));
    parts.splice(..0, table.condition.iter().map(|condition| format!(".where({})", names.expr(condition))));
    parts.extend(table.deletes.iter().map(|condition| match condition {
        Expr::If(kept, a, b)
            if [&**a, &**b] == [false, true].map(|deletes| Expr::Const(Value::Bool(deletes))).each_ref() =>
        {
            format!(".where({})", names.expr(kept))
        }
        _ => format!(".delete_when({})", names.expr(condition)),
    }));
    parts.extend(table.clears.iter().map(|condition| format!(".clear_when({})", names.expr(condition))));
    parts.extend(table.ttl.map(|ttl| format!(".ttl({})", duration(ttl))));
    parts.join(" ")
}

/// `join(A, B) .on(…)` and the steps.
pub fn view(plan: &Plan, node: &Node, view: &View) -> String {
    let over = |layout: LayoutId| over(plan, plan.layouts.get(layout as usize));
    let mut names = over(view.joined);
    let inputs = node.inputs.iter().zip(&view.conditions).map(|(input, condition)| match condition {
        Some(condition) => format!("{} where {}", name(plan, *input), names.expr(condition)),
        None => name(plan, *input).into(),
    });
    let mut text = list(inputs, ", ");
    if node.inputs.len() > 1 {
        let kind =
            if view.kind == JoinKind::Inner { String::new() } else { format!("{:?}_", view.kind).to_lowercase() };
        let equalities =
            view.equalities.iter().map(|sides| list(sides.iter().map(|(_, side)| names.expr(side)), " == "));
        text = format!("{kind}join({text}) .on({})", list(equalities, " and "));
    }
    for (step, layout) in &view.steps {
        text += &match step {
            ViewStep::Filter(condition) => format!(" .where({})", names.expr(condition)),
            ViewStep::Project(items) => format!(" .select({})", list(items.iter().map(|item| names.expr(item)), ", ")),
            ViewStep::Aggregate(keys, aggregate) => format!(
                " .group_by({}) .aggregate({})",
                list(keys.iter().map(|(key, _)| names.expr(&key.value)), ", "),
                list(aggregate.calls.iter().map(|call| names.aggregate_call(call)), ", ")
            ),
        };
        names = over(*layout);
    }
    text
}

/// `.lookup(T, key: …)`
pub fn lookup(plan: &Plan, node: &Node, lookup: &Lookup) -> String {
    let key = list(lookup.key.iter().map(|part| over(plan, input_layout(plan, node)).expr(part)), ", ");
    let residual =
        |residual: &Expr| format!("; if {}", over(plan, plan.layouts.get(node.layout as usize)).expr(residual));
    let residual = lookup.residual.as_ref().map(residual).unwrap_or_default();
    let rows = match lookup.search.as_deref() {
        None => format!("key: {key}"),
        Some([]) => "all rows are tested".into(),
        Some(fields) => format!("all rows, indexed by {}", fields.join(", ")),
    };
    format!(".lookup({}, {rows}{residual}{})", name(plan, node.inputs[1]), if lookup.outer { "; outer" } else { "" })
}

/// `T.changes()`
pub fn changes(plan: &Plan, node: &Node, changes: &Changes) -> String {
    let every = changes.every.map(|every| format!(".every({})", duration(every))).unwrap_or_default();
    format!("{}{}{every}", name(plan, node.inputs[0]), if changes.snapshots { "" } else { ".changes()" })
}

/// `.enrich(C, …)`
pub fn enrich(plan: &Plan, node: &Node, enrich: &Enrich) -> String {
    let key = over(plan, input_layout(plan, node)).expr(&enrich.key);
    format!(
        ".enrich({}, key: {key}, fields: [{}])",
        plan.connectors[enrich.connector as usize].name,
        list(enrich.fields.iter().map(|field| written(field).into()), ", ")
    )
}

pub fn score(plan: &Plan, node: &Node, score: &crate::plan::Score) -> String {
    let inputs: Vec<String> =
        score.inputs.iter().map(|input| over(plan, input_layout(plan, node)).expr(input)).collect();
    let model = crate::hash::fingerprint(&score.model);
    let outputs = score.outputs.join(", ");
    let classes = if score.classes.is_empty() { String::new() } else { format!(", classes: {:?}", score.classes) };
    let missing = if score.missing { ", missing: true" } else { "" };
    format!(".score(model: {model}, inputs: [{}], outputs: [{outputs}]{classes}{missing})", inputs.join(", "))
}

/// Describes the state of a table-related operator. `delay` is its watermark delay in ns.
pub fn state(op: &Op, delay: i64) -> Option<String> {
    Some(match op {
        Op::Table(table) => {
            let until = table.ttl.map_or_else(|| "until it is deleted".into(), |ttl| format!("for {}", duration(ttl)));
            let least = table.history.map_or_else(|| format!(", {PAST_VERSIONS} at least"), |_| String::new());
            let history = duration(table.history.unwrap_or(HISTORY_NS));
            format!(
                "table: a row per key, {until}; earlier versions for lookups, until they are {history} older than the watermark{least}"
            )
        }
        Op::View(_) => "view: the joined and aggregated data of each row; recomputed after a restart".into(),
        Op::Lookup(Lookup { wait: LookupWait::Watermark, .. }) => {
            format!(".lookup: the records of the last {}, which wait for late rows", duration(delay))
        }
        Op::Changes(Changes { every: Some(every), .. }) => format!(".every: the changes of {}", duration(*every)),
        Op::Enrich(enrich) if enrich.cache_ttl > 0 => {
            format!(".enrich: at most {CACHED_RESPONSES} cached responses, each for {}", duration(enrich.cache_ttl))
        }
        _ => return None,
    })
}

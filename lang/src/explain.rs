//! The output of `rarog explain`: a plan's inputs, state and retention, ordering and time semantics, the delivery
//! guarantee of each sink, and what a crash loses.

use crate::connector_kind::{KindDeclaration, matching_text, parameter_value};
use crate::describe::{self, duration, operator};
use crate::plan::{CHANGE_MEMBER, Connector, IDLE_NS, Input, Op, Plan, Subscription, TABLE_MEMBER};
use crate::value::Value;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

/// Explains a plan. The descriptions of connectors come from `kinds`.
pub fn explain(plan: &Plan, kinds: &[&KindDeclaration]) -> String {
    let mut text = String::new();
    section(&mut text, "Inputs", inputs_read(plan).flat_map(|input| describe_input(plan, input, kinds)));
    section(&mut text, "Streams", steps(plan));
    section(&mut text, "Time and order", time(plan));
    section(&mut text, "State", describe_state(plan));
    section(&mut text, "Delivery guarantees", guarantees(plan, kinds));
    section(&mut text, "Lost in a crash", losses(plan, kinds));
    text
}

/// Returns the inputs that a node reads, omitting events that are only declared.
fn inputs_read(plan: &Plan) -> impl Iterator<Item = &Input> {
    let mut is_read = vec![false; plan.inputs.len()];
    for node in &plan.nodes {
        if let Op::Input(input) = node.op
            && let Some(is_read) = is_read.get_mut(input as usize)
        {
            *is_read = true;
        }
    }
    plan.inputs.iter().zip(is_read).filter(|(_, is_read)| *is_read).map(|(input, _)| input)
}

fn section(text: &mut String, title: &str, lines: impl IntoIterator<Item = String>) {
    // Writing to a string cannot fail.
    _ = writeln!(text, "{title}");
    for line in lines {
        _ = writeln!(text, "  {line}");
    }
}

fn describe_input(plan: &Plan, input: &Input, kinds: &[&KindDeclaration]) -> Vec<String> {
    let columns = plan.layouts.get(input.layout as usize).map(|layout| layout.columns.as_slice()).unwrap_or_default();
    let fields: Vec<&str> = columns
        .iter()
        .map(|column| &*column.name)
        .filter(|name| ![TABLE_MEMBER, CHANGE_MEMBER].contains(name))
        .collect();
    let fields = match (input.whole, fields.as_slice()) {
        (true, _) => "the whole record".to_string(),
        (false, []) => "no fields, only the record's presence".to_string(),
        (false, fields) => format!("only {}", fields.join(", ")),
    };
    let checked = match &input.declared {
        Some(declared) => format!("; {} declared fields are checked, a mismatch is a dead letter", declared.len()),
        None => "; not declared, nothing is checked".to_string(),
    };
    let mut lines = vec![format!("{}: {fields}{checked}", input.event)];
    let sources: Vec<&Subscription> =
        input.subscriptions.iter().filter_map(|&index| plan.subscriptions.get(index as usize)).collect();
    for subscription in &sources {
        lines.push(format!("  from {}", describe_subscription(plan, subscription, kinds)));
        if let Some(field) = &subscription.partitioned_by {
            lines.push(format!("    all events of one {field} are in one partition or topic filter"));
        }
        if let Some(connector) = subscription.history.and_then(|of| plan.connectors.get(of as usize)) {
            lines.push(format!("    without state, after the history in {} ({})", connector.name, connector.kind));
        }
    }
    if sources.is_empty() {
        lines.push("  from every source (no .from names it)".into());
    }
    let read = input.times.parameters().map(|parameters| format!(" ({parameters})")).unwrap_or_default();
    lines.push(match &input.time_field {
        Some(field) => format!("  event time: the field {field}{read}"),
        None if input.computed_time.is_some() => {
            let fields: Vec<&str> = input.computed_time.iter().flat_map(|of| &of.fields).map(|name| &**name).collect();
            format!("  event time: computed from {}{read}", fields.join(", "))
        }
        None if input.by_arrival => "  event time: its arrival time (timestamp: null)".into(),
        None => format!("  event time: @timestamp, timestamp or ts of the record{read}, otherwise its arrival time"),
    });
    lines
}

fn describe_subscription(plan: &Plan, subscription: &Subscription, kinds: &[&KindDeclaration]) -> String {
    let Some(connector) = plan.connectors.get(subscription.connector as usize) else { return "?".into() };
    let mut line = format!("{} ({})", connector.name, connector.kind);
    let Some(kind) = kinds.iter().find(|kind| *kind.name == *connector.kind) else { return line };
    if let Some(shown) = kind.shown {
        line += &format!(", {shown} {}", parameter_value(kind, shown, &subscription.params, connector));
    }
    match matching_text(kind, kind.source, &subscription.params, connector) {
        Some(text) => format!("{line}, {text}"),
        None => line,
    }
}

/// Lists each stream with its operators.
fn steps(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<Vec<String>> = plan.streams.iter().map(|stream| vec![stream.name.to_string()]).collect();
    for node in plan.nodes.iter().filter(|node| !matches!(node.op, Op::Input(_))) {
        if let Some(lines) = lines.get_mut(node.stream as usize) {
            lines.push(format!("  {}", operator(plan, node)));
        }
    }
    lines.concat()
}

fn time(plan: &Plan) -> Vec<String> {
    let mut lines = vec![
        "results depend on event time only; a record's effects come before the next record's".to_string(),
        "windows and deadlines wait for out_of_order, or else for the disorder that the source has shown; a record that is \
         late all the same is counted and becomes a dead letter"
            .to_string(),
    ];
    for stream in plan.streams.iter().filter(|stream| stream.clock.iter().any(|term| term.delay > 0)) {
        let delay = stream.clock.iter().map(|term| term.delay).max().unwrap_or(0);
        lines.push(format!("{}: the watermark runs {} behind the newest record", stream.name, duration(delay)));
    }
    for operator in plan.key_clocks.iter().flat_map(|clock| &clock.operators) {
        let stream = &plan.streams[plan.nodes[operator.node as usize].stream as usize];
        let idle = duration(operator.idle);
        lines.push(format!(
            "{}: each key has its own clock, which advances by itself after {idle} without records",
            stream.name
        ));
    }
    for subscription in &plan.subscriptions {
        let idle = duration(subscription.idle.unwrap_or(IDLE_NS));
        lines.push(format!("{}: once idle for {idle}, it no longer holds the watermark back", subscription.event));
    }
    lines
}

fn describe_state(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<String> = plan.nodes.iter().filter_map(|node| describe::state(plan, node)).collect();
    if lines.is_empty() {
        lines.push("none: all operators are stateless".into());
    }
    lines
}

fn guarantees(plan: &Plan, kinds: &[&KindDeclaration]) -> Vec<String> {
    let mut lines = Vec::new();
    for node in &plan.nodes {
        let stream = plan.streams.get(node.stream as usize).map_or("?", |stream| &stream.name);
        match &node.op {
            Op::Send { connector, params, .. } => {
                let Some(connector) = plan.connectors.get(*connector as usize) else { continue };
                lines.push(format!(
                    "{stream} to {} ({}): {}",
                    connector.name,
                    connector.kind,
                    sink_guarantee(connector, params, kinds)
                ));
            }
            Op::Emit => lines.push(format!("{stream} to stdout, unless --output none: once per run")),
            Op::Alert { webhook: Some(url), .. } => lines.push(format!(
                "{stream} alerts {}: at least once; with --input counted and not posted",
                crate::redaction::without_url_secrets(url)
            )),
            Op::Alert { webhook: None, .. } => {
                lines.push(format!("{stream} alerts: only counted, because there is no webhook"))
            }
            _ => {}
        }
    }
    if lines.is_empty() {
        lines.push("there is no output: no .emit, no .to".into());
    }
    lines
}

/// Returns the delivery guarantee of a sink.
fn sink_guarantee(connector: &Connector, params: &[(Arc<str>, Value)], kinds: &[&KindDeclaration]) -> &'static str {
    let kind = kinds.iter().find(|kind| *kind.name == *connector.kind);
    kind.and_then(|kind| matching_text(kind, kind.sink, params, connector)).unwrap_or("unknown for this connector kind")
}

/// Describes the input that a crash loses.
fn lost_input(plan: &Plan, kinds: &[&KindDeclaration]) -> String {
    let unacknowledged = |of: &Subscription| {
        let connector = plan.connectors.get(of.connector as usize)?;
        let kind = kinds.iter().find(|kind| *kind.name == *connector.kind)?;
        matching_text(kind, kind.source, &of.params, connector)?.starts_with("at most once").then_some(&*connector.name)
    };
    let names: BTreeSet<&str> = plan.subscriptions.iter().filter_map(unacknowledged).collect();
    if names.is_empty() {
        return "no input: a message is acknowledged only once its effects are durable; otherwise it is redelivered after a crash".into();
    }
    let names = Vec::from_iter(names).join(", ");
    format!(
        "the input of {names} that is in flight or newer than the last checkpoint: it is not acknowledged, and not redelivered"
    )
}

fn losses(plan: &Plan, kinds: &[&KindDeclaration]) -> Vec<String> {
    let mut names: Vec<&str> = plan
        .nodes
        .iter()
        .filter(|node| node.op.remembers_records())
        .filter_map(|node| plan.streams.get(node.stream as usize).map(|stream| &*stream.name))
        .collect();
    names.dedup();
    let mut lines = vec![lost_input(plan, kinds)];
    if !names.is_empty() {
        lines.push(format!(
            "the state of {}: only without checkpoints, windows, counters and seen values restart empty",
            names.join(", ")
        ));
    }
    if plan.follows_files() {
        lines.push(
            "the position in followed files: only without checkpoints, they are read again from their start".into(),
        );
    }
    if plan.nodes.iter().any(|node| matches!(node.op, Op::Timer { .. })) {
        lines.push("a timer restarts from its initial delay, unless a checkpoint preserves its schedule".into());
    }
    lines
}

//! Converts the signal of an alarm for the API.

use super::alarms::json;
use rarog_api::types::{CurrentValues, SignalChartView, SignalLimitView, SignalLine, SignalMark, SignalView};
use rarog_dataflow::observe::alarms::{AlarmChange, AlarmState, ListedAlarm};
use rarog_lang::describe::ExprNames;
use rarog_lang::plan::{AlarmSignal, Expr, Layout, NodeId, Plan, charted};
use rarog_lang::value::Value;
use rarog_lang::value::text::to_text;
use rarog_runtime::intake::signals::{KeySignal, SignalHistory};

const NS_PER_MS: i64 = 1_000_000;

/// Returns the signal of an alarm, with the layout of its records.
fn definition(plan: &Plan, node: NodeId) -> Option<(AlarmSignal, &Layout)> {
    let (.., alarm) = plan.alarms().find(|(id, ..)| *id == node)?;
    let input = &plan.nodes[plan.nodes[node as usize].inputs[0] as usize];
    let layout = &plan.layouts[input.layout as usize];
    Some((alarm.signal(layout), layout))
}

pub fn current(plan: &Plan, node: NodeId, (time, values): &(i64, Vec<Value>)) -> Option<CurrentValues> {
    let (signal, layout) = definition(plan, node)?;
    let known = signal.columns.iter().zip(values).filter(|(_, value)| **value != Value::Null);
    let fields = known.map(|(column, value)| (layout.columns[*column as usize].name.to_string(), json(value)));
    Some(CurrentValues { time: to_text(&Value::Time(*time)), fields: fields.collect() })
}

pub fn view(plan: &Plan, node: NodeId, listed: Option<&ListedAlarm>, sampled: Option<KeySignal>) -> Option<SignalView> {
    let (signal, layout) = definition(plan, node)?;
    let history = sampled.and_then(|sampled| sampled.history);
    if listed.is_none() && history.is_none() {
        return None;
    }
    let SignalHistory { trace, marks } = *history.unwrap_or_default();
    let mut samples = Vec::from(trace.0);
    samples.sort_by_key(|sample| sample.time);
    let since = listed.and_then(|alarm| alarm.since);
    let is_partial = since.is_some_and(|since| samples.first().is_none_or(|first| first.time > since));
    let names = ExprNames { plan, layout: Some(layout), aggregate: None, parts: None };
    let line = |operand: &usize| {
        let at_raise = match (&signal.operands[*operand], listed.map(|alarm| &alarm.record)) {
            (Expr::Column(column), Some(Value::Map(record))) if is_partial => {
                since.zip(record.get(&layout.columns[*column as usize].name).and_then(charted))
            }
            _ => None,
        };
        let points = at_raise.into_iter().chain(samples.iter().map(|sample| (sample.time, sample.values[*operand])));
        let points = points.filter(|(_, value)| value.is_finite());
        let points = points.map(|(time, value)| (time.div_euclid(NS_PER_MS), value)).collect();
        SignalLine { name: names.expr(&signal.operands[*operand]), points }
    };
    let charts = signal.charts.iter().map(|chart| SignalChartView {
        lines: chart.operands.iter().map(line).filter(|line| !line.points.is_empty()).collect(),
        limits: chart.limits.iter().map(|limit| SignalLimitView { value: limit.value, clears: limit.clears }).collect(),
    });
    // Marks of earlier alarms are shown only where there are samples.
    let begins = samples.first().map(|first| first.time).into_iter().chain(since).min().unwrap_or(i64::MIN);
    let mut marks: Vec<_> = marks.into_iter().filter(|(_, time)| *time >= begins).collect();
    for mark in listed.into_iter().flat_map(stored_marks) {
        if !marks.contains(&mark) {
            marks.push(mark);
        }
    }
    marks.sort_by_key(|(_, time)| *time);
    let mark = |(change, time): (AlarmChange, i64)| SignalMark {
        change: change.name().into(),
        time_ms: time.div_euclid(NS_PER_MS),
    };
    Some(SignalView {
        charts: charts.filter(|chart| !chart.lines.is_empty()).collect(),
        marks: marks.into_iter().map(mark).collect(),
        is_partial,
    })
}

/// Returns the changes that an alarm's state has, and that therefore outlast a restart.
fn stored_marks(alarm: &ListedAlarm) -> impl Iterator<Item = (AlarmChange, i64)> {
    let last = match alarm.state {
        AlarmState::Raised => None,
        AlarmState::Acknowledged => Some(AlarmChange::Acknowledged),
        AlarmState::Cleared => Some(AlarmChange::Cleared),
        AlarmState::Shelved => Some(AlarmChange::Shelved),
    };
    let raised = alarm.since.map(|since| (AlarmChange::Raised, since));
    raised.into_iter().chain(last.map(|change| (change, alarm.changed)))
}

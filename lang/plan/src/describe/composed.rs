//! Formats joins and sequences as single human-readable lines, using the program's aliases.

use crate::describe::{ExprNames, duration};
use crate::field_name::written;
use crate::plan::{
    Capture, Element, Expr, Join, JoinKind, Node, Op, Plan, SelectionStrategy, Sequence, SequenceEvent, StepRules,
};

/// Returns the event type or stream name of an input.
pub fn source(plan: &Plan, node: &Node, input: u32) -> String {
    let Some(source) = node.inputs.get(input as usize).and_then(|input| plan.nodes.get(*input as usize)) else {
        return format!("input {input}");
    };
    match &source.op {
        Op::Input(input) => plan.inputs.get(*input as usize).map_or(String::new(), |input| input.event.to_string()),
        Op::Retype(name) => name.to_string(),
        _ => plan.streams.get(source.stream as usize).map_or(String::new(), |stream| stream.name.to_string()),
    }
}

/// Returns the names for formatting expressions over an input and the node's parts.
pub fn names<'n>(plan: &'n Plan, node: &'n Node, input: u32) -> ExprNames<'n> {
    let source = node.inputs.get(input as usize).and_then(|input| plan.nodes.get(*input as usize));
    let layout = source.and_then(|source| plan.layouts.get(source.layout as usize));
    ExprNames { plan, layout, aggregate: None, parts: Some(node) }
}

/// `join(A, B as b) .on(…) .window(1m)`
pub(crate) fn join(plan: &Plan, node: &Node, join: &Join) -> String {
    let word = match join.kind {
        JoinKind::Inner => "join",
        JoinKind::Left => "left_join",
        JoinKind::Right => "right_join",
        JoinKind::Full => "full_join",
    };
    let inputs = (0..).zip(&join.names).zip(&join.conditions).map(|((input, name), condition)| {
        let source = source(plan, node, input);
        let alias = if source == **name { String::new() } else { format!(" as {name}") };
        let condition =
            condition.as_ref().map(|condition| format!(" where {}", names(plan, node, input).expr(condition)));
        format!("{source}{alias}{}", condition.unwrap_or_default())
    });
    let inputs: Vec<String> = inputs.collect();
    let mut conditions: Vec<String> = join.equalities.iter().map(|group| equality(plan, node, group)).collect();
    conditions.extend(join.residual.as_ref().map(|residual| names(plan, node, 0).expr(residual)));
    let on = conditions.join(" and ");
    format!("{word}({}) .on({on}) .window({})", inputs.join(", "), duration(join.window))
}

/// `A.k == B.k`
pub(crate) fn equality(plan: &Plan, node: &Node, group: &[(u32, Expr)]) -> String {
    let names = ExprNames { plan, layout: None, aggregate: None, parts: Some(node) };
    let sides = group.iter().map(|(input, value)| {
        let qualify = |part: &Expr| match part {
            Expr::Column(column) => Some(Expr::Of(*input, *column)),
            Expr::Record => Some(Expr::Captured(*input, Capture::Record)),
            _ => None,
        };
        names.expr(&value.map(&qualify))
    });
    sides.collect::<Vec<_>>().join(" == ")
}

/// `sequence: A as a -> B+ as b where … -> not C .within(1m)`
pub(crate) fn sequence(plan: &Plan, node: &Node, sequence: &Sequence) -> String {
    let alternative = |(index, list): (usize, &Vec<Element>)| {
        let mut steps: Vec<String> = list.iter().map(|element| self::element(plan, node, sequence, element)).collect();
        for group in sequence.groups.iter().rev().filter(|group| group.alternative == index) {
            steps[group.elements.start].insert(0, '(');
            steps[group.elements.end - 1] +=
                &format!("){}", repetition(plan, node, group.min, group.many, &group.rules));
        }
        steps.join(" -> ")
    };
    let alternatives: Vec<String> = sequence.alternatives.iter().enumerate().map(alternative).collect();
    let mut text = match alternatives.as_slice() {
        [only] => only.clone(),
        several => several.iter().map(|list| format!("({list})")).collect::<Vec<_>>().join(" OR "),
    };
    for not in &sequence.nots {
        text += &format!(" .not({})", event(plan, node, sequence, not, false));
    }
    let keys: Vec<_> = sequence.key.iter().map(|key| written(&key.name)).collect();
    if !keys.is_empty() {
        text += &format!(" .partition_by({})", keys.join(", "));
    }
    match sequence.mode {
        SelectionStrategy::Next => {}
        SelectionStrategy::Strict => text += " .strict()",
        SelectionStrategy::Any => text += " .skip_till_any()",
    }
    if sequence.each {
        text += " .each()";
    }
    if let Some(within) = sequence.within {
        text += &format!(" .within({})", duration(within));
    }
    text
}

/// Describes a step of a sequence.
pub fn element(plan: &Plan, node: &Node, sequence: &Sequence, element: &Element) -> String {
    let group = |events: &[SequenceEvent], word: &str| {
        let events: Vec<String> = events.iter().map(|one| event(plan, node, sequence, one, true)).collect();
        format!("({})", events.join(word))
    };
    match element {
        Element::Event(one) => event(plan, node, sequence, one, true),
        Element::Absence(one) => format!("not {}", event(plan, node, sequence, one, false)),
        Element::And(events) => group(events, " AND "),
        Element::Or(events) => group(events, " OR "),
    }
}

/// The quantifier and clauses of a step or group.
fn repetition(plan: &Plan, node: &Node, min: u32, many: bool, rules: &StepRules) -> String {
    let mut text = match (min, many, rules.max) {
        (_, _, Some(max)) if max == min => format!(".times({min})"),
        (_, _, Some(max)) => format!(".times({min}..={max})"),
        (0, false, _) => "?".into(),
        (0, true, _) => "*".into(),
        (1, true, _) => "+".into(),
        (_, true, _) => format!(".times(min: {min})"),
        _ => String::new(),
    };
    let follows = rules.follows.map(|strategy| format!("{:?}", strategy.name()));
    let repeats = rules.repeats.map(|strategy| format!("repeats: {:?}", strategy.name()));
    let contiguity: Vec<String> = follows.into_iter().chain(repeats).collect();
    text.extend((!contiguity.is_empty()).then(|| format!(".follows({})", contiguity.join(", "))));
    text.extend(rules.is_greedy.then_some(".greedy()"));
    if let Op::Sequence(sequence) = &node.op {
        let until = |index: &u32| event(plan, node, sequence, &sequence.untils[*index as usize], false);
        text.extend(rules.until.iter().map(|index| format!(".until({})", until(index))));
    }
    text
}

/// Describes an event of a sequence, with its alias if it is `captured`.
pub fn event(plan: &Plan, node: &Node, sequence: &Sequence, event: &SequenceEvent, captured: bool) -> String {
    let mut text = source(plan, node, event.input);
    text += &repetition(plan, node, event.min, event.many, &event.rules);
    let names = names(plan, node, event.input);
    let equalities =
        event.equalities.iter().map(|(own, other)| format!("{} == {}", names.expr(own), names.expr(other)));
    let rest = event.filter.iter().chain(&event.condition).map(|expr| names.expr(expr));
    let conditions: Vec<String> = equalities.chain(rest).collect();
    if !conditions.is_empty() {
        text += &format!(" where {}", conditions.join(" and "));
    }
    if let Some(slot) = sequence.slots.get(event.slot as usize).filter(|_| captured)
        && *slot.name != *source(plan, node, event.input)
    {
        text += &format!(" as {}", slot.name);
    }
    for (rising, column) in &event.monotone {
        let word = if *rising { "increasing" } else { "decreasing" };
        let columns = sequence.slots.get(event.slot as usize).map(|slot| slot.columns.as_slice()).unwrap_or_default();
        text +=
            &format!(" .{word}({})", columns.get(*column as usize).map_or("?".into(), |column| written(&column.name)));
    }
    if let Some(during) = event.during {
        text += &format!(" .during({})", duration(during));
    }
    if let Some(within) = event.within {
        text += &format!(" within {}", duration(within));
    }
    text
}

//! E0811: `.after_match` consumes the shortest match of `.each()` before a filter on the count can reject it.

use crate::check::expression::Expressions;
use crate::diagnostic::Diagnostic;
use crate::plan::{Capture, Element, Expr, LayoutId, MatchSkip, Node, Op, Sequence};
use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

/// Warns about filters on the size of such a match, also after projections and in downstream streams.
pub fn warn_on_count_filters(nodes: &[Node], expressions: &mut Expressions) {
    // The columns that derive from all elements of a Kleene step, with that step's name.
    let mut counts: HashMap<(LayoutId, u32), Arc<str>> = HashMap::new();
    for node in nodes {
        let input = node.inputs.first().map(|input| nodes[*input as usize].layout);
        let step_of = |expr: &Expr| {
            let input = input.filter(|_| !counts.is_empty())?;
            expr.columns().into_iter().find_map(|column| counts.get(&(input, column)).cloned())
        };
        let steps: Vec<Option<Arc<str>>> = match &node.op {
            Op::Sequence(sequence) if sequence.each && consumes_run(sequence) => {
                sequence.items.iter().map(|item| counted_step(sequence, item)).collect()
            }
            Op::Project { items, .. } => items.iter().map(step_of).collect(),
            Op::Filter(condition) => {
                if let Some(step) = step_of(condition) {
                    expressions.report(warning(&step, node));
                }
                continue;
            }
            _ => continue,
        };
        counts.extend((0..).zip(steps).filter_map(|(column, step)| Some(((node.layout, column), step?))));
    }
}

/// Returns whether a match can end its own run, which it does unless the next match may start at the same event.
fn consumes_run(sequence: &Sequence) -> bool {
    let keeps_start = |elements: &Vec<Element>| match (sequence.skip, elements.first()) {
        (None, _) => true,
        (Some(MatchSkip::ToFirst(slot)), Some(Element::Event(first))) => first.slot == slot,
        (Some(MatchSkip::ToLast(slot)), Some(Element::Event(first))) => first.slot == slot && !first.many,
        _ => false,
    };
    !sequence.alternatives.iter().all(keeps_start)
}

/// Returns the name of the last Kleene step if an item counts or aggregates its elements.
fn counted_step(sequence: &Sequence, item: &Expr) -> Option<Arc<str>> {
    let kleene = |element: &Element| match element {
        Element::Event(event) if event.many => Some(event.slot),
        _ => None,
    };
    let is_last = |slot: u32| sequence.alternatives.iter().any(|list| list.iter().rev().find_map(kleene) == Some(slot));
    let found = Cell::new(None);
    item.map(&|part| {
        if let Expr::Captured(slot, Capture::Count | Capture::Records | Capture::Aggregate(_)) = part
            && is_last(*slot)
        {
            found.set(Some(*slot));
        }
        None
    });
    Some(sequence.slots.get(found.get()? as usize)?.name.clone())
}

fn warning(step: &str, filter: &Node) -> Diagnostic {
    let message = format!(
        "{step} never grows for this filter: .each() emits the shortest match first, and .after_match consumes its events even if the filter drops it"
    );
    let help = "remove .each() and count in the steps: `F -> F -> F` and `F+ as f -> F where count(f) == 2` both match at the third F";
    Diagnostic::new("E0811", filter.span, message).help(help)
}

//! Carries state over from the rules of 0.5.0 to the current ones.

use crate::identity::{HeldValue, StateIdentity};
use crate::plan::Plan;

/// Returns the plans that 0.5.0 may have had for a program. The first is that of the same text.
pub fn earlier_plans(plan: &Plan) -> Vec<Plan> {
    let complete = |earlier: &Plan| {
        let mut earlier = Plan {
            connectors: plan.connectors.clone(),
            subscriptions: plan.subscriptions.clone(),
            untyped_event: plan.untyped_event.clone(),
            written: plan.written.clone(),
            earlier: Vec::new(),
            ..earlier.clone()
        };
        // A run can set them.
        for (earlier, input) in earlier.inputs.iter_mut().zip(&plan.inputs) {
            earlier.times = input.times.clone();
        }
        earlier
    };
    if plan.earlier.is_empty() { vec![plan.clone()] } else { plan.earlier.iter().map(complete).collect() }
}

/// Returns a stored identity in terms of the current rules. `before` and `now` identify its successor by both.
pub(super) fn translated(mut stored: StateIdentity, before: &StateIdentity, now: &StateIdentity) -> StateIdentity {
    if stored.shape == before.shape {
        stored.shape = now.shape;
    }
    if stored.definition == before.definition {
        stored.definition = now.definition;
    }
    if stored.conditions == before.conditions {
        stored.conditions = now.conditions;
    }
    let mut earlier = Vec::from_iter(before.values.iter().zip(successors(&before.values, &now.values)));
    for value in &mut stored.values {
        if let Some(place) = earlier.iter().position(|(known, _)| known.definition == value.definition)
            && let (_, Some(successor)) = earlier.remove(place)
        {
            value.definition = successor.definition;
            value.text.clone_from(&successor.text);
        }
    }
    for field in &mut stored.fields {
        let [before, now] =
            [before, now].map(|of| of.fields.iter().find(|of| (of.part, &of.name) == (field.part, &field.name)));
        if let Some((before, now)) = before.zip(now)
            && field.definition == before.definition
        {
            field.definition = now.definition;
        }
    }
    stored
}

/// Pairs the values of an operator. They are in the same order, but one call may have become two.
fn successors<'v>(before: &[HeldValue], now: &'v [HeldValue]) -> Vec<Option<&'v HeldValue>> {
    if before.len() == now.len() {
        return now.iter().map(Some).collect();
    }
    let function = |value: &HeldValue| value.text.split('(').next().map(str::to_owned);
    let mut left = Vec::from_iter(now);
    let successor = |value: &HeldValue| {
        let same = left.iter().position(|other| other.definition == value.definition);
        let is_new = |other: &HeldValue| before.iter().all(|known| known.definition != other.definition);
        let place = same.or_else(|| left.iter().position(|other| is_new(other) && function(other) == function(value)));
        Some(left.remove(place?))
    };
    before.iter().map(successor).collect()
}

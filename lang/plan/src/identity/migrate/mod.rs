//! Converts the identities that 0.5.0 and earlier releases stored: an id, which hashes all the text upstream, and a lineage.
//!
//! Hashes cannot be reversed, so they are compared with those of the program that resumes. An edit that is made together
//! with the upgrade therefore keeps only the state that those releases would have kept.
//!
//! Those releases also had other rules, such as a `/` that truncates. Their identities are therefore compared with those of
//! [`Plan::earlier`], whose nodes correspond to those of the plan.
//!
//! Invariant: the hashes of a plan never change. `tests/stored/0.5.0/ids.jsonl` pins them.

mod ids;
mod lineage;
mod rules;

pub use lineage::{Lineage, identities};
pub use rules::earlier_plans;

use super::{
    HeldField, HeldValue, IdentityRules, OperatorIdentity, ProgramIdentity, StableId, StateIdentity, StateMatch, define,
};
use crate::plan::{NodeId, Op, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The identity in a manifest of any release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredIdentity {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    identity: Option<StateIdentity>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lineage: Option<Lineage>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_current_rules: bool,
}

impl From<StateIdentity> for StoredIdentity {
    fn from(identity: StateIdentity) -> StoredIdentity {
        StoredIdentity { identity: Some(identity), lineage: None, has_current_rules: true }
    }
}

pub struct StoredOperator<'s> {
    pub id: StableId,
    pub stream: &'s str,
    pub identity: &'s StoredIdentity,
}

/// Returns whether an earlier release gave the plan this id.
pub fn is_program(plan: &Plan, id: StableId) -> bool {
    let plan = &earlier_plans(plan)[0];
    let mut sorted = Vec::from_iter(ids::stable_ids(plan).iter().map(StableId::to_string));
    sorted.sort();
    StableId::of_text(&sorted.concat()) == id || ProgramIdentity::by(plan, IdentityRules::Earlier).id == id
}

/// Returns the operators of `old` as `new` finds them in a checkpoint that an earlier release has written.
pub fn as_stored_earlier(old: &Plan, new: &Plan, of_new: &ProgramIdentity) -> Vec<OperatorIdentity> {
    let old = &earlier_plans(old)[0];
    let all = identities(old);
    let of_old = ProgramIdentity::by(old, IdentityRules::Earlier);
    let stored = Vec::from_iter(of_old.operators.iter().map(|(node, operator)| {
        let (id, mut lineage) = all[*node as usize].clone();
        if let Some(lineage) = &mut lineage {
            lineage.fields = Some(operator.state.fields.iter().map(|field| (field.text(), false)).collect());
        }
        (id, &operator.stream, StoredIdentity { lineage, ..StoredIdentity::default() })
    }));
    let stored = stored.iter().map(|(id, stream, identity)| StoredOperator { id: *id, stream, identity });
    current(&Vec::from_iter(stored), new, of_new)
}

/// Returns the current form of stored identities, for matching them to `program`.
pub fn current(stored: &[StoredOperator], plan: &Plan, program: &ProgramIdentity) -> Vec<OperatorIdentity> {
    let convert = |operator: &StoredOperator| {
        let unknown = || StateIdentity { shape: define!("unknown", operator.id), ..StateIdentity::default() };
        let state = operator.identity.identity.clone().unwrap_or_else(unknown);
        OperatorIdentity { id: operator.id, stream: Arc::from(operator.stream), state, former_shape: None }
    };
    let unconverted = Vec::from_iter(stored.iter().map(convert));
    let mut converted = unconverted.clone();
    if stored.iter().all(|operator| operator.identity.has_current_rules) {
        return converted;
    }
    let mut taken = BTreeMap::new();
    for earlier in earlier_plans(plan) {
        let of_earlier = ProgramIdentity::by(&earlier, IdentityRules::Earlier);
        let found = if stored.iter().all(|operator| operator.identity.identity.is_some()) {
            let heirs = StateMatch::new(&unconverted, &Vec::from_iter(of_earlier.operators.values())).heirs;
            let stored_state = |from: usize| (from, unconverted[from].state.clone());
            heirs.into_iter().map(|heir| Some(stored_state(heir?.from))).collect()
        } else {
            by_lineage(stored, &earlier, &of_earlier)
        };
        for ((node, before), found) in of_earlier.operators.iter().zip(found) {
            let (Some((from, state)), Some(now)) = (found, program.operators.get(node)) else { continue };
            // A later plan may account for more of the values.
            let known = state
                .values
                .iter()
                .filter(|value| before.state.values.iter().any(|of| of.definition == value.definition));
            let rank = (known.count(), state.conditions == before.state.conditions);
            if taken.get(node).is_some_and(|(other, best)| *other != from || *best >= rank)
                || taken.iter().any(|(other, (taken, _))| other != node && *taken == from)
            {
                continue;
            }
            taken.insert(*node, (from, rank));
            let operator = if stored[from].identity.identity.is_some() { &unconverted[from] } else { now };
            converted[from] =
                OperatorIdentity { state: rules::translated(state, &before.state, &now.state), ..operator.clone() };
        }
    }
    converted
}

/// Returns for each operator of a plan the index of its predecessor, and the identity that this would have now.
fn by_lineage(
    stored: &[StoredOperator],
    plan: &Plan,
    program: &ProgramIdentity,
) -> Vec<Option<(usize, StateIdentity)>> {
    let old = Vec::from_iter(stored.iter().map(|operator| (operator.id, operator.identity.lineage.clone())));
    let all = identities(plan);
    let new = Vec::from_iter(program.operators.keys().map(|node| all[*node as usize].clone()));
    let identity = |node: NodeId, found: lineage::Predecessor| {
        let mut state = program.operators[&node].state.clone();
        if let Some((before, now)) = found.lineages {
            restore_differences(&mut state, before, now);
        }
        if let Some(fields) = old[found.from].1.as_ref().and_then(|lineage| lineage.fields.as_ref())
            && !matches!(plan.nodes[node as usize].op, Op::Table(_))
        {
            // The fields of a table and the inputs of a sequence were not listed, nor were whole records.
            let has_parts = state.fields.iter().any(|field| field.alias.is_some());
            let was_listed = |field: &HeldField| field.alias.is_some() == has_parts && *field.name != *HeldField::WHOLE;
            state.fields.retain(|field| !was_listed(field) || fields.iter().any(|(name, _)| *name == field.text()));
        }
        (found.from, state)
    };
    let found = program.operators.keys().zip(lineage::predecessors(&old, &new));
    found.map(|(node, found)| Some(identity(*node, found?))).collect()
}

/// Gives the identity of a new operator the conditions and values of its predecessor.
fn restore_differences(state: &mut StateIdentity, before: &Lineage, now: &Lineage) {
    if before.conditions != now.conditions {
        state.conditions = define!("unknown", before.conditions);
    }
    // Version 0.3.0 did not list the values of a `.remember`, which are then unchanged.
    if before.id != now.id && before.accumulators.is_empty() {
        return;
    }
    let value = |(id, text): &(StableId, String)| {
        let same = now.accumulators.iter().position(|(other, _)| other == id);
        HeldValue {
            definition: same.map_or_else(|| define!("unknown", id), |index| state.values[index].definition),
            text: text.clone(),
            reach: before.reaches.iter().find(|(other, _)| other == id).map(|(_, reach)| *reach),
        }
    };
    state.values = before.accumulators.iter().map(value).collect();
}

//! Converts the identities that 0.5.0 and earlier releases stored: an id, which hashes all the text upstream, and a lineage.
//!
//! Hashes cannot be reversed, so they are compared with those of the program that resumes. An edit that is made together
//! with the upgrade therefore keeps only the state that those releases would have kept.
//!
//! Invariant: the hashes of a plan never change. `tests/stored/0.5.0/ids.jsonl` pins them.

mod ids;
mod lineage;

pub use lineage::{Lineage, identities};

use super::{HeldField, HeldValue, OperatorIdentity, ProgramIdentity, StableId, StateIdentity, define};
use crate::plan::{Op, Plan};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The identity in a manifest of any release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredIdentity {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    identity: Option<StateIdentity>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lineage: Option<Lineage>,
}

impl From<StateIdentity> for StoredIdentity {
    fn from(identity: StateIdentity) -> StoredIdentity {
        StoredIdentity { identity: Some(identity), lineage: None }
    }
}

pub struct StoredOperator<'s> {
    pub id: StableId,
    pub stream: &'s str,
    pub identity: &'s StoredIdentity,
}

/// Returns whether an earlier release gave the plan this id.
pub fn is_program(plan: &Plan, id: StableId) -> bool {
    let mut sorted = Vec::from_iter(ids::stable_ids(plan).iter().map(StableId::to_string));
    sorted.sort();
    StableId::of_text(&sorted.concat()) == id
}

/// Returns the operators of `old` as `new` finds them in a checkpoint that an earlier release has written.
pub fn as_stored_earlier(
    old: &Plan,
    of_old: &ProgramIdentity,
    new: &Plan,
    of_new: &ProgramIdentity,
) -> Vec<OperatorIdentity> {
    let all = identities(old);
    let stored = Vec::from_iter(of_old.operators.iter().map(|(node, operator)| {
        let (id, mut lineage) = all[*node as usize].clone();
        if let Some(lineage) = &mut lineage {
            lineage.fields = Some(operator.state.fields.iter().map(|field| (field.text(), false)).collect());
        }
        (id, &operator.stream, StoredIdentity { identity: None, lineage })
    }));
    let stored = stored.iter().map(|(id, stream, identity)| StoredOperator { id: *id, stream, identity });
    current(&Vec::from_iter(stored), new, of_new)
}

/// Returns the current form of stored identities, for matching them to `program`.
pub fn current(stored: &[StoredOperator], plan: &Plan, program: &ProgramIdentity) -> Vec<OperatorIdentity> {
    let convert = |operator: &StoredOperator| {
        let unknown = || StateIdentity { shape: define!("unknown", operator.id), ..StateIdentity::default() };
        let state = operator.identity.identity.clone().unwrap_or_else(unknown);
        OperatorIdentity { id: operator.id, stream: Arc::from(operator.stream), state }
    };
    let mut converted = Vec::from_iter(stored.iter().map(convert));
    if stored.iter().all(|operator| operator.identity.identity.is_some()) {
        return converted;
    }
    let old = Vec::from_iter(stored.iter().map(|operator| (operator.id, operator.identity.lineage.clone())));
    let all = identities(plan);
    let new = Vec::from_iter(program.operators.keys().map(|node| all[*node as usize].clone()));
    for ((node, operator), found) in program.operators.iter().zip(lineage::predecessors(&old, &new)) {
        let Some(found) = found else { continue };
        let mut state = operator.state.clone();
        if let Some((before, now)) = found.lineages {
            restore_differences(&mut state, before, now);
        }
        if let Some(fields) = old[found.from].1.as_ref().and_then(|lineage| lineage.fields.as_ref())
            && !matches!(plan.nodes[*node as usize].op, Op::Table(_))
        {
            // The fields of a table and the inputs of a sequence were not listed, nor were whole records.
            let has_parts = state.fields.iter().any(|field| field.alias.is_some());
            let was_listed = |field: &HeldField| field.alias.is_some() == has_parts && *field.name != *HeldField::WHOLE;
            state.fields.retain(|field| !was_listed(field) || fields.iter().any(|(name, _)| *name == field.text()));
        }
        converted[found.from] = OperatorIdentity { state, ..operator.clone() };
    }
    converted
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

//! Matches the states in a checkpoint to the operators of a program.
//!
//! The program may have been edited. An operator gets the state with its stable id, regardless of its node number and
//! stream name. All other operators and states are reported.

use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::manifest::OperatorManifest;
use rarog_dataflow::snapshot::{OperatorStates, hash_check};
use rarog_lang::describe;
use rarog_lang::plan::{NodeId, Plan};
use rarog_lang::stable_id::{StableId, stable_ids};
use std::collections::BTreeMap;

/// Which states were kept, started empty or dropped.
pub struct ResumeReport {
    /// One line per affected operator.
    pub lines: Vec<String>,
    /// A summary, if the program has changed.
    pub brief: Option<String>,
}

/// Descriptions of the stateful operators of a program and a checkpoint, by which of the two has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateFit {
    /// Operators of the program that continue with the state in the checkpoint.
    pub kept: Vec<String>,
    /// Operators of the program that have no state in the checkpoint.
    pub new: Vec<String>,
    /// Operators that only the checkpoint has.
    pub dropped: Vec<String>,
}

/// The operators of a program that have state, and its identity as a whole.
pub struct StatefulProgram {
    /// A hash of the stable ids of all operators.
    pub id: StableId,
    /// Operators with state, without their parts.
    pub operators: BTreeMap<NodeId, OperatorManifest>,
}

impl StatefulProgram {
    pub fn of(plan: &Plan) -> StatefulProgram {
        let ids = stable_ids(plan);
        let operator = |(node, id): (usize, &StableId)| {
            let of = &plan.nodes[node];
            let stream = plan.streams[of.stream as usize].name.to_string();
            let does = describe::operator(plan, of);
            of.op
                .has_state()
                .then(|| (node as NodeId, OperatorManifest { id: *id, stream, does, version: 0, parts: Vec::new() }))
        };
        let operators = ids.iter().enumerate().filter_map(operator).collect();
        let mut sorted: Vec<String> = ids.iter().map(StableId::to_string).collect();
        sorted.sort();
        let (high, low) = rarog_lang::hash::hash128(sorted.concat().as_bytes());
        StatefulProgram { id: StableId(high, low), operators }
    }

    /// Compares this program with the operators of a checkpoint.
    pub fn fit(&self, stored: &[OperatorManifest]) -> StateFit {
        let has = |id: &StableId| stored.iter().any(|operator| operator.id == *id);
        let (kept, new): (Vec<_>, Vec<_>) = self.operators.values().partition(|operator| has(&operator.id));
        let is_dropped = |stored: &&OperatorManifest| kept.iter().all(|operator| operator.id != stored.id);
        let dropped = stored.iter().filter(is_dropped).map(what).collect();
        StateFit { kept: kept.into_iter().map(what).collect(), new: new.into_iter().map(what).collect(), dropped }
    }

    /// Assigns the states of a checkpoint to this program's operators.
    pub fn take_over(&self, checkpoint: Checkpoint) -> Result<(OperatorStates, ResumeReport), CheckpointError> {
        let Checkpoint { manifest, states, .. } = checkpoint;
        if manifest.key_hash != hash_check() {
            return Err(CheckpointError::OtherKeyHash { build: manifest.build });
        }
        let mut stored: BTreeMap<StableId, _> = manifest
            .operators
            .into_iter()
            .zip(states)
            .map(|(operator, state)| (operator.id, (operator, state)))
            .collect();
        let (mut taken, mut lines, of_program) = (OperatorStates::new(), Vec::new(), self.operators.len());
        let changed = manifest.program != self.id;
        for (node, operator) in &self.operators {
            let what = what(operator);
            match stored.remove(&operator.id) {
                Some((_, state)) => {
                    taken.insert(*node, state);
                    if changed {
                        lines.push(format!("kept: {what}"));
                    }
                }
                None => lines.push(format!("new, starts without state: {what}")),
            }
        }
        for (operator, _) in stored.values() {
            lines.push(format!("dropped with its state: {}", what(operator)));
        }
        if changed {
            let some = if lines.is_empty() { "; it has no stateful operators" } else { "" };
            lines.insert(0, format!("the program has changed since the checkpoint{some}"));
        }
        let brief = (changed && !lines.is_empty()).then(|| {
            let (kept, new, dropped) = (taken.len(), of_program - taken.len(), stored.len());
            format!("the program has changed; stateful operators: {kept} kept, {new} new, {dropped} dropped")
        });
        Ok((taken, ResumeReport { lines, brief }))
    }
}

/// Describes an operator for the user.
pub fn what(operator: &OperatorManifest) -> String {
    format!("stream {}: {}", operator.stream, operator.does)
}

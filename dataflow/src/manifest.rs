//! Describes the states in a checkpoint, and matches them to the operators of a program.
//!
//! The program may have been edited. An operator gets the state that has its [identity](rarog_plan::identity). All other
//! operators and states are reported.

use crate::migrate;
use crate::operators::sequence::without_history;
use crate::state::snapshot::{OperatorState, OperatorStates, SnapshotError};
use rarog_plan::describe;
use rarog_plan::edit::OperatorOutcome;
use rarog_plan::identity::migrate::{StoredIdentity, StoredOperator, current, is_program};
use rarog_plan::identity::{Inheritance, ProgramIdentity, StableId, StateMatch};
use rarog_plan::plan::{Node, NodeId, Op, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Describes the serialized state of an operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OperatorManifest {
    pub id: StableId,
    /// Finds its successor in an edited program.
    #[serde(flatten)]
    pub identity: StoredIdentity,
    /// The stream that defines it.
    pub stream: String,
    /// A description for the user.
    pub does: String,
    /// See [`OperatorState::version`].
    pub version: u32,
    pub parts: Vec<StatePart>,
}

/// Describes a part of a state, or an attachment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatePart {
    /// The key bin, or `None` for unkeyed data.
    pub bin: Option<u8>,
    /// The length in bytes.
    pub length: u64,
    /// CRC-32.
    pub crc: u32,
}

/// The manifest entries for the parts of a state.
pub fn parts(state: &OperatorState) -> Vec<StatePart> {
    let part =
        |(bin, bytes): (Option<u8>, &[u8])| StatePart { bin, length: bytes.len() as u64, crc: crc32fast::hash(bytes) };
    state.parts().map(part).collect()
}

impl OperatorManifest {
    /// Takes the operator's state from the front of `rest`. Returns `None` if that is too short.
    pub fn read_state(&self, rest: &mut &[u8]) -> Option<Result<OperatorState, SnapshotError>> {
        let mut state = OperatorState { version: self.version, ..OperatorState::default() };
        for part in &self.parts {
            let bytes = rest.split_off(..usize::try_from(part.length).ok()?)?;
            if let Err(error) = state.add_part(part.bin, bytes.to_vec()) {
                return Some(Err(error));
            }
        }
        // This verifies both the checksums and the order of the parts.
        Some(if parts(&state) == self.parts { Ok(state) } else { Err(SnapshotError::Damaged) })
    }
}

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
    /// The durations of kept operators that have changed.
    pub changed: Vec<String>,
}

/// The operators of a program that have state, and its identity as a whole.
pub struct StatefulProgram {
    /// See [`ProgramIdentity::id`].
    pub id: StableId,
    plan: Arc<Plan>,
    identity: ProgramIdentity,
    /// Operators with state, without their parts.
    pub operators: BTreeMap<NodeId, OperatorManifest>,
    /// The sequences that start with an absence.
    needing_history: Vec<NodeId>,
    /// The operators whose results depend on earlier records.
    remembering: Vec<NodeId>,
}

impl StatefulProgram {
    pub fn of(plan: &Arc<Plan>) -> StatefulProgram {
        let identity = ProgramIdentity::of(plan);
        let operators = identity.operators.iter().map(|(node, operator)| {
            let manifest = OperatorManifest {
                id: operator.id,
                identity: operator.state.clone().into(),
                stream: operator.stream.to_string(),
                does: describe::operator(plan, &plan.nodes[*node as usize]),
                version: 0,
                parts: Vec::new(),
            };
            (*node, manifest)
        });
        let operators = operators.collect();
        let needs_history = |(id, node): &(NodeId, &Node)| {
            matches!(&node.op, Op::Sequence(of) if of.starts_with_absence()) && plan.key_clock(*id).is_none()
        };
        let needing_history = (0..).zip(&plan.nodes).filter(needs_history).map(|(id, _)| id).collect();

        let remembering =
            (0..).zip(&plan.nodes).filter(|(_, node)| node.op.remembers_records()).map(|(id, _)| id).collect();
        StatefulProgram { id: identity.id, plan: plan.clone(), identity, operators, needing_history, remembering }
    }

    fn matched(&self, stored: &[OperatorManifest]) -> StateMatch {
        let stored = stored.iter().map(|of| StoredOperator { id: of.id, stream: &of.stream, identity: &of.identity });
        let old = current(&Vec::from_iter(stored), &self.plan, &self.identity);
        StateMatch::new(&old, &Vec::from_iter(self.identity.operators.values()))
    }

    /// Returns the operators that continue with the state of a stored one.
    pub fn heirs(&self, stored: &[OperatorManifest]) -> BTreeMap<NodeId, Inheritance> {
        let heirs = self.operators.keys().zip(self.matched(stored).heirs);
        heirs.filter_map(|(node, found)| Some((*node, found?))).collect()
    }

    pub fn outcome(&self, stored: &[OperatorManifest]) -> OperatorOutcome {
        let heirs = self.heirs(stored);
        let mut outcome = OperatorOutcome::default();
        for node in &self.remembering {
            let OperatorManifest { stream, does, .. } = &self.operators[node];
            match heirs.get(node) {
                Some(heir) => outcome.add_kept(stream, &heir.notes),
                None => outcome.add_new(stream, does),
            }
        }
        let kept: std::collections::BTreeSet<usize> = heirs.values().map(|heir| heir.from).collect();
        for (_, operator) in stored.iter().enumerate().filter(|(index, _)| !kept.contains(index)) {
            outcome.add_lost(&operator.stream, &operator.does);
        }
        outcome
    }

    /// Compares this program with the operators of a checkpoint.
    pub fn fit(&self, stored: &[OperatorManifest]) -> StateFit {
        let StateMatch { heirs, reasons } = self.matched(stored);
        let mut fit = StateFit::default();
        let mut orphans: BTreeMap<usize, &OperatorManifest> = stored.iter().enumerate().collect();
        for (operator, heir) in self.operators.values().zip(heirs) {
            let Some(Inheritance { from, notes, durations, dropped, .. }) = heir else {
                fit.new.push(describe_operator(operator));
                continue;
            };
            orphans.remove(&from);
            fit.kept.push([&[describe_operator(operator)], &durations[..], &notes[..]].concat().join("; "));
            fit.dropped.extend(dropped.iter().map(|call| format!("stream {}: {call}", operator.stream)));
            fit.changed.extend(durations.iter().map(|change| format!("stream {}: {change}", operator.stream)));
        }
        for (index, operator) in orphans {
            let reason = reasons.get(&index).map(|reason| format!("; {reason}")).unwrap_or_default();
            fit.dropped.push(describe_operator(operator) + &reason);
        }
        fit
    }

    /// Assigns the states of a checkpoint to this program's operators.
    pub fn take_over(
        &self,
        program: StableId,
        stored: &[OperatorManifest],
        mut states: Vec<OperatorState>,
    ) -> (OperatorStates, ResumeReport) {
        let heirs = self.heirs(stored);
        let is_dropped_sequence =
            |index: &usize| stored[*index].does.contains(" -> ") && !heirs.values().any(|heir| heir.from == *index);
        let lost = |node: &NodeId| {
            // The edit may also have renamed the stream.
            let is_predecessor = |index: &usize| {
                stored[*index].stream == self.operators[node].stream || stored[*index].does.starts_with("not ")
            };
            let mut dropped = (0..stored.len()).filter(is_predecessor).filter(is_dropped_sequence);
            Some((*node, without_history(&dropped.find_map(|index| migrate::watermark(states.get(index)?))?)))
        };
        let mut taken: OperatorStates =
            self.needing_history.iter().filter(|node| !heirs.contains_key(node)).filter_map(lost).collect();
        let take = |(node, Inheritance { from, edit, .. })| {
            Some((node, OperatorState { edit, ..std::mem::take(states.get_mut(from)?) }))
        };
        taken.extend(heirs.into_iter().filter_map(take));
        let StateFit { kept, new, dropped, .. } = self.fit(stored);
        let changed = program != self.id && !is_program(&self.plan, program);
        let mut lines: Vec<String> = kept.iter().filter(|_| changed).map(|what| format!("kept: {what}")).collect();
        lines.extend(new.iter().map(|what| format!("new, starts without state: {what}")));
        lines.extend(dropped.iter().map(|what| format!("dropped with its state: {what}")));
        if changed {
            let some = if lines.is_empty() { "; it has no stateful operators" } else { "" };
            lines.insert(0, format!("the program has changed since the checkpoint{some}"));
        }
        let brief = changed.then(|| {
            let kept = kept.len();
            let new = new.len();
            let dropped = dropped.len();
            format!("the program has changed; stateful operators: {kept} kept, {new} new, {dropped} dropped")
        });
        (taken, ResumeReport { lines, brief })
    }
}

/// Describes an operator for the user.
pub fn describe_operator(operator: &OperatorManifest) -> String {
    format!("stream {}: {}", operator.stream, operator.does)
}

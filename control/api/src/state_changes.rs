//! Determines which operators of an edited pipeline keep their state, and what else the edit affects.
//!
//! Used both to preview a deployment and to reject one that would lose state.

use rarog_lang::describe;
use rarog_lang::edit::{Edit, Endpoint, Impact, OperatorOutcome, PositionKeeper};
use rarog_lang::identity::{OperatorIdentity, ProgramIdentity, StateMatch, migrate};
use rarog_lang::plan::{NodeId, Plan};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The effect of an edit on an operator's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StateChange {
    /// The state is kept.
    Kept,
    /// The state is lost.
    Lost,
    /// The operator starts without state.
    New,
}

/// An operator that keeps state across records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatefulOperator {
    /// The stream that it is part of.
    pub stream: String,
    pub does: String,
    /// The effect of the edit on its state.
    pub state: StateChange,
    /// Where the state that is kept differs from what the edited operator would have collected, or why it is lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl StatefulOperator {
    /// Returns whether the operator loses its state.
    pub fn is_lost(&self) -> bool {
        self.state == StateChange::Lost
    }

    pub fn name(&self) -> String {
        let reason = if self.is_lost() { self.notes.first().map(|reason| format!("; {reason}")) } else { None };
        format!("{}: {}{}", self.stream, self.does, reason.unwrap_or_default())
    }
}

/// An effect of an edit on input, pending outputs, alarms or a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EditImpact {
    /// `lost_input`, `reread_input`, `dropped_outputs`, `dropped_alarms`, `removed_input`, `new_input`,
    /// `repeated_outputs`, `unread_history` or `unknown`.
    pub kind: String,
    pub detail: String,
    /// Whether it counts as a loss of state.
    pub is_loss: bool,
}

/// What a running pipeline holds that an edit could drop.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HeldResults {
    /// By connector, the checkpointed outputs that wait for a server.
    pub undelivered: BTreeMap<String, u64>,
    /// The active and shelved alarms.
    pub alarms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewind: Option<Rewind>,
}

impl HeldResults {
    /// Adds up those of replicas. Returns `None` unless all are known.
    pub fn sum(replicas: impl Iterator<Item = Option<HeldResults>>) -> Option<HeldResults> {
        let mut sum = HeldResults::default();
        for held in replicas {
            let held = held?;
            sum.alarms += held.alarms;
            sum.rewind = sum.rewind.max(held.rewind);
            for (connector, count) in held.undelivered {
                *sum.undelivered.entry(connector).or_default() += count;
            }
        }
        Some(sum)
    }
}

/// Everything that an edit does to a pipeline.
#[derive(Clone, Debug, Default, Serialize)]
pub struct EditAccount {
    pub operators: Vec<StatefulOperator>,
    pub impacts: Vec<EditImpact>,
}

impl EditAccount {
    /// `operators` are those of [`of_program`].
    pub fn of_change(
        old: &Plan,
        new: &Plan,
        operators: Vec<StatefulOperator>,
        held: Option<HeldResults>,
    ) -> EditAccount {
        // The worker hands the positions over if either version has checkpoints.
        let has_checkpoint = old.needs_checkpoints() || new.needs_checkpoints();
        let keeper = if has_checkpoint { PositionKeeper::Checkpoint } else { PositionKeeper::Servers };
        EditAccount::new(old, Edit::new(&Endpoint::all(old), &Endpoint::all(new), keeper), operators, held)
    }

    /// `added` are the pipelines that the same deployment adds, one of which may be this one under another name.
    pub fn of_removal<'p>(old: &Plan, added: impl Iterator<Item = &'p Plan>, held: Option<HeldResults>) -> EditAccount {
        let added: Vec<Endpoint> = added.flat_map(Endpoint::all).collect();
        EditAccount::new(
            old,
            Edit::new(&Endpoint::all(old), &added, PositionKeeper::Nobody),
            of_program(old, &Plan::default()),
            held,
        )
    }

    /// Is for a deployed program that does not compile.
    pub fn unknown() -> EditAccount {
        let detail = "any state may be lost: this version of rarog cannot compile the deployed program".into();
        EditAccount {
            operators: Vec::new(),
            impacts: vec![EditImpact { kind: "unknown".into(), detail, is_loss: true }],
        }
    }

    fn new(old: &Plan, edit: Edit, operators: Vec<StatefulOperator>, held: Option<HeldResults>) -> EditAccount {
        let mut outcome = OperatorOutcome::default();
        for StatefulOperator { stream, does, state, notes } in &operators {
            match state {
                StateChange::Kept => outcome.add_kept(stream, notes),
                StateChange::New => outcome.add_new(stream, does),
                StateChange::Lost => outcome.add_lost(stream, does),
            }
        }
        let can_hold = old.delivers_once() || old.alarms().next().is_some();
        let held = if can_hold { held } else { Some(held.unwrap_or_default()) };
        let alarms = held.as_ref().map(|held| held.alarms);
        let mut impacts = edit.impacts(&outcome, held.as_ref().map(|held| &held.undelivered), alarms);
        if let Some(rewind) = held.and_then(|held| held.rewind) {
            impacts.push(edit.rewind(rewind == Rewind::Injected));
        }
        let view = |Impact { kind, detail }| EditImpact { kind: kind.name().into(), detail, is_loss: kind.is_loss() };
        EditAccount { operators, impacts: impacts.into_iter().map(view).collect() }
    }

    /// Names what an edit may lose only if its user accepts that.
    pub fn losses(&self) -> impl Iterator<Item = String> {
        let operators = self.operators.iter().filter(|operator| operator.is_lost()).map(StatefulOperator::name);
        operators.chain(self.impacts.iter().filter(|impact| impact.is_loss).map(|impact| impact.detail.clone()))
    }
}

/// Returns the stateful operators of `old`, followed by those that `new` adds.
pub fn of_program(old: &Plan, new: &Plan) -> Vec<StatefulOperator> {
    let [of_old, of_new] = [old, new].map(ProgramIdentity::of);
    compare(old, &of_old, new, &of_new, &Vec::from_iter(of_old.operators.values().cloned()))
}

/// Like [`of_program`], while the state is as an earlier release has stored it.
pub fn of_earlier_state(old: &Plan, new: &Plan) -> Vec<StatefulOperator> {
    let [of_old, of_new] = [old, new].map(ProgramIdentity::of);
    compare(old, &of_old, new, &of_new, &migrate::as_stored_earlier(old, new, &of_new))
}

/// `stored` has the identity in the checkpoint of each operator of `old`.
fn compare(
    old: &Plan,
    of_old: &ProgramIdentity,
    new: &Plan,
    of_new: &ProgramIdentity,
    stored: &[OperatorIdentity],
) -> Vec<StatefulOperator> {
    let operator = |plan: &Plan, node: NodeId, state| {
        let node = &plan.nodes[node as usize];
        let stream = plan.streams[node.stream as usize].name.to_string();
        let does = describe::operator(plan, node);
        node.op.remembers_records().then(|| StatefulOperator { stream, does, state, notes: Vec::new() })
    };
    let StateMatch { heirs: found, mut reasons } = StateMatch::new(stored, &Vec::from_iter(of_new.operators.values()));
    let mut heirs = BTreeMap::new();
    let mut fresh = Vec::new();
    for (node, heir) in of_new.operators.keys().zip(found) {
        match heir {
            Some(heir) => _ = heirs.insert(heir.from, heir),
            None => fresh.extend(operator(new, *node, StateChange::New)),
        }
    }
    let mut operators = Vec::new();
    for (index, node) in of_old.operators.keys().enumerate() {
        let Some(lost) = operator(old, *node, StateChange::Lost) else { continue };
        let Some(heir) = heirs.remove(&index) else {
            operators.push(StatefulOperator { notes: Vec::from_iter(reasons.remove(&index)), ..lost });
            continue;
        };
        let notes = [heir.durations, heir.notes].concat();
        operators.push(StatefulOperator { state: StateChange::Kept, notes, ..lost.clone() });
        operators.extend(heir.dropped.into_iter().map(|does| StatefulOperator { does, ..lost.clone() }));
    }
    operators.into_iter().chain(fresh).collect()
}

/// What a restart would undo, because a sink is down and no checkpoint has its outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Rewind {
    /// Input from sources.
    Input,
    /// Also injected events or replayed dead letters.
    Injected,
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_lang::compile::{CompileOptions, compile};

    fn plan(window: &str, threshold: &str) -> Plan {
        let text = format!(
            "event R:\n    at: timestamp\n    v: int\nstream Sums = R\n    .window({window})\n    .aggregate(n: count())\n\
             stream Firsts = R\n    .limit(3)\nstream Big = R\n    .where(v > {threshold})\n    .emit(v)\n"
        );
        compile(&text, &CompileOptions::default()).plan.expect("it is right")
    }

    #[test]
    fn operators_are_matched_by_definition() {
        let all = of_program(&plan("1m", "1"), &plan("2m", "2"));
        let changes: Vec<_> = all.iter().map(|it| (it.stream.as_str(), it.state)).collect();
        for expected in [("Sums", StateChange::Lost), ("Firsts", StateChange::Kept), ("Sums", StateChange::New)] {
            assert!(changes.contains(&expected), "{expected:?} is not in {changes:?}");
        }
        assert_eq!(changes.len(), 3, "{changes:?}");
    }

    #[test]
    fn edited_condition_keeps_state_with_note() {
        let [old, new] = [1, 2].map(|limit| {
            let text = format!("stream S = R .where(v > {limit}) .aggregate(n: count()) .emit(n)\n");
            compile(&text, &CompileOptions::default()).plan.expect("it is right")
        });
        let [operator] = &of_program(&old, &new)[..] else { panic!("there is one operator") };
        assert_eq!(operator.state, StateChange::Kept);
        assert_eq!(operator.notes, ["the kept values were collected under the old condition"]);
    }
}

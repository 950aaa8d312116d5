//! Merges the checkpoints of keyed replicas.
//!
//! ```text
//!   replica 0: keys a c, window without a key, position ──┬──> keys a b c d, that window, that position
//!   replica 1: keys b d, window without a key, position ──┘
//! ```
//! The result is the checkpoint of the first replica with the keys of the others, so it continues that replica's sessions.
//!
//! Invariant: whatever the result lacks is reported.

use super::positions::{gap, live_position, merge_positions, source_places};
use crate::checkpoint::{
    Checkpoint, CheckpointChain, CheckpointError, InitialState, SharedContent, StatefulProgram, format,
};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::manifest::describe_operator;
use rarog_dataflow::rt::migrate::{ReplicaStates, join_watermarks};
use rarog_dataflow::state::snapshot::{OperatorState, OperatorStates};
use rarog_plan::plan::{Distribution, LookupWait, NodeId, Op, Plan};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The merged checkpoints of a pipeline's replicas.
pub struct MergedContent {
    /// The last chunk that it covers.
    pub chunk: u64,
    pub content: SharedContent,
    /// How the positions of the replicas differ, unless they had read up to the same message.
    pub gap: Option<String>,
    /// The state that could not be merged.
    pub warnings: Vec<String>,
}

/// Merges checkpoints by replica number. Returns `None` if there are none. `replicas` is how many there should be.
pub fn merge_contents(
    contents: BTreeMap<u16, SharedContent>,
    replicas: u16,
    plan: &Arc<Plan>,
    partition_key: &str,
) -> Result<Option<MergedContent>, CheckpointError> {
    let program = StatefulProgram::of(plan);
    let mut copies = BTreeMap::new();
    for (replica, content) in contents {
        copies.insert(replica, InitialState { content, prepared: None }.read(plan, &program)?.checkpoint);
    }
    if copies.is_empty() {
        return Ok(None);
    }
    let gap = gap(&copies, replicas)?;
    let (checkpoint, warnings) = merge(copies, plan, Some(partition_key))?;
    let chunk = checkpoint.manifest.chunk;
    Ok(Some(MergedContent { chunk, content: CheckpointChain::default().extend(checkpoint), gap, warnings }))
}

/// Merges at least one checkpoint. Also returns warnings.
pub(super) fn merge(
    copies: BTreeMap<u16, Checkpoint>,
    plan: &Arc<Plan>,
    partition_key: Option<&str>,
) -> Result<(Checkpoint, Vec<String>), CheckpointError> {
    let mut copies: Vec<Checkpoint> = copies.into_values().collect();
    for copy in &mut copies {
        copy.read_spilled()?;
    }
    let mut warnings = Vec::from_iter(merge_operators(&mut copies, plan, partition_key)?);
    let mut merged = copies.remove(0);
    let mut outputs = merged.take_outputs()?;
    let mut undelivered = 0;
    for mut other in copies {
        merge_positions(&mut merged, &other)?;
        merged.manifest.chunk = merged.manifest.chunk.max(other.manifest.chunk);
        for mut of_sink in other.take_outputs()? {
            if !of_sink.outputs.is_empty() {
                undelivered += of_sink.outputs.len();
                of_sink.sink.is_restored = true;
                of_sink.sink.deferred_from = None;
                outputs.push(of_sink);
            }
        }
    }
    if undelivered > 0 {
        warnings.push(format!("{undelivered} outputs of the other replicas were unconfirmed, so MQTT may repeat them"));
    }
    merged.add_outputs(outputs);
    merged.manifest.layout = None;
    for state in &mut merged.states {
        state.since = None;
    }
    Ok((merged, warnings))
}

/// Moves the keys of all copies into the first. Returns a warning that names the operators for which that is impossible.
fn merge_operators(
    copies: &mut [Checkpoint],
    plan: &Arc<Plan>,
    partition_key: Option<&str>,
) -> Result<Option<String>, CheckpointError> {
    let program = StatefulProgram::of(plan);
    let heirs: Vec<_> = copies.iter().map(|copy| program.heirs(&copy.manifest.operators)).collect();
    let mut taken = vec![OperatorStates::new(); copies.len()];
    let mut unmerged = Vec::new();
    for node in heirs[0].keys() {
        let op = &plan.nodes[*node as usize].op;
        let states = copies.iter().zip(&heirs).filter_map(|(copy, heirs)| Some(&copy.states[heirs.get(node)?.from]));
        let holders = states.filter(|state| state.bins.values().any(|bytes| !bytes.is_empty())).count();
        if !has_disjoint_keys(plan, *node, partition_key, holders) {
            // Every replica has all rows of a table.
            if op.remembers_records() && !matches!(op, Op::Table(_)) {
                unmerged.push(describe_operator(&program.operators[node]));
            }
            continue;
        }
        for ((copy, heirs), taken) in copies.iter_mut().zip(&heirs).zip(&mut taken) {
            if let Some(heir) = heirs.get(node) {
                let state = std::mem::take(&mut copy.states[heir.from]);
                taken.insert(*node, OperatorState { edit: heir.edit.clone(), ..state });
            }
        }
    }
    let mut aligned = align_watermarks(copies, taken, plan)?;
    let first = &mut copies[0];
    for (node, mut state) in aligned.remove(0) {
        for other in aligned.iter_mut().filter_map(|states| states.remove(&node)) {
            if (other.version, &other.edit) != (state.version, &state.edit) {
                return Err(CheckpointError::MixedVersions { operator: describe_operator(&program.operators[&node]) });
            }
            for (bin, bytes) in other.bins {
                state.bins.entry(bin).or_default().extend(bytes);
            }
        }
        let heir = &heirs[0][&node];
        let operator = &mut first.manifest.operators[heir.from];
        // An operator whose watermark was aligned has serialized its state again, as the edited program has it.
        if state.edit.take().is_none() && heir.edit.is_some() {
            operator.clone_from(&program.operators[&node]);
        }
        operator.version = state.version;
        operator.parts = format::parts(&state);
        first.states[heir.from] = state;
    }
    if unmerged.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!(
        "state without the partition key cannot be merged, so only that of the first replica is kept: {}",
        unmerged.join("; ")
    )))
}

/// Returns whether an operator has keys, and each is in only one of the `holders` replicas that have any.
fn has_disjoint_keys(plan: &Plan, node: NodeId, partition_key: Option<&str>, holders: usize) -> bool {
    let op = &plan.nodes[node as usize].op;
    match op {
        Op::Table(_) => false,
        // It has no state once the tables are loaded.
        Op::Lookup(lookup) if lookup.wait != LookupWait::Watermark => true,
        Op::Lookup(_) => holders <= 1 || partition_key.is_some_and(|field| plan.is_divided_by(node, field)),
        _ if matches!(op, Op::Distinct { .. }) || matches!(op.properties().distribution, Distribution::ByKey(_)) => {
            holders <= 1 || partition_key.is_some_and(|field| plan.is_keyed_by(node, field))
        }
        _ => false,
    }
}

/// Gives the states of all copies the same watermarks, and the source numbers of the first.
fn align_watermarks(
    copies: &[Checkpoint],
    states: Vec<OperatorStates>,
    plan: &Arc<Plan>,
) -> Result<Vec<OperatorStates>, CheckpointError> {
    let first = live_position(&copies[0])?;
    let mut replicas = Vec::new();
    for (copy, states) in copies.iter().zip(states) {
        let places = source_places(first, live_position(copy)?);
        let sources = places.into_iter().map(|place| place.map(|place| place as u32)).collect();
        replicas.push(ReplicaStates { states, sources: Some(Arc::new(sources)) });
    }
    join_watermarks(plan, ClockMode::live(first.sources.len().max(1)), replicas).map_err(CheckpointError::Operators)
}

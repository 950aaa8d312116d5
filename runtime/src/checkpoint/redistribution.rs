//! Redistributes the states of a pipeline's replicas when it is rescaled.
//!
//! ```text
//!   replica 0: bins 0 2 4 …, window without a key ──┬──> new replica 0: bins 0 3 6 …, that window
//!   replica 1: bins 1 3 5 …                       ──┼──> new replica 1: bins 1 4 7 …
//!                                                   └──> new replica 2: bins 2 5 8 …
//! ```
//! An operator keyed by the field that partitions records among replicas is split by bins. Other state cannot be split:
//! each new replica continues with that of the old replica with the same number.
//!
//! Invariant: no part of a state goes to two new replicas, except tables, which every replica holds in full.

use crate::checkpoint::chain::{CheckpointChain, SharedContent};
use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::format::{self, Checkpoint};
use crate::checkpoint::manifest::{InputPosition, LivePosition, Manifest, OperatorManifest, SourcePosition};
use crate::checkpoint::prepared::{InitialState, ReadState};
use crate::checkpoint::resume::{StatefulProgram, describe_operator};
use crate::output::delivery::sink_outputs::SinkOutputs;
use rarog_connectors::partitions::PartitionPosition;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::rt::{ReplicaStates, join_watermarks};
use rarog_dataflow::state::snapshot::{OperatorState, peer};
use rarog_plan::plan::{NodeId, Plan, ReplicaDivision, StateDivision};
use rarog_plan::stable_id::StableId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A replica after rescaling.
#[derive(Clone, Copy, Debug)]
pub struct NewReplica<'r> {
    pub replica: usize,
    /// How records are partitioned from now on.
    pub division: ReplicaDivision<'r>,
    /// The field that partitioned them so far.
    pub field_before: Option<&'r str>,
    /// The names of its sources, which differ between replicas.
    pub sources: &'r [String],
    /// By client id, the topics of the markers after which it starts.
    pub markers: &'r BTreeMap<String, String>,
}

/// The state of a new replica.
pub struct RedistributedState {
    /// The last chunk that it covers.
    pub chunk: u64,
    pub content: SharedContent,
    /// A message for the user if state was lost.
    pub note: Option<String>,
}

/// The last checkpoints of the old replicas, by replica number.
type OldReplicas = BTreeMap<usize, Checkpoint>;

/// Builds the state of one new replica from the last checkpoints of the old ones, by replica number. Returns `None` if
/// there are none.
pub fn redistribute(
    old: BTreeMap<usize, SharedContent>,
    plan: &Arc<Plan>,
    new: &NewReplica<'_>,
) -> Result<Option<RedistributedState>, CheckpointError> {
    let program = StatefulProgram::of(plan);
    let read = |(replica, content)| {
        let ReadState { mut checkpoint, .. } = InitialState { content, prepared: None }.read(plan, &program)?;
        checkpoint.read_spilled()?;
        Ok::<_, CheckpointError>((replica, checkpoint))
    };
    let old = old.into_iter().map(read).collect::<Result<_, _>>()?;
    Ok(divide(old, plan, new)?.map(|(checkpoint, note)| {
        let chunk = checkpoint.manifest.chunk;
        RedistributedState { chunk, content: CheckpointChain::default().extend(checkpoint), note }
    }))
}

/// Like [`redistribute`], for parsed checkpoints. Returns the state and [`RedistributedState::note`].
pub(super) fn divide(
    mut old: OldReplicas,
    plan: &Arc<Plan>,
    new: &NewReplica<'_>,
) -> Result<Option<(Checkpoint, Option<String>)>, CheckpointError> {
    let program = StatefulProgram::of(plan);
    let seen = |(_, checkpoint): &(&usize, &Checkpoint)| clocks(&checkpoint.manifest);
    let Some((&leader, newest)) = old.iter().max_by_key(seen) else { return Ok(None) };
    let mut manifest = newest.manifest.clone();
    let chunk = old.values().map(|checkpoint| checkpoint.manifest.chunk).max().unwrap_or_default();
    (manifest.chunk, manifest.operators, manifest.attachments, manifest.sinks) = (chunk, vec![], vec![], vec![]);
    manifest.outputs.clear();
    manifest.input = InputPosition::Live(positions(&old, leader, new)?);
    let before = ReplicaDivision { replicas: old.len(), field: new.field_before };
    let (nodes, edited) = stored_ids(&program, &mut old);
    // State held by a single replica is complete regardless of the old key, for example if no record had that key
    // field.
    let undivided: BTreeSet<NodeId> = nodes.keys().copied().filter(|node| holders(&old, nodes[node]) == 1).collect();
    let divided = |node: NodeId| {
        let replicas = if undivided.contains(&node) { 1 } else { before.replicas };
        plan.state_division(node, ReplicaDivision { replicas, ..before }, new.division)
    };
    let is_merged = |node: &NodeId| !matches!(divided(*node), StateDivision::Replica { .. } | StateDivision::Copy);
    align_watermarks(&mut old, plan, new, nodes.iter().filter(|(node, _)| is_merged(node)))?;
    let mut states = Vec::new();
    let mut lost = BTreeSet::new();
    for (node, operator) in nodes {
        let found: BTreeMap<usize, _> = old
            .iter()
            .filter_map(|(replica, checkpoint)| Some((*replica, find_state(checkpoint, operator)?)))
            .collect();
        let Some((description, first)) = found.get(&leader).or_else(|| found.values().next()).copied() else {
            continue;
        };
        let mut state = OperatorState { since: None, bins: BTreeMap::new(), ..first.clone() };
        let division = divided(node);
        if let StateDivision::Replica { .. } = division {
            let is_dropped = |replica: &usize| *replica >= new.division.replicas && new.replica == 0;
            if found.keys().any(is_dropped) {
                lost.insert(describe_operator(description));
            }
            let Some((_, own)) = found.get(&new.replica) else { continue };
            state = OperatorState { since: None, ..(*own).clone() };
        } else if division == StateDivision::Copy {
            state.bins.clone_from(&first.bins);
        } else {
            for (_, part) in found.values() {
                if (part.version, &part.accumulators) != (first.version, &first.accumulators) {
                    return Err(CheckpointError::MixedVersions { operator: describe_operator(description) });
                }
                let is_owned =
                    |bin: u8| division == StateDivision::All || peer(bin, new.division.replicas) == new.replica;
                for (bin, bytes) in part.bins.iter().filter(|(bin, _)| is_owned(**bin)) {
                    state.bins.entry(*bin).or_default().extend_from_slice(bytes);
                }
            }
        }
        let version = state.version;
        let parts = format::parts(&state);
        // An operator whose watermark was aligned has reserialized its state with its current accumulators.
        let is_rewritten = state.accumulators.take().is_none() && edited.contains(&node);
        let description = if is_rewritten { &program.operators[&node] } else { description };
        manifest.operators.push(OperatorManifest { version, parts, ..description.clone() });
        states.push(state);
    }
    let mut checkpoint = Checkpoint { manifest, states, attachments: vec![] };
    let mut outputs = Vec::new();
    for (replica, mut of) in old {
        let of_replica = of.take_outputs()?;
        if replica % new.division.replicas == new.replica {
            outputs.extend(of_replica);
        }
    }
    checkpoint.add_outputs(unsent(outputs));
    let note = (!lost.is_empty()).then(|| {
        let lost: Vec<String> = lost.into_iter().collect();
        format!("the state of some replicas is lost, because it cannot be redistributed: {}", lost.join("; "))
    });
    Ok(Some((checkpoint, note)))
}

/// Returns the id under which the state of each operator is stored, and the operators whose accumulators were edited.
fn stored_ids(program: &StatefulProgram, old: &mut OldReplicas) -> (BTreeMap<NodeId, StableId>, BTreeSet<NodeId>) {
    let mut ids = BTreeMap::new();
    let mut edited = BTreeSet::new();
    for Checkpoint { manifest, states, .. } in old.values_mut() {
        for (node, heir) in program.heirs(&manifest.operators) {
            ids.insert(node, manifest.operators[heir.from].id);
            edited.extend(heir.accumulators.is_some().then_some(node));
            states[heir.from].accumulators = heir.accumulators;
        }
    }
    (ids, edited)
}

/// Combines the pending outputs of several replicas: renumbers them uniquely and marks them as unsent.
fn unsent(mut of_sinks: Vec<SinkOutputs>) -> Vec<SinkOutputs> {
    let mut next = of_sinks.iter().map(|of| of.sink.next).max().unwrap_or_default();
    for SinkOutputs { sink, outputs } in &mut of_sinks {
        (sink.client, sink.member, sink.deferred_from) = (String::new(), 0, None);
        for output in outputs {
            output.tag = next;
            next += 1;
        }
    }
    for of in &mut of_sinks {
        of.sink.next = next;
    }
    of_sinks
}

/// Returns an operator's manifest entry and state in a checkpoint.
fn find_state(checkpoint: &Checkpoint, operator: StableId) -> Option<(&OperatorManifest, &OperatorState)> {
    let place = checkpoint.manifest.operators.iter().position(|of| of.id == operator)?;
    Some((&checkpoint.manifest.operators[place], &checkpoint.states[place]))
}

/// Counts the replicas in which an operator has keyed state.
fn holders(old: &OldReplicas, operator: StableId) -> usize {
    let states = old.values().filter_map(|checkpoint| find_state(checkpoint, operator));
    states.filter(|(_, state)| state.bins.values().any(|bytes| !bytes.is_empty())).count()
}

/// Aligns the watermarks of these operators across the old replicas, which each saw different records.
fn align_watermarks<'n>(
    old: &mut OldReplicas,
    plan: &Arc<Plan>,
    new: &NewReplica<'_>,
    operators: impl Iterator<Item = (&'n NodeId, &'n StableId)> + Clone,
) -> Result<(), CheckpointError> {
    let mut replicas = Vec::new();
    let mut taken = Vec::new();
    for checkpoint in old.values_mut() {
        let InputPosition::Live(position) = &checkpoint.manifest.input else { return Err(CheckpointError::NotLive) };
        let sources = match_sources(&position.sources, new.sources).into_iter().map(|place| place.map(|it| it as u32));
        let mut states = BTreeMap::new();
        let mut from = Vec::new();
        for (node, id) in operators.clone() {
            let Some(place) = checkpoint.manifest.operators.iter().position(|of| of.id == *id) else { continue };
            states.insert(*node, std::mem::take(&mut checkpoint.states[place]));
            from.push((*node, place));
        }
        replicas.push(ReplicaStates { states, sources: Some(Arc::new(sources.collect())) });
        taken.push(from);
    }
    let clock_mode = ClockMode::live(new.sources.len());
    let joined = join_watermarks(plan, clock_mode, replicas).map_err(CheckpointError::Operators)?;
    for ((checkpoint, mut states), from) in old.values_mut().zip(joined).zip(taken) {
        for (node, place) in from {
            checkpoint.states[place] = states.remove(&node).unwrap_or_default();
        }
    }
    Ok(())
}

/// Returns the lowest source clock and the chunk number, to compare the progress of replicas.
fn clocks(manifest: &Manifest) -> (Option<i64>, u64) {
    let clock = match &manifest.input {
        InputPosition::Live(position) => position.sources.iter().map(|source| source.clock).min().flatten(),
        InputPosition::File(_) => None,
    };
    (clock, manifest.chunk)
}

/// Maps each new source to an old one by name, or else by filter, because the client id prefix differs between
/// replicas.
fn match_sources(before: &[SourcePosition], names: &[String]) -> Vec<Option<usize>> {
    let filter = |name: &str| name.split_once(' ').map(|(_, filter)| filter.to_owned());
    let mut taken: BTreeSet<usize> = (0..before.len()).filter(|place| names.contains(&before[*place].name)).collect();
    let place = |name: &String| {
        if let Some(same) = before.iter().position(|source| source.name == *name) {
            return Some(same);
        }
        let is_match =
            |(place, source): &(usize, &SourcePosition)| !taken.contains(place) && filter(&source.name) == filter(name);
        let found = before.iter().enumerate().find(is_match).map(|(place, _)| place);
        taken.extend(found);
        found
    };
    names.iter().map(place).collect()
}

/// Builds the start position of a new replica: its own sources, with the event times of the old ones.
fn positions(old: &OldReplicas, leader: usize, new: &NewReplica<'_>) -> Result<LivePosition, CheckpointError> {
    let live = |checkpoint: &Checkpoint| match &checkpoint.manifest.input {
        InputPosition::Live(position) => Ok(position.clone()),
        InputPosition::File(_) => Err(CheckpointError::NotLive),
    };
    let fresh = |name: &String| SourcePosition { name: name.clone(), ..SourcePosition::default() };
    let mut sources: Vec<SourcePosition> = new.sources.iter().map(fresh).collect();
    let mut partitions: BTreeMap<String, Vec<PartitionPosition>> = BTreeMap::new();
    for checkpoint in old.values() {
        let position = live(checkpoint)?;
        for (name, of) in &position.partitions {
            partitions.entry(name.clone()).or_default().extend_from_slice(of);
        }
        for (source, place) in sources.iter_mut().zip(match_sources(&position.sources, new.sources)) {
            let Some(before) = place.map(|place| &position.sources[place]) else { continue };
            (source.clock, source.time) = (source.clock.max(before.clock), source.time.max(before.time));
            if before.clock.is_some() && before.clock == source.clock {
                source.is_untimed = before.is_untimed;
            }
            source.silent_since = source.silent_since.max(before.silent_since);
        }
    }
    // In a rescale, all replicas have the same offsets. In a backup they may differ, so keep the lowest.
    for positions in partitions.values_mut() {
        positions.sort_unstable_by(|one, other| (&one.id, one.offset).cmp(&(&other.id, other.offset)));
        positions.dedup_by(|later, first| later.id == first.id);
    }
    // Replicas with a partition key all decode every message, so any of them has the whole state of the codecs.
    let (timers, codecs) = live(&old[&leader]).map(|position| (position.timers, position.codecs.clone()))?;
    Ok(LivePosition {
        sources,
        clients: vec![],
        ended: false,
        timers,
        markers: new.markers.clone(),
        codecs,
        partitions,
        ..LivePosition::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::manifest::SinkManifest;
    use bytes::Bytes;
    use rarog_connectors::message::{Output, SendOptions};
    use rarog_lang::compile::{CompileOptions, compile};

    const PROGRAM: &str =
        "stream Sums = R.partition_by(k).aggregate(k: k, t: sum(v))\nstream Few = R.limit(9).emit(v: v)\n";

    /// Builds a replica's checkpoint with this clock, sums in these bins, and `left` records remaining in its limit.
    fn replica_checkpoint(plan: &Plan, clock: i64, bins: &[u8], left: u8) -> SharedContent {
        let program = StatefulProgram::of(plan);
        let mut operators = Vec::new();
        let mut states = Vec::new();
        for (node, mut operator) in program.operators {
            let is_keyed = matches!(plan.nodes[node as usize].op, rarog_plan::plan::Op::AggregateRunning { .. });
            let (common, bins) = if is_keyed { (vec![clock as u8], bins) } else { (vec![left], &[][..]) };
            let bins = bins.iter().map(|bin| (*bin, vec![*bin])).collect();
            let state = OperatorState { version: 1, common, bins, ..OperatorState::default() };
            operator.parts = format::parts(&state);
            operators.push(operator);
            states.push(state);
        }
        let source =
            SourcePosition { name: format!("client-{left} in"), clock: Some(clock), ..SourcePosition::default() };
        let position = LivePosition { sources: vec![source], clients: vec!["old".into()], ..LivePosition::default() };
        let manifest =
            Manifest { input: InputPosition::Live(position), ..Manifest::example(clock as u64, program.id, operators) };
        CheckpointChain::default().extend(Checkpoint { manifest, states, attachments: vec![] })
    }

    #[test]
    fn merged_outputs_are_renumbered() {
        let output = |tag| Output {
            topic: "t".into(),
            payload: Bytes::new(),
            rarog_id: "id".into(),
            options: SendOptions::default(),
            tag,
            metadata: None,
        };
        let sink = |client: &str, next| SinkManifest {
            client: client.into(),
            connector: "c".into(),
            next,
            ..SinkManifest::default()
        };
        let of =
            |client, next, tags: [u64; 2]| SinkOutputs { sink: sink(client, next), outputs: tags.map(output).into() };
        let together = unsent(vec![of("a", 7, [5, 6]), of("b", 8, [6, 7])]);
        assert_eq!(together, [of("", 12, [8, 9]), of("", 12, [10, 11])]);
    }

    #[test]
    fn only_keyed_state_is_redistributed() {
        let plan = Arc::new(compile(PROGRAM, &CompileOptions::default()).plan.expect("it compiles"));
        let old = || {
            BTreeMap::from([
                (0, replica_checkpoint(&plan, 7, &[0, 2], 3)),
                (1, replica_checkpoint(&plan, 8, &[1, 3], 4)),
            ])
        };
        let sources = ["new in".to_owned()];
        let markers = BTreeMap::from([("new".to_owned(), "marker".to_owned())]);
        let part = |replica, replicas, field_before| {
            let division = ReplicaDivision { replicas, field: Some("k") };
            let new = NewReplica { replica, division, field_before, sources: &sources, markers: &markers };
            let redistributed =
                redistribute(old(), &plan, &new).expect("valid checkpoints").expect("there is something");
            let RedistributedState { chunk, content, note } = redistributed;
            let state = InitialState { content, prepared: None }.read(&plan, &StatefulProgram::of(&plan));
            let checkpoint = state.expect("valid checkpoint").checkpoint;
            let InputPosition::Live(position) = &checkpoint.manifest.input else { panic!("it is live") };
            assert_eq!((chunk, position.sources[0].clock, &position.markers), (8, Some(8), &markers));
            let bins: Vec<u8> = checkpoint.states.iter().flat_map(|state| state.bins.keys().copied()).collect();
            let limits = checkpoint.states.iter().filter(|state| state.bins.is_empty()).map(|state| state.common[0]);
            (bins, limits.collect::<Vec<u8>>(), note.is_some())
        };
        assert_eq!(part(0, 1, Some("k")), (vec![0, 1, 2, 3], vec![3], true), "the other replica's limit count is lost");
        assert_eq!(part(0, 3, Some("k")), (vec![0, 3], vec![3], false));
        assert_eq!(part(1, 3, Some("k")), (vec![1], vec![4], false));
        assert_eq!(part(2, 3, Some("k")), (vec![2], vec![], false));
        // With another old key, both replicas may hold partial state for a key, which cannot be merged.
        assert_eq!(part(0, 1, Some("l")), (vec![0, 2], vec![3], true));
        assert_eq!(part(1, 3, Some("l")), (vec![1, 3], vec![4], false));
    }
}

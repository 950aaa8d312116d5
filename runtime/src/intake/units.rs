//! Assigns input units and sinks to the members of a computation.

use super::remote_end::RemoteEnd;
use crate::checkpoint::LivePosition;
use crate::order::InputRelations;
use crate::reader::dataset::has_lake_tables;
use crate::wiring::file_share::{AssignedFile, FileShare, assign_files};
use crate::wiring::{SinkEndpoint, SourceEndpoint, SourceRoute, Wiring};
use rarog_connectors::connector::{SinkSetup, SourceUnits};
use rarog_connectors::partitions::PartitionShare;
use rarog_dataflow::clock::history::HistoryEnd;
use rarog_plan::plan::{Distribution, MessageFormat, NodeId, PartitionKey, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnitReader {
    One(usize),
    /// Every member reads some of its partitions or files.
    All,
}

impl UnitReader {
    pub fn includes(self, member: usize) -> bool {
        self == UnitReader::All || self == UnitReader::One(member)
    }
}

/// The assignment of inputs to members. The primary decides it, and all members share it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InputUnits {
    pub members: usize,
    /// The reader of each source endpoint.
    pub endpoints: Vec<UnitReader>,
    /// The reader of each source in the plan.
    pub sources: Vec<UnitReader>,
    /// By endpoint, the files that matched its glob at the start.
    globs: BTreeMap<usize, Vec<AssignedFile>>,
    /// Whether the pipeline has periodic checkpoints.
    pub has_checkpoints: bool,
    /// Whether the clock of a shared source is the minimum over its readers.
    merges_clocks: bool,
    /// See [`Wiring::ended_history`].
    pub ended_history: Option<Arc<Vec<HistoryEnd>>>,
    /// Whether other members would read some of the input, if the history had ended.
    pub waits_for_history: bool,
}

/// Returns whether the records of an endpoint must all be decoded by one process, which keeps state for that.
fn has_stateful_format(end: &SourceEndpoint, plan: &Plan) -> bool {
    let mut subscriptions = end.routes.iter().flat_map(|route| &route.subscriptions);
    subscriptions.any(
        |index| matches!(&plan.subscriptions[*index as usize].form.format, MessageFormat::Codec(of) if of.is_stateful),
    )
}

/// Returns whether every member opens a sink, for the outputs that it computes.
pub(crate) fn runs_on_all_members(setup: &dyn SinkSetup) -> bool {
    setup.sends_messages() && !setup.delivers_once() || setup.for_worker(1).is_some()
}

fn is_on_primary(wiring: &Wiring, sink: usize) -> bool {
    !runs_on_all_members(&*wiring.sinks[sink].setup)
}

/// Returns the nodes whose outputs the primary sends: those whose sink only it opens, and those that a `.distinct` has
/// spread by its values, which would otherwise lose their order.
pub(crate) fn gathered_outputs(wiring: &Wiring) -> Vec<NodeId> {
    let mut is_spread: Vec<bool> = Vec::new();
    for node in &wiring.plan.nodes {
        is_spread.push(match node.op.properties().distribution {
            Distribution::ByKey(key) => matches!(key, PartitionKey::Values(_)),
            Distribution::Single => false,
            Distribution::Anywhere | Distribution::WholeChunks => {
                node.inputs.iter().any(|input| is_spread.get(*input as usize) == Some(&true))
            }
        });
    }
    let sending = (0..).zip(&wiring.sending).filter_map(|(node, output)| Some((node, output.as_ref()?.sink)));
    let is_gathered = |(node, sink): &(NodeId, usize)| is_spread[*node as usize] || is_on_primary(wiring, *sink);
    sending.filter(is_gathered).map(|(node, _)| node).collect()
}

/// Returns the member that reads each endpoint's undivided units. Endpoints with sources in the same ordered group get
/// the same member.
fn home_members(wiring: &Wiring, relations: &InputRelations, members: usize) -> Vec<usize> {
    let ends = &wiring.sources;
    let mut teams: Vec<usize> = (0..ends.len()).collect();
    for group in &relations.groups {
        let has_group = |end: &usize| ends[*end].routes.iter().any(|route| group.sources.contains(&route.source));
        let joined: Vec<usize> = (0..ends.len()).filter(has_group).map(|end| teams[end]).collect();
        for team in teams.iter_mut().filter(|team| joined.contains(team)) {
            *team = joined[0];
        }
    }
    let mut homes = BTreeMap::new();
    for (end, team) in ends.iter().zip(&teams) {
        if has_stateful_format(end, &wiring.plan)
            || end.routes.iter().any(|route| route.is_history)
            || matches!(end.setup.units(), SourceUnits::Fixed | SourceUnits::Files(_))
        {
            homes.insert(*team, 0);
        }
    }
    // The primary, which has the most other work, comes last.
    let mut turns = (1..).map(|turn| turn % members);
    teams.iter().map(|team| *homes.entry(*team).or_insert_with(|| turns.next().unwrap_or(0))).collect()
}

impl InputUnits {
    /// Spreads the units of a pipeline over its members. Lists the files of globs.
    pub(crate) fn assign(
        wiring: &Wiring,
        relations: &InputRelations,
        members: usize,
        has_checkpoints: bool,
    ) -> InputUnits {
        let plan = &wiring.plan;
        let homes = home_members(wiring, relations, if wiring.reads_history() { 1 } else { members });
        let is_ordered = |route: &SourceRoute| {
            wiring.reads_history() || route.is_history || relations.group_of(route.source).is_some()
        };
        let mut globs = BTreeMap::new();
        let mut reader = |(index, end): (usize, &SourceEndpoint)| match end.setup.units() {
            _ if has_stateful_format(end, plan) || end.routes.iter().all(is_ordered) => UnitReader::One(homes[index]),
            SourceUnits::Fixed | SourceUnits::Whole => UnitReader::One(homes[index]),
            SourceUnits::Partitions => UnitReader::All,
            SourceUnits::Files(set) => match set.list() {
                // Members could see different versions of a table.
                Ok(paths) if !set.follows && has_lake_tables(&paths) => UnitReader::One(homes[index]),
                Ok(paths) if set.follows || !paths.is_empty() => {
                    globs.insert(index, assign_files(paths, members));
                    UnitReader::All
                }
                // Opening the source reports the error.
                _ => UnitReader::One(0),
            },
        };
        let endpoints: Vec<UnitReader> = wiring.sources.iter().enumerate().map(&mut reader).collect();
        let mut sources = vec![UnitReader::One(0); wiring.idle.len()];
        for ((end, reader), home) in wiring.sources.iter().zip(&endpoints).zip(&homes) {
            for route in &end.routes {
                sources[route.source as usize] = if is_ordered(route) { UnitReader::One(*home) } else { *reader };
            }
        }
        InputUnits {
            members,
            endpoints,
            sources,
            globs,
            has_checkpoints,
            merges_clocks: plan.remembers_records(),
            ended_history: wiring.ended_history.clone(),
            waits_for_history: false,
        }
    }

    /// Returns whether the primary is not the only reader.
    pub(crate) fn has_other_readers(&self) -> bool {
        self.endpoints.iter().any(|reader| *reader != UnitReader::One(0))
    }

    pub fn is_shared(&self, source: u32) -> bool {
        self.sources.get(source as usize) == Some(&UnitReader::All)
    }

    /// Returns whether the clock of a source is the minimum over several members.
    pub fn is_merged(&self, source: u32) -> bool {
        self.merges_clocks && self.is_shared(source)
    }

    /// Restricts the endpoints and positions to what one member reads and writes. Fails if it lacks a file.
    pub(crate) fn restrict(
        &self,
        member: usize,
        wiring: &mut Wiring,
        position: &mut LivePosition,
    ) -> Result<(), String> {
        let mut partitions = BTreeMap::new();
        for (index, (end, reader)) in wiring.sources.iter_mut().zip(&self.endpoints).enumerate() {
            if !reader.includes(member) {
                wiring.remote_tables.extend(RemoteEnd::replace_source(end).map(|setup| (index, setup)));
                continue;
            }
            if *reader == UnitReader::All {
                let pinned = end.routes.iter().filter_map(|route| match self.sources[route.source as usize] {
                    UnitReader::One(reader) => Some((route.filter.clone(), reader as u32)),
                    UnitReader::All => None,
                });
                end.setup.set_worker(PartitionShare {
                    worker: member as u32,
                    workers: self.members as u32,
                    pinned: pinned.collect(),
                });
            }
            if let Some((name, mut own)) =
                end.setup.partitions_name().and_then(|of| position.partitions.remove_entry(of))
            {
                own.retain(|position| end.setup.owns(&position.id));
                partitions.insert(name, own);
            }
            if let (SourceUnits::Files(set), Some(files)) = (end.setup.units(), self.globs.get(&index)) {
                let mut share = FileShare::new(member, self.members, files.clone(), set.follows);
                if let Some(path) = share.missing() {
                    return Err(format!(
                        "it does not see the file {}; a glob needs a folder that all workers share, or one worker",
                        path.display()
                    ));
                }
                let source = &mut position.sources[end.routes[0].source as usize];
                let stored = source.files.iter().filter(|saved| saved.rotation.is_none());
                share.stored_logs = stored.map(|saved| saved.log.as_ref().unwrap_or(&saved.path).into()).collect();
                source
                    .files
                    .retain(|saved| saved.rotation.is_some() || share.resumes(Path::new(&saved.path), saved.inode));
                (source.offset, end.files) = (0, Some(share));
            }
        }
        position.partitions = partitions;
        for SinkEndpoint { setup, .. } in wiring.sinks.iter_mut().filter(|_| member > 0) {
            match setup.for_worker(member as u32) {
                Some(own) => *setup = own,
                None if runs_on_all_members(&**setup) => {}
                None => *setup = Box::new(RemoteEnd::default()),
            }
        }
        Ok(())
    }
}

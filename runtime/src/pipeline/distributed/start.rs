//! Starts a computation: the primary sends each secondary its units, its position and the state that is in no part.

use super::messages::{Json, SentStates};
use super::primary::Primary;
use super::secondary::Secondary;
use super::segments::SecondaryCopies;
use super::{Member, MemberError, MemberRole, receive_frame, send_frame};
use crate::checkpoint::spilled::{segments_of, set_source};
use crate::checkpoint::{InheritedParts, LivePosition, PartStorage, PartWriter, SeenMessages, SinkOutputs};
use crate::intake::history::final_ends;
use crate::intake::units::{InputUnits, gathered_outputs, runs_on_all_members};
use crate::order::SourceGraph;
use crate::pipeline::deferral;
use crate::pipeline::resume::{LiveStart, resume_sources};
use crate::pipeline::sinks::successor;
use crate::source::history::HistorySource;
use crate::wiring::Wiring;
use rarog_dataflow::rt::{Link, ProcessLinks, StartPoint};
use rarog_dataflow::run::PeerLayout;
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_plan::plan::Plan;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;

/// The connections of one member.
pub struct MemberLinks {
    /// The names of all members, the primary first.
    pub workers: Vec<String>,
    /// The control links: from the primary to each secondary, or from a secondary to the primary.
    pub control: Vec<Arc<dyn Link>>,
    /// The data links by member, with `None` for this one.
    pub data: Vec<Option<Arc<dyn Link>>>,
    /// The number of threads per member.
    pub threads: usize,
    pub parts: Arc<dyn PartStorage>,
}

/// The parts of checkpoints that all members read and write.
#[derive(Clone, Serialize, Deserialize)]
struct PartPlan {
    inherited: Option<InheritedParts>,
    /// The epoch of new parts, if any are written.
    epoch: Option<u64>,
}

impl PartPlan {
    /// Returns whether all keys stay in the chains that have them.
    fn continues_chains(&self, layout: PeerLayout) -> bool {
        self.inherited.as_ref().map_or(self.epoch.is_none(), |parts| self.epoch.is_some() && parts.fit(layout))
    }

    /// Adds a member's keys to its states, and returns the writer of its next parts.
    fn open(
        &self,
        storage: Arc<dyn PartStorage>,
        plan: &Arc<Plan>,
        layout: PeerLayout,
        states: &mut OperatorStates,
    ) -> Result<Option<Arc<PartWriter>>, MemberError> {
        let loaded = self.inherited.as_ref().map(|parts| parts.load(&*storage, plan, layout, states)).transpose();
        let chain = loaded.map_err(|error| MemberError::Interrupted(error.to_string()))?.unwrap_or_default();
        Ok(self.epoch.map(|epoch| Arc::new(PartWriter::new(storage, epoch, plan, layout, chain))))
    }
}

/// The first message to a secondary.
#[derive(Serialize, Deserialize)]
struct SecondaryStart {
    units: InputUnits,
    chunk: u64,
    states: SentStates,
    parts: PartPlan,
    sources: Option<Arc<Vec<Option<u32>>>>,
    position: Json<LivePosition>,
    seen: Vec<SeenMessages>,
    outputs: Vec<SinkOutputs>,
    deferred: BTreeSet<String>,
    resumed_clients: Vec<String>,
    checkpointed_at: Option<i64>,
}

impl Member {
    fn new(links: MemberLinks, wiring: &Wiring, units: InputUnits, role: MemberRole) -> Member {
        let MemberLinks { workers, control, data, threads, .. } = links;
        let processes = ProcessLinks { links: data, gathered: gathered_outputs(wiring) };
        Member {
            layout: processes.layout(threads),
            workers,
            processes,
            control,
            units,
            deferred: BTreeSet::new(),
            role,
            orders: Default::default(),
            pipeline: Default::default(),
            messages_handled: Default::default(),
            segments: Default::default(),
            part_writer: None,
            segment_copies: None,
            is_disconnected: Default::default(),
        }
    }
}

/// Divides the input among the members, unless a history has not ended yet.
fn assign_units(
    wiring: &mut Wiring,
    position: &LivePosition,
    members: usize,
    has_checkpoints: bool,
) -> (SourceGraph, InputUnits) {
    let assign = |wiring: &Wiring| {
        let graph = SourceGraph::new(wiring);
        let units = InputUnits::assign(wiring, &graph.relations, members, has_checkpoints);
        (graph, units)
    };
    if !wiring.plan.has_history() {
        return assign(wiring);
    }
    let routes: Vec<_> = wiring.sources.iter().map(|end| end.routes.clone()).collect();
    let ends = final_ends(&wiring.plan, &HistorySource::all(&wiring.plan, &routes), position);
    wiring.ended_history = Some(ends.clone().unwrap_or_default());
    let (graph, divided) = assign(wiring);
    if ends.is_some() && divided.has_other_readers() {
        return (graph, divided);
    }
    wiring.ended_history = None;
    let (graph, mut units) = assign(wiring);
    units.waits_for_history = has_checkpoints && divided.has_other_readers();
    (graph, units)
}

/// Makes this worker the primary. Leaves only its own part in `wiring` and `start`.
pub fn lead(links: MemberLinks, wiring: &mut Wiring, start: &mut LiveStart) -> Result<Arc<Member>, MemberError> {
    let has_checkpoints = start.checkpoints.as_ref().is_some_and(|checkpoints| !checkpoints.is_on_demand());
    let (graph, units) = assign_units(wiring, &start.position, links.workers.len(), has_checkpoints);
    let has_secondary = |SinkOutputs { sink, .. }: &mut SinkOutputs| {
        (1..units.members).contains(&(sink.member as usize))
            && successor(&wiring.sinks, sink).is_some_and(|heir| runs_on_all_members(&*wiring.sinks[heir].setup))
    };
    let layout = PeerLayout { process: 0, processes: units.members, threads: links.threads };
    let deferred = deferral::connectors(&wiring.sinks, &start.outputs, Some(layout));
    let mut inherited: Vec<SinkOutputs> = start.outputs.extract_if(.., has_secondary).collect();
    start.outputs.extend(inherited.iter_mut().map(deferral::take_deferred).filter(|of| !of.outputs.is_empty()));
    let primary = Primary::new(&units, graph, links.threads, start.start.chunk, inherited.clone());
    let storage = links.parts.clone();
    let mut member = Member::new(links, wiring, units, MemberRole::Primary(Box::new(primary)));
    member.deferred = deferred;
    let plan = wiring.plan.clone();
    let has_keys = (0..plan.nodes.len() as u32).any(|node| member.layout.has_own_keys(&plan, node));
    let epoch = storage.epoch().filter(|_| has_checkpoints && has_keys && !start.only_delivers);
    let parts = PartPlan { inherited: start.parts.take(), epoch };
    if !parts.continues_chains(member.layout) {
        start.begin_new_chain();
    }
    let states = std::mem::take(&mut start.start.states);
    member.segments.offer(0, segments_of(states.values()));
    let part = |process| PeerLayout { process, ..member.layout }.states_of_process(&plan, &states);
    let send = &|(process, link): (usize, &Arc<dyn Link>)| {
        let message = SecondaryStart {
            units: member.units.clone(),
            chunk: start.start.chunk,
            states: SentStates::of(part(process)),
            parts: parts.clone(),
            sources: start.start.sources.clone(),
            position: Json(start.position.clone()),
            seen: start.seen.clone(),
            outputs: inherited.iter().filter(|of| of.sink.member as usize == process).cloned().collect(),
            deferred: member.deferred.clone(),
            resumed_clients: start.resumed_clients.clone(),
            checkpointed_at: start.checkpointed_at,
        };
        send_frame(&**link, &message).map_err(|error| member.lost(process, &error))
    };
    let mut own = thread::scope(|scope| {
        let sending: Vec<_> = (1..).zip(&member.control).map(|link| scope.spawn(move || send(link))).collect();
        let own = part(0);
        sending.into_iter().try_for_each(|thread| thread.join().expect("sending does not panic")).map(|()| own)
    })?;
    drop(states);
    member.part_writer = parts.open(storage, &plan, member.layout, &mut own)?;
    start.start.states = Arc::new(own);
    member.units.restrict(0, wiring, &mut start.position).map_err(MemberError::Failed)?;
    Ok(Arc::new(member))
}

/// Makes this worker a secondary, and waits for its part. `wiring` is the result of wiring the program locally.
/// Failures are reported to the primary.
pub fn follow(
    links: MemberLinks,
    wiring: Result<Wiring, String>,
) -> Result<(Arc<Member>, Wiring, LiveStart), MemberError> {
    let primary = links.control[0].clone();
    let received = receive_frame::<SecondaryStart>(&*primary);
    let SecondaryStart {
        units,
        chunk,
        states,
        parts,
        sources,
        position: Json(mut position),
        seen,
        outputs,
        deferred,
        resumed_clients,
        checkpointed_at,
    } = received.map_err(|error| MemberError::Interrupted(format!("cannot receive its state: {error}")))?;
    let refuse = |reason: String| Secondary::refuse(&*primary, MemberError::Failed(reason));
    let mut wiring = wiring.map_err(refuse)?;
    if (wiring.sources.len(), wiring.idle.len()) != (units.endpoints.len(), units.sources.len()) {
        return Err(refuse("it has other sources than the first worker; give all workers the same variables".into()));
    }
    wiring.ended_history.clone_from(&units.ended_history);
    let storage = links.parts.clone();
    let mut member = Member::new(links, &wiring, units, MemberRole::Secondary(Box::default()));
    member.deferred = deferred;
    if checkpointed_at.is_some() {
        // A new session is not expected to exist at the broker.
        let resumed = |client: &String| if resumed_clients.contains(client) { client.clone() } else { String::new() };
        let saved = LivePosition { clients: position.clients.iter().map(resumed).collect(), ..position.clone() };
        resume_sources(&mut wiring, &saved, &seen);
    }
    member.units.restrict(member.layout.process, &mut wiring, &mut position).map_err(refuse)?;
    let mut states = states.into_states();
    set_source(states.values(), &member.segments.source(0, None));
    let opened = parts.open(storage, &wiring.plan, member.layout, &mut states);
    member.part_writer = opened.map_err(|error| Secondary::refuse(&*primary, error))?;
    if member.part_writer.is_none() {
        let restored = segments_of(states.values());
        member.segment_copies = Some(Arc::new(SecondaryCopies { restored, primary: member.segments.source(0, None) }));
    }
    let start = StartPoint { chunk, states: Arc::new(states), sources, ..StartPoint::default() };
    Ok((
        Arc::new(member),
        wiring,
        LiveStart { start, position, seen, outputs, checkpointed_at, ..LiveStart::default() },
    ))
}

//! Connects the open sources of one worker to a [`UnitMerge`]: reports their units to it, and takes what it releases.

use super::message_timer::{MessageTimer, RecordTimes, UnitMessages};
use super::mixed_text::TextRuns;
use super::{BatchSpan, ChunkBody, OpenSource, RoutedMessages};
use crate::order::{
    ClockRule, InputRelations, InputWait, OrderNeed, RecordTime, Regrouping, Run, SourceGraph, UnitClass, UnitMerge,
    UnitRank, UnitState, unit_name,
};
use crate::wiring::SourceRoute;
use rarog_connectors::connector::{Backlog, ConnectionState};
use rarog_connectors::message::Message;
use rarog_connectors::partitions::{PartitionId, PartitionRest, Partitions, ReleasedRecord};
use rarog_dataflow::batch::Timing;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use rarog_plan::plan::Plan;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Which of the units that share an operator a worker merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeScope {
    All,
    /// A member merges the units of one ordered group or one source. The sequencer aligns the others.
    Member,
}

/// The parameters of a poll.
pub struct PollContext<'c> {
    pub rows: usize,
    pub wall: i64,
    /// Whether the endpoint has been disconnected for longer than its idle timeout.
    pub is_overdue: bool,
    /// Returns whether the sequencer has paused a source.
    pub is_paused: &'c dyn Fn(u32) -> bool,
}

struct MergedEndpoint {
    /// Each route has its own source, even if the plan has joined them because it needs no clocks.
    routes: Vec<SourceRoute>,
    /// The sources that share an operator with another unit.
    related: Vec<u32>,
    connector: Arc<str>,
    session_rank: Option<UnitRank>,
    timer: MessageTimer,
    /// The endpoint's single unit, or one per partition.
    units: Vec<usize>,
    /// Placeholder units, used until the partitions are known.
    placeholders: Vec<usize>,
    /// The buffered messages of a session.
    messages: VecDeque<Message>,
}

struct UnitInfo {
    name: String,
    /// The unit's index within its endpoint.
    partition: usize,
    held_since: Option<Instant>,
    /// Whether its buffered records include one without a timestamp.
    timing: Timing,
    /// Its earlier records are merged at this time, after the history.
    history_end: Option<i64>,
}

struct MergeRules {
    relations: InputRelations,
    scope: MergeScope,
    /// The smallest `out_of_order` of an operator at which records can be late.
    tolerance: i64,
    keeps_ties: bool,
}

pub struct MergedSources {
    merge: UnitMerge,
    rules: MergeRules,
    /// `None` for endpoints that bypass the merge.
    endpoints: Vec<Option<MergedEndpoint>>,
    /// Indexed by unit.
    infos: Vec<UnitInfo>,
    /// The idle timeout of each source.
    idle: Vec<Duration>,
    /// The clock last announced to operators, for each partitioned source.
    announced: Vec<Option<i64>>,
    has_clocks: bool,
}

/// The progress of a source, derived from its units.
pub struct MergedProgress {
    pub source: u32,
    /// `None` if the connection state and idle time already determine the state.
    pub state: Option<UnitState>,
    pub front: Option<i64>,
}

impl MergeRules {
    fn are_related(&self, one: u32, other: u32) -> bool {
        let group = |source| self.relations.group_of(source);
        self.relations.share_operator(one, other)
            && match self.scope {
                MergeScope::All => true,
                MergeScope::Member => one == other || group(one).is_some() && group(one) == group(other),
            }
    }

    fn are_classes_related(&self, one: &UnitClass, other: &UnitClass) -> bool {
        one.sources.iter().any(|one| other.sources.iter().any(|other| self.are_related(*one, *other)))
    }

    fn regrouping(&self, source: u32) -> Regrouping {
        let is_split = self.scope == MergeScope::Member && self.relations.group_of(source).is_none();
        match self.relations.need(source) {
            OrderNeed::Ties | OrderNeed::Arrival if is_split => Regrouping::ByUnit,
            OrderNeed::Arrival => Regrouping::Never,
            _ => Regrouping::ByClass { tolerance: self.tolerance, keeps_ties: self.keeps_ties },
        }
    }
}

/// Gives each route a source of its own, and returns the relations between these.
fn separate_routes(plan: &Plan, routes: &mut [Vec<SourceRoute>], sources: usize) -> InputRelations {
    let mut routes: Vec<&mut SourceRoute> = routes.iter_mut().flatten().collect();
    routes.sort_by_key(|route| route.subscriptions.iter().min().copied());
    let mut separated = plan.clone();
    for input in &mut separated.inputs {
        input.subscriptions.clear();
    }
    for (source, route) in (0..).zip(routes) {
        route.source = source;
        let reads =
            |event: &str| route.subscriptions.iter().any(|of| *plan.subscriptions[*of as usize].event == *event);
        for input in separated.inputs.iter_mut().filter(|input| reads(&input.event)) {
            input.subscriptions.push(source);
        }
    }
    InputRelations::new(&separated, sources, &[])
}

impl MergedSources {
    /// Returns `None` if no unit has to wait for another. `routes` is by endpoint, and empty for those of other workers.
    pub fn new(
        plan: &Plan,
        graph: &SourceGraph,
        sources: &[OpenSource],
        mut routes: Vec<Vec<SourceRoute>>,
        idle: &[Duration],
        scope: MergeScope,
    ) -> Option<MergedSources> {
        let connector = |routes: &Vec<SourceRoute>| Some(graph.connectors[routes.first()?.source as usize].clone());
        let connectors: Vec<Option<Arc<str>>> = routes.iter().map(connector).collect();
        let has_clocks = plan.needs_source_clocks();
        let relations =
            if has_clocks { graph.relations.clone() } else { separate_routes(plan, &mut routes, idle.len()) };
        let with_late_records = plan.nodes.iter().filter(|node| node.op.has_late_records());
        let terms = with_late_records.flat_map(|node| &plan.streams[node.stream as usize].clock);
        let rules = MergeRules {
            tolerance: terms.map(|term| term.delay).min().unwrap_or(0),
            keeps_ties: (0..idle.len() as u32).any(|source| relations.need(source) == OrderNeed::Ties),
            relations,
            scope,
        };
        let mut merged = MergedSources {
            merge: UnitMerge::default(),
            rules,
            endpoints: Vec::new(),
            infos: Vec::new(),
            idle: idle.to_vec(),
            announced: vec![None; idle.len()],
            has_clocks,
        };
        for (index, (source, connector)) in sources.iter().zip(connectors).enumerate() {
            let others =
                (0..sources.len()).filter(|of| sources[*of].can_merge() && (*of != index || source.has_partitions()));
            let meets = |route: &&SourceRoute| {
                let meets =
                    |of: usize| routes[of].iter().any(|other| merged.rules.are_related(route.source, other.source));
                source.can_merge() && others.clone().any(meets)
            };
            let related: Vec<u32> = routes[index].iter().filter(meets).map(|route| route.source).collect();
            let Some(connector) = connector.filter(|_| !related.is_empty()) else {
                merged.endpoints.push(None);
                continue;
            };
            let is_session = source.messages().is_some() && !source.has_partitions();
            let mut endpoint = MergedEndpoint {
                session_rank: graph.session_ranks.get(&connector).filter(|_| is_session).cloned(),
                routes: routes[index].clone(),
                related,
                connector,
                timer: MessageTimer::new(plan),
                units: Vec::new(),
                placeholders: Vec::new(),
                messages: VecDeque::new(),
            };
            if source.has_partitions() {
                for route in &routes[index] {
                    let unit = merged.add_unit(index, &endpoint, &[route], UnitKind::Placeholder);
                    endpoint.placeholders.push(unit);
                }
            } else {
                let unit = merged.add_unit(index, &endpoint, &Vec::from_iter(&routes[index]), UnitKind::Whole);
                endpoint.units.push(unit);
            }
            merged.endpoints.push(Some(endpoint));
        }
        (!merged.infos.is_empty()).then_some(merged)
    }

    fn add_unit(
        &mut self,
        index: usize,
        endpoint: &MergedEndpoint,
        routes: &[&SourceRoute],
        kind: UnitKind<'_>,
    ) -> usize {
        let sources: Vec<u32> = routes.iter().map(|route| route.source).collect();
        let has_events = !routes.iter().all(|route| route.is_for_tables());
        let clock = match kind {
            UnitKind::Whole if sources.len() > 1 => ClockRule::PerTopic,
            _ if !has_events => ClockRule::Table,
            UnitKind::Whole => ClockRule::Single,
            UnitKind::Placeholder | UnitKind::Partition(..) => ClockRule::Slowest,
        };
        for source in sources.iter().filter(|_| clock == ClockRule::Slowest) {
            self.announced[*source as usize].get_or_insert(NEVER);
        }
        let mut rank = endpoint.session_rank.clone().unwrap_or_else(|| UnitRank::of_routes(routes.iter().copied()));
        rank.source = sources.first().copied().unwrap_or(0);
        let mut name = routes.iter().map(|route| &*route.filter).collect::<Vec<_>>().join(", ");
        let history_end = routes.iter().filter_map(|route| route.history_end).max();
        let mut reached = history_end.unwrap_or(NEVER);
        if let UnitKind::Partition(id, clock) = kind {
            rank = UnitRank { partition: id.partition, topic: id.topic.clone(), ..rank };
            name = id.to_string();
            reached = reached.max(clock);
        }
        let name = unit_name(&endpoint.connector, &name);
        self.infos.push(UnitInfo {
            name,
            partition: endpoint.units.len(),
            held_since: None,
            timing: Timing::Timestamp,
            history_end,
        });
        let regrouping = sources.iter().map(|source| self.rules.regrouping(*source)).min().unwrap_or_default();
        let class = UnitClass { sources, endpoint: index, connector: endpoint.connector.clone(), clock, regrouping };
        let class = self.merge.class(class, |one, other| self.rules.are_classes_related(one, other));
        self.merge.add(class, rank, reached)
    }

    /// Returns the endpoints that are read through the merge.
    pub fn endpoints(&self) -> impl Iterator<Item = usize> {
        (0..self.endpoints.len()).filter(|index| self.includes(*index))
    }

    pub fn includes(&self, endpoint: usize) -> bool {
        self.endpoints[endpoint].is_some()
    }

    /// Returns whether any messages from the endpoint's session are buffered here.
    pub fn holds_messages(&self, endpoint: usize) -> bool {
        self.endpoints[endpoint].as_ref().is_some_and(|endpoint| !endpoint.messages.is_empty())
    }

    /// Updates the units of an endpoint, and refills those with empty buffers.
    pub fn poll(&mut self, index: usize, source: &mut OpenSource, context: &PollContext<'_>) {
        let Some(mut endpoint) = self.endpoints[index].take() else { return };
        match source {
            OpenSource::Messages(routed) => {
                match routed.source.partitioned() {
                    Some(partitions) => self.poll_partitions(index, &mut endpoint, routed, partitions, context),
                    None => self.poll_session(&mut endpoint, routed, context),
                }
                routed.skipped_last_batch = false;
            }
            OpenSource::Text(text) => {
                let times = RecordTimes { times: text.offer(context.wall), timing: None };
                self.update(endpoint.units[0], times, text.state(), context);
            }
            OpenSource::Polled(_) => {}
        }
        self.endpoints[index] = Some(endpoint);
    }

    fn update(
        &mut self,
        unit: usize,
        RecordTimes { mut times, timing }: RecordTimes,
        state: UnitState,
        context: &PollContext<'_>,
    ) {
        if let Some(end) = self.infos[unit].history_end {
            for time in times.iter_mut().filter(|time| **time != RecordTime::NONE) {
                *time = RecordTime { first: time.first.max(end), highest: time.highest.max(end) };
            }
        }
        if let Some(timing) = timing {
            self.infos[unit].timing = timing;
        }
        let unit = &mut self.merge.units[unit];
        unit.state = state;
        // More records may have arrived since the buffer was filled.
        unit.state = unit.overall_state();
        unit.times.extend(times);
        unit.is_paused = self.merge.classes[unit.class].sources.iter().any(|source| (context.is_paused)(*source));
    }

    fn poll_session(&mut self, endpoint: &mut MergedEndpoint, routed: &RoutedMessages, context: &PollContext<'_>) {
        let mut state = match (routed.source.state(), routed.source.backlog()) {
            (ConnectionState::Connected, Backlog::Unread) => UnitState::Backlog,
            (_, Backlog::Unread) => UnitState::Disconnected { is_overdue: context.is_overdue },
            (_, Backlog::Read | Backlog::Unknown) => UnitState::CaughtUp,
        };
        let mut times = RecordTimes::default();
        if endpoint.messages.is_empty() {
            let messages = routed.source.receive(context.rows);
            if messages.len() == context.rows {
                state = state.min(UnitState::Backlog);
            }
            let unit = UnitMessages { messages: &messages, partition: 0, has_waited: state.is_behind() };
            times = endpoint.times(routed, unit, context.wall);
            endpoint.messages = messages.into();
        }
        self.update(endpoint.units[0], times, state, context);
    }

    fn poll_partitions(
        &mut self,
        index: usize,
        endpoint: &mut MergedEndpoint,
        routed: &RoutedMessages,
        partitions: &dyn Partitions,
        context: &PollContext<'_>,
    ) {
        let disconnected = UnitState::Disconnected { is_overdue: context.is_overdue };
        let is_read = !endpoint.placeholders.is_empty() && routed.source.backlog() == Backlog::Read;
        let mut offered: Vec<RecordTimes> = Vec::new();
        let states = partitions.poll(&mut |partition, messages| {
            offered.resize(offered.len().max(partition + 1), RecordTimes::default());
            offered[partition] =
                endpoint.times(routed, UnitMessages { messages, partition, has_waited: true }, context.wall);
        });
        offered.resize(states.len(), RecordTimes::default());
        let are_known = is_read || states.iter().any(|state| state.rest != PartitionRest::Unknown);
        for placeholder in &endpoint.placeholders {
            self.merge.units[*placeholder].state = if are_known { UnitState::Ended } else { disconnected };
        }
        endpoint.placeholders.retain(|_| !are_known);
        for (partition, (state, times)) in states.iter().zip(offered).enumerate() {
            if partition == endpoint.units.len() {
                let routes =
                    endpoint.routes.iter().filter(|route| routed.source.matches(&route.filter, &state.id.topic));
                let unit = self.add_unit(
                    index,
                    endpoint,
                    &Vec::from_iter(routes),
                    UnitKind::Partition(&state.id, state.clock),
                );
                endpoint.units.push(unit);
            }
            let unit = endpoint.units[partition];
            let sources = &self.merge.classes[self.merge.units[unit].class].sources;
            let is_idle =
                |silence| times.times.is_empty() && sources.iter().all(|source| silence >= self.idle[*source as usize]);
            let state = match state.rest {
                PartitionRest::Unknown => disconnected,
                PartitionRest::Records => UnitState::Backlog,
                PartitionRest::End => UnitState::Ended,
                PartitionRest::Nothing(silence) if is_idle(silence) => UnitState::Idle,
                PartitionRest::Nothing(_) => UnitState::CaughtUp,
            };
            self.update(unit, times, state, context);
        }
    }

    /// Takes the releasable records and the clock-only advances, each with its endpoint.
    pub fn release(
        &mut self,
        sources: &mut [OpenSource],
        rows: usize,
        is_loading: bool,
        now: Instant,
    ) -> Vec<(usize, ChunkBody)> {
        self.merge.isolates_endpoints = is_loading;
        let mut runs = self.merge.runs(rows, self.idle.len());
        if !self.has_clocks {
            self.join_runs(&mut runs, rows);
        }
        let mut bodies = Vec::new();
        let mut texts = TextRuns::default();
        for mut run in runs {
            if !run.bounds.stragglers.is_empty() && self.has_clock_of_one_unit(&run) {
                run.bounds.stragglers.clear();
            }
            let class = &self.merge.classes[run.class];
            let index = class.endpoint;
            let can_mix = matches!(&sources[index], OpenSource::Text(text) if text.can_mix())
                && class.clock == ClockRule::Single
                && TextRuns::is_short(&run)
                && self.span(&run).is_some();
            if !(can_mix && texts.fits(&run, rows)) {
                bodies.extend(self.take_texts(std::mem::take(&mut texts), sources));
            }
            if can_mix {
                texts.push(index, run);
            } else {
                bodies.extend(self.take(run, &mut sources[index]).into_iter().map(|body| (index, body)));
            }
        }
        bodies.extend(self.take_texts(texts, sources));
        for (info, unit) in self.infos.iter_mut().zip(&self.merge.units) {
            info.held_since = unit.held_by.map(|_| info.held_since.unwrap_or(now));
        }
        let progress = self.merge.progress(self.idle.len());
        for class in self.merge.classes.iter().filter(|_| self.has_clocks) {
            for &source in &class.sources {
                let own = &progress[source as usize];
                let clock = own.limit.min(own.reached);
                if let Some(announced) = self.announced[source as usize].as_mut().filter(|known| **known < clock) {
                    *announced = clock;
                    bodies.push((class.endpoint, ChunkBody::Clock { source, clock }));
                }
            }
        }
        bodies
    }

    /// Returns whether operators see the disorder of a run's unit by themselves, and so at the exact record.
    fn has_clock_of_one_unit(&self, run: &Run) -> bool {
        let units = self.merge.units.iter().filter(|unit| unit.class == run.class && unit.clock != NEVER);
        self.rules.scope == MergeScope::All
            && run.bounds.limit.is_none_or(|limit| limit >= run.highest)
            && units.count() == 1
    }

    /// Without clocks, the records of one endpoint can share a chunk.
    fn join_runs(&self, runs: &mut Vec<Run>, rows: usize) {
        let endpoint = |run: &Run| self.merge.classes[run.class].endpoint;
        runs.dedup_by(|next, run| {
            let fits = endpoint(next) == endpoint(run) && next.picks.len() + run.picks.len() <= rows;
            if fits {
                run.picks.append(&mut next.picks);
            }
            fits
        });
        for run in runs {
            run.bounds = Default::default();
        }
    }

    /// Returns the times of a run if it can share a chunk with its neighbours.
    fn span(&self, run: &Run) -> Option<BatchSpan> {
        let class = &self.merge.classes[run.class];
        let is_timed = run
            .picks
            .iter()
            .all(|pick| pick.time != RecordTime::NONE && self.infos[pick.unit].timing == Timing::Timestamp);
        // The chunks of units that are read in parallel carry the rank and clock of one unit.
        let has_one_reader = self.rules.scope == MergeScope::All
            || class.sources.iter().all(|source| self.rules.relations.group_of(*source).is_some());
        (is_timed && has_one_reader && !self.merge.isolates_endpoints).then_some(BatchSpan {
            lowest: run.lowest,
            highest: run.highest,
            is_per_topic: class.clock == ClockRule::PerTopic,
        })
    }

    fn note_released(&mut self, run: &Run) {
        for source in &self.merge.classes[run.class].sources {
            if let Some(announced) = &mut self.announced[*source as usize] {
                *announced = run.highest.min(run.bounds.limit.unwrap_or(FOREVER)).max(*announced);
            }
        }
        for pick in &run.picks {
            self.infos[pick.unit].held_since = None;
        }
    }

    fn take_texts(&mut self, mut texts: TextRuns, sources: &mut [OpenSource]) -> Option<(usize, ChunkBody)> {
        let index = texts.runs.first()?.0;
        if texts.runs.len() == 1 {
            let (_, run) = texts.runs.pop()?;
            return Some((index, self.take(run, &mut sources[index]).pop()?));
        }
        for (_, run) in &texts.runs {
            self.note_released(run);
        }
        Some((index, ChunkBody::MixedText(texts.take(sources, self.idle.len()))))
    }

    fn take(&mut self, run: Run, source: &mut OpenSource) -> Vec<ChunkBody> {
        let span = self.span(&run);
        self.note_released(&run);
        let Run { class, picks, bounds, .. } = run;
        let class = &self.merge.classes[class];
        match (source, &mut self.endpoints[class.endpoint]) {
            (OpenSource::Messages(routed), Some(endpoint)) => {
                let records = picks
                    .iter()
                    .map(|of| ReleasedRecord { partition: self.infos[of.unit].partition, clock: of.clock() });
                let messages = match routed.source.partitioned() {
                    Some(partitions) => partitions.release(&Vec::from_iter(records)),
                    None => endpoint.messages.drain(..picks.len()).collect(),
                };
                let can_mix = routed.mixes && !routed.readings.is_stateful();
                routed.route(messages, &bounds, span.filter(|_| can_mix))
            }
            (OpenSource::Text(text), _) => vec![ChunkBody::Text(text.release(picks.len(), bounds))],
            _ => unreachable!("only messages and texts have units"),
        }
    }

    pub fn progress(&self, sources: &[OpenSource]) -> Vec<MergedProgress> {
        let progress = self.merge.progress(self.idle.len());
        let mut all = Vec::new();
        for (endpoint, open) in self.endpoints.iter().zip(sources).filter(|_| self.has_clocks) {
            for &SourceRoute { source, .. } in endpoint.iter().flat_map(|endpoint| &endpoint.routes) {
                let own = &progress[source as usize];
                let state = Some(own.state).filter(|state| open.has_partitions() || state.is_behind());
                all.push(MergedProgress { source, state, front: own.front });
            }
        }
        all
    }

    /// Returns the longest wait of a record for another unit.
    pub fn longest_wait(&self) -> Option<InputWait> {
        let waits =
            self.infos.iter().zip(&self.merge.units).filter_map(|(info, unit)| info.held_since.zip(unit.held_by));
        let (since, holder) = waits.min()?;
        Some(InputWait { since, holder: self.infos[holder].name.clone(), state: self.merge.units[holder].state })
    }
}

#[derive(Clone, Copy)]
enum UnitKind<'k> {
    /// A session or text.
    Whole,
    Placeholder,
    /// A partition and its clock.
    Partition(&'k PartitionId, i64),
}

impl MergedEndpoint {
    fn times(&mut self, routed: &RoutedMessages, unit: UnitMessages<'_>, wall: i64) -> RecordTimes {
        if unit.messages.is_empty() {
            return RecordTimes::default();
        }
        self.timer.times(unit, wall, |topic| {
            let routes = self.routes.iter().filter(|route| routed.source.matches(&route.filter, topic));
            let matters = routes.clone().any(|route| self.related.contains(&route.source));
            routes.filter(|_| matters).flat_map(|route| route.subscriptions.iter().copied()).collect()
        })
    }
}

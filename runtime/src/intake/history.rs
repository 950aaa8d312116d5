//! Histories in the intake: marks chunks, and removes the live events that a history has too.

use super::{IntakeState, LiveIntake, NO_INLET};
use crate::checkpoint::LivePosition;
use crate::order::UnitState;
use crate::source::history::{HistoryCursor, HistoryPosition, HistorySource, LiveOverlap, SkippedEvents};
use crate::source::{ChunkBody, MessageEnvelope, OpenSource};
use crate::wiring::SourceRoute;
use rarog_connectors::connector::{Backlog, ConnectionState, Incident};
use rarog_connectors::message::Message;
use rarog_connectors::partitions::PartitionId;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::clock::history::{ChunkHistory, HistoryEnd, HistoryStage};
use rarog_dataflow::decode::{Fingerprinter, TextChunk, TimeCarry, TopicReading};
use rarog_dataflow::state::time::{FOREVER, NEVER};
use rarog_plan::plan::Plan;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a run knows about its histories, besides their positions.
#[derive(Default)]
pub(super) struct HistoryRun {
    /// The number of historical chunk bodies that wait to be cut, by source.
    pub queued: BTreeMap<u32, usize>,
    /// The inlets of the histories that have yielded all their records in this run.
    pub ended: BTreeSet<usize>,
    /// The inlets of the histories that end with the current chunk.
    ending: BTreeSet<usize>,
    /// By inlet of a history.
    fingerprinters: BTreeMap<usize, Fingerprinter>,
}

impl HistoryRun {
    /// Returns whether all records of a history are in chunks.
    fn is_cut(&self, history: &HistorySource) -> bool {
        self.ended.contains(&history.inlet) && self.queued.get(&history.route.source).is_none_or(|queued| *queued == 0)
    }
}

impl IntakeState {
    fn history_position(&self, history: &HistorySource) -> Option<&HistoryPosition> {
        self.position.sources[history.route.source as usize].history.as_deref()
    }

    fn overlap(&mut self, history: &HistorySource, live: &SourceRoute) -> Option<&mut LiveOverlap> {
        let position = self.position.sources[history.route.source as usize].history.as_mut()?;
        position.live.iter_mut().find(|overlap| overlap.name == live.position_name)
    }
}

fn unit_of(message: &Message, route: &SourceRoute, is_kafka: bool) -> String {
    let topic = if is_kafka { message.topic.clone() } else { route.filter.as_str().into() };
    message.place.map(|place| PartitionId { topic, partition: place.partition }.to_string()).unwrap_or_default()
}

impl LiveIntake {
    pub(crate) fn histories(&self) -> &[HistorySource] {
        &self.histories
    }

    /// Returns whether a restart would let other workers read input, because the histories have ended.
    pub fn can_divide_input(&self) -> bool {
        self.member().is_some_and(|member| member.units().waits_for_history)
            && !self.histories.is_empty()
            && final_ends(&self.plan, &self.histories, &self.state.lock().position).is_some()
    }

    /// Sets the result of a scan. Call it before [`LiveIntake::attach`].
    pub(crate) fn set_history(&self, history: &HistorySource, position: HistoryPosition) {
        self.state.lock().position.sources[history.route.source as usize].history = Some(Box::new(position));
    }

    /// Returns the live events that were skipped because a history has them, and those that were earlier.
    pub fn skipped_overlap(&self) -> (u64, u64) {
        let mut state = self.state.lock();
        // The run may have ended before its source has caught up.
        for (history, _, live) in self.live_routes() {
            if let Some(overlap) = state.overlap(history, live) {
                self.report_skipped(history, live, overlap);
            }
        }
        let overlaps = self.histories.iter().filter_map(|of| state.history_position(of)).flat_map(|of| &of.live);
        overlaps.fold((0, 0), |(duplicates, earlier), of| (duplicates + of.duplicates, earlier + of.earlier))
    }

    fn live_routes(&self) -> impl Iterator<Item = (&HistorySource, usize, &SourceRoute)> {
        self.histories.iter().flat_map(|history| history.live.iter().map(move |(inlet, live)| (history, *inlet, live)))
    }

    pub(super) fn unread_history(&self, state: &IntakeState, inlet: usize) -> bool {
        self.histories.iter().any(|of| of.inlet == inlet && state.history_position(of).is_some_and(|at| !at.is_read))
    }

    /// Returns the routes with the ends of the histories that they continue.
    pub(super) fn routes_after_history(&self, state: &IntakeState) -> Vec<Vec<SourceRoute>> {
        let mut routes = self.parts.routes.clone();
        for (history, inlet, live) in self.live_routes() {
            for route in routes[inlet].iter_mut().filter(|route| route.position_name == live.position_name) {
                route.history_end = route.history_end.max(state.history_position(history).and_then(|at| at.end));
            }
        }
        routes
    }

    /// Sets the clocks of live sources to the ends of their histories, and notes which cannot go back there.
    pub(super) fn begin_histories(&self, state: &mut IntakeState) {
        for (history, inlet, live) in self.live_routes() {
            let Some(clock) = state.history_position(history).filter(|at| !at.is_read).and_then(|at| at.end) else {
                continue;
            };
            if self.plan.needs_source_clocks() && state.position.sources[live.source as usize].clock < Some(clock) {
                self.push(state, NO_INLET, ChunkBody::Clock { source: live.source, clock }, self.parts.clock.now());
            }
            let can_go_back = match &state.sources[inlet] {
                OpenSource::Text(text) => !text.starts_at_end,
                source => source.has_partitions() || self.parts.reads_past,
            };
            if let Some(overlap) = state.overlap(history, live).filter(|_| !can_go_back) {
                overlap.add_incomplete(String::new());
            }
        }
    }

    pub(super) fn mark_history(&self, state: &mut IntakeState, chunk: &mut Chunk) {
        if let Some(ends) = self.member().and_then(|member| member.units().ended_history.as_ref()) {
            chunk.history = (!ends.is_empty()).then(|| ChunkHistory { ends: ends.clone(), stage: HistoryStage::After });
            return;
        }
        if self.histories.is_empty() {
            // Only the primary knows what to mute, so the chunks of others must not advance watermarks.
            chunk.loading |= self.member().is_some() && self.plan.has_history();
            return;
        }
        let is_unread = |history: &&HistorySource| state.history_position(history).is_none_or(|at| !at.is_read);
        let unread: Vec<&HistorySource> = self.histories.iter().filter(is_unread).collect();
        let are_all_cut = unread.iter().all(|history| state.history.is_cut(history));
        state.history.ending.clear();
        for history in &unread {
            // An empty history ends last. Until then, a restart reads its live source from the beginning.
            let has_records = state.history_position(history).is_some_and(|at| at.end.is_some());
            if are_all_cut || has_records && state.history.is_cut(history) {
                self.end_history(state, history);
            } else if has_records && let Some(backlog_ends) = &mut chunk.backlog_ends {
                // The history has all events up to its end, so its absences need not wait for a live backlog.
                for (_, live) in &history.live {
                    Arc::make_mut(backlog_ends)[live.source as usize] = NEVER;
                }
            }
        }
        let stage = if unread.is_empty() {
            HistoryStage::After
        } else if are_all_cut {
            HistoryStage::End
        } else {
            HistoryStage::Before
        };
        for inlet in self.live_routes().map(|(_, inlet, _)| inlet) {
            self.add_incomplete(state, inlet);
        }
        chunk.history = Some(ChunkHistory { ends: self.history_ends(state), stage }).filter(|of| !of.ends.is_empty());
    }

    fn end_history(&self, state: &mut IntakeState, history: &HistorySource) {
        state.history.ending.insert(history.inlet);
        state.position.sources[history.route.source as usize].history.get_or_insert_default().is_read = true;
        self.parts.history_progress.end(&history.connector);
        self.parts.history_progress.log(&history.connector, "read to its end; live input follows");
        state.dirty = true;
    }

    fn history_ends(&self, state: &IntakeState) -> Arc<Vec<HistoryEnd>> {
        let mut ends = Vec::new();
        for history in &self.histories {
            let Some(position) = state.history_position(history) else { continue };
            let stage = match position.is_read {
                true if state.history.ending.contains(&history.inlet) => HistoryStage::End,
                true => HistoryStage::After,
                false => HistoryStage::Before,
            };
            ends.extend(history.ends(&self.plan, position, stage));
        }
        Arc::new(ends)
    }

    fn add_incomplete(&self, state: &mut IntakeState, inlet: usize) {
        let Some(source) = state.sources.get(inlet).and_then(OpenSource::messages) else { return };
        for id in source.partitioned().into_iter().flat_map(|partitions| partitions.take_incomplete()) {
            let readers =
                self.live_routes().filter(|(_, own, live)| *own == inlet && source.matches(&live.filter, &id.topic));
            for (history, _, live) in readers {
                if let Some(overlap) = state.overlap(history, live) {
                    overlap.add_incomplete(id.to_string());
                }
            }
        }
    }

    /// Marks a chunk of historical records, which end at `cursor`.
    pub(super) fn advance_history(&self, state: &mut IntakeState, chunk: &mut Chunk, cursor: HistoryCursor) {
        state.history.queued.entry(chunk.source).and_modify(|queued| *queued -= 1);
        state.position.sources[chunk.source as usize].history.get_or_insert_default().cursor = cursor;
        if let Some(history) = &mut chunk.history {
            history.stage = HistoryStage::Records;
        }
        for history in self.histories.iter().filter(|history| history.route.source == chunk.source) {
            self.parts.history_progress.update(&history.connector, cursor.records);
            state.owes_chunk |= state.history.ended.contains(&history.inlet);
        }
    }

    /// Ends overlaps and gaps when their source has caught up.
    pub(super) fn poll_overlap(&self, state: &mut IntakeState, inlet: usize, has_input: bool) {
        for (history, _, live) in self.live_routes().filter(|(_, own, _)| *own == inlet && !has_input) {
            if state.overlap(history, live).is_none_or(|overlap| overlap.is_over) {
                continue;
            }
            let is_caught_up = match (&state.sources[inlet], state.sources[inlet].messages()) {
                (OpenSource::Text(text), _) => text.state() >= UnitState::CaughtUp,
                (_, source) => source.is_some_and(|of| {
                    of.state() == ConnectionState::Connected && of.is_subscribed() && of.backlog() != Backlog::Unread
                }),
            };
            let is_cut = state.ready.is_empty() && !state.tickets.has_input();
            // Any history can hold this source back.
            let is_held = self.histories.iter().any(|other| self.unread_history(state, other.inlet));
            if !is_caught_up || !is_cut || is_held {
                continue;
            }
            self.add_incomplete(state, inlet);
            let Some(overlap) = state.overlap(history, live) else { continue };
            let has_changed = overlap.catch_up(self.parts.clock.wall());
            if overlap.is_over {
                let LiveOverlap { duplicates, earlier, .. } = overlap;
                let line = format!(
                    "{} has caught up; skipped as overlap: {duplicates} events that the history has, and {earlier} earlier ones",
                    self.parts.graph.names[live.source as usize]
                );
                self.parts.history_progress.log(&history.connector, &line);
                if overlap.never_matched() {
                    let warning = "warning: no live event equals one at its end, so some may have counted twice; compare the \
                                   precision of their times and the types of their fields";
                    self.parts.history_progress.log(&history.connector, warning);
                }
            }
            self.report_skipped(history, live, overlap);
            self.report_gap(history, live, overlap);
            state.dirty |= has_changed;
        }
    }

    /// Reports what has been skipped without a match in the history, if it has not been yet.
    fn report_skipped(&self, history: &HistorySource, live: &SourceRoute, overlap: &mut LiveOverlap) {
        let describe = |SkippedEvents { count, first, last }| {
            let [first, last] = [first, last].map(|time| to_text(&Value::Time(time)));
            let name = &self.parts.graph.names[live.source as usize];
            format!("{count} events of {name} between {first} and {last} were skipped as overlap")
        };
        if let Some(missing) = overlap.missing.take() {
            (self.parts.incident)(Incident::InputGap(format!(
                "{}, but {} has no equal events; if it is incomplete, add them to it, and start without state",
                describe(missing),
                history.connector
            )));
        }
        if let Some(unchecked) = overlap.unchecked.take() {
            let line = format!("warning: {}, without a check that it has them", describe(unchecked));
            self.parts.history_progress.log(&history.connector, &line);
        }
    }

    fn report_gap(&self, history: &HistorySource, live: &SourceRoute, overlap: &mut LiveOverlap) {
        let Some((start, end)) = overlap.take_gap() else { return };
        (self.parts.incident)(Incident::InputGap(format!(
            "{} does not go back to the end of {}, so its events between {} and {} may be missing; absences that overlap \
             this gap do not fire",
            self.parts.graph.names[live.source as usize],
            history.connector,
            to_text(&Value::Time(start)),
            to_text(&Value::Time(end))
        )));
    }

    /// Returns the records of the messages that are skipped.
    pub(super) fn overlap_of_messages(
        &self,
        state: &mut IntakeState,
        chunk: &mut Chunk,
        messages: &[Message],
        readings: &[Arc<TopicReading>],
    ) -> Vec<u32> {
        let mut skipped = Vec::new();
        for (history, _, live) in self.live_routes() {
            let Some(overlap) = state.overlap(history, live).filter(|overlap| !overlap.is_over) else { continue };
            let connector = self.plan.subscriptions[live.subscriptions[0] as usize].connector;
            let is_kafka = &*self.plan.connectors[connector as usize].kind == "kafka";
            let unit = |index: usize| {
                readings[index].has_any(&live.subscriptions).then(|| unit_of(&messages[index], live, is_kafka))
            };
            let place = |message: &Message| (message.topic.as_ptr(), message.place.map(|place| place.partition));
            let mut firsts =
                (0..messages.len()).filter(|at| *at == 0 || place(&messages[*at]) != place(&messages[at - 1]));
            if !firsts.any(|index| unit(index).is_some_and(|unit| overlap.compares(&unit))) {
                continue;
            }
            let fingerprinter = self.fingerprinter(state, history);
            let frame = Chunk { now: chunk.now, ..Chunk::default() };
            let decoded =
                MessageEnvelope::decode(messages, readings, |incoming| fingerprinter.decoder.messages(frame, incoming));
            let fingerprints = fingerprinter.of(&decoded.chunk);
            let Some(overlap) = state.overlap(history, live) else { continue };
            for fingerprint in fingerprints {
                let unit = unit(decoded.messages[fingerprint.record as usize] as usize);
                skipped.extend(unit.filter(|unit| overlap.skips(unit, fingerprint)).map(|_| fingerprint.record));
            }
            if overlap.live_start.is_some() {
                self.report_skipped(history, live, overlap);
            }
            self.report_gap(history, live, overlap);
            self.update_ends(state, chunk);
        }
        skipped.sort_unstable();
        skipped
    }

    /// Returns the records of a live text that are skipped.
    pub(super) fn overlap_of_text(
        &self,
        state: &mut IntakeState,
        chunk: &mut Chunk,
        part: &TextChunk,
        reading: &TopicReading,
    ) -> Vec<u32> {
        let mut skipped = Vec::new();
        for (history, _, live) in self.live_routes().filter(|(.., live)| reading.has_any(&live.subscriptions)) {
            if !state.overlap(history, live).is_some_and(|overlap| overlap.compares("")) {
                continue;
            }
            let batch = state.position.sources[live.source as usize].batch;
            let carry = TimeCarry::arrival(state.wall);
            let fingerprinter = self.fingerprinter(state, history);
            let frame = Chunk { now: chunk.now, ..Chunk::default() };
            let fingerprints = fingerprinter.of(&fingerprinter.decoder.text_of(reading, frame, part, batch, &carry));
            let Some(overlap) = state.overlap(history, live) else { continue };
            skipped.extend(fingerprints.into_iter().filter(|of| overlap.skips("", *of)).map(|of| of.record));
            if overlap.live_start.is_some() {
                self.report_skipped(history, live, overlap);
            }
            self.update_ends(state, chunk);
        }
        skipped.sort_unstable();
        skipped
    }

    /// A record can end the gap for its own chunk.
    fn update_ends(&self, state: &IntakeState, chunk: &mut Chunk) {
        if let Some(history) = &mut chunk.history {
            history.ends = self.history_ends(state);
        }
    }

    fn fingerprinter<'s>(&self, state: &'s mut IntakeState, history: &HistorySource) -> &'s Fingerprinter {
        let position = state.history_position(history);
        let fields = position.map(|position| position.fields.clone()).unwrap_or_default();
        let keys = position.map(|position| position.key_fields.clone()).unwrap_or_default();
        state
            .history
            .fingerprinters
            .entry(history.inlet)
            .or_insert_with(|| Fingerprinter::new(&self.plan, &fields, &keys))
    }
}

/// Returns the ends of all histories, if they are read and no live event is compared with them any more.
pub(crate) fn final_ends(
    plan: &Plan,
    histories: &[HistorySource],
    position: &LivePosition,
) -> Option<Arc<Vec<HistoryEnd>>> {
    let mut ends = Vec::new();
    for history in histories {
        let at = position.sources.get(history.route.source as usize)?.history.as_deref()?;
        if !at.is_read || at.live.iter().any(|overlap| !overlap.is_over || overlap.gap_end() == FOREVER) {
            return None;
        }
        ends.extend(history.ends(plan, at, HistoryStage::After));
    }
    Some(Arc::new(ends))
}

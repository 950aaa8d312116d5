//! Table support in the intake: waits for initial rows, and cuts refreshes into chunks.

use super::clocks::ChunkArrival;
use super::loading::LoadSign;
use super::{IntakeState, LiveIntake, ObservedRecords};
use crate::output::delivery::causes::of_fetch;
use crate::output::delivery::progress::ChunkOrigin;
use crate::source::{ChunkBody, MessageBatch, OpenSource, PolledTable, RefreshPart};
use rarog_connectors::connector::{Backlog, ConnectionState};
use rarog_connectors::message::Message;
use rarog_connectors::poll::PolledSource;
use rarog_dataflow::batch::{Chunk, Timing};
use rarog_dataflow::rt::PullResult;
use rarog_dataflow::state::time::NEVER;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl LiveIntake {
    /// Returns whether any table is waiting for its initial rows.
    pub fn is_loading(&self) -> bool {
        self.state.lock().load.is_in_progress()
    }

    /// Returns a table that has been loading for longer than `limit`, and its endpoint.
    pub fn awaited_table(&self, limit: Duration) -> Option<(Arc<str>, usize)> {
        let state = self.state.lock();
        state.load.overdue(limit, self.parts.clock.now()).map(|source| (source.table.clone(), source.inlet))
    }

    /// Returns the connection state of an endpoint if it is polled.
    pub fn polled_state(&self, inlet: usize) -> Option<ConnectionState> {
        Some(self.state.lock().sources.get(inlet)?.polled()?.polled.state())
    }

    pub(crate) fn polled_source(&self, inlet: usize) -> Option<Arc<dyn PolledSource>> {
        Some(self.state.lock().sources.get(inlet)?.polled()?.polled.clone())
    }

    /// Returns a chunk number below which all input has arrived already.
    pub(crate) fn end_of_arrived_input(&self) -> u64 {
        let state = self.state.lock();
        // Other members put later input between the queued bodies.
        state.seq + if self.member().is_none() { state.ready.len() as u64 } else { 0 }
    }

    /// Returns whether lookups continue without a polled table, as its `load:` allows.
    pub(crate) fn continues_without(&self, inlet: usize) -> bool {
        self.state.lock().sources.get(inlet).and_then(OpenSource::polled).is_some_and(|table| table.is_overdue)
    }

    /// Updates the load state with the bodies that an inlet has yielded.
    pub(super) fn note_load(&self, state: &mut IntakeState, inlet: usize, bodies: &[&ChunkBody], now: Instant) {
        let has_snapshot = |body: &&ChunkBody| matches!(body, ChunkBody::Messages(MessageBatch { messages, .. }) if messages.iter().any(|of| of.is_snapshot));
        let sign = match (state.sources[inlet].polled(), state.sources[inlet].messages()) {
            (Some(table), _) if table.is_reading() || !bodies.is_empty() => LoadSign::Reading,
            (Some(table), _) if table.is_loaded() => LoadSign::Done,
            (_, Some(of)) if of.partitioned().is_some() => match (of.backlog(), of.state()) {
                (Backlog::Read, _) if bodies.is_empty() => LoadSign::Done,
                (_, ConnectionState::Connected) => LoadSign::Reading,
                _ => LoadSign::Waiting,
            },
            (_, Some(of)) if of.is_subscribed() && !of.is_waited_for() && !bodies.iter().any(has_snapshot) => {
                LoadSign::Quiet
            }
            _ => LoadSign::Waiting,
        };
        for (source, is_loaded) in state.load.record_poll(inlet, sign, now) {
            state.position.sources[source.source as usize].is_loading = false;
            if !is_loaded {
                if let OpenSource::Polled(table) = &mut state.sources[inlet] {
                    table.is_overdue = true;
                }
                (self.parts.log)(&format!(
                    "warning: table {} is not loaded after {:?}: lookups continue with the rows loaded so far; \
                     remove load: to wait for all",
                    source.table, source.limit
                ));
            }
            // Admit the other inlets, and force a chunk that releases the events buffered by lookups.
            (state.owes_chunk, state.dirty) = (true, true);
            self.update_hold(state);
        }
    }

    /// Marks the tables that receive rows which the broker does not keep while the pipeline is down, and warns once.
    pub(super) fn note_best_effort_rows(&self, state: &mut IntakeState, inlet: usize, body: &ChunkBody) {
        let ChunkBody::Messages(MessageBatch { sources, messages, .. }) = body else { return };
        for source in sources.iter() {
            let position = state
                .position
                .sources
                .get_mut(*source as usize)
                .filter(|of| of.table_definitions.is_some() && !of.has_best_effort_rows);
            let Some(position) = position else { continue };
            let Some(Message { topic, .. }) = messages.iter().find(|message| message.position.is_none()) else {
                continue;
            };
            position.has_best_effort_rows = true;
            if let Some(warning) = state.sources[inlet].messages().and_then(|of| of.best_effort_row_warning(topic)) {
                (self.parts.log)(&format!("warning: {warning}"));
            }
        }
    }

    /// Returns the sources that do not keep a run alive: the polled ones, unless all sources are polled and the run is
    /// meant to watch them.
    pub(super) fn passive_sources(state: &IntakeState, has_timers: bool) -> Vec<u32> {
        let polled: Vec<&PolledTable> = state.sources.iter().filter_map(OpenSource::polled).collect();
        let is_watched =
            polled.len() == state.sources.len() && (has_timers || polled.iter().any(|of| !of.table.is_plain_file));
        if is_watched || state.load.is_in_progress() { Vec::new() } else { polled.iter().map(|of| of.source).collect() }
    }

    /// Cuts a part of a refresh and decodes it immediately, because the next part depends on its contents.
    pub(super) fn cut_refresh(
        &self,
        state: &mut IntakeState,
        mut chunk: Chunk,
        inlet: u32,
        part: RefreshPart,
    ) -> PullResult {
        let source = chunk.source;
        let first = state.position.sources[source as usize].records;
        chunk.sender.causes = self.source_identity(state, source).map(|source| of_fetch(source, first));
        let seq = chunk.seq;
        self.parts.progress.open(seq, inlet, ChunkOrigin::Positions);
        let OpenSource::Polled(polled) = &mut state.sources[inlet as usize] else {
            unreachable!("only polled sources yield refresh parts")
        };
        let decoded = polled.decode(chunk, &part);
        state.position.sources[source as usize].records += decoded.chunk.clocks.len() as u64;
        self.parts.observers.show(
            seq,
            || decoded.records,
            polled.arrival_time(),
            || match &part {
                RefreshPart::Command(line) => ObservedRecords::Command(polled.table.clone(), line.clone()),
                RefreshPart::Rows(rows) => ObservedRecords::Rows(polled.table.clone(), rows.as_text().into_owned()),
            },
        );
        if let Some(clock) = decoded.chunk.clocks.last().filter(|clock| **clock != NEVER) {
            // Rows get the time of their refresh, unless they have a version.
            let time = polled.arrival_time();
            let timing = if *clock == time { Timing::Arrival } else { Timing::Timestamp };
            self.clocks.lock().reached(source, *clock, Some(ChunkArrival { time, timing }));
        }
        self.clocks.lock().decoded(source, seq, Some(Timing::Timestamp));
        if let Some(checkpoints) = &self.parts.checkpoints {
            checkpoints.count(decoded.records as usize);
        }
        PullResult::Chunk(Box::new(|| decoded))
    }
}

//! Polls the endpoints round-robin. Endpoints whose units are merged by event time are polled together.

use super::{IntakeState, LiveIntake};
use crate::order::{InputWait, UnitState};
use crate::source::{ChunkBody, MergedSources, OpenSource, PollContext, interleave};
use crate::wiring::SourceRoute;
use std::time::{Duration, Instant};

impl LiveIntake {
    pub(super) fn merge(&self, sources: &[OpenSource], mut routes: Vec<Vec<SourceRoute>>) -> Option<MergedSources> {
        if !self.plan.remembers_records() {
            return None;
        }
        let is_own = |source: u32| {
            self.member().is_none_or(|member| member.units().sources[source as usize].includes(member.layout().process))
        };
        for routes in &mut routes {
            routes.retain(|route| is_own(route.source));
        }
        MergedSources::new(&self.plan, &self.parts.graph, sources, routes, &self.idle, self.parts.merge_scope)
    }

    /// Polls endpoints until one has input.
    pub(super) fn fill(&self, state: &mut IntakeState, now: Instant) {
        self.update_unstored(state);
        for _ in 0..state.sources.len() {
            let index = state.turn;
            state.turn = (state.turn + 1) % state.sources.len();
            if let Some(mut merged) = state.merged.take_if(|merged| merged.includes(index)) {
                if merged.endpoints().next() == Some(index) {
                    self.fill_merged(state, &mut merged, now);
                }
                state.merged = Some(merged);
            } else if state.load.admits(index) {
                self.fill_alone(state, index, now);
            }
            if state.next_ready().is_some() {
                break;
            }
        }
        if state.next_ready().is_none() && state.sources.iter().any(OpenSource::skipped_last_batch) {
            self.parts.wakers.wake();
        }
    }

    fn update_unstored(&self, state: &mut IntakeState) {
        let checkpoints = self.parts.checkpoints.as_ref();
        if !state.unstored_sources.is_empty() && checkpoints.is_some_and(|of| of.covers(state.unstored_since)) {
            state.unstored_sources.clear();
        }
        for index in 0..state.sources.len() {
            let source = &state.sources[index];
            if source.messages().is_some_and(|of| of.partitioned().is_some_and(|of| of.has_unstored_start())) {
                let sources = source.sources();
                self.wait_until_stored(state, &sources);
            }
        }
    }

    /// Pauses sources until a checkpoint has their positions.
    pub(super) fn wait_until_stored(&self, state: &mut IntakeState, sources: &[u32]) {
        let Some(checkpoints) = self.parts.checkpoints.as_ref().filter(|of| !of.is_on_demand()) else { return };
        state.unstored_sources.extend(sources);
        state.unstored_since = state.seq;
        state.dirty = true;
        checkpoints.hurry();
        checkpoints.demand();
    }

    fn fill_alone(&self, state: &mut IntakeState, index: usize, now: Instant) {
        if self.is_loaded_for_past(state, index) {
            return self.note_end(state, index);
        }
        self.poll_backlog(state, index, now);
        let paused = &state.tickets.paused;
        let unstored = &state.unstored_sources;
        let is_paused = !(paused.is_empty() && unstored.is_empty())
            && state.sources[index].sources().iter().any(|of| paused.contains_key(of) || unstored.contains(of));
        let source = &mut state.sources[index];
        let bodies = if is_paused {
            Vec::new()
        } else {
            source.take(self.parts.chunk_rows, self.parts.pace.records(), &self.parts.clock)
        };
        let is_behind = is_paused || matches!(source, OpenSource::Text(text) if text.state().is_behind());
        self.clocks.lock().set_endpoint(index, is_behind.then_some(UnitState::Backlog));
        self.note_poll(state, index, &Vec::from_iter(&bodies), now);
        self.note_end(state, index);
        for body in bodies {
            self.push(state, index as u32, body, now);
        }
    }

    fn fill_merged(&self, state: &mut IntakeState, merged: &mut MergedSources, now: Instant) {
        let rows = self.parts.chunk_rows.min(self.parts.pace.records().unwrap_or(usize::MAX));
        let polled: Vec<usize> = merged.endpoints().filter(|index| state.load.admits(*index)).collect();
        for &index in &polled {
            if !merged.holds_messages(index) {
                self.poll_backlog(state, index, now);
            }
            let context = PollContext {
                rows,
                wall: self.parts.clock.wall(),
                is_overdue: self.clocks.lock().is_overdue(index, now),
                is_paused: &|source| {
                    state.tickets.paused.contains_key(&source) || state.unstored_sources.contains(&source)
                },
            };
            merged.poll(index, &mut state.sources[index], &context);
            self.note_end(state, index);
        }
        let bodies = merged.release(&mut state.sources, rows, state.load.is_in_progress(), now);
        self.clocks.lock().set_merged(&merged.progress(&state.sources), !bodies.is_empty());
        for index in polled {
            let own =
                bodies.iter().filter(|(of, body)| *of == index || body.mixes_text_of(index)).map(|(_, body)| body);
            self.note_poll(state, index, &Vec::from_iter(own), now);
        }
        for (index, body) in interleave(bodies, rows, self.idle.len()) {
            self.push(state, index as u32, body, now);
        }
    }

    /// Accounts for what an endpoint has yielded.
    fn note_poll(&self, state: &mut IntakeState, index: usize, bodies: &[&ChunkBody], now: Instant) {
        // Checkpoint positions that advance without records. Otherwise they would eventually fall out of retention,
        // although nothing was lost.
        state.dirty |=
            state.sources[index].messages().is_some_and(|of| of.partitioned().is_some_and(|of| of.has_advanced()));
        if bodies.is_empty()
            && state.ready.is_empty()
            && let OpenSource::Text(text) = &mut state.sources[index]
            && let Some(files) = text.moved_positions.take()
        {
            state.position.sources[text.source() as usize].files = files;
            state.dirty = true;
        }
        if state.load.is_in_progress() {
            self.note_load(state, index, bodies, now);
        }
        if !bodies.is_empty() && !state.sources[index].has_partitions() {
            self.clocks.lock().delivered(index, now);
        }
        if bodies.is_empty() && !state.sources[index].skipped_last_batch() {
            self.clocks.lock().found_empty(index);
        }
        for body in bodies {
            self.note_best_effort_rows(state, index, body);
            self.note_queueing(state, index, body);
            self.count_backlog(state, index, body);
        }
        self.update_absence_hold(state, index, !bodies.is_empty());
        self.poll_overlap(state, index, !bodies.is_empty());
    }

    fn note_end(&self, state: &mut IntakeState, index: usize) {
        let ended = if self.is_loaded_for_past(state, index) {
            state.sources[index].sources()
        } else {
            state.sources[index].ended()
        };
        if ended.is_empty() {
            return;
        }
        state.owes_chunk |= self.unread_history(state, index) && state.history.ended.insert(index);
        let mut clocks = self.clocks.lock();
        for source in ended {
            clocks.ended(source);
        }
    }

    /// Returns whether an endpoint is a polled table whose later rows cannot matter.
    fn is_loaded_for_past(&self, state: &IntakeState, index: usize) -> bool {
        self.parts.reads_past && state.sources[index].polled().is_some() && !state.load.is_in_progress()
    }

    /// Names the unit that has held back the input of others for longer than `limit`.
    pub fn holdup(&self, limit: Duration) -> Option<String> {
        let now = self.parts.clock.now();
        let clocks = self.clock_statuses();
        let states: Vec<UnitState> = clocks.iter().map(|clock| clock.state).collect();
        let graph = &self.parts.graph;
        // Units that are read in parallel hold back the watermark before they hold back records.
        let of_clocks = clocks.iter().enumerate().filter_map(|(source, clock)| {
            let holds = clock.state.is_disconnected() && graph.waiting_for(source, &states).any(|waits| waits);
            let since = now.checked_sub(clock.silent).filter(|_| holds)?;
            Some(InputWait { since, holder: graph.names[source].clone(), state: clock.state })
        });
        let state = self.state.lock();
        let of_merge = state.merged.as_ref().and_then(|merged| merged.longest_wait());
        let mut waits = of_merge.into_iter().chain(state.tickets.paused.values().cloned()).chain(of_clocks);
        // The progress of a history is reported on its own.
        let is_history =
            |wait: &InputWait| self.histories.iter().any(|of| graph.names[of.route.source as usize] == wait.holder);
        let wait = waits.find(|wait| now.saturating_duration_since(wait.since) > limit && !is_history(wait))?;
        (!state.is_full && !state.is_state_full).then(|| wait.to_string())
    }
}

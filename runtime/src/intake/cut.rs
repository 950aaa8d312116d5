//! Cuts input into chunks: their headers and barriers, and the closures that decode them.

use super::positions::settle;
use super::tickets::ends_backlog;
use super::{IntakeState, LiveIntake, ObservedRecords, SharedClocks};
use crate::delivery::causes::{of_messages, of_mixed_records};
use crate::delivery::progress::{ChunkInlets, ChunkOrigin};
use crate::order::ClockBounds;
use crate::source::{ChunkBody, MessageBatch, MessageEnvelope, OpenSource, TextRecords};
use rarog_dataflow::batch::{Chunk, phase};
use rarog_dataflow::decode::{DecodedMessages, TimeCarry, batch_offset_after};
use rarog_dataflow::rt::{DecodedChunk, PullResult};
use rarog_dataflow::text::TextSyntax;
use rarog_plan::plan::Subscription;
use rarog_plan::topic::MARKER_TOPICS;
use std::sync::Arc;
use std::time::Instant;

struct MessageOrigin {
    inlet: u32,
    /// Whether a keyed replica keeps only its own records.
    is_routed: bool,
    is_injected: bool,
}

/// Sets default clocks on drop, so that waiters are released even if decoding fails.
struct ClockPromise(SharedClocks);

impl Drop for ClockPromise {
    fn drop(&mut self) {
        _ = self.0.set(Default::default());
    }
}

impl LiveIntake {
    /// Builds the header of the next chunk.
    pub(super) fn frame(&self, state: &mut IntakeState, source: u32, now: Instant) -> Chunk {
        let has_ticket = state.tickets.current.is_some() && self.member().is_some();
        let mut chunk = self.frame_without_history(state, source, now);
        self.mark_history(state, &mut chunk);
        if !has_ticket {
            // A history that has just ended must not hold back this chunk.
            self.clocks.lock().mark_chunk(&mut chunk, now);
        }
        chunk
    }

    fn frame_without_history(&self, state: &mut IntakeState, source: u32, now: Instant) -> Chunk {
        let ticket = state.tickets.current.take();
        state.wall = ticket.as_ref().map_or_else(|| state.wall.max(self.parts.clock.wall()), |ticket| ticket.now);
        let mut clocks = self.clocks.lock();
        clocks.cut(state.wall, now);
        state.dirty |= clocks.has_timers();
        let unit = state.position.ranking.lowest_rank();
        if let Some((ticket, member)) = ticket.zip(self.member()) {
            state.seq = ticket.seq + 1;
            return ticket.frame(member, unit);
        }
        let seq = state.seq;
        state.seq += 1;
        let loading = state.load.is_in_progress();
        // A pipeline at its state limit reads no further, and only advancing watermarks free its state.
        let backlog_ends = state.backlogs.ends.clone().filter(|_| !state.is_state_full);
        let mut chunk = Chunk { seq, source, now: Some(state.wall), loading, backlog_ends, ..Chunk::default() };
        chunk.connected_since = clocks.connected_since().map(Arc::new);
        chunk.sender.unit = unit;
        chunk
    }

    /// Builds the header of the next chunk for the records of an endpoint.
    pub(super) fn frame_of_records(
        &self,
        state: &mut IntakeState,
        inlet: u32,
        source: u32,
        bounds: &ClockBounds,
        now: Instant,
    ) -> Chunk {
        let mut chunk = self.frame(state, source, now);
        state.last_input = chunk.seq;
        chunk.follows = match (chunk.follows.take(), &bounds.follows) {
            (Some(ended), Some(merged)) => {
                Some(Arc::new(ended.iter().zip(merged.iter()).map(|(a, b)| *a.max(b)).collect()))
            }
            (ended, merged) => ended.or_else(|| merged.clone()),
        };
        // Input that has a single reader keeps its merge order.
        if let Some(member) = self.member()
            && self.parts.graph.relations.group_of(source).is_none()
            && !self.plan.has_history()
        {
            let (source, part) = match state.sources.get(inlet as usize) {
                Some(open) if open.has_partitions() => (source, bounds.partition as usize),
                Some(_) => (self.parts.routes[inlet as usize][0].source, member.layout.process),
                None => (source, 0),
            };
            let parts = (usize::from(u16::MAX) / self.idle.len().max(1)).max(1);
            chunk.sender.unit += (source as usize * parts + part.min(parts - 1)).min(u16::MAX.into()) as u32;
        }
        chunk
    }

    pub(super) fn cut(&self, state: &mut IntakeState, inlet: u32, body: ChunkBody, now: Instant) -> PullResult {
        match body {
            ChunkBody::Clock { source, clock } => self.cut_partition_clock(state, source, clock, now),
            ChunkBody::Messages(batch) => {
                let is_periodic = self.parts.checkpoints.as_ref().is_some_and(|of| !of.is_on_demand());
                let is_full =
                    batch.messages.len() >= self.parts.pace.records().unwrap_or(usize::MAX).min(self.parts.chunk_rows);
                let has_slack = is_periodic && !is_full && !LiveIntake::is_waited_for(state);
                state.linger.cut(batch.messages.len(), has_slack.then_some(state.sources.len()), now);
                self.cut_messages(state, MessageOrigin { inlet, is_routed: true, is_injected: false }, batch, now)
            }
            ChunkBody::Injected { messages, readings, source, is_routed, cut } => {
                cut(state.tickets.current.as_ref().map_or(state.seq, |ticket| ticket.seq));
                let batch = MessageBatch { messages, readings, sources: [source].into(), ..MessageBatch::default() };
                self.cut_messages(state, MessageOrigin { inlet, is_routed, is_injected: true }, batch, now)
            }
            ChunkBody::Refresh(part, source) => self.cut_refresh(state, inlet, part, source, now),
            ChunkBody::Text(mut records) => {
                let position = &mut state.position.sources[records.source as usize];
                (position.offset, position.form) = (records.part.end_offset, records.form.clone());
                position.batch = records.batch.unwrap_or(position.batch);
                position.files = std::mem::take(&mut records.files);
                self.cut_text(state, inlet, records, now)
            }
        }
    }

    fn cut_messages(
        &self,
        state: &mut IntakeState,
        MessageOrigin { inlet, is_routed, is_injected }: MessageOrigin,
        MessageBatch { messages, readings, sources, mixed, bounds, inlets, has_waited, .. }: MessageBatch,
        now: Instant,
    ) -> PullResult {
        let source = sources[0];
        let mut chunk = Chunk {
            has_waited,
            mixed: mixed.map(Arc::new),
            ..self.frame_of_records(state, inlet, source, &bounds, now)
        };
        if chunk.loading && messages.iter().all(|message| message.is_snapshot) {
            chunk.now = Some(*state.snapshot_at.get_or_insert(state.wall));
        }
        if !state.position.markers.is_empty() && messages.iter().any(|message| message.topic.starts_with(MARKER_TOPICS))
        {
            let client = state.position.clients.get(inlet as usize).cloned().unwrap_or_default();
            state.position.markers.remove(&client);
        }
        let inlets = ChunkInlets { first: inlet, by_message: inlets };
        let mut is_urgent = false;
        for inlet in inlets.distinct().into_iter().filter(|inlet| (*inlet as usize) < state.sources.len()) {
            let own = messages.iter().enumerate().filter(|(index, _)| inlets.of_message(*index) == inlet);
            let inlet = inlet as usize;
            state.taken[inlet] = own.map(|(_, message)| message.receipt).fold(state.taken[inlet], Ord::max);
            is_urgent |= self.parts.checkpoints.is_some()
                && (ends_backlog(state, inlet) || state.sources[inlet].messages().is_some_and(|of| of.is_waited_for()));
        }
        let skipped =
            if is_injected { Vec::new() } else { self.overlap_of_messages(state, &mut chunk, &messages, &readings) };
        let messages = Arc::new(messages);
        let decoding = self.decoding(&messages, is_routed, chunk.seq, state.wall);
        self.parts.progress.open_mixed(chunk.seq, inlets, ChunkOrigin::Messages(messages.clone()));
        // Each other source that shares these records gets a chunk that only advances its clock.
        let owed = (sources.len() > 1).then(|| ClockPromise(SharedClocks::default()));
        if let Some(ClockPromise(shared)) = &owed {
            state.clock_chunks.extend(sources[1..].iter().map(|source| (*source, shared.clone())));
        }
        let source_of_inlet = state.sources.get(inlet as usize).and_then(OpenSource::messages);
        if let Some(checkpoints) = self.parts.checkpoints.as_ref().filter(|_| self.member().is_none()) {
            checkpoints.count(messages.len());
            if is_urgent {
                checkpoints.hurry();
            }
        }
        let identity = self.parts.divided_ids.as_ref().filter(|ids| ids.units.sends_causes).map(|ids| ids.identity);
        let barrier_positions = self.seal(state, &mut chunk, false);
        let progress = self.parts.progress.clone();
        let clocks = self.clocks.clone();
        let replies = self.replies.clone();
        PullResult::Chunk(Box::new(move || {
            let seq = chunk.seq;
            let DecodedMessages { chunk: mut decoded, messages: of_records } =
                MessageEnvelope::decode(&messages, &readings, |incoming| decoding.decode(chunk, incoming));
            decoded.skip(skipped);
            bounds.apply(&mut decoded.chunk.clocks);
            replies.send(&mut decoded, source_of_inlet.as_deref());
            decoded.chunk.sender.causes = identity.map(|identity| of_messages(identity, &messages, &of_records));
            let one_each = of_records.len() == messages.len() && (0..).zip(&of_records).all(|(at, of)| at == *of);
            if !one_each {
                progress.records(seq, of_records);
            }
            let is_untimed = ends_untimed(&decoded);
            clocks.lock().decoded_chunk(&decoded.chunk, is_untimed);
            if let Some(ClockPromise(shared)) = &owed {
                _ = shared.set((decoded.chunk.clocks.clone(), decoded.chunk.now, is_untimed));
            }
            settle(barrier_positions, seq);
            decoded
        }))
    }

    pub(super) fn cut_text(
        &self,
        state: &mut IntakeState,
        inlet: u32,
        records: TextRecords,
        now: Instant,
    ) -> PullResult {
        let TextRecords { part, reading, source, by_arrival, bounds, cursor, .. } = records;
        let subscriptions = &self.plan.subscriptions;
        let connector = subscriptions.get(source as usize).map(|of| of.connector);
        let needs_order = |of: &Subscription| Some(of.connector) == connector && of.needs_file_order();
        let by_arrival = by_arrival && !subscriptions.iter().any(needs_order);
        let mut chunk = self.frame_of_records(state, inlet, source, &bounds, now);
        let skipped = match cursor {
            Some(cursor) => {
                self.advance_history(state, &mut chunk, cursor);
                Vec::new()
            }
            None => self.overlap_of_text(state, &mut chunk, &part, &reading),
        };
        let count = || part.text.iter().filter(|byte| **byte == b'\n').count().max(part.ends.len()) as u64;
        self.parts.observers.show(chunk.seq, count, state.wall, || ObservedRecords::Text {
            part: part.as_text().into_owned(),
            batch: state.position.sources[source as usize].batch,
            previous: (!by_arrival).then(|| state.carry_chains[source as usize].last_time()),
        });
        self.parts.progress.open(chunk.seq, inlet, ChunkOrigin::Positions);
        let carry =
            if by_arrival { TimeCarry::arrival(state.wall) } else { state.carry_chains[source as usize].carry() };
        let position = &mut state.position.sources[source as usize];
        let batch = position.batch;
        if part.syntax == TextSyntax::Evt {
            position.batch = batch_offset_after(&part.text, batch);
        }
        if let Some(checkpoints) = self.parts.checkpoints.as_ref().filter(|_| self.member().is_none()) {
            checkpoints.count(crate::source::estimated_records(&part));
        }
        // The records of a shared glob have no order that is the same in every run.
        let shared = self.parts.divided_ids.as_ref().filter(|ids| ids.units.is_shared(source));
        let identity = shared.filter(|ids| ids.units.has_ids).map(|ids| ids.identity);
        chunk.sender.has_positions = shared.is_none();
        let barrier_positions = self.seal(state, &mut chunk, false);
        let decoder = self.decoder.clone();
        let clocks = self.clocks.clone();
        PullResult::Chunk(Box::new(move || {
            let seq = chunk.seq;
            let mut decoded = decoder.text_of(&reading, chunk, &part, batch, &carry);
            decoded.skip(skipped);
            bounds.apply(&mut decoded.chunk.clocks);
            decoded.chunk.sender.causes = identity.map(|identity| of_mixed_records(identity, &part, &decoded));
            clocks.lock().decoded_chunk(&decoded.chunk, ends_untimed(&decoded));
            // Release the carry first, because `settle` may wait for the time after this chunk.
            drop(carry);
            settle(barrier_positions, seq);
            decoded
        }))
    }

    /// Cuts a chunk that only advances the clock of a source that shares another's records.
    pub(super) fn cut_clock_chunk(
        &self,
        state: &mut IntakeState,
        source: u32,
        shared: SharedClocks,
        now: Instant,
    ) -> PullResult {
        let mut chunk = self.frame(state, source, now);
        let barrier_positions = self.seal(state, &mut chunk, false);
        self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
        let clocks = self.clocks.clone();
        let inputs = self.inputs;
        PullResult::Chunk(Box::new(move || {
            // This cannot deadlock: the chunk that sets the clocks was pulled earlier and waits for nothing.
            let (of_records, arrival, is_untimed) = shared.wait().clone();
            if let Some(clock) = of_records.last() {
                clocks.lock().reached(source, *clock, arrival);
            }
            clocks.lock().decoded(source, chunk.seq, is_untimed);
            settle(barrier_positions, chunk.seq);
            DecodedChunk::empty(Chunk { clocks: of_records, ..chunk }, inputs)
        }))
    }

    /// Cuts an empty chunk, to advance time or end the input. `last` requests the final barrier.
    pub(super) fn cut_time(&self, state: &mut IntakeState, end: bool, last: bool, now: Instant) -> PullResult {
        let active_source = self.clocks.lock().active_source(now);
        let mut chunk = Chunk { end, ..self.frame(state, active_source, now) };
        if state.position.sources.is_empty() && !end {
            // A program with only timers has the wall clock as its only source.
            chunk.clocks.extend(chunk.now);
        }
        self.take_commands(state, &mut chunk);
        let barrier_positions = self.seal(state, &mut chunk, end || last);
        self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
        let inputs = self.inputs;
        PullResult::Chunk(Box::new(move || {
            settle(barrier_positions, chunk.seq);
            DecodedChunk::empty(chunk, inputs)
        }))
    }
}

/// Returns whether the last record of a chunk got its arrival time; `None` if there is none or it is a command.
pub(super) fn ends_untimed(decoded: &DecodedChunk) -> Option<bool> {
    let clocks = &decoded.chunk.clocks;
    let last = clocks.len().checked_sub(1).filter(|_| !decoded.notes.ends_with_command)?;
    let mut last_rows = decoded.inputs.iter().flatten().filter_map(|rows| rows.pos.last().zip(rows.time.last()));
    // A record that no stream reads has no row.
    let row = last_rows.find(|(pos, _)| **pos >> phase::BITS == last as u64);
    Some(Some(row.map_or(clocks[last], |(_, time)| *time)) == decoded.chunk.now)
}

//! Cuts input into chunks, and makes the closures that decode them.

use super::clocks::ChunkArrival;
use super::tickets::ends_backlog;
use super::{IntakeState, LiveIntake, ObservedRecords, SharedClocks};
use crate::order::ClockBounds;
use crate::output::delivery::causes::of_messages;
use crate::output::delivery::progress::{ChunkInlets, ChunkOrigin};
use crate::output::delivery::responses::Requests;
use crate::source::{ChunkBody, MessageBatch, MessageEnvelope, OpenSource};
use rarog_connectors::message::Message;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedChunk, DecodedMessages, TimeCarry};
use rarog_dataflow::rt::PullResult;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

struct MessageOrigin {
    inlet: u32,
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
    /// Returns whether a restart would lose the effects or the outputs of injected events.
    pub fn has_unsaved_injections(&self) -> bool {
        let Some((chunk, at)) = self.state.lock().last_injected else { return false };
        let is_unsaved = self.parts.checkpoints.as_ref().is_some_and(|checkpoints| {
            !checkpoints.is_on_demand() && checkpoints.last_stored().is_none_or(|(stored, _)| stored < at)
        });
        is_unsaved || chunk >= self.parts.progress.first_unfinished()
    }

    /// Completes the header of a chunk with the records of an endpoint.
    pub(super) fn add_unit(
        &self,
        state: &mut IntakeState,
        mut chunk: Chunk,
        inlet: u32,
        bounds: &ClockBounds,
    ) -> Chunk {
        let source = chunk.source;
        chunk.follows = match (chunk.follows.take(), &bounds.follows) {
            (Some(ended), Some(merged)) => {
                Some(Arc::new(ended.iter().zip(merged.iter()).map(|(a, b)| *a.max(b)).collect()))
            }
            (ended, merged) => ended.or_else(|| merged.clone()),
        };
        // Input that has a single reader keeps its merge order.
        if let Some(member) = self.member()
            && self.parts.graph.relations.group_of(source).is_none()
            && (!self.plan.has_history() || member.units().ended_history.is_some())
        {
            let (source, part) = match state.sources.get(inlet as usize) {
                Some(open) if open.has_partitions() => (source, bounds.partition as usize),
                Some(_) => (self.parts.routes[inlet as usize][0].source, member.layout().process),
                None => (source, 0),
            };
            let parts = (usize::from(u16::MAX) / self.idle.len().max(1)).max(1);
            chunk.sender.unit += (source as usize * parts + part.min(parts - 1)).min(u16::MAX.into()) as u32;
        }
        chunk
    }

    pub(super) fn cut(
        &self,
        state: &mut IntakeState,
        chunk: Chunk,
        inlet: u32,
        body: ChunkBody,
        now: Instant,
    ) -> PullResult {
        match body {
            ChunkBody::Clock { clock, .. } => {
                self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
                let decoded = DecodedChunk::empty(Chunk { clocks: vec![clock].into(), ..chunk }, self.inputs);
                PullResult::Chunk(Box::new(|| decoded))
            }
            ChunkBody::Messages(batch) => {
                let is_periodic = self.parts.checkpoints.as_ref().is_some_and(|of| !of.is_on_demand());
                let is_full =
                    batch.messages.len() >= self.parts.pace.records().unwrap_or(usize::MAX).min(self.parts.chunk_rows);
                let has_slack = is_periodic && !is_full && !LiveIntake::is_waited_for(state);
                state.linger.cut(batch.messages.len(), has_slack.then_some(state.sources.len()), now);
                self.cut_messages(state, chunk, MessageOrigin { inlet, is_injected: false }, batch)
            }
            ChunkBody::Injected { messages, readings, retries, source, cut } => {
                cut(chunk.seq);
                let chunk = Chunk { retries: (!retries.is_empty()).then(|| Arc::new(retries)), ..chunk };
                state.last_injected = Some((chunk.seq, SystemTime::now()));
                let batch = MessageBatch { messages, readings, sources: [source].into(), ..MessageBatch::default() };
                self.cut_messages(state, chunk, MessageOrigin { inlet, is_injected: true }, batch)
            }
            ChunkBody::Refresh(part, _) => self.cut_refresh(state, chunk, inlet, part),
            ChunkBody::Text(records) => self.cut_text(state, chunk, inlet, records),
            ChunkBody::MixedText(text) => self.cut_mixed_text(state, chunk, inlet, text),
        }
    }

    fn cut_messages(
        &self,
        state: &mut IntakeState,
        chunk: Chunk,
        MessageOrigin { inlet, is_injected }: MessageOrigin,
        MessageBatch { messages, readings, sources, mixed, bounds, inlets, has_waited, .. }: MessageBatch,
    ) -> PullResult {
        let mut chunk = Chunk { has_waited, mixed: mixed.map(Arc::new), ..self.add_unit(state, chunk, inlet, &bounds) };
        if chunk.loading && messages.iter().all(|message| message.is_snapshot) {
            chunk.now = Some(*state.snapshot_at.get_or_insert(state.wall));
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
        let requests = if is_injected { Vec::new() } else { requests(state, &inlets, &messages) };
        let messages = Arc::new(messages);
        let records = || ObservedRecords::Messages(messages.clone());
        self.parts.observers.show(chunk.seq, || messages.len() as u64, state.wall, records);
        self.parts.progress.open_mixed(chunk.seq, inlets, ChunkOrigin::Messages(messages.clone()));
        // Each other source that shares these records gets a chunk that only advances its clock.
        let owed = (sources.len() > 1).then(|| ClockPromise(SharedClocks::default()));
        if let Some(ClockPromise(shared)) = &owed {
            state.clock_chunks.extend(sources[1..].iter().map(|_| shared.clone()));
        }
        let source_of_inlet = state.sources.get(inlet as usize).and_then(OpenSource::messages);
        if let (Some(checkpoints), None) = (&self.parts.checkpoints, self.member()) {
            checkpoints.count(messages.len());
            if is_urgent {
                checkpoints.hurry();
            }
        }
        let needs_causes = self.parts.needs_causes;
        let progress = self.parts.progress.clone();
        let clocks = self.clocks.clone();
        let replies = self.replies.clone();
        let decoder = self.decoder.clone();
        let carry = TimeCarry::arrival(chunk.now.unwrap_or_default()).with_clocks(state.clock_chain.as_mut());
        PullResult::Chunk(Box::new(move || {
            let seq = chunk.seq;
            let DecodedMessages { chunk: mut decoded, messages: of_records } =
                MessageEnvelope::decode(&messages, &readings, |incoming| {
                    decoder.messages_after(chunk, incoming, &carry)
                });
            if !requests.is_empty() {
                progress.responses.decoded(&decoded, requests, &of_records);
            }
            bounds.apply(&mut decoded.chunk);
            decoded.skip(skipped);
            replies.send(&mut decoded, source_of_inlet.as_deref());
            decoded.chunk.sender.causes = needs_causes.then(|| of_messages(messages.clone(), of_records.clone()));
            let one_each = of_records.len() == messages.len() && (0..).zip(&of_records).all(|(at, of)| at == *of);
            if !one_each {
                progress.records(seq, of_records);
            }
            let timing = decoded.last_timing();
            clocks.lock().decoded_chunk(&decoded.chunk, timing);
            if let Some(ClockPromise(shared)) = &owed {
                let Chunk { clocks, disorder, .. } = &decoded.chunk;
                _ = shared.set((clocks.clone(), disorder.clone(), ChunkArrival::of(&decoded.chunk), timing));
            }
            decoded
        }))
    }

    /// Cuts a chunk that only advances the clock of a source that shares another's records.
    pub(super) fn cut_clock_chunk(&self, chunk: Chunk, shared: SharedClocks) -> PullResult {
        self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
        let clocks = self.clocks.clone();
        let inputs = self.inputs;
        PullResult::Chunk(Box::new(move || {
            // This cannot deadlock: the chunk that sets the clocks was pulled earlier and waits for nothing.
            let (of_records, disorder, arrival, timing) = shared.wait().clone();
            if let Some(clock) = of_records.last() {
                clocks.lock().reached(chunk.source, *clock, arrival);
            }
            clocks.lock().decoded(chunk.source, chunk.seq, timing);
            DecodedChunk::empty(
                Chunk { clocks: of_records, disorder: disorder.for_source(chunk.source), ..chunk },
                inputs,
            )
        }))
    }
}

/// Is empty if none of the messages gets a response.
fn requests(state: &IntakeState, inlets: &ChunkInlets, messages: &[Message]) -> Requests {
    let responding =
        |inlet: u32| state.sources.get(inlet as usize)?.messages().filter(|source| source.responder().is_some());
    if inlets.distinct().into_iter().all(|inlet| responding(inlet).is_none()) {
        return Vec::new();
    }
    messages
        .iter()
        .enumerate()
        .map(|(index, message)| Some((responding(inlets.of_message(index))?, message.receipt)))
        .collect()
}

//! Cuts the records of texts into chunks.

use super::{IntakeState, LiveIntake, ObservedRecords};
use crate::output::delivery::causes::{self, SourceText};
use crate::output::delivery::progress::{ChunkInlets, ChunkOrigin};
use crate::source::{MixedText, TextRecords};
use crate::support::error::InputError;
use rarog_dataflow::batch::{Chunk, MixedSources};
use rarog_dataflow::decode::{DecodedMessages, RecordLines, TextSyntax, TimeCarry, batch_offset_after, interleave};
use rarog_dataflow::rt::PullResult;
use rarog_dataflow::state::snapshot::hash_bytes;
use rarog_plan::plan::Subscription;
use std::sync::Arc;

impl LiveIntake {
    /// Moves the position of a source past some records. Returns the offset of the last `.evt` BATCH before them.
    fn pass_text(&self, state: &mut IntakeState, records: &mut TextRecords) -> i64 {
        let position = &mut state.position.sources[records.source as usize];
        position.offset = records.part.end_offset;
        position.form = records.form.take();
        position.files = std::mem::take(&mut records.files);
        position.evidence = records.evidence.take();
        position.former_paths.clear();
        let batch = records.batch.unwrap_or(position.batch);
        let is_evt = records.part.syntax == TextSyntax::Evt;
        position.batch = if is_evt { batch_offset_after(&records.part.text, batch) } else { batch };
        if let (Some(checkpoints), None) = (&self.parts.checkpoints, self.member()) {
            checkpoints.count(crate::source::estimated_records(&records.part));
        }
        batch
    }

    /// Returns whether the records that have no timestamp get their arrival time.
    fn gives_arrival_times(&self, records: &TextRecords) -> bool {
        let subscriptions = &self.plan.subscriptions;
        let connector = subscriptions.get(records.source as usize).map(|of| of.connector);
        let needs_order = |of: &Subscription| Some(of.connector) == connector && of.needs_file_order();
        records.by_arrival && !subscriptions.iter().any(needs_order)
    }

    /// Returns what identifies a source in the causes of its records, if those are needed.
    pub(super) fn source_identity(&self, state: &IntakeState, source: u32) -> Option<u64> {
        let position = &state.position.sources[source as usize];
        self.parts.needs_causes.then(|| hash_bytes(position.first_name.as_ref().unwrap_or(&position.name).as_bytes()))
    }

    fn time_carry(&self, state: &mut IntakeState, records: &TextRecords) -> TimeCarry {
        if self.gives_arrival_times(records) {
            TimeCarry::arrival(state.wall).with_clocks(state.clock_chain.as_mut())
        } else {
            state.carry_chains[records.source as usize].carry()
        }
    }

    pub(super) fn cut_text(
        &self,
        state: &mut IntakeState,
        chunk: Chunk,
        inlet: u32,
        mut records: TextRecords,
    ) -> PullResult {
        let batch = self.pass_text(state, &mut records);
        let TextRecords { part, source, .. } = &records;
        let mut chunk = self.add_unit(state, chunk, inlet, &records.bounds);
        let skipped = match records.cursor {
            Some(cursor) => {
                self.advance_history(state, &mut chunk, cursor);
                Vec::new()
            }
            None => self.overlap_of_text(state, &mut chunk, part, &records.reading),
        };
        let count = || part.text.iter().filter(|byte| **byte == b'\n').count().max(part.ends.len()) as u64;
        self.parts.observers.show(chunk.seq, count, state.wall, || ObservedRecords::Text {
            part: part.as_text().into_owned(),
            batch,
            previous: (!self.gives_arrival_times(&records)).then(|| state.carry_chains[*source as usize].last_time()),
        });
        self.parts.progress.open(chunk.seq, inlet, ChunkOrigin::Positions);
        let order_check = records.on_disorder.clone().map(|fail| {
            (
                fail,
                state.position.sources[*source as usize].name.clone(),
                state.carry_chains[*source as usize].last_time(),
            )
        });
        let carry = self.time_carry(state, &records);
        let source = self.source_identity(state, *source);
        let decoder = self.decoder.clone();
        let clocks = self.clocks.clone();
        PullResult::Chunk(Box::new(move || {
            let TextRecords { part, reading, bounds, has_waited, .. } = records;
            let mut decoded = decoder.text_of(&reading, chunk, &part, batch, &carry);
            if let Some((fail, name, previous)) = order_check
                && let Some((time, reached)) = decoded.chunk.far_straggler(previous.time())
            {
                fail(InputError::out_of_order(name, time, reached));
            }
            // A line without a timestamp counts as written when it is read.
            decoded.chunk.has_waited = has_waited && decoded.chunk.arrival_time().is_none();
            bounds.apply(&mut decoded.chunk);
            decoded.skip(skipped);
            decoded.chunk.sender.causes = source
                .map(|source| causes::of_text(SourceText { source, lines: RecordLines::new(part, &mut decoded) }));
            clocks.lock().decoded_chunk(&decoded.chunk, decoded.last_timing());
            decoded
        }))
    }

    pub(super) fn cut_mixed_text(
        &self,
        state: &mut IntakeState,
        chunk: Chunk,
        inlet: u32,
        MixedText { parts, order, bounds }: MixedText,
    ) -> PullResult {
        let chunk = self.add_unit(state, chunk, inlet, &bounds);
        let of_lines = || order.iter().map(|part| &parts[*part as usize]);
        let mixed = MixedSources::new(of_lines().map(|(_, records)| records.source).collect());
        let inlets = ChunkInlets { first: inlet, by_message: of_lines().map(|(inlet, _)| *inlet as u32).collect() };
        self.parts.progress.open_mixed(chunk.seq, inlets, ChunkOrigin::Positions);
        let observed = || ObservedRecords::MixedText {
            parts: parts.iter().map(|(_, records)| records.part.as_text().into_owned()).collect(),
            order: order.clone(),
        };
        self.parts.observers.show(chunk.seq, || order.len() as u64, state.wall, observed);
        let pass = |(_, mut records): (usize, TextRecords)| {
            let batch = self.pass_text(state, &mut records);
            let carry = self.time_carry(state, &records);
            let source = self.source_identity(state, records.source);
            (records, batch, carry, source)
        };
        let parts: Vec<_> = parts.into_iter().map(pass).collect();
        let decoder = self.decoder.clone();
        let clocks = self.clocks.clone();
        let progress = self.parts.progress.clone();
        PullResult::Chunk(Box::new(move || {
            let mut texts = Vec::new();
            let decode = |(records, batch, carry, source): (TextRecords, i64, TimeCarry, Option<u64>)| {
                let mut decoded = decoder.text_of(&records.reading, chunk.clone(), &records.part, batch, &carry);
                texts.extend(
                    source.map(|source| SourceText { source, lines: RecordLines::new(records.part, &mut decoded) }),
                );
                decoded
            };
            let parts = parts.into_iter().map(decode).collect();
            let DecodedMessages { chunk: mut decoded, messages: lines } =
                interleave(Chunk { mixed: Some(Arc::new(mixed)), ..chunk }, parts, &order);
            if !texts.is_empty() {
                decoded.chunk.sender.causes =
                    Some(causes::of_texts(texts, lines.iter().map(|line| order[*line as usize])));
            }
            if lines.len() != order.len() {
                progress.records(decoded.chunk.seq, lines);
            }
            clocks.lock().decoded_chunk(&decoded.chunk, decoded.last_timing());
            decoded
        }))
    }
}

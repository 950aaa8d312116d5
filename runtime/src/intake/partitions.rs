//! Saves the positions of partitioned sources and forwards their clocks.

use super::positions::settle;
use super::{IntakeState, LiveIntake};
use crate::delivery::progress::ChunkOrigin;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::rt::{DecodedChunk, PullResult};
use std::time::Instant;

/// Updates the positions to those after the last chunk that was cut.
pub(super) fn save(state: &mut IntakeState) {
    for (source, until) in state.sources.iter().zip(&state.taken) {
        if let Some(source) = source.messages().as_deref().and_then(|source| source.partitioned()) {
            state.position.partitions.insert(source.name().into(), source.positions(*until));
        }
    }
}

impl LiveIntake {
    pub(super) fn cut_partition_clock(
        &self,
        state: &mut IntakeState,
        source: u32,
        clock: i64,
        now: Instant,
    ) -> PullResult {
        let mut chunk = Chunk { clocks: vec![clock], ..self.frame(state, source, now) };
        let barrier_positions = self.seal(state, &mut chunk, false);
        self.parts.progress.open(chunk.seq, 0, ChunkOrigin::Time);
        let inputs = self.inputs;
        PullResult::Chunk(Box::new(move || {
            settle(barrier_positions, chunk.seq);
            DecodedChunk::empty(chunk, inputs)
        }))
    }
}

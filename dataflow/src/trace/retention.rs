//! Keeps a snapshot of a live pipeline and its decoded input since then, so that it can be replayed.
//!
//! ```text
//!   segment: snapshot, chunk, chunk, …   segment: snapshot, chunk, …
//! ```
//! A segment is closed at half the limits, and the oldest is dropped when a limit is exceeded. Invariants: the retained
//! chunks have no gaps, and snapshots take at most 1 % of the time.

use super::size;
use crate::batch::{Chunk, Rows};
use crate::gauge::Gauges;
use crate::operators::{ClockMode, EnrichAnswer};
use crate::snapshot::{OperatorState, OperatorStates, SnapshotWriter};
use parking_lot::Mutex;
use rarog_plan::plan::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const MAX_AGE: Duration = Duration::from_secs(600);
const PIPELINE_BYTES: usize = 64 << 20;
/// The time between two snapshots is at least this multiple of the time that one takes.
const SNAPSHOT_SPACING: u32 = 100;
/// How long to wait after a snapshot that was too large.
const BACKOFF: Duration = Duration::from_secs(60);
/// Beyond this many bytes per second, retention pauses: it would keep large segments out of the CPU's caches for the sake of
/// a second or two of input.
const MAX_RATE: f64 = (32 << 20) as f64;
const LARGE_SEGMENT_BYTES: usize = 16 << 20;
const NO_CHUNK: u64 = u64::MAX;

/// The memory that all pipelines of a process share for retention.
#[derive(Debug)]
pub struct RetentionBudget {
    limit: usize,
    used: AtomicUsize,
    /// The number of pipelines that retain something.
    users: AtomicUsize,
    pipelines: Mutex<Vec<Weak<Retention>>>,
}

impl RetentionBudget {
    pub fn new(bytes: usize) -> RetentionBudget {
        let (used, users, pipelines) = Default::default();
        RetentionBudget { limit: bytes, used, users, pipelines }
    }

    /// Starts the retention of a pipeline. `state_bytes` is the size of the state that it resumes from.
    pub fn retention(self: &Arc<Self>, clock_mode: ClockMode, state_bytes: usize) -> Arc<Retention> {
        let retention = Arc::new(Retention {
            id: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64,
            budget: self.clone(),
            clock_mode,
            snapshot_before: NO_CHUNK.into(),
            completed: 0.into(),
            state: Mutex::new(RetentionState { state_bytes, ..RetentionState::default() }),
        });
        let mut pipelines = self.pipelines.lock();
        pipelines.retain(|pipeline| pipeline.strong_count() > 0);
        pipelines.push(Arc::downgrade(&retention));
        retention
    }

    /// Frees the input of pipelines that have become idle, or all input if memory is short.
    pub fn expire(&self, all: bool) {
        if self.used.load(Relaxed) == 0 {
            return;
        }
        let pipelines = self.pipelines.lock().clone();
        let now = Instant::now();
        for pipeline in pipelines.iter().filter_map(Weak::upgrade) {
            let mut state = pipeline.state.lock();
            pipeline.trim(&mut state, now, if all { 0 } else { self.share() });
            state.next_snapshot = state.next_snapshot.max(all.then(|| now + BACKOFF));
        }
    }

    fn share(&self) -> usize {
        PIPELINE_BYTES.min(self.limit / self.users.load(Relaxed).max(1))
    }
}

#[derive(Clone, Debug)]
pub struct RetainedChunk {
    pub chunk: Arc<Chunk>,
    pub inputs: Arc<Vec<Option<Rows>>>,
    /// The responses to each `.enrich`.
    pub answers: Vec<(NodeId, Arc<[EnrichAnswer]>)>,
    /// The `rarog-id` of each row of a sink.
    ids: Vec<(NodeId, Vec<u128>)>,
}

#[derive(Debug)]
struct RetainedSegment {
    first: u64,
    began: Instant,
    /// The state before the first chunk: the part of each peer while it is written, then the whole.
    parts: BTreeMap<NodeId, Vec<SnapshotWriter>>,
    states: Arc<OperatorStates>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct RetentionState {
    segments: VecDeque<RetainedSegment>,
    chunks: BTreeMap<u64, RetainedChunk>,
    /// One past the highest chunk so far. Threads decode chunks out of order.
    next: u64,
    bytes: usize,
    /// The size of the last snapshot.
    state_bytes: usize,
    snapshot_time: Duration,
    next_snapshot: Option<Instant>,
}

/// The retained input of one pipeline.
#[derive(Debug)]
pub struct Retention {
    /// Distinguishes it from those of earlier placements, whose chunks can have the same numbers.
    pub id: u64,
    budget: Arc<RetentionBudget>,
    clock_mode: ClockMode,
    snapshot_before: AtomicU64,
    /// One past the last completed chunk.
    completed: AtomicU64,
    state: Mutex<RetentionState>,
}

/// The initial state and input of a replay.
pub struct RetainedInput {
    pub states: Arc<OperatorStates>,
    /// Not empty.
    pub chunks: Vec<RetainedChunk>,
    pub clock_mode: ClockMode,
}

/// Why no input is retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionGap {
    NoRecentInput,
    StateTooLarge {
        bytes: usize,
        limit: usize,
    },
    /// The input has filled the memory, and the next snapshot is not due yet.
    RateTooHigh,
}

impl Retention {
    pub(crate) fn add_chunk(&self, chunk: &Arc<Chunk>, inputs: &Arc<Vec<Option<Rows>>>, gauges: &Gauges) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let is_newest = chunk.seq >= state.next;
        state.next = state.next.max(chunk.seq + 1);
        if is_newest && inputs.iter().any(Option::is_some) && self.wants_segment(&mut state, now, gauges) {
            self.budget.users.fetch_add(state.segments.is_empty().into(), Relaxed);
            let (parts, states) = Default::default();
            state.segments.push_back(RetainedSegment { first: chunk.seq, began: now, parts, states, bytes: 0 });
            state.snapshot_time = Duration::ZERO;
            self.snapshot_before.store(chunk.seq, Relaxed);
        }
        if state.segments.front().is_some_and(|oldest| oldest.first <= chunk.seq) {
            let (answers, ids) = Default::default();
            state
                .chunks
                .insert(chunk.seq, RetainedChunk { chunk: chunk.clone(), inputs: inputs.clone(), answers, ids });
            self.charge(&mut state, chunk.seq, size::of_chunk(chunk, inputs));
            self.trim(&mut state, now, self.budget.share());
        }
    }

    fn wants_segment(&self, state: &mut RetentionState, now: Instant, gauges: &Gauges) -> bool {
        let share = self.budget.share();
        let is_full = |last: &RetainedSegment| last.bytes > share / 2 || now - last.began > MAX_AGE / 2;
        if !state.segments.back().is_none_or(is_full)
            || self.snapshot_before.load(Relaxed) != NO_CHUNK
            || state.next_snapshot.is_some_and(|due| now < due)
        {
            return false;
        }
        let measured = gauges.counts().iter().filter_map(|counts| counts.state_bytes).reduce(|sum, more| sum + more);
        state.state_bytes = measured.map_or(state.state_bytes, |bytes| bytes as usize);
        let fits = state.state_bytes <= share / 4;
        state.next_snapshot = (!fits).then(|| now + BACKOFF);
        fits
    }

    fn charge(&self, state: &mut RetentionState, chunk: u64, bytes: usize) {
        if let Some(segment) = state.segments.iter_mut().rfind(|segment| segment.first <= chunk) {
            segment.bytes += bytes;
            state.bytes += bytes;
            self.budget.used.fetch_add(bytes, Relaxed);
        }
    }

    fn trim(&self, state: &mut RetentionState, now: Instant, limit: usize) {
        while let Some(oldest) = state.segments.front()
            && (state.bytes > limit || now.saturating_duration_since(oldest.began) > MAX_AGE)
        {
            let paid_off = oldest.began + Duration::from_secs_f64(oldest.bytes as f64 / MAX_RATE);
            state.next_snapshot = state.next_snapshot.max((oldest.bytes >= LARGE_SEGMENT_BYTES).then_some(paid_off));
            state.bytes -= oldest.bytes;
            self.budget.used.fetch_sub(oldest.bytes, Relaxed);
            state.segments.pop_front();
            state.chunks = state.chunks.split_off(&state.segments.front().map_or(NO_CHUNK, |next| next.first));
            self.budget.users.fetch_sub(state.segments.is_empty().into(), Relaxed);
        }
    }

    /// Returns whether operators must serialize their state before they apply this chunk.
    pub(crate) fn wants_snapshot(&self, chunk: u64) -> bool {
        self.snapshot_before.load(Relaxed) == chunk
    }

    pub(crate) fn add_snapshot(&self, chunk: u64, node: NodeId, snapshot: SnapshotWriter, took: Duration) {
        let mut state = self.state.lock();
        state.snapshot_time += took;
        if let Some(segment) = state.segments.back_mut().filter(|segment| segment.first == chunk) {
            segment.parts.entry(node).or_default().push(snapshot);
        }
    }

    pub(crate) fn add_answers(&self, chunk: u64, node: NodeId, answers: &[EnrichAnswer]) {
        self.update(chunk, size_of_val(answers) * 4, |retained| retained.answers.push((node, answers.into())));
    }

    /// Records the `rarog-id` of each row of a sink.
    pub fn add_ids(&self, chunk: u64, node: NodeId, ids: Vec<u128>) {
        self.update(chunk, size_of_val(&ids[..]) + 128, |retained| {
            match retained.ids.iter_mut().find(|(known, _)| *known == node) {
                Some((_, earlier)) => earlier.extend(ids),
                None => retained.ids.push((node, ids)),
            }
        });
    }

    fn update(&self, chunk: u64, bytes: usize, change: impl FnOnce(&mut RetainedChunk)) {
        let mut state = self.state.lock();
        if state.chunks.get_mut(&chunk).map(change).is_some() {
            self.charge(&mut state, chunk, bytes);
        }
    }

    pub(crate) fn complete(&self, chunk: u64) {
        if self.wants_snapshot(chunk) {
            let mut state = self.state.lock();
            state.next_snapshot =
                state.next_snapshot.max(Some(Instant::now() + state.snapshot_time * SNAPSHOT_SPACING));
            if let Some(segment) = state.segments.back_mut().filter(|segment| segment.first == chunk) {
                let parts = std::mem::take(&mut segment.parts).into_iter();
                segment.states = Arc::new(parts.map(|(node, parts)| (node, OperatorState::of(parts))).collect());
                let bytes = segment.states.values().map(OperatorState::len).sum();
                state.state_bytes = bytes;
                self.charge(&mut state, chunk, bytes);
            }
            self.snapshot_before.store(NO_CHUNK, Relaxed);
        }
        self.completed.store(chunk + 1, Relaxed);
    }

    /// Returns the oldest snapshot and all completed chunks since.
    pub fn input(&self) -> Result<RetainedInput, RetentionGap> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let share = self.budget.share();
        self.trim(&mut state, now, share);
        let chunks: Vec<_> =
            state.chunks.range(..self.completed.load(Relaxed)).map(|(_, of)| of.without_ids()).collect();
        match state.segments.front().filter(|_| !chunks.is_empty()) {
            Some(oldest) => Ok(RetainedInput { states: oldest.states.clone(), chunks, clock_mode: self.clock_mode }),
            None if state.state_bytes > share / 4 => {
                Err(RetentionGap::StateTooLarge { bytes: state.state_bytes, limit: share / 4 })
            }
            None if state.next_snapshot.is_some_and(|due| now < due) => Err(RetentionGap::RateTooHigh),
            None => Err(RetentionGap::NoRecentInput),
        }
    }

    /// Returns the output with this `rarog-id`.
    pub fn find_output(&self, id: u128) -> Option<super::RowId> {
        let state = self.state.lock();
        let mut outputs = state.chunks.iter().flat_map(|(chunk, of)| of.ids.iter().map(move |ids| (*chunk, ids)));
        outputs.find_map(|(chunk, (node, ids))| {
            Some(super::RowId { chunk, node: *node, row: ids.iter().position(|known| *known == id)? as u32 })
        })
    }
}

impl RetainedChunk {
    fn without_ids(&self) -> RetainedChunk {
        let RetainedChunk { chunk, inputs, answers, .. } = self;
        RetainedChunk { chunk: chunk.clone(), inputs: inputs.clone(), answers: answers.clone(), ids: Vec::new() }
    }
}

impl Drop for Retention {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        self.budget.used.fetch_sub(state.bytes, Relaxed);
        self.budget.users.fetch_sub((!state.segments.is_empty()).into(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::EventTypes;

    const MODE: ClockMode = ClockMode { sources: 1, replay: false };

    fn feed(retention: &Retention, chunks: std::ops::Range<u64>, rows: usize) {
        for seq in chunks {
            let rows =
                (rows > 0).then(|| Rows::new(vec![1; rows], vec![0; rows], EventTypes::One("E".into()), Vec::new()));
            retention.add_chunk(
                &Arc::new(Chunk { seq, ..Chunk::default() }),
                &Arc::new(vec![rows]),
                &Gauges::default(),
            );
            retention.complete(seq);
        }
    }

    fn retained(retention: &Retention) -> Vec<u64> {
        retention.input().map_or(Vec::new(), |input| input.chunks.iter().map(|of| of.chunk.seq).collect())
    }

    #[test]
    fn shared_budget_keeps_newest_chunks() {
        let budget = Arc::new(RetentionBudget::new(1 << 20));
        let pipelines = [budget.retention(MODE, 0), budget.retention(MODE, 0)];
        for seq in 0..500 {
            for pipeline in &pipelines {
                feed(pipeline, seq..seq + 1, 1000);
            }
            assert!(budget.used.load(Relaxed) <= 1 << 20);
        }
        for pipeline in &pipelines {
            let chunks = retained(pipeline);
            assert!(chunks.len() > 10 && chunks.iter().copied().eq(500 - chunks.len() as u64..500), "{chunks:?}");
        }
        drop(pipelines);
        assert_eq!((budget.used.load(Relaxed), budget.users.load(Relaxed)), (0, 0));
    }

    #[test]
    fn idle_pipelines_retain_nothing() {
        let budget = Arc::new(RetentionBudget::new(1 << 20));
        let pipeline = budget.retention(MODE, 0);
        feed(&pipeline, 0..10, 0);
        assert_eq!(pipeline.input().err(), Some(RetentionGap::NoRecentInput));
        feed(&pipeline, 10..11, 1);
        feed(&pipeline, 11..13, 0);
        assert_eq!(retained(&pipeline), [10, 11, 12]);
        pipeline.trim(&mut pipeline.state.lock(), Instant::now() + MAX_AGE * 2, usize::MAX);
        assert_eq!((budget.used.load(Relaxed), retained(&pipeline)), (0, vec![]));
    }

    #[test]
    fn large_state_is_not_serialized() {
        let pipeline = Arc::new(RetentionBudget::new(1 << 30)).retention(MODE, 20 << 20);
        feed(&pipeline, 5..7, 1);
        assert_eq!(pipeline.input().err(), Some(RetentionGap::StateTooLarge { bytes: 20 << 20, limit: 16 << 20 }));
    }
}

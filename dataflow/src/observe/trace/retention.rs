//! Keeps a snapshot of a live pipeline and its decoded input since then, so that it can be replayed.
//!
//! ```text
//!   segment: snapshot, chunk, chunk, …   segment: snapshot, chunk, …
//! ```
//! The oldest segment is dropped when the pipeline's share of the memory is exceeded. A quiet pipeline cuts up to ten
//! *ticks* per second, chunks that only advance time. Of consecutive ticks in which no operator has produced a row, only the
//! last is kept. Invariants: no other chunk is missing, and snapshots take at most 1 % of the time.

use super::size;
use crate::batch::{Chunk, IdleClock, Rows};
use crate::clock::ClockMode;
use crate::observe::gauge::{Gauges, OperatorCounts};
use crate::state::snapshot::{OperatorState, OperatorStates, SnapshotWriter};
use crate::table::enrichment::EnrichAnswer;
use crate::table::fetched::{FetchedRows, UsedFetch};
use parking_lot::Mutex;
use rarog_plan::plan::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const PIPELINE_BYTES: usize = 64 << 20;
/// A segment is closed at half the pipeline's share. So that a replay can start near a result, it is also closed at this
/// number of chunks, once it has [`SEGMENT_STATE_RATIO`] times the size of a snapshot.
const SEGMENT_CHUNKS: usize = 4096;
const SEGMENT_STATE_RATIO: usize = 8;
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

    /// Frees the input that quiet pipelines have beyond their share, or all input if memory is short.
    pub fn expire(&self, all: bool) {
        if self.used.load(Relaxed) == 0 {
            return;
        }
        let pipelines = self.pipelines.lock().clone();
        let now = Instant::now();
        for pipeline in pipelines.iter().filter_map(Weak::upgrade) {
            let mut state = pipeline.state.lock();
            pipeline.trim(&mut state, if all { 0 } else { self.share() });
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
    /// What lookups have got from a fetch, by table.
    pub fetched: Vec<(NodeId, UsedFetch)>,
    /// The `rarog-id` of each row of a sink.
    ids: Vec<(NodeId, Vec<u128>)>,
    /// Whether it only advances time, and no operator has produced a row for it so far.
    is_silent_tick: bool,
}

#[derive(Debug)]
struct RetainedSegment {
    first: u64,
    began: Instant,
    /// The state before the first chunk: the part of each peer while it is written, then the whole.
    parts: BTreeMap<NodeId, Vec<SnapshotWriter>>,
    states: Arc<OperatorStates>,
    chunks: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct RetentionState {
    segments: VecDeque<RetainedSegment>,
    chunks: BTreeMap<u64, RetainedChunk>,
    /// One past the highest chunk so far. Threads decode chunks out of order.
    next: u64,
    /// Incomplete chunks without input that have arrived before any segment. One may have overtaken the first input.
    early_ticks: Vec<RetainedChunk>,
    bytes: usize,
    /// The size of the last snapshot.
    state_bytes: usize,
    snapshot_time: Duration,
    next_snapshot: Option<Instant>,
}

impl RetentionState {
    fn segment_of(&mut self, chunk: u64) -> Option<&mut RetainedSegment> {
        self.segments.iter_mut().rfind(|segment| segment.first <= chunk)
    }

    /// Returns the oldest segment from which at most `max_chunks` lead to a chunk, or else the chunk's own.
    fn replay_start(&self, chunk: u64, max_chunks: usize) -> Option<&RetainedSegment> {
        let first = self.chunks.range(..=chunk).nth_back(max_chunks).map_or(0, |(too_old, _)| too_old + 1);
        let mut before = self.segments.iter().filter(|segment| segment.first <= chunk);
        before.clone().find(|segment| segment.first >= first).or(before.next_back())
    }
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
    /// Not empty. Their numbers have gaps where ticks were dropped.
    pub chunks: Vec<RetainedChunk>,
    pub clock_mode: ClockMode,
}

/// Why no input is retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionGap {
    /// None has arrived, or that of the requested chunk has been dropped.
    NoInput,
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
        let has_input = chunk.commands.is_some() || chunk.retries.is_some() || inputs.iter().any(Option::is_some);
        let (answers, fetched, ids) = Default::default();
        let is_silent_tick = !has_input && chunk.clocks.is_empty() && !chunk.has_waited;
        let retained =
            RetainedChunk { chunk: chunk.clone(), inputs: inputs.clone(), answers, fetched, ids, is_silent_tick };
        if !has_input && state.segments.is_empty() {
            state.early_ticks.retain(|tick| tick.chunk.seq >= self.completed.load(Relaxed));
            state.early_ticks.push(retained);
            return;
        }
        if chunk.seq >= state.next && self.wants_segment(&mut state, now, gauges) {
            self.budget.users.fetch_add(state.segments.is_empty().into(), Relaxed);
            let (parts, states, chunks, bytes) = Default::default();
            state.segments.push_back(RetainedSegment { first: chunk.seq, began: now, parts, states, chunks, bytes });
            state.snapshot_time = Duration::ZERO;
            self.snapshot_before.store(chunk.seq, Relaxed);
        }
        for retained in std::mem::take(&mut state.early_ticks).into_iter().chain([retained]) {
            let seq = retained.chunk.seq;
            state.next = state.next.max(seq + 1);
            let Some(segment) = state.segment_of(seq) else { continue };
            segment.chunks += 1;
            self.charge(&mut state, seq, retained.bytes());
            state.chunks.insert(seq, retained);
        }
        self.trim(&mut state, self.budget.share());
    }

    fn wants_segment(&self, state: &mut RetentionState, now: Instant, gauges: &Gauges) -> bool {
        let share = self.budget.share();
        let is_full = |last: &RetainedSegment| {
            last.bytes > share / 2
                || last.chunks >= SEGMENT_CHUNKS && last.bytes / SEGMENT_STATE_RATIO > state.state_bytes
        };
        if !state.segments.back().is_none_or(is_full)
            || self.snapshot_before.load(Relaxed) != NO_CHUNK
            || state.next_snapshot.is_some_and(|due| now < due)
        {
            return false;
        }
        // A snapshot only refers to spilled state.
        let copied =
            |counts: &OperatorCounts| Some(if counts.footprint.spilled > 0 { 0 } else { counts.state_bytes? });
        let measured = gauges.counts().iter().filter_map(copied).reduce(|sum, more| sum + more);
        state.state_bytes = measured.map_or(state.state_bytes, |bytes| bytes as usize);
        let fits = state.state_bytes <= share / 4;
        state.next_snapshot = (!fits).then(|| now + BACKOFF);
        fits
    }

    fn charge(&self, state: &mut RetentionState, chunk: u64, bytes: usize) {
        if let Some(segment) = state.segment_of(chunk) {
            segment.bytes += bytes;
            state.bytes += bytes;
            self.budget.used.fetch_add(bytes, Relaxed);
        }
    }

    fn trim(&self, state: &mut RetentionState, limit: usize) {
        while let Some(oldest) = state.segments.front()
            && state.bytes > limit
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

    pub(crate) fn add_fetched(&self, chunk: u64, table: NodeId, fetch: UsedFetch) {
        let bytes = fetch.as_ref().map_or_else(|reason| reason.len(), FetchedRows::bytes);
        self.update(chunk, bytes, |retained| retained.fetched.push((table, fetch)));
    }

    /// Records that an operator has produced rows for a chunk.
    pub(crate) fn add_output(&self, chunk: &Chunk) {
        if chunk.clocks.is_empty() {
            self.update(chunk.seq, 0, |retained| retained.is_silent_tick = false);
        }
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
        let mut state = self.state.lock();
        if self.wants_snapshot(chunk) {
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
        self.drop_tick_before(&mut state, chunk);
        self.completed.store(chunk + 1, Relaxed);
    }

    /// Drops the predecessor of a completed chunk, if a replay reaches the same state without it.
    fn drop_tick_before(&self, state: &mut RetentionState, chunk: u64) {
        let tick = |number: u64| state.chunks.get(&number).filter(|of| of.is_silent_tick);
        let Some((earlier, later)) = chunk.checked_sub(1).and_then(tick).zip(tick(chunk)) else { return };
        if !supersedes(&later.chunk, &earlier.chunk) {
            return;
        }
        let bytes = earlier.bytes();
        state.chunks.remove(&(chunk - 1));
        if let Some(segment) = state.segment_of(chunk - 1) {
            segment.chunks -= 1;
            segment.bytes -= bytes;
            state.bytes -= bytes;
            self.budget.used.fetch_sub(bytes, Relaxed);
        }
    }

    /// Returns a snapshot and the completed chunks from there to `last`, or to the latest. If the snapshots allow it, these
    /// are at most `max_chunks`.
    pub fn input(&self, last: Option<u64>, max_chunks: usize) -> Result<RetainedInput, RetentionGap> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let share = self.budget.share();
        self.trim(&mut state, share);
        let latest = self.completed.load(Relaxed).checked_sub(1);
        let input = latest.map(|latest| last.map_or(latest, |last| last.min(latest))).and_then(|last| {
            let start = state.replay_start(last, max_chunks)?;
            let chunks = state.chunks.range(start.first..=last).map(|(_, of)| of.without_ids()).collect();
            Some(RetainedInput { states: start.states.clone(), chunks, clock_mode: self.clock_mode })
        });
        match input.filter(|input| !input.chunks.is_empty()) {
            Some(input) => Ok(input),
            None if !state.segments.is_empty() => Err(RetentionGap::NoInput),
            None if state.state_bytes > share / 4 => {
                Err(RetentionGap::StateTooLarge { bytes: state.state_bytes, limit: share / 4 })
            }
            None if state.next_snapshot.is_some_and(|due| now < due) => Err(RetentionGap::RateTooHigh),
            None => Err(RetentionGap::NoInput),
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

/// Returns whether a tick moves all clocks at least as far as an earlier one, and differs in nothing else.
fn supersedes(later: &Chunk, earlier: &Chunk) -> bool {
    let [later_marks, earlier_marks] =
        [later, earlier].map(|chunk| chunk.idle.as_deref().map_or(&[][..], |marks| marks));
    let continues = |marks: (&IdleClock, &IdleClock)| match marks {
        (IdleClock::RunsOn(later), IdleClock::RunsOn(earlier))
        | (IdleClock::AtWallClock(later), IdleClock::AtWallClock(earlier)) => later >= earlier,
        (later, earlier) => later == earlier,
    };
    later_marks.len() == earlier_marks.len()
        && later_marks.iter().zip(earlier_marks).all(continues)
        && later.source == earlier.source
        && later.loading == earlier.loading
        && later.follows == earlier.follows
        && later.backlog_ends == earlier.backlog_ends
        && later.outages == earlier.outages
        && later.listening == earlier.listening
        && later.history == earlier.history
        && !later.end
}

impl RetainedChunk {
    /// Excludes the answers and ids. The nodes of the map of chunks are half full.
    fn bytes(&self) -> usize {
        2 * size_of::<(u64, RetainedChunk)>() + size::of_chunk(&self.chunk, &self.inputs)
    }

    fn without_ids(&self) -> RetainedChunk {
        let RetainedChunk { chunk, inputs, answers, fetched, .. } = self;
        RetainedChunk {
            chunk: chunk.clone(),
            inputs: inputs.clone(),
            answers: answers.clone(),
            fetched: fetched.clone(),
            ids: Vec::new(),
            ..*self
        }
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

    const MODE: ClockMode = ClockMode::live(1);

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
        numbers(retention.input(None, usize::MAX))
    }

    fn numbers(input: Result<RetainedInput, RetentionGap>) -> Vec<u64> {
        input.map_or(Vec::new(), |input| input.chunks.iter().map(|of| of.chunk.seq).collect())
    }

    fn tick(retention: &Retention, chunk: Chunk, has_output: bool) {
        let chunk = Arc::new(chunk);
        retention.add_chunk(&chunk, &Arc::new(vec![None]), &Gauges::default());
        if has_output {
            retention.add_output(&chunk);
        }
        retention.complete(chunk.seq);
    }

    fn marked(seq: u64, mark: IdleClock) -> Chunk {
        Chunk { seq, idle: Some(Arc::new(vec![mark])), ..Chunk::default() }
    }

    #[test]
    fn tick_may_overtake_the_first_input() {
        let retention = Arc::new(RetentionBudget::new(1 << 20)).retention(MODE, 0);
        retention.add_chunk(&Arc::new(Chunk { seq: 1, ..Chunk::default() }), &Arc::new(vec![None]), &Gauges::default());
        feed(&retention, 0..1, 1);
        retention.complete(1);
        assert_eq!(retained(&retention), [0, 1]);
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
    fn week_of_ticks_takes_no_memory() {
        const WEEK: u64 = 7 * 86_400 / 5;
        let budget = Arc::new(RetentionBudget::new(1 << 20));
        let pipeline = budget.retention(MODE, 0);
        feed(&pipeline, 0..10, 0);
        assert_eq!(pipeline.input(None, usize::MAX).err(), Some(RetentionGap::NoInput));
        feed(&pipeline, 10..11, 1);
        tick(&pipeline, marked(11, IdleClock::RunsOn(11)), false);
        let used = budget.used.load(Relaxed);
        for seq in 12..=WEEK {
            tick(&pipeline, marked(seq, IdleClock::RunsOn(seq as i64)), false);
        }
        assert_eq!((retained(&pipeline), budget.used.load(Relaxed)), (vec![10, WEEK], used));
    }

    #[test]
    fn ticks_with_effects_are_kept() {
        let pipeline = Arc::new(RetentionBudget::new(1 << 20)).retention(MODE, 0);
        feed(&pipeline, 0..1, 1);
        for seq in 1..=6 {
            tick(&pipeline, marked(seq, IdleClock::RunsOn(seq as i64)), seq == 3);
        }
        tick(&pipeline, marked(7, IdleClock::RunsOn(0)), false);
        tick(&pipeline, marked(8, IdleClock::Idle), false);
        tick(&pipeline, Chunk { commands: Some(Arc::default()), ..marked(9, IdleClock::Idle) }, false);
        tick(&pipeline, marked(10, IdleClock::Idle), false);
        tick(&pipeline, marked(11, IdleClock::Idle), false);
        assert_eq!(retained(&pipeline), [0, 2, 3, 6, 7, 8, 9, 11]);
    }

    #[test]
    fn replay_starts_near_its_last_chunk() {
        const SEGMENT: u64 = SEGMENT_CHUNKS as u64;
        let pipeline = Arc::new(RetentionBudget::new(1 << 30)).retention(MODE, 0);
        feed(&pipeline, 0..3 * SEGMENT, 1);
        let range = |last, max_chunks| {
            let numbers = numbers(pipeline.input(last, max_chunks));
            numbers[0]..=numbers[numbers.len() - 1]
        };
        assert_eq!(range(None, usize::MAX), 0..=3 * SEGMENT - 1);
        assert_eq!(range(None, 2 * SEGMENT_CHUNKS), SEGMENT..=3 * SEGMENT - 1);
        assert_eq!(range(Some(SEGMENT + 5), 2 * SEGMENT_CHUNKS), 0..=SEGMENT + 5);
        assert_eq!(range(Some(SEGMENT + 5), 1), SEGMENT..=SEGMENT + 5);
    }

    #[test]
    fn large_state_is_not_serialized() {
        let pipeline = Arc::new(RetentionBudget::new(1 << 30)).retention(MODE, 20 << 20);
        feed(&pipeline, 5..7, 1);
        let gap = RetentionGap::StateTooLarge { bytes: 20 << 20, limit: 16 << 20 };
        assert_eq!(pipeline.input(None, usize::MAX).err(), Some(gap));
    }
}

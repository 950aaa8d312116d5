//! The state of a sequence. For each record it expires, advances and opens runs, and enforces their limits.

use super::absences::LatestAbsences;
use super::automaton::{Automaton, StepMatcher};
use super::buffer::{CaptureBuffer, NONE, SlotShape};
use super::forecast::Forecaster;
use super::matches::{MatchItems, MatchPosition, ReportedMatch};
use super::predicate::SequenceInterpreter;
use super::record_queue::EventBatch;
use super::runs::RunPartition;
use super::store::RunStore;
use super::tracing::RunTrace;
use super::trends::TrendDetector;
use super::waited::WaitedRecords;
use super::waits::WaitQueue;
use super::{aggregate, overlaps, reached};
use crate::batch::{Chunk, RecordCause, Rows, phase};
use crate::clock::Progress;
use crate::interface::OperatorContext;
use crate::observe::trace::{RunEnd, TracePoint};
use crate::order::slice::Cut;
use crate::state::arrival::Arrival;
use crate::state::expiring_keys::ExpiringKeys;
use crate::state::gaps::Gaps;
use crate::state::heap_size::{HeapSize, heap_size, without_heap};
use crate::state::time::FOREVER;
use rarog_plan::plan::{Element, OrderKey, RecordOrder, Sequence, SequenceEvent};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The limit on captured records per key, if its runs cannot share them.
const MAX_CAPTURED: u32 = 1_000_000;

/// The record being matched, with the context that positions its matches.
pub struct IncomingRecord<'a> {
    pub automaton: &'a Automaton,
    pub batch: &'a EventBatch,
    pub row: usize,
    /// The watermark over the current chunk.
    pub progress: &'a Progress<'a>,
    /// Index of the record in this chunk, if it came in it.
    pub own: usize,
}

impl IncomingRecord<'_> {
    pub fn time(&self) -> i64 {
        self.batch.rows.time[self.row]
    }

    /// Position of its matches.
    pub fn pos(&self) -> u64 {
        reached(self.progress.for_records(), self.time(), self.own)
    }

    /// Returns the watermark at which the record is taken, as far as it is `due`.
    #[inline]
    fn watermark(&self, due: i64) -> i64 {
        if std::ptr::eq(self.progress, self.progress.for_records()) {
            return due;
        }
        let record = (self.pos() >> phase::BITS) as usize;
        let is_last = record >= self.progress.records();
        due.min(if is_last { self.progress.after_chunk() } else { self.progress.before(record + 1) })
    }

    /// Returns its [short](crate::batch::RecordCause::short) cause, or 0.
    #[inline]
    pub fn stored_cause(&self) -> u64 {
        self.batch.causes.get(self.row).copied().unwrap_or(0)
    }

    /// Returns the bits of the matchers whose filter the record passes.
    pub fn mask(&self) -> u64 {
        self.batch.masks[self.row]
    }

    /// Returns whether the record has the matcher's type and passes its filter.
    #[inline]
    pub fn passes(&self, matcher: &StepMatcher) -> bool {
        matcher.port == self.batch.port && matcher.bit & self.mask() != 0
    }
}

pub struct MatchEnd {
    pub time: i64,
    pub pos: u64,
    /// The arrival position of the record that caused it.
    pub began: Arrival,
    /// The stored cause of that record. `None` if time has ended the match.
    pub cause: Option<u64>,
}

impl MatchEnd {
    /// Returns the end of a match that a record causes.
    #[inline]
    pub fn at(incoming: &IncomingRecord) -> MatchEnd {
        MatchEnd {
            time: incoming.time(),
            pos: incoming.pos(),
            began: arrival_of(incoming),
            cause: Some(incoming.stored_cause()),
        }
    }
}

/// The expiry time of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    time: i64,
    run: u32,
    generation: u32,
    partition: u32,
}

pub struct SequenceDetector {
    pub(super) automaton: Arc<Automaton>,
    pub(super) store: RunStore,
    pub(super) items: MatchItems,
    pub(super) interpreter: SequenceInterpreter,
    /// In order of time.
    deadlines: VecDeque<Deadline>,
    /// Those of runs that have returned from the disk, or that a straggler has opened. They move to `deadlines` in the batch
    /// in which they are due.
    unordered_deadlines: BinaryHeap<Reverse<Deadline>>,
    /// The time up to which they have moved.
    merged_until: i64,
    /// Set if it takes stragglers.
    pub(super) order_key: Option<OrderKey>,
    pub(super) waits: WaitQueue,
    /// Numbers runs as they are created, and matches as they are reported.
    pub(super) moment: u64,
    /// The sequence number of the current record.
    pub(super) event: u64,
    /// The number of the last record consumed by a match of the current key, or 0.
    pub(super) consumed: u64,
    /// The cause of the last match, and its index among the matches with that cause.
    ordinal: (Arrival, u64),
    /// Set for each chunk, because an operator can be restored before its run is known.
    pub(super) has_ids: bool,
    /// The matches since the last chunk that end with the same record as an earlier one.
    overlapping: u64,
    /// An absence that lasts beyond this time is undecided.
    pub(super) known_until: i64,
    /// Runs that the record may advance.
    pub(super) touched: Vec<u32>,
    /// Whether the record is used up by a leading AND, usually because it is part of a match.
    pub(super) captured_by_lead: bool,
    /// The runs in whose leading AND the record has filled one more member, with their generations.
    pub(super) holders: Vec<(u32, u32)>,
    /// The creation numbers of the reserves of the runs that have just matched.
    pub(super) spent: Vec<u64>,
    /// The record numbers of the last match checked for containment, ascending.
    compared: Vec<u64>,
    pub(super) waited: WaitedRecords,
    /// For a sequence with leading `not` steps.
    pub(super) absences: Option<ExpiringKeys<LatestAbsences>>,
    /// The time up to which an edit has dropped the events of leading `not` steps, while that matters.
    pub(super) history_lost: Option<i64>,
    /// An absence that overlaps it does not hold.
    pub(super) gaps: Gaps,
    /// If runs can end each other, those that the record has yet to be tried on, with their generations; the oldest last.
    pub(super) pending: Vec<(u32, u32)>,
    pub(super) trace: Option<Box<RunTrace>>,
    /// If set, it processes the records instead of the runs.
    pub(super) trends: Option<Box<TrendDetector>>,
    /// If set, it receives the matches instead of the items.
    pub(super) forecaster: Option<Box<Forecaster>>,
}

without_heap!(Deadline);
heap_size!(SequenceDetector { store, deadlines, unordered_deadlines, waits, waited, absences, trends, forecaster });

impl SequenceDetector {
    pub fn new(sequence: &Sequence, automaton: Arc<Automaton>, context: &OperatorContext) -> SequenceDetector {
        let running = aggregate::running(sequence);
        let has_kleene = sequence.slots.iter().any(|slot| slot.many);
        let overlapping = overlaps::slots(sequence, &automaton);
        let shapes = sequence.slots.iter().zip(running).enumerate().map(|(index, (slot, running))| SlotShape {
            columns: slot.columns.len(),
            whole: slot.whole,
            shared: has_kleene && !holds_only_first_records(sequence, index as u32),
            overlaps: overlapping[index],
            running,
        });
        let hidden =
            |&overlaps: &bool| SlotShape { columns: 0, whole: false, shared: false, overlaps, running: Vec::new() };
        let shapes = shapes.chain(overlapping[sequence.slots.len()..].iter().map(hidden));
        let buffer = CaptureBuffer::new(&shapes.collect::<Vec<_>>());
        let layouts = (0..context.node().inputs.len()).map(|port| context.input_layout(port).clone()).collect();
        let interpreter = || context.evaluator();
        let order_key = if context.record_order() == RecordOrder::Sorted { None } else { sequence.order_key() };
        // A straggler can be behind by the time limit, and looks back as far again.
        let history = |within: i64| within.saturating_mul(if order_key.is_some() { 2 } else { 1 }).saturating_add(1);
        let mut store = RunStore::new(buffer, automaton.signatures.len(), interpreter(), layouts);
        if automaton.retries {
            store.runs.track_families();
        }
        SequenceDetector {
            store,
            items: MatchItems::new(sequence, context),
            interpreter: interpreter(),
            deadlines: VecDeque::new(),
            unordered_deadlines: BinaryHeap::new(),
            merged_until: FOREVER,
            order_key,
            waits: WaitQueue::new(),
            moment: 0,
            event: 0,
            consumed: 0,
            ordinal: (Arrival::default(), 0),
            has_ids: false,
            overlapping: 0,
            known_until: FOREVER,
            touched: Vec::new(),
            pending: Vec::new(),
            captured_by_lead: false,
            holders: Vec::new(),
            spent: Vec::new(),
            compared: Vec::new(),
            waited: WaitedRecords::default(),
            absences: automaton.absence_slot.map(|_| ExpiringKeys::new(sequence.within.map(history))),
            history_lost: None,
            gaps: Gaps::default(),
            trace: context.tracer().map(|tracer| Box::new(RunTrace::new(sequence, tracer))),
            trends: sequence.trends().map(|trends| Box::new(TrendDetector::new(sequence, trends, &automaton))),
            forecaster: sequence.forecast().map(|forecast| Box::new(Forecaster::new(sequence, forecast))),
            automaton,
        }
    }

    /// Number of open runs.
    pub fn open(&self) -> u64 {
        self.store.runs.open() as u64 + self.trends.as_ref().map_or(0, |trends| trends.open_windows())
    }

    /// Frees the keys that have expired at the watermark. `records` is the size of the last chunk.
    pub fn expire_keys(&mut self, w: i64, records: usize) {
        if let Some(absences) = &mut self.absences {
            absences.expire(w, records);
            self.history_lost.take_if(|lost| Some(w.saturating_sub(*lost)) > self.automaton.within);
        }
        if let Some(trends) = &mut self.trends {
            trends.keys.expire(w, records);
        }
        if let Some(forecaster) = &mut self.forecaster {
            forecaster.contexts.expire(w, records);
        }
    }

    /// The records of all matches since the last call.
    pub fn rows(&mut self, context: &OperatorContext) -> Option<Rows> {
        let parts = self.trace.as_mut().zip(context.tracer()).map(|(trace, tracer)| {
            let at = TracePoint { chunk: self.items.chunk, node: context.node };
            tracer.run_events(at, std::mem::take(&mut trace.events));
            tracer.parts_column(at, std::mem::take(&mut trace.matches))
        });
        let rows = self.items.rows(parts, context)?;
        if self.overlapping > 0 {
            context
                .shared
                .env
                .counters
                .overlapping_matches
                .fetch_add(std::mem::take(&mut self.overlapping), Ordering::Relaxed);
        }
        Some(match &self.trends {
            Some(trends) => trends.with_windows(rows),
            None => rows,
        })
    }

    /// Processes the next record, which is `due` at its time, or later if it is a straggler.
    pub fn take(&mut self, incoming: &IncomingRecord, due: i64, chunk: &Chunk, context: &OperatorContext) {
        let watermark = incoming.watermark(due);
        let is_due = self.deadlines.front().is_some_and(|first| first.time <= watermark);
        if is_due || self.trends.is_some() || !self.waits.is_empty() {
            self.expire(watermark, incoming.progress, context);
        }
        if incoming.time() < due && self.is_late(incoming, watermark) {
            return context.late(incoming.batch.port, &incoming.batch.rows, incoming.row);
        }
        if incoming.time() > watermark && self.has_deadline_before(incoming.time()) {
            self.expire_own_runs(incoming, context);
        }
        self.event += 1;
        if self.trace.is_some() {
            self.trace_record(incoming, context);
        }
        match &mut self.trends {
            Some(trends) => trends.take(incoming, &mut self.interpreter, self.trace.as_deref(), context),
            None => self.advance_runs(incoming, context),
        }
        if self.interpreter.limit_hit() || self.store.inner.borrow().limit_hit() {
            self.interpreter.reset();
            self.store.inner.borrow_mut().reset();
            context.limit_hits_of(incoming.batch.port, chunk, &incoming.batch.rows, &[incoming.row as u32]);
        }
        if context.should_pause(self.items.weight()) {
            context.pause(Cut::at(incoming.pos(), incoming.time()));
        }
    }

    fn has_deadline_before(&self, time: i64) -> bool {
        let unordered = self.unordered_deadlines.peek().map(|Reverse(first)| first);
        self.deadlines.front().into_iter().chain(unordered).any(|first| first.time < time)
    }

    #[inline]
    fn advance_runs(&mut self, incoming: &IncomingRecord, context: &OperatorContext) {
        self.consumed = 0;
        self.captured_by_lead = false;
        self.holders.clear();
        let batch = incoming.batch;
        let mut partition = self.store.runs.find(&batch.keys, incoming.row);
        if let Some(partition) = partition {
            self.find_affected_runs(partition, incoming);
            let touched = std::mem::take(&mut self.touched);
            if !touched.is_empty() {
                self.store.runs.touch(partition);
            }
            if self.automaton.ends_other_runs {
                self.advance_unused(&touched, incoming, context);
            } else {
                for &run in &touched {
                    self.advance(run, incoming, context);
                }
            }
            self.touched = touched;
        }
        if incoming.mask() & self.automaton.opening[batch.port] != 0 {
            partition = self.begin(partition, incoming, context);
        }
        if let Some(partition) = partition {
            self.store.runs.reach(partition, incoming.time());
            self.prune(partition, context);
        }
        if self.absences.is_some() {
            self.note_absences(incoming);
        }
        if self.forecaster.is_some() {
            self.forecast(incoming, context);
        }
    }

    /// Advances runs, skipping those whose first record an older run's match has consumed.
    fn advance_unused(&mut self, touched: &[u32], incoming: &IncomingRecord, context: &OperatorContext) {
        self.pending.extend(touched.iter().rev().map(|&run| (run, self.store.runs.get(run).generation)));
        while let Some((run, generation)) = self.pending.pop() {
            if self.store.runs.is(run, generation) {
                self.advance(run, incoming, context);
            }
        }
    }

    /// Drops runs that exceed the limits, and frees state that is no longer needed.
    fn prune(&mut self, partition: u32, context: &OperatorContext) {
        while self.exceeds_limits(partition) {
            let Some(oldest) = self.store.runs.oldest(partition) else { break };
            self.count_end(oldest, RunEnd::Dropped, context);
            self.end_one(oldest);
            context.shared.env.counters.run_dropped.fetch_add(1, Ordering::Relaxed);
        }
        self.prune_reported(partition);
        if self.store.runs.partition(partition).runs == 0 {
            self.store.runs.remove_partition(partition);
        } else if self.automaton.within.is_none() {
            context.limit_keys(self.store.runs.partitions(), "a sequence without within", "add .within(d)");
        }
    }

    /// Returns whether a key has too many runs or captures. A single run, with its followers, may capture any number of
    /// records.
    fn exceeds_limits(&self, partition: u32) -> bool {
        let Some(max_runs) = self.automaton.max_runs else { return false };
        let RunPartition { runs, captured, .. } = self.store.runs.partition(partition);
        *runs as usize > max_runs
            || *captured > MAX_CAPTURED && self.store.runs.of_partition(partition).nth(1).is_some()
    }

    /// Ends a run. Returns its first follower, which replaces it as the leader.
    pub(super) fn end_one(&mut self, run: u32) -> Option<u32> {
        if self.store.runs.get(run).followers.0 == NONE {
            self.store.end(run);
            return None;
        }
        let automaton = self.automaton.clone();
        let (next, _) = self.store.promote_follower(run, &automaton)?;
        self.store.reindex(next, usize::MAX, &automaton, &mut self.interpreter);
        self.schedule_wait(next);
        Some(next)
    }

    /// Drops reported matches that precede every open run.
    fn prune_reported(&mut self, partition: u32) {
        if self.store.runs.partition(partition).reported.is_none() {
            return;
        }
        let oldest = self.store.runs.oldest(partition).filter(|_| self.automaton.ends_at_deadline);
        let since = oldest.map_or(u64::MAX, |run| self.store.runs.get(run).creation);
        let first = oldest.map_or(u64::MAX, |run| self.first_event(run));
        let is_needed = |reported: &ReportedMatch| reported.moment > since || reported.events.last() >= Some(&first);
        self.store.runs.partition_mut(partition).reported.take_if(|reported| {
            reported.0.retain(is_needed);
            reported.0.is_empty()
        });
    }

    /// Orders the deadlines that are not after `time` among the others.
    pub(super) fn merge_deadlines(&mut self, time: i64) {
        self.merged_until = time;
        let mut due = Vec::new();
        if self.deadlines.is_empty() && time == FOREVER {
            due.extend(std::mem::take(&mut self.unordered_deadlines).into_iter().map(|Reverse(deadline)| deadline));
        }
        while self.unordered_deadlines.peek().is_some_and(|Reverse(first)| first.time <= time) {
            due.extend(self.unordered_deadlines.pop().map(|Reverse(first)| first));
        }
        let Some(last) = due.iter().map(|deadline| deadline.time).max() else { return };
        let earlier = self.deadlines.partition_point(|deadline| deadline.time <= last);
        due.extend(self.deadlines.drain(..earlier));
        due.sort_by_cached_key(|deadline| {
            let run = self.store.runs.get(deadline.run);
            (deadline.time, run.began, run.creation)
        });
        if self.deadlines.is_empty() {
            self.deadlines = due.into();
            return;
        }
        for deadline in due.into_iter().rev() {
            self.deadlines.push_front(deadline);
        }
    }

    /// Adds the deadline of a restored run.
    pub(super) fn add_deadline(&mut self, run: u32) {
        self.unordered_deadlines.extend(self.deadline(run).map(Reverse));
    }

    /// Drops the deadlines and waits of runs that have ended.
    pub(super) fn drop_ended_deadlines(&mut self) {
        let runs = &self.store.runs;
        let is_needed = |deadline: &Deadline| {
            if self.automaton.forks {
                runs.partition(deadline.partition).runs > 0
            } else {
                runs.is(deadline.run, deadline.generation)
            }
        };
        self.deadlines.retain(is_needed);
        self.unordered_deadlines.retain(|Reverse(deadline)| is_needed(deadline));
        self.waits.retain(|Reverse(end)| end.is_open(runs));
    }

    /// Returns the memory of the deadlines and waits.
    pub(super) fn deadline_bytes(&self) -> usize {
        self.deadlines.heap_bytes() + self.unordered_deadlines.heap_bytes() + self.waits.heap_bytes()
    }

    /// Adds the deadline of a new run.
    pub(super) fn set_deadline(&mut self, run: u32) {
        let Some(deadline) = self.deadline(run) else { return };
        if self.deadlines.back().is_none_or(|last| last.time <= deadline.time) {
            self.deadlines.push_back(deadline);
        } else if deadline.time > self.merged_until {
            self.unordered_deadlines.push(Reverse(deadline));
        } else {
            self.deadlines.insert(self.deadlines.partition_point(|other| other.time <= deadline.time), deadline);
        }
    }

    fn deadline(&self, run: u32) -> Option<Deadline> {
        let at = self.store.runs.get(run);
        let time = at.start.saturating_add(self.automaton.within?);
        Some(Deadline { time, run, generation: at.generation, partition: at.partition })
    }

    /// Returns the id, generation and partition of each run whose deadline is before `time`.
    pub(super) fn expiring(&self, time: i64) -> impl Iterator<Item = (u32, u32, u32)> {
        let due = self.deadlines.iter().take_while(move |deadline| deadline.time < time);
        due.map(|deadline| (deadline.run, deadline.generation, deadline.partition))
    }

    /// When the next run ends at its deadline.
    pub fn due(&mut self) -> Option<i64> {
        while let Some(first) = self.deadlines.front() {
            let is_open = if self.automaton.forks {
                self.expired_copies(first.partition, first.time).next().is_some()
            } else {
                self.store.runs.is(first.run, first.generation)
            };
            if is_open {
                return Some(first.time.saturating_add(1));
            }
            self.deadlines.pop_front();
        }
        None
    }

    /// Ends all waits and runs whose time is before `time`, or all of them at the end of the input.
    pub fn expire(&mut self, time: i64, progress: &Progress, context: &OperatorContext) {
        if let Some(trends) = &mut self.trends {
            return trends.fire(
                time,
                progress,
                &mut self.items,
                &mut self.interpreter,
                self.trace.as_deref_mut(),
                context,
            );
        }
        let is_over = |end: i64| end < time || time == FOREVER;
        loop {
            let first = self.deadlines.front().copied();
            // A wait that ends at the deadline is in time.
            if !self.waits.is_empty()
                && self.next_wait().is_some_and(|end| is_over(end) && first.is_none_or(|first| end <= first.time))
            {
                self.end_wait(progress, context);
                continue;
            }
            let Some(first) = first.filter(|first| is_over(first.time)) else { return };
            self.deadlines.pop_front();
            if self.automaton.forks {
                self.expire_copies(first.partition, first.time, progress, context);
            } else if self.store.runs.is(first.run, first.generation) {
                self.end_at_deadline(first.run, first.time, progress, context);
            }
        }
    }

    /// Returns the runs of a partition whose deadline is at or before `time`.
    fn expired_copies(&self, partition: u32, time: i64) -> impl Iterator<Item = u32> + '_ {
        let within = self.automaton.within.unwrap_or(i64::MAX);
        let is_expired = move |run: &u32| self.store.runs.get(*run).start.saturating_add(within) <= time;
        self.store.runs.of_partition(partition).filter(is_expired)
    }

    /// Forks share the start time of their original run, and have no deadline entries of their own.
    fn expire_copies(&mut self, partition: u32, time: i64, progress: &Progress, context: &OperatorContext) {
        let over = self.expired_copies(partition, time).map(|run| (run, self.store.runs.get(run).generation));
        for (run, generation) in over.collect::<Vec<_>>() {
            if self.store.runs.is(run, generation) {
                self.end_at_deadline(run, time, progress, context);
            }
        }
    }

    pub(super) fn end_at_deadline(&mut self, run: u32, time: i64, progress: &Progress, context: &OperatorContext) {
        let partition = self.store.runs.get(run).partition;
        self.store.runs.touch(partition);
        let at = self.store.runs.get(run);
        let state = &self.automaton.states[at.state as usize];
        let began = at.began.at_deadline();
        let reports = state.reports;
        let drops = state.drops;
        let is_undecided = state.is_in_absence && time > self.known_until;
        self.consumed = 0;
        if let Some(trace) = &mut self.trace {
            trace.cause = (None, time);
        }
        if !reports {
            self.count_end(run, RunEnd::Expired, context);
        } else if self.is_void(run, time, context) || self.is_cancelled(run, time, progress) {
            self.count_end(run, RunEnd::Cancelled, context);
        } else if is_undecided {
            context.shared.env.counters.undecided.fetch_add(1, Ordering::Relaxed);
            self.count_end(run, RunEnd::Open, context);
        } else {
            let pos = reached(progress, time.saturating_add(1), 0);
            if let Some(group) = drops {
                self.drop_iteration(run, group);
            }
            self.complete(run, &MatchEnd { time, pos, began, cause: None }, context);
        }
        self.end_one(run);
        self.end_consumed(partition, context);
        self.free_unused(partition);
    }

    /// Frees what a partition no longer needs after time has ended some of its runs.
    pub(super) fn free_unused(&mut self, partition: u32) {
        self.prune_reported(partition);
        if self.store.runs.partition(partition).runs == 0 {
            self.store.runs.remove_partition(partition);
        }
    }

    /// Reports a run that is complete: one match, or one for each element.
    pub(super) fn complete(&mut self, run: u32, end: &MatchEnd, context: &OperatorContext) {
        if self.forecaster.is_some() {
            let outcome = if self.ends_too_soon(run) { RunEnd::Suppressed } else { RunEnd::Matched };
            self.report(run, end);
            return self.count_end(run, outcome, context);
        }
        let matches = self.items.len();
        let alternative = self.automaton.states[self.store.runs.get(run).state as usize].alternative;
        match self.automaton.alternatives[alternative].prefixes {
            Some(step) => self.report_prefixes(run, step, end),
            None => self.report(run, end),
        }
        self.count_end(run, if self.items.len() > matches { RunEnd::Matched } else { RunEnd::Suppressed }, context);
        if context.should_emit(self.items.weight()) {
            context.emit(self.rows(context));
        }
    }

    /// Reports what a run has captured, unless a reported match contains it.
    pub(super) fn report(&mut self, run: u32, end: &MatchEnd) {
        let MatchEnd { time, pos, began, .. } = *end;
        if self.ends_too_soon(run) {
            return;
        }
        let is_contained = self.automaton.contains && self.is_contained(run);
        if let Some(forecaster) = &mut self.forecaster {
            forecaster.succeed(self.store.runs.get(run).creation, time);
            return if !is_contained {
                self.consume(run)
            };
        }
        if is_contained {
            return;
        }
        self.ordinal = if self.ordinal.0 == began { (began, self.ordinal.1 + 1) } else { (began, 0) };
        let mut rank = began.rank(0).numbered(pos, self.ordinal.1);
        if self.has_ids {
            rank = rank.caused_by(self.cause_of(run, end));
        }
        let view = self.store.matched(run, time);
        self.items.push(MatchPosition { pos, time, rank }, &view, &mut self.interpreter);
        self.overlapping += u64::from(self.ordinal.1 > 0 && self.automaton.may_overlap_unnoticed);
        if self.trace.is_some() {
            self.trace_match(run);
        }
        self.consume(run);
    }

    /// Returns the cause of a match: its first record, and the record that has ended it.
    ///
    /// Neither the time limit nor the other matches count, so an edit between a crash and its repeat leaves it alone.
    #[cold]
    pub(super) fn cause_of(&self, run: u32, end: &MatchEnd) -> RecordCause {
        let at = self.store.runs.get(run);
        let last = end.cause.map_or(0, |cause| end.began.cause_or_own(cause));
        let alternative = self.automaton.states[at.state as usize].alternative as u64;
        let mut cause = RecordCause::of([at.began.cause_or_own(at.cause), at.start.cast_unsigned(), last, alternative]);
        // Matches with these records in common differ in those between them.
        for slot in 0..if self.automaton.has_rival_matches { self.automaton.slots } else { 0 } {
            let chain = self.store.runs.chains(run)[slot];
            let [high, low] = cause.halves();
            let time = self.store.buffer.time(slot, chain.last).unwrap_or_default().cast_unsigned();
            cause = RecordCause::of([high, low, self.store.buffer.count(slot, chain).into(), time]);
        }
        let [high, low] = cause.halves();
        if self.automaton.forks { RecordCause::of([high, low, self.ordinal.1]) } else { cause }
    }

    /// Returns whether a match reported while the run was open contains all its records. If not, records the run as
    /// reported.
    fn is_contained(&mut self, run: u32) -> bool {
        let mut events = std::mem::take(&mut self.compared);
        events.clear();
        let slots = 0..self.automaton.slots;
        for slot in slots {
            events.extend(self.store.events(run, slot));
        }
        events.sort_unstable();
        // A member of a group has its record in two slots.
        events.dedup();
        let at = self.store.runs.get(run);
        let alternative = &self.automaton.alternatives[self.automaton.states[at.state as usize].alternative];
        // The record that opened the run may have completed another one just before.
        let creation = if alternative.has_short_matches && events.len() == 1 { 0 } else { at.creation };
        let partition = at.partition;
        let reported = &mut self.store.runs.partition_mut(partition).reported.get_or_insert_default().0;
        let while_open = reported.iter().rev().take_while(|reported| reported.moment > creation);
        let is_contained = while_open.into_iter().any(|reported| reported.contains(&events));
        if !is_contained {
            self.moment += 1;
            reported.push(ReportedMatch { moment: self.moment, events: events.clone() });
        }
        self.compared = events;
        is_contained
    }

    /// Returns whether the last compared match contains all records of one of its followers. The `ahead` slots are
    /// shared, so only the others are checked.
    pub(super) fn is_part_of_last(&self, run: u32, ahead: &[usize]) -> bool {
        let mut own_slots = (0..self.store.buffer.slots()).filter(|slot| !ahead.contains(slot));
        let is_known = |event: u64| self.compared.binary_search(&event).is_ok();
        self.automaton.contains && own_slots.all(|slot| self.store.events(run, slot).all(is_known))
    }
}

/// Returns whether a slot only holds the first records of runs. Those are distinct within an alternative.
fn holds_only_first_records(sequence: &Sequence, slot: u32) -> bool {
    let is_into =
        |event: &SequenceEvent| event.slot == slot || event.member.as_ref().is_some_and(|member| member.slot == slot);
    let captures = |element: &Element| match element {
        Element::Absence(_) => false,
        element => element.events().iter().any(is_into),
    };
    let begins = |first: &Element| matches!(first, Element::Event(event) if !event.many);
    sequence.groups.is_empty()
        && sequence.alternatives.iter().all(|elements| match elements.split_first() {
            Some((first, rest)) => !rest.iter().any(captures) && (begins(first) || !captures(first)),
            None => true,
        })
}

/// Returns the arrival position of a record.
pub fn arrival_of(incoming: &IncomingRecord) -> Arrival {
    Arrival::of(incoming.batch.seq, &incoming.batch.rows, incoming.row)
}

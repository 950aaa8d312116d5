//! Absences with `.during`: a run waits in a state until that long after its last capture, and then moves on.
//!
//! Invariant: each waiting run that is not a follower has an entry in the queue, at or before the end of its wait. A
//! capture that restarts the wait leaves the entry alone, and it is moved when it comes first.

use super::detector::{MatchEnd, SequenceDetector};
use super::reached;
use super::runs::{Run, Runs};
use crate::clock::Progress;
use crate::interface::OperatorContext;
use crate::observe::trace::{RunChange, RunEnd};
use rarog_plan::plan::StepWait;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;

/// Ordered by time, then by the age of the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitEnd {
    time: i64,
    creation: u64,
    run: u32,
    generation: u32,
}

impl WaitEnd {
    pub fn is_open(&self, runs: &Runs) -> bool {
        runs.is(self.run, self.generation)
    }
}

pub type WaitQueue = BinaryHeap<Reverse<WaitEnd>>;

impl SequenceDetector {
    fn wait_of(&self, run: u32) -> Option<(StepWait, WaitEnd)> {
        let Run { state, last, creation, generation, .. } = *self.store.runs.get(run);
        let wait = self.automaton.states[state as usize].wait?;
        Some((wait, WaitEnd { time: last.saturating_add(wait.duration), creation, run, generation }))
    }

    /// Returns the watermark at which a partition's next run ends or stops waiting.
    pub(super) fn due_of(&self, partition: u32) -> Option<i128> {
        let runs = &self.store.runs;
        let waits = runs.of_partition(partition).filter_map(|run| Some(self.wait_of(run)?.1.time));
        let all = runs.of_partition(partition).flat_map(|run| std::iter::once(run).chain(runs.followers(run)));
        let start = all.map(|run| runs.get(run).start).min();
        let deadline = start.zip(self.automaton.within).map(|(start, within)| start.saturating_add(within));
        waits.chain(deadline).min().map(|time| i128::from(time) + 1)
    }

    /// Adds a run to the queue, if it is waiting.
    pub(super) fn schedule_wait(&mut self, run: u32) {
        if let Some((_, end)) = self.wait_of(run) {
            self.waits.push(Reverse(end));
        }
    }

    /// Returns when the next wait ends.
    #[inline]
    pub(super) fn next_wait(&mut self) -> Option<i64> {
        while let Some(&Reverse(first)) = self.waits.peek() {
            let is_open = first.is_open(&self.store.runs) && self.store.runs.is_leader(first.run);
            let end = if is_open { self.wait_of(first.run).map(|(_, end)| end) } else { None };
            if end == Some(first) {
                return Some(first.time);
            }
            self.waits.pop();
            self.waits.extend(end.map(Reverse));
        }
        None
    }

    /// Ends the wait that [`SequenceDetector::next_wait`] has found.
    pub(super) fn end_wait(&mut self, progress: &Progress, context: &OperatorContext) {
        let Some(Reverse(WaitEnd { run, time, .. })) = self.waits.pop() else { return };
        let Some((wait, _)) = self.wait_of(run) else { return };
        let Run { partition, last, .. } = *self.store.runs.get(run);
        self.store.runs.touch(partition);
        self.store.runs.reach(partition, time);
        self.consumed = 0;
        if let Some(trace) = &mut self.trace {
            trace.cause = (None, time);
        }
        if self.gaps.overlap(last, time) {
            context.voided();
            self.end_with_followers(run, RunEnd::Cancelled, context);
        } else if self.is_cancelled(run, time, progress) {
            self.end_with_followers(run, RunEnd::Cancelled, context);
        } else if time > self.known_until {
            if wait.emits || wait.next.is_none_or(|next| self.automaton.states[next as usize].reports) {
                let runs = 1 + self.store.runs.followers(run).count() as u64;
                context.shared.env.counters.undecided.fetch_add(runs, Ordering::Relaxed);
            }
            self.end_with_followers(run, RunEnd::Open, context);
        } else {
            let pos = reached(progress, time.saturating_add(1), 0);
            self.pass_absence(
                run,
                wait,
                |run| MatchEnd { time, pos, began: run.began.at_deadline(), cause: None },
                context,
            );
        }
        self.free_unused(partition);
    }

    fn pass_absence(&mut self, run: u32, wait: StepWait, end: impl Fn(&Run) -> MatchEnd, context: &OperatorContext) {
        if let Some(group) = wait.drops {
            self.drop_iteration(run, group);
        }
        if self.automaton.states[self.store.runs.get(run).state as usize].ends_retries {
            self.end_retries(run, context);
        }
        let at = self.store.runs.get_mut(run);
        let own_end = end(at);
        (at.last, at.filled) = (own_end.time, 0);
        let Some(next) = wait.next else { return self.end_all(run, end, context) };
        at.state = next;
        let partition = at.partition;
        let state = &self.automaton.states[next as usize];
        // An `.until` may have closed a step that the run needs next.
        if state.is_final {
            return self.end_with_followers(run, RunEnd::Interrupted, context);
        }
        self.store.reindex(run, usize::MAX, &self.automaton, &mut self.interpreter);
        self.trace_change(run, RunChange::Switched);
        self.schedule_wait(run);
        if wait.emits {
            self.report(run, &own_end);
            self.end_consumed(partition, context);
        }
    }
}

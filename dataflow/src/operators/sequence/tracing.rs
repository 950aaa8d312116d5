//! Counts how runs end, and records their changes when the pipeline is traced.

use super::buffer::NONE;
use super::detector::{IncomingRecord, SequenceDetector};
use crate::interface::OperatorContext;
use crate::observe::trace::{RowId, RowPart, RunChange, RunEnd, RunEvent, TracePoint, Tracer};
use rarog_plan::plan::{Expr, Sequence};

pub struct RunTrace {
    detector: u64,
    reads: Vec<Expr>,
    /// The records processed since the detector last had no runs, and the number of the first.
    records: Vec<Option<RowId>>,
    first_number: u64,
    /// The current record and time.
    pub cause: (Option<RowId>, i64),
    pub events: Vec<RunEvent>,
    /// The records of each match since the last chunk.
    pub matches: Vec<Vec<RowPart>>,
}

impl RunTrace {
    pub fn new(sequence: &Sequence, tracer: &Tracer) -> RunTrace {
        let (records, first_number, cause, events, matches) = Default::default();
        RunTrace {
            detector: tracer.next_detector(),
            reads: sequence.captured_reads(),
            records,
            first_number,
            cause,
            events,
            matches,
        }
    }

    fn record(&self, number: u64) -> Option<RowId> {
        *self.records.get(usize::try_from(number.checked_sub(self.first_number)?).ok()?)?
    }
}

impl SequenceDetector {
    #[cold]
    pub(super) fn trace_record(&mut self, incoming: &IncomingRecord, context: &OperatorContext) {
        let (Some(trace), Some(tracer), batch) = (&mut self.trace, context.tracer(), incoming.batch) else { return };
        if trace.records.is_empty() || self.store.runs.open() == 0 {
            (trace.records, trace.first_number) = (Vec::new(), self.event);
        }
        let id = tracer.locate_copy(
            TracePoint { chunk: batch.seq, node: context.node().inputs[batch.port] },
            &batch.rows,
            incoming.row,
        );
        trace.records.push(id);
        trace.cause = (id, incoming.time());
    }

    #[inline]
    pub(super) fn trace_change(&mut self, run: u32, change: RunChange) {
        if self.trace.is_some() {
            self.add_run_event(run, run, change);
        }
    }

    /// `leader` is the run that captures for `run`, or that run itself.
    #[cold]
    fn add_run_event(&mut self, run: u32, leader: u32, change: RunChange) {
        let first = self.first_event(run);
        let Some(trace) = &mut self.trace else { return };
        let own = self.store.runs.get(run);
        let leading = self.store.runs.get(leader);
        let view = self.store.matched(leader, trace.cause.1);
        let reads = trace.reads.iter().map(|read| self.interpreter.eval(read, &view)).collect();
        self.interpreter.reset();
        trace.events.push(RunEvent {
            run: (trace.detector, own.creation),
            change,
            record: trace.cause.0,
            time: trace.cause.1,
            first: trace.record(first),
            start: own.start,
            last: leading.last,
            key: self.store.runs.key(run).clone(),
            state: leading.state,
            reads,
        });
    }

    #[cold]
    pub(super) fn trace_match(&mut self, run: u32) {
        let Some(trace) = &mut self.trace else { return };
        let of_slot = |slot: usize| self.store.events(run, slot).map(move |number| (number, slot as u32));
        let mut records: Vec<(u64, u32)> = (0..self.automaton.slots).flat_map(of_slot).collect();
        records.sort_unstable();
        records.dedup_by_key(|(number, _)| *number);
        let parts = records.into_iter().map(|(number, slot)| (slot, trace.record(number))).collect();
        trace.matches.push(parts);
    }

    /// Counts the end of a single run, without its followers.
    #[inline]
    pub(super) fn count_end(&mut self, run: u32, end: RunEnd, context: &OperatorContext) {
        if let Some(forecaster) = &mut self.forecaster {
            forecaster.end(self.store.runs.get(run).creation);
        }
        self.count(run, end, 1, context);
        self.trace_change(run, RunChange::Ended(end));
    }

    /// Ends a run and its followers.
    pub(super) fn end_with_followers(&mut self, run: u32, end: RunEnd, context: &OperatorContext) {
        self.count_end(run, end, context);
        if self.store.runs.get(run).followers.0 != NONE {
            let followers: Vec<u32> = self.store.runs.followers(run).collect();
            self.count(run, end, followers.len() as u64, context);
            if self.trace.is_some() {
                for follower in followers {
                    self.add_run_event(follower, run, RunChange::Ended(end));
                }
            }
        }
        self.store.end(run);
    }

    pub(super) fn count_open(&self, context: &OperatorContext) {
        for run in self.store.runs.leaders() {
            self.count(run, RunEnd::Open, 1 + self.store.runs.followers(run).count() as u64, context);
        }
    }

    #[inline]
    fn count(&self, run: u32, end: RunEnd, runs: u64, context: &OperatorContext) {
        let mut counts = context.run_ends.borrow_mut();
        let state = self.store.runs.get(run).state as usize;
        if counts.len() <= state {
            counts.resize(state + 1, Default::default());
        }
        counts[state][end as usize] += runs;
    }
}

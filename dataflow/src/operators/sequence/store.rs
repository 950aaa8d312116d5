//! Storage for runs and their captures, with the views that expressions and lookups use.

use super::automaton::{Automaton, CaptureTarget, RunSignature, StepMatcher};
use super::buffer::{CaptureBuffer, CaptureChain, NONE};
use super::detector::IncomingRecord;
use super::index::{RunIndex, index_hash};
use super::predicate::SequenceInterpreter;
use super::record_pool::CapturedRecord;
use super::run_view::{EventRow, RunView};
use super::runs::Runs;
use crate::state::heap_size::heap_size;
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::{Capture, Expr, Layout};
use rarog_plan::value::Value;
use std::cell::RefCell;

/// Runs, captures and the index over them.
pub struct RunStore {
    /// Open runs.
    pub runs: Runs,
    /// Captured records.
    pub buffer: CaptureBuffer,
    /// Runs by what they captured.
    pub index: RunIndex,
    /// Evaluates arguments of aggregates.
    pub inner: RefCell<SequenceInterpreter>,
    layouts: Vec<Layout>,
    /// Slots of a run that has captured nothing.
    empty: Vec<CaptureChain>,
}

heap_size!(RunStore { runs, buffer, index });

impl RunStore {
    /// `layouts` has one entry per input port.
    pub fn new(buffer: CaptureBuffer, signatures: usize, inner: SequenceInterpreter, layouts: Vec<Layout>) -> RunStore {
        let slots = buffer.slots();
        RunStore {
            runs: Runs::new(slots),
            buffer,
            index: RunIndex::new(signatures),
            inner: RefCell::new(inner),
            layouts,
            empty: vec![CaptureChain::EMPTY; slots],
        }
    }

    fn event_row<'t>(&'t self, incoming: &IncomingRecord<'t>) -> EventRow<'t> {
        let batch = incoming.batch;
        EventRow { rows: &batch.rows, row: incoming.row, layout: &self.layouts[batch.port] }
    }

    /// Returns the evaluation context for a candidate record, with or without a run.
    #[inline(always)]
    pub fn view<'t>(&'t self, run: Option<u32>, incoming: &IncomingRecord<'t>) -> RunView<'t> {
        let event = Some(self.event_row(incoming));
        let end = incoming.time();
        match run {
            Some(run) => RunView { event, ..self.matched(run, end) },
            None => RunView {
                event,
                slots: &self.empty,
                buffer: &self.buffer,
                key: &[],
                start: end,
                end,
                inner: &self.inner,
                results: &[],
            },
        }
    }

    /// Returns the evaluation context for a run that matches at `end`.
    #[inline]
    pub fn matched(&self, run: u32, end: i64) -> RunView<'_> {
        RunView {
            event: None,
            slots: self.runs.chains(run),
            buffer: &self.buffer,
            key: self.runs.key(run),
            start: self.runs.get(run).start,
            end,
            inner: &self.inner,
            results: &[],
        }
    }

    /// Appends a record to a run's captures.
    pub fn capture(&mut self, run: u32, matcher: &StepMatcher, incoming: &IncomingRecord, event: u64) {
        self.capture_into(run, &matcher.into, incoming, event);
        if let Some(member) = &matcher.member {
            self.capture_into(run, member, incoming, event);
        }
        self.runs.get_mut(run).last = incoming.time();
    }

    #[inline]
    fn capture_into(&mut self, run: u32, into: &CaptureTarget, incoming: &IncomingRecord, event: u64) {
        let slot = into.slot;
        let captured = CapturedRecord { event, time: incoming.time() };
        let layout = &self.layouts[incoming.batch.port];
        let whole = || EventRow { rows: &incoming.batch.rows, row: incoming.row, layout }.record();
        let rows = &incoming.batch.rows.columns;
        let row = incoming.row;
        let previous = self.runs.chains(run)[slot];
        let partition = self.runs.get(run).partition;
        let key = &self.runs.partition(partition).key;
        let read = |index: usize, cell: &mut Value| match into.keys[index].map(|index| &key[index]) {
            // Equal strings are identical, so the key's allocation can be shared.
            Some(Value::Str(text)) => *cell = Value::Str(text.clone()),
            _ => {
                if let Some(column) = into.columns[index] {
                    rows[column as usize].read_into(row, cell);
                }
            }
        };
        let joined = self.buffer.join(slot, previous, event);
        let chain = joined.unwrap_or_else(|| self.buffer.push(slot, previous, captured, read, whole));
        *self.runs.chain_mut(run, slot) = chain;
        self.runs.partition_mut(partition).captured += u32::from(joined.is_none());
    }

    /// Appends a record to a slot that has no columns.
    pub fn mark(&mut self, run: u32, slot: usize, incoming: &IncomingRecord, event: u64) {
        self.capture_into(run, &CaptureTarget { slot, columns: Vec::new(), keys: Vec::new() }, incoming, event);
    }

    /// Replaces a run's chain with a prefix of it.
    pub fn cut(&mut self, run: u32, slot: usize, prefix: CaptureChain) {
        self.buffer.share(slot, prefix);
        let freed = self.buffer.release(slot, std::mem::replace(self.runs.chain_mut(run, slot), prefix));
        let partition = self.runs.get(run).partition;
        self.runs.partition_mut(partition).captured -= freed as u32;
    }

    /// Numbers of the records that a run has captured in a slot, the last first.
    pub fn events(&self, run: u32, slot: usize) -> impl Iterator<Item = u64> + '_ {
        let records = self.buffer.records_backwards(slot, self.runs.chains(run)[slot]);
        records.filter_map(move |node| self.buffer.event(slot, node))
    }

    /// Removes a run and its followers.
    pub fn end(&mut self, run: u32) {
        if self.runs.get(run).followers.0 != NONE {
            self.end_followers(run);
        }
        self.index.remove_all(run);
        self.runs.remove(run, &mut self.buffer);
    }

    /// Updates a run's index entries for its state, after a capture in `slot`.
    pub fn reindex(&mut self, run: u32, slot: usize, automaton: &Automaton, interpreter: &mut SequenceInterpreter) {
        let state = &automaton.states[self.runs.get(run).state as usize];
        for (number, signature) in automaton.signatures.iter().enumerate() {
            let partition = self.runs.get(run).partition;
            let is_indexed = !signature.is_lazy || self.runs.partition(partition).is_large;
            let wanted = is_indexed && state.signatures.contains(&number);
            let listed = self.index.lists(run, number);
            if listed && wanted && !signature.slots.contains(&slot) {
                continue;
            }
            if listed {
                self.index.remove(run, number);
            }
            if !wanted {
                continue;
            }
            if let Some(values) = self.values(run, signature, interpreter) {
                let interval = signature.bound.as_ref().map(|bound| bound.interval(&self.matched(run, 0), interpreter));
                self.index.insert(run, number, index_hash(values, number, partition), interval);
            }
        }
    }

    /// The hash of the values of a signature; none if one of them is null, which equals nothing.
    pub fn values(&self, run: u32, signature: &RunSignature, interpreter: &mut SequenceInterpreter) -> Option<u64> {
        let view = self.matched(run, 0);
        let mut values = Vec::new();
        for expr in &signature.captured {
            let value = match expr {
                // Most are columns, which need no copy.
                Expr::Of(slot, column) | Expr::Captured(slot, Capture::Last(column))
                    if signature.captured.len() == 1 =>
                {
                    let value = view.last(*slot as usize, *column as usize);
                    return (*value != Value::Null).then(|| hash_values(std::slice::from_ref(value)));
                }
                expr => interpreter.eval(expr, &view),
            };
            if value == Value::Null {
                return None;
            }
            values.push(value);
        }
        Some(hash_values(&values))
    }
}

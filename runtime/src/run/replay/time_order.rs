//! Gives a finite input the results of its time order (ADR 56). Columnar files are checked before the run, and texts by
//! [looking ahead](super::look_ahead).

use super::look_ahead::{HeldChunk, LookAhead, LookAheadStep};
use super::sorted::{OrderCheck, SortedRest};
use super::{ReplayInput, ReplayShared, ReplayStart, ReplayState};
use crate::checkpoint::FilePosition;
use crate::support::reporter::Reporter;
use parking_lot::{Mutex, MutexGuard};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

impl ReplayStart {
    /// An input that is read again would repeat its notes.
    pub(super) fn with_distinct_notes(self) -> ReplayStart {
        let distinct = |reporter: Reporter| {
            let reported = Mutex::new(HashSet::new());
            Reporter::new(move |line| {
                if reported.lock().insert(line.to_owned()) {
                    reporter.report(line);
                }
            })
        };
        ReplayStart { reporter: self.reporter.map(distinct), ..self }
    }
}

impl ReplayShared {
    pub(super) fn begin_in_time_order(&self, position: FilePosition) {
        let state = &mut *self.state.lock();
        let Some(inputs) = &state.sortable else { return };
        let position = FilePosition { path: self.name.clone(), merged: state.checksum(), ..position };
        match if position.sorted.is_some() { OrderCheck::OutOfOrder } else { inputs.check_order() } {
            OrderCheck::InOrder => {}
            OrderCheck::OutOfOrder => self.sort_from(state, position),
            OrderCheck::WhileDecoding => state.look_ahead = Some(LookAhead::new(position)),
        }
    }

    /// Decodes or releases one chunk.
    pub(super) fn look_ahead(self: &Arc<Self>, mut state: MutexGuard<'_, ReplayState>) {
        let Some(look_ahead) = &mut state.look_ahead else { return };
        match look_ahead.step() {
            LookAheadStep::Release(held, is_last) => {
                if let Some(part) = &held.part {
                    self.show(part);
                    if let Some(places) = &self.places {
                        places.add(part, &held.decoded);
                    }
                }
                state.put(held.decoded, is_last);
            }
            LookAheadStep::Sort => {
                let position = look_ahead.position.clone();
                state.look_ahead = None;
                self.sort_from(&mut state, position);
            }
            LookAheadStep::Failed(error) => {
                state.ended = true;
                *self.failure.lock() = error;
            }
            LookAheadStep::Read => self.read_ahead(state),
        }
    }

    fn read_ahead(self: &Arc<Self>, mut state: MutexGuard<'_, ReplayState>) {
        let next = self.next(&mut state).transpose();
        let (Some(next), Some(look_ahead)) = (next, &mut state.look_ahead) else { return };
        let (part, is_last) = match next {
            Ok(next) => next,
            Err(error) => return look_ahead.fail(error),
        };
        let sender = look_ahead.expect(&part, is_last);
        let observed = (self.shown_to.is_some() || self.places.is_some()).then(|| part.clone());
        let decode = self.unobserved_task(&mut state, Chunk::default(), part, None);
        let position = self.read_position_task(&state);
        drop(state);
        let began = Instant::now();
        let mut decoded = decode();
        decoded.notes.took = began.elapsed();
        // Nobody waits for it if the input is being sorted.
        _ = sender.send(HeldChunk { decoded, position: position(), part: observed });
    }

    fn sort_from(&self, state: &mut ReplayState, position: FilePosition) {
        let Some(inputs) = state.sortable.take() else { return };
        // The chunks that are dropped may have used up warnings.
        state.decoder = Arc::new(Decoder::new(&inputs.plan));
        self.read.store(if position.merged.is_some() { 0 } else { position.offset }, Ordering::Relaxed);
        match SortedRest::open(inputs, position, self.reporter.clone(), self.cancel.clone()) {
            Ok(sorted) => {
                state.carry_chain = TimeCarryChain::starting_at(sorted.time);
                state.source = ReplayInput::Sorted(Box::new(sorted));
            }
            Err(error) => _ = self.yield_decoded(state, Err(error)),
        }
    }
}

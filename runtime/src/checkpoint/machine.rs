//! The state machine that coordinates the checkpoints of one pipeline: `(state, input, now) -> actions`.
//!
//! It is pure: no I/O, clock, lock or callback. [`Checkpoints`](super::Checkpoints) executes its actions and feeds their
//! results back as inputs. One checkpoint passes through these inputs and ACTIONS:
//!
//! ```text
//! Barrier ─ Position ─ Completed ─ ENCODE ─┬─ Encoded ─ PUT ─ PutEnded ─ NOTIFY ─ Notified
//!                                          │   (copy, partial state, error) ─ NOTIFY
//!                                          └─ OutputLost ─ NOTIFY
//! ```
//!
//! Several threads execute actions, so the machine itself orders them. It issues one `Encode` at a time and the next only
//! after `WriterIdle`, which follows the `Put`. It issues one `Notify` at a time and the next only after `Notified`.
//!
//! Invariants:
//! - [`CheckpointNotice::Stored`], which releases acknowledgements, follows only a successful `Put` of that checkpoint.
//! - Incremental checkpoints are encoded in the order of their barriers, without gaps.
//! - Nothing is encoded after output was lost.

use crate::checkpoint::chain::{CheckpointChain, SharedContent};
use crate::checkpoint::error::{OutputLoss, StorageError};
use crate::checkpoint::manifest::InputPosition;
use crate::checkpoint::pauses::{CheckpointPauses, PauseSummary};
use crate::checkpoint::record_limit::RecordLimit;
use crate::checkpoint::schedule::{CheckpointDemand, CheckpointSchedule};
use crate::checkpoint::{CompletedState, FinalCheckpoint};
use crate::support::error::PipelineError;
use rarog_dataflow::batch::Barrier;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::oneshot;

/// A caller that waits for a copy of the state.
pub type CopyRequest = oneshot::Sender<SharedContent>;

pub enum CheckpointInput {
    /// The next chunk has this many records.
    Records(usize),
    /// A source waits for acknowledgements.
    Hurry,
    /// A checkpoint is wanted as soon as possible, even without new input.
    Demand,
    /// The storage has lost an earlier link of the chain.
    Rewrite,
    /// The outputs that the next checkpoint holds have changed. `is_awaited`: some are sent only after it is stored.
    OutputsChanged {
        is_awaited: bool,
    },
    /// A checkpoint after the last chunk is wanted, even without periodic checkpoints.
    RequestFinal,
    RequestCopy(CopyRequest),
    /// No further barriers are wanted.
    Close,
    /// A chunk was cut with a barrier of the kind that [`CheckpointMachine::barrier`] returns.
    Barrier {
        chunk: u64,
        is_last: bool,
    },
    /// The input position after a chunk with a barrier.
    Position {
        chunk: u64,
        input: InputPosition,
    },
    /// The chunk is complete, and every output up to it is confirmed, written, or part of `state`.
    Completed {
        chunk: u64,
        state: Box<CompletedState>,
    },
    /// The result of [`CheckpointAction::Encode`], which returns the chain.
    Encoded {
        chunk: u64,
        chain: CheckpointChain,
        result: Result<EncodedCheckpoint, StorageError>,
    },
    /// [`CheckpointAction::Encode`] could not sync the outputs.
    OutputLost {
        chunk: u64,
        loss: OutputLoss,
    },
    /// The writer has executed [`CheckpointAction::Encode`] and all actions that resulted from it.
    WriterIdle,
    /// The result of [`CheckpointAction::Put`], and the wall-clock time at which it arrived.
    PutEnded {
        chunk: u64,
        result: Result<(), StorageError>,
        at: SystemTime,
    },
    /// [`CheckpointAction::Notify`] has returned.
    Notified,
    /// The dataflow has ended, so no barrier follows.
    Ended,
    /// The caller has stopped waiting for the remaining checkpoints.
    Finished,
}

pub enum CheckpointAction {
    /// Sync the outputs, then serialize the checkpoint. Blocks, so it belongs on a thread of the storage.
    Encode(Box<CheckpointJob>),
    /// Pass a checkpoint to the storage.
    Put { chunk: u64, content: SharedContent },
    /// Run the pipeline's callback.
    Notify(CheckpointNotice),
    /// Send the copy to its requesters, or close their channels if there is none.
    Answer { requests: Vec<CopyRequest>, copy: Option<SharedContent> },
    /// Show a line to the user.
    Report(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointNotice {
    /// The checkpoint after this chunk is stored.
    Stored(u64),
    /// A barrier has ended without a stored checkpoint, so another may be due.
    NotStored,
    /// Outputs may not be on the disk, so the run must end.
    OutputLost(PipelineError),
}

/// Everything needed to serialize one checkpoint.
pub struct CheckpointJob {
    pub chunk: u64,
    pub input: InputPosition,
    pub state: CompletedState,
    pub encoding: CheckpointEncoding,
    /// Lent to the writer, so that it is extended outside the lock.
    pub chain: CheckpointChain,
}

/// Unless the chain is intact, each checkpoint has the whole state. Operators begin a new chain only when they start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ChainHealth {
    #[default]
    Intact,
    Broken,
    /// The first whole checkpoint has this chunk, and is not stored yet.
    RewrittenFrom(u64),
    Rewritten,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointEncoding {
    /// The next link of the chain, for the storage.
    Incremental,
    /// All state, for callers in this process.
    Copy,
}

pub enum EncodedCheckpoint {
    Content(SharedContent),
    Copy(SharedContent),
    /// The chain was extended, but still lacks part of the state that the run resumed from, so it must not be stored.
    Partial,
}

/// A barrier whose checkpoint has not been passed to the writer.
struct PendingBarrier {
    encoding: CheckpointEncoding,
    input: Option<InputPosition>,
    state: Option<Box<CompletedState>>,
}

/// A checkpoint between `Completed` and its result.
struct StoreAttempt {
    began: Instant,
    /// The time that it took in this process, if that is known before the result.
    cost: Option<Duration>,
    copy: Option<SharedContent>,
}

/// The reasons for a checkpoint before the interval has passed. The next barrier satisfies all of them.
#[derive(Default)]
struct EarlyReasons {
    /// A source waits for acknowledgements, or the record limit is reached.
    is_urgent: bool,
    /// A checkpoint is due even without new input, for example because the last one was not stored.
    is_demanded: bool,
    have_outputs_changed: bool,
    do_outputs_wait: bool,
}

#[derive(Default)]
pub struct CheckpointMachine {
    chain_health: ChainHealth,
    pipeline: String,
    is_incremental: bool,
    /// `None`: checkpoints are taken only on request, and kept in memory.
    schedule: Option<CheckpointSchedule>,
    record_limit: RecordLimit,
    reasons: EarlyReasons,
    is_final_requested: bool,
    is_closed: bool,
    has_ended: bool,
    last_chunk: Option<u64>,

    /// Copy requests that wait for a barrier.
    requests: Vec<CopyRequest>,
    /// Copy requests by the chunk of their barrier.
    assigned_requests: BTreeMap<u64, Vec<CopyRequest>>,

    barriers: BTreeMap<u64, PendingBarrier>,
    attempts: BTreeMap<u64, StoreAttempt>,
    is_writer_busy: bool,
    /// `None` while the writer has it.
    chain: Option<CheckpointChain>,
    /// The highest chunk whose checkpoint was stored while the writer had the chain.
    stored_while_lent: Option<u64>,
    /// Queued notices. The first is being delivered.
    notices: VecDeque<CheckpointNotice>,

    lost_output: Option<PipelineError>,
    /// Why the last attempt failed.
    failure: Option<PipelineError>,
    stored_at: Option<SystemTime>,
    stored_chunk: Option<u64>,
    /// Since when a checkpoint has been ready while none was stored.
    overdue_since: Option<Instant>,
    final_checkpoint: Option<FinalCheckpoint>,
    size: u64,
    pauses: CheckpointPauses,
}

impl CheckpointMachine {
    /// Creates the state machine. The next checkpoint extends `chain`. Without one, checkpoints are copies in memory.
    pub fn new(pipeline: &str, schedule: Option<CheckpointSchedule>, chain: Option<CheckpointChain>) -> Self {
        let is_incremental = chain.is_some();
        let chain = chain.unwrap_or_default();
        let pipeline = pipeline.into();
        let size = chain.bytes();
        CheckpointMachine {
            pipeline,
            is_incremental,
            schedule,
            chain: Some(chain),
            size,
            ..CheckpointMachine::default()
        }
    }

    /// Applies an input. The caller executes the returned actions in order.
    pub fn step(&mut self, input: CheckpointInput, now: Instant) -> Vec<CheckpointAction> {
        let mut actions = Vec::new();
        match input {
            CheckpointInput::Records(count) => {
                self.reasons.is_urgent |= self.is_incremental && self.record_limit.add(count);
            }
            CheckpointInput::Hurry => self.reasons.is_urgent = true,
            CheckpointInput::Demand => self.reasons.is_demanded = true,
            CheckpointInput::Rewrite => {
                if self.chain_health == ChainHealth::Intact {
                    self.chain_health = ChainHealth::Broken;
                    self.reasons.is_demanded = true;
                }
            }
            CheckpointInput::OutputsChanged { is_awaited } => {
                self.reasons.have_outputs_changed = true;
                self.reasons.do_outputs_wait |= is_awaited;
            }
            CheckpointInput::RequestFinal => self.is_final_requested = true,
            CheckpointInput::RequestCopy(request) if self.has_ended => actions.extend(refuse(vec![request])),
            CheckpointInput::RequestCopy(request) => self.requests.push(request),
            CheckpointInput::Close => self.is_closed = true,
            CheckpointInput::Barrier { chunk, is_last } => self.begin(chunk, is_last),
            CheckpointInput::Position { chunk, input } => {
                if let Some(barrier) = self.barriers.get_mut(&chunk) {
                    barrier.input = Some(input);
                }
            }
            CheckpointInput::Completed { chunk, state } => {
                self.complete(chunk, state, now);
                actions.extend(self.next_job());
            }
            CheckpointInput::Encoded { chunk, chain, result } => {
                self.take_back(chain);
                self.encoded(chunk, result, now, &mut actions);
            }
            CheckpointInput::OutputLost { chunk, loss } => actions.extend(self.lose_output(chunk, &loss)),
            CheckpointInput::WriterIdle => {
                self.is_writer_busy = false;
                actions.extend(self.next_job());
            }
            CheckpointInput::PutEnded { chunk, result: Ok(()), at } => self.succeed(chunk, at, now, &mut actions),
            CheckpointInput::PutEnded { chunk, result: Err(error), .. } => self.fail(chunk, &error, now, &mut actions),
            CheckpointInput::Notified => {
                self.notices.pop_front();
                actions.extend(self.notices.front().cloned().map(CheckpointAction::Notify));
            }
            CheckpointInput::Ended => {
                self.has_ended = true;
                actions.extend(refuse(take(&mut self.requests)));
            }
            CheckpointInput::Finished => {
                actions.extend(refuse(take(&mut self.assigned_requests).into_values().flatten().collect()));
            }
        }
        actions
    }

    fn begin(&mut self, chunk: u64, is_last: bool) {
        let is_whole = !self.extends_chain(is_last);
        if !is_whole && self.chain_health == ChainHealth::Broken {
            self.chain_health = ChainHealth::RewrittenFrom(chunk);
        }
        let encoding = if is_whole { CheckpointEncoding::Copy } else { CheckpointEncoding::Incremental };
        if is_whole && !self.requests.is_empty() {
            self.assigned_requests.insert(chunk, take(&mut self.requests));
        }
        if is_last {
            self.last_chunk = Some(chunk);
        }
        self.barriers.insert(chunk, PendingBarrier { encoding, input: None, state: None });
        self.reasons = EarlyReasons::default();
        self.record_limit.begin();
        if let Some(schedule) = &mut self.schedule {
            schedule.begin();
        }
    }

    fn complete(&mut self, chunk: u64, state: Box<CompletedState>, now: Instant) {
        let Some(barrier) = self.barriers.get_mut(&chunk) else { return };
        if barrier.input.is_none() {
            return;
        }
        self.pauses.add(state.pause.lasted);
        if self.is_incremental {
            self.overdue_since.get_or_insert(now);
            self.record_limit.paused(state.pause);
        }
        if self.lost_output.is_some() {
            self.barriers.remove(&chunk);
        } else {
            barrier.state = Some(state);
            self.attempts.insert(chunk, StoreAttempt { began: now, cost: None, copy: None });
        }
    }

    /// Passes the next completed checkpoint to the writer, if that is idle.
    fn next_job(&mut self) -> Option<CheckpointAction> {
        if self.is_writer_busy {
            return None;
        }
        // Two threads may report completions out of order. A link must wait for the one that it extends.
        let candidates = if self.is_incremental { 1 } else { usize::MAX };
        let (&chunk, _) = self.barriers.iter().take(candidates).find(|(_, barrier)| barrier.state.is_some())?;
        let PendingBarrier { encoding, input, state } = self.barriers.remove(&chunk)?;
        let job = CheckpointJob { chunk, input: input?, state: *state?, encoding, chain: self.chain.take()? };
        self.is_writer_busy = true;
        Some(CheckpointAction::Encode(Box::new(job)))
    }

    fn take_back(&mut self, mut chain: CheckpointChain) {
        if let Some(chunk) = self.stored_while_lent.take() {
            chain.stored(chunk);
        }
        if self.is_incremental {
            self.size = chain.bytes();
        }
        self.chain = Some(chain);
    }

    fn encoded(
        &mut self,
        chunk: u64,
        result: Result<EncodedCheckpoint, StorageError>,
        now: Instant,
        actions: &mut Vec<CheckpointAction>,
    ) {
        let Some(attempt) = self.attempts.get_mut(&chunk) else { return };
        match result {
            Err(error) => self.fail(chunk, &error, now, actions),
            Ok(EncodedCheckpoint::Partial) => {
                attempt.cost = Some(Duration::ZERO);
                self.reasons.is_demanded = true;
                self.end_attempt(chunk, false, now);
                actions.extend(self.notify(CheckpointNotice::NotStored));
            }
            Ok(EncodedCheckpoint::Copy(copy)) if self.is_incremental => {
                // A copy bypasses the storage, so the messages before it wait for the next checkpoint.
                self.reasons.is_demanded = true;
                self.failure = None;
                self.end_attempt(chunk, false, now);
                actions.extend(self.answer(chunk, copy));
                actions.extend(self.notify(CheckpointNotice::NotStored));
            }
            Ok(EncodedCheckpoint::Copy(copy)) => {
                attempt.copy = Some(copy.clone());
                actions.push(CheckpointAction::Put { chunk, content: copy });
            }
            Ok(EncodedCheckpoint::Content(content)) => {
                attempt.cost = Some(now.saturating_duration_since(attempt.began));
                actions.push(CheckpointAction::Put { chunk, content });
            }
        }
    }

    fn succeed(&mut self, chunk: u64, at: SystemTime, now: Instant, actions: &mut Vec<CheckpointAction>) {
        let Some(StoreAttempt { copy, .. }) = self.end_attempt(chunk, false, now) else { return };
        (self.stored_at, self.overdue_since, self.failure) = (Some(at), None, None);
        self.stored_chunk = Some(chunk);
        match &mut self.chain {
            Some(chain) => chain.stored(chunk),
            None => self.stored_while_lent = self.stored_while_lent.max(Some(chunk)),
        }
        if self.last_chunk == Some(chunk) {
            self.final_checkpoint = Some(copy.clone().map_or(FinalCheckpoint::Stored(chunk), FinalCheckpoint::Kept));
        }
        actions.extend(copy.and_then(|copy| self.answer(chunk, copy)));
        actions.extend(self.notify(CheckpointNotice::Stored(chunk)));
    }

    fn fail(&mut self, chunk: u64, error: &StorageError, now: Instant, actions: &mut Vec<CheckpointAction>) {
        if self.end_attempt(chunk, true, now).is_none() {
            return;
        }
        let failure = PipelineError::Failed(format!("{}: cannot store a checkpoint: {error}", self.pipeline));
        // A failure that persists is reported once.
        if self.failure.as_ref() != Some(&failure) {
            actions.push(CheckpointAction::Report(format!("{failure}; trying again")));
        }
        self.failure = Some(failure);
        self.reasons.is_demanded = true;
        actions.extend(self.notify(CheckpointNotice::NotStored));
    }

    fn end_attempt(&mut self, chunk: u64, has_failed: bool, now: Instant) -> Option<StoreAttempt> {
        if matches!(self.chain_health, ChainHealth::RewrittenFrom(first) if first <= chunk) && !has_failed {
            self.chain_health = ChainHealth::Rewritten;
        }
        let attempt = self.attempts.remove(&chunk)?;
        let cost = attempt.cost.unwrap_or_else(|| now.saturating_duration_since(attempt.began));
        if let Some(schedule) = &mut self.schedule {
            schedule.done(now, cost, has_failed);
        }
        Some(attempt)
    }

    /// Abandons this checkpoint and all that wait for the writer. Those already passed to the storage had their outputs
    /// synced, and may still succeed.
    fn lose_output(&mut self, chunk: u64, loss: &OutputLoss) -> Option<CheckpointAction> {
        self.attempts.retain(|other, _| *other != chunk && !self.barriers.contains_key(other));
        self.barriers.retain(|_, barrier| barrier.state.is_none());
        let error = PipelineError::Unusable(loss.to_string());
        self.lost_output = Some(error.clone());
        self.notify(CheckpointNotice::OutputLost(error))
    }

    fn answer(&mut self, chunk: u64, copy: SharedContent) -> Option<CheckpointAction> {
        Some(CheckpointAction::Answer { requests: self.assigned_requests.remove(&chunk)?, copy: Some(copy) })
    }

    fn notify(&mut self, notice: CheckpointNotice) -> Option<CheckpointAction> {
        self.notices.push_back(notice.clone());
        (self.notices.len() == 1).then_some(CheckpointAction::Notify(notice))
    }
}

/// Queries.
impl CheckpointMachine {
    fn extends_chain(&self, is_last: bool) -> bool {
        // A copy takes a barrier of its own. A demanded checkpoint goes first, so that copies cannot starve the storage.
        let is_for_copy = !is_last && !self.reasons.is_demanded && !self.requests.is_empty();
        self.is_incremental && !is_for_copy
    }

    pub fn chain_health(&self) -> ChainHealth {
        self.chain_health
    }

    /// Returns whether the last checkpoint could not be stored.
    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// The kind of the next barrier.
    pub fn barrier(&self, is_last: bool) -> Barrier {
        match (self.extends_chain(is_last) && self.chain_health == ChainHealth::Intact, is_last) {
            (false, _) => Barrier::Whole,
            (true, false) => Barrier::Changes,
            (true, true) => Barrier::AllChanges,
        }
    }

    /// The time until the next barrier is due; `None` while a checkpoint is in progress or none is planned.
    pub fn due_in(&self, now: Instant) -> Option<Duration> {
        if self.is_closed {
            return None;
        }
        let Some(schedule) = &self.schedule else { return self.is_demanded().then_some(Duration::ZERO) };
        let demand = if self.reasons.do_outputs_wait {
            CheckpointDemand::Outputs
        } else if self.reasons.is_urgent || self.is_demanded() {
            CheckpointDemand::Urgent
        } else {
            CheckpointDemand::None
        };
        let throttled = if self.is_demanded() { Duration::ZERO } else { schedule.throttled_for(now) };
        schedule.due_in(now, demand).map(|wait| wait.max(throttled))
    }

    pub fn is_on_demand(&self) -> bool {
        self.schedule.is_none()
    }

    pub fn is_demanded(&self) -> bool {
        self.reasons.is_demanded || !self.requests.is_empty()
    }

    pub fn is_wanted_without_input(&self) -> bool {
        self.reasons.have_outputs_changed || self.is_demanded()
    }

    pub fn is_wanted_at_end(&self) -> bool {
        !self.is_closed && (!self.is_on_demand() || self.is_final_requested)
    }

    /// Whether a completed checkpoint still lacks its result, or the callback for a result has not returned.
    pub fn is_storing(&self) -> bool {
        !self.attempts.is_empty() || !self.notices.is_empty()
    }

    pub fn overdue(&self, now: Instant) -> Duration {
        self.overdue_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Why output was lost, or else why the last attempt failed.
    pub fn failure(&self) -> Option<&PipelineError> {
        self.lost_output.as_ref().or(self.failure.as_ref())
    }

    pub fn final_checkpoint(&self) -> Option<&FinalCheckpoint> {
        self.final_checkpoint.as_ref()
    }

    pub fn stored_at(&self) -> Option<SystemTime> {
        self.stored_at
    }

    pub fn stored_chunk(&self) -> Option<u64> {
        self.stored_chunk
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn pauses(&self) -> PauseSummary {
        self.pauses.summary()
    }
}

fn refuse(requests: Vec<CopyRequest>) -> Option<CheckpointAction> {
    (!requests.is_empty()).then_some(CheckpointAction::Answer { requests, copy: None })
}

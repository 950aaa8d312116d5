//! The source operator: each peer pulls the next chunk, decodes it and sends it into the graph.
//!
//! The intake creates chunks under its own lock, so their numbers have no gaps and whichever peer is free takes the
//! next one. Credits, which the collector returns, limit the chunks in flight to a few per peer.

use super::tick::{DATA, OPEN, Tick};
use super::unread::explain_unread;
use crate::batch::{Chunk, Rows};
use crate::decode::DecodedChunk;
use crate::run::{RunEnvironment, RunState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use timely::container::CapacityContainerBuilder;
use timely::dataflow::operators::generic::operator::source;
use timely::dataflow::{Scope, Stream};
use timely::scheduling::{Activator, SyncActivator};

const CHUNKS_IN_FLIGHT_PER_PEER: u64 = 4;
/// An existing timer is reused if the new deadline is at most this much earlier.
const TIMER_SLACK: Duration = Duration::from_millis(1);
const DISK_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The result of [`Intake::pull`].
pub enum PullResult {
    /// A closure that decodes the next chunk. The pulling peer calls it outside the intake's lock.
    Chunk(Box<dyn FnOnce() -> DecodedChunk + Send>),
    /// No data is available. The wakers are called when some arrives.
    Pending,
    /// Like `Pending`, and the peer also pulls again after this time.
    Later(Duration),
    /// The input has ended.
    End,
}

/// A source of chunks, such as a file, standard input or brokers.
pub trait Intake: Send + Sync {
    /// Returns the next chunk. The chunks of all processes together are numbered without gaps.
    fn pull(&self) -> PullResult;
    /// Registers a callback that wakes a peer after [`PullResult::Pending`].
    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>);
}

/// A decoded chunk on its way to the inputs of the plan.
#[derive(Clone)]
pub struct SourceBatch {
    pub chunk: Arc<Chunk>,
    /// Rows of each input of the plan.
    pub inputs: Arc<Vec<Option<Rows>>>,
}

fn decoded_into(shared: &RunState, decode: impl FnOnce() -> DecodedChunk) -> SourceBatch {
    let began = Instant::now();
    let decoded = decode();
    shared.env.gauges.decoded(&decoded.chunk, &decoded.inputs, began.elapsed() + decoded.notes.took);
    shared.env.counters.records.fetch_add(decoded.records, Ordering::Relaxed);
    let is_live = decoded.chunk.now.is_some();
    for advice in decoded.advice {
        shared.host.log("warn", advice);
    }
    shared.env.counters.missing_cells.fetch_add(decoded.notes.missing_cells, Ordering::Relaxed);
    shared.env.counters.rounded_numbers.fetch_add(decoded.notes.rounded_numbers, Ordering::Relaxed);
    shared.env.counters.sequence_gaps.fetch_add(decoded.notes.sequence_gaps, Ordering::Relaxed);
    if decoded.no_reader > 0 && shared.env.counters.no_reader.fetch_add(decoded.no_reader, Ordering::Relaxed) == 0 {
        let explanation = explain_unread(&shared.plan, decoded.unread.as_ref());
        // Files often contain other types, which matters only if no record is read.
        if is_live {
            shared.host.log("warn", explanation.clone());
        }
        _ = shared.env.counters.unread.set(explanation);
    }
    for remark in decoded.remarks {
        shared.host.remark(remark);
    }
    for dead in decoded.dead {
        shared.host.dead(dead);
    }
    let chunk = Arc::new(decoded.chunk);
    let inputs = Arc::new(decoded.inputs);
    let RunEnvironment { tracer, retention, gauges, .. } = &*shared.env;
    if let Some(tracer) = tracer {
        tracer.begin_chunk(&shared.plan, &chunk, &inputs);
    }
    if let Some(retention) = retention {
        // The causes would keep the input in memory.
        let mut retained = Chunk::clone(&chunk);
        retained.sender.causes = None;
        retention.add_chunk(&Arc::new(retained), &inputs, gauges);
    }
    SourceBatch { chunk, inputs }
}

/// Pauses the input while spilled state cannot be written.
#[derive(Default)]
struct DiskWait {
    retry_at: Option<Instant>,
}

impl DiskWait {
    fn must_wait(&mut self, shared: &RunState, activator: &Activator) -> bool {
        let spill = &shared.env.spill;
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return true;
        }
        if spill.retry_writes() {
            self.retry_at = None;
            return false;
        }
        if let Some(problem) = spill.problem().filter(|_| spill.is_first_report()) {
            shared.host.log("warn", problem);
        }
        self.retry_at = Some(Instant::now() + DISK_RETRY_DELAY);
        activator.activate_after(DISK_RETRY_DELAY + TIMER_SLACK);
        true
    }
}

/// Builds the source operator of one peer.
pub fn render<'scope>(
    scope: Scope<'scope, Tick>,
    shared: Arc<RunState>,
    intake: Arc<dyn Intake>,
) -> Stream<'scope, Tick, Vec<SourceBatch>> {
    let limit = CHUNKS_IN_FLIGHT_PER_PEER * shared.layout.threads as u64;
    source::<_, CapacityContainerBuilder<Vec<SourceBatch>>, _, _>(scope, "source", move |capability, info| {
        let activator = scope.activator_for(info.address.clone());
        let wake = sync_activator(&scope, &info.address);
        let waker = sync_activator(&scope, &info.address);
        intake.on_data(Box::new(move || _ = wake.activate()));
        shared.on_credit(Box::new(move || _ = waker.activate()));
        let mut capabilities = Some([capability.delayed(&OPEN), capability.delayed(&DATA)]);
        let mut timer = None::<Instant>;
        let mut disk = DiskWait::default();
        move |output| {
            let Some([_, data]) = &capabilities else { return };
            shared.fail_if_aborted();
            if shared.failed() {
                capabilities = None;
                return;
            }
            if shared.env.spill.is_blocked() && disk.must_wait(&shared, &activator) {
                return;
            }
            if !shared.take_credit(limit) {
                return;
            }
            match intake.pull() {
                PullResult::Chunk(decode) => {
                    let decoded = shared.guard(|| "decoding".into(), || decoded_into(&shared, decode));
                    let Some(batch) = decoded else { return };
                    output.session(data).give(batch);
                    activator.activate();
                }
                PullResult::Pending => shared.return_credit(),
                PullResult::Later(delay) => {
                    shared.return_credit();
                    let due = Instant::now() + delay;
                    if timer.is_none_or(|timer| timer <= Instant::now() || due + TIMER_SLACK < timer) {
                        timer = Some(due);
                        activator.activate_after(delay);
                    }
                }
                PullResult::End => {
                    shared.return_credit();
                    capabilities = None;
                }
            }
        }
    })
}

pub(super) fn sync_activator(scope: &Scope<'_, Tick>, address: &[usize]) -> SyncActivator {
    scope.worker().sync_activator_for(address.to_vec())
}

//! The thread that runs a session's dataflow, which is not `Send`.
//!
//! ```text
//! caller: decode ──► ChunkQueue ──► thread: operators ──► Collector ──► caller
//! ```
//! Waking a thread costs more than a few events do, so around small chunks both sides spin before they block.

use crate::collector::{Collector, Completion, Enricher};
use crate::{Error, Output};
use parking_lot::Mutex;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::DecodedChunk;
use rarog_dataflow::rt::{ChunkParts, DataflowThread, Intake, PipelineJob, PullResult, RunHandle, StartPoint};
use rarog_dataflow::run::RunEnvironment;
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_lang::plan::Plan;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const CHUNKS_IN_FLIGHT: usize = 2;
const SMALL_CHUNK_RECORDS: usize = 32;
const SPIN_TIME: Duration = Duration::from_micros(100);
const MAX_SKIPPED_SPINS: u32 = 255;

/// A receiver that spins less often while that does not pay off, as on a single core or with rare events.
struct SpinReceiver<T> {
    receiver: Receiver<T>,
    /// Whether the next message is expected soon.
    is_armed: bool,
    backoff: u32,
    skipped: u32,
}

impl<T> SpinReceiver<T> {
    fn new(receiver: Receiver<T>) -> Mutex<SpinReceiver<T>> {
        Mutex::new(SpinReceiver { receiver, is_armed: false, backoff: 0, skipped: 0 })
    }

    fn poll(&mut self) -> Option<T> {
        let mut message = self.receiver.try_recv().ok();
        if !std::mem::take(&mut self.is_armed) || message.is_some() {
            return message;
        } else if self.skipped < self.backoff {
            self.skipped += 1;
            return None;
        }
        let began = Instant::now();
        while message.is_none() && began.elapsed() < SPIN_TIME {
            std::hint::spin_loop();
            message = self.receiver.try_recv().ok();
        }
        self.skipped = 0;
        self.backoff = if message.is_some() { 0 } else { (2 * self.backoff + 1).min(MAX_SKIPPED_SPINS) };
        message
    }
}

struct ChunkQueue {
    chunks: Mutex<SpinReceiver<DecodedChunk>>,
    wake: Arc<OnceLock<Box<dyn Fn() + Send + Sync>>>,
    collector: Arc<Collector>,
}

impl Intake for ChunkQueue {
    fn pull(&self) -> PullResult {
        // Spinning would delay the previous chunk. Its completion causes another pull.
        if self.collector.is_busy.load(Relaxed) {
            return PullResult::Pending;
        }
        let mut chunks = self.chunks.lock();
        let Some(decoded) = chunks.poll() else { return PullResult::Pending };
        chunks.is_armed = is_small(&decoded);
        self.collector.is_busy.store(true, Relaxed);
        PullResult::Chunk(Box::new(|| decoded))
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.wake.get_or_init(|| wake);
    }
}

fn is_small(decoded: &DecodedChunk) -> bool {
    (1..=SMALL_CHUNK_RECORDS).contains(&decoded.chunk.clocks.len())
}

pub struct SessionThread {
    /// The number of the next chunk.
    pub next_chunk: u64,
    /// The output that no call has returned yet.
    pub output: Output,
    in_flight: usize,
    parts: Option<ChunkParts>,
    chunks: Sender<DecodedChunk>,
    wake: Arc<OnceLock<Box<dyn Fn() + Send + Sync>>>,
    /// The mutex only makes the session `Sync`.
    completions: Mutex<SpinReceiver<Completion>>,
    run: RunHandle,
    /// Joined on drop.
    _thread: DataflowThread,
}

impl SessionThread {
    /// Starts the thread with an idle chunk, after which the state is restored and tables can be queried.
    pub fn start(
        name: &str,
        plan: &Arc<Plan>,
        env: Arc<RunEnvironment>,
        start: StartPoint,
        enricher: Enricher,
    ) -> Result<SessionThread, Error> {
        let (host, completions) = Collector::new(plan, enricher);
        let collector = Arc::downgrade(&host);
        let (chunks, receiver) = channel();
        let next_chunk = start.chunk + 1;
        let first = Chunk { seq: start.chunk, loading: true, ..Chunk::default() };
        _ = chunks.send(DecodedChunk::empty(first, plan.inputs.len()));
        let wake = Arc::new(OnceLock::new());
        let intake =
            Arc::new(ChunkQueue { chunks: SpinReceiver::new(receiver), wake: wake.clone(), collector: host.clone() });
        let parts = ChunkParts::new(env.pace.clone());
        let clock_mode = ClockMode::REPLAY;
        let mut job = PipelineJob { plan: plan.clone(), host, env, intake, clock_mode, start };
        job.prepare();
        let thread = DataflowThread::start(name).map_err(Error::failed)?;
        let run = thread.install(job).map_err(Error::failed)?;
        run.end().on_end(move || {
            if let Some(collector) = collector.upgrade() {
                collector.close();
            }
        });
        let completions = SpinReceiver::new(completions);
        Ok(SessionThread {
            next_chunk,
            output: Output::default(),
            in_flight: 1,
            parts,
            chunks,
            wake,
            completions,
            run,
            _thread: thread,
        })
    }

    /// Queues a chunk. Blocks while the queue is full.
    pub fn submit(&mut self, decoded: DecodedChunk) -> Result<(), Error> {
        let Some(parts) = self.parts.as_mut().filter(|_| !decoded.chunk.loading) else { return self.send(decoded) };
        parts.put(decoded);
        while let Some(part) = self.parts.as_mut().and_then(ChunkParts::next_part) {
            self.send(part)?;
        }
        Ok(())
    }

    fn send(&mut self, mut decoded: DecodedChunk) -> Result<(), Error> {
        self.drain_to(CHUNKS_IN_FLIGHT - 1)?;
        decoded.chunk.seq = self.next_chunk;
        self.next_chunk += 1;
        self.in_flight += 1;
        self.completions.get_mut().is_armed = is_small(&decoded);
        // If the run has ended, the next drain reports why.
        _ = self.chunks.send(decoded);
        self.wake();
        Ok(())
    }

    /// Waits until only this many chunks are in flight. Returns the states of the last completed one, if it has a barrier.
    pub fn drain_to(&mut self, in_flight: usize) -> Result<Option<OperatorStates>, Error> {
        let completions = self.completions.get_mut();
        let mut states = None;
        while self.in_flight > in_flight {
            let Some(completion) = completions.poll().or_else(|| completions.receiver.recv().ok()) else {
                let cause = self.run.ended().and_then(Result::err);
                return Err(cause.map_or_else(|| Error::failed("the session's thread has ended"), Error::failed));
            };
            self.in_flight -= 1;
            self.output.append(completion.output);
            states = completion.states;
        }
        Ok(states)
    }

    fn wake(&self) {
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }
}

impl Drop for SessionThread {
    fn drop(&mut self) {
        self.run.end().cancel();
        self.wake();
    }
}

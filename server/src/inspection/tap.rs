//! Delivers a pipeline's outputs to its result log and to callers waiting on injected events, and retains the latest
//! results of each stream.
//!
//! Invariants: it never blocks, and unless the log is buffering or a caller waits, it encodes only the retained results.

use super::latest_results::ResultProducer;
use super::logs::{RESULTS_PER_LOCK, ResultLog};
use parking_lot::{Mutex, MutexGuard};
use rarog_api::seams::Clock;
use rarog_api::seams::real::SystemClock;
use rarog_api::types::{Moment, RefusedEvent};
use rarog_control::agent::executor::InjectedRecord;
use rarog_control::worker::LatestResults;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::run::{CompletedChunk, OutputRows};
use rarog_lang::plan::Plan;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::host::OutputObserver;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

pub struct Tap {
    /// Indexed by node. Only output nodes have an encoder.
    encoders: Vec<Option<ResultEncoder>>,
    log: ResultLog,
    producer: ResultProducer,
    /// The callback of each awaited chunk, and what the chunk has caused so far.
    expected: Mutex<BTreeMap<u64, (CausedHook, Caused)>>,
}

/// The outputs and dead letters caused by one or more chunks.
#[derive(Debug, Default)]
pub struct Caused {
    pub outputs: Vec<InjectedRecord>,
    /// The number of dead letters.
    pub dead: u64,
    /// Those of them that are unprocessed input, with their index in the chunks.
    pub refused: Vec<RefusedEvent>,
    /// The last of the chunks.
    pub chunk: Option<u64>,
}

/// Called once with everything that the awaited chunk has caused.
pub type CausedHook = Box<dyn FnOnce(Caused) + Send>;

impl Tap {
    /// Creates a tap for a plan's outputs. The `revision` of a run is 0.
    pub fn new(plan: &Plan, revision: u64, log: ResultLog) -> Tap {
        let producer = log.latest.lock().begin(plan, revision, Moment(SystemClock.now_ms()));
        Tap { encoders: ResultEncoder::of_nodes(plan), log, producer, expected: Mutex::default() }
    }

    /// Creates a tap that reports only the dead letters of awaited chunks.
    pub fn without_results(plan: &Plan) -> Tap {
        let encoders = plan.nodes.iter().map(|_| None).collect();
        Tap { encoders, log: ResultLog::unused(), producer: ResultProducer::default(), expected: Mutex::default() }
    }

    /// Must be called before the dataflow starts.
    pub fn observe(self: &Arc<Self>, pipeline: &LivePipeline) {
        self.producer.env.get_or_init(|| pipeline.env().clone());
        // Results of other workers may not have arrived before the pipeline restarted.
        if pipeline.member().is_some() && self.log.is_buffering() {
            self.log.interrupt();
        }
        pipeline.observe(self.clone());
    }

    /// Returns up to `limit` results of each stream.
    pub fn latest(&self, limit: usize) -> LatestResults {
        self.log.latest.lock().latest(&self.producer, limit)
    }

    fn expected(&self) -> MutexGuard<'_, BTreeMap<u64, (CausedHook, Caused)>> {
        self.expected.lock()
    }

    /// Registers a callback for a chunk's outputs.
    pub fn expect(&self, chunk: u64, waiting: CausedHook) {
        self.expected().insert(chunk, (waiting, Caused { chunk: Some(chunk), ..Caused::default() }));
    }

    /// Drops all pending callbacks, since no more chunks will complete.
    pub fn close(&self) {
        self.expected().clear();
    }

    fn record(&self, chunk: u64, output @ OutputRows { node, rows }: &OutputRows) {
        let Some(encoder) = &self.encoders[*node as usize] else { return };
        self.log.latest.lock().push(&self.producer, encoder, chunk, output, Moment(SystemClock.now_ms()));
        let mut line = Vec::new();
        let mut encode = |row| {
            line.clear();
            encoder.jsonl(&mut line, rows, row);
            Arc::<str>::from(String::from_utf8_lossy(&line).trim_end())
        };
        for first in (0..rows.len()).step_by(RESULTS_PER_LOCK).take_while(|_| self.log.is_buffering()) {
            self.log.push((first..rows.len().min(first + RESULTS_PER_LOCK)).map(&mut encode).collect());
        }
    }

    /// Converts rows to records for an injection's response.
    fn caused(&self, OutputRows { node, rows }: &OutputRows) -> Vec<InjectedRecord> {
        let Some(encoder) = &self.encoders[*node as usize] else { return Vec::new() };
        let record = |row| {
            let mut fields = Vec::new();
            encoder.record.record(&mut fields, rows, row);
            let fields = serde_json::from_slice(&fields).expect("encoders write objects");
            InjectedRecord { event_type: rows.event.get(row).to_string(), fields }
        };
        (0..rows.len()).map(record).collect()
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.log.latest.lock().end(&self.producer);
    }
}

impl OutputObserver for Tap {
    fn completed(&self, completed: &CompletedChunk) {
        for output in &completed.outputs {
            self.record(completed.chunk.seq, output);
        }
        let mut expected = self.expected();
        let Entry::Occupied(mut awaited) = expected.entry(completed.chunk.seq) else { return };
        awaited.get_mut().1.outputs.extend(completed.outputs.iter().flat_map(|output| self.caused(output)));
        if completed.chunk.slice.is_none() {
            let (waiting, caused) = awaited.remove();
            drop(expected);
            waiting(caused);
        }
    }

    fn is_followed(&self) -> bool {
        self.log.is_buffering()
    }

    fn dead(&self, record: &DeadRecord) {
        if let Some((_, caused)) = self.expected().get_mut(&record.chunk) {
            caused.dead += 1;
            if !["eval_limit", "undeliverable"].contains(&record.reason) {
                caused.refused.push(RefusedEvent::new(record.index as usize, record.reason, &record.detail));
            }
        }
    }
}

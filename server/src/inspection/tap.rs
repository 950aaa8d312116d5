//! Delivers a pipeline's outputs to subscribers and to callers waiting on injected events, and retains the latest
//! results of each stream.
//!
//! Invariants: it never blocks, and without subscribers or waiters it encodes only the retained results.

use super::latest_results::RecentLines;
use super::logs::LogSender;
use super::why::ResultReference;
use parking_lot::{Mutex, MutexGuard};
use rarog_control::agent::engine::InjectedRecord;
use rarog_control::worker::{LatestResults, StreamResults};
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::rt::{CompletedChunk, DeadRecord, OutputRows};
use rarog_lang::plan::{NodeId, Plan};
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::host::OutputObserver;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, OnceLock};

pub struct Tap {
    /// Indexed by node. Only output nodes have an encoder.
    encoders: Vec<Option<ResultEncoder>>,
    log: LogSender,
    /// The id of the pipeline's retention, if it has one.
    retention: OnceLock<u64>,
    /// The stream name and latest results of each output node.
    latest: Mutex<BTreeMap<NodeId, (Arc<str>, RecentLines)>>,
    /// The callback of each awaited chunk, and what the chunk has caused so far.
    expected: Mutex<BTreeMap<u64, (CausedHook, Caused)>>,
}

/// The outputs and dead letters caused by one or more chunks.
#[derive(Debug, Default)]
pub struct Caused {
    pub outputs: Vec<InjectedRecord>,
    /// The number of dead letters.
    pub dead: u64,
}

/// Called once with everything that the awaited chunk has caused.
pub type CausedHook = Box<dyn FnOnce(Caused) + Send>;

impl Tap {
    /// Creates a tap for a plan's outputs.
    pub fn new(plan: &Plan, log: LogSender) -> Tap {
        let giving = (0..).zip(&plan.nodes).filter(|(_, node)| node.op.emits_results());
        let latest =
            giving.map(|(id, node)| (id, (plan.streams[node.stream as usize].name.clone(), RecentLines::default())));
        let latest = Mutex::new(latest.collect());
        Tap {
            encoders: ResultEncoder::of_nodes(plan),
            log,
            retention: OnceLock::new(),
            latest,
            expected: Mutex::default(),
        }
    }

    /// Must be called before the dataflow starts.
    pub fn observe(self: &Arc<Self>, pipeline: &LivePipeline) {
        if let Some(retention) = &pipeline.counters().retention {
            _ = self.retention.set(retention.id);
        }
        pipeline.observe(self.clone());
    }

    /// Returns the latest results of each stream.
    pub fn latest(&self) -> LatestResults {
        let latest = self.latest.lock();
        let streams = latest.values().map(|(stream, lines)| StreamResults {
            stream: stream.to_string(),
            results: lines.lines(),
            references: lines
                .rows()
                .filter_map(|row| Some(ResultReference(*self.retention.get()?, row).to_string()))
                .collect(),
        });
        LatestResults { streams: streams.collect() }
    }

    fn remember(&self, chunk: u64, output @ OutputRows { node, .. }: &OutputRows) {
        let mut latest = self.latest.lock();
        if let (Some(encoder), Some((_, lines))) = (&self.encoders[*node as usize], latest.get_mut(node)) {
            lines.push(encoder, chunk, output);
        }
    }

    fn expected(&self) -> MutexGuard<'_, BTreeMap<u64, (CausedHook, Caused)>> {
        self.expected.lock()
    }

    /// Registers a callback for a chunk's outputs.
    pub fn expect(&self, chunk: u64, waiting: CausedHook) {
        self.expected().insert(chunk, (waiting, Caused::default()));
    }

    /// Drops all pending callbacks, since no more chunks will complete.
    pub fn close(&self) {
        self.expected().clear();
    }

    /// Broadcasts rows to subscribers.
    fn log(&self, OutputRows { node, rows }: &OutputRows) {
        let Some(encoder) = &self.encoders[*node as usize] else { return };
        let mut line = Vec::new();
        for row in 0..rows.len() {
            line.clear();
            encoder.jsonl(&mut line, rows, row);
            self.log.send(String::from_utf8_lossy(&line).trim_end());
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

impl OutputObserver for Tap {
    fn completed(&self, completed: &CompletedChunk) {
        for output in &completed.outputs {
            self.remember(completed.chunk.seq, output);
        }
        if self.log.is_watched() {
            for output in &completed.outputs {
                self.log(output);
            }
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
        self.log.is_watched()
    }

    fn dead(&self, record: &DeadRecord) {
        if let Some((_, caused)) = self.expected().get_mut(&record.chunk) {
            caused.dead += 1;
        }
    }
}

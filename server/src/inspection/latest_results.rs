//! Retains the latest results of each stream for inspection.
//!
//! They are stored as text, because rows would keep their whole chunk alive. Invariant: per chunk and stream, at most
//! [`ALWAYS_KEPT`] results are encoded, plus [`MORE_PER_SECOND`] for the whole pipeline.

use super::why::ResultReference;
use rarog_api::types::{MAX_RECENT_RESULTS, Moment};
use rarog_control::worker::{LatestResults, StreamResults};
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::observe::trace::RowId;
use rarog_dataflow::run::OutputRows;
use rarog_lang::plan::{Distribution, NodeId, PartitionKey, Plan};
use std::collections::{BTreeMap, VecDeque};

/// The number of results per stream that are retained whatever their rate and size.
const ALWAYS_KEPT: usize = 10;
const MORE_PER_SECOND: usize = 1000;

/// Maximum bytes retained per result, stream and pipeline.
const LINE_BYTES: usize = 4096;
const STREAM_BYTES: usize = 128 << 10;
const PIPELINE_BYTES: usize = 1 << 20;

pub struct RecentResults {
    streams: BTreeMap<NodeId, RecentStream>,
    /// The current Unix second, and the part of [`MORE_PER_SECOND`] that is left in it.
    second: u64,
    allowance: usize,
    scratch: Vec<u8>,
}

struct RecentStream {
    name: String,
    key: Vec<String>,
    results: VecDeque<RecentResult>,
    bytes: usize,
}

struct RecentResult {
    row: RowId,
    produced: Moment,
    line: Box<[u8]>,
}

impl RecentResults {
    pub fn new(plan: &Plan) -> RecentResults {
        let outputs = (0..).zip(&plan.nodes).filter(|(_, node)| node.op.emits_results());
        let streams = outputs.map(|(id, node)| {
            let name = plan.streams[node.stream as usize].name.to_string();
            (id, RecentStream { name, key: key_fields(plan, id), results: VecDeque::new(), bytes: 0 })
        });
        RecentResults { streams: streams.collect(), second: 0, allowance: 0, scratch: Vec::new() }
    }

    /// Appends the last of a chunk's results, evicting the oldest.
    pub fn push(&mut self, encoder: &ResultEncoder, chunk: u64, OutputRows { node, rows }: &OutputRows, now: Moment) {
        let limit = STREAM_BYTES.min(PIPELINE_BYTES / self.streams.len().max(1));
        let Some(stream) = self.streams.get_mut(node) else { return };
        if std::mem::replace(&mut self.second, now.0 / 1000) != self.second {
            self.allowance = MORE_PER_SECOND;
        }
        let count = rows.len().min(MAX_RECENT_RESULTS).min(ALWAYS_KEPT + self.allowance);
        self.allowance -= count.saturating_sub(ALWAYS_KEPT);
        // The results of a chunk may come in several slices.
        let last = stream.results.back().filter(|last| last.row.chunk == chunk);
        let first = last.map_or(0, |last| last.row.row.wrapping_add(1));
        for row in rows.len() - count..rows.len() {
            self.scratch.clear();
            encoder.jsonl(&mut self.scratch, rows, row);
            if self.scratch.len() > LINE_BYTES {
                self.scratch = [&self.scratch[..LINE_BYTES], "…".as_bytes()].concat();
            }
            let row = RowId { chunk, node: *node, row: first.wrapping_add(row as u32) };
            stream.push(RecentResult { row, produced: now, line: self.scratch.as_slice().into() }, limit);
        }
    }

    /// Returns up to `limit` results of each stream. `retention` is the id of the pipeline's retained input.
    pub fn latest(&self, limit: usize, retention: Option<u64>) -> LatestResults {
        let streams = self.streams.values().map(|RecentStream { name, key, results, .. }| {
            let listed = || results.range(results.len().saturating_sub(limit)..);
            StreamResults {
                stream: name.clone(),
                results: listed().map(|of| String::from_utf8_lossy(&of.line).trim_end().into()).collect(),
                references: listed().filter_map(|of| Some(ResultReference(retention?, of.row).to_string())).collect(),
                produced: listed().map(|of| of.produced).collect(),
                key: key.clone(),
            }
        });
        LatestResults { streams: streams.collect() }
    }
}

impl RecentStream {
    fn push(&mut self, result: RecentResult, limit_bytes: usize) {
        self.bytes += result.line.len();
        self.results.push_back(result);
        while self.results.len() > if self.bytes > limit_bytes { ALWAYS_KEPT } else { MAX_RECENT_RESULTS } {
            self.bytes -= self.results.pop_front().map_or(0, |oldest| oldest.line.len());
        }
    }
}

/// Returns those fields of a node's records that are named like the key of the nearest partitioned operator before it.
fn key_fields(plan: &Plan, output: NodeId) -> Vec<String> {
    let node = |id: NodeId| &plan.nodes[id as usize];
    let mut upstream = std::iter::successors(Some(node(output)), |of| of.inputs.first().copied().map(node));
    let names: Option<Vec<_>> = upstream.find_map(|of| match of.op.properties().distribution {
        Distribution::ByKey(PartitionKey::Fields(key)) => Some(key.iter().map(|part| &part.name).collect()),
        Distribution::ByKey(PartitionKey::Sequence(key)) => Some(key.iter().map(|part| &part.name).collect()),
        Distribution::ByKey(PartitionKey::Alarm(alarm)) => Some(alarm.key.iter().map(|part| &part.name).collect()),
        _ => None,
    });
    let columns = &plan.layouts[node(output).layout as usize].columns;
    let shown = names.into_iter().flatten().filter(|name| columns.iter().any(|of| of.name == **name && !of.hidden));
    shown.map(ToString::to_string).collect()
}

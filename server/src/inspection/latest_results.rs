//! Retains the latest results of each stream for inspection.
//!
//! They are stored as text, because rows would keep their whole chunk alive. Invariant: per chunk and stream, at most
//! [`ALWAYS_KEPT`] results are encoded, plus [`MORE_PER_SECOND`] for the whole pipeline.

use super::why::ResultReference;
use rarog_api::types::{MAX_RECENT_RESULTS, Moment, RevisionCount};
use rarog_control::worker::{LatestResults, StreamResults};
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::observe::trace::RowId;
use rarog_dataflow::run::{OutputRows, RunEnvironment};
use rarog_lang::plan::{Distribution, NodeId, PartitionKey, Plan};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// The number of results per stream that are retained whatever their rate and size.
const ALWAYS_KEPT: usize = 10;
const MORE_PER_SECOND: usize = 1000;

/// Maximum bytes retained per result, stream and pipeline.
const LINE_BYTES: usize = 4096;
const STREAM_BYTES: usize = 128 << 10;
const PIPELINE_BYTES: usize = 1 << 20;

/// The number of revisions whose counts are kept.
const REVISIONS: usize = 10;

/// The name of a stream, and the number of its earlier nodes that have results.
type StreamKey = (Arc<str>, usize);

/// They outlast edits and restarts of the pipeline.
#[derive(Default)]
pub struct RecentResults {
    streams: BTreeMap<StreamKey, RecentStream>,
    /// The current Unix second, and the part of [`MORE_PER_SECOND`] that is left in it.
    second: u64,
    allowance: usize,
    scratch: Vec<u8>,
}

/// One placement of a pipeline.
#[derive(Default)]
pub struct ResultProducer {
    /// 0 in a run.
    revision: u64,
    streams: BTreeMap<NodeId, StreamKey>,
    /// Set once the pipeline is open.
    pub env: OnceLock<Arc<RunEnvironment>>,
}

#[derive(Default)]
struct RecentStream {
    /// Its node in the latest program that has it.
    node: NodeId,
    key: Vec<String>,
    results: VecDeque<RecentResult>,
    bytes: usize,
    /// Without the results of the running placement.
    counts: Vec<RevisionCount>,
}

struct RecentResult {
    row: RowId,
    /// The id of the retained input.
    retention: Option<u64>,
    revision: u64,
    produced: Moment,
    line: Box<[u8]>,
}

impl ResultProducer {
    /// Returns the number of results of each stream.
    fn counts(&self) -> BTreeMap<&StreamKey, u64> {
        let counts = self.env.get().map(|env| env.gauges.counts()).unwrap_or_default();
        self.streams.iter().filter_map(|(node, key)| Some((key, counts.get(*node as usize)?.taken))).collect()
    }
}

impl RecentResults {
    /// A stream that an edit has removed is kept until the next edit.
    pub fn begin(&mut self, plan: &Plan, revision: u64, now: Moment) -> ResultProducer {
        let latest = self.streams.values().filter_map(RecentStream::revision).max();
        self.streams.retain(|_, stream| latest == Some(revision) || stream.revision() == latest);
        let mut producer = ResultProducer { revision, ..ResultProducer::default() };
        let mut earlier: BTreeMap<u32, usize> = BTreeMap::new();
        for (id, node) in (0..).zip(&plan.nodes).filter(|(_, node)| node.op.emits_results()) {
            let earlier = earlier.entry(node.stream).and_modify(|count| *count += 1).or_default();
            let key = (plan.streams[node.stream as usize].name.clone(), *earlier);
            let stream = self.streams.entry(key.clone()).or_default();
            (stream.node, stream.key) = (id, key_fields(plan, id));
            if revision > 0 && stream.revision() != Some(revision) {
                stream.counts.push(RevisionCount { revision, since: now, results: 0 });
                stream.counts.drain(..stream.counts.len().saturating_sub(REVISIONS));
            }
            producer.streams.insert(id, key);
        }
        producer
    }

    /// Keeps the counts of a placement that has ended.
    pub fn end(&mut self, producer: &ResultProducer) {
        for (key, count) in producer.counts() {
            if let Some(stream) = self.streams.get_mut(key) {
                add(&mut stream.counts, producer.revision, count);
            }
        }
    }

    /// Appends the last of a chunk's results, evicting the oldest.
    pub fn push(
        &mut self,
        producer: &ResultProducer,
        encoder: &ResultEncoder,
        chunk: u64,
        output: &OutputRows,
        now: Moment,
    ) {
        let OutputRows { node, rows } = output;
        let limit = STREAM_BYTES.min(PIPELINE_BYTES / self.streams.len().max(1));
        let Some(stream) = producer.streams.get(node).and_then(|key| self.streams.get_mut(key)) else { return };
        if std::mem::replace(&mut self.second, now.0 / 1000) != self.second {
            self.allowance = MORE_PER_SECOND;
        }
        let count = rows.len().min(MAX_RECENT_RESULTS).min(ALWAYS_KEPT + self.allowance);
        self.allowance -= count.saturating_sub(ALWAYS_KEPT);
        let retention = producer.env.get().and_then(|env| Some(env.retention.as_ref()?.id));
        // The results of a chunk may come in several slices.
        let last = stream.results.back().filter(|last| (last.retention, last.row.chunk) == (retention, chunk));
        let first = last.map_or(0, |last| last.row.row.wrapping_add(1));
        for row in rows.len() - count..rows.len() {
            self.scratch.clear();
            encoder.jsonl(&mut self.scratch, rows, row);
            if self.scratch.len() > LINE_BYTES {
                self.scratch = [&self.scratch[..LINE_BYTES], "…".as_bytes()].concat();
            }
            let row = RowId { chunk, node: *node, row: first.wrapping_add(row as u32) };
            let line = self.scratch.as_slice().into();
            stream.push(RecentResult { row, retention, revision: producer.revision, produced: now, line }, limit);
        }
    }

    /// Returns up to `limit` results of each stream, those of the running program first.
    pub fn latest(&self, running: &ResultProducer, limit: usize) -> LatestResults {
        let running_counts = running.counts();
        let has_references = running.env.get().is_some_and(|env| env.retention.is_some());
        let mut streams = Vec::from_iter(&self.streams);
        streams.sort_by_key(|(_, stream)| (Reverse(stream.revision()), stream.node));
        let listing = |(key, stream): (&StreamKey, &RecentStream)| {
            let listed = || stream.results.range(stream.results.len().saturating_sub(limit)..);
            let reference = |of: &RecentResult| ResultReference(of.retention.unwrap_or(0), of.row).to_string();
            let mut counts = stream.counts.clone();
            add(&mut counts, running.revision, running_counts.get(key).copied().unwrap_or(0));
            StreamResults {
                stream: key.0.to_string(),
                results: listed().map(|of| String::from_utf8_lossy(&of.line).trim_end().into()).collect(),
                references: if has_references { listed().map(reference).collect() } else { Vec::new() },
                produced: listed().map(|of| of.produced).collect(),
                key: stream.key.clone(),
                revisions: listed().map(|of| of.revision).filter(|revision| *revision > 0).collect(),
                counts,
            }
        };
        LatestResults { streams: streams.into_iter().map(listing).collect() }
    }
}

fn add(counts: &mut [RevisionCount], revision: u64, results: u64) {
    if let Some(count) = counts.iter_mut().find(|count| count.revision == revision) {
        count.results += results;
    }
}

impl RecentStream {
    /// Returns the latest revision that has the stream.
    fn revision(&self) -> Option<u64> {
        self.counts.last().map(|count| count.revision)
    }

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

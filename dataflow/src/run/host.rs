//! What the application that embeds a run receives from it.

use crate::batch::{Chunk, Rows};
use crate::decode::{DeadRecord, RecordRemark};
use crate::order::slice::SliceDemand;
use crate::state::snapshot::OperatorStates;
use crate::table::enrichment::EnrichRequest;
use rarog_plan::plan::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Rows that reached an output, for one chunk.
#[derive(Clone, Debug)]
pub struct OutputRows {
    /// The `Emit`, `Send` or `Alert` node.
    pub node: NodeId,
    /// The rows, in the layout of that node.
    pub rows: Rows,
}

/// A chunk whose results have all reached the collector, or a [slice](Chunk::cut) of them.
pub struct CompletedChunk {
    pub chunk: Arc<Chunk>,
    /// One entry per output node that produced rows, in plan order.
    pub outputs: Vec<OutputRows>,
    /// The states of all stateful operators, if the chunk has a barrier.
    pub states: Option<OperatorStates>,
    /// How long the operators took to serialize their states.
    pub pause: SnapshotPause,
}

impl CompletedChunk {
    /// Adds the outputs that another process or a rule set has computed.
    pub fn add_outputs(&mut self, outputs: Vec<OutputRows>) {
        if outputs.is_empty() {
            return;
        }
        let mut parts: BTreeMap<NodeId, Vec<Rows>> = BTreeMap::new();
        for OutputRows { node, rows } in self.outputs.drain(..).chain(outputs) {
            parts.entry(node).or_default().push(rows);
        }
        let merged = |(node, parts)| Some(OutputRows { node, rows: Rows::in_order(parts)? });
        self.outputs = parts.into_iter().filter_map(merged).collect();
    }
}

/// Callbacks that the embedding application provides to the engine.
pub trait Host: Send + Sync {
    /// Receives a fully processed chunk. Called in chunk order, from one thread. With several processes, each gets every
    /// chunk, with its own part of the outputs and states.
    fn completed(&self, completed: CompletedChunk);
    /// Returns whether `completed` may get the next slice of a chunk with many results.
    fn slice_demand(&self, _chunk: &Chunk) -> SliceDemand {
        SliceDemand::Whole
    }
    /// Receives a rejected record. Called from any thread, before `completed` for its chunk.
    fn dead(&self, record: DeadRecord);
    /// Receives a warning about a record. Called from any thread, before `completed` for its chunk.
    fn remark(&self, remark: RecordRemark) {
        self.log("warn", remark.text);
    }
    /// Receives a line from `print`, for stderr.
    fn print(&self, line: String);
    /// Receives a warning or a note of the engine.
    fn log(&self, level: &str, line: String);
    /// Receives an entry from the program's `log`.
    fn program_log(&self, level: &str, line: String) {
        self.log(level, line);
    }
    /// Starts the request of an `.enrich`. Called in chunk order, and must not block.
    fn enrich(&self, request: EnrichRequest) {
        request.fail("lookups are not available in this run");
    }
}

/// How long a pipeline was paused while its operators serialized their states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPause {
    /// The pause of the slowest peer.
    pub lasted: Duration,
    /// Whether the snapshot covered most of the state. If so, a snapshot after more records takes hardly longer.
    pub was_of_most: bool,
}

impl SnapshotPause {
    /// Combines the pauses of two processes.
    pub fn with(self, other: SnapshotPause) -> SnapshotPause {
        if other.lasted > self.lasted { other } else { self }
    }
}

//! Puts a checkpoint together from what is known of its chunk.

use crate::checkpoint::format::{self, Checkpoint};
use crate::checkpoint::manifest::{FORMAT, InputPosition, Manifest};
use crate::checkpoint::output::StandardOutput;
use crate::checkpoint::resume::StatefulProgram;
use crate::checkpoint::resume_point::seen_bytes;
use crate::checkpoint::{CompletedState, wall_clock};
use rarog_dataflow::snapshot::{OperatorState, hash_check};
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// A checkpoint to be stored.
pub struct CheckpointJob {
    /// The chunk that it stands behind.
    pub chunk: u64,
    /// Where the input stands there.
    pub input: InputPosition,
    /// All else.
    pub completed: CompletedState,
    /// When it was due.
    pub began: Instant,
}

pub struct CheckpointWriter {
    /// Its operators.
    pub program: StatefulProgram,
    /// Its name.
    pub pipeline: String,
    /// See [`Manifest::incarnation`].
    pub incarnation: u64,
    /// Standard output, if its length is in checkpoints.
    pub output: Option<Arc<StandardOutput>>,
    /// End the process after the first one.
    pub cut: bool,
}

impl CheckpointJob {
    /// Have all inputs ended?
    pub fn is_end(&self) -> bool {
        match &self.input {
            InputPosition::File(at) => at.ended,
            InputPosition::Live(at) => at.ended,
        }
    }
}

impl CheckpointWriter {
    pub fn checkpoint(&self, job: CheckpointJob) -> io::Result<Checkpoint> {
        let CompletedState { states: of_nodes, outputs, seen, sinks, .. } = job.completed;
        let mut states: Vec<OperatorState> = Vec::new();
        let operators = of_nodes.into_iter().filter_map(|(node, state)| {
            let mut operator = self.program.operators.get(&node)?.clone();
            (operator.version, operator.parts) = (state.version, format::parts(&state));
            states.push(state);
            Some(operator)
        });
        let operators = operators.collect();
        let input = match job.input {
            InputPosition::File(at) => InputPosition::File(at.sealed()?),
            live @ InputPosition::Live(_) => live,
        };
        let attachments: Vec<Vec<u8>> = seen.iter().map(seen_bytes).collect();
        let manifest = Manifest {
            format: FORMAT,
            build: env!("CARGO_PKG_VERSION").into(),
            pipeline: self.pipeline.clone(),
            incarnation: self.incarnation,
            chunk: job.chunk,
            written: wall_clock(),
            key_hash: hash_check(),
            program: self.program.id,
            input,
            outputs,
            operators,
            attachments: attachments.iter().map(|bytes| format::attachment(bytes)).collect(),
            sinks: Vec::new(),
        };
        let mut checkpoint = Checkpoint { manifest, states, attachments };
        checkpoint.add_outputs(sinks);
        Ok(checkpoint)
    }
}

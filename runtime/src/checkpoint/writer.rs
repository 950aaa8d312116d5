//! Syncs the outputs that a checkpoint covers, then assembles and serializes it. This blocks, so it runs on a thread of the
//! storage and never on a dataflow thread.

use crate::checkpoint::CompletedState;
use crate::checkpoint::error::{OutputLoss, StorageError};
use crate::checkpoint::format::{self, Checkpoint};
use crate::checkpoint::machine::{CheckpointEncoding, CheckpointInput, CheckpointJob, EncodedCheckpoint};
use crate::checkpoint::manifest::{FORMAT, InputPosition, Manifest};
use crate::checkpoint::output::StandardOutput;
use crate::checkpoint::resume::StatefulProgram;
use crate::checkpoint::resume_point::seen_bytes;
use crate::support::clock::Clock;
use rarog_dataflow::state::snapshot::{OperatorState, hash_check};
use std::fs::File;
use std::io;
use std::sync::Arc;

pub struct CheckpointWriter {
    pub program: StatefulProgram,
    pub pipeline: String,
    /// See [`Manifest::incarnation`].
    pub incarnation: u64,
    /// Standard output, if checkpoints cover it.
    pub output: Option<Arc<StandardOutput>>,
    /// See [`CheckpointSettings::cut`](super::CheckpointSettings::cut).
    pub cut: bool,
    pub clock: Clock,
}

impl CheckpointWriter {
    /// Executes a job and returns its result as an input for the state machine.
    pub fn encode(&self, job: CheckpointJob) -> CheckpointInput {
        let CheckpointJob { chunk, input, state, encoding, mut chain } = job;
        if let Err(loss) = self.sync(&state) {
            return CheckpointInput::OutputLost { chunk, loss };
        }
        let failed_part = state.parts.clone().and_then(Result::err);
        let encode = |checkpoint: Checkpoint| match encoding {
            CheckpointEncoding::Copy => EncodedCheckpoint::Copy(checkpoint.into_content()),
            CheckpointEncoding::Incremental => {
                let is_partial = checkpoint.states.iter().any(|state| state.is_partial);
                let content = chain.extend(checkpoint);
                if is_partial { EncodedCheckpoint::Partial } else { EncodedCheckpoint::Content(content) }
            }
        };
        let result = self.assemble(chunk, input, state).map(encode).map_err(StorageError::Io);
        if result.is_err() && encoding == CheckpointEncoding::Incremental {
            chain.skip(chunk);
        }
        // The chain has been extended nonetheless, because the next link builds on this one.
        let result = failed_part.map_or(result, |reason| Err(StorageError::Unavailable(reason)));
        CheckpointInput::Encoded { chunk, chain, result }
    }

    fn sync(&self, state: &CompletedState) -> Result<(), OutputLoss> {
        state.dead_letters.sync()?;
        state.files.iter().try_for_each(File::sync_data).map_err(OutputLoss::File)?;
        state.syncs.iter().try_for_each(|sync| sync()).map_err(OutputLoss::File)?;
        self.output.as_ref().map_or(Ok(()), |output| output.sync())
    }

    pub fn assemble(&self, chunk: u64, input: InputPosition, state: CompletedState) -> io::Result<Checkpoint> {
        let CompletedState { states: of_nodes, outputs, seen, sinks, parts, .. } = state;
        let mut states: Vec<OperatorState> = Vec::new();
        let operators = of_nodes.into_iter().filter_map(|(node, state)| {
            let mut operator = self.program.operators.get(&node)?.clone();
            (operator.version, operator.parts) = (state.version, format::parts(&state));
            states.push(state);
            Some(operator)
        });
        let operators = operators.collect();
        let input = match input {
            InputPosition::File(at) => InputPosition::File(at.sealed()?),
            live @ InputPosition::Live(_) => live,
        };
        let attachments: Vec<Vec<u8>> = seen.iter().map(seen_bytes).collect();
        let manifest = Manifest {
            format: FORMAT,
            build: env!("CARGO_PKG_VERSION").into(),
            pipeline: self.pipeline.clone(),
            incarnation: self.incarnation,
            chunk,
            written: self.clock.wall(),
            key_hash: hash_check(),
            program: self.program.id,
            input,
            outputs,
            operators,
            attachments: attachments.iter().map(|bytes| format::attachment(bytes)).collect(),
            runs: None,
            sinks: Vec::new(),
            layout: None,
            parts: parts.and_then(Result::ok),
        };
        let mut checkpoint = Checkpoint { manifest, states, attachments };
        checkpoint.add_outputs(sinks);
        Ok(checkpoint)
    }
}

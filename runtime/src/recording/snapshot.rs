//! The state at the start of a recording. It is a checkpoint, so an edited program inherits it as in a deployment.

use super::format::STATE;
use crate::checkpoint::{Checkpoint, CheckpointWriter, CompletedState, InputPosition, LivePosition, StatefulProgram};
use data_encoding::BASE64;
use rarog_dataflow::codec::CodecState;
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_plan::plan::{Op, Plan};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of checkpoint bytes per line.
const LINE_BYTES: usize = 3072;
/// The limit on chunk numbers that fit in [`Chunk::order`](rarog_dataflow::batch::Chunk::order).
const MAX_CHUNK: u64 = 1 << 48;

#[derive(Default)]
pub struct RecordedSnapshot {
    /// The number of the next chunk. States refer to earlier ones.
    pub chunk: u64,
    pub states: OperatorStates,
    pub codecs: CodecState,
}

impl RecordedSnapshot {
    pub fn into_lines(self, plan: &Arc<Plan>) -> Vec<String> {
        if self.states.is_empty() && self.codecs.is_empty() {
            return Vec::new();
        }
        let program = StatefulProgram::of(plan);
        let writer = CheckpointWriter {
            program,
            pipeline: String::new(),
            incarnation: 0,
            output: None,
            cut: false,
            clock: Default::default(),
        };
        let input = InputPosition::Live(LivePosition { codecs: self.codecs, ..LivePosition::default() });
        let state = CompletedState { states: self.states, ..CompletedState::default() };
        let checkpoint = writer.assemble(self.chunk.saturating_sub(1), input, state).expect("it reads no file");
        checkpoint.bytes().chunks(LINE_BYTES).map(|bytes| format!("{STATE}{}", BASE64.encode(bytes))).collect()
    }

    /// Returns the snapshot for `plan`, and the operators that have no state in it.
    pub fn parse(
        base64: &str,
        plan: &Arc<Plan>,
    ) -> Result<(RecordedSnapshot, Vec<String>), Box<dyn std::error::Error>> {
        if base64.is_empty() {
            return Ok(Default::default());
        }
        let checkpoint = Checkpoint::read_plain(&BASE64.decode(base64.as_bytes())?)?;
        let (InputPosition::Live(position), last @ ..MAX_CHUNK) =
            (&checkpoint.manifest.input, checkpoint.manifest.chunk)
        else {
            return Err("it is not from a live run".into());
        };
        let codecs = position.codecs.clone();
        let program = StatefulProgram::of(plan);
        let new = program.fit(&checkpoint.manifest.operators).new;
        let (states, _) = checkpoint.into_states(&program)?;
        Ok((RecordedSnapshot { chunk: last + 1, states, codecs }, new))
    }
}

/// Returns the streams whose results depend on state other than the recorded rows of tables.
pub fn dependent_streams(plan: &Plan) -> Vec<&str> {
    let mut depends = Vec::with_capacity(plan.nodes.len());
    let mut streams = BTreeSet::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let has_state = match &node.op {
            Op::Input(_) => plan.stateful_format().is_some(),
            Op::Table(_) => plan.input_of_table(id).is_none(),
            op => op.has_state(),
        };
        depends.push(has_state || node.inputs.iter().any(|input| depends[*input as usize]));
        if depends[id as usize] && node.op.emits_results() {
            streams.insert(node.stream as usize);
        }
    }
    streams.into_iter().map(|stream| &*plan.streams[stream].name).collect()
}

//! A checkpoint in the form that the engine, the sources and the sinks resume from.

use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::manifest::{InputPosition, Manifest, OutputPosition};
use crate::checkpoint::parts::InheritedParts;
use crate::checkpoint::resume::StatefulProgram;
use crate::checkpoint::{SeenMessages, SinkOutputs};
use crate::support::clock::{Clock, format_age};
use crate::support::reporter::Reporter;
use rarog_dataflow::rt::StartPoint;
use rarog_plan::edit::OperatorOutcome;
use std::sync::Arc;

pub struct ResumePoint {
    /// The engine's start point.
    pub start: StartPoint,
    pub input: InputPosition,
    /// The lengths of the output files.
    pub outputs: Vec<OutputPosition>,
    /// For each client of [`LivePosition::clients`](super::LivePosition::clients), the messages that it had received.
    pub seen: Vec<SeenMessages>,
    /// The outputs that sinks have yet to deliver.
    pub sinks: Vec<SinkOutputs>,
    /// A summary of kept, new and dropped states, if the program has changed.
    pub changes: Option<String>,
    pub operators: OperatorOutcome,
    /// Set if a newer checkpoint was damaged.
    pub fallback: Option<String>,
    /// When the checkpoint was written, in ns since the Unix epoch.
    pub written: i64,
    /// The keys that `start` lacks.
    pub parts: Option<InheritedParts>,
}

/// Resumes from a checkpoint and reports what happens to its states.
pub fn resume(
    program: &StatefulProgram,
    mut checkpoint: Checkpoint,
    pipeline: &str,
    reporter: &Reporter,
) -> Result<ResumePoint, CheckpointError> {
    let sinks = checkpoint.take_outputs().map_err(|error| CheckpointError::concerning(pipeline, error))?;
    let manifest = checkpoint.manifest.clone();
    let age = format_age(Clock::System.wall(), manifest.written);
    let place = match &manifest.input {
        InputPosition::File(at) => match at.sorted {
            Some(part) => format!("{}, sorted from byte {}, after {} records", at.path, at.offset, part.taken),
            None => format!("{} from byte {}", at.path, at.offset),
        },
        InputPosition::Live(_) => "after the messages that it covers".into(),
    };
    let seen = checkpoint.attachments.iter().cloned().map(SeenMessages::from_bytes).collect();
    reporter.report(&format!("{pipeline}: resuming from checkpoint {}, {age} old: {place}", manifest.chunk));
    let parts = InheritedParts::of(&checkpoint, program);
    let (states, account) =
        checkpoint.into_states(program).map_err(|error| CheckpointError::concerning(pipeline, error))?;
    for line in &account.lines {
        reporter.report(&format!("{pipeline}:   {line}"));
    }
    let start = StartPoint { chunk: next_chunk(&manifest)?, states: Arc::new(states), ..StartPoint::default() };
    let operators = program.outcome(&manifest.operators);
    let Manifest { input, outputs, written, .. } = manifest;
    Ok(ResumePoint {
        start,
        input,
        outputs,
        seen,
        sinks,
        changes: account.brief,
        operators,
        fallback: None,
        written,
        parts,
    })
}

/// Returns the first chunk of the resumed run.
fn next_chunk(manifest: &Manifest) -> Result<u64, CheckpointError> {
    // At one chunk per nanosecond, reaching `i64::MAX` takes 292 years.
    let is_reached = i64::try_from(manifest.chunk).is_ok();
    let wrong = || CheckpointError::ChunkOutOfRange { pipeline: manifest.pipeline.clone(), chunk: manifest.chunk };
    is_reached.then(|| manifest.chunk + 1).ok_or_else(wrong)
}

/// Serializes a source's deduplication state as an attachment.
pub fn seen_bytes(seen: &SeenMessages) -> Vec<u8> {
    seen.as_bytes().to_vec()
}

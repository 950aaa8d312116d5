//! The point that a run goes on from: a checkpoint as the engine and the ends of a pipeline take it over.

use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::manifest::{InputPosition, Manifest, OutputPosition};
use crate::checkpoint::resume::StatefulProgram;
use crate::checkpoint::{SeenMessages, SinkOutputs, wall_clock};
use crate::reporter::Reporter;
use rarog_dataflow::rt::StartPoint;
use std::sync::Arc;
use std::time::Duration;

/// What a run goes on from.
pub struct ResumePoint {
    /// For the engine.
    pub start: StartPoint,
    /// Where the input stands.
    pub input: InputPosition,
    /// How long outputs are that are files.
    pub outputs: Vec<OutputPosition>,
    /// For each client of [`LivePosition::clients`] what it had taken in.
    pub seen: Vec<SeenMessages>,
    /// What its sinks are to deliver.
    pub sinks: Vec<SinkOutputs>,
    /// What became of the states, if the program has changed since.
    pub changes: Option<String>,
}

impl ResumePoint {
    /// How long the output of this path is; empty: standard output.
    pub fn output(&self, path: &str) -> Option<&OutputPosition> {
        self.outputs.iter().find(|output| output.path == path)
    }
}

/// Takes over a checkpoint, and says what becomes of it.
pub fn resume(
    program: &StatefulProgram,
    mut checkpoint: Checkpoint,
    pipeline: &str,
    reporter: &Reporter,
) -> Result<ResumePoint, String> {
    let sinks = checkpoint.take_outputs().map_err(|reason| format!("{pipeline}: {reason}"))?;
    let manifest = checkpoint.manifest.clone();
    let age = Duration::from_nanos(wall_clock().saturating_sub(manifest.written).max(0).unsigned_abs());
    let place = match &manifest.input {
        InputPosition::File(at) => format!("{} from byte {}", at.path, at.offset),
        InputPosition::Live(_) => "behind the messages that it covers".into(),
    };
    let seen = checkpoint.attachments.iter().cloned().map(SeenMessages::from_bytes).collect();
    reporter.report(&format!("{pipeline}: goes on from checkpoint {}, {} old: {place}", manifest.chunk, shown(age)));
    let (states, account) = program.take_over(checkpoint).map_err(|reason| format!("{pipeline}: {reason}"))?;
    account.lines.iter().for_each(|line| reporter.report(&format!("{pipeline}:   {line}")));
    let start = StartPoint { chunk: next_chunk(&manifest)?, states: Arc::new(states), ..StartPoint::default() };
    Ok(ResumePoint { start, input: manifest.input, outputs: manifest.outputs, seen, sinks, changes: account.brief })
}

/// The chunk that a run goes on with.
fn next_chunk(manifest: &Manifest) -> Result<u64, String> {
    // A run that cuts a chunk every nanosecond is there after 292 years.
    let is_reached = i64::try_from(manifest.chunk).is_ok();
    let wrong =
        || format!("the checkpoint of {} says chunk {}, which no run reaches", manifest.pipeline, manifest.chunk);
    is_reached.then(|| manifest.chunk + 1).ok_or_else(wrong)
}

/// Messages as an attachment.
pub fn seen_bytes(seen: &SeenMessages) -> Vec<u8> {
    seen.as_bytes().to_vec()
}

/// `850 ms`, `12 s`, `3 h`.
fn shown(age: Duration) -> String {
    match age.as_secs() {
        0 => format!("{} ms", age.as_millis()),
        s if s < 600 => format!("{s} s"),
        s if s < 36_000 => format!("{} min", s / 60),
        s => format!("{} h", s / 3600),
    }
}

//! Replays files with a trace.

use super::question::Question;
use super::replay::TracedReplay;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::rt::StartPoint;
use rarog_lang::plan::Plan;
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::output::results::ResultFormat;
use rarog_runtime::run::replay::{FileInputs, OpenInputs, Replay, ReplayStart};
use rarog_runtime::run::report::RunContext;
use rarog_runtime::support::error::PipelineError;
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::secrets::Secrets;
use std::sync::Arc;

/// The memory limit of the trace, where one user waits for the answer.
pub const TRACE_BYTES: usize = 2 << 30;

pub struct FileReplay {
    pub inputs: FileInputs,
    pub trace_bytes: usize,
    pub reporter: Reporter,
}

impl FileReplay {
    pub fn open(&self, mut plan: Plan, question: Option<Question>) -> Result<(TracedReplay, ReplayedFiles), String> {
        // The events are shown with all their fields.
        for input in &mut plan.inputs {
            input.whole |= question.is_some();
        }
        let OpenInputs { plan, replay, env, clock_mode, start, enrichment } =
            open_inputs(&plan, &self.inputs, &self.reporter).map_err(|error| error.to_string())?;
        let enricher = Box::new(move |request| enrichment.answer(request));
        let traced = TracedReplay::new(plan, env, question, self.trace_bytes, enricher);
        Ok((traced, ReplayedFiles { replay, clock_mode, start }))
    }
}

pub struct ReplayedFiles {
    replay: Arc<Replay>,
    clock_mode: ClockMode,
    start: StartPoint,
}

impl ReplayedFiles {
    pub fn run(self, traced: &Arc<TracedReplay>) -> Result<(), String> {
        traced.run(self.replay.clone(), self.clock_mode, self.start, None)?;
        self.replay.failure().map_or(Ok(()), Err)
    }
}

/// Opens the files for a run that writes nothing.
pub(crate) fn open_inputs(plan: &Plan, inputs: &FileInputs, reporter: &Reporter) -> Result<OpenInputs, PipelineError> {
    let from = ReplayStart { reporter: Some(reporter.clone()), ..ReplayStart::default() };
    inputs.open(plan, &silent_context(reporter), StartPoint::default(), from)
}

/// Returns the context of a run that writes nothing.
pub(crate) fn silent_context(reporter: &Reporter) -> RunContext {
    let reporter = reporter.clone();
    let secrets = Secrets::of_run();
    RunContext { output: ResultFormat::None, dead: DeadFile::default(), reporter, stop: Arc::default(), secrets }
}

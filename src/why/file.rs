//! Replays files with a trace.

use super::question::Question;
use super::replay::TracedReplay;
use crate::args::FileInputArgs;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::StartPoint;
use rarog_dataflow::text::TextFormat;
use rarog_lang::plan::Plan;
use rarog_runtime::dead_letters::DeadFile;
use rarog_runtime::replay::side_inputs::SideInputs;
use rarog_runtime::replay::{MergedInputs, Replay, ReplayStart};
use rarog_runtime::reporter::Reporter;
use rarog_runtime::results::ResultFormat;
use rarog_runtime::run_report::RunContext;
use rarog_runtime::secrets::Secrets;
use std::path::Path;
use std::sync::Arc;

pub struct FileReplay<'r> {
    pub input: &'r FileInputArgs,
    /// The directory of the program. With `None`, its connectors are not opened, not even for tables and `.enrich`.
    pub program_folder: Option<&'r Path>,
    pub trace_bytes: usize,
    pub reporter: Reporter,
}

impl FileReplay<'_> {
    pub fn open(&self, mut plan: Plan, question: Option<Question>) -> Result<(TracedReplay, ReplayedFiles), String> {
        let input = self.input;
        input.apply_to(&mut plan)?;
        input.check_tables([&plan])?;
        // The events are shown with all their fields.
        plan.inputs.iter_mut().for_each(|input| input.whole |= question.is_some());
        let (reporter, stop, secrets) = (self.reporter.clone(), Arc::default(), Secrets::of_run());
        let context = RunContext { output: ResultFormat::None, dead: DeadFile::None, reporter, stop, secrets };
        let (plan, start) = (Arc::new(plan), StartPoint::default());
        let side_inputs = SideInputs {
            plan: &plan,
            recording: input
                .input
                .iter()
                .map(|of| &**of)
                .find(|of| input.format(of) == Some(TextFormat::Evt) && of.is_file()),
            given: &input.tables,
            program_folder: self.program_folder,
            start: &start,
            context: &context,
        };
        let (tables, enrichment) = side_inputs.open().map_err(|error| error.to_string())?;
        let traced = TracedReplay::new(
            plan.clone(),
            question,
            self.trace_bytes,
            Box::new(move |request| enrichment.answer(request)),
        );
        let (reporter, pace, keeps_time) =
            (Some(self.reporter.clone()), traced.counters.pace.clone(), input.keeps_time());
        let from = ReplayStart { tables, reporter, pace, keeps_time, ..ReplayStart::default() };
        let replay = match &input.input[..] {
            [file] if !input.sort => Replay::open(file, input.format(file), plan, None, from),
            files => {
                let files = files.iter().map(|file| (file.clone(), input.format(file))).collect();
                Replay::merged(&MergedInputs { files, sorts: input.sort, checksum: None }, &plan, None, from)
            }
        };
        Ok((traced, ReplayedFiles(Arc::new(replay.map_err(|error| error.to_string())?))))
    }
}

pub struct ReplayedFiles(Arc<Replay>);

impl ReplayedFiles {
    pub fn run(self, traced: &Arc<TracedReplay>) -> Result<(), String> {
        traced.run(self.0.clone(), (ClockMode { sources: 1, replay: true }, StartPoint::default()), None)?;
        self.0.failure().map_or(Ok(()), Err)
    }
}

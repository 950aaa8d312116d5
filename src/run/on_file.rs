//! A run on a file or standard input, which replaces every `.from` and the timers' clock.
//!
//! Programs read the file independently and concurrently. The end of the file ends event time, unless it is a
//! recording.

use super::memory::guard_memory;
use super::progress_bar::{InputBar, InputProgress, MovingBar};
use crate::args::{OutputFormat, RunArgs};
use crate::failure::Failure;
use crate::{files, signals};
use rarog_dataflow::rt::PipelineJob;
use rarog_engine::why::steps::StepWatch;
use rarog_runtime::checkpoint::{CheckpointSettings, Checkpoints};
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::pipeline::on_files::FilePipeline;
use rarog_runtime::pipeline::resume::{self, LiveStart, ResumeError, RunInput};
use rarog_runtime::recording::is_recording;
use rarog_runtime::run::replay::{FileInputs, ReplayStart};
use rarog_runtime::run::report::RunContext;
use rarog_runtime::run::threads::{self, OpenedPipeline, ThreadPool, grace};
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::secrets::Secrets;
use rarog_server::run::{GuardedPipeline, NamedPlan};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// One program of the run.
struct FileRun {
    name: String,
    pipeline: FilePipeline,
    steps: Arc<StepWatch>,
}

/// The default checkpoint interval.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the programs to the end of the input.
pub fn run(args: &RunArgs, pipelines: Vec<NamedPlan>) -> Result<(), Failure> {
    let output = args.output.unwrap_or(OutputFormat::Jsonl);
    let bar = InputBar::new(output != OutputFormat::None);
    let reporter = bar.reporter();
    if args.forget && args.checkpoint_dir.is_none() {
        return Err(Failure::usage(
            "--forget with --input deletes checkpoints; specify their location with --checkpoint-dir",
        ));
    }
    if args.checkpoint_interval.is_some() && args.checkpoint_dir.is_none() {
        return Err(Failure::usage("--checkpoint-interval with --input needs --checkpoint-dir"));
    }
    args.files.check_names(&Vec::from_iter(pipelines.iter().map(|of| &*of.plan))).map_err(Failure::usage)?;
    let inputs = file_inputs(args)?;
    let several = pipelines.len() > 1;
    let defaults = |dir| CheckpointSettings { interval: CHECKPOINT_INTERVAL, ..CheckpointSettings::in_dir(dir) };
    let settings = args.checkpoint_dir.as_ref().map(|dir| args.checkpoints(defaults(dir)));
    // All checkpoints are opened before anything is written.
    let mut begun = Vec::new();
    for pipeline in pipelines {
        let NamedPlan { name, plan, .. } = &pipeline;
        match resume::begin(settings.as_ref(), name, RunInput::Files(plan, &inputs.events), several, &reporter) {
            Ok(start) => begun.push((pipeline, start)),
            Err(ResumeError::InputsEnded) => {
                reporter.report(&format!(
                    "{name}: the input was already read to the end; use --forget to start over, and --end keep if it will grow"
                ));
            }
            Err(error) => return Err(Failure::usage(error.to_string())),
        }
    }
    let output = output.of_results(begun.iter().map(|(pipeline, _)| &*pipeline.plan));
    let dead = open_dead(args, &begun, &reporter)?;
    let context = RunContext { output, dead, reporter, stop: Arc::default(), secrets: Secrets::of_run() };
    let checkpoints: Vec<Arc<Checkpoints>> = begun.iter().filter_map(|(_, start)| start.checkpoints.clone()).collect();
    let (runs, jobs) = open(args, inputs, begun, several, &context)?;
    signals::stop_on_signal(&context.stop, &context.reporter)?;
    let guarded = |job: &PipelineJob| GuardedPipeline { plan: job.plan.clone(), env: job.env.clone() };
    let _guard = guard_memory(args.memory(), jobs.iter().map(guarded).collect(), &context.reporter);
    let began = Instant::now();
    let following = follow(&bar, runs.clone());
    let ended = start_and_wait(args, &runs, jobs, &context);
    let stored = checkpoints.iter().try_for_each(|checkpoints| checkpoints.finish(None)).map_err(Failure::from);
    drop(following);
    let elapsed = began.elapsed();
    let written = context.dead.flush().map_err(Failure::usage);
    for run in &runs {
        if let Some(failure) = run.pipeline.replay.failure().or_else(|| run.pipeline.report.failure()) {
            let is_usable = run.pipeline.replay.is_out_of_order();
            return Err(if is_usable { Failure::failed(failure) } else { Failure::usage(failure) });
        }
    }
    ended.and(written).and(stored)?;
    if context.stop.reader_is_gone() {
        return Ok(());
    }
    for run in &runs {
        run.pipeline.report.summary(&run.pipeline.env, elapsed);
        run.steps.report(&context.reporter, (runs.len() > 1).then_some(&run.name));
    }
    suggest_sort(args, &runs, &context.reporter);
    // Skip resumed runs, which may have had usable records before their checkpoint.
    let mut whole = runs.iter().filter(|run| !run.pipeline.is_resumed && !args.accept_unusable);
    let unusable = whole.find_map(|run| run.pipeline.report.unusable_input(&run.pipeline.env));
    unusable.map_or(Ok(()), |message| Err(Failure::failed(message)))
}

fn suggest_sort(args: &RunArgs, runs: &[Arc<FileRun>], reporter: &Reporter) {
    let has_late = runs.iter().any(|run| run.pipeline.env.counters.late.load(Ordering::Relaxed) > 0);
    if has_late && !args.files.sort && !args.files.paths().any(|path| path.is_file() && is_recording(path)) {
        reporter.report("  each stream counts its late records; if the input is out of order, --sort sorts it first");
    }
}

fn file_inputs(args: &RunArgs) -> Result<FileInputs, Failure> {
    let has_checkpoints = args.checkpoint_dir.is_some();
    if has_checkpoints && args.files.paths().any(files::is_stdin) {
        let message =
            "standard input cannot be reread, so a run cannot resume from it; use a file, or remove --checkpoint-dir";
        return Err(Failure::usage(message));
    }
    let spill = Some(args.memory().spill_pool(args.checkpoint_dir.as_deref()));
    let mut inputs =
        FileInputs { batch_rows: args.batch_rows, spill, ..args.files.file_inputs().map_err(Failure::usage)? };
    if has_checkpoints && inputs.events.single().is_none() {
        inputs.events.checksum = Some(inputs.events.compute_checksum().map_err(Failure::usage)?);
    }
    Ok(inputs)
}

/// Opens the dead-letter file, truncating it to the checkpoint if only one program writes to it.
fn open_dead(args: &RunArgs, begun: &[(NamedPlan, LiveStart)], reporter: &Reporter) -> Result<DeadFile, Failure> {
    let path = args.dead_letters.as_deref();
    // Keep the existing contents if any program resumes, or if all have already finished.
    if !begun.is_empty() && begun.iter().all(|(_, start)| start.checkpointed_at.is_none()) {
        return DeadFile::create(path).map_err(Failure::usage);
    }
    let dead = DeadFile::append(path).map_err(Failure::usage)?;
    if let (Some(path), [(_, start)]) = (path, begun)
        && let Some(Err(note)) = start.output_length(path).map(|to| dead.truncate_to(to))
    {
        reporter.report(&note.to_string());
    }
    Ok(dead)
}

fn open(
    args: &RunArgs,
    mut inputs: FileInputs,
    begun: Vec<(NamedPlan, LiveStart)>,
    several: bool,
    context: &RunContext,
) -> Result<(Vec<Arc<FileRun>>, Vec<PipelineJob>), Failure> {
    if several && args.files.paths().any(files::is_stdin) {
        return Err(Failure::usage("several programs cannot share standard input; put the events into a file"));
    }
    // Report the detected file format only once.
    let mut reporter = Some(context.reporter.clone());
    let open = |(NamedPlan { name, plan, .. }, start)| {
        let mut programs = args.file.iter().chain(&args.programs);
        let program = programs.find(|path| path.file_stem().is_some_and(|stem| *stem == *name));
        inputs.program_folder = Some(program.and_then(|path| path.parent()).unwrap_or(Path::new("")).into());
        let shown_to = args.show_events.then(|| context.reporter.clone());
        let from = ReplayStart { reporter: reporter.take(), shown_to, ..ReplayStart::default() };
        let (pipeline, job) = FilePipeline::open(&plan, several.then(|| name.clone()), &inputs, start, from, context)?;
        let steps = StepWatch::start(&plan, &job.env, args.steps);
        Ok((Arc::new(FileRun { name, pipeline, steps }), job))
    };
    begun.into_iter().map(open).collect()
}

/// Starts all pipelines, then waits for them.
fn start_and_wait(
    args: &RunArgs,
    runs: &[Arc<FileRun>],
    jobs: Vec<PipelineJob>,
    context: &RunContext,
) -> Result<(), Failure> {
    let pool = ThreadPool::new();
    let threads = args.threads;
    let start = |(run, job): (&Arc<FileRun>, PipelineJob)| {
        let opened = OpenedPipeline { job, stop: context.stop.clone() };
        let started = match usize::from(args.processes) {
            1 => pool.start(opened, threads),
            count => threads::PipelineRun::spawn(opened, move |job, end| {
                rarog_dataflow::rt::run_on_loopback(job, count, threads.into(), end)
            }),
        };
        started.map_err(|error| Failure::failed(format!("{}: {error}", run.name)))
    };
    let started = runs.iter().zip(jobs).map(start).collect::<Result<Vec<_>, _>>()?;
    grace::limit_stopping(&context.stop, started.iter().map(|run| run.end().clone()).collect(), || {});
    let wait = |(run, started): (&Arc<FileRun>, &threads::PipelineRun)| {
        grace::ended(&run.name, started.wait(), &context.stop, &context.reporter).map_err(Failure::from)
    };
    let ended: Vec<Result<(), Failure>> = runs.iter().zip(&started).map(wait).collect();
    ended.into_iter().collect()
}

fn follow(bar: &InputBar, runs: Vec<Arc<FileRun>>) -> Option<MovingBar> {
    bar.follow(move || {
        let mut progress = InputProgress { bytes: (0, Some(0)), records: 0 };
        for run in &runs {
            let (read, total) = run.pipeline.replay.progress();
            progress.bytes.0 += read;
            progress.bytes.1 = progress.bytes.1.zip(total).map(|(sum, total)| sum + total);
            progress.records += run.pipeline.env.counters.records.load(Ordering::Relaxed);
        }
        progress
    })
}

//! A run on a file or standard input, which replaces every `.from` and the timers' clock.
//!
//! Each program reads the file for itself, side by side with the others. The end of the file ends event time.

use super::progress_bar::{InputBar, InputProgress, MovingBar};
use super::{NamedPlan, checkpoints, signals};
use crate::args::{OutputFormat, RunArgs};
use crate::failure::Failure;
use crate::files;
use crate::why::steps::StepWatch;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{Counters, PipelineJob, StartPoint};
use rarog_dataflow::text::TextFormat;
use rarog_lang::plan::Plan;
use rarog_runtime::checkpoint::{Checkpoints, InputPosition, ResumePoint, StandardOutput, merged_checksum};
use rarog_runtime::dead_letters::DeadFile;
use rarog_runtime::replay::host::ReplayHost;
use rarog_runtime::replay::side_inputs::SideInputs;
use rarog_runtime::replay::stoppable::StoppableIntake;
use rarog_runtime::replay::{MergedInputs, Replay, ReplayStart};
use rarog_runtime::reporter::Reporter;
use rarog_runtime::run_report::RunContext;
use rarog_runtime::secrets::Secrets;
use rarog_runtime::stop::Stop;
use rarog_runtime::threads::{self, OpenedPipeline, WorkerPool};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// One program of the run.
struct FileRun {
    name: String,
    plan: Arc<Plan>,
    host: Arc<ReplayHost>,
    counters: Arc<Counters>,
    steps: Arc<StepWatch>,
    replay: Arc<Replay>,
    start: StartPoint,
}

/// Time between checkpoints, unless the run says otherwise.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// A program with its checkpoints, if the run has some.
struct CheckpointedPlan {
    pipeline: NamedPlan,
    checkpoints: Option<Arc<Checkpoints>>,
    resumed: Option<ResumePoint>,
}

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
    args.files.check_tables(pipelines.iter().map(|of| &*of.plan)).map_err(Failure::usage)?;
    let standard = StandardOutput::of_process();
    let merged = merged_inputs(args)?;
    let begun = begin(args, merged.as_ref(), pipelines, &standard, &reporter)?;
    let output = output.of_results(begun.iter().map(|begun| &*begun.pipeline.plan));
    let dead = open_dead(args, &begun, &reporter)?;

    let context = RunContext { output, dead, reporter, stop: Arc::default(), secrets: Secrets::of_run() };
    let checkpoints: Vec<Arc<Checkpoints>> = begun.iter().filter_map(|begun| begun.checkpoints.clone()).collect();
    for checkpoints in &checkpoints {
        let stop = context.stop.clone();
        checkpoints.on_output_lost(Box::new(move |_| stop.request()));
    }
    let runs = open(args, merged.as_ref(), begun, &context, &standard)?;
    signals::stop_by(&context.stop, &context.reporter)?;
    let began = Instant::now();
    let following = follow(&bar, runs.clone());
    let ended = start_and_wait(args, &runs, &context);
    let stored = checkpoints.iter().try_for_each(|checkpoints| checkpoints.finish(None)).map_err(Failure::from);
    drop(following);
    let elapsed = began.elapsed();
    let written = context.dead.flush().map_err(Failure::usage);
    for run in &runs {
        if let Some(failure) = run.replay.failure().or_else(|| run.host.failure()) {
            return Err(Failure::usage(failure));
        }
    }
    ended.and(written).and(stored)?;
    if context.stop.reader_is_gone() {
        return Ok(());
    }
    for run in &runs {
        run.host.summary(&run.counters, elapsed);
        run.steps.report(&context.reporter, (runs.len() > 1).then_some(&run.name));
    }
    // Before a checkpoint there may have been records that could be used.
    let mut whole = runs.iter().filter(|run| run.start.chunk == 0 && !args.accept_unusable);
    let unusable = whole.find_map(|run| run.host.unusable_input(&run.counters));
    unusable.map_or(Ok(()), |message| Err(Failure::failed(message)))
}

/// Returns `None` for a single file that is read as it is.
fn merged_inputs(args: &RunArgs) -> Result<Option<MergedInputs>, Failure> {
    let has_checkpoints = args.checkpoint_dir.is_some();
    if has_checkpoints && args.files.input.iter().any(|input| files::is_stdin(input)) {
        let message =
            "standard input cannot be reread, so a run cannot resume from it; use a file, or remove --checkpoint-dir";
        return Err(Failure::usage(message));
    }
    if args.files.input.len() == 1 && !args.files.sort {
        return Ok(None);
    }
    let checksum =
        has_checkpoints.then(|| merged_checksum(args.files.input.iter().map(|input| &**input), args.files.sort));
    let files = args.files.input.iter().map(|input| (input.clone(), args.files.format(input))).collect();
    Ok(Some(MergedInputs { files, sorts: args.files.sort, checksum: checksum.transpose().map_err(Failure::usage)? }))
}

/// Opens the checkpoints of all programs, before anything is written, and leaves out those that have come to their end.
fn begin(
    args: &RunArgs,
    merged: Option<&MergedInputs>,
    pipelines: Vec<NamedPlan>,
    standard: &Arc<StandardOutput>,
    reporter: &Reporter,
) -> Result<Vec<CheckpointedPlan>, Failure> {
    let Some(settings) = checkpoints(args, CHECKPOINT_INTERVAL) else {
        let begun = |pipeline| CheckpointedPlan { pipeline, checkpoints: None, resumed: None };
        return Ok(pipelines.into_iter().map(begun).collect());
    };
    let alone = pipelines.len() == 1;
    let mut all = Vec::new();
    for pipeline in pipelines {
        let opened = Checkpoints::open(&settings, &pipeline.name, &pipeline.plan, standard.clone(), reporter);
        let (checkpoints, resumed) = opened.map_err(Failure::usage)?;
        if let Some(resumed) = &resumed {
            let InputPosition::File(at) = &resumed.input else {
                let message = format!(
                    "the checkpoints of {} belong to a live run; use a different --name or --checkpoint-dir",
                    pipeline.name
                );
                return Err(Failure::usage(message));
            };
            at.check_all(&args.files.input[0], merged.and_then(|merged| merged.checksum)).map_err(Failure::usage)?;
            if at.ended {
                reporter.report(&format!(
                    "{}: the input was already read to the end; use --forget to start over",
                    pipeline.name
                ));
                continue;
            }
            if let Some(Err(note)) = resumed.output("").filter(|_| alone).map(|to| standard.cut_back(to)) {
                reporter.report(&format!("{}: {note}", pipeline.name));
            }
        }
        all.push(CheckpointedPlan { pipeline, checkpoints: Some(checkpoints), resumed });
    }
    Ok(all)
}

/// The file of dead letters, cut back to the checkpoint if one program alone writes to it.
fn open_dead(args: &RunArgs, begun: &[CheckpointedPlan], reporter: &Reporter) -> Result<DeadFile, Failure> {
    let path = args.dead_letters.as_deref();
    let resumed: Vec<&ResumePoint> = begun.iter().filter_map(|begun| begun.resumed.as_ref()).collect();
    // Nothing is left to do, or there is something to go on with: what is in the file stays.
    if resumed.is_empty() && !begun.is_empty() {
        return DeadFile::create(path).map_err(Failure::usage);
    }
    let dead = DeadFile::append(path).map_err(Failure::usage)?;
    if let (Some(path), [resumed], 1) = (path, &resumed[..], begun.len())
        && let Some(Err(note)) = resumed.output(&path.to_string_lossy()).map(|to| dead.cut_back(to))
    {
        reporter.report(&note.to_string());
    }
    Ok(dead)
}

fn open(
    args: &RunArgs,
    merged: Option<&MergedInputs>,
    begun: Vec<CheckpointedPlan>,
    context: &RunContext,
    standard: &Arc<StandardOutput>,
) -> Result<Vec<Arc<FileRun>>, Failure> {
    let several = args.programs.len() + usize::from(args.file.is_some()) > 1;
    let input = &args.files.input[0];
    if several && args.files.input.iter().any(|input| files::is_stdin(input)) {
        return Err(Failure::usage("several programs cannot share standard input; put the events into a file"));
    }
    // What the file is taken for is said once.
    let mut reporter = Some(context.reporter.clone());
    let open = |begun: CheckpointedPlan| {
        let CheckpointedPlan { pipeline, checkpoints, resumed } = begun;
        let is_continued = resumed.as_ref().is_some_and(|resumed| resumed.changes.is_none());
        let (start, position) = match resumed {
            Some(ResumePoint { start, input: InputPosition::File(position), .. }) => (start, position),
            _ => Default::default(),
        };
        let checkpoints_of_replay = checkpoints.clone();
        let counters = Arc::new(Counters::new(&pipeline.plan));
        let programs = || args.file.iter().chain(&args.programs);
        let program = programs().find(|path| path.file_stem().is_some_and(|name| *name == *pipeline.name));
        let side_inputs = SideInputs {
            plan: &pipeline.plan,
            recording: args
                .files
                .input
                .iter()
                .map(|of| &**of)
                .find(|of| args.files.format(of) == Some(TextFormat::Evt) && of.is_file()),
            given: &args.files.tables,
            program_folder: Some(program.and_then(|path| path.parent()).unwrap_or(Path::new(""))),
            start: &start,
            context,
        };
        let (tables, enrichment) = side_inputs.open()?;
        let from = ReplayStart {
            tables,
            chunk: start.chunk,
            position,
            checkpoints: checkpoints_of_replay,
            reporter: reporter.take(),
            shown_to: args.show_events.then(|| context.reporter.clone()),
            pace: counters.pace.clone(),
            keeps_time: args.files.keeps_time(),
        };
        let replay = match merged {
            Some(inputs) => Replay::merged(inputs, &pipeline.plan, args.batch_rows, from),
            None => Replay::open(input, args.files.format(input), pipeline.plan.clone(), args.batch_rows, from),
        };
        let label = several.then(|| pipeline.name.clone());
        let origin = merged.map_or_else(|| input.display().to_string(), MergedInputs::name);
        let output = (!several).then(|| standard.clone());
        let plan = pipeline.plan.clone();
        let run = FileRun {
            host: Arc::new(
                ReplayHost::new(plan, label, origin, context.clone(), checkpoints, output).with_enrichment(enrichment),
            ),
            steps: StepWatch::start(&pipeline.plan, &counters, args.steps),
            counters,
            replay: Arc::new(replay.map_err(|error| Failure::usage(error.to_string()))?),
            start,
            name: pipeline.name,
            plan: pipeline.plan,
        };
        context.output.begin(is_continued);
        Ok(Arc::new(run))
    };
    begun.into_iter().map(open).collect()
}

/// All start before the first is waited for.
fn start_and_wait(args: &RunArgs, runs: &[Arc<FileRun>], context: &RunContext) -> Result<(), Failure> {
    let workers = WorkerPool::new();
    let start = |run: &Arc<FileRun>| {
        let (opened, threads) = (opened(run, &context.stop), args.threads);
        let started = match usize::from(args.processes) {
            1 => workers.start(opened, threads),
            count => threads::PipelineRun::spawn(opened, move |job, end| {
                rarog_dataflow::rt::run_on_loopback(job, count, threads.into(), end)
            }),
        };
        started.map_err(|error| Failure::failed(format!("{}: {error}", run.name)))
    };
    let started = runs.iter().map(start).collect::<Result<Vec<_>, _>>()?;
    signals::limit_stopping(&context.stop, started.iter().map(|run| run.end().clone()).collect(), || {});
    let wait = |(run, started): (&Arc<FileRun>, &threads::PipelineRun)| {
        signals::ended(&run.name, started.wait(), &context.stop, &context.reporter)
    };
    let ended: Vec<Result<(), Failure>> = runs.iter().zip(&started).map(wait).collect();
    ended.into_iter().collect()
}

/// A program with both its ends.
fn opened(run: &FileRun, stop: &Arc<Stop>) -> OpenedPipeline {
    let of_replay = run.replay.clone();
    let last = Box::new(move || of_replay.last());
    let job = PipelineJob {
        plan: run.plan.clone(),
        host: run.host.clone(),
        counters: run.counters.clone(),
        intake: Arc::new(StoppableIntake::new(run.replay.clone(), stop.clone(), last)),
        clock_mode: ClockMode { sources: 1, replay: true },
        start: run.start.clone(),
    };
    OpenedPipeline { job, stop: stop.clone() }
}

fn follow(bar: &InputBar, runs: Vec<Arc<FileRun>>) -> Option<MovingBar> {
    bar.follow(move || {
        let mut progress = InputProgress { bytes: (0, Some(0)), records: 0 };
        for run in &runs {
            let (read, total) = run.replay.progress();
            progress.bytes.0 += read;
            progress.bytes.1 = progress.bytes.1.zip(total).map(|(sum, total)| sum + total);
            progress.records += run.counters.records.load(Ordering::Relaxed);
        }
        progress
    })
}

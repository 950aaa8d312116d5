//! Runs programs live on their connectors, until stopped or until all inputs have ended.

use super::listener::RunListener;
use super::progress_bar::on_stderr;
use super::ui::{UiListener, WatchedPipeline};
use super::{NamedPlan, checkpoints, metrics, signals};
use crate::args::{OutputFormat, RunArgs};
use crate::failure::Failure;
use rarog_connectors::client_identity::{ClientIdentity, SuccessorCheck};
use rarog_dataflow::trace::RetentionBudget;
use rarog_engine::why::steps::StepWatch;
use rarog_lang::plan::{Op, Plan};
use rarog_runtime::dead_letters::DeadFile;
use rarog_runtime::delivery::causes;
use rarog_runtime::intake::ticker;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::pipeline::{LivePipeline, resume};
use rarog_runtime::run_report::RunContext;
use rarog_runtime::secrets::Secrets;
use rarog_runtime::threads::{OpenedPipeline, PipelineRun, WorkerPool};
use rarog_runtime::wiring::wire;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// The default checkpoint interval.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

const WHY_MIB: u32 = 512;

/// Returns the budget for `--why-memory`.
pub fn retention(mib: Option<u32>) -> Option<Arc<RetentionBudget>> {
    Some(mib.unwrap_or(WHY_MIB) as usize).filter(|mib| *mib > 0).map(|mib| Arc::new(RetentionBudget::new(mib << 20)))
}

/// Runs the programs until they are stopped.
pub fn run(
    args: &RunArgs,
    pipelines: Vec<NamedPlan>,
    secrets: Secrets,
    successor: SuccessorCheck,
) -> Result<(), Failure> {
    let sends = |pipeline: &NamedPlan| pipeline.plan.nodes.iter().any(|node| matches!(node.op, Op::Send { .. }));
    let default = if pipelines.iter().any(sends) { OutputFormat::None } else { OutputFormat::Jsonl };
    let context = RunContext {
        output: args.output.unwrap_or(default).of_results(pipelines.iter().map(|pipeline| &*pipeline.plan)),
        dead: DeadFile::add_to(args.dead_letters.as_deref()).map_err(Failure::usage)?,
        reporter: on_stderr(),
        stop: Arc::default(),
        secrets,
    };
    check_file_options(args, &pipelines)?;
    if args.checkpoint_dir.is_none() {
        for pipeline in pipelines.iter().filter(|pipeline| pipeline.plan.remembers_records()) {
            let loss = if pipeline.plan.follows_files() {
                "a restart loses its state and its position in followed files"
            } else {
                "a crash loses the state of its windows and other operators"
            };
            context.reporter.report(&format!("{}: {loss}; --checkpoint-dir preserves it", pipeline.name));
        }
    }
    let metrics = args.metrics.as_deref().map(|address| RunListener::listen("--metrics", address)).transpose()?;
    if args.why_memory.is_some() && !args.has_ui() {
        return Err(Failure::usage("--why-memory needs --ui, which serves the explanations"));
    }
    let ui = args
        .has_ui()
        .then(|| UiListener::listen("rarog run", args.ui_address.as_deref(), args.ui_key.as_deref()))
        .transpose()?;
    signals::stop_on_signal(&context.stop, &context.reporter)?;
    let options = PipelineOptions {
        sorts: args.files.sort,
        keeps_time: args.files.keeps_time(),
        partition: None,
        stands_by: false,
        is_paused: false,
        filter_folder: args.checkpoint_dir.clone().or_else(crate::files::state_folder),
        several: pipelines.len() > 1,
        forget: args.forget,
        connect_timeout: args.connect_timeout,
        chunk_rows: args.batch_rows,
        checkpoints: checkpoints(args, CHECKPOINT_INTERVAL),
        identity: None,
        notice: None,
        member: None,
        retention: retention(args.why_memory).filter(|_| args.has_ui()),
        successor: Some(successor),
        ..PipelineOptions::default()
    };
    run_in(&context, options, args.threads, pipelines, RunViews { metrics, ui, steps: args.steps })
}

/// Rejects `--sort` and `--end` where they would have no effect.
fn check_file_options(args: &RunArgs, pipelines: &[NamedPlan]) -> Result<(), Failure> {
    if args.files.sort && args.checkpoint_dir.is_some() {
        return Err(Failure::usage("--sort with --checkpoint-dir needs the files as --input"));
    }
    let has_end = |plan: &Plan| {
        let mut kinds = plan.subscriptions.iter().map(|of| &*plan.connectors[of.connector as usize].kind);
        kinds.any(|kind| matches!(kind, "file" | "stdin" | "generator"))
    };
    if (args.files.sort || args.files.end.is_some()) && !pipelines.iter().any(|pipeline| has_end(&pipeline.plan)) {
        return Err(Failure::usage("--sort and --end need files: pass --input, or read them with a file connector"));
    }
    Ok(())
}

/// The observability options of a run.
pub struct RunViews {
    /// `--steps`.
    pub steps: bool,
    /// `--metrics`.
    pub metrics: Option<RunListener>,
    /// `--ui`.
    pub ui: Option<UiListener>,
}

struct StartedPipeline {
    name: String,
    pipeline: Arc<LivePipeline>,
    run: PipelineRun,
    steps: Arc<StepWatch>,
    /// Set if the web UI is enabled.
    watched: Option<Arc<WatchedPipeline>>,
}

/// Runs programs in `context` until they are stopped or all inputs have ended.
pub fn run_in(
    context: &RunContext,
    options: PipelineOptions,
    width: u16,
    pipelines: Vec<NamedPlan>,
    views: RunViews,
) -> Result<(), Failure> {
    let workers = WorkerPool::new();
    let began = Instant::now();
    let several = pipelines.len() > 1;
    let mut started = Vec::new();
    for pipeline in pipelines {
        let name = pipeline.name.clone();
        let of_name = start(&workers, context, &options, width, &views, pipeline);
        started.push(of_name.map_err(|message| Failure::usage(format!("{name}: {message}")))?);
    }
    let open: Vec<Arc<LivePipeline>> = started.iter().map(|started| started.pipeline.clone()).collect();
    let weak: Vec<Weak<LivePipeline>> = open.iter().map(Arc::downgrade).collect();
    let stop_waiting = move || {
        for pipeline in weak.iter().filter_map(Weak::upgrade) {
            pipeline.give_up();
        }
    };
    signals::limit_stopping(&context.stop, started.iter().map(|of| of.run.end().clone()).collect(), stop_waiting);
    let _metrics = views.metrics.map(|port| metrics::serve(port, open.clone(), &context.reporter)).transpose()?;
    let watched = started.iter().filter_map(|started| started.watched.clone()).collect();
    let _pages = views.ui.map(|port| port.start(watched, &context.reporter)).transpose()?;
    for pipeline in &open {
        ticker::register(&pipeline.intake());
    }
    let steps: Vec<Arc<StepWatch>> = started.iter().map(|started| started.steps.clone()).collect();
    let failures = wait(started, context, several);
    let written = context.dead.flush().map_err(Failure::usage);
    let has_reader = !context.stop.reader_is_gone();
    for (pipeline, steps) in open.iter().zip(steps).filter(|_| has_reader) {
        pipeline.summary(began.elapsed());
        steps.report(&context.reporter, several.then(|| pipeline.name()));
    }
    failures.into_iter().next().map_or(written, Err)?;
    let unusable = open.iter().filter(|_| has_reader).find_map(|pipeline| pipeline.unusable_input());
    unusable.map_or(Ok(()), |message| Err(Failure::failed(message)))
}

/// Opens and starts a pipeline. Sources connect only after all sinks have, so that a takeover disconnects the previous
/// run's outputs before its inputs.
fn start(
    workers: &WorkerPool,
    context: &RunContext,
    options: &PipelineOptions,
    width: u16,
    views: &RunViews,
    NamedPlan { name, plan, source }: NamedPlan,
) -> Result<StartedPipeline, String> {
    let client = ClientIdentity {
        successor: options.successor.clone(),
        filter_folder: options.filter_folder.clone(),
        ..ClientIdentity::of_run(&name)
    };
    let mut wiring = wire(&client, &context.secrets, &plan).map_err(|error| error.to_string())?;
    if wiring.sources.is_empty() && !causes::has_timer(&wiring.plan) {
        return Err("no input: no stream has a .from; supply events with --input FILE".into());
    }
    let begun = resume::begin(
        options.checkpoints.as_ref(),
        &name,
        resume::RunInput::Connectors(&mut wiring),
        options.several,
        &context.reporter,
    )
    .map_err(|error| error.to_string())?;
    let (pipeline, job) =
        LivePipeline::open(&name, wiring, begun, context, options).map_err(|error| error.to_string())?;
    let steps = StepWatch::start(pipeline.plan(), pipeline.counters(), views.steps);
    let watched = views.ui.is_some().then(|| Arc::new(WatchedPipeline::new(pipeline.clone(), source)));
    let opened = OpenedPipeline { job, stop: pipeline.stop.clone() };
    let run = workers.start(opened, width).map_err(|error| error.to_string())?;
    Ok(StartedPipeline { name, pipeline, run, steps, watched })
}

/// Waits for all pipelines. Each is closed as soon as it ends, so that a failed one does not hold its connections while
/// the others continue.
fn wait(started: Vec<StartedPipeline>, context: &RunContext, several: bool) -> Vec<Failure> {
    let wait = |StartedPipeline { name, pipeline, run, watched, .. }: StartedPipeline| {
        let ended = signals::ended(&name, run.wait(), &context.stop, &context.reporter);
        pipeline.close(None);
        let of_engine = ended.err();
        let failure = pipeline.failure().map(Failure::from).or(of_engine);
        if let Some(watched) = &watched {
            watched.ended(failure.as_ref().map(|failure| &*failure.message));
        }
        if let (Some(failure), true) = (&failure, several) {
            // Report it now, because the remaining pipelines may run forever.
            context.reporter.report(&format!("rarog run: {name} has ended: {}", failure.message));
        }
        failure
    };
    let panicked = || Failure::failed("a thread of the run has failed");
    thread::scope(|scope| {
        let waiting: Vec<_> = started.into_iter().map(|started| scope.spawn(move || wait(started))).collect();
        waiting.into_iter().filter_map(|thread| thread.join().unwrap_or_else(|_| Some(panicked()))).collect()
    })
}

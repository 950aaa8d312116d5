//! Runs programs live on their connectors, until stopped or until all inputs have ended.

use super::memory::guard_memory;
use super::progress_bar::on_stderr;
use crate::args::{OutputFormat, RunArgs};
use crate::failure::Failure;
use crate::signals;
use crate::trial::TrialProcess;
use rarog_connectors::client_identity::SuccessorCheck;
use rarog_connectors::file::create_folder;
use rarog_dataflow::observe::trace::RetentionBudget;
use rarog_lang::plan::{Op, Plan};
use rarog_runtime::checkpoint::CheckpointSettings;
use rarog_runtime::files::temporary_file_in;
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::run::report::RunContext;
use rarog_runtime::support::secrets::Secrets;
use rarog_server::run::{
    Durability, GuardedPipeline, LiveRun, NamedPlan, ReplayServer, RunListener, RunMemory, RunSettings, RunStorage,
    UiListener, metrics,
};
use std::sync::Arc;
use std::time::Instant;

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
    let metrics = args.metrics.as_deref().map(|address| RunListener::listen("--metrics", address)).transpose()?;
    if args.why_memory.is_some() && !args.has_ui() {
        return Err(Failure::usage("--why-memory needs --ui, which serves the explanations"));
    }
    let ui = args
        .has_ui()
        .then(|| UiListener::listen("rarog run", args.ui_address.as_deref(), args.ui_key.as_deref()))
        .transpose()?;
    signals::stop_on_signal(&context.stop, &context.reporter)?;
    let dir = args.checkpoint_dir.clone().or_else(crate::files::state_folder);
    let durability = match args.checkpoint_dir {
        Some(_) => Durability::Always,
        None if args.no_checkpoints => Durability::Never,
        None => Durability::IfNeeded,
    };
    let checkpoints = dir.as_ref().map(|dir| args.checkpoints(CheckpointSettings::in_dir(dir)));
    let storage = RunStorage { checkpoints, durability };
    let spill_dir = match durability {
        Durability::Always => dir.clone(),
        Durability::IfNeeded => dir.clone().filter(|dir| create_folder(dir).is_ok() && temporary_file_in(dir).is_ok()),
        Durability::Never => None,
    };
    let options = PipelineOptions {
        sorts: args.files.sort,
        end: args.files.end.unwrap_or_default(),
        is_paused: false,
        filter_folder: dir,
        several: pipelines.len() > 1,
        forget: args.forget,
        connect_timeout: args.connect_timeout,
        chunk_rows: args.batch_rows,
        identity: None,
        notice: None,
        member: None,
        retention: retention(args.why_memory).filter(|_| args.has_ui()),
        successor: Some(successor),
        spill: Some(args.memory().spill_pool(spill_dir.as_deref())),
        ..PipelineOptions::default()
    };
    run_in(
        &context,
        options,
        storage,
        args.threads,
        pipelines,
        RunViews { metrics, ui, steps: args.steps, memory: args.memory() },
    )
}

/// Rejects `--sort` and `--end` where they would have no effect.
fn check_file_options(args: &RunArgs, pipelines: &[NamedPlan]) -> Result<(), Failure> {
    if args.files.sort
        && pipelines.iter().flat_map(|pipeline| &pipeline.plan.subscriptions).any(|of| of.needs_file_order())
    {
        return Err(Failure::usage("repeated_hour: needs the order of the file; leave out --sort"));
    }
    let has_end = |plan: &Plan| {
        let mut kinds = plan.subscriptions.iter().map(|of| &*plan.connectors[of.connector as usize].kind);
        kinds.any(|kind| matches!(kind, "file" | "stdin" | "generator" | "postgres" | "database"))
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
    /// The limit that the run is checked against.
    pub memory: RunMemory,
}

/// Runs programs in `context` until they are stopped or all inputs have ended.
pub fn run_in(
    context: &RunContext,
    options: PipelineOptions,
    storage: RunStorage,
    threads: u16,
    pipelines: Vec<NamedPlan>,
    views: RunViews,
) -> Result<(), Failure> {
    let began = Instant::now();
    let several = pipelines.len() > 1;
    let settings = RunSettings {
        options,
        storage,
        policy: Default::default(),
        threads,
        reports_steps: views.steps,
        is_inspected: views.ui.is_some(),
    };
    let run = Arc::new(LiveRun::start(pipelines, context, &settings)?);
    let guarded = run
        .pipelines()
        .map(|pipeline| GuardedPipeline { plan: pipeline.live().plan().clone(), env: pipeline.live().env().clone() });
    let _guard = guard_memory(views.memory, guarded.collect(), &context.reporter);
    let _replays = ReplayServer::start(&run, &context.reporter);
    let _metrics = views.metrics.map(|port| metrics::serve(port, run.clone(), &context.reporter)).transpose()?;
    let serve = |ui: UiListener| {
        context.reporter.report(&ui.invitation());
        ui.serve(run.clone(), Arc::new(TrialProcess::default()), None, &context.reporter)
    };
    let _pages = views.ui.map(serve).transpose()?;
    let ended = run.wait(context);
    let written = context.dead.flush().map_err(String::from).and(run.flush_dead_letters()).map_err(Failure::usage);
    let has_reader = !context.stop.reader_is_gone();
    for pipeline in run.pipelines().filter(|_| has_reader) {
        pipeline.live().summary(began.elapsed());
        pipeline.steps.report(&context.reporter, several.then(|| pipeline.live().name()));
    }
    ended?;
    written?;
    let unusable = run.pipelines().filter(|_| has_reader).find_map(|pipeline| pipeline.live().unusable_input());
    unusable.map_or(Ok(()), |message| Err(Failure::failed(message)))
}

//! `run --since`: programs on a period of their sources. They open no sink, and store nothing.

use super::live::{RunViews, run_in};
use super::progress_bar::on_stderr;
use crate::args::{OutputFormat, RunArgs};
use crate::failure::Failure;
use crate::signals;
use rarog_connectors::period::Period;
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::run::report::RunContext;
use rarog_runtime::support::secrets::Secrets;
use rarog_server::run::{Durability, NamedPlan, RunListener, RunStorage};
use std::sync::Arc;

pub fn run(args: &RunArgs, pipelines: Vec<NamedPlan>, period: Period) -> Result<(), Failure> {
    let output = args.output.unwrap_or(OutputFormat::Jsonl);
    let context = RunContext {
        output: output.of_results(pipelines.iter().map(|pipeline| &*pipeline.plan)),
        dead: DeadFile::create(args.dead_letters.as_deref()).map_err(Failure::usage)?,
        reporter: on_stderr(),
        stop: Arc::default(),
        secrets: Secrets::of_run(),
    };
    let metrics = args.metrics.as_deref().map(|address| RunListener::listen("--metrics", address)).transpose()?;
    signals::stop_on_signal(&context.stop, &context.reporter)?;
    let defaults = PipelineOptions::for_period(period);
    let options = PipelineOptions {
        end: args.files.end.unwrap_or_default(),
        several: pipelines.len() > 1,
        connect_timeout: args.connect_timeout.or(defaults.connect_timeout),
        chunk_rows: args.batch_rows,
        spill: Some(args.memory().spill_pool(None)),
        ..defaults
    };
    let storage = RunStorage { checkpoints: None, durability: Durability::Never };
    let views = RunViews { metrics, ui: None, steps: args.steps, memory: args.memory() };
    run_in(&context, options, storage, args.threads, pipelines, views)
}

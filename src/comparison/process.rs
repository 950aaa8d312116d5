//! A worker's comparison runs in a child process, `rarog compare`, which yields CPU and memory to the pipelines.
//!
//! The child reads a [`ComparisonOrder`], and writes [`ComparisonUpdate`]s, each as a line of JSON. It stops when its
//! standard input is closed.

use super::runs::{ComparedVersions, ComparisonContext, on_past};
use crate::args::{LimitArgs, PeriodArgs, WorkerAccess};
use crate::failure::Failure;
use crate::{child, exit, stdout};
use rarog_api::types::{ComparedProgram, ComparisonProgress, ComparisonReport, ConnectorView, ProgramPair};
use rarog_control::compile::problems;
use rarog_control::worker::ComparisonRunner;
use rarog_dataflow::codec;
use rarog_lang::check::registered_connector;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::stop::Stop;
use rarog_server::connector_kinds;
use rarog_server::run::{Durability, RunMemory, RunSettings, RunStorage};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The time that a cancelled comparison has to close its connections.
const GRACE: Duration = Duration::from_secs(5);
const NICENESS: i32 = 10;

/// What a comparison shares with its worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ComparisonProcess {
    pub access: WorkerAccess,
    pub limits: LimitArgs,
}

#[derive(Serialize, Deserialize)]
struct ComparisonOrder {
    worker: ComparisonProcess,
    memory_bytes: u64,
    pair: ProgramPair,
}

#[derive(Serialize, Deserialize)]
enum ComparisonUpdate {
    Progress(ComparisonProgress),
    Ended(Result<ComparisonReport, String>),
}

impl ComparisonRunner for ComparisonProcess {
    fn run(
        &self,
        pair: ProgramPair,
        memory_bytes: u64,
        on_progress: &dyn Fn(ComparisonProgress) -> ControlFlow<()>,
    ) -> Result<ComparisonReport, String> {
        let order = ComparisonOrder { worker: self.clone(), memory_bytes, pair };
        let outcome = run_child(&order, on_progress).map_err(|error| format!("cannot run the comparison: {error}"))?;
        outcome.unwrap_or_else(|| {
            Err(format!(
                "the comparison was aborted, most likely because it needs more than the {} MiB of memory that its worker \
                 can spare; choose a shorter period",
                memory_bytes >> 20
            ))
        })
    }
}

/// Returns `None` if the child has ended without an outcome.
fn run_child(
    order: &ComparisonOrder,
    on_progress: &dyn Fn(ComparisonProgress) -> ControlFlow<()>,
) -> io::Result<Option<Result<ComparisonReport, String>>> {
    let order = serde_json::to_string(order)? + "\n";
    let mut child = child::command()?.arg("compare").spawn()?;
    let mut stdin = child.stdin.take();
    // A child that has closed the pipe reports no outcome.
    _ = stdin.as_mut().map(|stdin| stdin.write_all(order.as_bytes()));
    let mut outcome = None;
    for line in child.stdout.take().into_iter().flat_map(|stdout| BufReader::new(stdout).lines().map_while(Result::ok))
    {
        match serde_json::from_str(&line) {
            Ok(ComparisonUpdate::Progress(progress)) if on_progress(progress).is_break() => stdin = None,
            Ok(ComparisonUpdate::Ended(ended)) => outcome = Some(ended),
            _ => {}
        }
    }
    drop(stdin);
    child.wait().map(|_| outcome)
}

/// `rarog compare`.
pub fn main() -> Result<(), Failure> {
    let print = |update| stdout::print(&format!("{}\n", serde_json::json!(update)));
    let outcome = compare(&|progress| print(ComparisonUpdate::Progress(progress)));
    print(ComparisonUpdate::Ended(outcome.map_err(|error| error.to_string())));
    Ok(())
}

fn compare(on_progress: &dyn Fn(ComparisonProgress)) -> Result<ComparisonReport, Box<dyn Error>> {
    // Threads inherit the priority. The second setting exists only on Linux.
    _ = rustix::process::nice(NICENESS);
    _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let ComparisonOrder { worker: ComparisonProcess { access, limits }, memory_bytes, pair } =
        serde_json::from_str(&line)?;
    child::limit_memory(memory_bytes)?;
    limits.install();
    let stop = Arc::new(Stop::default());
    stop_when_cancelled(stop.clone())?;

    let ProgramPair { before, now, period: requested } = pair;
    let period = PeriodArgs::parse(&requested.since, requested.until.as_deref())?.period(None)?;
    let memory = RunMemory { max_memory: Some(memory_bytes), state_memory: None };
    let options = PipelineOptions {
        end: requested.end,
        spill: Some(memory.spill_pool(None)),
        ..PipelineOptions::for_period(period.expect("it has a start"))
    };
    let settings = RunSettings {
        options,
        storage: RunStorage { checkpoints: None, durability: Durability::Never },
        policy: access.policy()?,
        threads: 1,
        reports_steps: false,
        is_inspected: false,
    };
    let version = |program| plan(program).map(|plan| (plan, ()));
    let versions = ComparedVersions { before: before.map(version).transpose()?, now: version(now)? };
    let secrets = Secrets::of_worker(access.secrets_dir.map(std::fs::canonicalize).transpose()?);
    Ok(on_past(versions, &settings, ComparisonContext { secrets, stop, on_progress })?)
}

fn stop_when_cancelled(stop: Arc<Stop>) -> io::Result<()> {
    let watch = move || {
        // An error also means that the worker is gone.
        _ = io::copy(&mut io::stdin(), &mut io::sink());
        stop.request();
        thread::sleep(GRACE);
        std::process::exit(exit::FAILED.into())
    };
    thread::Builder::new().name("cancellation".into()).spawn(watch).map(drop)
}

fn plan(ComparedProgram { source, connectors }: ComparedProgram) -> Result<Plan, String> {
    let connector_kinds = connector_kinds::all();
    let connector = |ConnectorView { name, connector_type, params, .. }: &ConnectorView| {
        let params = params.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        let read = registered_connector(connector_kinds, name, connector_type, params);
        read.map_err(|errors| format!("connector {name}: {}", errors.join("; ")))
    };
    let cluster_connectors = &connectors.iter().map(connector).collect::<Result<Vec<_>, _>>()?;
    let options = CompileOptions { cluster_connectors, connector_kinds, codecs: codec::infos(), ..Default::default() };
    let mut compiled = compile(&source, &options);
    let plan = compiled.take_stored_plan().ok_or_else(|| {
        let errors =
            problems(&compiled.diagnostics, &compiled.sources).into_iter().filter(|problem| problem.is_error());
        let errors = errors.map(|error| format!("{} in line {}: {}", error.code, error.line, error.message));
        format!("a program does not compile: {}", Vec::from_iter(errors).join("; "))
    })?;
    Ok(Plan { group: Some("".into()), ..plan })
}

//! Trials of the editor. Each runs in a child process, `rarog trial`, with limits on time and memory.
//!
//! The child reads a [`TrialOrder`] as JSON, and writes the report or the reason why the request cannot be used.

use crate::args::{FileInputArgs, InputFormat, TrialArgs};
use crate::failure::Failure;
use crate::{child, stdout};
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_api::types::{TrialReport, TrialRequest};
use rarog_control::compile::problems;
use rarog_control::editor::TrialRunner;
use rarog_dataflow::codec;
use rarog_engine::why::trial::{self, TrialOutcome, is_evt};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::explanation::WhyQuery;
use rarog_lang::plan::Connector;
use rarog_server::connector_kinds;
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tempfile::NamedTempFile;

const TIMEOUT: Duration = Duration::from_secs(10);
const MEMORY_MIB: u64 = 1024;

#[derive(Serialize, Deserialize)]
struct TrialOrder {
    source: String,
    why: Option<WhyQuery>,
    connectors: Vec<Connector>,
    files: FileInputArgs,
}

#[derive(Debug, Default)]
pub struct TrialProcess {
    /// Its `input` is used by requests without events.
    pub files: FileInputArgs,
}

impl TrialRunner for TrialProcess {
    fn run(&self, request: &TrialRequest, connectors: &[Connector]) -> Result<TrialReport, ApiError> {
        let failed = |error: io::Error| {
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "trial_failed", format!("cannot run the trial: {error}"))
        };
        let mut files = self.files.clone();
        let has_events = files.input.is_empty() || !request.events.trim().is_empty();
        let events = has_events.then(|| use_events(&request.events, &mut files)).transpose().map_err(failed)?;
        let order = TrialOrder {
            source: request.source.clone(),
            why: request.why.clone(),
            connectors: connectors.into(),
            files,
        };
        let memory_mib = within_inherited(Resource::Data, MEMORY_MIB << 20) >> 20;
        let output = run_child(&order, memory_mib).map_err(failed)?;
        let exceeded = |what| {
            let message = format!(
                "the trial {what}; use fewer events or less work per event, or run the program with rarog run --input"
            );
            ApiError::new(StatusCode::CONFLICT, "trial_limit", message)
        };
        let output = output.ok_or_else(|| exceeded(format!("takes more than {} s", TIMEOUT.as_secs())))?;
        let answer: Result<TrialReport, String> = serde_json::from_slice(&output)
            .map_err(|_| exceeded(format!("was aborted, most likely by its limit of {memory_mib} MiB of memory")))?;
        let without_path = |message: &String| match &events {
            Some(file) => message.replace(&*file.path().to_string_lossy(), "the events"),
            None => message.clone(),
        };
        let report = answer.map_err(|message| ApiError::bad_request(without_path(&message)))?;
        Ok(TrialReport { notes: report.notes.iter().map(without_path).collect(), ..report })
    }
}

/// Returns the standard output of the child, or `None` if it was killed after the timeout.
fn run_child(order: &TrialOrder, memory_mib: u64) -> io::Result<Option<Vec<u8>>> {
    let order = serde_json::to_vec(order)?;
    let mut command = child::command()?;
    command.args(["trial", "--max-memory", &memory_mib.to_string()]);
    command.env_clear().envs(std::env::var_os("TMPDIR").map(|folder| ("TMPDIR", folder)));
    // By default the allocator reserves 1 GiB at a time, which counts against an inherited limit.
    command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
    let mut child = command.spawn()?;
    let (Some(mut stdin), Some(mut stdout)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    let (sender, receiver) = mpsc::channel();
    let exchange = move || {
        // The output of a child that has closed the pipe is incomplete, which is reported.
        _ = stdin.write_all(&order);
        drop(stdin);
        let mut output = Vec::new();
        _ = sender.send(stdout.read_to_end(&mut output).map(|_| output));
    };
    thread::scope(|scope| {
        let started = thread::Builder::new().name("trial".into()).spawn_scoped(scope, exchange);
        let output = started.and_then(|_| receiver.recv_timeout(TIMEOUT).ok().transpose());
        child.kill().and_then(|()| child.wait()).and(output)
    })
}

fn within_inherited(resource: Resource, limit: u64) -> u64 {
    limit.min(rustix::process::getrlimit(resource).current.unwrap_or(u64::MAX))
}

/// Stores the events in a temporary file and makes it the input. A recording is read twice, first for its table rows.
fn use_events(events: &str, files: &mut FileInputArgs) -> io::Result<NamedTempFile> {
    let prefix = "rarog-trial-";
    // In a container with a read-only file system, only shared memory is writable.
    let mut file = NamedTempFile::with_prefix(prefix)
        .or_else(|error| NamedTempFile::with_prefix_in(prefix, "/dev/shm").map_err(|_| error))?;
    file.write_all(events.as_bytes())?;
    files.input = vec![file.path().into()];
    files.input_format = is_evt(events).then_some(InputFormat::Evt);
    Ok(file)
}

/// `rarog trial`.
pub fn main(args: &TrialArgs) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::failed(error.to_string());
    // The limit on CPU time ends a child whose parent has died.
    for (resource, limit) in [(Resource::Cpu, 3 * TIMEOUT.as_secs()), (Resource::Core, 0)] {
        let limit = Some(within_inherited(resource, limit));
        setrlimit(resource, Rlimit { current: limit, maximum: limit }).map_err(|error| failed(error.into()))?;
    }
    child::limit_memory(u64::from(args.max_memory) << 20).map_err(failed)?;
    let order = serde_json::from_reader(io::stdin().lock()).map_err(|error| failed(error.into()))?;
    stdout::print(&serde_json::to_string(&report(order)).map_err(|error| failed(error.into()))?);
    Ok(())
}

fn report(TrialOrder { source, why, connectors, files }: TrialOrder) -> Result<TrialReport, String> {
    let connector_kinds = connector_kinds::all();
    let codecs = codec::infos();
    let options =
        CompileOptions { cluster_connectors: &connectors, connector_kinds, codecs, ..CompileOptions::default() };
    let compiled = compile(&source, &options);
    let diagnostics = problems(&compiled.diagnostics, &compiled.sources);
    let Some(mut plan) = compiled.plan else { return Ok(TrialReport { diagnostics, ..TrialReport::default() }) };
    let inputs = files.inputs_of(&mut plan)?;
    let TrialOutcome { result_count, results, steps, why, notes } = trial::run(plan, inputs, why)?;
    let events_in = steps.iter().filter(|step| step.records_in.is_none()).map(|step| step.records_out).sum();
    Ok(TrialReport { diagnostics, events_in, result_count, results, steps, why, notes })
}

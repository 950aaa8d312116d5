//! Trials of the editor. Each runs in a child process, `rarog trial`, with limits on time and memory.
//!
//! The child reads a [`TrialOrder`] as JSON, and writes the report or the reason why the request cannot be used.

use crate::args::{FileInputArgs, InputFormat};
use crate::failure::Failure;
use crate::stdout;
use axum::http::StatusCode;
use rarog_control::api::error::ApiError;
use rarog_control::api::types::{TrialReport, TrialRequest};
use rarog_control::compile::problems;
use rarog_control::editor::TrialRunner;
use rarog_dataflow::codec;
use rarog_engine::why::trial::{self, TrialOutcome, is_evt};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Connector;
use rarog_server::connector_kinds;
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const MEMORY_MIB: u64 = 1024;

#[derive(Serialize, Deserialize)]
struct TrialOrder {
    request: TrialRequest,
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
        let order = TrialOrder { request: request.clone(), connectors: connectors.into(), files: self.files.clone() };
        let failed = |error: io::Error| {
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "trial_failed", format!("cannot run the trial: {error}"))
        };
        let output = run_child(&order).map_err(failed)?;
        let exceeded = |what| {
            let message = format!("the trial {what}; use fewer events, or run the program with rarog run --input");
            ApiError::new(StatusCode::CONFLICT, "trial_limit", message)
        };
        let output = output.ok_or_else(|| exceeded(format!("takes more than {} s", TIMEOUT.as_secs())))?;
        let memory_mib = within_inherited(Resource::Data, MEMORY_MIB << 20) >> 20;
        let answer: Result<TrialReport, String> = serde_json::from_slice(&output)
            .map_err(|_| exceeded(format!("was aborted, most likely by its limit of {memory_mib} MiB of memory")))?;
        answer.map_err(ApiError::bad_request)
    }
}

/// Returns the standard output of the child, or `None` if it was killed after the timeout.
fn run_child(order: &TrialOrder) -> io::Result<Option<Vec<u8>>> {
    let order = serde_json::to_vec(order)?;
    // This link still works after an upgrade has replaced the file.
    let binary = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let mut command = Command::new(binary);
    command.arg("trial").env_clear().envs(std::env::var_os("TMPDIR").map(|folder| ("TMPDIR", folder)));
    // By default the allocator reserves 1 GiB at a time, which counts against the limit.
    command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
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

/// `rarog trial`.
pub fn main() -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::failed(error.to_string());
    // The limit on CPU time ends a child whose parent has died.
    for (resource, limit) in
        [(Resource::Data, MEMORY_MIB << 20), (Resource::Cpu, 3 * TIMEOUT.as_secs()), (Resource::Core, 0)]
    {
        let limit = Some(within_inherited(resource, limit));
        setrlimit(resource, Rlimit { current: limit, maximum: limit }).map_err(|error| failed(error.into()))?;
    }
    let order = serde_json::from_reader(io::stdin().lock()).map_err(|error| failed(error.into()))?;
    stdout::print(
        &serde_json::to_string(&report(order).map_err(|message| without_descriptor(&message)))
            .map_err(|error| failed(error.into()))?,
    );
    Ok(())
}

/// Stores the events in an anonymous file and makes it the input. A recording is read twice, first for its table rows.
fn use_events(events: &str, files: &mut FileInputArgs) -> io::Result<File> {
    #[cfg(target_os = "linux")]
    let mut file = File::from(rustix::fs::memfd_create("events", rustix::fs::MemfdFlags::empty())?);
    #[cfg(not(target_os = "linux"))]
    let mut file: File = Err(io::ErrorKind::Unsupported)?;
    file.write_all(events.as_bytes())?;
    files.input = vec![format!("/proc/self/fd/{}", file.as_raw_fd()).into()];
    files.input_format = is_evt(events).then_some(InputFormat::Evt);
    Ok(file)
}

/// Replaces the anonymous file's path in a message with "the events".
fn without_descriptor(message: &str) -> String {
    match message.split_once("/proc/self/fd/") {
        Some((before, after)) => format!("{before}the events{}", after.trim_start_matches(char::is_numeric)),
        None => message.into(),
    }
}

fn report(TrialOrder { request, connectors, mut files }: TrialOrder) -> Result<TrialReport, String> {
    let TrialRequest { source, events, why } = request;
    let has_events = files.input.is_empty() || !events.trim().is_empty();
    let _events = has_events
        .then(|| use_events(&events, &mut files))
        .transpose()
        .map_err(|error| format!("cannot store the events: {error}"))?;
    let connector_kinds = connector_kinds::all();
    let codecs = codec::infos();
    let options =
        CompileOptions { cluster_connectors: &connectors, connector_kinds, codecs, ..CompileOptions::default() };
    let compiled = compile(&source, &options);
    let diagnostics = problems(&compiled.diagnostics, &compiled.sources);
    let Some(mut plan) = compiled.plan else { return Ok(TrialReport { diagnostics, ..TrialReport::default() }) };
    let inputs = files.inputs_of(&mut plan)?;
    let TrialOutcome { result_count, results, steps, why, notes } = trial::run(plan, inputs, why)?;
    let notes = notes.iter().map(|note| without_descriptor(note)).collect();
    let events_in = steps.iter().filter(|step| step.records_in.is_none()).map(|step| step.records_out).sum();
    Ok(TrialReport { diagnostics, events_in, result_count, results, steps, why, notes })
}

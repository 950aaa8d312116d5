//! `rarog record`: saves a pipeline's input as a case for `rarog test`.
//!
//! Invariants: gaps are marked in the input file, and the case contains only complete chunks with their results.

use super::call::ClusterClient;
use super::names::{self, PipelineUrl};
use super::results::{EventStreamParser, MISSED, PAUSE, ServerSentEvent, is_transient};
use crate::args::RecordArgs;
use crate::failure::Failure;
use crate::{cases, exit, files, stdout};
use rarog_api::http_client::StreamedResponse;
use rarog_api::units::counted;
use rarog_runtime::recording::{RecordingItem, is_header, is_preamble};
use serde_json::Value;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// How often to check whether the recording should stop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A recording in progress.
struct Recording {
    path: PathBuf,
    input: BufWriter<File>,
    left: u64,
    until: Option<Instant>,
    /// Set by Ctrl-C.
    stopped: Arc<AtomicBool>,
    records: u64,
    missed: u64,
    /// How many times the pipeline was unavailable.
    breaks: u64,
    /// The `#recording` line.
    header: Option<String>,
    /// The items of the chunk that is not complete yet.
    pending: Vec<RecordingItem>,
    has_chunks: bool,
    results: String,
    dead: BTreeMap<String, i128>,
    /// Why the server does not send the state.
    refusal: Option<String>,
}

/// Records a case. Returns `false` if it has gaps.
pub fn record(args: &RecordArgs) -> Result<bool, Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let place = names::resolve_one(&client, &args.pipeline)?;
    let pipeline = place.pipeline.clone();
    let mut recording = Recording::begin(args, &pipeline)?;
    let program = args.output.join("program.vpl");
    fs::write(&program, &place.source).map_err(|error| Failure::usage(files::cannot_write(&program, &error)))?;
    let ended = recording.follow(&client, &args.pipeline, place);
    let Recording { path, input, records, missed, breaks, results, dead, .. } = recording;
    let written = input.into_inner().map_err(|error| Failure::usage(files::cannot_write(&path, error.error())));
    if records == 0 {
        // Remove the empty case.
        _ = fs::remove_file(path);
        _ = fs::remove_file(program);
        _ = fs::remove_dir(&args.output);
        return Err(ended.err().unwrap_or_else(|| Failure::failed(format!("{pipeline} received no records"))));
    }
    written?;
    ended?;
    let outputs = results.lines().count();
    if let Some(reason) = cases::expect_recorded(&args.output, results, &dead)? {
        let folder = args.output.display();
        say_line!(
            "rarog record: warning: a replay does not reproduce the live run: {reason}; `rarog test {folder}` shows \
             how, and --bless accepts the replay"
        );
    }
    let folder = args.output.display();
    let records = counted(records as usize, "record");
    stdout::print(&format!("{records} of {pipeline} in {folder}, which produce {}\n", counted(outputs, "output")));
    if missed > 0 {
        say_line!("rarog record: {missed} records arrived too fast and are missing; the input file marks the gaps");
    }
    if breaks > 0 {
        say_line!(
            "rarog record: the pipeline was unavailable {breaks} times, and records from those periods are missing; \
             the input file marks the gaps"
        );
    }
    Ok(missed + breaks == 0)
}

impl Recording {
    fn begin(args: &RecordArgs, pipeline: &str) -> Result<Recording, Failure> {
        let folder = &args.output;
        let path = args.output.join("input.evt");
        if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
            let message = format!("{} is not empty; specify a new directory", folder.display());
            return Err(Failure::usage(message));
        }
        let cannot = |path: &Path, error: &io::Error| Failure::usage(files::cannot_write(path, error));
        fs::create_dir_all(folder).map_err(|error| cannot(folder, &error))?;
        let mut input = BufWriter::new(File::create(&path).map_err(|error| cannot(&path, &error))?);
        writeln!(input, "# input of {pipeline}").map_err(|error| cannot(&path, &error))?;
        let stopped = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            let listening = flag::register(signal, stopped.clone());
            listening.map_err(|error| Failure::failed(format!("cannot listen to signals: {error}")))?;
        }
        let until = args.duration.map(|duration| Instant::now() + duration);
        Ok(Recording {
            path,
            input,
            left: args.limit,
            until,
            stopped,
            records: 0,
            missed: 0,
            breaks: 0,
            header: None,
            pending: Vec::new(),
            has_chunks: false,
            results: String::new(),
            dead: BTreeMap::new(),
            refusal: None,
        })
    }

    fn is_finished(&self) -> bool {
        let is_late = self.until.is_some_and(|until| Instant::now() >= until);
        self.left == 0 || is_late || self.stopped.load(Ordering::Relaxed)
    }

    /// Records until finished, reconnecting if the pipeline moves.
    fn follow(&mut self, client: &ClusterClient, name: &str, mut place: PipelineUrl) -> Result<(), Failure> {
        let mut has_run = false;
        let mut is_interrupted = false;
        while !self.is_finished() {
            // The ids of a run are positions, which a restart can change.
            let resolved = if has_run && client.targets_worker() {
                names::resolve_one(client, name).map(|found| place = found)
            } else {
                Ok(())
            };
            match resolved.and_then(|()| self.connect(client, &place.path).map_err(|failure| place.explain(failure))) {
                Ok(stream) => {
                    if has_run {
                        self.mark_break()?;
                    } else {
                        say_line!("rarog record: recording; press Ctrl-C to stop");
                    }
                    has_run = true;
                    self.read_stream(client, stream)?;
                    is_interrupted = !self.is_finished();
                }
                Err(failure) if has_run && is_transient(&failure) => {}
                Err(failure) if self.records > 0 && failure.code == exit::FAILED => {
                    say_line!("rarog record: the recording ends here: {}", failure.message);
                    break;
                }
                Err(failure) => return Err(failure),
            }
            if !self.is_finished() {
                thread::sleep(PAUSE);
            }
        }
        if is_interrupted { self.mark_break() } else { Ok(()) }
    }

    fn mark_break(&mut self) -> Result<(), Failure> {
        self.breaks += 1;
        self.write("# the pipeline was unavailable: records from that period are missing")
    }

    fn connect(&mut self, client: &ClusterClient, path: &str) -> Result<StreamedResponse, Failure> {
        self.pending.clear();
        if !self.has_chunks {
            match client.follow(&format!("{path}/recording?limit={}", self.left)) {
                Ok(stream) => return Ok(stream),
                Err(failure) => self.refusal = failure.message.lines().next().map(str::to_owned),
            }
        }
        client.follow(&format!("{path}/tap?raw=true&recording={}", self.left)).inspect_err(|_| self.refusal = None)
    }

    fn read_stream(&mut self, client: &ClusterClient, mut stream: StreamedResponse) -> Result<(), Failure> {
        let mut events = EventStreamParser::default();
        while !self.is_finished() {
            match client.block_on(async { tokio::time::timeout(POLL_INTERVAL, stream.chunk()).await }) {
                Err(_) => {}
                Ok(Ok(Some(chunk))) => events.feed(&chunk).iter().try_for_each(|event| self.handle_event(event))?,
                // Treat an error as the end of the stream.
                Ok(_) => return Ok(()),
            }
        }
        Ok(())
    }

    fn handle_event(&mut self, event: &ServerSentEvent) -> Result<(), Failure> {
        if self.left == 0 {
            return Ok(());
        }
        if event.kind == MISSED {
            let missed: Value = serde_json::from_str(&event.data).unwrap_or_default();
            let missed = missed["missed"].as_u64().unwrap_or(0);
            self.missed += missed;
            return self.write(&RecordingItem::Missed(missed).into_line());
        }
        if is_header(&event.data) {
            if self.has_chunks && self.header.as_ref() != Some(&event.data) {
                say_line!("rarog record: the sources of the pipeline have changed, so the recording ends here");
                self.left = 0;
                return Ok(());
            }
            self.header = Some(event.data.clone());
        }
        match RecordingItem::from_line(event.data.clone()) {
            RecordingItem::ChunkEnd => return self.complete_chunk(),
            // After a break, a replay continues with its own state.
            RecordingItem::Input(line) if self.has_chunks && is_preamble(&line) => {}
            RecordingItem::Warning(_) if self.has_chunks => {}
            item => self.pending.push(item),
        }
        Ok(())
    }

    fn complete_chunk(&mut self) -> Result<(), Failure> {
        self.has_chunks = true;
        for item in std::mem::take(&mut self.pending) {
            match item {
                RecordingItem::Result(line) => self.results.extend([&line, "\n"]),
                RecordingItem::Dead(reason) => *self.dead.entry(reason).or_default() += 1,
                RecordingItem::Warning(text) => {
                    let cause = self.refusal.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
                    say_line!("rarog record: warning: {text}{cause}");
                    self.write(&format!("# {text}"))?;
                }
                other => self.add_input(&other.into_line())?,
            }
        }
        Ok(())
    }

    fn add_input(&mut self, line: &str) -> Result<(), Failure> {
        if !line.starts_with('#') {
            self.records += 1;
            self.left = self.left.saturating_sub(1);
        }
        self.write(line)
    }

    fn write(&mut self, line: &str) -> Result<(), Failure> {
        let written = writeln!(self.input, "{line}");
        written.map_err(|error| Failure::usage(files::cannot_write(&self.path, &error)))
    }
}

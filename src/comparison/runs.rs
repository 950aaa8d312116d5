//! Runs both versions, each on a thread of its own, and passes their results on.

use super::results::{EncodedResult, ResultPairs, Version};
use parking_lot::{Condvar, Mutex};
use rarog_api::types::{ComparedInput, ComparisonProgress, ComparisonReport, Moment};
use rarog_connectors::connector::ConnectionState;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::rt;
use rarog_dataflow::run::{CompletedChunk, OutputRows};
use rarog_lang::plan::Plan;
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::output::delivery::causes::unique;
use rarog_runtime::output::results::{ResultFormat, ResultObserver};
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::on_files::FilePipeline;
use rarog_runtime::run::replay::FileInputs;
use rarog_runtime::run::report::RunContext;
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::stop::Stop;
use rarog_server::run::{LiveRun, NamedPlan, RunSettings};
use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// A program with more unpaired results waits while it is ahead in event time.
const LEAD_RESULTS: usize = 1 << 16;
const NOTES: usize = 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A program, with what only it reads.
pub struct ComparedVersions<T> {
    /// `None` for a new pipeline.
    pub before: Option<(Plan, T)>,
    pub now: (Plan, T),
}

pub struct ComparisonContext<'c> {
    pub secrets: Secrets,
    pub stop: Arc<Stop>,
    pub on_progress: &'c dyn Fn(ComparisonProgress),
}

#[derive(Debug, Default)]
struct SharedResults {
    state: Mutex<ComparedSoFar>,
    has_advanced: Condvar,
    has_ended: Condvar,
}

#[derive(Debug, Default)]
struct ComparedSoFar {
    pairs: ResultPairs,
    /// By version. `None` once it has ended.
    reached: [Option<ReachedInput>; 2],
    notes: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ReachedInput {
    time: Option<i64>,
    records: u64,
}

#[derive(Debug)]
struct VersionObserver {
    version: Version,
    shared: Arc<SharedResults>,
}

impl ResultObserver for VersionObserver {
    fn completed(&self, CompletedChunk { chunk, outputs, .. }: &CompletedChunk, encoders: &[Option<ResultEncoder>]) {
        let mut text = Vec::new();
        let mut encoded = Vec::new();
        for OutputRows { node, rows } in outputs {
            let Some(encoder) = &encoders[*node as usize] else { continue };
            for row in 0..rows.len() {
                let start = text.len();
                encoder.jsonl(&mut text, rows, row);
                encoded.push((rows, row, chunk.cause_of(rows, row).unwrap_or_else(unique), start..text.len() - 1));
            }
        }
        let text = str::from_utf8(&text).expect("JSON is UTF-8");
        let VersionObserver { version, shared } = self;
        let mut state = shared.state.lock();
        for (rows, row, cause, span) in encoded {
            let result = EncodedResult { event: rows.event.get(row), cause, time: rows.time[row], line: &text[span] };
            state.pairs.add(*version, result);
        }
        if let (Some(reached), None) = (&mut state.reached[*version as usize], &chunk.slice) {
            reached.records += chunk.clocks.len() as u64;
            reached.time = reached.time.max(chunk.clocks.last().copied());
        }
        shared.has_advanced.notify_all();
        shared.has_advanced.wait_while(&mut state, |state| {
            let [own, other] = [*version, version.other()].map(|version| state.reached[version as usize]);
            state.pairs.unpaired(*version) > LEAD_RESULTS && other.is_some() && own > other
        });
    }
}

impl SharedResults {
    /// Returns a reporter that keeps warnings.
    fn reporter(self: &Arc<Self>, secrets: Secrets) -> Reporter {
        let shared = self.clone();
        Reporter::new(move |line| {
            let Some((_, note)) = line.split_once("warning: ") else { return };
            let notes = &mut shared.state.lock().notes;
            if notes.len() < NOTES {
                notes.insert(without_url_secrets(&secrets.redact_text(note)));
            }
        })
    }

    /// Returns once both versions have ended.
    fn report_progress(&self, on_progress: &dyn Fn(ComparisonProgress)) {
        loop {
            let mut state = self.state.lock();
            self.has_ended.wait_while_for(&mut state, |state| state.reached != [None; 2], PROGRESS_INTERVAL);
            let Some(ReachedInput { time, records }) = state.reached.into_iter().flatten().min() else { return };
            drop(state);
            let event_time = time.and_then(|ns| u64::try_from(ns / 1_000_000).ok()).map(Moment);
            on_progress(ComparisonProgress { events_in: records, event_time });
        }
    }
}

/// Lets the other version go on, also after a panic.
struct VersionGuard<'r>(Version, &'r SharedResults);

impl Drop for VersionGuard<'_> {
    fn drop(&mut self) {
        let VersionGuard(version, shared) = self;
        shared.state.lock().reached[*version as usize] = None;
        shared.has_advanced.notify_all();
        shared.has_ended.notify_all();
    }
}

fn compare<T: Send>(
    ComparedVersions { before, now }: ComparedVersions<T>,
    ComparisonContext { secrets, stop, on_progress }: ComparisonContext,
    run: impl Fn(Plan, T, &RunContext) -> Result<ComparedInput, Box<dyn Error>> + Sync,
) -> Result<ComparisonReport, String> {
    let shared = Arc::new(SharedResults::default());
    let versions = [(Version::Before, before), (Version::Now, Some(now))];
    for (version, program) in &versions {
        let Some((plan, _)) = program else { continue };
        let mut state = shared.state.lock();
        state.reached[*version as usize] = Some(ReachedInput::default());
        for (node, _) in (0..).zip(&plan.nodes).filter(|(_, node)| node.op.emits_results()) {
            plan.event_of(node).inspect(|event| state.pairs.expect(event));
        }
    }
    let failure = Mutex::new(None);
    let run = |version: Version, plan: Plan, input: T| {
        let _running = VersionGuard(version, &shared);
        let context = RunContext {
            output: ResultFormat::Observed(Arc::new(VersionObserver { version, shared: shared.clone() })),
            dead: DeadFile::default(),
            reporter: shared.reporter(secrets.clone()),
            stop: stop.clone(),
            secrets: secrets.clone(),
        };
        run(plan, input, &context).unwrap_or_else(|error| {
            let program = if version == Version::Before { "deployed" } else { "edited" };
            let reason = without_url_secrets(&secrets.redact_text(&error.to_string()));
            failure.lock().get_or_insert(format!("the {program} program: {reason}"));
            stop.request();
            ComparedInput::default()
        })
    };
    let [input_before, input_now] = thread::scope(|scope| {
        let run = &run;
        let threads = versions
            .map(|(version, program)| program.map(|(plan, input)| scope.spawn(move || run(version, plan, input))));
        shared.report_progress(on_progress);
        threads.map(|thread| thread.map(|thread| thread.join().expect("a comparison does not panic")))
    });
    if let Some(failure) = failure.into_inner().or_else(|| stop.is_requested().then(|| "it was cancelled".into())) {
        return Err(failure);
    }
    let ComparedSoFar { pairs, notes, .. } = std::mem::take(&mut *shared.state.lock());
    let input_now = input_now.unwrap_or_default();
    let input_before = input_before.unwrap_or(input_now);
    Ok(ComparisonReport { streams: pairs.finish(), input_before, input_now, notes: notes.into_iter().collect() })
}

pub fn on_files(
    versions: ComparedVersions<FileInputs>,
    context: ComparisonContext,
) -> Result<ComparisonReport, String> {
    compare(versions, context, |plan, inputs, context| {
        let (pipeline, job) =
            FilePipeline::open(&plan, None, &inputs, Default::default(), Default::default(), context)?;
        rt::run(job, 1)?;
        let FilePipeline { replay, report, env, .. } = pipeline;
        if let Some(failure) = replay.failure().or_else(|| report.unusable_input(&env)) {
            return Err(failure.into());
        }
        Ok(ComparedInput {
            events_in: env.counters.records.load(Ordering::Relaxed),
            dead_letters: report.dead_letters(),
        })
    })
}

pub(super) fn on_past(
    versions: ComparedVersions<()>,
    settings: &RunSettings,
    context: ComparisonContext,
) -> Result<ComparisonReport, String> {
    compare(versions, context, |plan, (), context| {
        let name = "comparison";
        let program = NamedPlan {
            name: name.into(),
            path: name.into(),
            plan: Arc::new(plan),
            source: "".into(),
            flat_source: None,
        };
        let unnamed = |error: String| error.strip_prefix("comparison: ").unwrap_or(&error).to_owned();
        let run = LiveRun::start(vec![program], context, settings).map_err(|error| unnamed(error.to_string()))?;
        let live = run.pipelines().next().expect("it has started").live();
        let (running, ended) = mpsc::channel();
        let limit = settings.options.connect_timeout.unwrap_or(Duration::MAX);
        let (outcome, outage) = thread::scope(|scope| {
            let watch = scope.spawn(|| long_outage(live, limit, ended).inspect(|_| context.stop.request()));
            let outcome = run.wait(context);
            drop(running);
            (outcome, watch.join().ok().flatten())
        });
        outage.map_or(outcome.map_err(|error| error.to_string()), Err)?;
        match live.unusable_input() {
            Some(failure) => Err(failure.into()),
            None => Ok(ComparedInput { events_in: live.records(), dead_letters: live.dead_letters() }),
        }
    })
}

/// Returns once a source has been down for `limit`, or else with `None` when the run has `ended`.
fn long_outage(live: &LivePipeline, limit: Duration, ended: Receiver<()>) -> Option<String> {
    let mut connected_at = Instant::now();
    while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let down = live.needed_ends().into_iter().find_map(|end| match end.state {
            ConnectionState::Disconnected(reason) => Some((end.name.connector, reason)),
            _ => None,
        });
        match down {
            None => connected_at = Instant::now(),
            Some((connector, reason)) if connected_at.elapsed() > limit => {
                return Some(format!("connector {connector} has been down for {} s: {reason}", limit.as_secs()));
            }
            Some(_) => {}
        }
    }
    None
}

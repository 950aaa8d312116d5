//! Runs a plan on one thread without sending outputs, and collects the data for a `why` query or a trial.

use super::question::{Question, Subject, result_nodes};
use super::reader::TraceReader;
use crate::collector::Enricher;
use parking_lot::Mutex;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::observe::trace::{RowId, Tracer};
use rarog_dataflow::rt::{DataflowThread, Intake, PipelineJob, PullResult, StartPoint, outputs_in_order};
use rarog_dataflow::run::{CompletedChunk, Host, OutputRows, RunEnvironment};
use rarog_dataflow::table::enrichment::EnrichRequest;
use rarog_lang::explanation::Explanation;
use rarog_lang::plan::{NodeId, Op, Plan};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Limits on the number of retained results and log lines, and on the size of each.
const SHOWN: usize = 100;
const SHOWN_BYTES: usize = 4096;
const DEAD_LETTERS: usize = 10_000;

pub struct TracedReplay {
    pub plan: Arc<Plan>,
    pub env: Arc<RunEnvironment>,
    question: Option<Question>,
    /// The trace's memory limit.
    trace_bytes: usize,
    result_nodes: Vec<NodeId>,
    encoders: Vec<Option<ResultEncoder>>,
    pub(crate) enricher: Enricher,
    /// Whether the input is read to its end although the answer is known.
    pub reads_all: bool,
    is_done: AtomicBool,
    pub found: Mutex<Findings>,
}

#[derive(Default)]
pub struct Findings {
    pub result_count: u64,
    /// The number of each result in the trace.
    pub numbers: BTreeMap<RowId, u64>,
    /// The numbers under which the accepted events are shown. By default they are counted.
    pub event_numbers: Vec<u64>,
    /// The requested result.
    result: Option<RowId>,
    pub first_results: Vec<String>,
    pub dead: Vec<DeadRecord>,
    pub log: Vec<String>,
    /// Whether the replay has resumed from a snapshot that earlier input has contributed to.
    pub has_earlier_input: bool,
    /// Whether the trace has reached its memory limit.
    pub is_full: bool,
    /// The chunks from this one on are not traced.
    end: Option<u64>,
}

/// Ends the input, but not event time, when the replay has what it needs.
struct EndableIntake(Arc<dyn Intake>, Arc<TracedReplay>);

impl Intake for EndableIntake {
    fn pull(&self) -> PullResult {
        if self.1.is_done.load(Ordering::Relaxed) { PullResult::End } else { self.0.pull() }
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.0.on_data(wake);
    }
}

impl TracedReplay {
    pub fn new(
        plan: Arc<Plan>,
        env: RunEnvironment,
        question: Option<Question>,
        trace_bytes: usize,
        enricher: Enricher,
    ) -> TracedReplay {
        let result_nodes = result_nodes(&plan, question.as_ref().and_then(|question| question.stream));
        let encoder = |node| result_nodes.contains(&node).then(|| ResultEncoder::of_node(&plan, node));
        TracedReplay {
            env: Arc::new(RunEnvironment { tracer: question.as_ref().map(|_| Tracer::default()), ..env }),
            encoders: (0..plan.nodes.len() as NodeId).map(encoder).collect(),
            plan,
            question,
            trace_bytes,
            result_nodes,
            enricher,
            reads_all: false,
            is_done: AtomicBool::new(false),
            found: Mutex::default(),
        }
    }

    /// Returns `false` if it was cancelled after `timeout`.
    pub fn run(
        self: &Arc<Self>,
        intake: Arc<dyn Intake>,
        clock_mode: ClockMode,
        start: StartPoint,
        timeout: Option<Duration>,
    ) -> Result<bool, String> {
        self.found.lock().has_earlier_input = start.states.values().any(|state| state.has_keys());
        let plan = self.plan.clone();
        let env = self.env.clone();
        let intake = EndableIntake(intake, self.clone());
        let job = PipelineJob { plan, host: self.clone(), env, intake: Arc::new(intake), clock_mode, start };
        let thread = DataflowThread::start("rarog-why").map_err(|error| error.to_string())?;
        let running = thread.install(job).map_err(|error| error.to_string())?;
        if timeout.is_some_and(|timeout| !running.end().wait_for(timeout)) {
            running.drop_now();
            return Ok(false);
        }
        running.wait().map(|()| true).map_err(|error| error.to_string())
    }

    /// Answers the question after the run.
    pub fn explain(&self, is_live: bool) -> Result<Explanation, String> {
        let (Some(question), Some(tracer)) = (&self.question, &self.env.tracer) else {
            return Ok(Explanation::default());
        };
        let trace = tracer.trace();
        let found = self.found.lock();
        let reader = TraceReader::new(&self.plan, &trace, &found, is_live);
        let result = match question.subject {
            Subject::Raised { chunk, node, key_hash } => match self.plan.nodes.get(node as usize).map(|of| &of.op) {
                Some(Op::Alarm(alarm)) => reader.alarm(node, alarm).raised(chunk, key_hash),
                _ => None,
            },
            _ => found
                .result
                .filter(|row| trace.rows(row.chunk, row.node).is_some_and(|rows| rows.len() > row.row as usize)),
        };
        let mut explanation = match (&question.subject, result) {
            (Subject::Key { field, value }, _) => reader.stories(question, field, value),
            (_, Some(result)) => reader.origins(result, question.limit),
            (Subject::Raised { .. }, None) => {
                return Err("the input that is available does not raise this alarm".into());
            }
            (_, None) if self.result_nodes.is_empty() => {
                return Err("there is no .emit, .to or .alert to have results".into());
            }
            (Subject::Numbered(number), None) if found.result_count > 0 => {
                return Err(format!("there is no result {number}; the last one is {}", found.result_count));
            }
            (_, None) => {
                return Err("there is no result in the input that is available; ask for a key to see why not".into());
            }
        };
        if found.has_earlier_input && !is_live {
            explanation.notes.push("the recording starts with state, whose events and rows are not shown".into());
        }
        if found.is_full {
            let times =
                trace.chunks.values().flat_map(|of| of.chunk.clocks.first().into_iter().chain(of.chunk.clocks.last()));
            let [from, to] =
                [times.clone().min(), times.max()].map(|time| super::reader::time_text(*time.unwrap_or(&0)));
            let limit = self.trace_bytes as f64 / 1e6;
            explanation.notes.push(format!(
                "the trace is limited to {limit:.1} MB and covers only {from} to {to}; use from for a later part"
            ));
        }
        let unread = self.env.counters.unread.get().filter(|_| matches!(question.subject, Subject::Key { .. }));
        explanation.notes.extend(unread.cloned());
        Ok(explanation)
    }

    fn add_results(&self, completed: &CompletedChunk, found: &mut Findings) {
        let outputs: Vec<&OutputRows> =
            completed.outputs.iter().filter(|of| self.result_nodes.contains(&of.node)).collect();
        for (output, row) in outputs_in_order(&self.plan, &outputs) {
            let OutputRows { node, rows } = outputs[output];
            let number = found.result_count + 1;
            let id = RowId { chunk: completed.chunk.seq, node: *node, row: row as u32 };
            found.result_count = number;
            match self.question.as_ref().map(|question| &question.subject) {
                Some(Subject::Key { .. }) if found.end.is_none() => _ = found.numbers.insert(id, number),
                Some(Subject::Numbered(wanted)) if *wanted == number => found.result = Some(id),
                Some(Subject::Last) => found.result = Some(id),
                _ => {}
            }
            if let Some(encoder) = self.encoders[*node as usize].as_ref().filter(|_| found.first_results.len() < SHOWN)
            {
                let mut line = Vec::new();
                encoder.jsonl(&mut line, rows, row);
                found
                    .first_results
                    .push(String::from_utf8_lossy(&line[..line.len().min(SHOWN_BYTES)]).trim_end().into());
            }
        }
    }

    /// Drops the oldest chunks of a trace that is too large, unless the question is about them.
    fn limit_trace(&self, seq: u64, found: &mut Findings) {
        let (Some(question), Some(tracer)) = (&self.question, &self.env.tracer) else { return };
        let mut trace = tracer.trace();
        if let Subject::Row(row) = question.subject {
            found.result = Some(row).filter(|row| row.chunk <= seq);
        }
        let mut is_done = found.result.is_some() && !matches!(question.subject, Subject::Last);
        while trace.bytes() > self.trace_bytes && !is_done && found.end.is_none() {
            let Some((&number, oldest)) = trace.chunks.first_key_value().filter(|(oldest, _)| **oldest < seq) else {
                break;
            };
            found.is_full = true;
            is_done = matches!(question.subject, Subject::Key { .. })
                && oldest.chunk.clocks.last() >= Some(question.times.start());
            if !is_done {
                trace.remove(number);
                found.numbers = found.numbers.split_off(&RowId { chunk: number + 1, node: 0, row: 0 });
            }
        }
        if found.end.is_some_and(|end| end <= seq) {
            trace.remove(seq);
        } else if is_done && self.reads_all {
            found.end = Some(seq + 1);
        } else if is_done {
            self.is_done.store(true, Ordering::Relaxed);
        }
    }
}

impl Host for TracedReplay {
    fn completed(&self, completed: CompletedChunk) {
        let mut found = self.found.lock();
        self.add_results(&completed, &mut found);
        self.limit_trace(completed.chunk.seq, &mut found);
    }

    fn dead(&self, mut record: DeadRecord) {
        let mut found = self.found.lock();
        record.raw.truncate(SHOWN_BYTES);
        let has_room = found.dead.len() < DEAD_LETTERS;
        found.dead.extend(has_room.then_some(record));
    }

    fn print(&self, line: String) {
        let mut found = self.found.lock();
        let has_room = found.log.len() < SHOWN;
        found.log.extend(has_room.then(|| line.chars().take(SHOWN_BYTES).collect()));
    }

    fn log(&self, level: &str, line: String) {
        self.print(format!("{level}: {line}"));
    }

    fn enrich(&self, request: EnrichRequest) {
        (self.enricher)(request);
    }
}

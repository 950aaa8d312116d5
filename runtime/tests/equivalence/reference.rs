//! The reference run: one thread reads the merged input as one source, without an intake, idleness or checkpoints.

use crate::case::Case;
use crate::case::fleet::HORIZON_TICKS;
use crate::case::input::{Record, RecordKind};
use crate::outcome::{Collector, device_results};
use crate::simulation::{ORIGIN_MS, wall_at};
use parking_lot::Mutex;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DecodedChunk, Decoder, TimeCarryChain};
use rarog_dataflow::rt::{self, Intake, PipelineJob, PullResult, StartPoint};
use rarog_dataflow::run::RunEnvironment;
use rarog_lang::plan::{Node, Op, Plan};
use std::collections::VecDeque;
use std::sync::Arc;

/// All windows and deadlines have passed by then.
const END: i64 = 3_600_000;

struct Chunks(Mutex<VecDeque<DecodedChunk>>);

impl Intake for Chunks {
    fn pull(&self) -> PullResult {
        self.0.lock().pop_front().map_or(PullResult::End, |chunk| PullResult::Chunk(Box::new(|| chunk)))
    }

    fn on_data(&self, _wake: Box<dyn Fn() + Send + Sync>) {}
}

pub fn run(case: &Case, plan: &Arc<Plan>) -> Result<Vec<String>, String> {
    let mut merged = if plan.needs_time_order() { case.with_sorted_files().merged() } else { case.merged() };
    if case.is_jittered {
        merged.sort_by_key(|record| record.time);
    }
    let (plan, foreign) = before_first_event(&merged, plan);
    let mut input = ReferenceInput::new(&plan);
    let mut now = case.start;
    input.push(Some(now), &[]);
    let foreign = Vec::from_iter(merged.drain(..foreign));
    now = foreign.iter().filter_map(|record| record.usable_time()).fold(now, i64::max);
    input.push_without_clocks(Some(now), &payloads(&foreign));
    // The wall clock matters only to timers and to future-dated rows.
    for records in merged.split_inclusive(|record| record.kind == RecordKind::FutureRow) {
        now = records.iter().filter_map(|record| record.usable_time()).fold(now, i64::max);
        input.push(Some(now), &payloads(records));
    }
    if !case.has_end() {
        now = END;
        input.push(Some(now), &[unread_event(END)]);
    }
    input.end(Some(now));
    input.run()
}

/// Empty windows without keys begin with the first event of their own sources, and the reference has only one. Returns the
/// number of records before that event, which must not advance its clock. Without such an event, the returned plan has
/// `from_start: false`.
fn before_first_event(merged: &[Record], plan: &Arc<Plan>) -> (Arc<Plan>, usize) {
    let begins = |node: &Node| matches!(&node.op, Op::Window { empty: Some(_), key, .. } if key.is_empty());
    let mut plan = Plan::clone(plan);
    let mut first = None;
    for window in plan.nodes.iter_mut().filter(|node| begins(node)) {
        let inputs = || plan.streams[window.stream as usize].clock.iter().filter_map(|term| term.input);
        let is_read =
            |record: &Record| inputs().any(|input| *plan.inputs[input as usize].event == format!("E{}", record.topic));
        let own = merged.iter().position(|record| is_read(record) && record.usable_time().is_some());
        if own.is_none()
            && let Op::Window { from_start, .. } = &mut window.op
        {
            *from_start = false;
        }
        first = first.or(own);
    }
    (Arc::new(plan), first.unwrap_or(0))
}

/// Like [`replay`], for lines that begin with these records.
pub fn replay_merged(plan: &Arc<Plan>, merged: &[Record], lines: &[String]) -> Result<Vec<String>, String> {
    let (plan, foreign) = before_first_event(merged, plan);
    let mut input = ReferenceInput::new(&plan);
    input.push_without_clocks(None, &lines[..foreign]);
    input.push(None, &lines[foreign..]);
    input.end(None);
    input.run()
}

/// Returns the results of the devices of a fleet. With per-key clocks, each runs alone, unless the end of a file decides.
pub fn run_fleet(case: &Case, plan: &Arc<Plan>) -> Result<Vec<String>, String> {
    if !case.has_key_clocks() || case.has_end() {
        return replay(plan, &payloads(&case.with_witnesses().records)).map(device_results);
    }
    run_each_alone(case, plan)
}

pub fn run_each_alone(case: &Case, plan: &Arc<Plan>) -> Result<Vec<String>, String> {
    let alone = case.keys().into_iter().map(|key| run_alone(&case.with_only_key(key), plan));
    Ok(alone.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Returns the results of one device, after which time passes until everything has fired.
pub fn run_alone(case: &Case, plan: &Arc<Plan>) -> Result<Vec<String>, String> {
    let mut input = ReferenceInput::new(plan);
    input.push(None, &payloads(&case.records));
    input.advance(wall_at(horizon(case)));
    input.end(None);
    input.run().map(device_results)
}

/// Runs on JSON lines without a wall clock, as `--input` does.
pub fn replay(plan: &Arc<Plan>, lines: &[String]) -> Result<Vec<String>, String> {
    let mut input = ReferenceInput::new(plan);
    input.push(None, lines);
    input.end(None);
    input.run()
}

/// Returns the results that the lines have fired, before more input or its end is known.
pub fn replay_unfinished(plan: &Arc<Plan>, lines: &[String]) -> Result<Vec<String>, String> {
    let mut input = ReferenceInput::new(plan);
    input.push(None, lines);
    input.run()
}

/// Returns a time by which everything has fired, on the clock that is furthest ahead.
pub fn horizon(case: &Case) -> i64 {
    case.records.iter().map(Record::timestamp).max().unwrap_or(0) + HORIZON_TICKS * case.tick()
}

pub fn payloads(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| record.payload(Some(ORIGIN_MS))).collect()
}

/// Returns an event that only advances the clock of its source.
pub fn unread_event(time: i64) -> String {
    event("Unread", 0, wall_at(time))
}

pub fn event(event_type: &str, key: i64, epoch_ns: i64) -> String {
    let time = jiff::Timestamp::from_nanosecond(epoch_ns.into()).unwrap();
    format!(r#"{{"event_type":"{event_type}","k":{key},"ts":"{time}"}}"#)
}

struct ReferenceInput<'p> {
    plan: &'p Arc<Plan>,
    decoder: Decoder,
    times: TimeCarryChain,
    chunks: VecDeque<DecodedChunk>,
}

impl<'p> ReferenceInput<'p> {
    fn new(plan: &'p Arc<Plan>) -> ReferenceInput<'p> {
        ReferenceInput { plan, decoder: Decoder::new(plan), times: TimeCarryChain::default(), chunks: VecDeque::new() }
    }

    fn push(&mut self, now: Option<i64>, lines: &[String]) {
        let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
        self.decode(Chunk { now: now.map(wall_at), ..Chunk::default() }, &text);
    }

    fn push_without_clocks(&mut self, now: Option<i64>, lines: &[String]) {
        if !lines.is_empty() {
            self.push(now, lines);
            self.chunks.back_mut().expect("it was just added").chunk.stop_clocks();
        }
    }

    /// As an embedded session does.
    fn advance(&mut self, time: i64) {
        let seq = self.chunks.len() as u64;
        let chunk = Chunk { seq, clocks: vec![time].into(), ticks: Some(time), ..Chunk::default() };
        self.chunks.push_back(DecodedChunk::empty(chunk, self.plan.inputs.len()));
    }

    fn end(&mut self, now: Option<i64>) {
        self.decode(Chunk { now: now.map(wall_at), end: true, ..Chunk::default() }, "");
    }

    fn decode(&mut self, chunk: Chunk, text: &str) {
        let chunk = Chunk { seq: self.chunks.len() as u64, ..chunk };
        self.chunks.push_back(self.decoder.lines(chunk, text.as_bytes(), &self.times.carry()));
    }

    fn run(self) -> Result<Vec<String>, String> {
        let collector = Collector::new(self.plan);
        let job = PipelineJob {
            plan: self.plan.clone(),
            host: collector.clone(),
            env: Arc::new(RunEnvironment::new(self.plan)),
            intake: Arc::new(Chunks(Mutex::new(self.chunks))),
            clock_mode: ClockMode::REPLAY,
            start: StartPoint::default(),
        };
        rt::run(job, 1).map_err(|error| format!("the reference run failed: {error}"))?;
        Ok(collector.lines())
    }
}

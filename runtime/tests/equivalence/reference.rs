//! The reference run: one thread reads the merged input as one source, without an intake, idleness or checkpoints.

use crate::case::Case;
use crate::case::input::RecordKind;
use crate::outcome::Collector;
use crate::simulation::{ORIGIN_MS, wall_at};
use parking_lot::Mutex;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{self, Counters, DecodedChunk, Intake, PipelineJob, PullResult, StartPoint};
use rarog_lang::plan::Plan;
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
    run_until(case, plan, END)
}

/// Event time stops just after `end`, so that sessions and runs whose deadline is `end` have fired.
pub fn run_until(case: &Case, plan: &Arc<Plan>, end: i64) -> Result<Vec<String>, String> {
    let decoder = Decoder::new(plan);
    let mut times = TimeCarryChain::default();
    let mut chunks = VecDeque::new();
    let mut push = |now: i64, text: String, end: bool| {
        let chunk = Chunk { seq: chunks.len() as u64, now: Some(wall_at(now)), end, ..Chunk::default() };
        chunks.push_back(decoder.lines(chunk, text.as_bytes(), &times.carry()));
    };
    let mut now = case.start;
    push(now, String::new(), false);
    // The wall clock matters only to timers and to future-dated rows.
    for records in case.merged().split_inclusive(|record| record.kind == RecordKind::FutureRow) {
        now = records.iter().filter_map(|record| record.usable_time()).fold(now, i64::max);
        push(now, records.iter().map(|record| record.payload(Some(ORIGIN_MS)) + "\n").collect(), false);
    }
    if !case.has_end() {
        now = end;
        let time = jiff::Timestamp::from_nanosecond((wall_at(end) + 1_000).into()).unwrap();
        push(now, format!("{{\"event_type\":\"Unread\",\"ts\":\"{time}\"}}\n"), false);
    }
    push(now, String::new(), end == END);
    let collector = Collector::new(plan);
    let job = PipelineJob {
        plan: plan.clone(),
        host: collector.clone(),
        counters: Arc::new(Counters::new(plan)),
        intake: Arc::new(Chunks(Mutex::new(chunks))),
        clock_mode: ClockMode { sources: 1, replay: true },
        start: StartPoint::default(),
    };
    rt::run(job, 1).map_err(|error| format!("the reference run failed: {error}"))?;
    Ok(collector.lines())
}

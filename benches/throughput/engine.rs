//! `engine PROGRAM EVENTS [--live]`: runs a program on JSON lines or CSV, and prints the output count, the time per event and
//! the peak memory beyond the input. With `--live`, the events arrive now, and alarms have their default clocks.
//!
//! It needs only the compiler and the dataflow, so it builds in a third of the time of `rarog`.

use parking_lot::Mutex;
use rarog_dataflow::batch::{Chunk, Listened};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, Decoder, TEXT_CHUNK_BYTES, TimeCarryChain};
use rarog_dataflow::rt::{self, Intake, PipelineJob, PullResult};
use rarog_dataflow::run::{CompletedChunk, Host, RunEnvironment};
use rarog_dataflow::text::{FormGuess, TextCutter, guess};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, UNIX_EPOCH};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Replay {
    decoder: Decoder,
    /// The wall-clock time of a live run.
    now: Option<i64>,
    state: Mutex<ReplayState>,
}

#[derive(Default)]
struct ReplayState {
    rest: &'static [u8],
    /// Set if the events are not JSON lines.
    cutter: Option<TextCutter>,
    chunks: u64,
    carries: TimeCarryChain,
    decoding: Duration,
    outputs: usize,
}

impl Intake for Replay {
    fn pull(&self) -> PullResult {
        let state = &mut *self.state.lock();
        if state.rest.is_empty() {
            return PullResult::End;
        }
        let chunk_bytes = self.decoder.chunk_bytes();
        let line_end = state.rest.get(chunk_bytes..).and_then(|beyond| memchr::memchr(b'\n', beyond));
        let (lines, rest) = state.rest.split_at(line_end.map_or(state.rest.len(), |end| chunk_bytes + end + 1));
        let listening = self.now.map(|until| Arc::new(vec![Listened { until, ..Listened::default() }]));
        let chunk = Chunk { seq: state.chunks, end: rest.is_empty(), now: self.now, listening, ..Chunk::default() };
        let began = Instant::now();
        let carry = state.carries.carry();
        let decoded = match &mut state.cutter {
            None => self.decoder.lines(chunk, lines, &carry),
            Some(cutter) => {
                cutter.push(lines);
                self.decoder.text(chunk, &cutter.cut(true, || None).expect("the lines are whole rows"), 0, &carry)
            }
        };
        (state.rest, state.chunks, state.decoding) = (rest, state.chunks + 1, state.decoding + began.elapsed());
        PullResult::Chunk(Box::new(|| decoded))
    }

    fn on_data(&self, _: Box<dyn Fn() + Send + Sync>) {}
}

impl Host for Replay {
    fn completed(&self, completed: CompletedChunk) {
        self.state.lock().outputs += completed.outputs.iter().map(|output| output.rows.len()).sum::<usize>();
    }

    fn dead(&self, record: DeadRecord) {
        assert_eq!(record.reason, "late", "a record is invalid: {}", record.detail);
    }

    fn print(&self, _: String) {}

    fn log(&self, _: &str, _: String) {}
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let (program, events, now) = match &arguments[..] {
        [program, events] => (program, events, None),
        [program, events, flag] if flag == "--live" => (program, events, Some(UNIX_EPOCH.elapsed()?.as_nanos() as i64)),
        _ => return Err("usage: engine PROGRAM EVENTS [--live]".into()),
    };
    let compiled = rarog_lang::compile::compile(&std::fs::read_to_string(program)?, &Default::default());
    let mut plan = compiled.plan.ok_or_else(|| format!("{:?}", compiled.diagnostics))?;
    if now.is_some() {
        plan.add_default_clocks();
    }
    let plan = Arc::new(plan);
    let mut state = ReplayState { rest: std::fs::read(events)?.leak(), ..ReplayState::default() };
    let input_kib = state.rest.len() / 1024;
    if let FormGuess::Form { form, begin, .. } =
        guess(&state.rest[..state.rest.len().min(TEXT_CHUNK_BYTES)], false, None, &Default::default())
    {
        state.rest = &state.rest[begin as usize..];
        state.cutter = Some(TextCutter::new(&form, begin, None));
    }
    let replay = Arc::new(Replay { decoder: Decoder::new(&plan), now, state: Mutex::new(state) });
    let env = Arc::new(RunEnvironment::new(&plan));
    let clock_mode = if now.is_some() { ClockMode::live(1) } else { ClockMode::REPLAY };
    let host = replay.clone();
    let intake = replay.clone();
    let began = Instant::now();
    rt::run(PipelineJob { plan, host, env: env.clone(), intake, clock_mode, start: Default::default() }, 1)?;
    let per_event = |time: Duration| time.as_nanos() as f64 / env.counters.records.load(Ordering::Relaxed) as f64;
    let ReplayState { outputs, decoding, .. } = *replay.state.lock();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    let kib = peak.map_or(0, |kib: usize| kib.saturating_sub(input_kib));
    let time = per_event(began.elapsed());
    println!("{outputs} outputs; {time:.1} ns per event, {:.1} decoding; {kib} KiB", per_event(decoding));
    Ok(())
}

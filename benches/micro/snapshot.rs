//! Measures how long a pipeline pauses to serialize its state: `cargo bench -p rarog-bench-micro --bench snapshot`.
//! Optional arguments set the key count and select the kinds of state.
//!
//! Each run fills the state and then updates a fraction of the keys between barriers, which travel in empty chunks.
//! `first` is the initial incremental snapshot, and `whole` is a full snapshot. `record` is the per-record time before
//! the first barrier, including decoding, which is the cost without checkpoints.

mod clock;

use clock::cpu_time;
use parking_lot::Mutex;
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, DecodedChunk, Decoder, TimeCarryChain};
use rarog_dataflow::rt::{self, Intake, PipelineJob, PullResult, StartPoint};
use rarog_dataflow::run::{CompletedChunk, Host, RunEnvironment};
use rarog_lang::plan::Plan;
use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

/// The kinds of state. The windows are long enough never to fire.
const KINDS: [(&str, &str); 10] = [
    ("running", "A .partition_by(k) .aggregate(n: count(), t: sum(v)) .emit(k: k, n: n, t: t)"),
    ("tumbling", "A .partition_by(k) .window(10h) .aggregate(n: count(), t: sum(v)) .emit(k: k, n: n, t: t)"),
    (
        "sliding",
        "A .partition_by(k) .window(10h, sliding: 5h) .aggregate(n: count(), t: sum(v)) .emit(k: k, n: n, t: t)",
    ),
    ("sessions", "A .partition_by(k) .window(session: 10h) .aggregate(n: count(), t: sum(v)) .emit(k: k, n: n, t: t)"),
    ("joined", "join(A as a, B as b) .on(a.k == b.k) .window(10h) .emit(k: a.k, b: b.v)"),
    ("left joined", "left_join(A as a, B as b) .on(a.k == b.k) .window(10h) .emit(k: a.k, b: b.v)"),
    ("sequences", "A as a -> B as b .within(10h) .max_runs(1) .partition_by(k) .emit(a: a.v, b: b.v)"),
    ("kleene", "A as a -> all A as r -> B as b .within(10h) .max_runs(1) .partition_by(k) .emit(a: a.v, n: count(r))"),
    ("waiting", "join(A as a, B as b) .watermark(out_of_order: 10h) .on(a.k == b.k) .window(1h) .emit(k: a.k, b: b.v)"),
    (
        "per key",
        "A .watermark(per: k) .partition_by(k) .window(10h) .aggregate(n: count(), t: sum(v)) .emit(k: k, n: n, t: t)",
    ),
];
/// Lines per chunk.
const LINES: usize = 50_000;
/// Pairs of the records between barriers (per thousand keys) and the number of barriers.
const CHANGES: [(usize, usize); 3] = [(10, 30), (100, 10), (1000, 3)];

type Waker = Box<dyn Fn() + Send + Sync>;

/// Supplies each chunk only after the previous one has completed, and times the barrier chunks.
#[derive(Default)]
struct SerialIntake {
    chunks: Mutex<VecDeque<(Chunk, String)>>,
    in_flight: Mutex<Option<Duration>>,
    barriers: Mutex<Vec<(Duration, usize)>>,
    /// The total time of the chunks before the first barrier.
    before: Mutex<Duration>,
    wakers: Mutex<Vec<Waker>>,
    decoder: Option<Arc<Decoder>>,
}

impl Intake for SerialIntake {
    fn pull(&self) -> PullResult {
        let mut in_flight = self.in_flight.lock();
        if in_flight.is_some() {
            return PullResult::Pending;
        }
        let Some((chunk, lines)) = self.chunks.lock().pop_front() else { return PullResult::End };
        *in_flight = Some(cpu_time());
        let decoder = self.decoder.clone().expect("the decoder is set");
        let carry = TimeCarryChain::default().carry();
        PullResult::Chunk(Box::new(move || -> DecodedChunk { decoder.lines(chunk, lines.as_bytes(), &carry) }))
    }

    fn on_data(&self, wake: Waker) {
        self.wakers.lock().push(wake);
    }
}

struct TimingHost(Arc<SerialIntake>);

impl Host for TimingHost {
    fn completed(&self, completed: CompletedChunk) {
        let began = self.0.in_flight.lock().take();
        let elapsed = cpu_time() - began.expect("a chunk is in flight");
        let mut barriers = self.0.barriers.lock();
        match completed.states {
            Some(states) => barriers.push((elapsed, states.values().map(|state| state.len()).sum())),
            None if barriers.is_empty() => *self.0.before.lock() += elapsed,
            None => {}
        }
        drop(barriers);
        for wake in self.0.wakers.lock().iter() {
            wake();
        }
    }
    fn dead(&self, record: DeadRecord) {
        panic!("unexpected dead letter: {record:?}");
    }
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

fn plan(kind: &str) -> Arc<Plan> {
    let text = format!("event A:\n    k: int\n    v: int\nevent B:\n    k: int\n    v: int\nstream S = {kind}\n");
    let compiled = rarog_lang::compile::compile(&text, &Default::default());
    Arc::new(compiled.plan.unwrap_or_else(|| panic!("{text}: {:?}", compiled.diagnostics)))
}

/// Appends chunks with one record per key, followed by an empty barrier chunk.
fn round(chunks: &mut VecDeque<(Chunk, String)>, keys: impl Iterator<Item = usize>, barrier: Barrier) {
    let keys: Vec<usize> = keys.collect();
    let mut add = |lines: String, barrier: Barrier| {
        let seq = chunks.len() as u64;
        chunks.push_back((Chunk { seq, barrier, ..Chunk::default() }, lines));
    };
    for part in keys.chunks(LINES) {
        let mut lines = String::new();
        for key in part {
            writeln!(lines, r#"{{"type":"A","ts":1700000000000,"k":{key},"v":{}}}"#, key % 100).expect("infallible");
        }
        add(lines, Barrier::None);
    }
    add(String::new(), barrier);
}

fn measure(name: &str, kind: &str, keys: usize) {
    for (thousandths, rounds) in CHANGES {
        let plan = plan(kind);
        let mut chunks = VecDeque::new();
        round(&mut chunks, 0..keys, Barrier::Changes);
        let changed = keys * thousandths / 1000;
        for number in 0..rounds {
            // Spread the updates over the whole key space.
            let key = |at: usize| (at * 1000 / thousandths + number) % keys;
            round(&mut chunks, (0..changed).map(key), Barrier::Changes);
        }
        round(&mut chunks, 0..0, Barrier::Whole);
        let decoder = Some(Arc::new(Decoder::new(&plan)));
        let intake = Arc::new(SerialIntake { chunks: Mutex::new(chunks), decoder, ..SerialIntake::default() });
        let job = PipelineJob {
            env: Arc::new(RunEnvironment::new(&plan)),
            plan,
            host: Arc::new(TimingHost(intake.clone())),
            intake: intake.clone(),
            clock_mode: ClockMode::REPLAY,
            start: StartPoint::default(),
        };
        rt::run(job, 1).expect("the run succeeds");
        let barriers = std::mem::take(&mut *intake.barriers.lock());
        let first = barriers[0];
        let whole = barriers[rounds + 1];
        let mut between = barriers[1..=rounds].to_vec();
        between.sort_unstable();
        let ms = |(elapsed, _): (Duration, usize)| elapsed.as_secs_f64() * 1e3;
        let median = between[rounds / 2];
        let worst = between[rounds - 1];
        println!(
            "| {name} | {keys} | {} % | {:.1} | {:.1} | {:.1} | {:.1} | {:.1} | {:.0} |",
            thousandths as f64 / 10.0,
            ms(median),
            ms(worst),
            median.1 as f64 / 1e6,
            ms(first),
            ms(whole),
            intake.before.lock().as_nanos() as f64 / keys as f64
        );
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let (numbers, names): (Vec<String>, Vec<String>) =
        arguments.into_iter().partition(|argument| argument.parse::<usize>().is_ok());
    let keys = numbers.first().and_then(|number| number.parse().ok()).unwrap_or(100_000);
    println!("| state | keys | changed | median ms | max ms | median MB | first ms | whole ms | record ns |");
    println!("|---|---|---|---|---|---|---|---|---|");
    for (name, kind) in KINDS.iter().filter(|(name, _)| names.is_empty() || names.iter().any(|wanted| wanted == name)) {
        measure(name, kind, keys);
    }
}

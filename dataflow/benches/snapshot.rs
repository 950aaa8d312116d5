//! How long a pipeline is busy with writing its states down while it stands still: `cargo bench -p rarog-dataflow --bench snapshot`, with the number
//! of keys and the names of kinds of state if only some are wanted.
//!
//! Each kind has a state of so many keys, of which so many come again between two barriers; then a chunk without records passes with
//! the barrier. `first` is the one behind which there is no other to go on from, `whole` a copy that is by itself. `record` is what a
//! record takes before the first barrier, decoding included: so much does a pipeline that has no checkpoints.

use parking_lot::Mutex;
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{
    self, CompletedChunk, Counters, DeadRecord, DecodedChunk, Host, Intake, PipelineJob, PullResult, StartPoint,
};
use rarog_lang::plan::Plan;
use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// Kinds of state. Windows are so long that none fires.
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
/// Records that come between two barriers, in thousandths of the keys, and how many barriers there are.
const CHANGES: [(usize, usize); 3] = [(10, 30), (100, 10), (1000, 3)];

/// Time that this thread has had a processor for, where the system tells it; else the time of day.
fn used() -> Duration {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanos = stat.and_then(|stat| stat.split(' ').next()?.parse().ok());
    nanos.map_or_else(|| BEGAN.elapsed(), Duration::from_nanos)
}

type Waker = Box<dyn Fn() + Send + Sync>;

/// Gives one chunk after the other, each when the one before is through, and notes how long those with a barrier take.
#[derive(Default)]
struct OneByOne {
    chunks: Mutex<VecDeque<(Chunk, String)>>,
    under_way: Mutex<Option<Duration>>,
    barriers: Mutex<Vec<(Duration, usize)>>,
    /// All chunks before the first of them.
    before: Mutex<Duration>,
    wakers: Mutex<Vec<Waker>>,
    decoder: Option<Arc<Decoder>>,
}

impl Intake for OneByOne {
    fn pull(&self) -> PullResult {
        let mut under_way = self.under_way.lock();
        if under_way.is_some() {
            return PullResult::Pending;
        }
        let Some((chunk, lines)) = self.chunks.lock().pop_front() else { return PullResult::End };
        *under_way = Some(used());
        let decoder = self.decoder.clone().expect("it was made with one");
        let carry = TimeCarryChain::default().carry();
        PullResult::Chunk(Box::new(move || -> DecodedChunk { decoder.lines(chunk, lines.as_bytes(), &carry) }))
    }

    fn on_data(&self, wake: Waker) {
        self.wakers.lock().push(wake);
    }
}

struct Through(Arc<OneByOne>);

impl Host for Through {
    fn completed(&self, completed: CompletedChunk) {
        let began = self.0.under_way.lock().take();
        let took = used() - began.expect("it was given");
        let mut barriers = self.0.barriers.lock();
        match completed.states {
            Some(states) => barriers.push((took, states.values().map(|state| state.len()).sum())),
            None if barriers.is_empty() => *self.0.before.lock() += took,
            None => {}
        }
        drop(barriers);
        for wake in self.0.wakers.lock().iter() {
            wake();
        }
    }
    fn dead(&self, record: DeadRecord) {
        panic!("every record is used: {record:?}");
    }
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

fn plan(kind: &str) -> Arc<Plan> {
    let text = format!("event A:\n    k: int\n    v: int\nevent B:\n    k: int\n    v: int\nstream S = {kind}\n");
    let compiled = rarog_lang::compile::compile(&text, &Default::default());
    Arc::new(compiled.plan.unwrap_or_else(|| panic!("{text}: {:?}", compiled.diagnostics)))
}

/// Chunks with a record of each of these keys, the last one with a barrier and nothing else.
fn round(chunks: &mut VecDeque<(Chunk, String)>, keys: impl Iterator<Item = usize>, barrier: Barrier) {
    let keys: Vec<usize> = keys.collect();
    let mut add = |lines: String, barrier: Barrier| {
        let seq = chunks.len() as u64;
        chunks.push_back((Chunk { seq, barrier, ..Chunk::default() }, lines));
    };
    for part in keys.chunks(LINES) {
        let mut lines = String::new();
        for key in part {
            writeln!(lines, r#"{{"type":"A","ts":1700000000000,"k":{key},"v":{}}}"#, key % 100).expect("it is a text");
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
            // Spread over all of them.
            let key = |at: usize| (at * 1000 / thousandths + number) % keys;
            round(&mut chunks, (0..changed).map(key), Barrier::Changes);
        }
        round(&mut chunks, 0..0, Barrier::Whole);
        let decoder = Some(Arc::new(Decoder::new(&plan)));
        let intake = Arc::new(OneByOne { chunks: Mutex::new(chunks), decoder, ..OneByOne::default() });
        let job = PipelineJob {
            counters: Arc::new(Counters::new(&plan)),
            plan,
            host: Arc::new(Through(intake.clone())),
            intake: intake.clone(),
            clock_mode: ClockMode { sources: 1, replay: true },
            start: StartPoint::default(),
        };
        rt::run(job, 1).expect("it comes through");
        let barriers = std::mem::take(&mut *intake.barriers.lock());
        let first = barriers[0];
        let whole = barriers[rounds + 1];
        let mut between = barriers[1..=rounds].to_vec();
        between.sort_unstable();
        let ms = |(took, _): (Duration, usize)| took.as_secs_f64() * 1e3;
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

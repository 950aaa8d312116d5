//! Compares the per-event cost of decoding JSON lines with serde_json on the same input:
//! `cargo bench -p rarog-bench-micro --bench decode`.
//!
//! Uses the 132-byte lines of the benchmark's `sensors` data set, and the columns of its first program.

mod clock;

use clock::cpu_time;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use rarog_lang::plan::{ColumnDef, Input, Layout, Node, Op, Plan};
use rarog_lang::span::Span;
use rarog_lang::value::Type;
use rarog_testkit::Random;
use std::fmt::Write;
use std::hint::black_box;
use std::time::Duration;

/// The chunk size that the intake uses.
const CHUNK_BYTES: usize = 256 * 1024;
const EVENTS: usize = 100_000;
const PASSES: usize = 8;
const ROUNDS: usize = 5;

#[derive(serde::Deserialize)]
#[allow(dead_code)]
struct Reading<'t> {
    r#type: &'t str,
    #[serde(rename = "@timestamp")]
    at: &'t str,
    ts: i64,
    sensor_id: &'t str,
    temperature: f64,
    seq: i64,
}

/// Generates the input chunks.
fn chunks() -> Vec<String> {
    let mut random = Random(1);
    let mut chunks = vec![String::new()];
    for seq in 0..EVENTS {
        let sensor = random.below(1000);
        let hundredths = random.below(10_000);
        let second = seq / 1000;
        let milli = seq % 1000;
        let chunk = chunks.last_mut().expect("chunks is never empty");
        writeln!(
            chunk,
            r#"{{"type":"SensorReading","@timestamp":"2026-01-01T00:{:02}:{:02}.{milli:03}Z","ts":{},"sensor_id":"s{sensor:04}","temperature":{},"seq":{seq}}}"#,
            second / 60,
            second % 60,
            1_767_225_600_000 + seq,
            hundredths as f64 / 100.0,
        )
        .expect("writing to a String cannot fail");
        if chunk.len() >= CHUNK_BYTES {
            chunks.push(String::new());
        }
    }
    chunks
}

fn plan(declared: bool, columns: &[&str]) -> Plan {
    let fields = [("ts", Type::Time), ("sensor_id", Type::Str), ("temperature", Type::Float), ("seq", Type::Int)];
    let column = |name: &&str| ColumnDef { name: (*name).into(), ty: Type::Any, keep_null: false, hidden: false };
    let input = Input {
        event: "SensorReading".into(),
        declared: declared.then(|| fields.iter().map(|(name, ty)| ((*name).into(), ty.clone())).collect()),
        time_field: declared.then(|| "ts".into()),
        ..Input::default()
    };
    let node = Node { op: Op::Input(0), inputs: vec![], layout: 0, stream: 0, span: Span::default() };
    let layout = Layout { columns: columns.iter().map(column).collect(), open: true };
    Plan { inputs: vec![input], layouts: vec![layout], nodes: vec![node], ..Plan::default() }
}

/// Returns the time per pass over all chunks in the fastest round.
fn best_time(chunks: &[String], mut decode: impl FnMut(&str) -> u64) -> Duration {
    (0..ROUNDS)
        .map(|_| {
            let before = cpu_time();
            for _ in 0..PASSES {
                let events: u64 = chunks.iter().map(|chunk| decode(chunk)).sum();
                assert_eq!(events, EVENTS as u64);
            }
            (cpu_time() - before) / PASSES as u32
        })
        .min()
        .unwrap_or_default()
}

fn ours(plan: Plan) -> impl FnMut(&str) -> u64 {
    let decoder = Decoder::new(&plan);
    let mut carry_chain = TimeCarryChain::default();
    move |chunk| black_box(decoder.lines(Chunk::default(), chunk.as_bytes(), &carry_chain.carry())).records
}

/// Runs a single pass, for instruction-counting profilers.
fn profile(chunks: &[String]) {
    let mut decode = ours(plan(true, &["temperature", "sensor_id", "seq"]));
    for chunk in chunks {
        decode(chunk);
    }
}

fn main() {
    let chunks = chunks();
    if std::env::args().any(|arg| arg == "profile") {
        return profile(&chunks);
    }
    let bytes: usize = chunks.iter().map(String::len).sum();
    println!("{} bytes per line", bytes / EVENTS);
    let read = ["temperature", "sensor_id", "seq"];
    let rows = [
        ("line breaks alone", best_time(&chunks, |chunk| memchr::memchr_iter(b'\n', chunk.as_bytes()).count() as u64)),
        ("rarog, 3 declared fields", best_time(&chunks, ours(plan(true, &read)))),
        ("rarog, 3 undeclared fields", best_time(&chunks, ours(plan(false, &read)))),
        ("rarog, no fields", best_time(&chunks, ours(plan(true, &[])))),
        (
            "serde_json, typed struct",
            best_time(&chunks, |chunk| {
                let readings = chunk.lines().map(|line| serde_json::from_str::<Reading>(line).expect("it is JSON"));
                readings.map(black_box).count() as u64
            }),
        ),
        (
            "serde_json, Value",
            best_time(&chunks, |chunk| {
                let values =
                    chunk.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("it is JSON"));
                values.map(black_box).count() as u64
            }),
        ),
    ];
    for (what, elapsed) in rows {
        println!("{what:28} {:7.1} ns per event", elapsed.as_nanos() as f64 / EVENTS as f64);
    }
}

//! Measures the per-row cost of encoding results: `cargo bench -p rarog-bench-micro --bench encode`.
//!
//! Uses the rows of the benchmark's first program (a string, a float and an int), both as columns and as whole records.

mod clock;

use clock::cpu_time;
use rarog_dataflow::batch::{Chunk, Rows};
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use rarog_dataflow::encode::Encoder;
use rarog_lang::plan::{ColumnDef, Input, Layout, Node, Op, Plan};
use rarog_lang::span::Span;
use rarog_lang::value::Type;
use std::hint::black_box;
use std::time::Duration;

const ROWS: usize = 4096;
const PASSES: usize = 60;
const ROUNDS: usize = 7;

fn rows(whole: bool) -> (Rows, Layout) {
    let column = |name: &str| ColumnDef { name: name.into(), ty: Type::Any, keep_null: false, hidden: false };
    let layout = Layout { columns: ["sensor_id", "temperature", "seq"].map(column).to_vec(), open: true };
    let input = Input {
        event: "SensorReading".into(),
        declared: Some(vec![("temperature".into(), Type::Float), ("seq".into(), Type::Int)]),
        whole,
        ..Input::default()
    };
    let node = Node { op: Op::Input(0), inputs: vec![], layout: 0, stream: 0, span: Span::default() };
    let plan = Plan { inputs: vec![input], layouts: vec![layout.clone()], nodes: vec![node], ..Plan::default() };
    let lines: String = (0..ROWS)
        .map(|seq| {
            let ts = 1_767_225_600_000 + seq;
            let sensor = seq * 7919 % 1000;
            let hundredths = seq * 7907 % 10_000;
            let temperature = hundredths as f64 / 100.0;
            format!("{{\"type\":\"SensorReading\",\"ts\":{ts},\"sensor_id\":\"s{sensor:04}\",\"temperature\":{temperature},\"seq\":{seq}}}\n")
        })
        .collect();
    let decoded = Decoder::new(&plan).lines(Chunk::default(), lines.as_bytes(), &TimeCarryChain::default().carry());
    let rows = decoded.inputs.into_iter().flatten().next().expect("all lines are records of the input");
    (rows, layout)
}

/// Returns the time to encode all rows in the fastest round.
fn best_time(rows: &Rows, mut write: impl FnMut(&mut Vec<u8>, usize)) -> Duration {
    let mut out = Vec::new();
    (0..ROUNDS)
        .map(|_| {
            let before = cpu_time();
            for _ in 0..PASSES {
                out.clear();
                for row in 0..rows.len() {
                    write(&mut out, row);
                }
                black_box(&out);
            }
            (cpu_time() - before) / PASSES as u32
        })
        .min()
        .unwrap_or_default()
}

fn main() {
    for (what, whole) in [("columns", false), ("whole records", true)] {
        let (rows, layout) = rows(whole);
        let encoder = Encoder::new(&layout);
        for (form, elapsed) in [
            ("jsonl", best_time(&rows, |out, row| encoder.jsonl(out, &rows, row))),
            ("flat", best_time(&rows, |out, row| encoder.flat(out, &rows, row))),
        ] {
            println!("{what:14} {form:6} {:7.1} ns per row", elapsed.as_nanos() as f64 / ROWS as f64);
        }
    }
}

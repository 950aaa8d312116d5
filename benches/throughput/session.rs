//! Compares the CPU per event of a session with that of `rarog run`, and measures single pushes. Linux only.
//!
//! Usage: `session RAROG [EVENTS]`. Both sides read the same file and write JSON lines to nowhere.

use rarog_engine::{Options, Program};
use std::fs::{self, File};
use std::hint::black_box;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const HEAD: &str = "event Reading: ts: timestamp, sensor: str, celsius: float, seq: int\nstream S = Reading";
const JOBS: [(&str, &str); 3] = [
    ("filter", ".where(celsius > 50.0).emit(sensor, celsius, seq)"),
    ("window", ".partition_by(sensor).window(10s).aggregate(mean: avg(celsius)).emit(sensor, mean)"),
    (
        "sequence",
        " where celsius > 90.0 -> Reading where celsius < 10.0\n    .partition_by(sensor).within(5s).emit(sensor)",
    ),
];
const BATCH_BYTES: u64 = 1 << 20;
const SINGLE_PUSHES: u64 = 20_000;
const ROUNDS: usize = 3;

fn event(seq: u64) -> String {
    let ts = 1_767_225_600_000 + seq;
    let celsius = (seq.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % 100;
    format!("{{\"ts\":{ts},\"sensor\":\"s{}\",\"celsius\":{celsius}.5,\"seq\":{seq}}}\n", seq % 1000)
}

/// Returns the CPU seconds of this process and its finished children.
fn cpu_seconds() -> Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(4).map(|ticks| Ok(ticks.parse::<f64>()? / 100.0)).sum()
}

fn push_batches(program: &Program, input: &Path) -> Result<()> {
    let mut session = program.session().start()?;
    let mut file = BufReader::new(File::open(input)?);
    let mut batch = Vec::new();
    while file.by_ref().take(BATCH_BYTES).read_to_end(&mut batch)? > 0 {
        file.read_until(b'\n', &mut batch)?;
        let output = session.push_json("", &batch)?;
        assert!(output.dead_letters().is_empty());
        black_box(output.to_json_lines());
        batch.clear();
    }
    black_box(session.finish()?.to_json_lines());
    Ok(())
}

fn median_push(program: &Program) -> Result<Duration> {
    let mut session = program.session().start()?;
    let mut times = Vec::new();
    for line in (0..SINGLE_PUSHES).map(event) {
        let began = Instant::now();
        black_box(session.push_json("", &line)?);
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}

fn main() -> Result<()> {
    let rarog = std::env::args().nth(1).ok_or("usage: session RAROG [EVENTS]")?;
    let events: u64 = std::env::args().nth(2).map_or(Ok(4_000_000), |count| count.parse())?;
    let input = std::env::temp_dir().join(format!("rarog-session-{}.jsonl", std::process::id()));
    let source = input.with_extension("vpl");
    let mut file = BufWriter::new(File::create_new(&input)?);
    for line in (0..events).map(event) {
        file.write_all(line.as_bytes())?;
    }
    file.flush()?;
    println!("| job | `rarog run`, ns per event | session | ratio | single push, median |\n|---|---|---|---|---|");
    for (name, chain) in JOBS {
        let text = format!("{HEAD}{chain}\n");
        let program = Program::compile(&text, &Options::default())?;
        fs::write(&source, text)?;
        let mut best = [f64::MAX; 2];
        for _ in 0..ROUNDS {
            let began = cpu_seconds()?;
            let run = Command::new(&rarog)
                .arg("run")
                .arg(&source)
                .arg("--input")
                .arg(&input)
                .stdout(Stdio::null())
                .output()?;
            assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
            let between = cpu_seconds()?;
            push_batches(&program, &input)?;
            best = [best[0].min(between - began), best[1].min(cpu_seconds()? - between)];
        }
        let [run, session] = best.map(|seconds| seconds * 1e9 / events as f64);
        println!("| {name} | {run:.0} | {session:.0} | {:.2} | {:.1?} |", session / run, median_push(&program)?);
    }
    Ok(fs::remove_file(input).and(fs::remove_file(source))?)
}

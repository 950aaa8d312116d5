//! Operators whose results of one chunk are far larger than their state.

use crate::cli::scratch::Scratch;
use rarog_testkit::process::Process;
use std::path::Path;
use std::time::Duration;

const ALLOWED_MIB: u64 = 100;

pub struct Measured {
    pub peak_mib: u64,
    stdout: String,
    stderr: String,
}

pub fn measure(program: &str, input: &str, options: &[&str], environment: &[(&str, &Path)]) -> Measured {
    let scratch = Scratch::new("slices");
    let program = scratch.file("program.vpl", program);
    let input = scratch.file("input.evt", input);
    let args = [&["run", &program, "--input", &input], options].concat();
    // By default, the allocator keeps freed pages for a second, so the peak would depend on the speed of the machine.
    let allocator = ["MIMALLOC_PURGE_DELAY", "MIMALLOC_ALLOW_THP"].map(|name| (name, Path::new("0")));
    let environment = [&allocator, environment].concat();
    let mut process = Process::rarog_with(Path::new(&scratch.path("")), "run", &args, &environment);
    let mut peak_mib = 0;
    while process.is_running() {
        peak_mib = peak_mib.max(process.peak_mebibytes().unwrap_or(0));
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(process.wait(Duration::ZERO).success(), "{}", process.stderr());
    Measured { peak_mib, stdout: process.stdout(), stderr: process.stderr() }
}

/// Asserts that the stream `Many` has this many results, and that they take little memory.
fn assert_bounded(program: &str, input: &str, results: u64) {
    let program = format!("{program}\nstream Count = Many .window(10000d) .aggregate(n: count()) .emit(n)\n");
    for threads in ["--threads=1", "--threads=2"] {
        let idle = measure(&program, "", &[threads], &[]);
        let run = measure(&program, input, &[threads], &[]);
        assert!(run.stdout.contains(&format!(r#"{{"n":{results}}}"#)), "{}", run.stdout);
        assert!(run.peak_mib < idle.peak_mib + ALLOWED_MIB, "{threads}: {} MiB, idle {}", run.peak_mib, idle.peak_mib);
    }
}

fn events(kind: &str, count: u64) -> String {
    (0..count).map(|v| format!("@1s {kind} {{ v: {v} }}\n")).collect()
}

/// The last event moves the present by years, just after the one before has made the silence of `b` long enough.
#[test]
fn silence_before_a_shift_of_all_clocks_fires_with_any_batch_size() {
    let program = "event E: ts: timestamp, id: str\n\
        stream S = E .watermark(out_of_order: 10s, per: id, idle: 10m) .partition_by(id) .alarm(silent: 6m) .emit(id, alarm)";
    let events = [
        ("a", 1_767_313_354_861_u64),
        ("b", 1_767_226_967_321),
        ("a", 1_867_313_360_480),
        ("c", 1_767_226_974_222),
        ("c", 1_867_227_010_185),
        ("d", 1_767_229_427_796),
        ("d", 1_867_229_827_907),
        ("e", 1_867_229_822_734),
    ];
    let input = events.map(|(id, ts)| format!("E {{ id: \"{id}\", ts: {ts} }}\n")).concat();
    let results = |rows: usize| measure(program, &input, &[&format!("--batch-rows={rows}")], &[]).stdout;
    let expected = results(1);
    assert!(expected.contains(r#"{"id":"b","alarm":"raised"}"#), "{expected}");
    for rows in 2..=events.len() {
        assert_eq!(results(rows), expected, "batches of {rows}");
    }
}

#[test]
fn gap_with_empty_windows_is_bounded() {
    let program = "stream Many = E .partition_by(v) .window(1m, empty: 1d) .aggregate(n: count())";
    assert_bounded(program, &(events("E", 1000) + "@1439m E { v: 0 }\n"), 1_440_000);
}

#[test]
fn lookup_of_all_rows_is_bounded() {
    let program = "table T = R .key(v)\nstream Many = E .lookup(T as t, on: v >= t.v, all: true)";
    assert_bounded(program, &(events("R", 1000) + &events("E", 2000)), 1_500_500);
}

#[test]
fn wide_results_are_bounded() {
    let wide = "x".repeat(20_000);
    let keys: String = (0..10).map(|v| format!("@1s E {{ s: \"{v}{wide}\" }}\n")).collect();
    let program = "stream Many = E .partition_by(s) .window(1m, empty: 1d) .aggregate(n: count())";
    assert_bounded(program, &format!("{keys}@1439m E {{ s: \"0{wide}\" }}\n"), 14_400);
    let program =
        "table T = R .key(v)\nstream Many = E .lookup(T as t, on: t.v >= 0, all: true) .where(len(f\"{s}{t.v}\") > 0)";
    assert_bounded(program, &format!("{}@1s E {{ s: \"{wide}\" }}\n", events("R", 15_000)), 15_000);
}

#[test]
fn join_is_bounded() {
    let program = "stream Many = join(A, B) .on(A.v >= 0) .window(1m)";
    let later: String = (0..1500).map(|v| format!("@{}ms B {{ v: {v} }}\n", 1000 + v)).collect();
    assert_bounded(program, &(events("A", 1000) + &later), 1_500_000);
}

#[test]
fn released_sliding_windows_are_bounded() {
    assert_bounded("stream Many = E .window(1000s, sliding: 1s)", &events("E", 2000), 2_000_000);
}

#[test]
fn outputs_leave_in_slices() {
    let program = "stream Many = E .partition_by(v) .window(1m, empty: 1d) .aggregate(n: count()) .emit(v, n)";
    let options = ["--output=none"];
    let idle = measure(program, "", &options, &[]);
    let run = measure(program, &(events("E", 1000) + "@1439m E { v: 0 }\n"), &options, &[]);
    assert!(run.stderr.contains("1440000") || run.stderr.contains("1,440,000"), "{}", run.stderr);
    assert!(run.peak_mib < idle.peak_mib + ALLOWED_MIB, "{} MiB, idle {}", run.peak_mib, idle.peak_mib);
}

#[test]
fn results_stay_in_memory_without_a_temporary_directory() {
    let program = "stream S = E .partition_by(v) .window(session: 1s) .aggregate(n: count()) .emit(v, n)";
    let input = events("E", 2000);
    let spilled = measure(program, &input, &["--batch-rows=4"], &[]);
    let kept = measure(program, &input, &["--batch-rows=4"], &[("TMPDIR", Path::new("/nonexistent"))]);
    assert!(kept.stderr.contains("TMPDIR") && !spilled.stderr.contains("TMPDIR"), "{}", kept.stderr);
    assert_eq!(kept.stdout.lines().count(), 2000);
    assert!(kept.stdout == spilled.stdout && kept.stdout == measure(program, &input, &[], &[]).stdout);
}

#[test]
fn forecasts_with_equal_times_keep_their_order() {
    let program = "stream W = E .partition_by(v) .window(4s) .aggregate(n: count()) .emit(v)
        stream F = W as a -> W as b .within(5s) .partition_by(v) .forecast(confidence: 0.0, warmup: 0) .emit(v: a.v)";
    let input = events("E", 7);
    let whole = measure(program, &input, &[], &[]).stdout;
    assert_eq!(whole.lines().count(), 14);
    for options in [["--batch-rows=2", "--threads=1"], ["--batch-rows=3", "--threads=2"]] {
        assert_eq!(measure(program, &input, &options, &[]).stdout, whole);
    }
}

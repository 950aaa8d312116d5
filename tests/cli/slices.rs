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

/// Returns the results of an alarm with per-key clocks, which must be the same for any batch size. An event has its key, its time in
/// ms, and a value.
fn alarm_results(alarm: &str, events: &[(u32, u64, u32)]) -> String {
    let program = format!(
        "event E: ts: timestamp, id: int, v: int\n\
         stream S = E .watermark(out_of_order: 10s, per: id, idle: 10m) .partition_by(id) {alarm} .emit(id, alarm)"
    );
    let input: String = events.iter().map(|(id, ts, v)| format!("E {{ id: {id}, ts: {ts}, v: {v} }}\n")).collect();
    let results = |rows: usize| measure(&program, &input, &[&format!("--batch-rows={rows}")], &[]).stdout;
    let expected = results(1);
    for rows in 2..=events.len() {
        assert_eq!(results(rows), expected, "batches of {rows}");
    }
    expected
}

/// The last event postpones the silence of key 2, just after the one before has made it long enough.
#[test]
fn silence_before_a_shift_of_all_clocks_fires_with_any_batch_size() {
    let events = [
        (1, 1_767_313_354_861, 0),
        (2, 1_767_226_967_321, 0),
        (1, 1_767_433_360_480, 0),
        (3, 1_767_226_974_222, 0),
        (3, 1_767_347_010_185, 0),
        (4, 1_767_229_427_796, 0),
        (4, 1_767_349_827_907, 0),
        (5, 1_767_349_822_734, 0),
    ];
    let results = alarm_results(".alarm(silent: 6m)", &events);
    assert!(results.contains(r#"{"id":2,"alarm":"raised"}"#), "{results}");
}

#[test]
fn key_that_silence_has_expired_returns_alike_with_any_batch_size() {
    let alarm = ".alarm(when: v > 1, delay: 3m) .ttl(10m)";
    let backlog = [
        (417, 1_767_226_852_667, 2),
        (41, 1_767_226_640_908, 0),
        (177, 1_767_226_793_062, 1),
        (303, 1_767_313_208_241, 1),
        (7, 1_767_226_811_828, 0),
        (12, 1_767_313_201_015, 0),
        (224, 1_767_226_817_402, 2),
        (7, 1_767_226_841_953, 0),
        (177, 1_867_226_843_266, 2),
        (123, 1_757_226_872_256, 2),
        (224, 1_767_226_868_149, 0),
        (123, 1_767_226_927_947, 1),
        (41, 1_767_227_071_292, 2),
        (41, 1_767_227_652_711, 0),
    ];
    let results = alarm_results(alarm, &backlog);
    assert!(results.contains(r#"00:27:31.292Z","data":{"id":41,"alarm":"raised"}"#), "{results}");
    let wrong_clocks = [
        (497, 1_767_192_542_387, 0),
        (200, 1_767_235_760_175, 0),
        (421, 1_767_228_569_826, 1),
        (421, 1_767_247_795_324, 0),
        (45, 1_767_247_798_396, 2),
        (409, 1_767_240_600_081, 0),
        (381, 1_767_218_995_970, 2),
        (285, 1_767_247_803_473, 2),
        (38, 1_767_248_125_282, 0),
        (409, 1_767_240_642_446, 2),
        (497, 1_767_247_845_392, 0),
        (381, 1_767_255_046_070, 2),
        (38, 1_767_248_256_228, 2),
    ];
    assert_eq!(alarm_results(alarm, &wrong_clocks).lines().count(), 1);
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
fn remembered_collections_take_linear_memory() {
    const COUNT: usize = 30_000;
    let input: String = (1..=COUNT).map(|n| format!("E {{ v: {n} }}\n")).collect();
    for all in ["push(prev(all) ?? [], v)", "set(prev(all) ?? {}, to_string(v), v)"] {
        let program = format!("stream S = E .remember(all: {all}) .where(v % 10000 == 0) .emit(n: len(all))");
        let idle = measure(&program, "", &[], &[]);
        let run = measure(&program, &input, &[], &[]);
        assert_eq!(run.stdout.matches("0000}").count(), 3, "{}", run.stdout);
        assert!(run.peak_mib < idle.peak_mib + 100, "{all}: {} MiB", run.peak_mib);
    }
}

#[test]
fn timed_sequence_keeps_all_its_runs() {
    let program = "stream Unpaid = Order as o -> not Payment where id == o.id .within(1h) .emit(id: o.id)";
    let orders: String = (0..10_050).map(|id| format!("@{id}ms Order {{ id: {id} }}\n")).collect();
    assert_eq!(measure(program, &(orders + "@120m Payment { id: 0 }\n"), &[], &[]).stdout.lines().count(), 10_050);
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

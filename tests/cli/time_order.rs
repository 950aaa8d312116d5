//! A finite input gives the results of its time order.

use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use rarog_testkit::random::{Random, seeds};
use std::fmt::Write;

const PROGRAM: &str = "event R: ts: timestamp, k: int, v: int
    stream Totals = R .partition_by(k) .window(5s) .aggregate(total: sum(v), latest: last(v)) .emit(k, total, latest)
    stream Steps = R .remember(step: v - prev(v)) .emit(step)
    stream Warm = R .partition_by(k) .alarm(when: v > 5, delay: 2s) .emit(k, alarm)
    stream Quiet = R as a -> not R .within(3s) .partition_by(k) .emit(k)";

fn rows(random: &mut Random) -> Vec<String> {
    let mut time = 1_700_000_000_000;
    let row = |_| {
        time += random.within(1..=1_500);
        format!("{time},{},{}\n", random.below(3), random.below(10))
    };
    (0..200).map(row).collect()
}

fn csv(scratch: &Scratch, name: &str, rows: &[String]) -> String {
    scratch.file(name, format!("ts,k,v\n{}", rows.concat()))
}

#[test]
fn any_permutation_gives_the_same_results() {
    for seed in seeds(0..6, "RAROG_CASES") {
        let random = &mut Random::scrambled(seed);
        let scratch = Scratch::new("time-order");
        let program = scratch.file("program.vpl", PROGRAM);
        let mut rows = rows(random);
        let expected = rarog(&["run", &program, "--input", &csv(&scratch, "sorted.csv", &rows)]).exits(0).stdout;
        match seed % 3 {
            0 => rows.reverse(),
            1 => rows.swap(198, 199),
            _ => random.shuffle(&mut rows),
        }
        let [all, first, second] = [("all.csv", 0..200), ("a.csv", 0..90), ("b.csv", 90..200)]
            .map(|(name, range)| csv(&scratch, name, &rows[range]));
        for options in
            [&["--input", &all, "--threads=2", "--batch-rows=7"][..], &["--input", &first, "--input", &second]]
        {
            let finished = rarog(&[&["run", &program], options].concat()).exits(0);
            assert_eq!(finished.stdout, expected, "seed {seed}, {options:?}");
            assert!(!finished.stderr.contains("warning"), "{}", finished.stderr);
        }
    }
}

#[test]
fn sorted_file_may_grow_between_runs() {
    let random = &mut Random::scrambled(1);
    let scratch = Scratch::new("time-order");
    let program = scratch.file("program.vpl", PROGRAM);
    let mut rows = rows(random);
    let expected = rarog(&["run", &program, "--input", &csv(&scratch, "sorted.csv", &rows)]).exits(0).stdout;
    let mut results = String::new();
    for (days, end) in [(0..70, "keep"), (70..150, "keep"), (150..200, "close")] {
        random.shuffle(&mut rows[days.clone()]);
        let input = csv(&scratch, "growing.csv", &rows[..days.end]);
        let state = scratch.path("state");
        results +=
            &rarog(&["run", &program, "--input", &input, "--checkpoint-dir", &state, "--end", end]).exits(0).stdout;
    }
    assert_eq!(results, expected);
}

#[test]
fn record_that_is_too_far_from_its_place_stops_the_run() {
    let scratch = Scratch::new("time-order");
    let program =
        scratch.file("program.vpl", "stream S = R .window(1d) .aggregate(n: count(), v: first(v)) .emit(n, v)");
    let padding = "x".repeat(10_000);
    let mut text = String::new();
    for second in (1..7_500).chain([0]) {
        writeln!(text, r#"{{"type":"R","ts":{},"v":{second},"padding":"{padding}"}}"#, 1_700_006_400 + second).unwrap();
    }
    let input = scratch.file("long.jsonl", text);
    let stopped = rarog(&["run", &program, "--input", &input]).exits(1).stderr_has(&["not in time order", "--sort"]);
    assert_eq!(stopped.stdout, "");
    let sorted = rarog(&["run", &program, "--input", &input, "--sort"]).exits(0);
    assert!(sorted.stdout.contains(r#"{"n":7500,"v":0}"#), "{}", sorted.stdout);
}

#[test]
fn file_source_is_sorted() {
    let random = &mut Random::scrambled(7);
    let scratch = Scratch::new("time-order-connector");
    let mut rows = rows(random);
    let program = scratch.file("program.vpl", PROGRAM);
    let expected = rarog(&["run", &program, "--input", &csv(&scratch, "sorted.csv", &rows)]).exits(0).stdout;
    random.shuffle(&mut rows);
    for (name, range) in [("all.csv", 0..200), ("part-a.csv", 0..90), ("part-b.csv", 90..200)] {
        csv(&scratch, name, &rows[range]);
    }
    for (index, path) in ["all.csv", "part-*.csv"].into_iter().enumerate() {
        let source = format!("connector f = file(path: {:?})\nstream In = R .from(f)\n", scratch.path(path));
        let program = scratch.file("live.vpl", source + PROGRAM);
        assert_eq!(rarog(&["run", &program]).exits(0).stdout, expected, "{path}");
        let folder = scratch.path(&format!("checkpoints-{index}"));
        assert_eq!(rarog(&["run", &program, "--checkpoint-dir", &folder]).exits(0).stdout, expected, "{path}");
    }
}

/// Sorted by time, the clock that is a day ahead makes the others seem to have stopped.
#[test]
fn summary_shows_the_silences_at_the_end_of_a_file() {
    let scratch = Scratch::new("final-silences");
    let program = "event R: ts: timestamp, k: int, v: int
        stream Quiet = R .watermark(per: k) .partition_by(k) .alarm(silent: 1m) .emit(k)";
    let rows = ["1700000000000,1,0\n", "1700000001000,2,0\n", "1700086400000,3,0\n"].map(String::from);
    let finished = rarog(&["run", &scratch.file("program.vpl", program), "--input", &csv(&scratch, "in.csv", &rows)]);
    let line = "keys that are silent at the end of the input, whose time is 2023-11-15T22:13:20Z: 2";
    assert_eq!(finished.exits(0).stderr_has(&[line]).stdout.lines().count(), 2);
}

//! State beyond the memory budget, and the limits that a process can set.

use crate::cli::cluster::Cluster;
use crate::cli::looks::until;
use crate::cli::process::{self, Finished, LIMIT, drain, finish};
use crate::cli::scratch::Scratch;
use rarog_testkit::random::{first_seed, setting};
use rarog_testkit::{Process, Random};
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// Every operator that can spill.
const PROGRAM: &str = "\
event E:\n    ts: timestamp\n    id: str\n    user: str\n    v: int\n\
stream Fresh = E .distinct(id) .emit(id)\n\
stream Recent = E .distinct(user, within: 20s) .emit(user)\n\
stream Totals = E .partition_by(user) .aggregate(n: count(), total: sum(v)) .emit(user, n, total)\n\
stream Steps = E .partition_by(user) .remember(step: v - prev(v), mean: avg(v, over: 3)) .ttl(1m) .emit(user, step, mean)\n\
stream Threes = E .partition_by(user) .window(3) .aggregate(total: sum(v)) .emit(user, total)\n\
stream Unpaid = E where v < 30 as o -> not E where v > 90 .within(30s) .partition_by(user) .emit(user, id: o.id)\n\
stream Rises = E where v < 20 as a -> all E where v > 50 as b -> E where v == 33 as c .within(1m) .partition_by(user) .emit(user, n: count(b))\n\
stream Visits = E .partition_by(user) .window(session: 20s) .aggregate(visits: count()) .emit(user, visits)\n\
stream Minutes = E .partition_by(user) .window(1m) .aggregate(least: min(v)) .emit(user, least)\n\
stream Halves = E .partition_by(user) .window(40s, sliding: 20s) .aggregate(most: max(v)) .emit(user, most)\n\
stream States = E .partition_by(user) .window(while_same: v < 50, max: 1m) .aggregate(length: count()) .emit(user, length)\n\
stream Low = E .where(v < 40)\n\
stream High = E .where(v > 80)\n\
stream Pairs = left_join(Low, High) .on(Low.user == High.user) .window(10s) .emit(low: Low.id, high: High.id)\n\
stream Quiet = E .partition_by(user) .alarm(when: v > 90, silent: 1m) .ttl(5m) .emit(user, alarm)\n\
stream Own = E .watermark(per: user, idle: 10s) .partition_by(user) .window(30s) .aggregate(own: count()) .emit(user, own)\n";
const RUN: [&str; 4] = ["run", "p.vpl", "--input", "in.jsonl"];
const NO_BUDGET: &str = "--state-memory=0";

/// Returns events 10 ms apart, with 10 for each user on average.
fn events(count: usize) -> String {
    let mut random = Random(7);
    let event = |n: usize| {
        let id = random.below(count);
        let user = random.below(count / 10);
        let ts = 1_767_225_600_000 + n * 10;
        format!(
            "{{\"event_type\":\"E\",\"ts\":{ts},\"id\":\"order-{id}\",\"user\":\"user-{user}\",\"v\":{}}}\n",
            n % 97
        )
    };
    (0..count).map(event).collect()
}

fn fixture(name: &str, program: &str, input: &str) -> Scratch {
    let scratch = Scratch::new(name);
    scratch.file("p.vpl", program);
    scratch.file("in.jsonl", input);
    scratch
}

fn run(scratch: &Scratch, options: &[&str]) -> Finished {
    let args: Vec<String> = RUN.iter().chain(options).map(ToString::to_string).collect();
    process::rarog(scratch, &args, Vec::new()).expect("rarog ends")
}

/// Starts a run that appends its results to the file `out`.
fn start(scratch: &Scratch, options: &[&str]) -> Child {
    let output = File::options().create(true).append(true).open(scratch.path("out")).expect("the folder is writable");
    let mut command = Command::new(env!("CARGO_BIN_EXE_rarog"));
    command.args(RUN).args(options).current_dir(scratch).stdin(Stdio::null()).stdout(output).stderr(Stdio::piped());
    command.spawn().expect("rarog starts")
}

fn finished(mut child: Child) -> Finished {
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    finish(child, "run", &drain(std::io::empty()), &stderr).expect("it ends")
}

fn segments(scratch: &Scratch) -> Vec<PathBuf> {
    let files = fs::read_dir(scratch.join("state/p/segments")).expect("the state has spilled");
    files.map(|file| file.expect("it is there").path()).collect()
}

/// Runs up to a checkpoint after 2,000 events.
fn interrupt(scratch: &Scratch, options: &[&str]) {
    run(scratch, &[options, &["--checkpoint-cut", "--batch-rows=2000"]].concat()).exits(86);
}

/// `RAROG_KILLS` sets the number of kills.
#[test]
fn kills_during_spills_and_merges_keep_results_exact() {
    let kills = setting("RAROG_KILLS").unwrap_or(6) as usize;
    let scratch = fixture("spill-kills", PROGRAM, &events(3000 * (kills + 2)));
    let expected = run(&scratch, &[]).exits(0).stdout;
    let options = [NO_BUDGET, "--batch-rows=200", "--checkpoint-dir=state", "--checkpoint-interval=20ms"];
    let mut random = Random(first_seed().unwrap_or(1));
    let share = expected.len() / (kills + 2);
    finished(start(&scratch, &[NO_BUDGET, "--checkpoint-dir=state", "--checkpoint-cut", "--batch-rows=1000"]))
        .exits(86);
    assert!(!segments(&scratch).is_empty());
    for kill in 0..kills {
        let threads = format!("--threads={}", 1 + random.below(3));
        let mut child = start(&scratch, &[&options[..], &[&threads]].concat());
        let target = (kill * share + share / 2 + random.below(share / 2)) as u64;
        until(|| match scratch.join("out").metadata().expect("it was created").len() {
            bytes if bytes >= target => Ok(()),
            bytes => Err(format!("{bytes} of {target} bytes")),
        });
        child.kill().expect("it is ours");
        let killed = finished(child);
        // After a stall of this thread, the run has ended by itself.
        assert!(matches!(killed.code, None | Some(0)), "{killed:?}");
    }
    finished(start(&scratch, &options)).exits(0).stderr_has(&["resuming from checkpoint"]);
    assert!(scratch.read("out") == expected, "the results differ from those in memory");
}

#[test]
fn resident_and_spilled_keys_expire_together() {
    const USERS: usize = 2500;
    let event = |n: usize| {
        let ts = 1_767_225_600_000 + n + n / USERS * 600_000;
        let user = n * 7 % USERS;
        format!("{{\"event_type\":\"E\",\"ts\":{ts},\"id\":\"order-{n}\",\"user\":\"üser-{user}\",\"v\":{}}}\n", n % 97)
    };
    let scratch = fixture("spill-expiry", PROGRAM, &(0..3 * USERS).map(event).collect::<String>());
    let expected = run(&scratch, &["--batch-rows=100"]).exits(0).stdout;
    let spilled = run(&scratch, &["--batch-rows=100", "--state-memory=1"]).exits(0).stdout;
    assert!(spilled == expected, "the results differ from those in memory");
}

#[test]
fn unwritable_disk_pauses_and_leaves_no_files() {
    let scratch = fixture("spill-disk", PROGRAM, &events(5000));
    let expected = run(&scratch, &[]).exits(0).stdout;
    let temporary = scratch.join("temporary");
    let [program, input] = ["p.vpl", "in.jsonl"].map(|name| scratch.path(name));
    let args = ["run", &program, "--input", &input, NO_BUDGET, "--batch-rows=100"];
    let mut process = Process::rarog_with(&scratch, "run", &args, &[("TMPDIR", &temporary)]);
    process.wait_for_stderr("its input is paused, because its state cannot be written to", LIMIT);
    assert!(process.is_running());
    fs::create_dir(&temporary).expect("the folder is writable");
    assert!(process.wait(LIMIT).success(), "{}", process.stderr());
    assert!(process.stdout() == expected, "the results differ from those in memory");
    assert_eq!(fs::read_dir(&temporary).expect("it is there").count(), 0);
}

#[test]
fn damaged_segments_are_an_error() {
    let scratch = fixture("spill-damage", PROGRAM, &events(5000));
    let options = [NO_BUDGET, "--checkpoint-dir=state"];
    interrupt(&scratch, &options);
    let files = segments(&scratch);
    for file in &files {
        let mut bytes = fs::read(file).expect("it is there");
        bytes[20] ^= 1;
        fs::write(file, bytes).expect("the folder is writable");
    }
    run(&scratch, &options).exits(1).stderr_has(&["its state on disk cannot be read", "segments/", "is damaged"]);
    fs::remove_file(&files[0]).expect("the folder is writable");
    run(&scratch, &options).exits(2).stderr_has(&["is missing or damaged", "--forget"]);
    run(&scratch, &["--checkpoint-dir=state", "--forget"]).exits(0);
    assert_eq!(segments(&scratch), Vec::<PathBuf>::new());
}

#[test]
fn damaged_changes_of_a_window_fall_back() {
    let program = "event E:\n    ts: timestamp\n    id: str\n    v: int\n\
        stream Sums = E .partition_by(id) .window(40s, sliding: 20s) .aggregate(total: sum(v)) .emit(id, total)\n";
    let scratch = fixture("overflow", program, &events(7000));
    let expected = run(&scratch, &[]).exits(0).stdout;
    let cut = |threads| {
        let options = [NO_BUDGET, "--checkpoint-dir=state", "--checkpoint-cut", "--batch-rows=2000", threads];
        finished(start(&scratch, &options)).exits(86)
    };
    cut("--threads=3");
    cut("--threads=1");
    let files = fs::read_dir(scratch.join("state/p")).expect("it has checkpoints").flatten().map(|file| file.path());
    let newest =
        files.filter(|path| path.extension().is_some_and(|end| end == "checkpoint")).max().expect("there are two");
    let mut bytes = fs::read(&newest).expect("it is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(newest, bytes).expect("the folder is writable");
    let resumed = finished(start(&scratch, &["--checkpoint-dir=state", "--threads=2"])).exits(0);
    resumed.stderr_has(&["falling back to the previous one"]);
    assert!(scratch.read("out") == expected, "the results differ from those of one run");
}

#[test]
fn edits_keep_spilled_state() {
    let edited = PROGRAM
        .replace("n: count(), total: sum(v)) .emit(user,", "top: max(v), total: sum(v), n: count()) .emit(user, top,")
        .replace("aggregate(total: sum(v)) .emit(user,", "aggregate(n: count(), total: sum(v)) .emit(user, n,")
        .replace("aggregate(visits: count()) .emit(user,", "aggregate(top: max(v), visits: count()) .emit(user, top,")
        .replace("aggregate(own: count()) .emit(user,", "aggregate(top: max(v), own: count()) .emit(user, top,")
        .replace("not E where v > 90 .within(30s)", "not E where v > 90 .within(5s)")
        .replace("high: High.id)", "high: High.id, v: Low.v)")
        .replace("silent: 1m", "silent: 5s")
        .replace("step: v - prev(v), mean", "step: v - prev(v), before: prev(id), mean");
    let resumed = |before: &str, after: &str| {
        let scratch = fixture("spill-edit", PROGRAM, &events(5000));
        interrupt(&scratch, &[before, "--checkpoint-dir=state"]);
        assert_eq!(scratch.join("state/p/segments").exists(), before == NO_BUDGET);
        scratch.file("p.vpl", &edited);
        let options = [after, "--checkpoint-dir=state", "--threads=2", "--batch-rows=500", "--no-keep-state"];
        run(&scratch, &options).exits(0).stderr_has(&["program has changed"]).stdout
    };
    let ample = "--state-memory=1000";
    let expected = resumed(ample, ample);
    for (before, after) in [(NO_BUDGET, NO_BUDGET), (NO_BUDGET, ample), (ample, NO_BUDGET)] {
        assert!(resumed(before, after) == expected, "{before}, then {after}");
    }
}

#[test]
fn max_keys_counts_all_threads_and_the_disk() {
    let input: String = (0..3000).map(|id| format!("{{\"event_type\":\"E\",\"id\":{id}}}\n")).collect();
    for steps in [
        ".distinct(id)",
        ".partition_by(id) .aggregate(n: count())",
        ".partition_by(id) .window(2)",
        ".partition_by(id) .alarm(when: id < 0)",
        ".partition_by(id) .window(while_same: id)",
    ] {
        let scratch = fixture("max-keys", &format!("stream S = E {steps} .emit(id)\n"), &input);
        for options in [["--threads=1", "--state-memory=100"], ["--threads=4", NO_BUDGET]] {
            let limited = |limit| run(&scratch, &[&options[..], &["--batch-rows=100", limit]].concat());
            limited("--max-keys=3000").exits(0);
            limited("--max-keys=2000").exits(1).stderr_has(&["stream S", "2000", "--max-keys"]);
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn run_stops_at_its_memory_limit() {
    let program = "fn long(id: int) -> str:\n    var text = \"reading \" + to_string(id)\n    for i in 0..13:\n        \
                   text := text + text\n    return text\n\
                   stream Kept = E .select(text: long(id)) .window(1h) .aggregate(all: collect(text)) .emit(n: len(all))\n";
    let input: String = (0..20_000).map(|id| format!("{{\"event_type\":\"E\",\"id\":{id}}}\n")).collect();
    let scratch = fixture("max-memory", program, &input);
    let stopped = run(&scratch, &["--max-memory=400", "--batch-rows=20"]).exits(1);
    stopped.stderr_has(&["it ran out of memory", "of its 400 MiB", "of stream Kept has the largest state"]);
}

#[cfg(target_os = "linux")]
#[test]
fn large_keys_after_small_ones_stay_within_the_budget() {
    const SMALL_KEYS: usize = 50_000;
    const LARGE_KEYS: usize = 1000;
    let event = |id, text: &str| format!("{{\"event_type\":\"E\",\"id\":{id},\"text\":\"{text}\"}}\n");
    let long = "x".repeat(200_000);
    let input: String =
        (0..SMALL_KEYS + LARGE_KEYS).map(|id| event(id, if id < SMALL_KEYS { "x" } else { &long })).collect();
    let peak_mib = |steps: &str| {
        let program = format!("stream S = E {steps} .where(len(text) == 0) .emit(text)\n");
        crate::cli::slices::measure(&program, &input, &["--state-memory=20", "--input-format=jsonl"], &[]).peak_mib
    };
    let stateless = peak_mib("");
    for steps in [
        ".distinct(id, text)",
        ".partition_by(id) .remember(before: prev(text)) .where(before != text)",
        ".partition_by(id) .aggregate(text: last(text))",
        ".partition_by(id) .window(2) .aggregate(text: first(text))",
        ".partition_by(id) .window(session: 1h) .aggregate(text: first(text))",
        ".partition_by(id) .alarm(when: len(text) == 0)",
    ] {
        let peak = peak_mib(steps);
        assert!(peak < stateless + 130, "{steps}: {peak} MiB, and {stateless} MiB without state");
    }
}

#[test]
fn budget_beyond_the_memory_limit_warns() {
    let scratch = fixture("large-budget", PROGRAM, "");
    let warned = run(&scratch, &["--max-memory=400", "--state-memory=500"]).exits(0);
    warned.stderr_has(&["--state-memory is not below the memory limit of 400 MiB"]);
}

#[test]
fn message_bytes_sets_the_longest_line() {
    let line = |length: usize| format!("{{\"event_type\":\"E\",\"text\":\"{}\"}}\n", "x".repeat(length));
    let scratch =
        fixture("message-bytes", "stream S = E .emit(n: len(text))\n", &[10, 5000, 3 << 20].map(line).concat());
    for (options, results) in [(&[][..], 2), (&["--message-bytes=2000"], 1), (&["--message-bytes=4000000"], 3)] {
        assert_eq!(run(&scratch, options).exits(0).stdout.lines().count(), results, "{options:?}");
    }
}

#[test]
fn max_ahead_admits_clocks_that_run_ahead() {
    let in_an_hour = std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() + 3_600_000;
    let program = "event E:\n    ts: timestamp\nconnector f = file(path: \"in.jsonl\", follow: true)\n\
                   stream S = E .from(f) .window(1s) .aggregate(n: count()) .emit(n)\n";
    let input = [0, 5000].map(|later| format!("{{\"event_type\":\"E\",\"ts\":{}}}\n", in_an_hour + later)).concat();
    let scratch = fixture("max-ahead", "", &input);
    let program = scratch.file("p.vpl", program.replace("in.jsonl", &scratch.path("in.jsonl")));
    Process::rarog(&scratch, "default", &["run", &program]).wait_for_stderr("ahead of the clock", LIMIT);
    let process = Process::rarog(&scratch, "raised", &["run", &program, "--max-ahead=2h"]);
    until(|| if process.stdout().contains("\"n\":1") { Ok(()) } else { Err(process.stderr()) });
}

#[test]
fn spilled_state_is_reported_backed_up_and_restored() {
    let cluster = Cluster::with_workers("spill-cluster", &[&[NO_BUDGET], &[NO_BUDGET]]);
    let input = cluster.scratch.file("in.jsonl", "");
    let output = cluster.scratch.file("out.jsonl", "");
    let program = format!(
        "connector from = file(path: \"{input}\", follow: true)\nconnector to = file(path: \"{output}\")\n\
         event E:\n    user: int\nstream Counts = E .from(from) .partition_by(user) .aggregate(n: count()) \
         .where(user == 7) .emit(user, n) .to(to)\n\
         stream Open = E .partition_by(user) .window(session: 1d) .aggregate(n: count()) .emit(n) .to(to)\n"
    );
    let project = cluster.scratch.path("counts");
    fs::create_dir(&project).expect("the folder is writable");
    cluster.scratch.file("counts/counts.vpl", program);
    cluster.scratch.file("counts/group.toml", "[pipelines.counts]\nworkers = 2\n");
    cluster.rarog(&["apply", "-f", &project, "--wait"]).exits(0);
    let count_all = |wanted: u64| {
        let lines: String = (0..2000).map(|user| format!("{{\"event_type\":\"E\",\"user\":{user}}}\n")).collect();
        let before = cluster.scratch.read("out.jsonl").lines().count();
        let mut file = File::options().append(true).open(&input).expect("it is there");
        std::io::Write::write_all(&mut file, lines.as_bytes()).expect("the folder is writable");
        until(|| match cluster.scratch.read("out.jsonl") {
            text if text.lines().skip(before).any(|line| line.contains(&format!("\"n\":{wanted}"))) => Ok(()),
            text => Err(text),
        });
    };
    count_all(1);
    until(|| {
        let graph = cluster.rarog(&["graph", "--live", "counts", "--json"]).exits(0).stdout;
        let operators = serde_json::from_str::<Value>(&graph).expect("it is JSON")["operators"].take();
        let is_reported = |of: &Value| of["spilled_bytes"].as_u64() > Some(20_000) && of["resident_bytes"].is_u64();
        if operators.as_array().into_iter().flatten().any(is_reported) { Ok(()) } else { Err(graph) }
    });
    count_all(2);
    let backup = cluster.scratch.path("counts.checkpoint");
    cluster.rarog(&["checkpoint", "counts", "-o", &backup]).exits(0);
    let whole = cluster.scratch.path("cluster.backup");
    cluster.rarog(&["backup", "-o", &whole]).exits(0);
    let mut bytes = fs::read(&backup).expect("it was written");
    assert!(bytes.starts_with(b"rarogbk2"));
    bytes[40] ^= 1;
    let damaged = cluster.scratch.file("damaged.checkpoint", bytes);
    cluster.rarog(&["restore", "counts", &damaged]).exits(4).stderr_has(&["a segment", "nothing has changed"]);
    // A restored pipeline reads its file from the position in the backup.
    cluster.rarog(&["restore", "counts", &backup]).exits(0);
    count_all(3);
    cluster.rarog(&["delete", "counts"]).exits(0);
    cluster.rarog(&["restore", "--cluster", &whole]).exits(0);
    count_all(4);
}

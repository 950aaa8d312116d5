//! State written by earlier releases must load and resume with correct results. The tests run on a copy of
//! `tests/stored`; see its README.

use crate::cli::cluster::Cluster;
use crate::cli::process::{self, Finished, LIMIT};
use crate::cli::scratch::Scratch;
use crate::cli::{checkout, contexts, rarog};
use rarog_testkit::stored::assert_rest;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Readings per window in `load.vpl`.
const PER_WINDOW: u64 = 100;

/// Copies the fixtures into a scratch directory.
fn stored(name: &str) -> Scratch {
    let scratch = Scratch::new(name);
    copy(&checkout().join("tests/stored"), Path::new(&scratch.path("")));
    scratch
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the folder is writable");
    for entry in fs::read_dir(from).expect("it was stored").flatten() {
        let from = entry.path();
        let to = to.join(entry.file_name());
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(from, to).expect("the folder is writable");
        }
    }
}

/// Runs `rarog` in the copy.
fn rarog_in(scratch: &Scratch, args: &[&str]) -> Finished {
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    process::rarog(Path::new(&scratch.path("")), &args, Vec::new()).expect("rarog ends")
}

/// Polls until the closure returns `Some`.
fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Interrupted runs on `input.jsonl`: the program, and the folder of its checkpoint.
const FILE_RUNS: [(&str, &str); 17] = [
    ("operators.vpl", "on-file"),
    ("tables.vpl", "on-file-tables"),
    ("tables.vpl", "0.2.0/on-file-tables"),
    ("0.3.0/operators.vpl", "0.3.0/on-file"),
    ("0.4.0/spilled.vpl", "0.4.0/spilled"),
    ("0.4.0/overflow.vpl", "0.4.0/overflow"),
    ("operators.vpl", "0.5.0/log"),
    ("0.5.0/deadlines.vpl", "0.5.0/deadlines"),
    ("0.5.0/deadlines.vpl", "0.5.0/spilled"),
    ("0.5.0/deadlines.vpl", "0.6.0/version-4"),
    ("0.5.0/deadlines.vpl", "0.6.0/deadlines"),
    ("0.5.0/deadlines.vpl", "0.6.0/spilled"),
    ("0.6.0/deadlines.vpl", "0.6.0/tolerance"),
    ("0.6.0/held.vpl", "0.6.0/held"),
    ("0.6.0/clocks.vpl", "0.6.0/clocks"),
    ("0.6.0/clocks.vpl", "0.6.0/clocks-spilled"),
    ("0.6.0/keys.vpl", "0.6.0/clocks-resident"),
];

/// Interrupted runs with per-key clocks: the program, its input, and the folder of its checkpoint.
const PER_KEY_RUNS: [(&str, &str, &str); 5] = [
    ("0.4.0/per-key.vpl", "0.4.0/per-key/input.jsonl", "0.4.0/per-key"),
    ("0.4.0/per-key.vpl", "0.4.0/per-key/input.jsonl", "0.5.0/per-key"),
    ("0.5.0/gaps.vpl", "0.5.0/recording/input.evt", "0.5.0/gaps"),
    ("0.5.0/gaps.vpl", "0.5.0/recording/input.evt", "0.5.0/gaps-spilled"),
    ("0.6.0/alarms.vpl", "0.6.0/alarms-recording.evt", "0.6.0/alarms"),
];

/// The stored results include the absences after the last event.
const AS_RECORDED: &str = "--end=flush";

#[test]
fn file_run_resumes_from_old_checkpoint() {
    let scratch = stored("stored-on-file");
    for (program, folder) in FILE_RUNS {
        let command = ["run", program, "--input", "input.jsonl", "--checkpoint-dir", folder, AS_RECORDED];
        let finished = rarog_in(&scratch, &command).exits(0).stderr_has(&["resuming from checkpoint"]);
        assert!(!finished.stderr.contains("program has changed"), "{}", finished.stderr);
        assert_rest(&finished.stdout, program, folder);
    }
}

#[test]
fn keyed_operators_resume_with_per_key_clocks() {
    let scratch = stored("stored-per-key");
    for (program, input, folder) in PER_KEY_RUNS {
        let command = ["run", program, "--input", input, "--checkpoint-dir", folder];
        let finished = rarog_in(&scratch, &command).exits(0).stderr_has(&["resuming from checkpoint"]);
        assert!(!finished.stderr.contains("program has changed"), "{}", finished.stderr);
        assert_rest(&finished.stdout, program, folder);
    }
}

/// The next checkpoints share segments and changes with the old one, but only those whose entries need no conversion.
#[test]
fn checkpoints_that_follow_an_old_one_resume() {
    let file_runs = FILE_RUNS.map(|(program, folder)| (program, "input.jsonl", folder));
    for (name, options) in [("memory", &[][..]), ("spilled", &["--state-memory", "0", "--threads", "2"])] {
        let scratch = stored(&format!("stored-continued-{name}"));
        let uninterrupted = stored(&format!("stored-uninterrupted-{name}"));
        for (program, input, folder) in file_runs.into_iter().chain(PER_KEY_RUNS) {
            let end = if input.contains("recording") { "--end=keep" } else { AS_RECORDED };
            let command = [&["run", program, "--input", input, "--checkpoint-dir", folder, end], options].concat();
            let expected = rarog_in(&uninterrupted, &command).exits(0).stdout;
            assert_rest(&expected, program, folder);
            let mut printed = 0;
            for _ in 0..2 {
                // It aborts after its first checkpoint, and may have printed results beyond that.
                let cut = [&command[..], &["--checkpoint-cut", "--batch-rows", "3"]].concat();
                let results = rarog_in(&scratch, &cut).exits(86).stdout;
                assert!(expected.contains(&results), "{folder}, {name}: {results}");
                printed += results.len();
            }
            let results = rarog_in(&scratch, &command).exits(0).stderr_has(&["resuming from checkpoint"]).stdout;
            assert!(!results.is_empty() && expected.ends_with(&results), "{folder}, {name}: {results}");
            assert!(printed + results.len() >= expected.len(), "{folder}, {name}: results are missing");
        }
    }
}

#[test]
fn worker_resumes_with_per_key_clocks() {
    resume_per_key_worker("0.4.0");
    resume_per_key_worker("0.5.0");
}

fn resume_per_key_worker(release: &str) {
    let mut cluster = Cluster::start(&format!("stored-per-key-worker-{release}"), 0);
    copy(&checkout().join("tests/stored"), Path::new(&cluster.scratch.path("")));
    cluster.resume_standalone_worker(&format!("{release}/per-key-worker"));
    let parse = |line: &str| serde_json::from_str::<Value>(line).expect("a line is JSON");
    let mut expected = Vec::new();
    for result in cluster.scratch.read(&format!("{release}/per-key/rest.jsonl")).lines().map(parse) {
        let data = &result["data"];
        expected.push(json!([result["event_type"], result["timestamp"], data["device"], data["v"]]).to_string());
    }
    // Only the end of the input closes the last day of three devices, and the worker follows its file.
    expected.truncate(expected.len() - 3);
    // Silences count from the upgrade, and the device that has stopped needs minutes of listening.
    let has_reported = |result: &String| !result.contains(r#""stopped""#) && !result.starts_with(r#"["Silent""#);
    expected.retain(has_reported);
    let mut results = wait_for("the results", || {
        let text = fs::read_to_string(cluster.scratch.path("results.jsonl")).ok()?;
        let rows = text.rsplit_once('\n')?.0.lines().map(parse);
        let results = rows.map(|row| json!([row["stream"], row["at"], row["device"], row["v"]]).to_string());
        let results: Vec<String> = results.filter(has_reported).take(expected.len()).collect();
        (results.len() == expected.len()).then_some(results)
    });
    results.sort();
    expected.sort();
    assert_eq!(results, expected);
}

#[test]
fn live_run_resumes_from_old_checkpoint() {
    let scratch = stored("stored-live");
    for (program, folder) in
        [("live.vpl", "from-file"), ("0.4.0/history.vpl", "0.4.0/history"), ("0.4.0/history.vpl", "0.5.0/history")]
    {
        let command = ["run", program, "--checkpoint-dir", folder, AS_RECORDED];
        let finished = rarog_in(&scratch, &command).exits(0).stderr_has(&["resuming from checkpoint"]);
        assert!(!finished.stderr.contains("program has changed"), "{}", finished.stderr);
        assert_rest(&finished.stdout, program, folder);
    }
}

#[test]
fn old_recordings_pass() {
    let scratch = stored("stored-recording");
    for (folder, count) in [
        ("recording", 1),
        ("0.3.0/recording", 1),
        ("0.4.0/clocks", 4),
        ("0.5.0/recording", 1),
        ("0.5.0/replica-recording", 1),
    ] {
        let finished = rarog_in(&scratch, &["test", folder]).exits(0);
        assert!(finished.stdout.contains(&format!("{count} passed")), "{}", finished.stdout);
    }
}

#[test]
fn old_contexts_load() {
    let scratch = stored("stored-contexts");
    let variables = [("RAROG_CONTEXTS", scratch.path("cluster/contexts.json"))];
    let variables = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
    let listed = contexts::rarog(&scratch, &["context", "ls"], &variables).exits(0).stdout;
    assert!(listed.contains("*  stored") && listed.contains("http://127.0.0.1:28191"), "{listed}");
}

/// Extracts the definitions and placements of groups, without their runtime status.
fn groups(list: &str) -> Vec<Value> {
    let list: Value = serde_json::from_str(list).expect("it is JSON");
    let all = list["pipeline_groups"].as_array().expect("a list").iter();
    let placements = |group: &Value| {
        let all = group["placements"].as_array().into_iter().flatten();
        all.map(|it| ["pipeline_id", "pipeline_name", "worker_id"].map(|name| it[name].clone()).into()).collect()
    };
    all.map(|group| {
        let placements: Vec<Value> = placements(group);
        let mut known = ["id", "name", "revision", "sources", "pipelines"].map(|name| group[name].clone());
        // Newer versions report additional fields.
        for pipeline in known[4].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            pipeline.retain(|name, _| {
                !matches!(&name[..], "state" | "checkpoint_interval" | "max_state" | "workers" | "threads")
            });
        }
        [Value::from(known.to_vec()), placements.into()].to_vec().into()
    })
    .collect()
}

/// Returns the indexes of the windows that `load.vpl` has emitted, and asserts that each is complete.
fn windows(scratch: &Scratch) -> Vec<u64> {
    let text = fs::read_to_string(scratch.path("output.jsonl")).unwrap_or_default();
    let whole = text.rsplit_once('\n').map_or("", |(lines, _)| lines);
    let number = |line: &str| {
        let window: Value = serde_json::from_str(line).expect("a line is JSON");
        let first = window["total"].as_u64().expect("a sum") - PER_WINDOW * (PER_WINDOW - 1) / 2;
        assert!(
            window["n"] == PER_WINDOW && first.is_multiple_of(PER_WINDOW * PER_WINDOW),
            "incomplete window: {line}"
        );
        first / (PER_WINDOW * PER_WINDOW)
    };
    whole.lines().map(number).collect()
}

#[test]
fn cluster_restores_groups_and_resumes_pipelines() {
    let scratch = stored("stored-cluster");
    let before = groups(&scratch.read("cluster/groups.json"));
    let cluster = Cluster::resumed(scratch, "cluster/coordinator", "cluster/worker");
    wait_for("the coordinator", || (rarog(&["health", &cluster.url]).code == Some(0)).then_some(()));
    assert_eq!(groups(&cluster.rarog(&["ls", "--json"]).exits(0).stdout), before);
    let connectors = cluster.rarog(&["connectors"]).exits(0).stdout;
    assert!(connectors.contains("there") && connectors.contains("plant"), "{connectors}");

    wait_for("a result", || windows(&cluster.scratch).last().copied());
    assert_eq!(groups(&cluster.rarog(&["ls", "--json"]).exits(0).stdout), before, "nothing has moved");
    let letters = cluster.rarog(&["dlq", "show", "plant", "--json"]).exits(0).stdout;
    let letters: Value = serde_json::from_str(&letters).expect("it is JSON");
    assert_eq!(letters["entries"].as_array().map(Vec::len), Some(3), "{letters:#}");

    // The pipeline started without state. Restore the exported checkpoint, which was taken mid-window.
    cluster.rarog(&["restore", "load", &cluster.scratch.path("cluster/load.checkpoint")]).exits(0);
    wait_for("a window after the checkpoint", || {
        let windows = windows(&cluster.scratch);
        windows.windows(2).any(|pair| pair[1] != pair[0] + 1).then_some(())
    });
}

#[test]
fn adopted_worker_keeps_assignments() {
    let scratch = stored("stored-worker");
    let finished = rarog_in(&scratch, &["workers", "adopt", "--state-dir", "cluster/worker"]).exits(0);
    assert!(finished.stdout.contains(" belonged to cluster "), "{}", finished.stdout);
}

#[test]
fn standalone_worker_restores_pipelines() {
    let mut cluster = Cluster::start("stored-alone", 0);
    copy(&checkout().join("tests/stored/alone"), Path::new(&cluster.scratch.path("alone")));
    // Start twice, because the first start migrates the state directory.
    for _ in 0..2 {
        let url = cluster.add_standalone_worker("alone", &[]);
        let names = wait_for("the worker", || {
            let list = rarog(&["ls", "--server", &url, "--json"]);
            let list: Value = serde_json::from_str(&list.stdout).ok()?;
            let pipelines = list["pipelines"].as_array()?.iter();
            let running = pipelines.filter(|pipeline| pipeline["status"] == "running");
            let mut names: Vec<String> = running.filter_map(|it| Some(it["name"].as_str()?.to_owned())).collect();
            names.sort();
            (names.len() == 2).then_some(names)
        });
        assert_eq!(names, ["first", "second"]);
        cluster.kill(cluster.workers.len());
    }
}

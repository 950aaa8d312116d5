//! Views and functions that exhaust a worker's memory within one step.

use crate::cli::cluster::Cluster;
use crate::cli::looks::{FREE, until};
use serde_json::{Value, json};

/// A neighbour with some state.
const COUNTS: &str = "connector load = generator(rate: 50, keys: 20)\nstream Counts = SensorReading\n    .from(load)\n    \
                      .partition_by(sensor_id)\n    .aggregate(sensor_id, n: count())\n    .emit(sensor_id, n)\n";

/// Deploys two tables of 5,000 rows that all share one site and have a note of `width` characters, and a view that joins
/// them and continues with `steps`.
fn apply_view(cluster: &Cluster, name: &str, width: usize, steps: &str, max_state: Option<&str>) {
    let rows: String =
        (0..5000).map(|id| format!("{}\n", json!({"id": id, "site": "north", "note": "x".repeat(width)}))).collect();
    let file = cluster.scratch.file(&format!("{name}.jsonl"), rows);
    let program = format!(
        "connector rows = file(path: \"{file}\")\nevent Row:\n    id: int\n    site: str\n    note: str\n\
         table Dev = Row.from(rows).key(id)\ntable Ord = Row.from(rows).key(id)\n\
         view X = join(Dev as d, Ord as o).on(d.site == o.site){steps}\n{FREE}"
    );
    std::fs::create_dir_all(cluster.scratch.path(name)).expect("the folder is writable");
    cluster.scratch.file(&format!("{name}/{name}.vpl"), program);
    let limit = max_state.map(|limit| format!("[pipelines.{name}]\nmax_state = \"{limit}\"\n"));
    cluster.scratch.file(&format!("{name}/group.toml"), limit.unwrap_or_default());
    // It may fail before the command returns.
    let applied = cluster.rarog(&["apply", "-f", &cluster.scratch.path(name)]);
    assert!(applied.code == Some(0) || format!("{applied:?}").contains("out of memory"), "{applied:?}");
}

fn apply(cluster: &Cluster, name: &str, program: &str) {
    cluster.rarog(&["apply", &cluster.scratch.file(&format!("{name}.vpl"), program), "--wait"]).exits(0);
}

/// Waits until a pipeline has this status, and returns its placement.
fn wait_for(cluster: &Cluster, name: &str, status: &str) -> Value {
    until(|| {
        let group = cluster.rarog(&["get", "group", name, "--json"]).stdout;
        let placement = serde_json::from_str::<Value>(&group).unwrap_or_default()["placements"][0].clone();
        if placement["status"] == status { Ok(placement) } else { Err(group + &cluster.rarog(&["status"]).stdout) }
    })
}

fn failure(cluster: &Cluster, name: &str) -> String {
    wait_for(cluster, name, "failed")["reason"].as_str().expect("a failure has a reason").to_owned()
}

fn peak_mebibytes(cluster: &Cluster, worker: usize) -> u64 {
    rarog_testkit::process::peak_mebibytes(cluster.pid(worker)).expect("it is running")
}

#[test]
fn views_count_towards_max_state_within_one_step() {
    let mut cluster = Cluster::start("view-state", 0);
    // By default, freed memory stays resident for a while, so the peaks of consecutive pipelines would add up.
    cluster.add_limited_worker("worker-1", "export MIMALLOC_PURGE_DELAY=0", &["--max-memory", "600"]);
    apply(&cluster, "counts", COUNTS);
    let collected = ".group_by(site: d.site).aggregate(ids: collect(d.id))";
    for (name, steps) in [("joined", ".select(a: d.id, b: o.id)"), ("collected", collected)] {
        apply_view(&cluster, name, 0, steps, Some("5MiB"));
        let reason = failure(&cluster, name);
        assert!(reason.contains("the view X needs") && reason.contains("limited to 5.0 MiB (max_state)"), "{reason}");
    }
    // The join has 25 million rows here too, but they are one tuple with a count.
    apply_view(&cluster, "counted", 0, ".group_by(site: d.site).aggregate(n: count())", Some("5MiB"));
    until(|| {
        let rows = cluster.rarog(&["query", "counted/X"]).stdout;
        if rows.contains("25000000") { Ok(()) } else { Err(rows) }
    });
    wait_for(&cluster, "counted", "running");
    cluster.rarog(&["logs", "counts", "--count", "3"]).exits(0);
    assert!(peak_mebibytes(&cluster, 1) < 300, "{} MiB", peak_mebibytes(&cluster, 1));
}

#[test]
fn exploding_view_does_not_fail_other_pipelines() {
    let cluster = Cluster::with_workers("view-worker", &[&["--max-memory", "250"]]);
    apply(&cluster, "counts", COUNTS);
    apply_view(&cluster, "joined", 300, ".select(a: d.note, b: o.note)", None);
    let reason = failure(&cluster, "joined");
    assert!(reason.contains("it ran out of memory"), "{reason}");
    cluster.rarog(&["logs", "counts", "--count", "3"]).exits(0);
    assert_eq!(wait_for(&cluster, "counts", "running")["epoch"], 1);
    assert!(peak_mebibytes(&cluster, 1) < 275, "{} MiB", peak_mebibytes(&cluster, 1));
}

#[test]
fn reserved_address_space_does_not_fail_a_small_pipeline() {
    let mut cluster = Cluster::start("address-space", 0);
    cluster.add_limited_worker("worker-1", "ulimit -v 1700000", &[]);
    apply(&cluster, "counts", COUNTS);
    // Five seconds of input: longer than a pipeline may stay above the limit.
    cluster.rarog(&["logs", "counts", "--count", "250"]).exits(0);
    cluster.rarog(&["status"]).exits(0);
}

/// Each event builds a string of 256 MB in one call, which cannot be interrupted. A worker has no address space for it.
const KILLER: &str = "fn long(seq: int) -> int:\n    let text = pad_left(to_string(seq), 16000, \"x\")\n    \
                      return len(replace(text, \"x\", text))\n\nconnector load = generator(rate: 1)\n\
                      stream Long = SensorReading\n    .from(load)\n    .where(long(seq) > 0)\n    .emit(seq)\n";

#[test]
fn worker_killing_pipeline_is_not_rescheduled() {
    let mut cluster = Cluster::start("killer", 0);
    cluster.add_limited_worker("worker-1", "ulimit -v 500000", &[]);
    apply(&cluster, "free", FREE);
    cluster.rarog(&["apply", &cluster.scratch.file("killer.vpl", KILLER)]);
    wait_for(&cluster, "free", "degraded");
    cluster.add_limited_worker("worker-2", "ulimit -v 500000", &[]);
    assert_eq!(wait_for(&cluster, "free", "running")["worker_id"], "worker-2");
    let reason = failure(&cluster, "killer");
    assert!(
        reason.starts_with("it has killed worker worker-1") && reason.contains("rarog migrate killer --to"),
        "{reason}"
    );
    cluster.rarog(&["logs", "free", "--count", "3"]).exits(0);
    // A corrected program runs.
    apply(&cluster, "killer", FREE);
    assert_eq!(wait_for(&cluster, "killer", "running")["worker_id"], "worker-2");
}

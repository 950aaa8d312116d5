//! Compares late-event corrections in the window operator with differential's `count`.
//!
//! Every event is a correction. Differential runs as an ordinary view, and the time of its base table is subtracted.

use crate::pipeline::{Pipeline, thread};
use crate::{scattered, timed};

const EVENTS: usize = 400_000;
const FIRST_MS: usize = 1_700_000_000_000;

const AGGREGATE: &str = ".aggregate(n: count(), total: sum(v))";

/// Returns the seconds taken to process events for two windows that have already fired. Each event must produce an
/// output.
fn seconds(program: &str) -> f64 {
    let thread = thread();
    let mut pipeline =
        Pipeline::start(&thread, 0, &format!("event E {{ id: int, k: int, v: int, w: int }}\n{program}"));
    let line = |id: usize, ms: usize| {
        format!(
            r#"{{"type":"E","ts":{},"id":{id},"k":{},"v":{},"w":{}}}"#,
            FIRST_MS + ms,
            scattered(id, 1000),
            id % 100,
            ms / 10_000
        )
    };
    pipeline.feed([line(EVENTS, 25_000)].into_iter());
    let chunks = pipeline.decode((0..EVENTS).map(|id| line(id, scattered(!id, 20_000))));
    let (seconds, outputs) = timed(|| pipeline.run(chunks));
    assert_eq!(outputs, EVENTS);
    seconds
}

pub fn measure() {
    let window = seconds(&format!(
        "stream S = E .allowed_lateness(30s) .partition_by(k) .window(10s) {AGGREGATE} .emit(k, n, total)"
    ));
    let table = seconds("table T = E .key(id)\nstream S = T.changes() .emit(after.k)");
    let view = seconds(&format!(
        "table T = E .key(id)\nview V = T .group_by(w, k) {AGGREGATE}\nstream S = V.changes() .emit(after.k, after.n, after.total)"
    ));
    println!("\n| corrections by | M/s |\n|---|---|");
    for (name, seconds) in [("the window operator", window), ("differential", view - table)] {
        println!("| {name} | {:.2} |", EVENTS as f64 / seconds / 1e6);
    }
}

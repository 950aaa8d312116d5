//! Windows that late events correct: the window operator beside differential's `count`.
//!
//! Differential has the easier task: its keys are types of Rust, and it never forgets a window.

use crate::pipeline::{Pipeline, thread};
use crate::{CHUNK, scattered, timed};
use differential_dataflow::input::InputSession;
use differential_dataflow::operators::CountTotal;
use std::cell::Cell;
use std::rc::Rc;
use timely::dataflow::ProbeHandle;

const EVENTS: usize = 2_000_000;
const WINDOW_MS: usize = 10_000;

const PROGRAM: &str = "event E { k: int, v: int }
stream S = E .allowed_lateness(30s) .partition_by(k) .window(10s) .aggregate(n: count(), total: sum(v)) .emit(k, n, total)";

/// Time in ms, key and value. One in twenty is up to two windows behind.
fn event(number: usize) -> (usize, usize, isize) {
    let behind = if number % 20 == 7 { scattered(!number, 2 * WINDOW_MS) } else { 0 };
    (1_700_000_000_000 + number - behind, scattered(number, 1000), number as isize % 100)
}

/// Events are summed until their window fires; that, and each late one, is a time of its own. The number of results.
fn differential(events: Vec<(usize, usize, isize)>) -> usize {
    timely::execute_directly(move |worker| {
        let (mut input, probe, results) =
            (InputSession::<usize, (usize, usize), (isize, isize)>::new(), ProbeHandle::new(), Rc::new(Cell::new(0)));
        let counter = results.clone();
        worker.dataflow(|scope| {
            input
                .to_collection(scope)
                .count_total()
                .inspect(move |(_, _, more)| counter.set(counter.get() + usize::from(*more > 0)))
                .probe_with(&probe);
        });
        let (mut open, mut sums, mut moment) = (0, foldhash::HashMap::<usize, (isize, isize)>::default(), 0);
        for chunk in events.chunks(CHUNK) {
            for &(time, key, value) in chunk {
                let window = time / WINDOW_MS;
                if window > open {
                    sums.drain().for_each(|(key, sum)| input.update_at((open, key), moment, sum));
                    open = window;
                }
                if window < open {
                    input.update_at((window, key), moment, (1, value));
                } else {
                    let sum = sums.entry(key).or_default();
                    *sum = (sum.0 + 1, sum.1 + value);
                }
                moment += 1;
            }
            input.advance_to(moment);
            input.flush();
            worker.step_while(|| probe.less_than(&moment));
        }
        results.get()
    })
}

pub fn measure() {
    let (events, thread): (Vec<_>, _) = ((0..EVENTS).map(event).collect(), thread());
    let mut pipeline = Pipeline::start(&thread, 0, PROGRAM);
    let chunks =
        pipeline.decode(events.iter().map(|(ts, k, v)| format!(r#"{{"type":"E","ts":{ts},"k":{k},"v":{v}}}"#)));
    let both =
        [("the window operator", timed(|| pipeline.run(chunks))), ("differential", timed(|| differential(events)))];
    println!("\n| corrections by | M events/s |\n|---|---|");
    for (name, (seconds, results)) in both {
        assert_eq!(results, both[0].1.1);
        println!("| {name} | {:.1} |", EVENTS as f64 / seconds / 1e6);
    }
}

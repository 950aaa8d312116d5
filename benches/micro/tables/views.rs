//! Measures a view over three tables while the amounts and devices of orders are updated.

use crate::pipeline::{Pipeline, thread};
use crate::{scattered, timed};
use std::ops::Range;

const ORDERS: usize = 200_000;
const DEVICES: usize = 100_000;
const SITES: usize = 1000;
const REGIONS: usize = 100;
/// The number of changes that are sent individually, to measure latency.
const SINGLE: usize = 20_000;

const PROGRAM: &str = "event Order { id: int, device: int, amount: int }
event Device { id: int, site: int }
event Site { id: int, region: int }
table Orders = Order .key(id)
table Devices = Device .key(id)
table Sites = Site .key(id)
stream Changed = Load.changes() .emit(key, total: after.total)
view Load = join(Orders as o, Devices as d, Sites as s) .on(o.device == d.id and d.site == s.id) .group_by(region: s.region)";

fn orders(numbers: Range<usize>) -> impl Iterator<Item = String> {
    numbers.map(|number| {
        let id = if number < ORDERS { number } else { scattered(!number, ORDERS) };
        format!(
            r#"{{"type":"Order","id":{id},"device":{},"amount":{}}}"#,
            scattered(number, DEVICES),
            scattered(number, 999_983)
        )
    })
}

pub fn measure() {
    println!("\n| view over three tables | updates/s | one change, median µs | p99 µs |\n|---|---|---|---|");
    for (name, more) in [("count, sum", ""), ("count, sum, max", ", biggest: max(o.amount)")] {
        let thread = thread();
        let mut pipeline =
            Pipeline::start(&thread, 0, &format!("{PROGRAM} .aggregate(n: count(), total: sum(o.amount){more})"));
        pipeline.feed((0..SITES).map(|id| format!(r#"{{"type":"Site","id":{id},"region":{}}}"#, id % REGIONS)));
        pipeline.feed((0..DEVICES).map(|id| format!(r#"{{"type":"Device","id":{id},"site":{}}}"#, id % SITES)));
        assert_eq!(pipeline.feed(orders(0..ORDERS)), ORDERS);
        let chunks = pipeline.decode(orders(ORDERS..2 * ORDERS));
        let (seconds, changes) = timed(|| pipeline.run(chunks));
        assert!((ORDERS..=2 * ORDERS).contains(&changes), "each changes one region or two");
        // Latency from JSON input to output, including the round trip between two threads.
        let single = |line| timed(|| assert!(pipeline.feed([line].into_iter()) > 0)).0 * 1e6;
        let mut micros: Vec<f64> = orders(2 * ORDERS..2 * ORDERS + SINGLE).map(single).collect();
        micros.sort_by(f64::total_cmp);
        println!(
            "| {name} | {:.0} | {:.0} | {:.0} |",
            ORDERS as f64 / seconds,
            micros[SINGLE / 2],
            micros[SINGLE * 99 / 100]
        );
    }
}

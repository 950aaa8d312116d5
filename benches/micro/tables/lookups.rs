//! Lookup benchmark: counts the readings from random devices that exceed their device's limit.

use crate::pipeline::{Pipeline, thread};
use crate::{CHUNK, scattered, timed};
use differential_dataflow::ExchangeData;
use differential_dataflow::input::Input;
use differential_dataflow::trace::TraceReader;
use differential_dataflow::trace::cursor::{Cursor, cursor_list};
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{BuildHasher, Hash, RandomState};
use std::process::Command;
use timely::progress::Antichain;

const ROWS: usize = 1_000_000;
const EVENTS: usize = 4_000_000;
/// The fastest round is reported.
const ROUNDS: usize = 3;

/// Returns the program for this key type.
pub fn program(key: &str) -> String {
    format!(
        "event Device {{ id: {key}, site: str, limit: int }}
event Reading {{ id: {key}, celsius: int }}
table Devices = Device .key(id)
stream Hot = Reading .lookup(Devices as d, on: id == d.id) .where(celsius > d.limit) .emit(id, limit: d.limit)"
    )
}

pub fn name(device: usize) -> String {
    format!("device-{device:07}")
}

/// Returns a device's site and limit.
fn row(device: usize) -> (String, usize) {
    (format!("site-{}", device % 1000), 85 + device % 10)
}

/// Each row has a distinct timestamp, earlier than all readings.
pub fn device_line(id: impl Debug, device: usize) -> String {
    let (site, limit) = row(device);
    format!(r#"{{"type":"Device","ts":{},"id":{id:?},"site":"{site}","limit":{limit}}}"#, 1_700_000_000_000 + device)
}

struct Data<K> {
    key: fn(usize) -> K,
    readings: Vec<(K, usize)>,
}

fn fastest(round: impl FnMut() -> (f64, usize)) -> (f64, usize) {
    std::iter::repeat_with(round).take(ROUNDS).min_by(|a, b| a.0.total_cmp(&b.0)).expect("there are rounds")
}

impl<K: ExchangeData + Hash + Sync> Data<K> {
    fn device_lines(&self) -> impl Iterator<Item = String> {
        (0..ROWS).map(|device| device_line((self.key)(device), device))
    }

    fn reading_lines(&self) -> impl Iterator<Item = String> {
        let line = |((id, celsius), ts): (&(K, usize), u64)| {
            format!(r#"{{"type":"Reading","ts":{ts},"id":{id:?},"celsius":{celsius}}}"#)
        };
        self.readings.iter().zip(1_700_001_000_000..).map(line)
    }

    /// Measures a table without past versions, and then one in which some rows have them.
    fn rarog(&self, ty: &str) -> [(f64, usize); 2] {
        let thread = thread();
        let mut pipeline = Pipeline::start(&thread, 0, &program(ty));
        pipeline.feed(self.device_lines());
        [0, ROWS / 100].map(|earlier| {
            pipeline.feed((1..=earlier).map(|device| device_line((self.key)(device), device - 1)));
            fastest(|| {
                let chunks = pipeline.decode(self.reading_lines());
                timed(|| pipeline.run(chunks))
            })
        })
    }

    fn hash_map<S: BuildHasher + Default>(&self) -> (f64, usize) {
        let map: HashMap<K, _, S> = (0..ROWS).map(|device| ((self.key)(device), row(device))).collect();
        fastest(|| {
            timed(|| {
                self.readings.iter().filter(|(id, celsius)| map.get(id).is_some_and(|row| *celsius > row.1)).count()
            })
        })
    }

    /// Measures an arrangement in its best case: one batch, native Rust rows, and sorted keys within each chunk.
    fn arrangement(&self) -> (f64, usize) {
        let key = self.key;
        let readings = self.readings.clone();
        timely::execute_directly(move |worker| {
            let rows = (0..ROWS).map(move |device| (key(device), row(device)));
            let mut trace =
                worker.dataflow::<u64, _, _>(|scope| scope.new_collection_from(rows).1.arrange_by_key().trace);
            while worker.step() {}
            let spans = trace.spans_through(Antichain::new().borrow()).expect("it is complete");
            let (mut cursor, storage) = cursor_list(spans.into_iter().filter_map(|span| span.inner).collect());
            let mut hot = |chunk: &[(K, usize)]| {
                let mut sorted: Vec<_> = chunk.iter().collect();
                sorted.sort_unstable_by_key(|(id, _)| id);
                cursor.rewind_keys(&storage);
                sorted.retain(|(id, celsius)| {
                    cursor.seek_key(&storage, id);
                    cursor.get_key(&storage) == Some(id) && cursor.get_val(&storage).is_some_and(|row| *celsius > row.1)
                });
                sorted.len()
            };
            fastest(|| timed(|| readings.chunks(CHUNK).map(&mut hot).sum()))
        })
    }

    /// Returns `None` if the DuckDB Python module is not installed.
    fn duckdb(&self) -> Option<(f64, usize)> {
        let paths = ["devices", "readings"].map(|name| format!("{}/{name}.jsonl", env!("CARGO_TARGET_TMPDIR")));
        for (path, lines) in paths.iter().zip([self.device_lines().collect::<Vec<_>>(), self.reading_lines().collect()])
        {
            std::fs::write(path, lines.join("\n")).expect("it can be written");
        }
        let output = Command::new("python3").args(["-c", include_str!("asof.py")]).args(&paths).output();
        for path in &paths {
            std::fs::remove_file(path).expect("it was written");
        }
        let text = String::from_utf8(output.ok()?.stdout).ok()?;
        let (seconds, hot) = text.lines().last()?.split_once(' ')?;
        seconds.parse().ok().zip(hot.parse().ok())
    }
}

fn compare<K: ExchangeData + Hash + Sync>(ty: &str, key: fn(usize) -> K) {
    let data = Data { key, readings: (0..EVENTS).map(|event| (key(scattered(event, ROWS)), event % 100)).collect() };
    let plain = data.hash_map::<RandomState>();
    let [rarog, with_past] = data.rarog(ty);
    let all = [
        ("rarog", Some(rarog)),
        ("rarog, 1 % of the rows have a past", Some(with_past)),
        ("HashMap", Some(plain)),
        ("HashMap with foldhash", Some(data.hash_map::<foldhash::fast::RandomState>())),
        ("cursor of an arrangement", Some(data.arrangement())),
        ("ASOF join of DuckDB", data.duckdb()),
    ];
    for (name, measured) in all {
        let Some((seconds, hot)) = measured else {
            return println!("| {ty} | {name} | not run: pip install duckdb | |");
        };
        assert_eq!(hot, plain.1, "{name}");
        println!("| {ty} | {name} | {:.1} | {:.2} |", EVENTS as f64 / seconds / 1e6, plain.0 / seconds);
    }
}

pub fn measure() {
    println!("| key | {ROWS} rows in | M lookups/s | of HashMap |\n|---|---|---|---|");
    compare("str", name);
    compare("int", |device| device);
}

//! `rarog why` on seeded random input: the reported events reproduce a result, and injected near misses are reported.

use crate::cli::scratch::Scratch;
use crate::cli::{rarog, rarog_with};
use rarog_testkit::random::{self, Random};
use serde_json::{Value, json};

/// Override with `RAROG_WHY_SEEDS`.
const SEEDS: u64 = 3;

/// In each result, `n` is the number of contributing events.
const PROGRAMS: [&str; 15] = [
    "stream S = A as a -> B where v > a.v as b .within(20s) .partition_by(k) .emit(a: a.id, b: b.id, n: 2)",
    "stream S = A as a -> all B as bs -> C as c .within(40s) .partition_by(k) .emit(a: a.id, c: c.id, n: count(bs) + 2)",
    "stream S = A as a -> not B .within(9s) .partition_by(k) .emit(a: a.id, n: 1)",
    "stream S = join(A, B) .on(A.k == B.k) .window(10s) .emit(a: A.id, b: B.id, n: 2)",
    "stream S = join(A, B, C) .on(A.k == B.k and B.k == C.k) .window(15s) .emit(a: A.id, b: B.id, c: C.id, n: 3)",
    "stream S = A .where(v > 2) .partition_by(k) .window(30s) .aggregate(n: count(), s: sum(id)) .emit(k, s, n)",
    "stream S = merge(A, B) .window(20s, sliding: 5s) .aggregate(n: count(), s: sum(id)) .emit(s, n)",
    "stream S = A as a -> not B.during(4s) -> C as c -> not B.during(3s) .within(40s) .partition_by(k) .emit(a: a.id, c: c.id, n: 2)",
    "stream S = (A where v > 1 as a AND A where v > 5 as b) .within(40s) .partition_by(k) .emit(a: a.id, b: b.id, n: 2)",
    "stream S = A .partition_by(k) .window(3) .aggregate(n: count(), s: sum(id)) .emit(k, s, n)",
    "stream S = A .partition_by(k) .window(session: 12s) .aggregate(n: count(), s: sum(id)) .emit(k, s, n)",
    "table T = B .key(k)\nstream S = A .lookup(T as t, on: k == t.k) .emit(id, row: t.id, n: 2)",
    "stream W = A .partition_by(k) .window(20s) .aggregate(m: count(), s: sum(id)) .select(k, m, s)\n\
     stream S = W as w -> C as c .within(30s) .partition_by(k) .emit(s: w.s, c: c.id, n: w.m + 1)",
    "table T = C .key(k)\nstream P = A as a -> B as b .within(20s) .partition_by(k) .select(k: a.k, a: a.id, b: b.id)\n\
     stream S = P .lookup(T as t, on: k == t.k) .emit(a, b, row: t.id, n: 3)",
    "stream S = A .partition_by(k) .remember(n: (prev(n) ?? 0) + 1, s: (prev(s) ?? 0) + id) .emit(s, n)",
];

fn seeds() -> std::ops::Range<u64> {
    random::seeds(0..SEEDS, "RAROG_WHY_SEEDS")
}

fn event(kind: &str, second: i64, key: &str, v: i64) -> Value {
    let timestamp = format!("2026-01-01T00:{:02}:{:02}Z", second / 60, second % 60);
    json!({"event_type": kind, "timestamp": timestamp, "k": key, "v": v})
}

/// Returns events of the keys x, y and z, in order of time.
fn noise(random: &mut Random) -> Vec<Value> {
    let mut second = 0;
    let next = |_| {
        second += random.within(0..=4);
        event(random.pick(&["A", "A", "B", "B", "C"]), second, random.pick(&["x", "y", "z"]), random.within(0..=9))
    };
    (0..120).map(next).collect()
}

fn lines<'e>(events: impl IntoIterator<Item = &'e Value>) -> String {
    events.into_iter().map(|event| format!("{event}\n")).collect()
}

fn why(program: &str, events: &[Value], question: [&str; 2]) -> Value {
    let args = [&["why", program, "--input", "-", "--json", "--limit", "1000"], &question[..]].concat();
    serde_json::from_str(&rarog_with(&args, &lines(events)).exits(0).stdout).expect("JSON")
}

#[test]
fn reported_events_reproduce_result() {
    let scratch = Scratch::new("why-origins");
    for (seed, text) in seeds().flat_map(|seed| PROGRAMS.map(|text| (seed, text))) {
        let mut random = Random::scrambled(seed);
        let program = scratch.file("p.vpl", text);
        let mut events = noise(&mut random);
        for (id, event) in (0..).zip(&mut events) {
            event["id"] = id.into();
        }
        let run = |input: String, end: &str| {
            rarog(&["run", &program, "--input", &scratch.file("e.jsonl", input), "--end", end]).exits(0).stdout
        };
        let results = run(lines(&events), "close");
        let results: Vec<&str> = results.lines().collect();
        for index in [random.below(results.len()), results.len() - 1] {
            let answer = why(&program, &events, ["--result", &(index + 1).to_string()]);
            let named = answer["events"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|story| story["event"]["data"]["id"].as_u64());
            let named: Vec<&Value> = named.map(|id| &events[id as usize]).collect();
            let result = results[index];
            let case = format!("seed {seed}: {text}\n{}\n{answer}", results[index]);
            assert_eq!(serde_json::from_str::<Value>(result).expect("JSON")["data"]["n"], named.len(), "{case}");
            assert!(run(lines(named), "flush").lines().any(|again| again == result), "{case}");
        }
    }
}

struct NearMiss {
    program: &'static str,
    /// Type, seconds after the first, key and `v`.
    events: Vec<(&'static str, i64, &'static str, i64)>,
    outcome: &'static str,
    detail: String,
}

fn near_misses(by: i64) -> Vec<NearMiss> {
    let [sequence, _, absence, join, _, window, .., lookup, _, _, _] = PROGRAMS;
    let miss = |program, events: &[_], outcome, detail: &str| NearMiss {
        program,
        events: events.into(),
        outcome,
        detail: detail.into(),
    };
    vec![
        miss(
            sequence,
            &[("A", 0, "bob", 1), ("B", 20 + by, "bob", 2)],
            "within",
            &format!("misses .within(20s) by {by}s"),
        ),
        miss(sequence, &[("A", 0, "bob", by), ("B", 5, "bob", by)], "condition", &format!("v is {by}")),
        miss(sequence, &[("A", 0, "bob", 1), ("B", 5, "Bob", 2)], "other_key", "\"Bob\""),
        miss(absence, &[("A", 0, "bob", 1), ("B", by, "bob", 2)], "absence", "had to be absent"),
        miss(join, &[("A", 0, "bob", 1), ("B", 10 + by, "bob", 2)], "within", &format!("misses the window by {by}s")),
        miss(join, &[("A", 0, "bob", 1), ("B", by, "bob ", 2)], "other_key", "\"bob \""),
        miss(window, &[("A", 0, "bob", 2)], "condition", "v is 2"),
        miss(window, &[("A", 40 + by, "x", 5), ("A", 0, "bob", 5)], "late", "is late"),
        miss(lookup, &[("A", 0, "bob", 1), ("B", by, "bob", 2)], "no_row", "adds it later"),
        miss(lookup, &[("A", 0, "bob", 1)], "no_row", "T has no row for \"bob\""),
    ]
}

#[test]
fn injected_near_misses_are_reported() {
    let scratch = Scratch::new("why-not");
    for seed in seeds() {
        let mut random = Random::scrambled(seed);
        for NearMiss { program, events: planted, outcome, detail } in near_misses(random.within(1..=8)) {
            let mut events = noise(&mut random);
            let start = random.within(10..=100);
            let mut place = 0;
            for planted in planted.into_iter().map(|(kind, after, key, v)| event(kind, start + after, key, v)) {
                let in_order = events
                    .iter()
                    .take_while(|event| event["timestamp"].as_str() <= planted["timestamp"].as_str())
                    .count();
                place = in_order.max(place + 1);
                events.insert(place, planted);
            }
            let answer = why(&scratch.file("p.vpl", program), &events, ["--key", "k=bob"]);
            let steps = answer["events"]
                .as_array()
                .into_iter()
                .flatten()
                .flat_map(|story| story["steps"].as_array().into_iter().flatten());
            let causes: Vec<&Value> = steps.filter(|step| step["outcome"] != "taken").collect();
            let case = format!("seed {seed}: {program}: {outcome}, {detail}: {causes:#?}");
            assert!(!causes.is_empty() && causes.iter().all(|step| step["outcome"] == outcome), "{case}");
            assert!(
                causes.iter().any(|step| step["detail"].as_str().is_some_and(|text| text.contains(&detail))),
                "{case}"
            );
        }
    }
}

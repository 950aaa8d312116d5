//! Properties of sequences and joins without `out_of_order`, on input that is not sorted.

use crate::definitions::case::compare;
use crate::definitions::engine::{self, Compiled, Setting};
use crate::definitions::events::Format;
use crate::definitions::generate::{self, Area};
use crate::definitions::run::{SEED, seeds};
use crate::definitions::text::vpl;
use rarog_testkit::Random;

/// Their matches need no tolerance, as long as each record is less than 9 s behind.
const AT_ONCE: [&str; 10] = [
    "A as a -> B as b .within(9s) .partition_by(k) .emit(x: a.id, y: b.id)",
    "A as a -> B where k == a.k as b .within(9s) .emit(x: a.id, y: b.id)",
    "A as a -> not C where k == a.k -> B where k == a.k and v > a.v as b .within(9s) .emit(x: a.id, y: b.id)",
    "A as a -> all C where k == a.k as c -> B where k == a.k as b .within(9s) .emit(x: a.id, y: b.id, n: count(c))",
    "A.times(3) as a .within(9s) .partition_by(k) .after_match(\"skip_past_last\") .emit(ids: collect(a.id))",
    "A+ as a -> B as b .within(9s) .partition_by(k) .emit(ids: collect(a.id), y: b.id)",
    "A as a -> B as b .strict() .within(9s) .partition_by(k) .emit(x: a.id, y: b.id)",
    "A as a -> B as b -> C as c .skip_till_any() .within(9s) .partition_by(k) .emit(x: a.id, y: b.id, z: c.id)",
    "(A as a AND B as b) .within(9s) .partition_by(k) .emit(x: a.id, y: b.id)",
    "A as a -> B as b .partition_by(k) .emit(x: a.id, y: b.id)",
];

const WITH_TOLERANCE: [&str; 12] = [
    "A as a -> not B .within(3s) .partition_by(k) .emit(x: a.id)",
    "A as a -> not B where k == a.k .within(3s) .emit(x: a.id)",
    "A as a -> not B.during(2s) -> C as c .within(9s) .partition_by(k) .emit(x: a.id, y: c.id)",
    "not B -> A as a .within(3s) .partition_by(k) .emit(x: a.id)",
    "A as a -> all B as b .within(3s) .partition_by(k) .emit(x: a.id, ids: collect(b.id))",
    "A as a -> B as b .within(2s) .emit(x: a.id, y: b.id)",
    "A as a -> B as b .within(1s) .partition_by(k) .emit(x: a.id, y: b.id)",
    "join(A as a, B as b) .on(a.k == b.k) .window(2s) .emit(x: a.id, y: b.id)",
    "join(A as a, B as b, C as c) .on(a.k == b.k and b.k == c.k) .window(2s) .emit(x: a.id, y: b.id, z: c.id)",
    "full_join(A as a, B as b) .on(a.k == b.k and a.v > b.v) .window(1s) .emit(x: a.id, y: b.id)",
    "A .partition_by(k) .window(session: 2s) .aggregate(n: count(), ids: collect(id)) .emit(n, ids)",
    "A .partition_by(k) .alarm(when: v > 4, delay: 1s, silent: 4s) .emit(k, alarm)",
];

/// The first event, in ms.
const START: i64 = 1_700_000_000_000;

/// Returns the lines of some keys that are each in order, and up to `disorder` ms behind, with their times.
fn lagging_keys(random: &mut Random, disorder: i64) -> Vec<(i64, String)> {
    let lags: Vec<i64> = (0..random.pick(&[2, 3, 8])).map(|_| random.within(0..=disorder)).collect();
    let mut time = START;
    let mut arrivals = vec![START; lags.len()];
    let mut lines = Vec::new();
    for id in 0..random.within(20..=80) {
        time += random.within(1..=500);
        let k = random.below(lags.len());
        arrivals[k] = (time + random.within(lags[k] / 2..=lags[k])).max(arrivals[k]);
        let of = random.pick(&["A", "A", "B", "B", "C"]);
        let v = random.within(0..=9);
        lines.push((
            arrivals[k],
            time,
            format!("{{\"type\":\"{of}\",\"ts\":{time},\"k\":{k},\"v\":{v},\"id\":{id}}}\n"),
        ));
    }
    lines.sort();
    lines.into_iter().map(|(_, time, line)| (time, line)).collect()
}

fn results(compiled: &Compiled, lines: &[(i64, String)], setting: Setting) -> Vec<String> {
    let text: String = lines.iter().map(|(_, line)| &**line).collect();
    let answer = compiled.run(Format::Jsonl, &text, setting).expect("it runs");
    let mut results = Vec::from_iter(answer.outputs.lines().map(String::from));
    results.extend(answer.dead.iter().map(|(reason, count)| format!("{count} {reason}")));
    results.sort();
    results
}

/// If each key is in order, and within the tolerance where one is needed, the results are those of the sorted input.
pub fn check_sorted_results(programs: u64) {
    for seed in seeds(programs) {
        let random = &mut Random::scrambled(seed);
        let disorder = random.pick(&[1, 300, 4_000, 8_000]);
        let mut lines = lagging_keys(random, disorder);
        let program = if random.once_in(2) {
            random.pick(&AT_ONCE)
        } else {
            let shown = [START, START - (disorder + 1) / 2];
            lines.splice(0..0, shown.map(|time| (time, format!("{{\"type\":\"Other\",\"ts\":{time}}}\n"))));
            random.pick(&WITH_TOLERANCE)
        };
        let Ok(compiled) = engine::prepare(&format!("stream S = {program}")) else { panic!("refused: {program}") };
        let mut sorted = lines.clone();
        sorted.sort();
        let expected = results(&compiled, &sorted, Setting::PLAIN);
        for setting in generate::settings(seed) {
            let text: String = lines.iter().map(|(_, line)| &**line).collect();
            assert_eq!(results(&compiled, &lines, setting), expected, "{SEED}={seed}, {setting:?}\n{program}\n{text}");
        }
    }
}

/// With any program and any disorder, the results and their order are those of one chunk on one thread.
pub fn check_settings(programs: u64) {
    for seed in seeds(programs) {
        let area = [Area::Joins, Area::Sequences, Area::Steps, Area::Late][(seed % 4) as usize];
        let case = generate::any_case(area, seed / 4);
        if !case.depends_on_keys() {
            continue;
        }
        let text = vpl(&case.program);
        let Ok(compiled) = engine::prepare(&text) else { panic!("refused: {text}") };
        let lines = case.format.lines(&case.events);
        let plain = compiled.run(case.format, &lines, Setting::PLAIN).expect("it runs");
        let expected = (plain.outputs, plain.dead.get("late").copied().unwrap_or(0));
        for setting in generate::settings(seed / 4).into_iter().skip(1) {
            let verdict = compiled.run(case.format, &lines, setting).and_then(|answer| compare(&answer, &expected));
            assert_eq!(verdict, Ok(()), "{SEED}={seed}, {setting:?}\n{text}{lines}");
        }
    }
}

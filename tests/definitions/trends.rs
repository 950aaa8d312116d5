//! `.trend_aggregate` gives the counts and sums of the matches that `.skip_till_any()` lists.

use crate::definitions::engine::{self, Setting};
use crate::definitions::generate;
use crate::definitions::per_key::{BEGIN, Reading, assert_same, lines, run};
use crate::definitions::run::{SEED, seeds};
use rarog_testkit::Random;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ALIASES: [&str; 4] = ["a", "b", "c", "d"];
const TYPES: [&str; 4] = ["A", "B", "B", "C"];

/// A trend: the values of each step.
type Trend = Vec<Vec<i64>>;

/// Returns a step, and the expression for its values.
fn step(random: &mut Random, index: usize) -> (String, String) {
    let own = ALIASES[index];
    let earlier = ALIASES[random.below(index.max(1))];
    let event = random.pick(&TYPES);
    let form = random.pick(&[
        "E",
        "E",
        "E+",
        "E+",
        "E+",
        "E*",
        "E?",
        "E.times(2)",
        "E.times(1..=3)",
        "(E OR C)",
        "E+.increasing(v)",
        "E+.until(N)",
    ]);
    let repeats = !matches!(form, "E" | "E?" | "(E OR C)");
    let condition = match random.below(12) {
        _ if form.starts_with('(') => String::new(),
        0 | 1 => " where v > 1".into(),
        2 | 3 if index > 0 => format!(" where v >= {earlier}.v"),
        4 if index > 0 => format!(" where v % 2 == {earlier}.v % 2"),
        5 if repeats => format!(" where v != (prev({own}).v ?? 2)"),
        6 if repeats => format!(" where count({own}) < 2"),
        7 if repeats => format!(" where v >= ({own}.first.v ?? 0)"),
        8 if index > 0 => format!(" where event_time() > event_time({earlier})"),
        _ => String::new(),
    };
    let absence = if index > 0 && random.once_in(5) { "not N -> " } else { "" };
    let values = if repeats { format!("collect({own}.v)") } else { format!("[{own}.v]") };
    (format!("{absence}{}{condition} as {own}", form.replace('E', event)), values)
}

fn readings(random: &mut Random) -> Vec<Reading> {
    let mut clock = BEGIN;
    let reading = |_| {
        clock += random.pick(&[0, 500, 500, 1000, 1000]);
        let back = if random.once_in(8) { random.within(0..=4) * 500 } else { 0 };
        (
            if random.once_in(10) { "N" } else { random.pick(&TYPES) },
            random.below(2),
            clock - back,
            random.within(0..=5),
        )
    };
    (0..40).map(reading).collect()
}

/// The items of the program in [`all`], without those that are null.
fn items(trends: &[Trend], step: usize) -> Value {
    let values: Vec<i64> = trends.iter().flat_map(|trend| trend[step].clone()).collect();
    let sum = values.iter().sum::<i64>() as f64;
    let all = trends.iter().flatten().flatten();
    let mean = |count: usize| (!values.is_empty()).then(|| sum / count as f64);
    let mut items = json!({
        "n": trends.len(), "events": all.clone().count(), "total": all.sum::<i64>() as f64, "own": values.len(), "s": sum,
        "per_trend": mean(trends.len()), "mean": mean(values.len()), "low": values.iter().min(), "high": values.iter().max(),
    });
    if let Some(items) = items.as_object_mut() {
        items.retain(|_, value| !value.is_null());
    }
    items
}

/// Returns the results for the matches of a listing.
fn expected(matches: &[String], size: i64, slide: i64, step: usize) -> Vec<String> {
    let mut windows: BTreeMap<(String, i64), Vec<Trend>> = BTreeMap::new();
    for found in matches.iter().map(|line| data(line)) {
        let steps: Vec<Vec<Option<i64>>> = serde_json::from_value(found["steps"].clone()).expect("arrays of numbers");
        let trend: Trend = steps.into_iter().map(|values| values.into_iter().flatten().collect()).collect();
        let time = found["time"].as_i64().expect("a time");
        for start in (0..).map(|back| (time / slide - back) * slide).take_while(|start| start + size > time) {
            windows.entry((found["k"].to_string(), start + size)).or_default().push(trend.clone());
        }
    }
    // Parsing can change the last digit of a float, as it does for the outputs.
    let parsed = |items: Value| data(&json!({"data": items}).to_string());
    windows.iter().map(|((key, end), trends)| format!("{key} {end} {}", parsed(items(trends, step)))).collect()
}

/// Returns the fields of an output that are not null.
pub fn data(line: &str) -> Value {
    let mut data = serde_json::from_str::<Value>(line).expect("JSON")["data"].take();
    if let Some(fields) = data.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    data
}

pub fn all(programs: u64) {
    let mut with_results = 0;
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let (mut steps, mut values): (Vec<_>, Vec<_>) =
            (0..1 + random.below(3)).map(|index| step(&mut random, index)).unzip();
        // Every trend ends with an event.
        if steps.last().is_some_and(|last| {
            last.contains(['*', '?']) || last.contains("until") || steps.len() == 1 && !last.contains('+')
        }) {
            values.push(format!("[{}.v]", ALIASES[steps.len()]));
            steps.push(format!("C as {}", ALIASES[steps.len()]));
        }
        let within = random.pick(&[2000, 3500, 6000]);
        let read = random.below(steps.len());
        let not = random.pick(&["", "", "", " .not(N where v > 2)"]);
        let watermark = random.pick(&["", "", " .watermark(out_of_order: 0s)", " .watermark(out_of_order: 1s)"]);
        let more = format!("{not}{watermark}");
        let sequence = format!("stream S = {} .within({within}ms) .partition_by(k){more}", steps.join(" -> "));
        let (window, (size, slide)) = random.pick(&[
            ("", (within, within)),
            (".window(5s)", (5000, 5000)),
            (".window(5s, sliding: 2s)", (5000, 2000)),
        ]);
        let listing =
            format!("{sequence} .skip_till_any() .emit(k, time: to_int(match_end), steps: [{}])", values.join(", "));
        let x = ALIASES[read];
        let program = format!(
            "{sequence} {window} .trend_aggregate(n: count_trends(), events: count_events(), total: sum(v), own: count_events({x}), \
             s: sum_trends({x}.v), per_trend: avg_trends({x}.v), mean: avg({x}.v), low: min_trends({x}.v), high: max({x}.v)) \
             .emit(k, end: to_int(window_end), n, events, total, own, s, per_trend, mean, low, high)"
        );
        if engine::has_error(&listing, &["E0402", "E0403", "E0405", "E0905"]) {
            continue;
        }
        let mut readings = readings(&mut random);
        // A default stream promises the results of the sorted input only if each key is in order.
        let mut latest = [0; 2];
        if watermark.is_empty() {
            for (_, key, time, _) in &mut readings {
                latest[*key] = latest[*key].max(*time);
                *time = latest[*key];
            }
        }
        let mut listed = readings.clone();
        if watermark.is_empty() {
            listed.sort_by_key(|reading| reading.2);
        }
        let (matches, late) = run(&listing, &listed, Setting::PLAIN);
        let expected = (expected(&matches, size, slide, read), late);
        with_results += u64::from(!matches.is_empty());
        for setting in generate::settings(seed) {
            let (outputs, late) = run(&program, &readings, setting);
            // A window has fired before the source showed its disorder.
            if watermark.is_empty() && late > 0 {
                continue;
            }
            let line = |mut found: Value| {
                let [key, end] = ["k", "end"]
                    .map(|name| found.as_object_mut().and_then(|fields| fields.remove(name)).unwrap_or_default());
                format!("{key} {end} {found}")
            };
            let mut outputs: Vec<String> = outputs.iter().map(|output| line(data(output))).collect();
            outputs.sort_unstable();
            assert_same(
                &(outputs, late),
                &expected,
                &format!("{SEED}={seed}, {setting:?}\n{program}\n{}", lines(&readings)),
            );
        }
    }
    assert!(with_results >= seeds(programs).count() as u64 / 2, "only {with_results} programs have trends");
}

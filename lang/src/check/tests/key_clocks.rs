//! Tests for per-key clocks (`.watermark(per:)`).

use crate::compile::{CompileOptions, Compiled, compile};
use crate::plan::Plan;

const EVENTS: &str = "event A:\n    k: str\n    v: int\nevent B:\n    k: str\n    v: int\n";
const COUNTED: &str = ".window(1m) .aggregate(n: count())";

fn compiled(text: &str) -> Compiled {
    compile(&format!("{EVENTS}{text}\n"), &CompileOptions::default())
}

/// Returns each clock's key columns, and the streams whose operators use it.
fn clocks(text: &str) -> Vec<(Vec<String>, Vec<String>)> {
    let compiled = compiled(text);
    let plan: Plan = compiled.plan.unwrap_or_else(|| panic!("{text}\n{:?}", compiled.diagnostics));
    let column = |(input, column): &(u32, u32)| {
        let input = &plan.inputs[*input as usize];
        format!("{}.{}", input.event, plan.layouts[input.layout as usize].columns[*column as usize].name)
    };
    let stream = |node: u32| plan.streams[plan.nodes[node as usize].stream as usize].name.to_string();
    let clock = |clock: &crate::plan::KeyClock| {
        let streams = clock.operators.iter().map(|operator| stream(operator.node));
        (clock.columns.iter().map(column).collect(), streams.collect())
    };
    plan.key_clocks.iter().map(clock).collect()
}

#[test]
fn clock_is_identified_by_input_columns() {
    let first = format!("stream S = A .watermark(per: k) .partition_by(k) {COUNTED} .emit(k, n)\n");
    let per_k = ".watermark(per: k) .partition_by(k)";
    for (text, columns, streams) in [
        (first.clone(), "A.k", "S"),
        (format!("{first}stream T = S .partition_by(k) {COUNTED} .emit(k, n)"), "A.k", "S T"),
        (format!("{first}stream T = S .select(key: k, n) .partition_by(key) {COUNTED} .emit(key, n)"), "A.k", "S T"),
        (format!("stream F = A .watermark(per: k)\nstream S = F .partition_by(k) {COUNTED} .emit(n)"), "A.k", "S"),
        (format!("stream S = merge(A, B) {per_k} {COUNTED} .emit(k, n)"), "A.k B.k", "S"),
        (
            "stream S = A as a -> B as b .within(1m) .partition_by(k) .watermark(per: k) .emit(v: a.v)".into(),
            "A.k B.k",
            "S",
        ),
        (
            "stream S = A as a -> B as b .within(1m) .partition_by(k) .watermark(per: k) .emit(k: b.k)\n\
             stream T = S .distinct(k, within: 1m) .emit(k)"
                .into(),
            "A.k B.k",
            "S T",
        ),
        ("stream S = join(A, B) .on(A.k == B.k) .window(1m) .watermark(per: A.k) .emit(v: A.v)".into(), "A.k B.k", "S"),
        (format!("{first}stream T = join(S, B) .on(S.k == B.k) .window(1m) .emit(n: S.n)"), "A.k, A.k B.k", "S, T"),
    ] {
        let (found_columns, found_streams): (Vec<_>, Vec<_>) =
            clocks(&text).into_iter().map(|(columns, streams)| (columns.join(" "), streams.join(" "))).unzip();
        assert_eq!(
            (found_columns.join(", ").as_str(), found_streams.join(", ").as_str()),
            (columns, streams),
            "{text}"
        );
    }
}

#[test]
fn missing_key_is_reported() {
    for (text, code, message) in [
        (format!("stream S = A .watermark(per: k) {COUNTED} .emit(n)"), "E0513", "among the keys of the window"),
        (format!("stream S = A .watermark(per: k) .partition_by(v) {COUNTED} .emit(n)"), "E0513", "of the window"),
        (
            format!("stream S = A .watermark(per: v + 1) .partition_by(k) {COUNTED} .emit(n)"),
            "E0305",
            "per takes a field",
        ),
        (
            format!("stream S = A .select(d: lower(k)) .watermark(per: d) .partition_by(d) {COUNTED} .emit(n)"),
            "E0512",
            "is computed",
        ),
    ] {
        let found = compiled(&text).diagnostics;
        let is_reported = |code: &str| found.iter().any(|found| found.code == code && found.message.contains(message));
        assert!(is_reported(code), "{text}: {found:?}");
    }
}

//! Warnings and refusals of programs that do not do what they seem to, and the programs that they suggest.

use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::format::format;

const EVENTS: &str =
    "event A: v: int, k: str, ts: timestamp\nevent S: v: int, w: int, x: float, k: str, ts: timestamp\n";

/// Returns the code and help of each warning or refusal.
fn warnings(stream: &str) -> Vec<(&'static str, String)> {
    let compiled = compile(&format!("{EVENTS}stream R = {stream}\n"), &CompileOptions::default());
    assert!(compiled.plan.is_some() || compiled.refused.is_some(), "{stream}: {:?}", compiled.diagnostics);
    compiled.diagnostics.into_iter().map(|found| (found.code, found.help.unwrap_or_default())).collect()
}

#[track_caller]
fn assert_warning(stream: &str, code: &str, suggestion: &str) {
    let found = warnings(stream);
    assert!(matches!(&found[..], [(own, help)] if *own == code && help.contains(suggestion)), "{stream}: {found:?}");
}

#[track_caller]
fn assert_sequences(code: &str, traps: &[(&str, &str)], sensible: &[&str]) {
    for (steps, suggestion) in traps {
        assert_warning(&format!("{steps} .within(1m) .emit(one: 1)"), code, suggestion);
    }
    for steps in sensible {
        assert_eq!(warnings(&format!("{steps} .within(1m) .emit(one: 1)")), [], "{steps}");
    }
}

#[test]
fn leading_absence_of_own_events() {
    let traps = [
        ("not A -> A.times(3)", "`Gaps where gap is null or gap > 1m -> Gaps.times(2)`"),
        ("not A -> A -> S", "stream Gaps = A .remember(gap: event_time() - prev(event_time()))"),
        ("not A -> A+", "Gaps"),
        ("not A where v > 1 -> A where k == 'x' and v > 1 -> S", "Gaps"),
        ("not A -> S -> A -> S", "move `not A`"),
    ];
    let sensible = [
        "not A -> A",
        "not A -> S -> A",
        "not S -> A.times(3)",
        "not A where v > 1 -> A.times(3)",
        "not A -> S -> A? -> S",
        "not A -> S -> (A -> A)? -> S",
        "not A -> A -> not S",
    ];
    assert_sequences("E0813", &traps, &sensible);
    let suggested = "Gaps where gap is null or gap > 1m -> Gaps.times(2) .within(1m) .emit(one: 1)\n\
                     stream Gaps = A .remember(gap: event_time() - prev(event_time()))";
    assert_eq!(warnings(suggested), []);
}

#[test]
fn absence_after_a_loop_of_the_same_events() {
    let traps = [
        ("A+ as a -> not A", "`A .window(session: 1m) .aggregate(…)`"),
        ("S -> A+ -> not A", "remove `-> not A`"),
        ("S -> all A -> not A -> S", "remove `-> not A`"),
        ("S -> A.times(2..=5) -> S? -> not A", "remove"),
        ("S as s -> A+ where k == s.k and v > 1 -> not A where k == s.k", "remove `-> not A where k == s.k`"),
        ("(A -> S)+ -> not A", "remove"),
    ];
    let sensible = [
        "A -> not A",
        "A.times(3) -> not A",
        "S -> A+ -> not S",
        "A+ -> S -> not A",
        "S -> A+ where v < 5 -> not A where v >= 5",
        "S -> A+ as a -> not A where v < a.v",
        "(A -> S)+ -> not S",
    ];
    assert_sequences("E0814", &traps, &sensible);
}

#[test]
fn condition_needs_a_previous_event() {
    let traps = [
        ("A.times(3) where v == prev(a).v as a", "`(count(a) == 0 or v == prev(a).v)`"),
        ("S -> A+ where v > 0 and abs(v - prev(a).v) < 2 as a", "`(count(a) == 0 or abs(v - prev(a).v) < 2)`"),
        ("A+ where not (v < prev(a).v or v < 0) as a", "count(a) == 0 or not"),
        ("A+ where prev(a).v != null as a", "count(a) == 0"),
        ("A+ where v > max(a.v) as a", "`(count(a) == 0 or v > max(a.v))`"),
    ];
    let sensible = [
        "A.times(3) where (count(a) == 0 or v == prev(a).v) as a",
        "A+ where prev(a).v is null or v > prev(a).v as a",
        "A+ where prev(a).v == null or v > prev(a).v as a",
        "A+ where v > (prev(a).v ?? 0) as a",
        "A+ where v > coalesce(prev(a).v, 0) as a",
        "A+ where not (count(a) > 0 and v < prev(a).v) as a",
        "A+ where v > sum(a.v) as a",
        "S -> A+ as a -> S where v > max(a.v)",
    ];
    assert_sequences("E0815", &traps, &sensible);
}

#[test]
fn optional_first_step() {
    let traps =
        ["A? -> S", "(A -> A)? -> S", "not A -> S? -> S"].map(|steps| (steps, ".after_match(\"skip_past_last\")"));
    let sensible = [
        "A* -> S",
        "S -> A? -> S",
        "A? -> S+",
        "A? -> S .after_match('skip_past_last')",
        "A? -> S .after_match('no_skip')",
        "A? -> S .skip_till_any()",
    ];
    assert_sequences("W0410", &traps, &sensible);
}

#[test]
fn percentile_one() {
    let stream = |q| format!("A .window(1m) .aggregate(p: percentile(v, {q})) .emit(one: 1)");
    assert_warning(&stream("1"), "E0808", "0.01");
    for q in ["0", "0.01", "1.0", "2", "100"] {
        assert_eq!(warnings(&stream(q)), [], "{q}");
    }
}

#[test]
fn escapes_in_windows_paths() {
    let stream = |text: &str| format!("A .where(k == {text}) .emit(one: 1)");
    for path in [r"\notepad.exe", r"c:\new", r"\net\tools", r"\\host\new", r"%dir%\new", r"data\roaming", r"é\temp"] {
        assert_warning(&stream(&format!("'{path}'")), "W0105", &format!("r'{path}'"));
    }
    assert_warning(&stream(r"'C:\\Windows\new'"), "W0105", r"r'C:\Windows\new'");
    let intended =
        [r"'\n'", r"'a\tb'", r"'one\ntwo'", r"'\r\nnext'", r"'Error:\nnone'", r"'\nTotal: '", r"'C:\\temp\\a.exe'"];
    for text in intended.into_iter().chain([r"r'C:\temp'", r#""C:\temp""#]) {
        assert_eq!(warnings(&stream(text)), [], "{text}");
    }
    assert_eq!(format(r"const A='\temp'").expect("it is valid"), "const A = '\\temp'\n");
    for invalid in [r"const A = '\windows\'", r"const A = '^a\w+$'"] {
        let found = compile(invalid, &CompileOptions::default()).diagnostics;
        assert!(found[0].help.as_ref().is_some_and(|help| help.contains("r'…'")), "{found:?}");
    }
}

#[track_caller]
fn assert_streams(code: &str, traps: &[(&str, &str)], sensible: &[&str]) {
    for (stream, suggestion) in traps {
        assert_warning(&format!("{stream} .emit(one: 1)"), code, suggestion);
    }
    for stream in sensible {
        assert_eq!(warnings(&format!("{stream} .emit(one: 1)")), [], "{stream}");
    }
}

#[test]
fn aggregates_that_suggest_another_meaning() {
    assert_warning("S .window(1m) .aggregate(n: count(v > 1)) .emit(n)", "E0809", "where:");
    let traps = [("S .window(1m) .aggregate(n: top_k(x, 3))", "top_by")];
    assert_streams("W0307", &traps, &["S .window(1m) .aggregate(n: count(where: v > 1), m: count(x), t: top_k(k, 3))"]);
}

#[test]
fn empty_emit() {
    assert_warning("A .emit()", "W0211", "`.emit(v, k, ts)`");
    assert_eq!(warnings("A .emit as Seen()"), []);
}

#[test]
fn conditions_that_are_never_true() {
    let traps = [
        ("S .where(v > 5 and v < 3)", "`or`"),
        ("S .where(k == 'a' and k == 'b')", "`or`"),
        ("S .where(weekday(ts) == 0)", "one of those values"),
        ("S .where(v > w) .select(a: v, b: w) .where(b > a)", "remove that filter"),
        ("S .where(v < 5) .alarm(when: v > 8)", "remove that filter"),
        ("S .window(5) .aggregate(n: count()) .having(n > 5)", "one of those values"),
        ("S .remember(n: count(over: 3, where: v > 1)) .where(n > 3)", "one of those values"),
        ("S .alarm(when: v > 1) .where(alarm == 'raise')", "one of those values"),
        ("S .alarm(when: v > 1) .where(alarm == 'reminder')", "one of those values"),
        ("S .alarm(when: v > 1) .where(alarm_cause == 'silent')", "one of those values"),
        ("A -> S where v > 2 and v < 1 .within(1m)", "`or`"),
    ];
    let sensible = [
        "S .where(v > 5 or v < 3)",
        "S .where(v >= 5 and v <= 5)",
        "S .where(false)",
        "S .where(v > 5) .select(v: v - 10) .where(v < 3)",
        "S .where(v > 5) .remember(v: prev(w)) .where(v < 3)",
        "S .alarm(when: v > 1, repeat: 1m) .where(alarm == 'reminder' and alarm_reminders == 2)",
        "S .alarm(when: v > 1) .where(v <= 1 and alarm_cause is null)",
    ];
    assert_streams("E0822", &traps, &sensible);
}

#[test]
fn counts_that_are_never_zero() {
    let traps = [
        ("S .window(1m) .aggregate(n: count()) .alarm(when: n == 0)", "`.window(1m, empty: 1h)`"),
        ("S .window(1m) .aggregate(none: count() < 1) .where(none)", "empty: 1h"),
        ("S .remember(n: count(over: 5m)) .where(n == 0)", "silent:"),
        (
            "Counts .alarm(when: 1 > n) .emit(n)\nstream Counts = S .window(1m) .aggregate(n: count())\nstream T = S",
            "empty: 1h",
        ),
    ];
    let sensible = [
        "S .window(1m, empty: 1h) .aggregate(n: count()) .alarm(when: n == 0)",
        "S .window(1m) .aggregate(n: count(where: v > 1)) .having(n == 0)",
        "S .remember(n: count(over: 5m, current: false)) .where(n == 0)",
    ];
    assert_streams("E0818", &traps, &sensible);
}

#[test]
fn alarms_that_never_clear() {
    let traps = [
        ("S .where(v > 1) .alarm(when: v > 1)", "`.alarm(when: v > 1)`"),
        ("S .where(v > 10 and k == 'a') .select(u: v) .alarm(when: u >= 5)", "remove that filter"),
        ("S .where(x > 7.5) .alarm(when: x > 8.0, clear: x < 7.0)", "remove that filter"),
        ("S .window(1m, empty: 1h) .aggregate(n: count()) .having(n >= 3) .alarm(when: n >= 3)", "remove that filter"),
        ("S .where(v >= 500) .window(1m) .aggregate(n: count()) .alarm(when: n > 0, delay: 3m)", "empty: 1h"),
        ("S .alarm(when: v > 8, clear: v > 9)", "normal state"),
        ("S .alarm(when: k != 'a' or k != 'b')", "`and`"),
    ];
    let sensible =
        ["S .where(x > -50.0) .alarm(when: x > 8.0, clear: x < 7.0)", "S .where(k == 'a') .alarm(when: v > 1)"];
    assert_streams("E0823", &traps, &sensible);
}

#[test]
fn alarms_without_a_record_for_zero() {
    let traps = [
        (
            "S .where(v >= 500) .remember(n: count(over: 5m)) .where(w > 0) .alarm(when: n >= 3)",
            "`.window(5m, sliding: 1m, empty: 1h)",
        ),
        ("S .window(1m) .aggregate(n: count()) .alarm(when: n >= 3)", "empty: 1h"),
        ("S .window(1m) .aggregate(n: count()) .alarm(when: n < 3)", "empty: 1h"),
        ("S .window(1m) .aggregate(n: count(), m: count(where: v > 1)) .alarm(when: n > 2 and m * 5 > n)", "empty: 1h"),
        ("S .window(1m) .aggregate(n: sum(v)) .alarm(when: n == 0)", "empty: 1h"),
        ("S .where(k == 'error') .window(1m) .aggregate(n: sum(v)) .alarm(when: n > 9)", "empty: 1h"),
    ];
    let sensible = [
        "S .window(1m, empty: 1h) .aggregate(n: count()) .alarm(when: n >= 3)",
        "S .window(1m) .aggregate(n: count(where: v >= 500)) .alarm(when: n >= 3)",
        "S .window(1m) .aggregate(n: sum(x)) .alarm(when: n > 100.0)",
        "S .window(1m) .aggregate(n: avg(x)) .alarm(when: n < 3.0)",
        "S .where(v >= 500) .remember(n: count(over: 5m)) .alarm(when: n >= 3)",
        "S .remember(n: count(over: 5m)) .alarm(when: n == 0)",
        "S .remember(n: count(over: 10, where: v > 1)) .alarm(when: n >= 3)",
        "S .window(1m) .aggregate(n: count()) .alarm(when: n < 3, silent: 5m)",
    ];
    assert_streams("W0522", &traps, &sensible);
}

#[test]
fn parameters_without_effect() {
    let traps = [
        ("S .alarm(when: x > 8.0, clear: x < 9.0)", "hysteresis"),
        ("S .distinct(k, within: 1h, on_full: 'forget')", "remove it"),
    ];
    assert_streams(
        "W0518",
        &traps,
        &["S .alarm(when: x > 8.0, clear: x <= 8.0)", "S .alarm(when: v > 1, clear: w > 1)"],
    );
    let traps = [("S .window(1h) .aggregate(m: max(v)) .alarm(silent: 10m)", "silent: 2h")];
    assert_streams("W0523", &traps, &["S .window(1m) .aggregate(m: max(v)) .alarm(silent: 10m)"]);
}

#[test]
fn sequence_settings_without_effect() {
    let traps = [
        ("A -> not S .after_match('skip_past_last')", "`A -> not A -> not S`"),
        (
            "A where v == 0 -> not A where v > 0 .after_match('skip_past_last')",
            "`A .alarm(when: v == 0, delay: 1m) .where(alarm == \"raised\")`",
        ),
        ("A -> A .within(1h) -> not S", "`not S.during(1m)`"),
        ("A -> A .within(1h) -> S", "raise that above 1h"),
        ("A .within(5s) -> S", "`A -> B .within(5s) -> C`"),
        ("A -> S+.greedy()", "remove it"),
    ];
    let sensible = [
        "A -> A -> not S .after_match('skip_past_last')",
        "A -> not S .after_match('no_skip')",
        "A -> A .within(5s) -> S",
        "A -> S+.greedy() -> A",
    ];
    assert_sequences("W0411", &traps, &sensible);
    assert_warning("sequence(a: A, s: not S .within(5s)) .within(1m) .emit(one: 1)", "W0411", "not S.during(5s)");
}

#[test]
fn lasting_states_that_match_at_every_record() {
    let traps = [
        ("A where k == 'fault' -> not A where k != 'fault'", "`A .alarm(when: k == 'fault', delay: 1m)"),
        ("A where k == 'fault' -> not A where not (k == 'fault')", ".alarm"),
        ("S where x > 8.0 -> not S where x < 7.0 .partition_by(k)", "`S .partition_by(…) .alarm(when: x > 8.0"),
    ];
    let sensible = [
        "A where k == 'created' -> not A where k == 'paid'",
        "A where v > 1 -> not S where v <= 1",
        "A where v > 1 -> not A",
        "A where v > 1 -> not A where v <= 1 .after_match('no_skip')",
    ];
    assert_sequences("W0415", &traps, &sensible);
}

#[test]
fn shares_of_windows_that_daylight_saving_time_changes() {
    let shift = |zone: &str, rest: &str| format!("S .window(8h, time_zone: '{zone}', empty: 1d) .aggregate({rest}");
    let share = "a: time_in(v > 0) / 8h)";
    let traps = [
        shift("Europe/Berlin", share),
        shift("America/Chicago", "t: time_in(v > 0)) .where(seconds(t) / 28800.0 > 0.5)"),
    ];
    let sensible = [
        shift("Asia/Tokyo", share),
        shift("+01:00", share),
        shift("Europe/Berlin", "hours: time_in(v > 0) / 1h)"),
        shift("Europe/Berlin", "a: time_in(v > 0) / (window_end - window_start))"),
    ];
    let traps = traps.each_ref().map(|trap| (trap.as_str(), "window_end - window_start"));
    assert_streams("W0308", &traps, &sensible.each_ref().map(String::as_str));
}

#[test]
fn emitted_types_that_cannot_be_told_apart() {
    let process = |first: &str, second: &str| {
        format!("S .process(f())\nfn f():\n    if v > 0:\n        emit {first}\n    else:\n        emit {second}")
    };
    assert_warning(&process("Up(v, w)", "Down(w, v)"), "W0309", "kind: \"Down\"");
    for (first, second) in [("Up(v)", "Up(v: -v)"), ("Up(v)", "Down(w)"), ("Up(v, up: true)", "Down(v, up: false)")] {
        assert_eq!(warnings(&process(first, second)), [], "{first}");
    }
}

#[test]
fn sequences_that_never_match() {
    let traps = [("A -> not S -> S", "not S.during"), ("A -> S where v > 1 .not(S)", "a condition")];
    assert_sequences("E0816", &traps, &["A -> not S where v > 1 -> S", "A -> not S.during(5s) -> S", "A -> S .not(A)"]);
    let traps = [
        ("A -> not S.during(40s) -> not A.during(40s)", "at least 80s"),
        ("A -> not S.during(1m) -> A", "plus the time"),
    ];
    assert_sequences("E0817", &traps, &["A -> not S.during(1m)"]);
    assert_eq!(warnings("A -> not S.during(1h) .emit(one: 1)"), []);
}

#[test]
fn fields_and_samples_that_prometheus_cannot_take() {
    let codes = |operators: &str, parameters: &str| {
        let stream =
            format!("A {operators} .to(p, format: 'prometheus'{parameters})\nconnector p = http(url: 'http://h')");
        warnings(&stream).into_iter().map(|(code, _)| code).collect::<Vec<_>>()
    };
    let window = ".partition_by(k) .window(1m) .aggregate(n: count())";
    let revised = format!(".allowed_lateness(1m) {window} .emit(k, n)");
    assert_eq!(codes(&format!("{window} .emit(k, n, many: n > 9)"), ", tags: [k]"), [""; 0]);
    assert_eq!(codes(&format!("{window} .emit(key: k, n)"), ", tags: [key]"), [""; 0]);
    assert_eq!(codes(&format!("{window} .emit(n)"), ""), ["W0214"]);
    assert_eq!(codes(&revised, ", tags: [k]"), ["W0214"]);
    assert_eq!(codes(&revised.replace(".emit", ".where(_revision == 0) .emit"), ", tags: [k]"), [""; 0]);
    assert_eq!(codes(".emit(k, v)", ""), ["W0213"]);
    assert_eq!(codes(".emit(k)", ", tags: [k]"), ["W0213"]);
    assert_eq!(codes(".emit(v)", ", measurement: 'web-app'"), ["W0213"]);
}

#[test]
fn log_lines_without_a_time() {
    let program = |time: &str| {
        format!(
            "Lines -> Lines .within(1m) .emit(one: 1)\nconnector log = file(path: 'a.log')\nevent Line: value: str\n\
             stream Lines = Line .from(log, format: 'text'{time})"
        )
    };
    assert_warning(&program(""), "W0504", "timestamp:");
    assert_warning(&program("").replace("value: str", "value: str, ts: timestamp"), "W0504", "timestamp:");
    assert_warning(&program("").replace(" .within(1m)", ""), "W0401", ".within(d)");
    assert_eq!(warnings(&program(", timestamp: null")), []);
    assert_eq!(warnings(&(program(", timestamp: null") + " .window(1m) .aggregate(n: count())")), []);
    assert_eq!(warnings(&program(", timestamp: to_timestamp(value)")), []);
}

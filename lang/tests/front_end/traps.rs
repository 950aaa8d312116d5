//! Warnings about valid programs that do not do what they seem to, and the programs that they suggest.

use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::format::format;

const EVENTS: &str = "event A: v: int, k: str, ts: timestamp\nevent S: v: int, k: str, ts: timestamp\n";

/// Returns the code and help of each warning about a valid stream.
fn warnings(stream: &str) -> Vec<(&'static str, String)> {
    let compiled = compile(&format!("{EVENTS}stream R = {stream}\n"), &CompileOptions::default());
    assert!(compiled.plan.is_some(), "{stream}: {:?}", compiled.diagnostics);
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
        assert_warning(&format!("{steps} .within(1m) .emit()"), code, suggestion);
    }
    for steps in sensible {
        assert_eq!(warnings(&format!("{steps} .within(1m) .emit()")), [], "{steps}");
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
    assert_sequences("W0407", &traps, &sensible);
    let suggested = "Gaps where gap is null or gap > 1m -> Gaps.times(2) .within(1m) .emit()\n\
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
    assert_sequences("W0408", &traps, &sensible);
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
    assert_sequences("W0409", &traps, &sensible);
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
    let stream = |q| format!("A .window(1m) .aggregate(p: percentile(v, {q})) .emit()");
    assert_warning(&stream("1"), "W0304", "0.01");
    for q in ["0", "0.01", "1.0", "2", "100"] {
        assert_eq!(warnings(&stream(q)), [], "{q}");
    }
}

#[test]
fn escapes_in_windows_paths() {
    let stream = |text: &str| format!("A .where(k == {text}) .emit()");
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

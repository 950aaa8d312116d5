//! Sink payloads in results, and format diagnostics.

use crate::cli::scratch::Scratch;
use crate::cli::{rarog, rarog_with};
use serde_json::Value;

const HEAD: &str =
    "connector b = mqtt(host: \"localhost\")\nevent R:\n    room: str\n    n: int\n    x: float\nstream S = R";
const EVENT: &str = "{\"event_type\":\"R\",\"timestamp\":2,\"room\":\"a b\",\"n\":7,\"x\":7}\n";

#[test]
fn results_show_the_payload() {
    let scratch = Scratch::new("payloads");
    for (operators, expected) in [
        (".to(b, body: room)", "a b"),
        (".to(b, body: x)", "7.0"),
        (".to(b, body: n > 1)", "true"),
        (".to(b, body: [n, {room: room}])", r#"[7,{"room":"a b"}]"#),
        (".to(b, body: null)", ""),
        (r#".to(b, body: f"{{{n + 1}}} {"q"}{room.len()}")"#, "{8} q3"),
        (r#".to(b, body: f"{n} {[1][n]}")"#, "7 null"),
        (r#".select(room, value: n).to(b, format: "text")"#, "7"),
        (r#".select(room).to(b, format: "text")"#, "a b"),
        (r#".select(a: "=x", b: null, c: "1,2").to(b, format: "csv")"#, "=x,,\"1,2\""),
        (r#".select(room, n, x).to(b, format: "influx", tags: [room])"#, "R,room=a\\ b n=7i,x=7.0 2000000"),
        (r#".select(room, n).to(b, format: "influx", measurement: room)"#, "a\\ b n=7i 2000000"),
    ] {
        let program = scratch.file("p.vpl", format!("{HEAD}{operators}"));
        let finished = rarog_with(&["run", &program, "--input", "-"], EVENT).exits(0);
        let result: Value = serde_json::from_str(&finished.stdout).expect("one result");
        assert_eq!(result["payload"], expected, "{operators}");
    }
}

#[test]
fn inapplicable_formats_are_refused() {
    let scratch = Scratch::new("unusable-formats");
    for operators in [
        r#".select(room, n).to(b, format: "nonsense")"#,
        r#".select(room, n).to(b, format: "text")"#,
        r#".select(room, n).to(b, format: "protobuf")"#,
        r#".from(b, topic: "t", format: "protobuf").select(room, n).to(b)"#,
    ] {
        let program = scratch.file("p.vpl", format!("{HEAD}{operators}"));
        rarog(&["check", &program]).exits(1).stderr_has(&["E0802"]);
    }
}

#[test]
fn format_errors_are_diagnosed() {
    let scratch = Scratch::new("format-mistakes");
    scratch.file("bad.proto", "syntax = \"proto3\";\nmessage A { int32 a = ; }");
    scratch.file("two.proto", "syntax = \"proto3\";\nmessage A {}\nmessage B {}");
    for (operators, code, message) in [
        (r#".emit(t: f"{room")"#, 1, "E0113"),
        (r#".emit(t: f"{}")"#, 1, "E0113"),
        (r#".emit(t: f"{rooom}")"#, 1, "E0206"),
        (r#".select(n).to(b, format: "influx", tags: [room])"#, 1, "room"),
        (r#".from(b, topic: "t", format: "protobuf", schema: "none.proto").emit(n)"#, 1, "E0218"),
        (r#".from(b, topic: "t", format: "protobuf", schema: "bad.proto").emit(n)"#, 1, "bad.proto:2"),
        (r#".from(b, topic: "t", format: "protobuf", schema: "two.proto").emit(n)"#, 1, "defines A, B"),
        ("\nstream T = U.select(v).to(b, format: \"influx\")", 0, "W0209"),
    ] {
        rarog(&["check", &scratch.file("p.vpl", format!("{HEAD}{operators}"))]).exits(code).stderr_has(&[message]);
    }
}

#[test]
fn test_cases_read_csv_and_compare_payloads() {
    let scratch = Scratch::new("payload-case");
    scratch.file("program.vpl", format!("{HEAD}.select(n).to(b, body: n * 2)"));
    scratch.file("input.csv", "room,n,x\na,4,1\n");
    rarog(&["test", &scratch.path(""), "--bless"]).exits(0);
    assert!(scratch.read("expected.jsonl").contains(r#""payload":"8""#), "{}", scratch.read("expected.jsonl"));
    rarog(&["test", &scratch.path("")]).exits(0);
    scratch.file("program.vpl", format!("{HEAD}.select(n).to(b, body: n * 3)"));
    rarog(&["test", &scratch.path("")]).exits(1);
}

/// Returns the results of a run over an event without `x` and a complete one.
fn results_of_nulls(operators: &str) -> String {
    let scratch = Scratch::new("null-bodies");
    let functions = "fn note(v: any):\n    if v > 100:\n        return null\n    return f\"{v}\"\n";
    let program = scratch.file("p.vpl", format!("{functions}{HEAD}{operators}"));
    let events = EVENT.replace(",\"x\":7", "") + EVENT;
    rarog_with(&["run", &program, "--input", "-"], &events).exits(0).stdout
}

#[test]
fn bodies_that_a_null_would_empty_are_errors() {
    for operators in [
        r#".to(b, body: room + ": " + to_string(x))"#,
        r#".to(b, body: {text: "at " + to_string(x)})"#,
        ".to(b, body: if n > 1 then x + 1.0 else null)",
        ".to(b, body: n / to_int(x ?? 0.0))",
        r#".select(value: x).to(b, format: "text")"#,
    ] {
        let results = results_of_nulls(operators);
        assert_eq!(
            results.matches("\"payload_error\":\"a null has emptied the body").count(),
            1,
            "{operators}: {results}"
        );
    }
}

#[test]
fn literal_nulls_templates_and_null_members_are_sent() {
    for operators in [
        ".to(b)",
        ".to(b, body: null)",
        r#".to(b, body: f"{room}: {round(x, 1)} °C")"#,
        ".to(b, body: [{a: {b: x}, end: null}])",
        r#".to(b, body: if x > 9.0 then f"{x}" else null)"#,
        ".to(b, body: [{room: room, end: if n > 9 then n else null}])",
        ".to(b, body: {x: x ?? null, y: x ?? 0.0})",
        ".to(b, body: note(n * 100))",
        ".emit(room, text: if n > 9 then room else null).where(room != \"\").to(b, body: text)",
        ".emit(n)\ntable T = R .key(room)\nstream C = T.changes().to(b, body: {old: before})",
    ] {
        let results = results_of_nulls(operators);
        assert!(!results.contains("payload_error"), "{operators}: {results}");
    }
}

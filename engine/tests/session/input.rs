//! Sources, formats and dead letters.

use crate::{TestResult, assert_error, compile, data, has_message, reasons, start};
use rarog_engine::{ErrorKind, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

const ECHO: &str = "stream S = E.emit(v)";

#[test]
fn source_types_untyped_events() -> TestResult {
    let mut session = start("stream X = A.emit(a: v, type)\nstream Y = B.emit(b: v)");
    assert_eq!(data(session.push_json("A", r#"{"v":1}"#)?), json!([{"a": 1}]));
    assert_eq!(data(session.push_json("B", r#"{"v":1}"#)?), json!([{"b": 1}]));
    assert_eq!(data(session.push_json("A", r#"{"event_type":"B","v":1}"#)?), json!([{"b": 1}]));
    assert_eq!(reasons(&session.push_json("", r#"{"v":1}"#)?), ["no_type"]);
    assert_error(session.push_json("events", "{}"), ErrorKind::InvalidArgument, "there are A, B");
    let lines = "{\"type\":\"sale\",\"v\":1}\n".repeat(100);
    assert!(has_message(&session.push_json("", &lines)?, "no stream reads"));
    assert_eq!(data(session.push_json("A", &lines)?), json!(vec![json!({"a": 1, "type": "sale"}); 100]));
    assert_eq!(session.stats().unread, 100);
    Ok(())
}

#[test]
fn connector_source_selects_streams() -> TestResult {
    let mut session = start(
        "connector p = mqtt(host: \"h\")\nconnector q = mqtt(host: \"i\")\n\
        stream X = A.from(p, topic: \"a\").emit(x: v)\nstream Y = A.from(q, topic: \"b\").emit(y: v)\n\
        stream Z = B.from(q, topic: \"c\", each: list).emit(z: v)",
    );
    assert_eq!(data(session.push_json("p", r#"{"v":1}"#)?), json!([{"x": 1}]));
    assert_eq!(data(session.push_json("A", r#"{"v":1}"#)?), json!([{"x": 1}, {"y": 1}]));
    assert_eq!(data(session.push_json("B", r#"{"list":[{"v":1},{"v":2}]}"#)?), json!([{"z": 1}, {"z": 2}]));
    assert_eq!(data(session.push_json("", r#"{"@topic":"b","v":1}"#)?), json!([{"y": 1}]));
    Ok(())
}

#[test]
fn serde_types_round_trip() -> TestResult {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Reading {
        at: Timestamp,
        v: Option<f64>,
    }
    let mut session = start("event E: at: timestamp, v: float\nstream S = E.emit(at, v)");
    let at = Timestamp::from_nanos(1_767_225_600_000_000_001);
    let readings = [Reading { at, v: Some(1.5) }, Reading { at, v: None }];
    let output = session.push_all("E", &readings)?;
    assert_eq!(output.results_of::<Reading>("S")?, readings);
    assert!(output.results().all(|result| result.timestamp() == at));
    assert_error(output.results_of::<u8>("S"), ErrorKind::Deserialize, "a record of S");
    assert_eq!(reasons(&session.push("E", 5)?), ["not_object"]);
    assert_eq!(reasons(&session.push("E", BTreeMap::from([((1, 2), 3)]))?), ["bad_json"]);
    Ok(())
}

#[test]
fn large_pushes_keep_order_and_offsets() -> TestResult {
    let padding = "x".repeat(500);
    let events = (0..4000).map(|v| json!({"v": v, "padding": padding}));
    let expected: serde_json::Value = (0..4000).map(|v| json!({"v": v})).collect();
    let mut session = start(ECHO);
    assert_eq!(data(session.push_all("", events.clone())?), expected);
    let rows: String = (0..4000).map(|v| format!("{v},\"a\n{padding}\"\n")).collect();
    assert_eq!(data(session.push_csv("", format!("v,padding\n{rows}"))?), expected);
    let lines: String = events.map(|event| format!("{event}\n")).collect();
    let text = format!("\u{feff}{}\n{lines}oops", json!({"v": padding.repeat(4000)}));
    let output = session.push_json("", &text)?;
    let dead: Vec<_> = output.dead_letters().iter().map(|letter| (letter.reason, letter.offset)).collect();
    assert_eq!(dead, [("too_large", Some(0)), ("bad_json", Some(text.len() as u64 - 4))]);
    assert_eq!(data(output), expected);
    Ok(())
}

#[test]
fn unreadable_text_leaves_the_session_usable() -> TestResult {
    let mut session = start(ECHO);
    assert_error(session.push_csv("", b"\x1f\x8b"), ErrorKind::InvalidArgument, "gzip");
    assert_error(session.push_evt("", "#recording {}"), ErrorKind::InvalidArgument, "rarog test");
    assert_eq!(data(session.push_csv("", "")?), json!([]));
    assert_eq!(data(session.push_csv("", "v,w")?), json!([]));
    assert_eq!(data(session.push_evt("", "E { v: 1 }")?), json!([{"v": 1}]));
    Ok(())
}

pub const ENRICH: &str = "connector shop = http(url: \"http://localhost/{key}\")\n\
                          stream S = E.enrich(shop, key: k, fields: [price]).emit(price)";

#[test]
fn enrich_asks_the_responder() -> TestResult {
    let program = compile(ENRICH);
    assert_error(program.session().start(), ErrorKind::InvalidArgument, "SessionBuilder::enrich");
    let builder = program.session().enrich(|connector, key| match (connector, key) {
        ("shop", "1") => Ok(json!({"price": 9.5})),
        _ => Err("sold out".into()),
    });
    let output = builder.start()?.push_all("", [json!({"k": 1}), json!({"k": 2}), json!({})])?;
    assert_eq!(reasons(&output), ["no_answer"; 2]);
    assert!(output.dead_letters()[0].detail.contains("sold out"));
    assert_eq!(data(output), json!([{"price": 9.5}]));
    Ok(())
}

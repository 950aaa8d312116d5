//! Tests of event types, fields and timestamps in each input format (docs/connectors/formats.md).

use super::plans::{TestInput, lines, messages, plan, reasons, rows};
use crate::decode::{DecodedMessages, Decoder};
use rarog_columns::batch::Chunk;
use rarog_plan::plan::{TimeNotation, TimeUnit};
use rarog_plan::value::{Type, Value};

const NS: i64 = 1_000_000_000;
const MS: i64 = 1_000_000;

fn text(text: &str) -> Value {
    Value::Str(text.into())
}

#[test]
fn event_type_takes_precedence_over_type() {
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &["i", "type", "event_type", "data"])]));
    let input = r#"{"event_type":"A","i":1}
{"type":"A","i":2}
{"event_type":"A","type":"inner","i":3}
{"event_type":5,"type":"A","i":4}
{"type":"A","event_type":"A","i":5}
{"event_type":"A","data":{"i":6,"type":"t","event_type":"e","data":7}}
{"type":"A","data":[1],"i":7}
{"i":8,"type":"B","type":"A"}
{"i":9,"type":"\u0041"}
{"i":10}
{"i":11,"type":null}
{"i":12,"type":"A","data":{"i":13},"data":14}
{"i":15,"type":"A","data":16,"data":{}}
{"type":"C"}
"#;
    let decoded = lines(&decoder, input.as_bytes());
    let int = Value::Int;
    let null = || Value::Null;
    let expected = [
        [int(1), null(), null(), null()],
        [int(2), null(), null(), null()],
        [int(3), text("inner"), null(), null()],
        [int(4), null(), int(5), null()],
        [int(5), text("A"), null(), null()],
        [int(6), text("t"), text("e"), int(7)],
        [int(7), null(), null(), Value::Array(vec![int(1)].into())],
        [int(8), null(), null(), null()],
        [int(9), null(), null(), null()],
        [int(12), null(), null(), int(14)],
        [int(15), null(), null(), null()],
    ];
    assert_eq!(rows(decoded.inputs[0].as_ref()), expected);
    assert_eq!(reasons(&decoded), [("no_type", 9), ("no_type", 10)]);
    assert_eq!((decoded.records, decoded.no_reader), (12, 1));
    assert_eq!(decoded.inputs[0].as_ref().unwrap().pos[10], 10 << 2 | 1);
}

#[test]
fn time_field_precedence() {
    let fields = [("s", Type::Str), ("at", Type::Time), ("later", Type::Time)];
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &[]), TestInput::declared("D", &fields, &["at"])]));
    for (line, time) in [
        (r#"{"type":"A"}"#, 0),
        (r#"{"type":"A","ts":3,"timestamp":2,"@timestamp":1}"#, MS),
        (r#"{"type":"A","ts":3,"timestamp":"1970-01-01T00:00:02Z","@timestamp":"soon"}"#, 2 * NS),
        (r#"{"type":"A","ts":3,"timestamp":-1,"@timestamp":[1]}"#, 3 * MS),
        (r#"{"type":"A","ts":3,"@timestamp":1.5}"#, 1_500_000),
        (r#"{"type":"A","ts":1675439271}"#, 1_675_439_271 * NS),
        (r#"{"type":"A","ts":"1675439271.25"}"#, 1_675_439_271 * NS + 250 * MS),
        (r#"{"type":"A","ts":1680417104877454555}"#, 1_680_417_104_877_454_555),
        (r#"{"type":"A","ts":3,"data":{"ts":4}}"#, 4 * MS),
        (r#"{"type":"A","@timestamp":3,"data":{"ts":"x"}}"#, 3 * MS),
        (r#"{"type":"A","@timestamp":"1970-01-01T01:00:00+01:00","ts":9}"#, 0),
        (r#"{"type":"A","ts":9223372036855}"#, 0),
        (r#"{"type":"A","ts":"1970-01-01T00:00:0\u0031Z"}"#, NS),
        (r#"{"type":"D","ts":3,"at":5,"later":7}"#, 5 * MS),
        (r#"{"type":"D","ts":3,"at":null}"#, 3 * MS),
        (r#"{"type":"D","ts":3,"later":7}"#, 3 * MS),
        (r#"{"type":"D","at":1,"data":{"at":"1970-01-01T00:00:05Z"}}"#, 5 * NS),
    ] {
        let decoded = lines(&decoder, line.as_bytes());
        let times = decoded
            .inputs
            .iter()
            .flatten()
            .next()
            .unwrap_or_else(|| panic!("{line}: {:?}", decoded.dead))
            .time
            .to_vec();
        assert_eq!(times, [time], "{line}");
        assert_eq!(decoded.chunk.clocks.times(), [time], "{line}");
    }
}

/// Decodes lines. Returns the event times in ms, the columns, and the messages of dead letters and warnings.
fn decode_with_diagnostics(of: TestInput, text: &str) -> (Vec<i64>, Vec<Vec<Value>>, Vec<String>) {
    let decoded = lines(&Decoder::new(&plan(&[of])), text.as_bytes());
    let times = decoded.inputs[0].as_ref().map(|rows| rows.time.iter().map(|time| time / MS).collect());
    let dead = decoded.dead.iter().map(|dead| format!("{}: {}", dead.reason, dead.detail));
    let remarks = decoded.remarks.iter().map(|remark| format!("{:?}: {}", remark.position, remark.text));
    (times.unwrap_or_default(), rows(decoded.inputs[0].as_ref()), dead.chain(remarks).collect())
}

#[test]
fn timestamps_use_declared_format() {
    let fields = [("at", Type::Time), ("until", Type::Time), ("all", Type::Array(Type::Time.into()))];
    let times = TimeNotation { unit: Some(TimeUnit::Seconds), zone: Some("Europe/Berlin".into()), format: None };
    let of = TestInput { times, whole: true, ..TestInput::declared("D", &fields, &["at", "until", "all"]) };
    let text = r#"{"type":"D","at":7,"until":"2023-08-20 11:09","all":[8,"9",null,"1970-01-01T01:00:10"]}"#;
    let decoded = lines(&Decoder::new(&plan(&[of])), text.as_bytes());
    let of_rows = decoded.inputs[0].as_ref();
    let time = |seconds: i64| Value::Time(seconds * NS);
    let all = Value::Array(vec![time(8), time(9), Value::Null, time(10)].into());
    let columns = [time(7), time(1_692_522_540), all];
    assert_eq!(rows(of_rows), [columns.to_vec()]);
    assert_eq!(of_rows.map(|rows| rows.time.to_vec()), Some(vec![7 * NS]));
    let Some(Value::Map(whole)) = of_rows.and_then(|rows| Some(rows.whole.as_ref()?.get(0))) else {
        panic!("it is kept")
    };
    assert_eq!(whole.values().cloned().collect::<Vec<_>>(), columns);
}

#[test]
fn nested_time_field() {
    let nested = || TestInput { time_field: Some("meta.sent.at"), ..TestInput::any("A", &["i"]) };
    let text = r#"{"type":"A","i":1,"meta":{"sent":{"at":"1970-01-01T00:00:05Z"}},"ts":9}
{"type":"A","i":2,"meta":{"sent":{"at":null}},"ts":9}
{"type":"A","i":3,"meta":"1970-01-01T00:00:05Z","ts":9}
{"type":"A","i":4,"data":{"i":5,"meta":{"sent":{"at":5000}}}}
{"type":"A","i":6,"meta.sent.at":6,"meta":{"sent":{"at":7}}}
{"type":"A","i":7,"meta":{"sent":{"at":"soon"}},"ts":9}
"#;
    let (times, _, diagnostics) = decode_with_diagnostics(nested(), text);
    assert_eq!(times, [5000, 9, 9, 5000, 6]);
    let hint = "its format is not recognized; specify it: .from(…, time_format: \"%d.%m.%Y %H:%M\", time_zone: \"Europe/Berlin\")";
    assert_eq!(
        diagnostics,
        [format!("bad_event_time: field meta.sent.at of A has the invalid timestamp \"soon\": {hint}")]
    );
}

#[test]
fn invalid_timestamp_warns_once_or_rejects() {
    let text = r#"{"type":"A","ts":5}
{"type":"A","timestamp":"2023-08-20T11:09:07"}
{"type":"A","timestamp":"2023-08-20T11:09:08","ts":6}
{"type":"A","timestamp":null}
{"type":"A","timestamp":true}
"#;
    let reason = "field timestamp of A has the invalid timestamp \"2023-08-20T11:09:07\": it has no time zone; specify one: .from(…, time_zone: \"Europe/Berlin\")";
    let decode = |of: TestInput| {
        let (times, _, diagnostics) = decode_with_diagnostics(of, text);
        let (early, others): (Vec<String>, Vec<String>) =
            diagnostics.into_iter().partition(|line| line.starts_with("Some(0): field ts of A is 5, which is read as"));
        assert_eq!(early.len(), 1);
        (times, others)
    };
    let (times, diagnostics) = decode(TestInput::any("A", &[]));
    assert_eq!(times, [5, 5, 6, 6, 6]);
    assert_eq!(diagnostics, [format!("Some(20): {reason}. The record is treated as having no timestamp")]);
    let (times, diagnostics) = decode(TestInput { timed: true, ..TestInput::any("A", &[]) });
    assert_eq!(times, [5, 6, 6]);
    let of_bool = "field timestamp of A has the invalid timestamp true: it is neither a string nor a number; if it is not a timestamp, declare it: event A: timestamp: any";
    assert_eq!(diagnostics[..2], [format!("bad_event_time: {reason}"), format!("bad_event_time: {of_bool}")]);
    assert!(matches!(&diagnostics[2..], [of_null] if of_null.contains("has no time in timestamp or ts")));
    let of = TestInput { timed: true, ..TestInput::declared("A", &[("timestamp", Type::Any)], &[]) };
    let (times, diagnostics) = decode(of);
    assert_eq!(times, [5, 5, 6, 6, 6]);
    assert_eq!(diagnostics[0], format!("Some(20): {reason}. The record is treated as having no timestamp"));
    assert!(matches!(&diagnostics[1..], [untimed] if untimed.contains("has no time in timestamp or ts")));
}

#[test]
fn rejected_records_are_rolled_back() {
    let fields = [("at", Type::Time), ("f", Type::Float), ("n", Type::Int), ("tags", Type::Array(Type::Str.into()))];
    let decoder = Decoder::new(&plan(&[TestInput::declared("D", &fields, &["f"])]));
    let deep = |depth: usize| format!(r#"{{"type":"D","x":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
    let large = |bytes: usize| format!(r#"{{"type":"D","x":"{}"}}"#, "x".repeat(bytes - 19));
    let bad = [
        ("{", "bad_json"),
        (r#"{"type":"D"}}"#, "bad_json"),
        (r#"{"type":"D",}"#, "bad_json"),
        (r#"{"type":"D","x":01}"#, "bad_json"),
        (r#"{"type":"D" "x":1}"#, "bad_json"),
        ("[1]", "not_object"),
        (" 7 ", "not_object"),
        (r#"{"type":"D","at":"soon","f":"x"}"#, "bad_event_time"),
        (r#"{"type":"D","at":7000,"f":"x"}"#, "bad_field"),
        (r#"{"type":"D","at":7000,"f":1,"n":2.5}"#, "bad_field"),
        (r#"{"type":"D","at":7000,"f":1,"tags":["a",true]}"#, "bad_field"),
        (r#"{"at":7000}"#, "no_type"),
        (&deep(64), "bad_json"),
        (&large(1_048_577), "too_large"),
        (&"x".repeat(1_048_577), "too_large"),
    ];
    for (line, reason) in bad {
        let good = r#"{"type":"D","at":1000,"f":1}"#;
        let text = format!("{good}\n{line}\n{good}");
        let decoded = lines(&decoder, text.as_bytes());
        assert_eq!(reasons(&decoded), [(reason, 1)], "{line:.80}");
        assert_eq!(decoded.dead[0].raw, line.as_bytes());
        assert_eq!(rows(decoded.inputs[0].as_ref()), [[Value::Float(1.0)], [Value::Float(1.0)]]);
        assert_eq!(decoded.chunk.clocks.times(), [NS, NS]);
    }
    let decoded = lines(&decoder, b"{\"type\":\"D\",\"f\":[\t1]}");
    assert_eq!(decoded.dead[0].detail, "f of D is declared float but received [ 1]");
    for line in [deep(63), large(1_048_576)] {
        assert_eq!(reasons(&lines(&decoder, line.as_bytes())), []);
    }
}

#[test]
fn unread_types_are_validated_and_advance_clock() {
    let unread = TestInput { read: false, ..TestInput::declared("U", &[("at", Type::Time), ("n", Type::Int)], &[]) };
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &["i"]), unread]));
    let input = "{\"type\":\"U\",\"at\":5,\"ts\":9}\n{\"type\":\"V\",\"ts\":6}\n{\"type\":\"A\",\"ts\":4}\n{\"type\":\"U\",\"n\":true}\n";
    let decoded = lines(&decoder, input.as_bytes());
    assert_eq!(decoded.chunk.clocks.times(), [5 * MS, 6 * MS, 6 * MS]);
    assert_eq!((decoded.records, decoded.no_reader), (3, 2));
    assert_eq!(reasons(&decoded), [("bad_field", 3)]);
    assert!(decoded.inputs[1].is_none());
}

#[test]
fn missing_timestamp_is_inherited() {
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &[])]));
    let mut carry_chain = crate::decode::TimeCarryChain::default();
    let chunks = [
        r#"{"type":"A"}"#,
        "{\"type\":\"A\"}\n{\"type\":\"A\",\"ts\":5}\n{\"type\":\"A\"}\n{\"type\":\"A\",\"ts\":4}\n{\"type\":\"A\"}\n{",
        "{\"type\":\"A\"}\n\n{\"type\":\"A\"}",
        "{\"type\":\"A\"}\n{\"type\":\"A\",\"ts\":2}",
    ];
    let carries: Vec<_> = chunks.iter().map(|_| carry_chain.carry()).collect();
    let expected = [vec![0], vec![0, 5, 5, 4, 4], vec![4, 4], vec![4, 2]];
    let clocks = [vec![0], vec![0, 5, 5, 5, 5], vec![4, 4], vec![4, 4]];
    std::thread::scope(|scope| {
        let decoder = &decoder;
        let work = chunks.iter().zip(carries).rev();
        let threads: Vec<_> = work
            .map(|(text, carry)| scope.spawn(move || decoder.lines(Chunk::default(), text.as_bytes(), &carry)))
            .collect();
        for ((thread, times), clocks) in threads.into_iter().rev().zip(expected).zip(clocks) {
            let decoded = thread.join().unwrap();
            let millis = |of: &[i64]| of.iter().map(|time| time / MS).collect::<Vec<_>>();
            assert_eq!(millis(&decoded.inputs[0].as_ref().unwrap().time), times);
            assert_eq!(millis(decoded.chunk.clocks.times()), clocks);
        }
    });
}

#[test]
fn decodes_plain_and_escaped_strings() {
    let decoder = Decoder::new(&plan(&[TestInput::declared("D", &[("s", Type::Str)], &["s", "x"])]));
    let input = "{\"type\":\"D\",\"s\":\"plain é\",\"x\":\"a\\nb\"}\n{\"s\":\"\\u00e9\\\"\",\"type\":\"D\"}\n{\"type\":\"D\",\"x\":\"z\"}";
    let decoded = lines(&decoder, input.as_bytes());
    let expected = [[text("plain é"), text("a\nb")], [text("é\""), Value::Null], [Value::Null, text("z")]];
    assert_eq!(rows(decoded.inputs[0].as_ref()), expected);
}

#[test]
fn invalid_utf8_dead_letter_keeps_bytes() {
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &["s"])]));
    let input = b"{\"type\":\"A\",\"s\":\"\xff\"}\n{\"type\":\"A\",\"s\":\"\xc3\xa9\"}\n\xff\n";
    let decoded = lines(&decoder, input);
    assert_eq!(reasons(&decoded), [("bad_json", 0), ("bad_json", 2)]);
    assert_eq!(decoded.dead[0].raw, b"{\"type\":\"A\",\"s\":\"\xff\"}");
    assert_eq!(decoded.dead[1].raw, b"\xff");
    assert_eq!(rows(decoded.inputs[0].as_ref()), [[text("é")]]);
}

#[test]
fn whole_records_exclude_envelope() {
    let of = TestInput { whole: true, ..TestInput::declared("D", &[("f", Type::Float)], &[]) };
    let decoder = Decoder::new(&plan(&[of]));
    let input = r#"{"type":"D","f":1,"o":{"p":null}}
{"event_type":"D","type":"x","f":1.5}
 {"event_type":"D", "data": {"type":"y", "f":2} , "z":1}
{"event_type":"D","data":{}}"#;
    let decoded = lines(&decoder, input.as_bytes());
    let whole = decoded.inputs[0].as_ref().unwrap().whole.clone().unwrap();
    let shown: Vec<String> = (0..whole.len()).map(|row| rarog_plan::value::text::to_text(&whole.get(row))).collect();
    assert_eq!(shown, [r#"{"f":1.0,"o":{"p":null}}"#, r#"{"type":"x","f":1.5}"#, r#"{"type":"y","f":2.0}"#, "{}"]);
}

#[test]
fn messages_use_topic_and_arrival_time() {
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &["i"])]));
    let now = 1_700_000_000 * NS;
    let list: [(&[u8], Option<&str>); 14] = [
        (b"{\"i\":1}", Some("x/A")),
        (b" {\n\"i\":2,\n \"type\":\"A\"} \n", Some("x/B")),
        (b"{\"i\":3}", Some("A")),
        (b"{\"i\":4}", Some("A/")),
        (b"{\"i\":5}", None),
        (b"{\"i\":6", Some("A")),
        (b"}", Some("A")),
        (b"", Some("A")),
        (b"{\"i\":7}\0", Some("A")),
        (b"{\"i\":8,\"ts\":1700000060000}", Some("A")),
        (b"{\"i\":9,\"ts\":1700000060001}", Some("A")),
        (b"{\"i\":10,\"ts\":17000000}", Some("x/A")),
        (b"{\"i\":11,\"x\":\"\xff\"}", Some("A")),
        (b"[{\"i\":12},7]", Some("A")),
    ];
    let chunk = Chunk { now: Some(now), source: 3, seq: 9, ..Chunk::default() };
    let DecodedMessages { chunk: decoded, messages: of_records } = messages(&decoder, chunk, &list);
    assert_eq!(of_records, [0, 1, 2, 8, 9, 11, 13]);
    let ints: Vec<_> = rows(decoded.inputs[0].as_ref()).concat();
    assert_eq!(ints, [1, 2, 3, 7, 8, 10, 12].map(Value::Int));
    let times = &decoded.inputs[0].as_ref().unwrap().time;
    assert_eq!(times[..], [now, now, now, now, now + 60 * NS, 17_000_000 * MS, now]);
    assert_eq!(decoded.chunk.clocks.times()[3..], [now, now + 60 * NS, now + 60 * NS, now + 60 * NS]);
    let bad = [("no_type", 3), ("no_type", 4), ("bad_json", 5), ("bad_json", 6), ("bad_json", 7)];
    let bad = [&bad[..], &[("future", 10), ("bad_json", 12), ("not_object", 13)]].concat();
    assert_eq!(reasons(&decoded), bad);
    assert_eq!(decoded.dead[3].raw, b"}");
    assert_eq!(decoded.dead[6].raw, b"{\"i\":11,\"x\":\"\xff\"}");
    assert_eq!(decoded.dead[7].raw, b"7");
    assert_eq!((decoded.chunk.source, decoded.chunk.seq), (3, 9));
    let places: Vec<_> = decoded.remarks.iter().map(|remark| (remark.chunk, remark.index, remark.position)).collect();
    assert_eq!(places, [(9, 11, None)]);
    let text = &decoded.remarks[0].text;
    assert!(text.starts_with("field ts of A is 17000000, which is read as 1970-01-01T04:43:20Z."), "{text}");
}

#[test]
fn early_dates_in_strings_get_no_advice_on_units() {
    let decoder = Decoder::new(&plan(&[TestInput::any("A", &["i"])]));
    let chunk = Chunk { now: Some(1_700_000_000 * NS), ..Chunk::default() };
    let decoded = messages(&decoder, chunk, &[(b"{\"ts\":\"1970-01-01T00:00:07Z\"}", Some("A"))]).chunk;
    let text = &decoded.remarks[0].text;
    assert!(text.contains("clock of its sender") && !text.contains("time_unit"), "{text}");
}

#[test]
fn decodes_evt_lines() {
    let decoder = Decoder::new(&plan(&[
        TestInput::any("A", &["i", "field_0"]),
        TestInput::declared("D", &[("f", Type::Float)], &["f"]),
    ]));
    let input = b"# x\nA { i: 1 }\n@100 A(7)\nD { f: x }\n\nD { f: 2 }\nnonsense\n{\"type\":\"A\",\"i\":3,\"ts\":4}\n{\"i\":4}\n{\nA { i: \xff }\nBATCH 200\n{\"type\":\"A\",\"ts\":4}";
    let decoded = decoder.evt(Chunk::default(), input, 0);
    let expected = [
        [Value::Int(1), Value::Null],
        [Value::Null, Value::Int(7)],
        [Value::Int(3), Value::Null],
        [Value::Null, Value::Null],
    ];
    assert_eq!(rows(decoded.inputs[0].as_ref()), expected);
    assert_eq!(decoded.inputs[0].as_ref().unwrap().time[..], [0, 100 * MS, 4 * MS, 200 * MS]);
    assert_eq!(rows(decoded.inputs[1].as_ref()), [[Value::Float(2.0)]]);
    let bad = [("bad_field", 3), ("bad_line", 6), ("no_type", 8), ("bad_json", 9), ("bad_line", 10)];
    assert_eq!(reasons(&decoded), bad);
    let raw: Vec<&[u8]> = decoded.dead.iter().map(|dead| &dead.raw[..]).collect();
    assert_eq!(raw, [&b"D { f: x }"[..], b"nonsense", b"{\"i\":4}", b"{", b"A { i: \xff }"]);
}

#[test]
fn size_limit_excludes_topic_fields() {
    let event: std::sync::Arc<str> = "A".into();
    let mut plan = plan(&[TestInput::any("A", &["device"])]);
    let topic = rarog_plan::topic::TopicPattern::parse("tele/{device}").ok();
    let untyped = rarog_plan::plan::UntypedMessage::OwnEvent;
    plan.subscriptions[0] = rarog_plan::plan::Subscription { event, topic, untyped, ..Default::default() };
    let decoder = Decoder::new(&plan);
    let message = |bytes: usize| format!(r#"{{"x":"{}"}}"#, "x".repeat(bytes - 8)).into_bytes();
    let fits = message(1_048_576);
    let large = message(1_048_577);
    let list = [(&fits[..], Some("tele/kitchen")), (&large[..], Some("tele/kitchen"))];
    let decoded = messages(&decoder, Chunk::default(), &list).chunk;
    assert_eq!(rows(decoded.inputs[0].as_ref()), [[text("kitchen")]]);
    assert_eq!(reasons(&decoded), [("too_large", 1)]);
}

//! What a schema says about a record: its type, its times, its decimals and its defaults.

use super::{Directory, data, json_lines};
use serde_json::{Value, json};

fn record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields: Vec<Value> = fields.iter().map(|(name, ty)| json!({"name": name, "type": ty})).collect();
    json!({"type": "record", "name": name, "fields": fields})
}

fn logical(ty: &str, name: &str) -> Value {
    json!({"type": ty, "logicalType": name})
}

fn connect(ty: &str, name: &str) -> Value {
    json!({"type": ty, "connect.name": format!("io.debezium.time.{name}")})
}

/// Runs on hex payloads. `AVRO` and `PROTO` in the program stand for the format parameters.
fn run(schema: &str, streams: &str, payloads: &[&str]) -> Vec<Value> {
    let directory = Directory::new();
    directory.write("s.avsc", schema);
    directory.write("s.proto", schema);
    let streams = streams
        .replace("AVRO", r#"broker, topic: "t", format: "avro", schema: "s.avsc""#)
        .replace("PROTO", r#"broker, topic: "t", format: "protobuf", schema: "s.proto", message: "M""#);
    let payloads: Vec<String> = payloads.iter().map(|hex| (*hex).into()).collect();
    let process = directory.replay(&streams, payloads.iter().map(|hex| ("t", hex)));
    directory.assert_dead(&[]);
    json_lines(&process.stdout())
}

fn read(schema: &Value, streams: &str, payloads: &[&str]) -> Value {
    run(&schema.to_string(), streams, payloads).iter().map(|result| result["data"].clone()).collect()
}

fn relayed(schema: &Value, streams: &str, payloads: &[&str]) -> Vec<Value> {
    run(&schema.to_string(), streams, payloads).iter().map(|result| result["payload_hex"].clone()).collect()
}

#[test]
fn far_dates_are_open_ends() {
    let schema = record("C", &[("at", logical("long", "timestamp-millis")), ("until", logical("int", "date"))]);
    let payloads = ["80b0fdd89567c082e602", "80b0fdd89567f2b902"];
    let streams = "event C: at: timestamp, until: timestamp\nstream S = C.from(AVRO).emit(is_over: until < at, is_open: until == null)";
    assert_eq!(read(&schema, streams, &payloads), json!([{"is_open": true}, {"is_over": true, "is_open": false}]));
    assert_eq!(relayed(&schema, "stream S = C.from(AVRO).select(at, until).to(AVRO)", &payloads), payloads);
}

#[test]
fn local_times_follow_the_time_zone() {
    let schema = record("Sale", &[("at", logical("long", "local-timestamp-millis")), ("day", logical("int", "date"))]);
    let payloads = ["80b0fdd89567c4c002"];
    let source = "event Sale: at: timestamp, day: timestamp\nstream S = Sale.from(AVRO, time_zone: \"Europe/Berlin\")";
    let expected = json!([{"at": "2026-03-02T07:00:00Z", "day": "2026-03-01T23:00:00Z"}]);
    assert_eq!(read(&schema, &format!("{source}.emit(at, day)"), &payloads), expected);
    assert_eq!(relayed(&schema, &format!("{source}.to(AVRO)"), &payloads), payloads);
    assert_eq!(
        read(&schema, "stream S = Sale.from(AVRO).emit(at)", &payloads),
        json!([{"at": "2026-03-02T08:00:00Z"}])
    );
}

#[test]
fn undeclared_nested_times_are_timestamps() {
    let time = || logical("long", "timestamp-millis");
    let schema = record("Change", &[("after", record("Row", &[("ordered", time()), ("shipped", time())]))]);
    let streams =
        "stream S = Change.from(AVRO).emit(hours: (after.shipped - after.ordered) / 1h, all: len(keys(after)))";
    assert_eq!(read(&schema, streams, &["80b0fdd89567808096d09767"]), json!([{"hours": 72.0, "all": 2}]));
}

#[test]
fn record_names_select_events_and_variants() {
    let variants = json!(["Deposited", "Withdrawn"].map(|name| record(name, &[("amount", json!("long"))])));
    let payloads = ["00c801", "023c"];
    for declarations in ["", "event Deposited: amount: int\nevent Withdrawn: amount: int\n"] {
        let streams = format!("{declarations}stream S = Withdrawn.from(AVRO).emit(amount)");
        assert_eq!(read(&variants, &streams, &payloads), json!([{"amount": 30}]));
    }
    assert_eq!(relayed(&variants, "stream S = Booking.from(AVRO).to(AVRO)", &payloads), payloads);
    let nested = record("Booking", &[("change", variants)]);
    assert_eq!(relayed(&nested, "stream S = Booking.from(AVRO).select(change).to(AVRO)", &payloads), payloads);
}

#[test]
fn envelope_names_are_ordinary_fields() {
    let item = record("Item", &[("id", json!("long")), ("note", json!("string"))]);
    let order = record("Order", &[("id", json!("long")), ("data", item)]);
    let streams = "stream S = E.from(AVRO).emit(id, note, inner: data.id)";
    assert_eq!(read(&order, streams, &["029a010278"]), json!([{"id": 1, "note": "x", "inner": 77}]));
    for key in ["type", "event_type"] {
        let payment = record("Payment", &[("id", json!("long")), (key, json!("string"))]);
        let declared = format!("event E: id: int, {key}: str\nstream S = E.from(AVRO).emit(id, kind: {key})");
        for streams in [&declared, &format!("stream S = Payment.from(AVRO).emit(id, kind: {key})")] {
            assert_eq!(read(&payment, streams, &["020243"]), json!([{"id": 1, "kind": "C"}]), "{streams}");
        }
        assert_eq!(read(&payment, "stream S = C.from(AVRO).emit(id)", &["020243", "040244"]), json!([{"id": 1}]));
    }
}

#[test]
fn defaults_replace_only_fields_that_the_stream_lacks() {
    let mut schema = record("Item", &[("id", json!("long")), ("stock", json!(["long", "null"]))]);
    schema["fields"][1]["default"] = json!(10);
    schema["namespace"] = json!("shop-db.public");
    assert_eq!(relayed(&schema, "stream S = Item.from(AVRO).select(id, stock).to(AVRO)", &["0202"]), ["0202"]);
    assert_eq!(relayed(&schema, "stream S = Item.from(AVRO).select(id).to(AVRO)", &["0202"]), ["020014"]);
}

#[test]
fn connect_types_in_avro() {
    let total = record("io.debezium.data.VariableScaleDecimal", &[("scale", json!("int")), ("value", json!("bytes"))]);
    let fields = [
        ("changed", connect("long", "MicroTimestamp")),
        ("due", connect("int", "Date")),
        ("born", connect("long", "Timestamp")),
        ("total", total),
    ];
    let schema = record("Row", &fields);
    let payloads = ["8080bf93bf81a60680c1028090a9fa13040407c6"];
    let emit = "stream S = Row.from(AVRO).emit(changed, due, born, total)";
    let expected = json!([{"changed": "2026-03-02T08:00:00Z", "due": "2026-04-01T00:00:00Z", "born": "1970-02-01T00:00:00Z", "total": 19.9}]);
    assert_eq!(read(&schema, emit, &payloads), expected);
    let declared =
        read(&schema, &format!("event Row: changed: any, born: any, due: int, total: str\n{emit}"), &payloads);
    assert_eq!([&declared[0]["due"], &declared[0]["total"]], [&json!(20_544), &json!("19.90")]);
    let parts = "type Parts: scale: int\nevent Row: total: Parts\nstream S = Row.from(AVRO).emit(scale: total.scale)";
    assert_eq!(read(&schema, parts, &payloads), json!([{"scale": 2}]));
    assert_eq!(relayed(&schema, "event Row: total: str\nstream S = Row.from(AVRO).to(AVRO)", &payloads), payloads);
}

#[test]
fn connect_json_is_unwrapped_unless_the_program_reads_it() {
    let amount = json!({"field": "amount", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}});
    let due = json!({"field": "due", "type": "int32", "name": "io.debezium.time.Date"});
    let schema = json!({"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": [amount, due]}]});
    let message = json!({"schema": schema, "payload": {"op": "c", "after": {"amount": "B8Y=", "due": 20_544}}});
    let directory = Directory::new();
    directory.write("in.jsonl", format!("{message}\n{message}\n"));
    for (operators, expected) in [
        (".emit(op, amount: after.amount, year: year(after.due))", json!({"op": "c", "amount": 19.9, "year": 2026})),
        (".emit(amount: payload.after.amount)", json!({"amount": "B8Y="})),
        (".to(out)", message.clone()),
    ] {
        let program = format!("connector out = file(path: \"DIR/out.jsonl\")\nstream S = Change{operators}");
        assert_eq!(data(&directory.run(&program, "--input DIR/in.jsonl")), [expected.clone(), expected]);
    }
}

#[test]
fn protobuf_defaults_any_and_built_in_imports() {
    let schema = r#"syntax = "proto2";
        import "google/protobuf/any.proto";
        import "confluent/type/decimal.proto";
        enum Status { STOPPED = 1; IN_TRANSIT = 2; }
        message Reading { optional double celsius = 1; }
        message M {
            optional google.protobuf.Any detail = 1;
            optional Status status = 2 [default = IN_TRANSIT];
            optional confluent.type.Decimal price = 3;
        }"#;
    let payload =
        "0a280a1b747970652e676f6f676c65617069732e636f6d2f52656164696e6712090900000000008035401a060a0207c61802";
    let results = run(schema, "stream S = E.from(PROTO).emit(celsius: detail.celsius, status, price)", &[payload]);
    assert_eq!(results[0]["data"], json!({"celsius": 21.5, "status": "IN_TRANSIT", "price": 19.9}));
}

#[test]
fn other_top_level_values_are_the_field_value() {
    for (format, tuple) in [("msgpack", "9207a161"), ("cbor", "82076161")] {
        let streams = format!("stream S = E.from(broker, topic: \"t\", format: \"{format}\").emit(value)");
        assert_eq!(read(&Value::Null, &streams, &[tuple, "05"]), json!([{"value": [7, "a"]}, {"value": 5}]));
    }
}

#[test]
fn lost_digits_are_counted() {
    let directory = Directory::new();
    let line = r#"{"dev":{"eui":12123832418311455713},"exact":12123832418311455713,"pi":3.1415926535897931}"#;
    directory.write("in.jsonl", format!("{line}\n").repeat(3));
    let process = directory.run(
        "event E: dev: any, exact: str, pi: float\nstream S = E.emit(eui: dev.eui, exact, pi)",
        "--input DIR/in.jsonl",
    );
    let log = process.stderr();
    assert_eq!(log.matches("12123832418311455713 has more digits than a float holds").count(), 1, "{log}");
    assert!(log.contains("numbers rounded to floats: 3"), "{log}");
}

#[test]
fn lost_digits_are_counted_in_values_that_are_only_relayed() {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 18});
    let directory = Directory::new();
    directory.write("s.avsc", record("B", &[("id", json!("string")), ("amount", decimal)]).to_string());
    let avro = r#"broker, topic: "t", format: "avro", schema: "s.avsc""#;
    let payload = "02611242e6e749488638f34e".to_owned();
    for (fields, is_rounded) in [("id: str", true), ("amount: str", false)] {
        let process =
            directory.replay(&format!("event B: {fields}\nstream S = B.from({avro}).to({avro})"), [("t", &payload)]);
        assert_eq!(
            process.stderr().contains("1234.123456789012345678 has more digits"),
            is_rounded,
            "{}",
            process.stderr()
        );
        assert_eq!(json_lines(&process.stdout())[0]["payload_hex"] != payload, is_rounded);
    }
    let line = r#"{"a":[{"b":-12123832418311455713}],"text":"12123832418311455714","ns":1767225600000000001}"#;
    directory.write("in.jsonl", format!("{line}\n").repeat(2));
    for stream in ["E.emit(a, text, ns)", "E.where(len(a) > 0).to(c)"] {
        let log =
            directory.run(&format!("connector c = console()\nstream S = {stream}"), "--input DIR/in.jsonl").stderr();
        assert!(log.contains("numbers rounded to floats: 2"), "{log}");
    }
}

/// A late record is reported with all its fields, which the decoder has not converted to JSON before.
#[test]
fn late_typed_records_are_complete() {
    let directory = Directory::new();
    let window = ".watermark(out_of_order: 0s).window(1s).aggregate(n: count()).emit(n)";
    directory.write("in.csv", "ts,note\n1772438405000,a\n1772438400000,\"b,c\"\n");
    directory.run(&format!("stream S = E{window}"), "--input DIR/in.csv");
    assert!(directory.read("dead.jsonl").contains("b,c"), "{}", directory.read("dead.jsonl"));
    let directory = Directory::new();
    let payloads = ["82a27473cd1388a46e6f7465a161".to_owned(), "82a2747300a46e6f7465a3622c63".to_owned()];
    let streams = format!("stream S = E.from(broker, topic: \"t\", format: \"msgpack\"){window}");
    directory.replay(&streams, payloads.iter().map(|hex| ("t", hex)));
    assert!(directory.read("dead.jsonl").contains("b,c"), "{}", directory.read("dead.jsonl"));
}

#[test]
fn text_that_is_used_as_a_boolean_is_reported() {
    let directory = Directory::new();
    directory.write("in.csv", "id,ok\n1,True\n2,False\n");
    for (declaration, warnings) in [("", 1), ("event E: id: int, ok: bool\n", 0)] {
        let process =
            directory.run(&format!("{declaration}stream S = E.where(ok == true).emit(id)"), "--input DIR/in.csv");
        assert_eq!(process.stderr().matches("declare it: event E: ok: bool").count(), warnings);
        assert_eq!(data(&process).len(), 1 - warnings);
    }
}

#[test]
fn decimals_keep_their_digits_as_int_and_str() {
    let directory = Directory::new();
    let id = "9007199254740993.00";
    directory.write("in.jsonl", format!("{{\"a\":{id},\"b\":\"{id}\",\"c\":{{\"id\":{id}}},\"d\":[{id}]}}\n"));
    let id = 9_007_199_254_740_993_i64;
    let whole = json!({"a": id, "b": id, "c": {"id": id}, "d": [id]});
    for (operator, expected) in [
        ("to(out)", &whole),
        ("emit(a, b, c, d)", &whole),
        ("emit(c: c.id, d: d[0], e: map(d, x => x - 1))", &json!({"c": id, "d": id, "e": [id - 1]})),
    ] {
        let program = format!(
            "connector out = console()\ntype C: id: int\nevent E: a: int, b: int, c: C, d: [int]\nstream S = E.{operator}"
        );
        assert_eq!(&data(&directory.run(&program, "--input DIR/in.jsonl"))[0], expected, "{operator}");
    }
    let streams = "event E: a: str\nstream S = E.from(broker, topic: \"t\", format: \"cbor\").emit(a)";
    let payloads = ["a16161c48221186e", "a16161c4822701", "a16161c482211bab54a98ceb1f0ad3"];
    let expected = json!([{"a": "1.10"}, {"a": "0.00000001"}, {"a": "123456789012345678.91"}]);
    assert_eq!(read(&Value::Null, streams, &payloads), expected);
}

#[test]
fn unions_keep_the_exact_variant() {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 4});
    for (variants, payloads) in [
        (json!(["double", "long"]), ["00000000000000f83f", "028280808080808020"]),
        (json!([logical("int", "date"), logical("long", "timestamp-micros")]), ["0002", "0202"]),
        (json!([decimal, "double"]), ["000205", "02f168e388b5f8e43e"]),
        (json!(["bytes", "string"]), ["000261", "020261"]),
        (json!([logical("int", "date"), "string"]), ["0002", "0214323032342d30332d3031"]),
    ] {
        let schema = record("E", &[("v", variants)]);
        assert_eq!(relayed(&schema, "stream S = E.from(AVRO).select(v).to(AVRO)", &payloads), payloads, "{schema}");
    }
}

#[test]
fn text_without_a_zone_is_a_local_time() {
    let schema = record("E", &[("day", logical("int", "date")), ("at", logical("long", "local-timestamp-millis"))]);
    let streams = r#"stream S = E.from(AVRO).select(day: "1970-01-03", at: "1970-01-01T00:00:00.001").to(AVRO)"#;
    assert_eq!(relayed(&schema, streams, &["0000"]), ["0402"]);
}

#[test]
fn declarations_are_compared_with_the_schema() {
    let directory = Directory::new();
    let tags = json!(["null", {"type": "array", "items": "string"}]);
    directory
        .write("s.avsc", record("E", &[("id", json!("long")), ("ok", json!("boolean")), ("tags", tags)]).to_string());
    directory
        .write("s.proto", "syntax = \"proto3\"; message E { int64 id = 1; bool ok = 2; repeated string tags = 3; }");
    for format in [r#""avro", schema: "s.avsc""#, r#""protobuf", schema: "s.proto""#] {
        let wrong = ["id: [int]", "ok: int", "tags: str", "id: int, tag: str"].map(|fields| (fields, 1));
        for (fields, warnings) in wrong.into_iter().chain([("id: str, ok: bool, tags: [str]", 0)]) {
            let streams = format!(
                "event E: {fields}\nstream S = E.from(broker, topic: \"t\", format: {format}).to(broker, topic: \"u\")"
            );
            let log = directory.replay(&streams, std::iter::empty()).stderr();
            assert_eq!(log.matches("warning[W0210]").count(), warnings, "{log}");
        }
    }
}

//! Avro and schema registry framing, verified with fastavro.

use super::super::directory::{TIMEOUT, stop, wait_for_data};
use super::column;
use super::kafka::{EARLIEST, Kafka};
use serde_json::{Value, json};

const PROTO: &str = r#"syntax = "proto3";
import "unit.proto";
message First { int32 v = 1; Unit unit = 2; }
message Second { map<string, int32> m = 1; message Inner { sint32 v = 1; } }"#;

fn with_registry(topics: &[(&str, u32)]) -> (Kafka, String) {
    let kafka = Kafka::new(topics);
    let port = kafka.server.call("start_registry", json!([]));
    (
        kafka,
        format!(
            r#"{EARLIEST}, registry: "http://127.0.0.1:{port}", registry_username: "user", registry_password: "secret""#
        ),
    )
}

fn register(kafka: &Kafka, subject: &str, schema: Value) -> u64 {
    kafka.call("registered", subject, json!([schema])).as_u64().expect("it is an id")
}

fn avro(fields: Value) -> String {
    json!({"type": "record", "name": "Reading", "namespace": "plant", "fields": fields}).to_string()
}

fn register_proto(kafka: &Kafka, subject: &str) -> u64 {
    register(
        kafka,
        "unit",
        json!({"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; enum Unit { NONE = 0; BAR = 1; }"}),
    );
    let references = json!([{"name": "unit.proto", "subject": format!("{}unit", kafka.server.prefix), "version": 1}]);
    register(kafka, subject, json!({"schemaType": "PROTOBUF", "schema": PROTO, "references": references}))
}

fn framed(id: u64, body: &str) -> Value {
    json!({"hex": format!("00{id:08x}{body}")})
}

#[needs(Kafka)]
#[test]
fn decodes_all_framed_formats_and_versions() {
    let (kafka, parameters) = with_registry(&[("in", 1)]);
    let old = register(&kafka, "in-value", json!({"schema": avro(json!([{"name": "v", "type": "int"}]))}));
    register(
        &kafka,
        "enum",
        json!({"schema": r#"{"type": "enum", "name": "plant.Unit", "symbols": ["NONE", "BAR"]}"#}),
    );
    let references = json!([{"name": "plant.Unit", "subject": format!("{}enum", kafka.server.prefix), "version": 1}]);
    let fields = json!([{"name": "unit", "type": ["null", "Unit"], "default": null}, {"name": "v", "type": "long"}]);
    let new = register(&kafka, "in-value", json!({"schema": avro(fields), "references": references}));
    let proto = register_proto(&kafka, "proto");
    let plain = register(&kafka, "json", json!({"schemaType": "JSON", "schema": "{}"}));
    let key = register(&kafka, "in-key", json!({"schema": "\"string\""}));
    let encoded = |id: u64, record: Value| kafka.server.call("avro_encode", json!([id, record]));
    let values = [
        encoded(old, json!({"v": 1})),
        encoded(new, json!({"v": 2, "unit": "BAR"})),
        framed(proto, "0008031001"),
        framed(proto, "0402000808"),
        framed(plain, "7b2276223a357d"),
        framed(99, "02"),
        framed(old, ""),
        json!({"v": 6}),
    ];
    kafka.produce("in", values.map(|value| json!({"key": encoded(key, json!("pump")), "value": value})));
    kafka.server.call("set_registry_up", json!([false]));
    let streams = "stream S = E.from(k, topic: \"%in\", format: \"avro\").emit(v, unit, name: key())";
    let mut process = kafka.directory.start(&kafka.program(&parameters, streams), "");
    process.wait_for_stderr("it answered 503", TIMEOUT);
    kafka.server.call("set_registry_up", json!([true]));
    let results = wait_for_data(&process, 6);
    assert_eq!(column(&results, "v"), json!([1, 2, 3, 4, 5, 6]));
    assert_eq!(column(&results, "unit"), json!([null, "BAR", "BAR", null, null, null]));
    assert!(results.iter().all(|result| result["name"] == "pump"));
    stop(process);
    kafka
        .directory
        .assert_dead(&[("bad_payload", "schema 99: the registry does not have it"), ("bad_payload", "ends early")]);
}

#[needs(Kafka)]
#[test]
fn outputs_use_subject_schema() {
    let (kafka, parameters) = with_registry(&[("in", 1), ("new", 1), ("proto", 1), ("strict", 1), ("plain", 1)]);
    let proto = register_proto(&kafka, "proto-value");
    register(&kafka, "strict-value", json!({"schema": avro(json!([{"name": "v", "type": "int"}]))}));
    kafka.produce("in", [3, 1 << 40].map(|v: u64| json!({"time": super::T0, "value": {"v": v}})));
    let streams = r#"event E:
    v: int
stream New = E.from(k, topic: "%in").select(v, half: v / 2.0).to(k, topic: "%new", format: "avro")
stream Proto = E.where(v < 9).select(v, unit: "BAR").to(k, topic: "%proto", format: "protobuf")
stream Strict = E.select(v).to(k, topic: "%strict")
stream Plain = E.select(v).to(k, topic: "%plain")"#;
    let process = kafka.directory.connect(&kafka.program(&parameters, streams), "");
    let first = |topic: &str, count: usize| kafka.wait_for_records(topic, count)[0]["value"].take();
    let decoded = |payload: Value| kafka.server.call("avro_decode", json!([null, payload]));
    assert_eq!(
        decoded(first("new", 2)),
        json!({"event_type": "E", "timestamp": "2026-01-31T08:00:00+00:00", "v": 3, "half": 1.5})
    );
    assert_eq!(first("proto", 1), framed(proto, "0008031001"));
    assert_eq!(decoded(first("strict", 1)), json!({"v": 3}));
    assert_eq!(first("plain", 2)["v"], 3);
    stop(process);
    kafka.directory.assert_dead(&[("undeliverable", "v: 1099511627776 is not int")]);
}

#[needs(Kafka)]
#[test]
fn avro_values_round_trip() {
    let kafka = Kafka::new(&[("in", 1), ("out", 1)]);
    let logical = |ty: &str, name: &str| json!({"type": ty, "logicalType": name});
    let place = json!({"type": "record", "name": "Place", "fields": [{"name": "hall", "type": "string"}, {"name": "outer", "type": ["null", "Place"]}]});
    let fields = [
        ("flag", json!("boolean"), json!(true)),
        ("count", json!("long"), json!(i64::MIN)),
        ("celsius", json!("float"), json!(21.5)),
        ("either", json!(["null", "float", "double", "string"]), json!(0.1)),
        ("raw", json!("bytes"), json!({"bytes": [0, 255]})),
        (
            "price",
            json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}),
            json!({"decimal": "-1.28"}),
        ),
        (
            "fixed",
            json!({"type": "fixed", "name": "F", "size": 5, "logicalType": "decimal", "precision": 9, "scale": 0}),
            json!({"decimal": "128"}),
        ),
        ("at", logical("long", "timestamp-micros"), json!(super::T0 * 1000 + 1)),
        ("day", logical("int", "date"), json!(20_484)),
        ("samples", json!({"type": "array", "items": "int"}), json!([1, -64, 64])),
        ("labels", json!({"type": "map", "values": "string"}), json!({"é": "\"\n"})),
        ("place", place, json!({"hall": "a", "outer": {"hall": "b", "outer": null}})),
    ];
    let schema = avro(fields.iter().map(|(name, ty, _)| json!({"name": name, "type": ty})).collect());
    let record: serde_json::Map<_, _> = fields.into_iter().map(|(name, _, value)| (name.to_owned(), value)).collect();
    let payload = kafka.server.call("avro_encode", json!([schema, record]));
    kafka.produce("in", [json!({"value": payload}), json!({"value": {"hex": "0000000001"}})]);
    kafka.directory.write("reading.avsc", &schema);
    let format = "format: \"avro\", schema: \"reading.avsc\"";
    let streams = format!(
        "stream S = E.from(k, topic: \"%in\", {format}).emit(price, fixed, at, day, raw, hall: place.outer.hall)\n\
         stream Copy = E.to(k, topic: \"%out\", {format})"
    );
    let process = kafka.directory.connect(&kafka.program(EARLIEST, &streams), "");
    let expected = json!({"price": -1.28, "fixed": 128, "at": "2026-01-31T08:00:00.000001Z", "day": "2026-01-31T00:00:00Z", "raw": [0, 255], "hall": "b"});
    assert!(wait_for_data(&process, 2).contains(&expected), "{}", process.stdout());
    let decoded = |payload: &Value| kafka.server.call("avro_decode", json!([schema, payload]));
    assert_eq!(decoded(&kafka.wait_for_records("out", 1)[0]["value"]), decoded(&payload));
    stop(process);
    kafka.directory.assert_dead(&[("bad_payload", "invalid Avro")]);
}

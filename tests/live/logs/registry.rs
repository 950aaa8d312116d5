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

#[needs(Kafka)]
#[test]
fn old_records_get_defaults_and_aliases() {
    let (kafka, parameters) = with_registry(&[("in", 1)]);
    let old = register(&kafka, "in-value", json!({"schema": avro(json!([{"name": "amt", "type": "long"}]))}));
    let fields = json!([{"name": "amount", "type": "long", "aliases": ["amt"]}, {"name": "unit", "type": "string", "default": "EUR"}]);
    register(&kafka, "in-value", json!({"schema": avro(fields)}));
    let other = json!({"type": "record", "name": "Refund", "fields": [{"name": "amount", "type": "long"}]});
    let refund = register(&kafka, "refund", json!({"schema": other.to_string()}));
    kafka.produce("in", [framed(refund, "02"), framed(old, "0a")].map(|value| json!({"value": value})));
    let streams = "event Refund: amount: int\nstream S = Reading.from(k, topic: \"%in\").emit(amount, unit)";
    let process = kafka.directory.start(&kafka.program(&parameters, streams), "");
    assert_eq!(wait_for_data(&process, 1), [json!({"amount": 5, "unit": "EUR"})]);
    stop(process);
}

#[needs(Kafka)]
#[test]
fn keys_and_tombstones_are_written() {
    let (kafka, parameters) = with_registry(&[("in", 1), ("framed", 1), ("hex", 1), ("long", 1)]);
    let key = register(&kafka, "framed-key", json!({"schema": avro(json!([{"name": "id", "type": "long"}]))}));
    let value = register(&kafka, "framed-value", json!({"schema": avro(json!([{"name": "n", "type": "long"}]))}));
    let binary = json!({"hex": "00000000000000c8"});
    kafka.produce("in", [2, 0].map(|n| json!({"key": binary, "value": {"id": 200, "n": n}})));
    let streams = r#"stream Framed = E.from(k, topic: "%in")
    .to(k, topic: "%framed", key: {id: id}, key_format: "registry", body: if n > 0 then {n: n} else null)
stream Hex = E.to(k, topic: "%hex", key: key_hex(), key_format: "hex")
stream Long = E.to(k, topic: "%long", key: id, key_format: "int64")"#;
    let process = kafka.directory.connect(&kafka.program(&parameters, streams), "");
    let records = kafka.wait_for_records("framed", 2);
    assert_eq!(column(&records, "key"), json!([framed(key, "9003"), framed(key, "9003")]));
    assert_eq!(column(&records, "value"), json!([framed(value, "04"), null]));
    for topic in ["hex", "long"] {
        assert_eq!(kafka.wait_for_records(topic, 2)[0]["key"], binary, "{topic}");
    }
    stop(process);
}

#[needs(Kafka)]
#[test]
fn nested_and_protobuf_values_are_written() {
    let (kafka, parameters) = with_registry(&[("in", 1), ("relay", 1), ("new", 1)]);
    let proto = r#"syntax = "proto3"; import "google/protobuf/duration.proto"; import "confluent/type/decimal.proto";
        message M { bytes raw = 1; google.protobuf.Duration d = 2; confluent.type.Decimal price = 3; repeated string tags = 4; }"#;
    let id = register(&kafka, "relay-value", json!({"schemaType": "PROTOBUF", "schema": proto}));
    let payload = framed(id, "000a0261621202083c1a080a0207c610041802220161");
    kafka.produce("in", [json!({"value": payload})]);
    let streams = r#"event E: price: str, tags: [str]
stream Relay = E.from(k, topic: "%in").to(k, topic: "%relay")
stream New = E.select(tags).to(k, topic: "%new", format: "avro")"#;
    let process = kafka.directory.connect(&kafka.program(&parameters, streams), "");
    assert_eq!(kafka.wait_for_records("relay", 1)[0]["value"], payload);
    let written = kafka.wait_for_records("new", 1)[0]["value"].take();
    assert_eq!(kafka.server.call("avro_decode", json!([null, written]))["tags"], json!(["a"]));
    stop(process);
}

/// Every type of Avro, in random schemas and with random values, as fastavro writes and reads them.
#[needs(Kafka)]
#[test]
fn random_avro_values_survive_select() {
    let kafka = Kafka::new(&[]);
    for seed in 0..12 {
        let sample = kafka.server.call("avro_sample", json!([seed, 30]));
        let text = |member: &str| sample[member].as_str().expect("it is text");
        kafka.directory.write("s.avsc", text("schema"));
        let format = r#"broker, topic: "t", format: "avro", schema: "s.avsc""#;
        let streams = format!(
            "{}\nstream S = E.from({format}, timestamp: null).select({}).to({format})",
            text("declarations"),
            text("fields")
        );
        let payloads: Vec<String> = serde_json::from_value(sample["payloads"].clone()).expect("they are hex");
        let process = kafka.directory.replay(&streams, payloads.iter().map(|hex| ("t", hex)));
        let written = column(&super::super::directory::json_lines(&process.stdout()), "payload_hex");
        let differences = kafka.server.call("avro_differences", json!([text("schema"), payloads, written]));
        assert_eq!(differences, json!([]), "seed {seed}: {sample}\n{}", process.stdout());
    }
}

#[needs(Kafka, PythonCodecs)]
#[test]
fn random_protobuf_values_survive_select() {
    use super::super::formats::round_trips::{assert_same_values, samples};
    let (kafka, parameters) = with_registry(&[("in", 1), ("out", 1)]);
    let schema = json!({"schemaType": "PROTOBUF", "schema": include_str!("../formats/types.proto")});
    let id = register(&kafka, "out-value", schema);
    let sent = samples("protobuf", 0);
    kafka.produce("in", sent.iter().map(|hex| json!({"value": framed(id, &format!("00{hex}"))})));
    let streams = r#"stream S = E.from(k, topic: "%in").select(a, b, c, d, e).to(k, topic: "%out")"#;
    let process = kafka.directory.connect(&kafka.program(&parameters, streams), "");
    // The magic byte, the id and the message index precede the body.
    let body = |record: &Value| record["value"]["hex"].as_str().expect("it is binary")[12..].to_owned();
    assert_same_values("protobuf", 0, &Vec::from_iter(kafka.wait_for_records("out", sent.len()).iter().map(body)));
    stop(process);
}

#[needs(Kafka)]
#[test]
fn binary_keys_are_not_taken_for_frames() {
    let (kafka, parameters) = with_registry(&[("in", 1)]);
    let key = |v: u64| {
        if v.is_multiple_of(2) { format!("00ff{v:028x}") } else { format!("{:016x}", 100_000_000_000_000 + (v << 24)) }
    };
    kafka.produce("in", (0..3000).map(|v| json!({"key": {"hex": key(v)}, "value": {"v": v}})));
    let process = kafka
        .directory
        .start(&kafka.program(&parameters, "stream S = E.from(k, topic: \"%in\").emit(v, name: key())"), "");
    wait_for_data(&process, 3000);
    assert!(!stop(process).contains("not connected"));
}

#[needs(Kafka)]
#[test]
fn schemas_can_appear_later_and_be_named_in_a_header() {
    let (kafka, parameters) = with_registry(&[("in", 1)]);
    let process =
        kafka.directory.connect(&kafka.program(&parameters, "stream S = E.from(k, topic: \"%in\").emit(v)"), "");
    kafka.produce("in", [json!({"value": framed(1, "02")})]);
    super::wait_for(true, || kafka.directory.read("dead.jsonl").contains("the registry does not have it"));
    register(&kafka, "in-value", json!({"schema": avro(json!([{"name": "v", "type": "int"}]))}));
    let is_decoded = || {
        kafka.produce("in", [json!({"value": framed(1, "02")})]);
        !super::super::directory::data(&process).is_empty()
    };
    super::wait_for(true, is_decoded);
    kafka.produce(
        "in",
        [json!({"value": {"hex": "0e"}, "headers": {"__value_schema_id": {"hex": format!("01{:032x}", 1)}}})],
    );
    super::wait_for(true, || super::super::directory::data(&process).contains(&json!({"v": 7})));
}

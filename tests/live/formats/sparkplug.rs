//! Sparkplug B, with payloads from Python's `protobuf`.

use super::{
    Directory, TIMEOUT, data, documented, from_hex, json_lines, python, stop, to_hex, wait_for_data, with_broker,
};
use crate::live::cluster::commands::{rarog, wait_for_outages};
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::{Broker, Observer, Publisher};
use serde_json::{Value, json};

const METRICS: &str = r#"stream S = Metric.from(broker, topic: "spBv1.0/#", format: "sparkplug")"#;
const BIRTH: &str = "sparkplug(0, 1769846400000, dict(name='Temperature', alias=1, datatype=10, double_value=180.5))";

fn temperature(seq: u8, value: f64) -> String {
    format!("sparkplug({seq}, 1769846400000 + {seq}, dict(alias=1, double_value={value}))")
}

fn publish(broker: &Broker, messages: &[(&str, &String)]) {
    let mut publisher = Publisher::connect(&broker.uri(), "edge");
    for (topic, hex) in messages {
        publisher.publish(&format!("spBv1.0/plant/{topic}"), 1, from_hex(hex));
    }
    publisher.finish();
}

#[needs(PythonCodecs)]
#[test]
fn data_types_come_from_the_birth() {
    let cases = [
        (1, "int_value=251", json!(-5)),
        (3, "int_value=2**32 - 7", json!(-7)),
        (4, "long_value=2**64 - 9", json!(-9)),
        (7, "int_value=2**32 - 7", json!(4_294_967_289_u64)),
        (9, "float_value=21.1", json!(21.1)),
        (11, "boolean_value=False", json!(false)),
        (12, "string_value='é'", json!("é")),
        (13, "long_value=1769846400250", json!("2026-01-31T08:00:00.250Z")),
        (10, "is_null=True", Value::Null),
        (23, "bytes_value=bytes.fromhex('d08a3075')", json!([-30000, 30000])),
        (19, "template_value=dict(metrics=[dict(name='rpm', datatype=2, int_value=65535)])", json!({"rpm": -1})),
        (
            16,
            "dataset_value=dict(columns=['n', 's'], types=[1, 12], \
             rows=[dict(elements=[dict(int_value=255), dict(string_value='x')])])",
            json!([{"n": -1, "s": "x"}]),
        ),
    ];
    let metrics = |metric: fn(usize, u32, &str) -> String| {
        cases.iter().enumerate().map(|(alias, (ty, value, _))| metric(alias, *ty, value)).collect::<Vec<_>>().join(", ")
    };
    let birth = metrics(|alias, ty, _| format!("dict(name='m{alias}', alias={alias}, datatype={ty})"));
    let values = metrics(|alias, _, value| format!("dict(alias={alias}, {value})"));
    let sent = python(&[&format!("sparkplug(0, 1, {birth})"), &format!("sparkplug(1, 2, {values})")]);
    let directory = Directory::new();
    let messages = [("spBv1.0/g/NBIRTH/n", &sent[0]), ("spBv1.0/g/NDATA/n", &sent[1])];
    let results = data(&directory.replay(&format!("{METRICS}.where(kind == \"NDATA\").emit(name, value)"), messages));
    assert_eq!(results.len(), cases.len());
    for (alias, (result, (_, _, expected))) in results.iter().zip(&cases).enumerate() {
        assert_eq!((&result["name"], &result["value"]), (&json!(format!("m{alias}")), expected));
    }
}

#[needs(PythonCodecs)]
#[test]
fn possibly_negative_integers_need_a_birth() {
    let metrics =
        ["20", "2**32 - 87", "2**16 - 87", "2**8 - 87"].map(|bits| format!("dict(name='t', int_value={bits})"));
    let sent =
        python(&[&format!("sparkplug(1, 2, {}, dict(name='t', datatype=5, int_value=200))", metrics.join(", "))]);
    let directory = Directory::new();
    let run = directory.replay(&format!("{METRICS}.emit(value)"), [("spBv1.0/g/NDATA/n", &sent[0])]);
    assert_eq!(data(&run), [json!({"value": 20}), json!({"value": 200})]);
    directory.assert_dead(&[("unknown_alias", "the data type of t (metrics affected: 3)")]);
}

#[needs(PythonCodecs)]
#[test]
fn births_are_current_and_define_template_members() {
    let members = "metrics=[dict(name='amps', alias=3, datatype=3, int_value=1)]";
    let update =
        |alias: u8| format!("dict(alias=1, template_value=dict(metrics=[dict(alias={alias}, int_value=2**32 - 5)]))");
    let sent = python(&[
        &format!(
            "sparkplug(0, 1769846400000, dict(name='Motor', datatype=19, template_value=dict(is_definition=True, {members})), \
             dict(name='Motor1', alias=1, timestamp=1769760000000, datatype=19, template_value=dict({members})))"
        ),
        &format!("sparkplug(1, 1769846401000, {}, {})", update(3), update(4)),
    ]);
    let directory = Directory::new();
    let program = format!("{METRICS}.where(not stale and not historical).emit(name, value, at: event_time())");
    let run = directory.replay(&program, [("spBv1.0/g/NBIRTH/n", &sent[0]), ("spBv1.0/g/NDATA/n", &sent[1])]);
    let expected = [(1, "2026-01-31T08:00:00Z"), (-5, "2026-01-31T08:00:01Z")];
    assert_eq!(data(&run), expected.map(|(amps, at)| json!({"name": "Motor1", "value": {"amps": amps}, "at": at})));
    directory.assert_dead(&[("unknown_alias", "alias 4")]);
}

#[needs(PythonCodecs)]
#[test]
fn deaths_gaps_and_unknown_aliases_are_reported() {
    let sent = python(&[
        BIRTH,
        "sparkplug(1, 1769846401000, dict(alias=9, int_value=1), dict(alias=1, double_value=1, timestamp=1769846400500))",
        "sparkplug(5, 1769846402000)",
        "b'\\x12\\x05a'",
    ]);
    let topics = ["DBIRTH", "DDATA", "DDEATH", "DDATA"].map(|kind| format!("spBv1.0/g/{kind}/n/oven"));
    let directory = Directory::new();
    let program = format!("{METRICS}.where(kind != \"DBIRTH\").emit(group, node, device, kind, name, value)");
    let run = directory.replay(&program, topics.iter().map(String::as_str).zip(&sent));
    let expected = [
        json!({"event_type": "S", "timestamp": "2026-01-31T08:00:00.500Z",
            "data": {"group": "g", "node": "n", "device": "oven", "kind": "DDATA", "name": "Temperature", "value": 1.0}}),
        json!({"event_type": "S", "timestamp": "2026-01-31T08:00:02Z",
            "data": {"group": "g", "node": "n", "device": "oven", "kind": "DDEATH"}}),
    ];
    assert_eq!(json_lines(&run.stdout()), expected);
    assert!(run.stderr().contains("node g/n has a gap"), "{}", run.stderr());
    directory.assert_dead(&[("unknown_alias", "alias 9"), ("bad_payload", "at byte")]);
}

#[needs(PythonCodecs)]
#[test]
fn aliases_follow_rebirths_across_workers_and_checkpoints() {
    // Each birth renames the alias, so a message decoded out of order gets the wrong name.
    let births = "[(sparkplug(0, 1, dict(name=f'm{n}', alias=1, datatype=3)).hex()) for n in range(3)]";
    let sent = python(&[births, "sparkplug(None, 2, dict(alias=1, int_value=1))"]);
    let births: Vec<String> = serde_json::from_str(&sent[0]).expect("an array");
    let line = |kind: &str, hex: &str| format!("{{\"@topic\":\"spBv1.0/g/{kind}/n\",\"@payload_hex\":\"{hex}\"}}\n");
    let directory = Directory::new();
    let input = births.iter().map(|birth| line("NBIRTH", birth) + &line("NDATA", &sent[1]).repeat(100));
    directory.write("input.jsonl", input.collect::<String>());
    let program = r#"connector i = file(path: "DIR/input.jsonl")
        connector o = file(path: "DIR/names")
        stream S = Metric.from(i, format: "sparkplug").where(kind == "NDATA").to(o, body: name)"#;
    let expected: String = (0..300).map(|n| format!("m{}\n", n / 100)).collect();
    directory.run(program, "--workers 3 --batch-rows 7");
    assert_eq!(directory.read("names"), expected);
    directory.write("names", "");
    directory.run_with_restarts(program, "--workers 2 --batch-rows 60");
    assert_eq!(directory.read("names"), expected);
}

#[needs(Mosquitto, PythonCodecs)]
#[test]
fn requests_rebirth_and_keeps_aliases_across_restart() {
    let broker = Broker::start();
    let directory = Directory::new();
    let address = format!("host: \"127.0.0.1\", port: {}", broker.port());
    let program = documented("Sparkplug B", &[("host: \"localhost\"", &address)]);
    let sent = python(&[&temperature(7, 1.0), BIRTH, &temperature(1, 182.0)]);
    let commands = Observer::subscribe(&broker.uri(), "node", "spBv1.0/plant/NCMD/edge1", 1);
    let process = directory.connect(&program, "--checkpoint-dir DIR/state");
    publish(&broker, &[("DDATA/edge1/oven", &sent[0])]);
    commands.wait_for(1, TIMEOUT);
    let command = python(&[&format!("from_sparkplug(bytes.fromhex('{}'))", to_hex(&commands.seen()[0].payload))]);
    let metric = &serde_json::from_str::<Value>(&command[0]).expect("JSON")["metrics"][0];
    assert_eq!(
        json!([metric["name"], metric["datatype"], metric["booleanValue"]]),
        json!(["Node Control/Rebirth", 11, true])
    );
    publish(&broker, &[("DBIRTH/edge1/oven", &sent[1])]);
    assert_eq!(wait_for_data(&process, 1), [json!({"node": "edge1", "device": "oven", "celsius": 180.5})]);
    stop(process);
    let process = directory.connect(&program, "--checkpoint-dir DIR/state");
    publish(&broker, &[("DDATA/edge1/oven", &sent[2])]);
    assert_eq!(wait_for_data(&process, 1), [json!({"node": "edge1", "device": "oven", "celsius": 182.0})]);
    stop(process);
    directory.assert_dead(&[("unknown_alias", "alias 1")]);
}

#[needs(Mosquitto, PythonCodecs)]
#[test]
fn aliases_survive_replay_failover_and_rescale() {
    let mut cluster = Cluster::start(&Layout::independent(1, &[0, 0]));
    cluster.wait_for_workers(0, 2, TIMEOUT);
    let streams =
        format!("{METRICS}.to(broker, topic: \"out\", body: f\"{{name}}={{value}}\", delivery: \"exactly_once\")");
    let file = cluster.directory().join("metrics.vpl");
    std::fs::write(&file, with_broker(&cluster.broker, &streams)).expect("the directory is writable");
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1);
    rarog(&cluster, &["deploy", &file.to_string_lossy(), "--wait"]);
    let sent = python(&[BIRTH, &temperature(1, 1.5), &temperature(2, 2.5), &temperature(255, 0.5)]);
    publish(&cluster.broker, &[("DDATA/edge1/oven", &sent[3]), ("DBIRTH/edge1/oven", &sent[0])]);
    observer.wait_for(1, TIMEOUT);
    rarog(&cluster, &["dlq", "replay", "metrics"]);
    observer.wait_for(2, TIMEOUT);
    let (worker, _) = cluster.wait_placed(0, "metrics", "", TIMEOUT);
    let index = cluster.worker(&worker);
    cluster.workers[index].kill();
    publish(&cluster.broker, &[("DDATA/edge1/oven", &sent[1])]);
    observer.wait_for(3, TIMEOUT);
    wait_for_outages(&cluster);
    cluster.workers[index].launch();
    cluster.wait_for_workers(0, 2, TIMEOUT);
    rarog(&cluster, &["rescale", "metrics", "--replicas", "2", "--partition-key", "device", "--wait"]);
    publish(&cluster.broker, &[("DDATA/edge1/oven", &sent[2])]);
    observer.wait_for(4, TIMEOUT);
    let payloads: Vec<Vec<u8>> = observer.seen().into_iter().map(|seen| seen.payload).collect();
    assert_eq!(payloads, ["180.5", "0.5", "1.5", "2.5"].map(|value| format!("Temperature={value}").into_bytes()));
}

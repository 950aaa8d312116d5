//! Live `rarog run` on typical device messages: identified by topic, bare values, batched readings and compressed
//! payloads.

use rarog_testkit::{Broker, Process, Publisher, program};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);

const HOME: &str = r#"
event Climate:
    temperature: float

event Sample:
    device: str
    v: float

stream Hot = Climate
    .from(broker, topic: "zigbee2mqtt/{device}", retained: false)
    .where(temperature > 30.0)
    .emit(device, temperature, at: topic())

stream Kitchen = SENSOR
    .from(broker, topic: "tele/kitchen/SENSOR")
    .emit(power: ENERGY.Power)

stream Bath = SENSOR
    .from(broker, topic: "tele/bath/SENSOR")
    .emit(power: ENERGY.Power)

stream State = Lamp
    .from(broker, topic: "esphome/{device}/light/{lamp}/state", format: "text")
    .emit(device, lamp, value)

stream Each = Sample
    .from(broker, topic: "uploads/{device}", each: samples)
    .to(broker, topic: "samples")

stream Readings = SensorReading
    .from(broker, topic: "sensors/+/reading")
    .emit(v)

stream Seen = Sample
    .from(broker, topic: "samples")
    .emit(device, v)
"#;

fn run(broker: &Broker) -> Process {
    let text = format!("connector broker = mqtt(host: \"127.0.0.1\", port: {})\n{HOME}", broker.port());
    let path = program::write(broker.directory(), "home", &text);
    let mut process =
        Process::rarog(broker.directory(), "home", &["run", path.to_str().expect("text"), "--output", "jsonl"]);
    process.wait_for_stderr("(in): connected", TIMEOUT);
    process
}

/// Waits for `count` outputs of a stream and returns their data, sorted.
fn wait_for(process: &Process, event: &str, count: usize) -> Vec<Value> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let text = process.stdout();
        let complete = text.rsplit_once('\n').map_or("", |(complete, _)| complete);
        let results = complete.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line of JSON"));
        let mut data: Vec<Value> =
            results.filter(|result| result["event_type"] == event).map(|result| result["data"].clone()).collect();
        if data.len() >= count {
            data.sort_by_key(Value::to_string);
            return data;
        }
        assert!(Instant::now() < deadline, "{event}: {text}\n{}", process.stderr());
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn stop(mut process: Process) -> String {
    process.signal("TERM");
    assert_eq!(process.wait(TIMEOUT).code(), Some(0), "{}", process.stderr());
    process.stderr()
}

#[needs(Mosquitto)]
#[test]
fn devices_are_identified_by_topic() {
    let broker = Broker::start();
    let mut publisher = Publisher::connect(&broker.uri(), "devices");
    publisher.publish_retained("zigbee2mqtt/attic", r#"{"temperature":41.5}"#);
    publisher.finish();
    let mut process = run(&broker);
    // {"temperature":49}, gzip-compressed.
    let gzipped = b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\xabV*I\xcd-H-J,)-JU\xb22\xb1\xac\x05\0\"ih7\x12\0\0\0";
    for (topic, payload) in [
        ("zigbee2mqtt/living room", &br#"{"battery":97,"temperature":31.5}"#[..]),
        ("zigbee2mqtt/0x00158d0001a2b3c4", br#"{"temperature":20.5}"#),
        ("zigbee2mqtt/cellar", b"{\"temperature\":40}\0"),
        ("zigbee2mqtt/oven", gzipped),
        ("tele/kitchen/SENSOR", br#"{"Time":"2026-01-01T10:00:00","ENERGY":{"Power":17}}"#),
        ("tele/bath/SENSOR", br#"{"Time":"2026-01-01T10:00:00","ENERGY":{"Power":19}}"#),
        ("esphome/desk/light/ring/state", b"ON"),
        ("esphome/desk/light/level/state", b"0.4"),
        ("uploads/a", br#"[{"samples":[{"v":1},{"v":2}]},{"samples":[{"v":3}]}]"#),
        ("sensors/a/reading", br#"{"v":1}"#),
    ] {
        publisher.publish(topic, 1, payload);
    }
    publisher.finish();
    let hot = [
        json!({"device":"cellar","temperature":40.0,"at":"zigbee2mqtt/cellar"}),
        json!({"device":"living room","temperature":31.5,"at":"zigbee2mqtt/living room"}),
        json!({"device":"oven","temperature":49.0,"at":"zigbee2mqtt/oven"}),
    ];
    assert_eq!(wait_for(&process, "Hot", 3), hot, "retained messages are skipped");
    assert_eq!(wait_for(&process, "Kitchen", 1), [json!({"power":17})]);
    assert_eq!(wait_for(&process, "Bath", 1), [json!({"power":19})]);
    let states =
        [json!({"device":"desk","lamp":"level","value":0.4}), json!({"device":"desk","lamp":"ring","value":"ON"})];
    assert_eq!(wait_for(&process, "State", 2), states);
    let seen = [1.0, 2.0, 3.0].map(|v| json!({"device":"a","v":v}));
    assert_eq!(wait_for(&process, "Seen", 3), seen, "fields of the topic go out with the record");
    process.wait_for_stderr("no stream reads", TIMEOUT);
    let stderr = process.stderr();
    assert!(stderr.contains(r#"a message at sensors/a/reading has the type "reading""#), "{stderr}");
    assert!(stderr.contains(r#".from(broker, topic: "sensors/{device}/reading")"#), "{stderr}");
    stop(process);
    // Everything was acknowledged, so nothing is redelivered.
    let process = run(&broker);
    publisher.publish("tele/bath/SENSOR", 1, r#"{"ENERGY":{"Power":20}}"#);
    publisher.finish();
    assert_eq!(wait_for(&process, "Bath", 1), [json!({"power":20})]);
    let stderr = stop(process);
    assert!(stderr.contains("in 1, out 1, late 0, dead 0"), "{stderr}");
}

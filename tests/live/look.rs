//! `rarog look` on a broker: it generates a program that runs on the sampled messages, and leaves no session.

use rarog_testkit::{Broker, Process, Publisher};
use std::fs;
use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);

const MESSAGES: [(&str, &str); 6] = [
    ("tele/kitchen/SENSOR", r#"{"at":"2026-01-01T08:00:00Z","AM2301":{"Temperature":21.5},"type":"EndDevice"}"#),
    ("tele/bath/SENSOR", r#"{"at":"2026-01-01T08:00:10Z","AM2301":{"Temperature":19},"type":"Router"}"#),
    ("tele/bath/STATE", r#"{"Uptime":"1T02:00","Vcc":3.4,"Mem.total":5}"#),
    ("tele/kitchen/STATE", r#"{"Uptime":"1T03:00","Vcc":3.3}"#),
    ("shelly/hall/power", "17.5"),
    ("shelly/attic/power", "on"),
];

#[needs(Mosquitto)]
#[test]
fn generated_program_runs_on_messages() {
    let broker = Broker::start();
    let mut publisher = Publisher::connect(&broker.uri(), "devices");
    for (topic, payload) in &MESSAGES {
        publisher.publish_retained(topic, *payload);
    }
    publisher.finish();
    let folder = broker.directory();
    let url = format!("mqtt://127.0.0.1:{}", broker.port());
    let mut look = Process::rarog(folder, "look", &["look", &url, "--program", "--count", "6"]);
    assert_eq!(look.wait(TIMEOUT).code(), Some(0), "{}", look.stderr());
    let written = look.stdout();
    for part in [
        &format!("connector broker = mqtt(host: \"127.0.0.1\", port: {})", broker.port()),
        "event Sensor:\n    device: str\n    at: timestamp\n",
        ".from(broker, topic: \"tele/{device}/SENSOR\")\n    .emit(device, at, ",
        ".from(broker, topic: \"tele/{device}/STATE\")\n",
        ".from(broker, topic: \"shelly/{device}/power\", format: \"text\")\n    .emit(device, value)",
        "    \"Mem.total\": int\n",
    ] {
        assert!(written.contains(part), "{part}\n{written}");
    }
    let program = folder.join("first.vpl");
    fs::write(&program, &written).expect("the folder is writable");
    let mut run = Process::rarog(folder, "first", &["run", program.to_str().expect("text"), "--output", "jsonl"]);
    let expected =
        [r#""device":"kitchen","at":"2026-01-01T08:00:00Z","temperature":21.5"#, r#""device":"hall","value":17.5"#];
    for part in expected {
        while !run.stdout().contains(part) {
            assert!(run.is_running(), "{written}\n{}\n{}", run.stdout(), run.stderr());
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    let log = broker.log();
    let connected = log.lines().find(|line| line.contains("as rarog-look")).expect("it was there");
    assert!(connected.contains("c1"), "expected a clean session: {connected}");
}

#[needs(Mosquitto)]
#[test]
fn unreachable_broker_is_reported() {
    let mut broker = Broker::start();
    broker.stop();
    let url = format!("mqtt://127.0.0.1:{}", broker.port());
    let mut look = Process::rarog(broker.directory(), "look", &["look", &url, "--connect-timeout", "200ms"]);
    assert_eq!(look.wait(TIMEOUT).code(), Some(3), "{}", look.stderr());
    assert!(look.stderr().contains(&format!("no connection to 127.0.0.1:{}", broker.port())), "{}", look.stderr());
}

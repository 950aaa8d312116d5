//! Output topic templates, filled in from the record.

use crate::live::run::{TIMEOUT, run, stop};
use rarog_testkit::{Broker, Observer, Publisher};
use serde_json::Value;
use std::fs;

fn program(broker: &Broker, topic: &str) -> String {
    format!(
        r#"connector broker = mqtt(host: "127.0.0.1", port: {})
event Reading:
    sensor: str
    floor: int
stream Out = Reading
    .from(broker, topic: "in")
    .to(broker, topic: "{topic}", retain: true)
"#,
        broker.port()
    )
}

fn publish(broker: &Broker, records: &[&str]) {
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for record in records {
        publisher.publish("in", 1, format!(r#"{{"event_type":"Reading",{record}}}"#));
    }
    publisher.finish();
}

#[needs(Mosquitto)]
#[test]
fn templated_topics_with_retain() {
    let broker = Broker::start();
    let process = run(&broker, "topics", &program(&broker, "alerts/{floor}/{sensor}"), &[]);
    let observer = Observer::subscribe(&broker.uri(), "judge", "alerts/#", 1);
    publish(
        &broker,
        &[r#""sensor":"a","floor":1"#, r#""sensor":"küche 2","floor":-1"#, r#""sensor":"a","floor":1,"again":true"#],
    );
    observer.wait_for(3, TIMEOUT);
    let seen = observer.seen();
    let topics: Vec<&str> = seen.iter().map(|seen| &*seen.topic).collect();
    assert_eq!(topics, ["alerts/1/a", "alerts/-1/küche 2", "alerts/1/a"]);
    assert!(seen.iter().all(|seen| seen.id.as_ref().is_some_and(|id| id.len() == 32)), "{seen:?}");
    assert_eq!(seen[2].json()["again"], true);
    // A later subscriber receives the last retained message of each topic.
    let late = Observer::subscribe(&broker.uri(), "late", "alerts/#", 1);
    late.wait_for(2, TIMEOUT);
    let mut kept: Vec<(String, Value)> =
        late.seen().iter().map(|seen| (seen.topic.to_string(), seen.json()["again"].clone())).collect();
    kept.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(kept, [("alerts/-1/küche 2".into(), Value::Null), ("alerts/1/a".into(), true.into())]);
    let stderr = stop(process, 0);
    assert!(stderr.contains("in 3, out 3, late 0, dead 0"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn invalid_topic_value_is_dead_lettered() {
    let broker = Broker::start();
    let dead = broker.directory().join("dead.jsonl");
    let options = ["--dead-letters", dead.to_str().expect("text")];
    let process = run(&broker, "refused", &program(&broker, "{sensor}/state"), &options);
    let observer = Observer::subscribe(&broker.uri(), "judge", "+/state", 1);
    publish(
        &broker,
        &[
            r#""floor":1"#,
            r#""sensor":"a/b""#,
            r#""sensor":"a+b""#,
            r##""sensor":"#""##,
            r#""sensor":"a\u0000b""#,
            r#""sensor":"a\nb""#,
            r#""sensor":"$SYS""#,
            r#""sensor":"last""#,
        ],
    );
    observer.wait_for(1, TIMEOUT);
    assert_eq!(observer.seen()[0].topic.as_ref(), "last/state");
    let stderr = stop(process, 0);
    assert!(stderr.contains("dead letters undeliverable: 7") && !stderr.contains("not confirmed"), "{stderr}");
    let dead_letters: Vec<Value> = fs::read_to_string(&dead)
        .expect("dead letters are written")
        .lines()
        .map(|line| serde_json::from_str(line).expect("a dead letter is JSON"))
        .collect();
    let details: Vec<&str> = dead_letters.iter().map(|letter| letter["detail"].as_str().expect("a text")).collect();
    let reasons = ["sensor is null", r#""a/b""#, "'+'", "'#'", r"'\0'", r"'\n'", "reserved for the broker"];
    assert_eq!(details.len(), reasons.len(), "{details:?}");
    for (detail, reason) in details.iter().zip(reasons) {
        assert!(detail.starts_with("to {sensor}/state: ") && detail.contains(reason), "{detail}");
    }
    assert_eq!(dead_letters[1]["raw"].as_str().map(|raw| raw.contains(r#""sensor":"a/b""#)), Some(true));
    // Everything was acknowledged, so nothing is redelivered.
    let process = run(&broker, "refused", &program(&broker, "{sensor...}/state"), &options);
    publish(&broker, &[r#""sensor":"a/b""#]);
    let deep = Observer::subscribe(&broker.uri(), "deep", "a/#", 1);
    deep.wait_for(1, TIMEOUT);
    assert_eq!(deep.seen()[0].topic.as_ref(), "a/b/state");
    let stderr = stop(process, 0);
    assert!(stderr.contains("in 1, out 1, late 0, dead 0"), "{stderr}");
}

//! Deadlines and idle timeouts across downtimes and outages, on the virtual clock.

use crate::case::Connector;
use crate::examples::event;
use crate::scenario::{Scenario, TOPICS};
use crate::simulation::ORIGIN_MS;
use serde_json::{Value, json};

/// A time long ago, in ms.
const PAST: usize = 1_700_002_800_000;

#[test]
fn queued_records_prevent_silence() {
    let streams = r#"stream S = E .from(broker, topic: "t0") .partition_by(k) .alarm(silent: 2s) .emit(v, alarm)"#;
    let steps = |run: &mut Scenario| {
        run.publish(0, json!({"k": "queued", "v": 1}));
        run.stop();
        run.publish(0, json!({"k": "queued", "v": 2}));
        run.wait(3_000);
        run.start();
        assert_eq!(run.results("alarm"), json!([]));
        run.wait(2_500);
        assert_eq!((run.results("alarm"), run.results("v")), (json!(["raised"]), json!([2])));
    };
    Scenario::check(streams, 1, steps);
    Scenario::check(streams, 2, steps);
}

#[test]
fn overdue_absences_fire_while_their_source_is_silent() {
    for (idle, ts) in [("1h", Value::Null), ("1s", json!(PAST))] {
        let streams = format!(
            r#"event Door {{ name: str, open: bool }}
stream Doors = Door .from(broker, topic: "t0") .watermark(idle: {idle})
stream Left = Doors where open as o -> not Doors where not open .within(2s) .partition_by(name) .emit(name)"#
        );
        Scenario::check(&streams, 1, |run| {
            run.publish(0, json!({"name": "last", "open": true, "ts": ts}));
            run.stop();
            run.wait(3_000);
            run.start();
            // Too short for a wait that had begun again.
            run.wait(100);
            assert_eq!(run.results("name"), json!(["last"]));
        });
    }
}

#[test]
fn idle_untimed_topic_delays_nothing() {
    let streams = r#"stream Doors = Door .from(broker, topic: "t0") .watermark(idle: 1h)
stream Motions = Motion .from(broker, topic: "t1") .watermark(idle: 1h)
stream Entry = Doors as d -> Motions as m .within(1h) .emit(what: "entry")
stream Still = Motions as m -> not Motions .within(200ms) .emit(what: "still")"#;
    Scenario::check(streams, 1, |run| {
        run.publish(0, json!({}));
        run.wait(1);
        run.publish(1, json!({}));
        run.wait(500);
        assert_eq!(run.results("what"), json!(["entry", "still"]));
    });
}

#[test]
fn outage_longer_than_idle_causes_no_late_events() {
    const WINDOWS: usize = 20;
    let source = |topic| format!("stream In{topic} = E .from(broker, topic: \"t{topic}\") .watermark(idle: 1s)\n");
    let streams = (0..TOPICS).map(source).collect::<String>()
        + "stream Counts = E .partition_by(k) .window(1h) .aggregate(n: count()) .emit(n)";
    Scenario::check(&streams, 2, |run| {
        run.disconnect();
        for n in 0..TOPICS * (WINDOWS + 1) {
            run.publish(n % TOPICS, json!({"k": 1, "ts": PAST + n / TOPICS * 3_600_000}));
        }
        run.wait(3_000);
        run.reconnect();
        run.wait(3_100);
        assert_eq!(run.results("n"), json!(vec![TOPICS; WINDOWS]));
    });
}

#[test]
fn lost_connection_raises_only_the_dead() {
    let raised = |run: &Scenario| {
        let mut keys: Vec<String> = serde_json::from_value(run.results("k")).unwrap();
        keys.sort();
        keys
    };
    for (mode, watermark) in [("wait", ""), ("gap", ""), ("gap", ", per: k")] {
        for workers in [1, 2] {
            let streams = format!(
                r#"stream S = E .from(broker, topic: "t0", on_disconnect: "{mode}") .watermark(idle: 1s{watermark})
    .partition_by(k) .alarm(silent: 2s) .where(alarm == "raised") .emit(k)"#
            );
            Scenario::check(&streams, workers, |run| {
                run.publish(0, json!({"k": "dead"}));
                run.wait(100);
                run.publish(0, json!({"k": "healthy"}));
                run.disconnect();
                run.wait(5_000);
                run.reconnect();
                run.wait(1_000);
                assert!(raised(run).is_empty());
                for _ in 0..7 {
                    run.publish(0, json!({"k": "healthy"}));
                    run.wait(1_000);
                }
                assert_eq!(raised(run), ["dead"]);
            });
        }
    }
}

#[test]
fn senders_can_retry_for_idle_after_an_outage() {
    for watermark in ["idle: 10s", "idle: 10s, per: k"] {
        let streams = format!(
            r#"stream In = E .from(broker, topic: "t0") .watermark({watermark})
stream S = In where v == 1 as a -> not In where v == 0 .within(5s) .partition_by(k) .emit(k: a.k)"#
        );
        Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
            run.start();
            for key in ["closed", "open"] {
                run.publish(0, json!({"k": key, "v": 1, "ts": ORIGIN_MS}));
            }
            run.disconnect();
            run.skip_to(30);
            run.reconnect();
            run.wait(3_000);
            run.publish(0, json!({"k": "closed", "v": 0, "ts": ORIGIN_MS + 2_000}));
            run.skip_to(90);
            assert_eq!(run.results("k"), json!(["open"]));
        });
    }
}

#[test]
fn payment_does_not_overtake_its_order_in_another_topic() {
    let streams = r#"stream Orders = Order .from(broker, topic: "t0")
stream Payments = Payment .from(broker, topic: "t1")
stream S = Orders as o -> Payments where k == o.k .within(10s) .emit(k: o.k)"#;
    for connector in [Connector::Mqtt, Connector::Kafka, Connector::JetStream] {
        Scenario::check_timed(connector, streams, 1, |run| {
            run.start();
            run.skip_to(30);
            run.publish(0, event("Order", 5, "shows disorder", 0));
            run.publish(0, event("Order", 1, "shows disorder", 0));
            run.stop();
            for (topic, event_type, second, key) in
                [(0, "Order", 24, "a"), (0, "Order", 20, "b"), (1, "Payment", 21, "b"), (1, "Payment", 25, "a")]
            {
                run.publish(topic, event(event_type, second, key, 0));
            }
            run.start();
            run.skip_to(90);
            assert_eq!(run.results("k"), json!(["b", "a"]));
        });
    }
}

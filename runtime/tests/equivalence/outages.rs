//! What outages do to windows, absences and silence, on the virtual clock.

use crate::case::Connector;
use crate::examples::{event, reading, summary};
use crate::scenario::Scenario;
use serde_json::json;

const BROKERS: [Connector; 3] = [Connector::Mqtt, Connector::Kafka, Connector::JetStream];
const SILENT: &str =
    r#"stream S = Reading .from(broker, topic: "t0") .partition_by(k) .alarm(silent: $D) .emit(k, alarm)"#;
const UNPAID: &str = r#"stream Orders = Order .from(broker, topic: "t0"$GAP)
stream Payments = Payment .from(broker, topic: "t0"$GAP)
stream S = Orders as o -> not Payments where k == o.k .within($D) .emit(k: o.k)"#;
const DAY: i64 = 86_400;

fn with(streams: &str, duration: &str) -> String {
    streams.replace("$D", duration).replace("$GAP", "")
}

fn with_single_watermark(alarm: &str) -> String {
    alarm.replace(".partition_by", ".watermark(out_of_order: 0s) .partition_by")
}

/// Lets time pass in steps that are short enough for each to count as listening.
fn wait_until(run: &mut Scenario, from: i64, to: i64) {
    for second in from..=to {
        run.skip_to(second);
    }
}

#[test]
fn first_sender_to_return_makes_no_other_late_or_silent() {
    let window = "\nstream W = Reading .window(10s) .aggregate(n: count()) .emit(n)";
    // The clock of a key stands still in an outage.
    let alarms = [(SILENT.into(), "9 dead raised"), (with_single_watermark(SILENT), "69 dead raised")];
    for (connector, (alarm, raise)) in BROKERS.into_iter().flat_map(|broker| alarms.clone().map(|of| (broker, of))) {
        let streams = with(&alarm, "8s") + window;
        Scenario::check_timed(connector, &streams, 1, |run| {
            run.start();
            run.skip_to(1);
            for key in ["a", "b", "mute", "dead"] {
                run.publish(0, reading(1, key, 0));
            }
            run.disconnect();
            run.skip_to(31);
            run.reconnect();
            for second in (6..=61).step_by(5) {
                run.skip_to(second.max(31));
                run.publish(0, reading(second, "a", 0));
                if second == 51 {
                    for second in (6..51).step_by(5) {
                        run.publish(0, reading(second, "b", 0));
                    }
                }
                // One has buffered its readings, and the other has lost them.
                for key in if second >= 51 { &["b", "mute"][..] } else { &[] } {
                    run.publish(0, reading(second, key, 0));
                }
            }
            // The stragglers have shown a tolerance of a minute.
            for second in (66..=136).step_by(5) {
                run.skip_to(second);
                for key in ["a", "b", "mute"] {
                    run.publish(0, reading(second, key, 0));
                }
            }
            let (raises, counts): (Vec<_>, Vec<_>) =
                summary(&run.lines()).into_iter().partition(|of| of.contains("raised"));
            assert_eq!(raises, [raise]);
            assert_eq!(counts, ["10 6", "20 4", "30 4", "40 4", "50 4", "60 6", "70 6"]);
        });
    }
}

#[test]
fn unreachable_broker_drops_no_absence() {
    for connector in BROKERS {
        Scenario::check_timed(connector, &with(UNPAID, "20s"), 2, |run| {
            run.start();
            run.skip_to(1);
            run.publish(0, event("Order", 1, "paid", 0));
            run.publish(0, event("Order", 1, "unpaid", 0));
            run.disconnect();
            run.skip_to(31);
            run.reconnect();
            run.publish(0, event("Payment", 31, "other", 0));
            run.skip_to(45);
            run.publish(0, event("Payment", 10, "paid", 0));
            wait_until(run, 46, 150);
            assert_eq!(summary(&run.lines()), ["21 unpaid"]);
        });
    }
}

#[test]
fn buffered_message_without_timestamp_cancels_absence() {
    Scenario::check(&with(UNPAID, "20s"), 1, |run| {
        run.publish(0, json!({"type": "Order", "k": "paid"}));
        run.publish(0, json!({"type": "Order", "k": "unpaid"}));
        run.disconnect();
        run.skip_to(30);
        run.reconnect();
        wait_until(run, 31, 45);
        run.publish(0, json!({"type": "Payment", "k": "paid"}));
        wait_until(run, 46, 62);
        assert_eq!(run.results("k"), json!(["unpaid"]));
    });
}

#[test]
fn downtime_without_a_queue_drops_the_absences_that_it_covers_a_tenth_of() {
    for (gap, downtime, expected) in [
        ("", 9, &["101 early", "301 late"][..]),
        ("", 11, &["301 late"]),
        (r#", on_disconnect: "wait""#, 50, &["101 early", "301 late"]),
        (r#", on_disconnect: "gap""#, 1, &["301 late"]),
    ] {
        Scenario::check_timed(Connector::Mqtt, &with(&UNPAID.replace("$GAP", gap), "100s"), 1, |run| {
            run.start();
            run.skip_to(1);
            run.publish_best_effort(0, event("Order", 1, "early", 0));
            wait_until(run, 2, 40);
            run.stop();
            run.skip_to(40 + downtime);
            run.start();
            run.skip_to(201);
            run.publish_best_effort(0, event("Order", 201, "late", 0));
            run.skip_to(400);
            assert_eq!(summary(&run.lines()), expected);
        });
    }
}

#[test]
fn crash_after_a_quiet_day_keeps_its_deadlines() {
    Scenario::check_timed(Connector::Mqtt, &with(UNPAID, "1d"), 1, |run| {
        run.start();
        run.skip_to(1);
        run.publish_best_effort(0, event("Order", 1, "a", 0));
        for minute in (1..20 * 60).step_by(5) {
            run.skip_to(minute * 60);
        }
        run.crash();
        run.skip_to(20 * 3_600);
        run.start();
        run.skip_to(DAY + 60);
        assert_eq!(summary(&run.lines()), ["86401 a"]);
    });
}

#[test]
fn dead_device_is_raised_despite_weekly_restarts() {
    // The first restart begins the count again, and four more pause it. The clock of a key stands still in all five.
    let alarms = [(SILENT.into(), 37 * DAY), (with_single_watermark(SILENT), 37 * DAY + 5 * 60)];
    let gaps = ["", r#", on_disconnect: "gap""#];
    for (gap, (alarm, deadline)) in gaps.into_iter().flat_map(|gap| alarms.clone().map(|of| (gap, of))) {
        let streams = with(&alarm, "30d").replace("\"t0\"", &format!("\"t0\"{gap}"));
        Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
            run.start();
            run.publish_best_effort(0, reading(0, "dead", 0));
            for week in 1..=6 {
                run.skip_to(week * 7 * DAY);
                run.publish_best_effort(0, reading(week * 7 * DAY, "alive", 0));
                run.stop();
                run.skip_to(week * 7 * DAY + 60);
                run.start();
            }
            assert_eq!(summary(&run.lines()), [format!("{deadline} dead raised")]);
        });
    }
}

#[test]
fn restart_with_a_queue_restarts_no_silence() {
    for connector in BROKERS {
        Scenario::check_timed(connector, &with(SILENT, "60s"), 1, |run| {
            run.start();
            run.skip_to(1);
            run.publish(0, reading(1, "dead", 0));
            run.stop();
            run.skip_to(50);
            run.start();
            wait_until(run, 51, 80);
            assert_eq!(summary(&run.lines()), ["61 dead raised"]);
        });
    }
}

#[test]
fn repeated_local_time_follows_the_clock_of_its_broker() {
    let streams = r#"event R: at: timestamp
stream S = R .from(broker, topic: "t0", time_zone: "Europe/Berlin") .window(1h) .aggregate(n: count()) .emit(n)"#;
    for connector in BROKERS {
        Scenario::check_timed(connector, streams, 1, |run| {
            run.start();
            for (index, time) in
                ["02:00", "02:20", "02:40", "02:00", "02:20", "02:40", "03:00", "04:00"].iter().enumerate()
            {
                if index == 4 && connector == Connector::Mqtt {
                    run.stop();
                    run.start();
                }
                run.publish(0, json!({"at": format!("2025-10-26T{time}:00")}));
            }
            assert_eq!(run.results("n"), json!([3, 3, 1]));
        });
    }
}

#[test]
fn restart_continues_an_outage() {
    for (shutdown, stop, start) in
        [(Scenario::stop as fn(&mut Scenario), 10, 32), (Scenario::crash, 10, 32), (Scenario::stop, 33, 34)]
    {
        Scenario::check_timed(Connector::Mqtt, &with(SILENT, "8s"), 1, |run| {
            run.start();
            run.skip_to(1);
            run.publish(0, reading(1, "healthy", 0));
            run.publish(0, reading(1, "dead", 0));
            run.disconnect();
            for second in 2..=110 {
                run.skip_to(second);
                match second {
                    31 => run.reconnect(),
                    _ if second == stop => shutdown(run),
                    _ if second == start => run.start(),
                    55.. => run.publish(0, reading(second, "healthy", 0)),
                    _ => {}
                }
            }
            assert_eq!(run.results("k"), json!(["dead"]));
        });
    }
}

#[test]
fn empty_windows_begin_with_the_first_event_although_an_outage_holds_the_watermark() {
    let streams = r#"stream S = Reading .from(broker, topic: "t0"$START) .where(v > 5) .window(3s, empty: 7s)
        .aggregate(n: count()) .emit(n)"#;
    for (connector, start) in [(Connector::Kafka, r#", start: "earliest""#), (Connector::Mqtt, "")] {
        Scenario::check_timed(connector, &streams.replace("$START", start), 1, |run| {
            run.start();
            run.skip_to(9);
            run.disconnect();
            for second in [10, 14, 18] {
                run.skip_to(second);
                run.publish(0, reading(second, "a", 0));
            }
            run.reconnect();
            wait_until(run, 19, 60);
            assert_eq!(summary(&run.lines()), ["15 0"]);
        });
    }
}

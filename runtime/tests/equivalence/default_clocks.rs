//! Examples of the per-key clocks that keyed alarms have by default.

use crate::case::Connector;
use crate::check::check;
use crate::examples::{READING, event, reading, shelving, stored_case, summary};
use crate::scenario::Scenario;
use serde_json::json;

const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

fn of_readings(streams: &str) -> String {
    format!("{READING}\nstream In = Reading .from(broker, topic: \"t0\")\n{streams}")
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

/// Each device gets warm at 20 s, and `dead` stops at 30 s.
#[test]
fn each_key_of_an_alarm_has_its_own_time() {
    let keys = [
        ".partition_by(k)",
        ".select(k, v, site: 1) .partition_by(site, k)",
        ".select(k: trim(k), v) .partition_by(k)",
    ];
    for (key, workers) in keys.into_iter().zip([1, 2, 2]) {
        let alarm = ".alarm(when: v > 5 and k != \"dead\", delay: 12s, silent: 20s) .emit(k, alarm_cause)";
        Scenario::check_timed(Connector::Mqtt, &of_readings(&format!("stream S = In {key} {alarm}")), workers, |run| {
            run.start();
            for time in (5..=60).step_by(5) {
                run.skip_to(time);
                for (key, offset) in [("right", 0), ("fast", 10 * YEAR), ("slow", -HOUR), ("dead", -2 * HOUR)] {
                    if key != "dead" || time <= 30 {
                        run.publish(0, reading(time + offset, key, if time < 20 { 0 } else { 9 }));
                    }
                }
            }
            let expected =
                ["-3568 slow condition", "-7150 dead silent", "315360032 fast condition", "32 right condition"];
            assert_eq!(sorted(summary(&run.lines())), expected);
        });
    }
}

/// All other clocks lag, so the window would lose their records if the one from the future advanced its watermark at all.
#[test]
fn record_from_the_future_reaches_only_the_alarm() {
    let streams = of_readings(
        "stream S = In .partition_by(k) .alarm(when: v > 5) .emit(k)
stream Counts = In .window(1m) .aggregate(n: count()) .emit(n)",
    );
    for connector in [Connector::Mqtt, Connector::Kafka] {
        Scenario::check_timed(connector, &streams, 1, |run| {
            run.skip_to(HOUR);
            run.start();
            run.publish(0, reading(10, "a", 0));
            run.publish(0, reading(YEAR, "fast", 9));
            run.publish(0, reading(20, "a", 0));
            run.publish(0, reading(70, "a", 0));
            let expected = ["31536000 fast", "60 2", r#"dead letter of Counts: future, "id":-1"#];
            assert_eq!(sorted(summary(&run.lines())), expected);
        });
    }
}

#[test]
fn window_of_alarms_waits_for_a_lagging_key() {
    let streams = of_readings(
        "stream S = In .partition_by(k) .alarm(when: v > 5)\nstream Counts = S .window(1m) .aggregate(n: count()) .emit(n)",
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 2, |run| {
        run.skip_to(300);
        run.start();
        for time in (300..=900).step_by(5) {
            run.skip_to(time);
            for (key, stamp) in [("right", time), ("slow", time - 240)] {
                run.publish(0, reading(stamp, key, if stamp < 400 { 0 } else { 9 }));
            }
        }
        assert_eq!(summary(&run.lines()), ["420 2"]);
    });
}

/// At the edit, `raised` is active, `warm` is within its delay, and `dead` within its silence.
#[test]
fn alarm_keeps_its_state_when_it_gets_or_loses_its_clocks() {
    let program = |watermark: &str| {
        let alarm = ".alarm(when: v > 5, delay: 30s, silent: 50s) .emit(k, alarm)";
        of_readings(&format!("stream S = In {watermark} .partition_by(k) {alarm}"))
    };
    let programs = [program(""), program(".watermark(out_of_order: 0s)")];
    for (before, after, workers) in [(0, 1, 1), (1, 0, 1), (0, 1, 2), (1, 0, 2)] {
        Scenario::check_timed(Connector::Kafka, &programs[before], workers, |run| {
            run.start();
            for time in (5..=120).step_by(5) {
                run.skip_to(time);
                run.publish(0, reading(time, "raised", if time < 100 { 9 } else { 0 }));
                run.publish(0, reading(time, "warm", if time < 40 { 0 } else { 9 }));
                if time <= 35 {
                    run.publish(0, reading(time, "dead", 0));
                }
                if time == 60 {
                    run.edit(&programs[after]);
                }
            }
            let expected = ["35 raised raised", "70 warm raised", "85 dead raised", "100 raised cleared"];
            assert_eq!(summary(&run.lines()), expected);
        });
    }
}

#[test]
fn clock_of_a_key_ends_with_its_state() {
    let streams = of_readings("stream S = In .partition_by(k) .alarm(when: v > 5) .ttl(1m) .emit(k)");
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        run.publish(0, reading(YEAR, "a", 0));
        for time in (5..=80).step_by(5) {
            run.skip_to(time);
        }
        // A clock that remembered the first record would doubt this one.
        run.publish(0, reading(-HOUR, "a", 9));
        assert_eq!(summary(&run.lines()), ["-3600 a"]);
    });
}

const COMMANDED: &str = r#"event Button { k: str, command: str, duration: str }
stream Buttons = Button .from(broker, topic: "t1")
stream S = In .partition_by(k) .alarm(when: v > 5, commands: Buttons) .emit(alarm)"#;

#[test]
fn command_with_the_present_time_applies_to_a_lagging_key_at_once() {
    Scenario::check_timed(Connector::Mqtt, &of_readings(COMMANDED), 1, |run| {
        run.skip_to(YEAR);
        run.start();
        run.skip_to(YEAR + 3);
        run.publish(0, reading(0, "a", 9));
        run.skip_to(YEAR + 5);
        run.publish(1, shelving(YEAR + 5, "a", "1h"));
        assert_eq!(run.results("alarm"), json!(["raised", "shelved"]));
    });
}

/// The sequence holds each payment until its key's readings have got as far.
#[test]
fn silence_waits_for_the_results_that_a_sequence_holds() {
    let streams = format!(
        r#"{READING}
event Payment {{ k: str, v: int }}
stream Readings = Reading .from(broker, topic: "t0") .watermark(per: k, idle: 30m)
stream Payments = Payment .from(broker, topic: "t1") .watermark(per: k, idle: 30m)
stream Paid = Readings as r -> Payments .within(2m) .partition_by(k) .emit(k: r.k)
stream S = Paid .partition_by(k) .alarm(silent: 8m) .emit(k, alarm)"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        for time in [360, 830] {
            run.skip_to(time);
            run.publish(0, reading(time, "a", 0));
            run.publish(1, event("Payment", time + 1, "a", 0));
        }
        for time in (840..=960).step_by(5) {
            run.skip_to(time);
        }
        run.publish(0, reading(960, "a", 0));
        assert_eq!(summary(&run.lines()), ["361 a", "831 a"]);
    });
}

/// Each reports every 2 s. Their clocks go wrong before, during or long before a downtime of three times `silent:`.
#[test]
fn restart_raises_no_healthy_key_whose_clock_is_doubted() {
    let streams = of_readings("stream S = In .partition_by(k) .alarm(silent: 8s) .emit(k, alarm)");
    let stepping = |at: i64, by: i64| move |time: i64| if time < at { time } else { time + by };
    let clocks: [&dyn Fn(i64) -> i64; 7] = [
        &stepping(97, HOUR),
        &stepping(97, -HOUR),
        &stepping(110, HOUR),
        &stepping(110, -HOUR),
        &stepping(110, -30),
        &|time| time.min(10),
        &|time| time.min(60),
    ];
    for connector in [Connector::Mqtt, Connector::Kafka] {
        Scenario::check_timed(connector, &streams, 1, |run| {
            run.start();
            for time in (2..=160).step_by(2) {
                run.skip_to(time);
                match time {
                    100 => run.stop(),
                    124 => run.start(),
                    _ => {}
                }
                for (key, clock) in clocks.iter().enumerate() {
                    run.publish(0, reading(clock(time), &key.to_string(), 0));
                }
            }
            assert_eq!(summary(&run.lines()), [""; 0]);
        });
    }
}

/// The clock stands still from 10 s on, and is not doubted yet when one reading is high.
#[test]
fn frozen_clock_does_not_shorten_a_delay() {
    let streams = of_readings("stream S = In .partition_by(k) .alarm(when: v > 5, delay: 5s) .emit(k, alarm)");
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        for time in (2..=120).step_by(2) {
            run.skip_to(time);
            run.publish(0, reading(time.min(10), "blip", if time == 40 { 9 } else { 0 }));
            run.publish(0, reading(time.min(10), "warm", if time >= 40 { 9 } else { 0 }));
        }
        assert_eq!(run.results("k"), json!(["warm"]));
    });
}

/// One of three workers reads its backlog before the others have connected.
#[test]
fn pause_in_a_backlog_is_raised_while_a_worker_connects() {
    assert_eq!(check(&stored_case("pause-in-partitioned-backlog")), Ok(()));
}

//! Examples of per-key clocks, commands and output ids.

use crate::case::Connector;
use crate::check::check_with;
use crate::clock_faults::check_replayed_and_live;
use crate::examples::{READING, event, file_connector, reading, replay, shelving, summary, write_file};
use crate::scenario::Scenario;
use serde_json::{Value, json};

const MINUTE: i64 = 60;
const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

const SILENT_PUMP: &str = r#"stream S = Reading .watermark(per: k) .partition_by(k) .alarm(silent: 30s)
    .where(k == "pump") .emit(k, alarm)"#;

#[test]
fn fleet_of_slow_meter_does_not_silence_lagging_pump() {
    let mut events = Vec::new();
    for time in (0..=10 * MINUTE).step_by(5) {
        if time % MINUTE == 0 {
            events.push(reading(time + 5 * MINUTE, "meter", 0));
        }
        events.push(reading(time, "pump", 0));
    }
    assert_eq!(replay(SILENT_PUMP, &events), [""; 0]);
}

#[test]
fn fleet_pause_does_not_silence_busy_pump() {
    let mut events = vec![reading(0, "meter", 0), reading(2 * HOUR, "meter", 0)];
    for time in (7_440..7_500).step_by(5) {
        events.push(reading(time, "pump", 0));
        if time == 7_455 {
            events.push(reading(7_457, "meter", 0));
        }
    }
    assert_eq!(replay(SILENT_PUMP, &events), [""; 0]);
}

#[test]
fn fleet_that_reports_every_two_hours_notices_dead_meter() {
    let mut events = vec![reading(0, "dead", 0)];
    for time in (0..=12).map(|report| report * 2 * HOUR) {
        events.extend([reading(time, "a", 0), reading(time, "b", 0)]);
    }
    let streams = "stream S = Reading .watermark(per: k) .partition_by(k) .alarm(silent: 5h) .emit(k, alarm)";
    assert_eq!(replay(streams, &events), ["18000 dead raised"]);
}

#[test]
fn fleet_sequence_waits_for_its_producer() {
    let streams = "event Door { k: str }
stream Hot = Reading .watermark(per: k, idle: 5m) .partition_by(k) .alarm(when: v > 5, delay: 1m)
stream Opened = Hot -> Door .within(5m) .partition_by(k) .emit(k)";
    let events = [reading(0, "a", 9), event("Door", 70, "a", 0), reading(120, "a", 9)];
    assert_eq!(replay(streams, &events), ["70 a"]);
}

#[test]
fn fleet_sequence_waits_for_command_before_first_record() {
    let streams = "event Door { k: str }
event Button { k: str, command: str, duration: str }
stream Hot = Reading .watermark(per: k, idle: 30s) .partition_by(k) .alarm(when: v > 5, commands: Button)
stream Opened = Hot -> Door .within(5s) .partition_by(k) .emit(k)";
    let events = [shelving(14, "a", "1m"), event("Door", 15, "a", 0), reading(20, "a", 0)];
    assert_eq!(replay(streams, &events), ["15 a"]);
}

#[test]
fn fleet_raises_excursion_in_backlog_of_file() {
    let streams = r#"stream S = Reading .watermark(per: k) .partition_by(k)
    .alarm(when: v > 5, delay: 5m, silent: 10m, repeat: 15m)
    .where(k == "truck" and alarm == "raised") .emit(alarm_cause, alarm_since)"#;
    let times = || (0..=HOUR).step_by(5 * MINUTE as usize);
    let warm = 15 * MINUTE..=40 * MINUTE;
    let mut events = vec![reading(0, "truck", 0)];
    events.extend(times().map(|time| reading(time, "shop", 0)));
    events.extend(times().skip(1).map(|time| reading(time, "truck", if warm.contains(&time) { 9 } else { 0 })));
    let results = replay(streams, &events);
    let raises = Vec::from_iter(results.iter().map(|result| result.split_once(' ').unwrap().1));
    assert_eq!(raises, ["condition 1200000"]);
}

#[test]
fn fleet_deadline_within_tolerance_fires_at_end_of_input() {
    let streams =
        "stream S = Reading .watermark(per: k, out_of_order: 5m) .partition_by(k) .alarm(silent: 8m) .emit(k, alarm)";
    let mut events = vec![reading(0, "dead", 0)];
    for time in (0..=10).map(|minute| minute * MINUTE) {
        events.extend([reading(time, "a", 0), reading(time, "b", 0)]);
    }
    assert_eq!(replay(streams, &events), ["480 dead raised"]);
}

/// Two machines report every minute. The second has this error in its clock, and is too high from minute 60 to 100.
fn excursion_after(clock_error: fn(i64) -> i64) -> Vec<String> {
    let mut events = Vec::new();
    for minute in 0..180 {
        let value = if (60..100).contains(&minute) { 9 } else { 3 };
        events.extend([reading(minute * MINUTE, "a", 3), reading(minute * MINUTE + clock_error(minute), "b", value)]);
    }
    replay(
        "stream S = Reading .watermark(per: k) .partition_by(k) .alarm(when: v > 8, delay: 10m) .emit(k, alarm)",
        &events,
    )
}

#[test]
fn fleet_alarm_survives_reading_from_the_future() {
    let results = excursion_after(|minute| if minute == 20 { 10 * YEAR } else { 0 });
    assert_eq!(results, ["4200 b raised", "6000 b cleared"]);
}

#[test]
fn fleet_alarm_survives_corrected_clock() {
    let streams = format!(
        r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .alarm(when: v > 8, delay: 10m) .emit(k, alarm)"#
    );
    // Each error lasts from the start, or from the beginning of the excursion, until a minute within it.
    for (from, error) in [(0, HOUR), (0, -HOUR), (0, -50 * YEAR), (12, 10 * YEAR), (12, -HOUR)] {
        Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
            run.start();
            for minute in 1..40 {
                run.skip_to(minute * MINUTE);
                let time = minute * MINUTE + if (from..15).contains(&minute) { error } else { 0 };
                run.publish(0, reading(time, "b", if (10..30).contains(&minute) { 9 } else { 3 }));
            }
            assert_eq!(summary(&run.lines()), ["1200 b raised", "1800 b cleared"], "{from} {error}");
        });
    }
}

#[test]
fn fleet_alarm_survives_frozen_clock() {
    let streams = format!(
        r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .alarm(when: v > 8, delay: 10m, silent: 3m) .emit(k, alarm)"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        for minute in 1..40 {
            run.skip_to(minute * MINUTE);
            run.publish(0, reading(minute.min(5) * MINUTE, "b", if (10..30).contains(&minute) { 9 } else { 3 }));
        }
        assert_eq!(summary(&run.lines()), ["1200 b raised", "1800 b cleared"]);
    });
}

#[test]
fn fleet_buffer_of_device_corrects_its_window_once() {
    let streams = format!(
        r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .window(1m) .aggregate(n: count()) .emit(k, n)
    .to(broker, topic: "results")"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 2, |run| {
        run.start();
        run.skip_to(10);
        run.publish(0, reading(10, "a", 0));
        run.publish(0, reading(10, "b", 0));
        run.skip_to(100);
        run.stop();
        run.start();
        for time in [20, 30, 100] {
            run.publish(0, reading(time, "a", 0));
        }
        run.publish(0, reading(100, "b", 0));
        let mut results = summary(&run.lines());
        results[..2].sort();
        assert_eq!(results, ["60 a 1", "60 b 1", "60 a 3 1"]);
        run.assert_ids_identify_results();
    });
}

#[test]
fn fleet_clock_is_set_by_records_that_share_their_timestamps() {
    let streams = format!(
        r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark(per: k, idle: 5s) .partition_by(k) .window(10s) .aggregate(n: count())
    .emit(k, n) .to(broker, topic: "results")"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        for time in (0..=42).step_by(3) {
            run.skip_to(1000 + time);
            let stamp = if time == 0 { 1000 } else { time };
            run.publish(0, reading(stamp, "a", 0));
            run.publish(0, reading(stamp, "a", 1));
        }
        let results = summary(&run.lines());
        assert!(results.contains(&"40 a 8".into()), "{results:?}");
    });
}

#[test]
fn fleet_outvotes_first_key_that_is_far_ahead() {
    let streams =
        r#"stream S = Reading .watermark(per: k) .partition_by(k) .alarm(silent: 1m) .where(k != "x") .emit(k)"#;
    let mut events = vec![reading(1_000_000, "x", 0), reading(1_000_001, "x", 0), reading(0, "dead", 0)];
    for time in (0..200).step_by(5) {
        events.extend([reading(time, "b", 0), reading(time, "c", 0)]);
    }
    assert_eq!(replay(streams, &events), ["60 dead"]);
}

#[test]
fn fleet_sliding_window_survives_long_steps() {
    let streams = r#"stream S = Reading .watermark(per: k) .partition_by(k) .window(5s, sliding: 2s) .aggregate(n: count())
    .where(k == "a") .emit(n)"#;
    let mut events = vec![reading(18, "a", 0)];
    for time in (0..9).map(|power| 18 + (1 << power)) {
        events.extend([reading(time, "b", 0), reading(time, "c", 0)]);
    }
    assert_eq!(replay(streams, &events), ["19 1", "21 1", "23 1"]);
}

#[test]
fn commands_from_second_file_are_merged_with_readings() {
    let means = "stream Means = Reading .from(readings) .partition_by(k) .window(20s) .aggregate(v: avg(v))";
    let buttons = "stream Buttons = Button .from(buttons)";
    let value = |time| if (100..200).contains(&time) { 9 } else { 0 };
    let readings: Vec<Value> = (0..300).step_by(20).map(|time| reading(time, "a", value(time))).collect();
    for (sources, workers) in [([means, buttons], 1), ([buttons, means], 1), ([means, buttons], 2)] {
        let streams = format!(
            "{READING}\n{}\n{}\n{}
event Button {{ k: str, command: str, duration: str }}
stream Hot = Means .partition_by(k) .alarm(when: v > 5, commands: Buttons) .emit(k, alarm)",
            file_connector("readings"),
            file_connector("buttons"),
            sources.join("\n")
        );
        Scenario::check_timed(Connector::Mqtt, &streams, workers, |run| {
            write_file("readings", &readings);
            write_file("buttons", &[shelving(85, "a", "3m"), shelving(285, "a", "1m")]);
            run.skip_to(HOUR);
            run.start();
            assert_eq!(summary(&run.lines()), ["85 a shelved", "285 a shelved"]);
        });
    }
}

#[test]
fn shelving_ends_by_the_wall_clock_after_a_restart() {
    for (watermark, workers) in [("", 1), ("per: k, ", 1), ("per: k, ", 2)] {
        let streams = format!(
            r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark({watermark}idle: 1d) .partition_by(k) .alarm(when: v > 5) .emit(alarm)"#
        );
        Scenario::check_timed(Connector::Mqtt, &streams, workers, |run| {
            run.skip_to(HOUR);
            run.start();
            run.publish(0, reading(0, "a", 9));
            run.shelve("a", 10 * MINUTE);
            run.stop();
            run.skip_to(HOUR + 9 * MINUTE);
            run.start();
            assert_eq!(run.results("alarm"), json!(["raised", "shelved"]));
            run.skip_to(HOUR + 10 * MINUTE + 1);
            assert_eq!(run.results("alarm"), json!(["raised", "shelved", "raised"]));
        });
    }
}

#[test]
fn fleet_applies_command_for_key_that_was_silent_before_restart() {
    let streams = format!(
        r#"{READING}
event Button {{ k: str, command: str, duration: str }}
stream Buttons = Button .from(broker, topic: "t1")
stream S = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .alarm(when: v > 5, commands: Buttons) .emit(alarm)"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        run.skip_to(10);
        run.publish(0, reading(10, "a", 9));
        run.skip_to(HOUR);
        run.stop();
        run.skip_to(2 * HOUR);
        run.start();
        run.skip_to(3 * HOUR);
        run.publish(1, shelving(3 * HOUR, "a", "1d"));
        run.skip_to(3 * HOUR + MINUTE);
        assert_eq!(run.results("alarm"), json!(["raised", "shelved"]));
    });
}

/// The clock of key b lags, and its offset is not known yet. Key a falls silent, and b sends again at the end of a downtime.
fn check_downtime_of_lagging_key(lag: i64, first_start: impl Fn(&mut Scenario, &dyn Fn(&mut Scenario))) {
    let streams = format!(
        r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .alarm(silent: 40m) .emit(k, alarm)"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        first_start(run, &|run| {
            run.publish(0, reading(10, "a", 0));
            run.publish(0, reading(10 - lag, "b", 0));
        });
        run.skip_to(5 * MINUTE);
        run.stop();
        run.skip_to(35 * MINUTE);
        run.publish(0, reading(35 * MINUTE - lag, "b", 0));
        run.skip_to(36 * MINUTE);
        run.start();
        for minute in 37..75 {
            run.skip_to(minute * MINUTE);
        }
        assert_eq!(run.results("k"), json!(["a"]), "lag {lag}");
        run.skip_to(77 * MINUTE);
        assert_eq!(run.results("k"), json!(["a", "b"]), "lag {lag}");
    });
}

#[test]
fn fleet_counts_silence_of_lagging_key_from_its_queued_record() {
    for lag in [10 * MINUTE, 2 * HOUR] {
        check_downtime_of_lagging_key(lag, |run, publish| {
            run.start();
            run.skip_to(10);
            publish(run);
        });
    }
}

#[test]
fn fleet_without_live_records_counts_no_silence_twice() {
    for lag in [10 * MINUTE, 2 * HOUR] {
        check_downtime_of_lagging_key(lag, |run, publish| {
            run.start();
            run.stop();
            run.skip_to(10);
            publish(run);
            run.start();
        });
    }
}

fn with_two_sources(definition: &str) -> String {
    format!(
        r#"{READING}
event Payment {{ k: str, v: int }}
stream Readings = Reading .from(broker, topic: "t0") .watermark(per: k)
stream Payments = Payment .from(broker, topic: "t1") .watermark(per: k)
stream S = {definition}"#
    )
}

/// The second topic has its first record after two hours, and never has key a.
#[test]
fn fleet_absence_is_not_delayed_by_source_that_starts_late() {
    let streams =
        with_two_sources("Readings where v > 5 as r -> not Payments .within(1m) .partition_by(k) .emit(k: r.k)");
    for lag in [0, 3 * HOUR] {
        Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
            run.start();
            run.skip_to(10);
            run.publish(0, reading(10, "b", 0));
            run.publish(0, reading(10 - lag, "a", 0));
            for time in (2 * HOUR..2 * HOUR + 2 * MINUTE).step_by(5) {
                run.skip_to(time);
                run.publish(1, event("Payment", time, "b", 0));
                run.publish(0, reading(time, "b", 0));
                run.publish(0, reading(time - lag, "a", if time == 2 * HOUR { 9 } else { 0 }));
                if time < 2 * HOUR + MINUTE {
                    assert_eq!(run.results("k"), json!([]), "lag {lag}");
                }
            }
            assert_eq!(run.results("k"), json!(["a"]), "lag {lag}");
        });
    }
}

/// The first payment is from a clock that lags. Then both sources are idle, or payments with correct clocks follow.
#[test]
fn fleet_absence_does_not_wait_for_lagging_key_of_other_source() {
    let streams = with_two_sources("Readings as r -> not Payments .within(20s) .partition_by(k) .emit(k: r.k)");
    for last_payment in [19, 50] {
        Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
            run.start();
            run.skip_to(2);
            run.publish(0, reading(2, "a", 0));
            run.skip_to(19);
            run.publish(1, event("Payment", 19 - 50 * MINUTE, "b", 0));
            for time in 20..=55 {
                assert!(time > 22 || run.results("k") == json!([]));
                run.skip_to(time);
                if time <= last_payment {
                    run.publish(1, event("Payment", time, ["c", "d"][time as usize % 2], 0));
                }
            }
            assert_eq!(run.results("k"), json!(["a"]), "{last_payment}");
        });
    }
}

/// The payment source stays idle. The other is active or idle before the restart, and has one record after it.
#[test]
fn fleet_is_not_held_back_by_source_that_was_silent_across_restart() {
    let streams = with_two_sources(
        "left_join(Readings as r, Payments as p) .on(r.k == p.k) .window(1m) .where(r.v > 5) .emit(k: r.k)",
    );
    for interval in [5, HOUR] {
        Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
            run.start();
            for time in 1..10 {
                run.skip_to(time);
                run.publish(1, event("Payment", time, "a", 0));
            }
            for time in (10..10 * MINUTE).step_by(interval as usize) {
                run.skip_to(time);
                run.publish(0, reading(time, "a", 0));
            }
            run.skip_to(10 * MINUTE);
            run.stop();
            run.skip_to(HOUR);
            run.start();
            run.skip_to(HOUR + MINUTE);
            run.publish(0, reading(HOUR + MINUTE, "a", 9));
            run.skip_to(HOUR + 2 * MINUTE - 5);
            assert_eq!(run.results("k"), json!([]));
            run.skip_to(HOUR + 2 * MINUTE + 15);
            assert_eq!(run.results("k"), json!(["a"]));
        });
    }
}

#[test]
fn fleet_reader_keeps_new_id_of_window_that_fires_again() {
    assert_eq!(check_with(&crate::examples::stored_case("window-fires-again"), check_replayed_and_live), Ok(()));
}

/// A key whose clock is five minutes ahead sends a live record a second after its backlog was read.
#[test]
fn fleet_record_after_backlog_is_no_leap() {
    assert_eq!(check_with(&crate::examples::stored_case("record-after-backlog"), check_replayed_and_live), Ok(()));
}

#[test]
fn fleet_changes_of_table_have_different_ids() {
    let streams = format!(
        r#"{READING}
stream Totals = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .window(1m) .aggregate(total: sum(v))
table Latest = Totals .key(k)
stream Updates = Latest.changes() .emit(k: key, total: after.total) .to(broker, topic: "results")"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        for time in [58, 61] {
            run.skip_to(time);
            for (key, value) in [("a", 1), ("b", 2), ("c", 3)] {
                run.publish(0, reading(time, key, value));
            }
        }
        assert_eq!(summary(&run.lines()), ["60 a 1", "60 b 2", "60 c 3"]);
        run.assert_ids_identify_results();
    });
}

const TOTAL_OF_EVENTS: &str = "stream Total = In .window(1m) .aggregate(n: count()) .emit(n)";

#[test]
fn fleet_total_of_events_waits_for_the_end_of_a_file() {
    let streams = format!("stream In = Reading .watermark(per: k)\n{TOTAL_OF_EVENTS}");
    let events = [reading(10, "a", 0), reading(370, "a", 0), reading(10, "b", 0), reading(430, "a", 0)];
    assert_eq!(replay(&streams, &events), ["60 2", "420 1", "480 1"]);
}

/// The clock of `slow` lags by 6 min, and that of `fast` is a day ahead. A restart falls between two reports of `slow`.
#[test]
fn fleet_total_of_events_waits_for_a_lagging_key() {
    let streams =
        format!("{READING}\nstream In = Reading .from(broker, topic: \"t0\") .watermark(per: k)\n{TOTAL_OF_EVENTS}");
    for workers in [1, 2] {
        Scenario::check_timed(Connector::Kafka, &streams, workers, |run| {
            run.start();
            for time in (6 * MINUTE..=16 * MINUTE).step_by(5) {
                run.skip_to(time);
                if time % MINUTE == 0 {
                    run.publish(0, reading(time - 6 * MINUTE, "slow", 0));
                }
                run.publish(0, reading(time, "right", 0));
                run.publish(0, reading(time + 24 * HOUR, "fast", 0));
                if time == 10 * MINUTE + 20 {
                    run.stop();
                    run.start();
                }
            }
            assert_eq!(run.results("n"), json!([1, 1, 1, 1, 1, 1, 13, 13, 13]));
        });
    }
}

#[test]
fn fleet_key_that_lags_by_less_than_a_minute_is_not_raised_by_the_end_of_a_file() {
    let streams = "stream S = Reading .watermark(per: k) .partition_by(k) .alarm(silent: 15s) .emit(k, alarm)";
    let round = |time: i64| [reading(time + 40, "right", 0), reading(time, "slow", 0)];
    let events = [reading(0, "dead", 0)].into_iter().chain((0..30).step_by(5).flat_map(round));
    assert_eq!(replay(streams, &Vec::from_iter(events)), ["15 dead raised"]);
}

#[test]
fn fleet_key_whose_clock_was_set_back_is_not_raised_by_the_end_of_a_file() {
    let streams = "stream S = Reading .watermark(per: k) .partition_by(k) .alarm(silent: 15s) .emit(k, alarm)";
    let set_back = |time: i64| if time < 30 { time + HOUR } else { time };
    let round = |time: i64| [reading(time, "a", 0), reading(time, "b", 0), reading(set_back(time), "set", 0)];
    assert_eq!(replay(streams, &Vec::from_iter((0..120).step_by(5).flat_map(round))), [""; 0]);
}

/// Its records become doubtful after a minute, and then count at its clock.
#[test]
fn fleet_key_with_a_frozen_clock_is_not_silent() {
    let streams = format!(
        r#"{READING}
stream S = Reading .from(broker, topic: "t0") .watermark(per: k) .partition_by(k) .alarm(silent: 15s) .emit(k, alarm)"#
    );
    Scenario::check_timed(Connector::Mqtt, &streams, 1, |run| {
        run.start();
        for time in (3..=120).step_by(3) {
            run.skip_to(time);
            run.publish(0, reading(time.min(9), "frozen", 0));
        }
        assert_eq!(run.results("alarm"), json!([]));
        for time in 121..=140 {
            run.skip_to(time);
        }
        assert_eq!(run.results("alarm"), json!(["raised"]));
    });
}

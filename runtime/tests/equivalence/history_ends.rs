//! Examples of where a history meets live input: its end, the overlap, and a gap.

use crate::case::Connector;
use crate::examples::{READING, event, file_connector, reading, shelving, summary, write_file};
use crate::scenario::Scenario;
use serde_json::{Value, json};

/// Runs streams that read `Readings` from topic 0, after this history.
fn check(connector: Connector, history: &[Value], streams: &str, steps: impl Fn(&mut Scenario)) {
    let readings = r#"stream Readings = Reading .from(broker, topic: "t0", history: past)"#;
    let streams = format!("{READING}\n{}\n{readings}\n{streams}", file_connector("past"));
    Scenario::check_timed(connector, &streams, 1, |run| {
        write_file("past", history);
        steps(run);
    });
}

#[test]
fn session_that_ends_with_history_clears_alarm_before_raise() {
    let history = [reading(0, "a", 9), reading(10, "a", 0), reading(15, "b", 0)];
    let streams = "stream Peaks = Readings .partition_by(k) .window(session: 5s) .aggregate(v: max(v))
stream Hot = Peaks .partition_by(k) .alarm(when: v > 5) .emit(k, alarm)";
    check(Connector::Kafka, &history, streams, |run| {
        run.skip_to(15);
        run.start();
        for time in [16, 30] {
            run.skip_to(time);
            run.publish(0, reading(time, "b", 0));
        }
        assert_eq!(summary(&run.lines()), [""; 0]);
    });
}

#[test]
fn alarm_shelved_at_end_of_history_clears_downstream() {
    let history = [reading(0, "a", 9), shelving(5, "a", "1m"), reading(10, "a", 9)];
    let streams = r#"event Button { k: str, command: str, duration: str }
stream Buttons = Button .from(broker, topic: "t1", history: past)
stream Hot = Readings .partition_by(k) .alarm(when: v > 5, commands: Buttons)
table Active = Hot .key(k) .delete_when(alarm == "cleared")
stream Status = Readings .lookup(Active as a, on: k == a.k, outer: true) .emit(state: a.alarm ?? "normal")"#;
    check(Connector::Kafka, &history, streams, |run| {
        run.skip_to(15);
        run.start();
        for time in [20, 200] {
            run.skip_to(time);
            run.publish(0, reading(time, "a", 0));
        }
        assert_eq!(summary(&run.lines()), ["20 normal", "200 normal"]);
    });
}

/// Key b lags by ten minutes, and is idle before its first live record. Its alarm is raised at the end of the history.
#[test]
fn lagging_key_continues_from_its_own_time_after_raise_at_end() {
    for connector in [Connector::Kafka, Connector::Mqtt] {
        for (value, silent) in [(0, ", silent: 25s"), (9, "")] {
            let history = [reading(300, "b", value), reading(400, "b", value), reading(1_000, "a", 0)];
            let streams = format!(
                "stream Hot = Readings .watermark(per: k) .partition_by(k) .alarm(when: v > 5, delay: 15s{silent}) .emit(k, alarm)"
            );
            check(connector, &history, &streams, |run| {
                run.skip_to(1_010);
                run.start();
                for time in (1_015..=1_070).step_by(5) {
                    run.skip_to(time);
                    run.publish(0, reading(time, "a", 0));
                    if time >= 1_040 {
                        run.publish(0, reading(time - 600, "b", if time >= 1_050 { 9 } else { 0 }));
                    }
                    if time == 1_060 {
                        assert_eq!(run.results("alarm"), json!(["raised", "cleared"]));
                    }
                }
                assert_eq!(run.results("alarm"), json!(["raised", "cleared", "raised"]));
            });
        }
    }
}

/// The chunk that ends the history also has the live record that clears the alarm.
#[test]
fn raise_at_end_of_history_precedes_live_results_of_its_key() {
    assert_eq!(crate::check::check(&crate::examples::stored_case("raise-at-end-of-history")), Ok(()));
}

#[test]
fn reminder_at_end_of_history_precedes_raise() {
    let history = [reading(0, "a", 9), reading(10, "a", 9)];
    let streams = "stream Hot = Readings .partition_by(k) .alarm(when: v > 5, repeat: 5s)
stream Counts = Hot .partition_by(k) .aggregate(n: count()) .emit(k, n)";
    check(Connector::Kafka, &history, streams, |run| {
        run.skip_to(11);
        run.start();
        assert_eq!(summary(&run.lines()), ["10 a 4"]);
    });
}

#[test]
fn absence_within_history_does_not_wait_for_broker() {
    let history = [reading(0, "a", 9), reading(30, "b", 0)];
    let streams = "stream Last = Readings as r -> not Readings .within(4s) .partition_by(k) .emit(k: r.k)
table Silent = Last .key(k)
stream Changed = Silent.changes() .emit(key)";
    check(Connector::Kafka, &history, streams, |run| {
        run.skip_to(31);
        run.disconnect();
        run.start();
        run.wait_for_files();
        assert_eq!(summary(&run.lines()), ["30 a"]);
    });
}

/// The history ends at 10 s with a high reading of key a, and the gap at 600 s. Key a stays silent, or sends a low reading.
fn check_after_gap(streams: &str, live_key: &str, expected: &[&str]) {
    let history = [event("Payment", 10, "other", 0), reading(10, "a", 9)];
    check(Connector::Mqtt, &history, streams, |run| {
        run.skip_to(600);
        run.start();
        for time in (601..900).step_by(5) {
            run.skip_to(time);
            run.publish(0, reading(time, live_key, 0));
        }
        assert_eq!(summary(&run.lines()), expected);
    });
}

#[test]
fn gap_drops_unmatched_rows() {
    let streams = r#"event Payment { k: str, v: int }
stream Payments = Payment .from(broker, topic: "t1", history: past)
stream Unpaid = left_join(Readings as r, Payments as p) .on(r.k == p.k) .window(1m) .where(r.k == "a") .emit(k: r.k)"#;
    check_after_gap(streams, "b", &[]);
}

#[test]
fn gap_drops_empty_windows() {
    let streams =
        "stream S = Readings .partition_by(k) .window(2m, empty: 6m) .aggregate(n: count()) .having(n == 0) .emit(k)";
    check_after_gap(streams, "b", &[]);
}

#[test]
fn gap_restarts_expiry() {
    let streams = "table Alive = Readings .key(k) .ttl(2m)
stream Gone = Alive.changes() .where(after is null) .emit(key)";
    check_after_gap(streams, "b", &["720 a"]);
}

#[test]
fn gap_restarts_delay() {
    let streams = "stream Hot = Readings .partition_by(k) .alarm(when: v > 5, delay: 2m) .emit(k, alarm)";
    check_after_gap(streams, "a", &[]);
    check_after_gap(streams, "b", &["720 a raised"]);
}

const COUNTS: &str = "stream Counts = Readings .partition_by(k) .remember(n: count(over: 1h)) .emit(k, n)";

#[test]
fn fast_clock_does_not_end_overlap() {
    let history: Vec<Value> = (1..=100).map(|time| reading(time, "a", 0)).collect();
    check(Connector::Kafka, &history, COUNTS, |run| {
        run.skip_to(110);
        let (earlier, later) = history.split_at(90);
        for event in [earlier, &[reading(101, "fast", 0)], later, &[reading(102, "a", 0)]].concat() {
            run.publish(0, event);
        }
        run.start();
        assert_eq!(summary(&run.lines()), ["101 fast 1", "102 a 101"]);
    });
}

#[test]
fn fleet_starts_although_archived_clock_is_ahead() {
    let history = [reading(10, "a", 0), reading(3_615, "fast", 0), reading(20, "a", 0)];
    check(Connector::Kafka, &history, &COUNTS.replace("Readings", "Readings .watermark(per: k)"), |run| {
        run.skip_to(25);
        run.start();
        run.skip_to(30);
        run.publish(0, reading(30, "a", 0));
        assert_eq!(summary(&run.lines()), ["30 a 3"]);
    });
}

#[test]
fn events_that_archive_lacks_are_processed_or_reported() {
    let events: Vec<Value> = (0..12).map(|index| reading(index * 60, ["a", "b"][index as usize % 2], 0)).collect();
    // The archive of key b ends earlier.
    let history = [0, 1, 2, 3, 4, 6, 8].map(|index| events[index].clone());
    check(Connector::Kafka, &history, COUNTS, |run| {
        run.skip_to(700);
        for event in &events {
            run.publish(0, event.clone());
        }
        run.start();
        let results = summary(&run.lines());
        let is_processed = results.last().is_some_and(|result| result == "660 b 6");
        let dead_letters = results.iter().filter(|result| result.starts_with("dead letter")).count();
        assert!(is_processed || dead_letters == 2 || run.has_warned(), "{results:?}");
    });
}

#[test]
fn overlap_with_the_history_teaches_no_tolerance() {
    assert_eq!(crate::check::check(&crate::examples::stored_case("overlap-is-no-disorder")), Ok(()));
}

#[test]
fn historical_command_precedes_the_raise_at_the_end() {
    assert_eq!(crate::check::check(&crate::examples::stored_case("command-at-end-of-history")), Ok(()));
}

#[test]
fn session_that_ends_with_the_history_changes_a_row_afterwards() {
    assert_eq!(crate::check::check(&crate::examples::stored_case("session-ends-with-history")), Ok(()));
}

#[test]
fn empty_windows_begin_with_the_first_event_of_a_history() {
    let history = [reading(1, "a", 0), reading(10, "a", 0)];
    let streams = "stream Counts = Readings .where(v > 5) .window(4s, empty: 20s) .aggregate(n: count()) .emit(n)";
    check(Connector::Kafka, &history, streams, |run| {
        run.skip_to(11);
        run.start();
        run.skip_to(60);
        run.publish(0, reading(60, "a", 0));
        assert_eq!(summary(&run.lines()), ["12 0", "16 0", "20 0"]);
    });
}

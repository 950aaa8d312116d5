//! Fleets in seconds, with an `idle` of 10 s.

use super::fleet::{Fleet, UpdateCause};
use super::key_clock::ClockJump;
use super::present::{Delivery, FleetSettings};
use crate::state::gaps::Gap;
use crate::state::time::{NEVER, StepBack};

const SECOND: i64 = 1_000_000_000;
const IDLE: i64 = 10 * SECOND;
const WEEK: i64 = 7 * 86_400;
const YEAR: i64 = 365 * 86_400;
/// The wall clock at second 0 of a live run.
const NOON: i64 = 50 * YEAR;

fn fleet() -> Fleet {
    Fleet::new(0, FleetSettings { idle: IDLE, out_of_order: 0 })
}

fn read_at(fleet: &mut Fleet, key: char, second: i64, wall: Option<i64>) -> Option<ClockJump> {
    let delivery = Delivery { now: wall.map(|wall| wall * SECOND + 1), is_queued: false };
    match fleet.observe(key.into(), second * SECOND, delivery, |_| {}).cause {
        UpdateCause::Record(jump) => jump,
        cause => panic!("{cause:?}"),
    }
}

fn read(fleet: &mut Fleet, key: char, second: i64) -> Option<ClockJump> {
    read_at(fleet, key, second, None)
}

/// Lets these keys report every 5 s, each with its offset.
fn report(fleet: &mut Fleet, keys: &[(char, i64)], seconds: std::ops::Range<i64>) -> Vec<ClockJump> {
    let mut jumps = Vec::new();
    for second in seconds.step_by(5) {
        for (key, offset) in keys {
            jumps.extend(read(fleet, *key, second + offset));
        }
    }
    jumps
}

/// Returns by how many seconds silence has advanced a key.
fn silence(fleet: &Fleet, key: char) -> i64 {
    let position = fleet.position(key.into()).unwrap();
    (position.at(fleet.time(), IDLE) - position.time) / SECOND
}

#[test]
fn busy_key_is_never_silent() {
    for lag in [-7_200, -300, 30, 300, 7_200] {
        let mut fleet = fleet();
        for second in (0..600).step_by(5) {
            if second % 60 == 0 {
                read(&mut fleet, 'm', second);
            }
            if second > 0 {
                assert_eq!(silence(&fleet, 'p'), 0, "lag {lag}, second {second}");
            }
            read(&mut fleet, 'p', second - lag);
        }
    }
}

#[test]
fn pause_before_a_record_is_not_silence() {
    let keys = [('l', -7_200), ('m', -300), ('a', 0), ('b', 0)];
    for first in 0..keys.len() {
        let mut fleet = fleet();
        report(&mut fleet, &[('a', 0)], 0..5);
        report(&mut fleet, &keys, 5..10);
        for (key, offset) in keys.into_iter().cycle().skip(first).take(keys.len()) {
            read(&mut fleet, key, 7_230 + offset);
        }
        assert_eq!(keys.map(|(key, _)| silence(&fleet, key)), [0; 4], "from key {first}");
    }
}

#[test]
fn step_in_a_slow_fleet_silences_nobody() {
    let mut fleet = fleet();
    for second in (0..3_600).step_by(120) {
        read(&mut fleet, 'b', second + if second < 1_200 { 0 } else { YEAR });
        read(&mut fleet, 'a', second + 12);
        read(&mut fleet, 'c', second + 18 - YEAR);
        assert!(silence(&fleet, 'a') <= 120, "{second}");
    }
}

#[test]
fn backlog_of_the_first_key_silences_nobody() {
    let mut fleet = fleet();
    read(&mut fleet, 't', 0);
    report(&mut fleet, &[('a', 0), ('b', 0)], 1_800..1_820);
    report(&mut fleet, &[('t', 0)], 5..1_820);
    assert_eq!(['a', 'b', 't'].map(|key| silence(&fleet, key)), [0; 3]);
}

#[test]
fn live_backlog_of_the_first_key_silences_nobody() {
    let mut fleet = fleet();
    for minute in -120..0 {
        read_at(&mut fleet, 't', NOON + 60 * minute, Some(NOON));
        if minute == -100 {
            read_at(&mut fleet, 'a', NOON, Some(NOON));
        }
    }
    assert_eq!(['a', 't'].map(|key| silence(&fleet, key)), [0; 2]);
}

#[test]
fn announced_clock_does_not_repeat_silence() {
    let mut fleet = fleet();
    read_at(&mut fleet, 'a', NOON, Some(NOON));
    let wall = |second: i64| Some((NOON + second) * SECOND + 1);
    fleet.present.elapse_in_silence(700 * SECOND, wall(700));
    fleet.present.follow_source(NOON * SECOND, Delivery { now: wall(705), is_queued: false }, IDLE);
    fleet.present.elapse_in_silence(720 * SECOND, wall(720));
    assert_eq!(silence(&fleet, 'a'), 720);
}

#[test]
fn stopped_clock_is_reported() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('s', 0)], 0..20);
    let mut reports = Vec::new();
    for second in (20..120).step_by(5) {
        read(&mut fleet, 'a', second);
        reports.extend(read(&mut fleet, 's', 15).map(|jump| (second, jump)));
    }
    assert_eq!(reports.first(), Some(&(90, ClockJump::Stopped { at: 15 * SECOND })));
}

#[test]
fn two_keys_prove_a_pause() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('b', 0), ('d', 0)], 0..20);
    read(&mut fleet, 'a', 7_215);
    assert_eq!(silence(&fleet, 'd'), 0);
    read(&mut fleet, 'b', 7_215);
    assert_eq!(['a', 'b', 'd'].map(|key| silence(&fleet, key)), [0, 0, 7_200]);
}

#[test]
fn long_pause_counts_once_a_key_has_gone_on() {
    // The key n is new.
    for keys in ["abc", "nab", "anb", "na"] {
        for next in keys.chars().map(Some).chain([None]) {
            let mut fleet = fleet();
            report(&mut fleet, &[('a', 0), ('b', 0), ('c', 0), ('d', 0)], 0..20);
            for key in keys.chars() {
                read(&mut fleet, key, WEEK + 15);
            }
            assert_eq!(silence(&fleet, 'd'), 0);
            match next {
                Some(key) => assert_eq!(read(&mut fleet, key, WEEK + 25), None),
                None => fleet.finish(|_| {}),
            }
            assert!(silence(&fleet, 'd') >= WEEK, "{keys}, then {next:?}");
            assert!(keys.chars().all(|key| silence(&fleet, key) <= 10), "{keys}, then {next:?}");
        }
    }
}

#[test]
fn records_from_the_future_do_not_extend_a_pause() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('b', 0), ('x', 0), ('y', 0)], 0..20);
    report(&mut fleet, &[('a', 0), ('b', 0), ('x', 8 * YEAR), ('y', 3 * YEAR)], WEEK..WEEK + 5);
    read(&mut fleet, 'a', WEEK + 10);
    assert_eq!(fleet.time().present, (WEEK + 10) * SECOND);
}

#[test]
fn adjacent_records_from_the_future_silence_nobody() {
    let keys = [('a', 0), ('b', 0), ('c', 0)];
    for errors in [[8 * YEAR, 3 * YEAR], [3 * YEAR, 8 * YEAR], [8 * YEAR; 2]] {
        // The two clocks return, or stay where they are.
        for [b, c] in [[0; 2], errors] {
            let mut fleet = fleet();
            report(&mut fleet, &keys, 0..20);
            read(&mut fleet, 'a', 20);
            for second in [20, 21] {
                report(&mut fleet, &[('b', errors[0]), ('c', errors[1])], second..second + 1);
            }
            for second in (25..100).step_by(5) {
                report(&mut fleet, &[('a', 0), ('b', b), ('c', c)], second..second + 5);
                assert_eq!(['a', 'b', 'c'].map(|key| silence(&fleet, key)), [0; 3], "{errors:?}, second {second}");
            }
            assert!(fleet.time().present <= 100 * SECOND, "{errors:?}");
        }
    }
}

#[test]
fn corrected_clock_does_not_second_a_record_from_the_future() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('b', 0), ('n', -NOON)], NOON..NOON + 60);
    report(&mut fleet, &[('a', 0), ('b', 8 * YEAR), ('n', 0)], NOON + 60..NOON + 65);
    assert_eq!(silence(&fleet, 'a'), 0);
}

#[test]
fn one_key_proves_a_short_pause_once_it_has_gone_on() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('d', 0)], 0..20);
    report(&mut fleet, &[('a', 0)], 615..625);
    assert_eq!(silence(&fleet, 'd'), 0);
    read(&mut fleet, 'a', 625);
    assert_eq!(silence(&fleet, 'd'), 610);
}

#[test]
fn outlier_is_undone_by_the_next_record() {
    for error in [600, 7_200, 10 * YEAR] {
        let mut fleet = fleet();
        report(&mut fleet, &[('a', 0), ('b', 0)], 0..20);
        read(&mut fleet, 'b', 20 + error);
        assert_eq!(silence(&fleet, 'a'), 0);
        let step = StepBack { kept: 15 * SECOND, error: (5 + error) * SECOND };
        let back = ClockJump::Back { from: (20 + error) * SECOND, to: 25 * SECOND, step };
        assert_eq!(report(&mut fleet, &[('a', 0), ('b', 0)], 25..60), [back]);
    }
}

#[test]
fn step_holds_after_idle_and_three_records() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('b', 3_600)], 0..60);
    let jumps = report(&mut fleet, &[('a', 0), ('b', 0)], 60..100);
    let from = 3_655 * SECOND;
    let step = StepBack { kept: NEVER, error: 3_595 * SECOND };
    assert_eq!(jumps, [ClockJump::Behind { from, to: 60 * SECOND }, ClockJump::Back { from, to: 70 * SECOND, step }]);
}

#[test]
fn step_holds_in_a_fleet_that_reports_rarely() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('b', 0)], 0..20);
    let mut steps = 0;
    for second in (20..200).step_by(5) {
        if second % 60 == 0 {
            read(&mut fleet, 'a', second);
        }
        steps += usize::from(matches!(read(&mut fleet, 'b', second - 3_600), Some(ClockJump::Back { .. })));
    }
    assert_eq!(steps, 1);
}

#[test]
fn step_forward_silences_nobody() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('b', 0)], 0..60);
    for second in (60..200).step_by(5) {
        read(&mut fleet, 'b', second + 1_800);
        assert_eq!(silence(&fleet, 'a'), 0, "{second}");
        read(&mut fleet, 'a', second);
    }
    report(&mut fleet, &[('b', 1_800)], 200..300);
    assert!((90..=100).contains(&silence(&fleet, 'a')));
}

#[test]
fn backlog_is_neither_a_step_nor_elapsed_time() {
    let mut fleet = fleet();
    report(&mut fleet, &[('a', 0), ('t', 0)], 0..3_600);
    for round in 0..12 {
        read(&mut fleet, 'a', 3_600 + 5 * round);
        let jumps = report(&mut fleet, &[('t', 0), ('n', 0)], 250 * round..250 * (round + 1));
        assert!(!jumps.iter().any(|jump| matches!(jump, ClockJump::Back { .. })));
        assert_eq!(silence(&fleet, 'a'), 0);
    }
}

#[test]
fn lagging_keys_prove_the_silence_of_the_leader() {
    for leader_until in [5, 60] {
        let mut fleet = fleet();
        report(&mut fleet, &[('d', YEAR), ('a', 0), ('b', 0)], 0..leader_until);
        report(&mut fleet, &[('a', 0), ('b', 0)], leader_until..leader_until + 300);
        assert!((280..=300).contains(&silence(&fleet, 'd')), "{leader_until}");
    }
}

#[test]
fn wall_clock_refutes_a_leap_of_two_keys() {
    let mut fleet = fleet();
    for second in (NOON..NOON + 30).step_by(5) {
        for key in ['a', 'b', 'c'] {
            read_at(&mut fleet, key, second, Some(second));
        }
    }
    let skip = ClockJump::Skip(Gap { start: (NOON + 25) * SECOND, end: (NOON + 3_630) * SECOND });
    assert_eq!(['b', 'c'].map(|key| read_at(&mut fleet, key, NOON + 3_630, Some(NOON + 30))), [Some(skip); 2]);
    assert_eq!(silence(&fleet, 'a'), 0);
}

#[test]
fn stalest_keys_are_evicted() {
    let mut fleet = fleet();
    for second in 0..11 {
        read(&mut fleet, 'a', second);
        read(&mut fleet, char::from(second as u8), 500);
    }
    assert_eq!(fleet.stalest(10), [0, 1]);
}

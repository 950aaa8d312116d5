//! What holds when one device has an outlier, a step or a backlog, whichever way its clock is judged.

use crate::case::Case;
use crate::case::fleet::{BUSY_TICKS, ClockFault, ClockFaultKind, MINUTE};
use crate::check::{account_for_events, plan};
use crate::outcome::{compare, device_results, field, of_key, shifted, time_of};
use crate::properties::{keys_are_independent, steady_keys_are_independent};
use crate::simulation::wall_at;
use crate::{reference, simulation};

/// More than the longest `$D`.
const MEMORY_TICKS: i64 = 7;

pub fn check_replayed_and_live(case: &Case) -> Result<(), String> {
    let plan = plan(case);
    keys_are_independent(case)?;
    check_from(case, &reference::run_each_alone(case, &plan)?, settled_in_file(case))?;
    if case.order_exception().is_some() {
        return Ok(());
    }
    let lines = simulation::run(case, &plan)?;
    account_for_events(case, &lines)?;
    check(case, &device_results(lines)).map_err(|message| format!("in a live run, {message}"))
}

/// Checks the results of a run, if the case has a faulty clock.
pub fn check(case: &Case, lines: &[String]) -> Result<(), String> {
    if case.has_end() && case.clock_fault().is_some() {
        // How much time passes at the end of a file depends on all its keys.
        return compare("a file differs from its replay", &reference::run_fleet(case, &plan(case))?, lines);
    }
    check_from(case, lines, settled_live(case))
}

/// Returns the time from which the faulty clock counts in a file. One that was set back has to catch up.
fn settled_in_file(case: &Case) -> i64 {
    match case.clock_fault() {
        Some(ClockFault { at, kind: ClockFaultKind::Step(by @ ..0), .. }) => at - by,
        fault => fault.map_or(0, |fault| fault.end()),
    }
}

/// Live, a clock is set after `idle` of listening. So is one that an outlier has taken ahead, within the past. A step of up to a
/// minute has to catch up as in a file.
fn settled_live(case: &Case) -> i64 {
    let is_set = |by: i64| by.abs() > MINUTE + case.out_of_order;
    match case.clock_fault() {
        Some(ClockFault { at, kind: ClockFaultKind::Step(by) | ClockFaultKind::Outlier(by @ 0..), .. })
            if is_set(by) =>
        {
            let ends = case.disturbances.iter().map(|disturbance| disturbance.at + 2 * disturbance.duration);
            ends.fold(at.max(case.start), i64::max) + case.idle_of(0)
        }
        _ => settled_in_file(case),
    }
}

fn check_from(case: &Case, lines: &[String], settled: i64) -> Result<(), String> {
    let Some(fault) = case.clock_fault() else { return Ok(()) };
    let own = of_key(lines, fault.key);
    if case.forgets() {
        key_recovers(case, fault, &own, settled)?;
    }
    let has_alarm = case.stages[0].feature.has("delay: 2s, silent:");
    if matches!(fault.kind, ClockFaultKind::Backlog(_)) && has_alarm && case.out_of_order == 0 {
        excursions_are_raised(case, fault, &own)?;
    }
    steady_keys_are_independent(case, lines)
}

/// A few records after its clock has settled, the key has the results that its later records have alone.
fn key_recovers(case: &Case, fault: ClockFault, lines: &[String], settled: i64) -> Result<(), String> {
    let settled = settled + 4 * BUSY_TICKS * case.tick();
    let mut records = case.readings(fault.key);
    // A low value resets an alarm.
    let Some(first) = records.iter().find(|record| record.time > settled && record.value < 3).copied() else {
        return Ok(());
    };
    records.retain(|record| record.id >= first.id);
    let later = Case { records, ..case.with_single_watermark() };
    let forgotten = wall_at(first.timestamp() + MEMORY_TICKS * case.tick() * case.stages.len() as i64);
    // After a step back, earlier results can have the same times.
    let is_later = |line: &&String| {
        field(line, "id") >= Some(first.id as i64) && time_of(line).is_none_or(|time| time > forgotten)
    };
    let keep_later = |lines: &[String]| Vec::from_iter(lines.iter().filter(is_later).cloned());
    let expected = reference::run_alone(&later, &plan(&later))?;
    compare("a key does not recover from its clock fault", &keep_later(&expected), &keep_later(lines))
}

/// Each excursion is raised as if the device had never been offline, although the change may be emitted later.
fn excursions_are_raised(case: &Case, fault: ClockFault, lines: &[String]) -> Result<(), String> {
    let starts = |lines: &[String]| -> Vec<String> {
        let is_raise = |line: &&String| line.contains(r#""alarm":"raised","alarm_cause":"condition""#);
        let lines = shifted(lines, 0);
        let raises = lines.iter().filter(|line| line.contains(r#""S0""#)).filter(is_raise);
        raises.map(|line| format!("raised since {:?}", field(line, "alarm_since"))).collect()
    };
    let alone = case.with_single_watermark().with_only_key(fault.key);
    let expected = reference::run_alone(&alone, &plan(&alone))?;
    compare("the excursions of a backlog differ", &starts(&expected), &starts(lines))
}

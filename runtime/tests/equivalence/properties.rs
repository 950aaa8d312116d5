//! Properties of per-key clocks. Each compares two runs, and knows nothing of how time is computed (ADR 49).

use crate::case::Case;
use crate::check::{plan, plan_of, program};
use crate::outcome::{compare, contains, device_results, of_key, shifted};
use crate::{reference, simulation};
use rarog_testkit::Random;

/// A multiple of every window's size and slide.
const ALIGNED_TICKS: i64 = 60;

/// On ordered input from one clock, `per:` changes no result, and delays none beyond two witnesses.
pub fn per_changes_nothing_on_one_clock(case: &Case) -> Result<(), String> {
    let single = case.with_single_watermark();
    let single_plan = plan(&single);
    let per_key_plan = plan(case);
    let expected = reference::run_fleet(&single, &single_plan)?;
    compare("per-key clocks change the results of one clock", &expected, &reference::run_fleet(case, &per_key_plan)?)?;
    let so_far = device_results(reference::replay_unfinished(&per_key_plan, &reference::payloads(&case.records))?);
    for key in case.keys() {
        let Some(time) = witnessed_time(case, key) else { continue };
        let mut input = reference::payloads(&case.with_only_key(key).records);
        input.push(reference::unread_event(time - 1));
        let due = device_results(reference::replay_unfinished(&single_plan, &input)?);
        contains("results wait although two keys have reported past them", &due, &so_far)?;
    }
    Ok(())
}

/// Returns the time that two other keys have reported past, if they were known before the key stopped and it is idle by then.
fn witnessed_time(case: &Case, key: i64) -> Option<i64> {
    let last_reading = *case.readings(key).last()?;
    let last_record = case.records.iter().rfind(|record| record.key == key)?;
    let mut times = Vec::new();
    for other in case.keys().into_iter().filter(|other| *other != key) {
        let readings = case.readings(other);
        if readings.first()?.id < last_reading.id {
            times.push(readings.last()?.time);
        }
    }
    times.sort_unstable();
    times.into_iter().nth_back(1).filter(|time| *time > last_record.time + case.idle_of(0))
}

/// A key with a constant delay has the same results as it has alone, with a single watermark.
pub fn keys_are_independent(case: &Case) -> Result<(), String> {
    steady_keys_are_independent(case, &reference::run_fleet(case, &plan(case))?)
}

pub fn steady_keys_are_independent(case: &Case, lines: &[String]) -> Result<(), String> {
    let single_plan = plan(&case.with_single_watermark());
    let is_steady = |key: &i64| case.clock_fault().is_none_or(|fault| fault.key != *key);
    let mut keys: Vec<i64> = case.keys().into_iter().filter(is_steady).collect();
    keys.sort_by_key(|key| !is_busy(case, *key));
    for key in keys {
        let expected = reference::run_alone(&case.with_only_key(key), &single_plan)?;
        let what =
            if is_busy(case, key) { "other keys change a busy key" } else { "other keys change a key that pauses" };
        compare(what, &expected, &of_key(lines, key))?;
    }
    Ok(())
}

fn is_busy(case: &Case, key: i64) -> bool {
    case.readings(key).windows(2).all(|pair| pair[1].time - pair[0].time <= case.idle_of(0))
}

/// Shifting the times of one key shifts its results, and changes no others.
pub fn shift_moves_only_its_key(case: &Case) -> Result<(), String> {
    let random = &mut Random(case.seed);
    let key = random.within(0..=1);
    let by = random.pick(&[-1_440, -60, -1, 1, 60, 1_440]) * ALIGNED_TICKS * case.tick();
    let mut moved = case.clone();
    for record in moved.records.iter_mut().filter(|record| record.key == key) {
        record.skew += by;
    }
    let plan = plan(case);
    let before = reference::run_fleet(case, &plan)?;
    let after = reference::run_fleet(&moved, &plan)?;
    for other in case.keys() {
        let expected = shifted(&of_key(&before, other), if other == key { by } else { 0 });
        let what = format!("a shift changes results: key {key} is {by} ms later");
        compare(&what, &expected, &shifted(&of_key(&after, other), 0))?;
    }
    Ok(())
}

/// The order of declarations changes only ties between sources, and a fleet has none.
pub fn declarations_commute(case: &Case) -> Result<(), String> {
    if case.exception().is_some() {
        return Ok(());
    }
    let program = program(case);
    let mut lines: Vec<&str> = program.lines().collect();
    Random(case.seed).shuffle(&mut lines);
    let shuffled = lines.join("\n");
    let expected = device_results(simulation::run(case, &plan_of(&program))?);
    let actual = device_results(simulation::run(case, &plan_of(&shuffled))?);
    compare(&format!("the order of declarations changes results:\n{shuffled}\ngives"), &expected, &actual)
}

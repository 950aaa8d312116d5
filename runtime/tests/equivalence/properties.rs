//! Properties of per-key clocks. Each compares two runs, and knows nothing of how time is computed (ADR 59).

use crate::case::Case;
use crate::check::{plan, plan_of, program};
use crate::outcome::{compare, device_results, of_key, shifted};
use crate::{reference, simulation};
use rarog_testkit::Random;

/// A multiple of every window's size and slide.
const ALIGNED_TICKS: i64 = 60;

/// On ordered input from one clock, `per:` changes no result.
pub fn per_changes_nothing_on_one_clock(case: &Case) -> Result<(), String> {
    let single = case.with_single_watermark();
    let lines = reference::payloads(&case.with_witnesses().records);
    let [expected, actual] = [&single, case].map(|case| reference::replay(&plan(case), &lines).map(device_results));
    compare("per-key clocks change the results of one clock", &expected?, &actual?)
}

/// Up to its last record, a key has the same results as it has alone, whatever the clocks do. With a constant delay, all its
/// results are those of a single watermark.
pub fn keys_are_independent(case: &Case) -> Result<(), String> {
    let plan = plan(case);
    let so_far = |case: &Case| reference::replay_unfinished(&plan, &reference::payloads(&case.records));
    let together = device_results(so_far(case)?);
    for key in case.keys() {
        let alone = device_results(so_far(&case.with_only_key(key))?);
        compare("other keys change a key", &alone, &of_key(&together, key))?;
    }
    steady_keys_are_independent(case, &reference::run_each_alone(case, &plan)?)
}

pub fn steady_keys_are_independent(case: &Case, lines: &[String]) -> Result<(), String> {
    let single_plan = plan(&case.with_single_watermark());
    let is_steady = |key: &i64| case.clock_fault().is_none_or(|fault| fault.key != *key);
    for key in case.keys().into_iter().filter(is_steady) {
        let expected = reference::run_alone(&case.with_only_key(key), &single_plan)?;
        compare("a steady key differs from a single watermark", &expected, &of_key(lines, key))?;
    }
    Ok(())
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
    let so_far = |case: &Case| reference::replay_unfinished(&plan, &reference::payloads(&case.records));
    let before = device_results(so_far(case)?);
    let after = device_results(so_far(&moved)?);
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

//! No conclusion from missing events overlaps a gap. The only stage of the case draws such conclusions.

use crate::case::Case;
use crate::case::features::Conclusion;
use crate::history_model::Prediction;
use crate::outcome::{contains, field, shifted};

pub fn check(case: &Case, lines: &[String]) -> Result<(), String> {
    let conclusion = case.stages[0].feature.conclusion().expect("the stage concludes from missing events");
    let is_void = |line: &String| is_void(case, conclusion, line);
    let actual = shifted(lines, 0);
    if let Some(line) = actual.iter().find(|line| is_void(line)) {
        return Err(format!("a conclusion overlaps the gap: {conclusion:?}, {:?}\n  {line}", case.gap()));
    }
    if case.has_key_clocks() {
        return Ok(());
    }
    let mut prediction = Prediction::of(case)?;
    let (void, valid): (Vec<_>, Vec<_>) = shifted(&prediction.lines, 0).into_iter().partition(is_void);
    if conclusion.restarts() {
        return periods_restart(case, &void, &actual);
    }
    prediction.lines = valid;
    prediction.compare(lines)
}

/// Returns whether a result relies on there having been no event in a period that overlaps the gap.
fn is_void(case: &Case, conclusion: Conclusion, line: &str) -> bool {
    let duration = case.stages[0].seconds * case.tick();
    let (is_conclusion, length) = match conclusion {
        Conclusion::Absence => (true, duration),
        // A match can also precede the record.
        Conclusion::Unmatched => (field(line, "p").is_none(), 2 * duration),
        Conclusion::EmptyWindow => (field(line, "n") == Some(0), duration),
        Conclusion::Silence | Conclusion::Delay => (line.contains("raised"), duration),
        Conclusion::Expiry => (field(line, "id").is_none(), duration),
    };
    let gap = case.gap();
    is_conclusion && field(line, "timestamp").is_some_and(|end| end > gap.start && end - length < gap.end)
}

/// A key that sends nothing for a whole period after the gap has its result at the end of that period.
fn periods_restart(case: &Case, void: &[String], actual: &[String]) -> Result<(), String> {
    let period = case.gap().end..=case.gap().end + case.stages[0].seconds * case.tick();
    let until_fired = *period.start()..=period.end() + case.out_of_order;
    let is_quiet = |key: &i64| !case.readings(*key).iter().any(|record| until_fired.contains(&record.time));
    let keys = void.iter().filter_map(|line| field(line, "k")).filter(is_quiet);
    let expected = Vec::from_iter(keys.map(|key| format!("key {key} at {}", period.end())));
    let result = |line: &String| Some(format!("key {} at {}", field(line, "k")?, field(line, "timestamp")?));
    contains(
        "a period does not begin again after the gap",
        &expected,
        &Vec::from_iter(actual.iter().filter_map(result)),
    )
}

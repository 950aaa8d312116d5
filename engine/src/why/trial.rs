//! A trial of the editor: a run that keeps its first results, its counts per step and an explanation.

use super::Question;
use super::file::FileReplay;
use super::steps::StepWatch;
use parking_lot::Mutex;
use rarog_lang::explanation::{Explanation, StepCount, WhyQuery};
use rarog_lang::plan::Plan;
use rarog_runtime::run::replay::FileInputs;
use rarog_runtime::support::reporter::Reporter;
use std::sync::Arc;

const TRACE_BYTES: usize = 256 << 20;
const NOTES: usize = 20;

pub struct TrialOutcome {
    pub result_count: u64,
    pub results: Vec<String>,
    pub steps: Vec<StepCount>,
    pub why: Option<Explanation>,
    pub notes: Vec<String>,
}

pub fn run(plan: Plan, inputs: FileInputs, why: Option<WhyQuery>) -> Result<TrialOutcome, String> {
    let reported = Arc::new(Mutex::new(Vec::new()));
    let reporter = Reporter::new({
        let reported = reported.clone();
        move |line| reported.lock().push(line.to_owned())
    });
    // An invalid `why` query must not hide the results.
    let question = why.map(|query| Question::about_file(&query, &plan)).transpose();
    let question = question.unwrap_or_else(|error| (reporter.report(&error), None).1);
    let is_asked = question.is_some();
    let files = FileReplay { inputs, trace_bytes: TRACE_BYTES, reporter: reporter.clone() };
    let (mut replay, input) = files.open(plan, question)?;
    replay.reads_all = true;
    let watch = StepWatch::start(&replay.plan, &replay.env, true);
    let replay = Arc::new(replay);
    input.run(&replay)?;
    let why = is_asked.then(|| replay.explain(false).map_err(|error| reporter.report(&error)).ok()).flatten();
    let steps = watch.counts();
    let found = std::mem::take(&mut *replay.found.lock());
    let mut notes = std::mem::take(&mut *reported.lock());
    notes.extend(replay.env.counters.unread.get().cloned());
    let dead = found.dead.iter().take(NOTES);
    notes.extend(
        dead.map(|dead| {
            format!("dead letter ({}): {}: {}", dead.reason, dead.detail, String::from_utf8_lossy(&dead.raw))
        }),
    );
    notes.extend((found.dead.len() > NOTES).then(|| format!("only the first {NOTES} dead letters are shown")));
    notes.extend(found.log.into_iter().take(NOTES));
    Ok(TrialOutcome { result_count: found.result_count, results: found.first_results, steps, why, notes })
}

/// JSON and CSV are detected when they are read.
pub fn is_evt(events: &str) -> bool {
    let is_record = |line: &&str| !line.is_empty() && !line.starts_with('#') && !line.starts_with("//");
    let first = events.lines().map(str::trim).find(is_record).unwrap_or_default();
    let fields = first.trim_start_matches(|letter: char| letter.is_alphanumeric() || letter == '_');
    let is_event = fields.len() < first.len()
        && (fields.trim_start().starts_with('{') || fields.starts_with('(') && !fields.contains("),"));
    is_event
        || events.lines().any(rarog_runtime::recording::is_header)
        || first.starts_with("BATCH ")
        || first.strip_prefix('@').is_some_and(|offset| offset.starts_with(char::is_numeric))
}

#[cfg(test)]
mod tests {
    #[test]
    fn distinguishes_evt_from_json_and_csv() {
        for events in ["# a\n\nLogin { a: 1 }", "@5s {}", "BATCH 10", "Trade(\"X\", 1)"] {
            assert!(super::is_evt(events), "{events}");
        }
        for events in ["{\"a\": 1}", "[{}]", "a,b\n1,2", "temp(C),room", "@timestamp,a", ""] {
            assert!(!super::is_evt(events), "{events}");
        }
    }
}

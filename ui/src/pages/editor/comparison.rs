//! Compares a trial's results with those of the previous trial. The form carries both, so the server keeps nothing.

use super::EditorForm;
use crate::parts::records::{self, ShownRecord, shortened};
use maud::{Html, html};
use rarog_api::types::TrialReport;
use rarog_api::units::counted;
use serde::{Deserialize, Serialize};

/// Results are compared up to this length, which bounds the size of the form.
const RESULT_CHARS: usize = 2000;

/// Maximum number of new results, and of missing ones, that are shown.
const SHOWN: usize = 10;

#[derive(Serialize, Deserialize)]
struct TrialSummary {
    /// Of the program and the events. A trial that only asks `why` has the same one.
    checksum: u32,
    result_count: u64,
    results: Vec<String>,
}

/// Renders the comparison and the form's fields. Without a report, the fields keep their values.
pub fn section(form: &EditorForm, report: Option<&TrialReport>) -> Html {
    let parse = |text: &str| serde_json::from_str::<TrialSummary>(text).ok();
    let now = report.map(|report| TrialSummary {
        checksum: crc32fast::hash([&*form.source, &form.events].concat().as_bytes()),
        result_count: report.result_count,
        results: report.results.iter().map(|result| shortened(result, RESULT_CHARS)).collect(),
    });
    let is_new = now.as_ref().zip(parse(&form.last_trial)).is_some_and(|(now, last)| now.checksum != last.checksum);
    let previous = if is_new && !form.keeps_previous { &form.last_trial } else { &form.previous_trial };
    let last = now.as_ref().and_then(|now| serde_json::to_string(now).ok());
    html! {
        div #comparison {
            input type="hidden" name="last_trial" value=(last.as_ref().unwrap_or(&form.last_trial));
            input type="hidden" name="previous_trial" value=(previous);
            @if let Some(previous) = parse(previous) {
                @if let Some(now) = &now { (differences(&previous, now)) }
                label #keeping.check { input type="checkbox" name="keeps_previous" value="true" checked[form.keeps_previous]; "Keep comparing with that trial" }
            }
        }
    }
}

/// Returns the results of `all` that `others` lacks, counting duplicates.
fn without(all: &[String], others: &[String]) -> Vec<ShownRecord> {
    let mut others: Vec<&String> = others.iter().collect();
    let is_unmatched =
        |result: &&String| others.iter().position(|other| other == result).map(|at| others.remove(at)).is_none();
    all.iter().filter(is_unmatched).map(|result| ShownRecord::of(result)).collect()
}

fn differences(previous: &TrialSummary, now: &TrialSummary) -> Html {
    let changes =
        [("new", without(&now.results, &previous.results)), ("gone", without(&previous.results, &now.results))];
    let partial = [previous, now].into_iter().find(|of| of.result_count > of.results.len() as u64);
    html! {
        p {
            "The previous trial had " (counted(previous.result_count as usize, "result")) ". "
            @if let Some(partial) = partial { "Among the first " (partial.results.len()) ", " } @else { "Since then, " }
            (changes[0].1.len()) " new and " (changes[1].1.len()) " gone."
        }
        @for (what, results) in changes.iter().filter(|(_, results)| !results.is_empty()) {
            details id={ "results-" (what) } {
                summary { "Results that are " (what) @if results.len() > SHOWN { " (the first " (SHOWN) ")" } }
                (records::table(&format!("Results that are {what}"), &results[..results.len().min(SHOWN)], None))
            }
        }
    }
}

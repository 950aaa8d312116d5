//! Diagnostics, and the results, counts per step and explanation of a trial.

use super::{EditorForm, comparison};
use crate::access::Visit;
use crate::live;
use crate::parts::explanation::explanation;
use crate::parts::records::{self, ShownRecord, shortened};
use crate::parts::{self, Tone, with_code};
use crate::rest::PageError;
use indexmap::IndexMap;
use maud::{Html, html};
use rarog_api::EDITOR_BASE;
use rarog_api::types::{DiagnosticView, StepCount, TrialReport, TrialRequest, WhyQuery};
use rarog_api::units::counted;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const DIAGNOSTICS: usize = 50;

fn tone(problem: &DiagnosticView) -> Tone {
    if problem.is_error() { Tone::Bad } else { Tone::Notice }
}

pub fn line_numbers(source: &str, problems: &[DiagnosticView]) -> Html {
    let (errors, warnings): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| problem.is_error());
    let marked: BTreeMap<usize, Tone> =
        warnings.into_iter().chain(errors).map(|problem| (problem.line, tone(problem))).collect();
    html! { @for line in 1..=source.split('\n').count() {
        @if let Some(tone) = marked.get(&line) { mark class=(tone.class()) { (line) } } @else { (line) } "\n"
    } }
}

pub fn diagnostics(problems: &[DiagnosticView]) -> Html {
    html! {
        @if problems.is_empty() { (parts::empty("No problems.")) } @else {
            ul.problems { @for problem in problems.iter().take(DIAGNOSTICS) { li {
                (parts::badge(tone(problem), &problem.code)) " line " (problem.line) ", column " (problem.column) ": " (with_code(&problem.message))
                @if let Some(hint) = &problem.hint { span.detail { (with_code(hint)) } }
            } } }
        }
        @if problems.len() > DIAGNOSTICS { p { "And " (problems.len() - DIAGNOSTICS) " more." } }
    }
}

/// The parts of the page that depend on a trial, as HTML.
#[derive(Serialize)]
pub struct TrialParts {
    pub outcome: String,
    /// The counts beside the lines of the program.
    pub gutter: String,
    pub steps: String,
}

pub async fn of_trial(visit: &Visit, form: &EditorForm) -> TrialParts {
    let report = run(visit, form).await;
    let outcome = match &report {
        Ok(report) => summary(form, report),
        Err(reason) => html! { (reason) (comparison::section(form, None)) },
    };
    let counts = report.map(|report| report.steps).unwrap_or_default();
    TrialParts { outcome: outcome.into(), gutter: gutter(&counts).into(), steps: steps(&counts).into() }
}

/// Returns the report of a trial, or the message that says why there is none.
async fn run(visit: &Visit, form: &EditorForm) -> Result<TrialReport, Html> {
    if form.events.trim().is_empty() && visit.ui.settings.draft.is_none() {
        return Err(parts::empty("Type, upload or capture events to try the program."));
    }
    let key = Some(form.key.trim().to_owned()).filter(|key| !key.is_empty() && form.result.is_none());
    let why = (key.is_some() || form.result.is_some()).then(|| WhyQuery {
        key,
        result: form.result.clone(),
        ..WhyQuery::default()
    });
    let request = TrialRequest { source: form.source.clone(), events: form.events.clone(), why };
    let report: Result<TrialReport, PageError> = visit.rest.post(&format!("{EDITOR_BASE}/trials"), request).await;
    match report {
        Ok(report) if report.diagnostics.iter().any(DiagnosticView::is_error) => {
            Err(parts::empty("The program has errors."))
        }
        Ok(report) => Ok(report),
        Err(error) => Err(live::content_or_error(Err(error))),
    }
}

fn summary(form: &EditorForm, report: &TrialReport) -> Html {
    // The detected format of a CSV file is not a warning.
    let (formats, notes): (Vec<_>, Vec<_>) = report.notes.iter().partition(|note| {
        note.contains(" between fields") && !note.starts_with("warning") && !note.starts_with("dead letter")
    });
    html! {
        p #counts { strong { (counted(report.events_in as usize, "event")) " in, " (counted(report.result_count as usize, "result")) " out" } }
        @for format in formats { p.detail { "Read " (shortened(&format.replacen(": ", " with ", 1).replacen(" with , ", " with commas ", 1), 500)) "." } }
        @if !notes.is_empty() { div #notes.banner.notice { @for note in notes { p { (shortened(note, 500)) } } } }
        (comparison::section(form, Some(report)))
        @if let Some(why) = &report.why { div #explanation { h3 { @if form.result.is_some() { "What made this result" } @else { "The events of this key" } } (explanation(why)) } }
        div #results { (results(report)) }
    }
}

fn results(report: &TrialReport) -> Html {
    #[derive(Default, Deserialize)]
    struct ResultType {
        event_type: String,
    }
    let mut by_type: IndexMap<String, Vec<ShownRecord>> = IndexMap::new();
    for (number, line) in (1..).zip(&report.results) {
        let why = html! { button name="result" value=(number) aria-label={ "Why result " (number) "?" } { "Why?" } };
        let of_type =
            by_type.entry(serde_json::from_str::<ResultType>(line).unwrap_or_default().event_type).or_default();
        of_type.push(ShownRecord { why: Some(why), ..ShownRecord::of(line) });
    }
    html! {
        @for (name, results) in &by_type { h3 { "Results " (name) } (records::table(&format!("Results {name}"), results, None)) }
        @if report.result_count > report.results.len() as u64 { p { "Only the first " (report.results.len()) " results are shown." } }
    }
}

/// Renders the records that enter and leave the steps of each line.
fn gutter(steps: &[StepCount]) -> Html {
    let mut by_line: BTreeMap<u32, Vec<&StepCount>> = BTreeMap::new();
    for step in steps {
        if let (Some(line), Some(_)) = (step.operator.line, step.records_in) {
            by_line.entry(line).or_default().push(step);
        }
    }
    html! { span { @for line in 1..=by_line.keys().last().copied().unwrap_or(0) {
        @if let Some(steps) = by_line.get(&line) {
            @let counts = [steps[0].records_in.unwrap_or(0), steps[steps.len() - 1].records_out].map(parts::total).join(" → ");
            @if steps.iter().any(|step| step.is_dead_end) { mark.bad { (counts) } } @else { (counts) }
        }
        "\n"
    } } }
}

fn steps(steps: &[StepCount]) -> Html {
    if steps.is_empty() {
        return Html::default();
    }
    html! {
        table {
            thead { tr { th scope="col" { "Step" } th.number scope="col" { "In" } th.number scope="col" { "Out" } } }
            tbody { @for step in steps { tr {
                td {
                    code { (shortened(&step.operator.text, 200)) }
                    @if step.is_dead_end { " " (parts::badge(Tone::Bad, "nothing passes")) }
                    span.detail { @if step.records_in.is_some() { (step.operator) } @else { "event type" } }
                    @for detail in &step.details { span.about { (detail) } }
                }
                td.number { @if let Some(count) = step.records_in { (count) } }
                td.number { (step.records_out) }
            } } }
        }
    }
}

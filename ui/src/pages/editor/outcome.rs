//! Diagnostics, and the results, counts per step and explanation of a trial.

use super::EditorForm;
use crate::access::Visit;
use crate::live::RegionContent;
use crate::parts::explanation::explanation;
use crate::parts::records::{self, ShownRecord, shortened};
use crate::parts::{self, Tone};
use indexmap::IndexMap;
use maud::{Markup, html};
use rarog_control::api::types::{DiagnosticView, StepCount, TrialReport, TrialRequest, WhyQuery};
use rarog_control::editor::EDITOR_BASE;
use rarog_control::units::counted;
use serde::Deserialize;
use std::collections::BTreeMap;

const DIAGNOSTICS: usize = 50;

fn tone(problem: &DiagnosticView) -> Tone {
    if problem.is_error() { Tone::Bad } else { Tone::Notice }
}

pub fn line_numbers(source: &str, problems: &[DiagnosticView]) -> Markup {
    let (errors, warnings): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| problem.is_error());
    let marked: BTreeMap<usize, Tone> =
        warnings.into_iter().chain(errors).map(|problem| (problem.line, tone(problem))).collect();
    html! { @for line in 1..=source.split('\n').count() {
        @if let Some(tone) = marked.get(&line) { mark class=(tone.class()) { (line) } } @else { (line) } "\n"
    } }
}

pub fn diagnostics(problems: &[DiagnosticView]) -> Markup {
    html! {
        @if problems.is_empty() { (parts::empty("No problems.")) } @else {
            ul.problems { @for problem in problems.iter().take(DIAGNOSTICS) { li {
                (parts::badge(tone(problem), &problem.code)) " line " (problem.line) ", column " (problem.column) ": " (parts::with_code(&problem.message))
                @if let Some(hint) = &problem.hint { span.detail { (parts::with_code(hint)) } }
            } } }
        }
        @if problems.len() > DIAGNOSTICS { p { "And " (problems.len() - DIAGNOSTICS) " more." } }
    }
}

pub async fn of_trial(visit: &Visit, form: &EditorForm) -> RegionContent {
    if form.events.trim().is_empty() && visit.ui.settings.draft.is_none() {
        return Ok(parts::empty("Type, upload or capture events to try the program."));
    }
    let key = Some(form.key.trim().to_owned()).filter(|key| !key.is_empty() && form.result.is_none());
    let why = (key.is_some() || form.result.is_some()).then(|| WhyQuery {
        key,
        result: form.result.clone(),
        ..WhyQuery::default()
    });
    let request = TrialRequest { source: form.source.clone(), events: form.events.clone(), why };
    let report: TrialReport = visit.rest.post(&format!("{EDITOR_BASE}/trials"), request).await?;
    if report.diagnostics.iter().any(DiagnosticView::is_error) {
        return Ok(parts::empty("The program has errors."));
    }
    Ok(html! {
        p #counts { strong { (counted(report.events_in as usize, "event")) " in, " (counted(report.result_count as usize, "result")) " out" } }
        @if !report.notes.is_empty() { div.banner.notice { @for note in &report.notes { p { (shortened(note, 500)) } } } }
        @if let Some(why) = &report.why { div #explanation { h3 { @if form.result.is_some() { "What made this result" } @else { "The events of this key" } } (explanation(why)) } }
        div #results { (results(&report)) }
        h3 { "Steps" } (steps(&report.steps))
    })
}

fn results(report: &TrialReport) -> Markup {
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
        @for (name, results) in &by_type { h3 { "Results " (name) } (records::table(&format!("Results {name}"), results)) }
        @if report.result_count > report.results.len() as u64 { p { "Only the first " (report.results.len()) " results are shown." } }
    }
}

fn steps(steps: &[StepCount]) -> Markup {
    html! {
        table #steps {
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

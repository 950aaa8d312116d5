//! Renders the result of a `why` query for a key or a result.

use crate::parts::records::shortened;
use crate::parts::{self, Tone, sentence};
use maud::{Html, html};
use rarog_api::types::{Explanation, OperatorPlace, RecordOrigin, StepOutcome, TracedRecord};

const RECORD_CHARS: usize = 600;
/// Deeper levels of origins are not indented further.
const DEPTH: usize = 12;

pub fn explanation(of: &Explanation) -> Html {
    html! {
        @if !of.origins.is_empty() { (origins(&of.origins, 0)) } @else if !of.events.is_empty() {
            ol.stories { @for story in &of.events { li {
                (record(&story.event))
                ul {
                    @for step in &story.steps { li {
                        (outcome(step.outcome)) " " @if let Some(operator) = &step.operator { span.faint { (operator) ": " } } (parts::with_times(&step.detail))
                    } }
                    @if story.steps.is_empty() { li { "It reaches no output." } }
                }
            } } }
        }
        @if of.omitted > 0 { p { (of.omitted) " more are not shown." } }
        @for note in &of.notes { p.lead { (sentence(note)) "." } }
    }
}

fn record(record: &TracedRecord) -> Html {
    html! { code { (parts::with_times(&shortened(&record.to_string(), RECORD_CHARS))) } }
}

/// Nests a tree that is listed in pre-order.
fn origins(list: &[RecordOrigin], depth: usize) -> Html {
    let made_by = |place: &OperatorPlace| html! { span.detail { "from " (place) ": " code { (place.text) } } };
    html! {
        ul.origins { @for subtree in list.chunk_by(|_, next| next.depth > depth && depth < DEPTH) { li {
            strong { (subtree[0].role) } " "
            @if let Some(of) = &subtree[0].record { (record(of)) } @else { "(its input is gone)" }
            @if let Some(place) = &subtree[0].made_by { (made_by(place)) }
            @if subtree.len() > 1 { (origins(&subtree[1..], depth + 1)) }
        } } }
    }
}

fn outcome(outcome: StepOutcome) -> Html {
    match outcome {
        StepOutcome::Output => parts::badge(Tone::Good, "output"),
        StepOutcome::Waiting => parts::badge(Tone::Notice, "waiting"),
        outcome if outcome.stops() => parts::badge(Tone::Bad, "stopped"),
        _ => parts::badge(Tone::Plain, "taken"),
    }
}

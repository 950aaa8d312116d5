//! The dead letters of a pipeline: why each could not be used, and buttons to send them again.

use super::PipelineVisit;
use super::resend::ResendOutcome;
use crate::access::Visit;
use crate::live::{self, FAST, Region};
use crate::parts::records::shortened;
use crate::parts::{self, Tone};
use crate::rest::PageError;
use crate::urls;
use axum::extract::Path;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use maud::{Markup, html};
use rarog_control::api::auth::Role;
use rarog_control::api::types::{Letter, LetterList, ReasonCount};
use rarog_control::overview::Moment;
use rarog_control::units::counted;
use rarog_control::worker::letters::can_come_again;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// Letters that are shown.
const SHOWN: usize = 20;

/// Characters that are shown of each.
const RAW_CHARS: usize = 2000;

/// A worker reads all letters of a pipeline for each answer: that is to take no more than one part in so many of the time.
const SHARE: u32 = 20;

/// Without a new letter they are read again after so long: somebody else may have cleared them.
const QUIET: Duration = Duration::from_secs(15);

/// What each reason means, and the way out.
const REASONS: [(&str, &str); 15] = [
    ("bad_json", "The message is not JSON. Fix the sender, or give `.from` the `format:` that it has."),
    ("not_object", "The message is JSON, but no object. Say in `.from` how it becomes an event."),
    ("no_type", "Nothing says which type the event has. Read its topic with a `.from` of that type."),
    ("bad_event_time", "Its time cannot be read. Say in `.from` how it is written."),
    ("bad_field", "A field has a value of another type than the program declares. Fix the sender, or the declaration."),
    ("future", "Its time is more than a minute ahead. Set the clock of the sender."),
    (
        "late",
        "It came after its window, sequence or join was closed. Allow more time with `.watermark` or `.allowed_lateness`.",
    ),
    ("eval_limit", "An expression reached a limit. Let the program compute less for one event."),
    ("no_key", "A row of a table has no key. Fix the sender, or the `.key`."),
    ("no_answer", "An `.enrich` got no answer. Look at its server, or give it a `fallback:`."),
    ("bad_text", "The message is not UTF-8. Fix the sender."),
    ("no_array", "The message has no array where `each:` asks for one."),
    ("too_large", "It is longer than 1 MiB. Send it in parts."),
    ("bad_line", "The line does not fit the format of its file."),
    ("undeliverable", "The receiver of a result refused it, or never took it."),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct ReasonFilter {
    reason: Option<String>,
}

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let (asked, outcome): (ReasonFilter, ResendOutcome) = (visit.query()?, visit.query()?);
    let of = PipelineVisit::of(visit, &id).await?;
    let layout = |[head, letters]: [Markup; 2]| {
        html! {
            (head) (of.tabs(urls::dead_letters))
            (outcome.banner())
            section.card aria-labelledby="dead-letters" {
                h2 #dead-letters { "Dead letters" }
                p.lead {
                    "Events that the pipeline could not use. It has gone on with the others. Sending one again puts it into this pipeline "
                    "alone; nothing is published. That helps once its cause is fixed, for example in the program."
                }
                (letters)
            }
        }
    };
    Ok(live::page(&of.visit, of.heading(), [of.head(), region(&of, asked)], layout).await)
}

/// Reads the letters again when the pipeline has counted new ones.
fn region(of: &PipelineVisit, asked: ReasonFilter) -> Region {
    let next = |(of, asked, last): (PipelineVisit, ReasonFilter, Option<(Duration, u64)>)| async move {
        let count = async || of.now().await.map_or(0, |detail| detail.dead_letters);
        if let Some((pause, counted)) = last {
            let began = Instant::now();
            live::pause_for(pause).await;
            while began.elapsed() < QUIET && count().await == counted {
                live::pause_for(FAST).await;
            }
        }
        let (counted, began) = (count().await, Instant::now());
        let found = of.visit.rest.get(&urls::with_query(&of.path(&format!("/dlq?limit={SHOWN}")), &asked)).await;
        let pause = if found.is_ok() { FAST.max(began.elapsed() * SHARE).min(4 * QUIET) } else { FAST };
        let content = found.map(|found| list(&of, &asked, &found));
        Some((content, (of, asked, Some((pause, counted)))))
    };
    Region::of("letters", stream::unfold((of.clone(), asked, None), next).boxed())
}

fn list(of: &PipelineVisit, asked: &ReasonFilter, found: &LetterList) -> Markup {
    let dropped: u64 = found.dropped.iter().map(|sum| sum.count).sum();
    html! {
        @for worker in found.silent_workers.iter().flatten() { p.error { "Worker " (worker.worker_id) " does not answer: what it keeps is missing here." } }
        @if found.total == 0 { (parts::empty("None is kept.")) } @else {
            table #reasons.cards {
                thead { tr {
                    th scope="col" { "Reason" } th.number scope="col" { "Count" } th scope="col" { "First" } th scope="col" { "Last" }
                    th scope="col" { "Action" }
                } }
                tbody { @for sum in &found.reasons { (reason(of, sum)) } }
            }
            h3 #newest {
                @if found.has_more { "The newest " (found.entries.len()) } @else { (counted(found.entries.len(), "dead letter")) }
                @if let Some(reason) = &asked.reason { " with the reason " (reason) " (" a href=(urls::dead_letters(of.id())) { "show all" } ")" }
            }
            ol #entries.letters { @for entry in found.entries.iter().rev() { (letter(of, entry)) } }
        }
        @if dropped > 0 { p { (dropped) " older ones had to make room." } }
    }
}

fn time(text: &str) -> Markup {
    Moment::parse(text).map(parts::time).unwrap_or_default()
}

fn reason(of: &PipelineVisit, sum: &ReasonCount) -> Markup {
    let meaning = REASONS.iter().find(|(reason, _)| *reason == sum.reason).map_or("", |(_, meaning)| meaning);
    html! {
        tr id={ "reason-" (sum.reason) } {
            th scope="row" {
                a href=(urls::with_query(&urls::dead_letters(of.id()), [("reason", &sum.reason)])) { (sum.reason) }
                span.about { (parts::with_code(meaning)) }
            }
            td.number data-label="Count" { (sum.count) }
            td data-label="First" { (time(&sum.first)) }
            td data-label="Last" { (time(&sum.last)) }
            td.wide {
                @if !can_come_again(&sum.reason) { span.faint { "cannot be sent again" } }
                @else if of.visit.role < Role::Operator { span.faint { "sending again needs the role operator" } }
                @else { (button(of, "Send all again", html! { input type="hidden" name="reason" value=(sum.reason); })) }
            }
        }
    }
}

fn letter(of: &PipelineVisit, letter: &Letter) -> Markup {
    let which = html! {
        input type="hidden" name="id" value=(letter.id);
        @if let Some(worker) = &letter.worker_id { input type="hidden" name="worker" value=(worker); }
    };
    html! {
        li id={ "letter-" (letter.id) "-" (letter.worker_id.as_deref().unwrap_or_default()) } {
            div {
                p { (parts::badge(Tone::Notice, &letter.reason)) " " strong { (shortened(&letter.detail, RAW_CHARS)) } }
                p.lead {
                    (time(&letter.timestamp))
                    @if let Some(connector) = &letter.connector { ", from " (connector) }
                    @if let Some(topic) = &letter.topic { " on " code { (shortened(topic, 200)) } }
                    @if let Some(stream) = &letter.stream { ", at stream " (stream) }
                    @if letter.raw_hex.is_some() { "; not all of its bytes are text" }
                }
                pre { (shortened(&letter.raw, RAW_CHARS)) }
            }
            @if can_come_again(&letter.reason) && of.visit.role >= Role::Operator { (button(of, "Send again", which)) }
        }
    }
}

fn button(of: &PipelineVisit, text: &str, which: Markup) -> Markup {
    html! {
        form method="post" action=(urls::dead_letters(of.id())) {
            input type="hidden" name="token" value=(of.visit.form_token());
            (which)
            button { (text) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_of_the_manual_is_explained() {
        let manual =
            include_str!("../../../../docs/dead-letters.md").split("\n## ").nth(1).expect("it begins with the reasons");
        let reasons: Vec<&str> =
            manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
        assert_eq!(reasons, REASONS.map(|(reason, _)| reason));
    }
}

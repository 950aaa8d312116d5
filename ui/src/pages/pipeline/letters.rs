//! A pipeline's dead letters, with their reasons and replay buttons.

use super::PipelineVisit;
use super::resend::ResendOutcome;
use crate::access::Visit;
use crate::live::{self, FAST, Region};
use crate::parts::records::shortened;
use crate::parts::{self, Tone, with_code};
use crate::rest::PageError;
use crate::urls;
use axum::extract::Path;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use maud::{Html, html};
use rarog_api::auth::Role;
use rarog_api::types::{Letter, LetterList, Moment, ReasonCount, is_replayable};
use rarog_api::units::counted;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// Number of dead letters shown.
const SHOWN: usize = 20;

/// Maximum characters shown per dead letter.
const RAW_CHARS: usize = 2000;

/// Each query scans all of a pipeline's dead letters, so the poll interval is this multiple of the query time.
const POLL_INTERVAL_FACTOR: u32 = 20;

/// The refresh interval when there are no new dead letters, since another user may have cleared some.
const IDLE_REFRESH: Duration = Duration::from_secs(15);

/// An explanation and a suggested fix for each reason.
const REASONS: [(&str, &str); 19] = [
    ("bad_json", "The message is not valid JSON. Fix the sender, or set the matching `format:` in `.from`."),
    ("not_object", "The message is JSON, but not an object. Specify in `.from` how to map it to an event."),
    ("no_type", "The event type cannot be determined. Read the topic with a `.from` of the intended type."),
    ("bad_event_time", "The event time cannot be parsed. Specify its format in `.from`."),
    ("bad_field", "A field's value does not match its declared type. Fix the sender or the declaration."),
    ("future", "The event time is too far in the future. Correct the sender's clock."),
    (
        "late",
        "The event arrived after its window, sequence or join had closed. Allow more lateness with `.watermark` or `.allowed_lateness`.",
    ),
    ("eval_limit", "An expression exceeded an evaluation limit. Reduce the computation per event."),
    ("no_key", "A table row has no key. Fix the sender or the `.key`."),
    (
        "bad_command",
        "A command for an alarm lacks its key, or has an invalid `command` or `duration`. Send a corrected one.",
    ),
    ("no_answer", "An `.enrich` request failed. Check its server, or set a `fallback:`."),
    (
        "no_table",
        "A lookup found no row, and its table could not be fetched. Replay it when the table's source is back.",
    ),
    ("bad_text", "The message is not valid UTF-8. Fix the sender."),
    ("no_array", "The message has no array where `each:` expects one."),
    ("too_large", "The message is larger than 1 MiB. Split it into smaller messages."),
    ("bad_line", "The line does not match the file's format."),
    (
        "bad_payload",
        "The message is not valid in the `format:` of its `.from`. Fix the sender, the format or the schema.",
    ),
    ("unknown_alias", "No Sparkplug birth message has defined the metric. Set `rebirth: true`, then replay it."),
    ("undeliverable", "The destination rejected the result or never accepted it."),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct ReasonFilter {
    reason: Option<String>,
}

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let filter: ReasonFilter = visit.query()?;
    let outcome: ResendOutcome = visit.query()?;
    let of = PipelineVisit::of(visit, &id).await?;
    let layout = |[head, letters]: [Html; 2]| {
        html! {
            (head) (of.tabs(urls::dead_letters))
            (outcome.banner())
            section.card aria-labelledby="dead-letters" {
                h2 #dead-letters { "Dead letters" }
                p.lead {
                    "Events that the pipeline could not process and skipped. Replaying one injects it into this pipeline "
                    "only; it is not republished. Fix the cause first, for example in the program."
                }
                (letters)
            }
        }
    };
    Ok(live::page(&of.visit, of.heading(), [of.head(), region(&of, filter)], layout).await)
}

/// Reloads the dead letters when the pipeline's dead-letter count changes.
fn region(of: &PipelineVisit, filter: ReasonFilter) -> Region {
    let next = |(of, filter, last): (PipelineVisit, ReasonFilter, Option<(Duration, u64)>)| async move {
        let count = async || of.now().await.map_or(0, |detail| detail.dead_letters);
        if let Some((pause, counted)) = last {
            let began = Instant::now();
            live::pause_for(pause).await;
            while began.elapsed() < IDLE_REFRESH && count().await == counted {
                live::pause_for(FAST).await;
            }
        }
        let counted = count().await;
        let began = Instant::now();
        let found = of.visit.rest.get(&urls::with_query(&of.path(&format!("/dlq?limit={SHOWN}")), &filter)).await;
        let pause =
            if found.is_ok() { FAST.max(began.elapsed() * POLL_INTERVAL_FACTOR).min(4 * IDLE_REFRESH) } else { FAST };
        let content = found.map(|found| list(&of, &filter, &found));
        Some((content, (of, filter, Some((pause, counted)))))
    };
    Region::from_stream("letters", stream::unfold((of.clone(), filter, None), next).boxed())
}

fn list(of: &PipelineVisit, filter: &ReasonFilter, found: &LetterList) -> Html {
    let dropped: u64 = found.dropped.iter().map(|sum| sum.count).sum();
    html! {
        @for worker in found.silent_workers.iter().flatten() { p.error { "Worker " (worker.worker_id) " is not responding: its dead letters are not listed." } }
        @if found.total == 0 { (parts::empty("No dead letters are stored.")) } @else {
            table #reasons.cards {
                thead { tr {
                    th scope="col" { "Reason" } th.number scope="col" { "Count" } th scope="col" { "First" } th scope="col" { "Last" }
                    th scope="col" { "Action" }
                } }
                tbody { @for sum in &found.reasons { (reason(of, sum)) } }
            }
            h3 #newest {
                @if found.has_more { "The newest " (found.entries.len()) } @else { (counted(found.entries.len(), "dead letter")) }
                @if let Some(reason) = &filter.reason { " with the reason " (reason) " (" a href=(urls::dead_letters(of.id())) { "show all" } ")" }
            }
            ol #entries.letters { @for entry in found.entries.iter().rev() { (letter(of, entry)) } }
        }
        @if dropped > 0 { p { (dropped) " older dead letters were evicted." } }
    }
}

fn time(text: &str) -> Html {
    Moment::parse(text).map(parts::time).unwrap_or_default()
}

fn reason(of: &PipelineVisit, sum: &ReasonCount) -> Html {
    let meaning = REASONS.iter().find(|(reason, _)| *reason == sum.reason).map_or("", |(_, meaning)| meaning);
    html! {
        tr id={ "reason-" (sum.reason) } {
            th scope="row" {
                a href=(urls::with_query(&urls::dead_letters(of.id()), [("reason", &sum.reason)])) { (sum.reason) }
                span.about { (with_code(meaning)) }
            }
            td.number data-label="Count" { (sum.count) }
            td data-label="First" { (time(&sum.first)) }
            td data-label="Last" { (time(&sum.last)) }
            td.wide {
                @if !is_replayable(&sum.reason, Some(&sum.reason)) { span.faint { "cannot be replayed" } }
                @else if of.visit.role < Role::Operator { span.faint { "replay requires the operator role" } }
                @else { (button(of, "Replay all", html! { input type="hidden" name="reason" value=(sum.reason); })) }
            }
        }
    }
}

fn letter(of: &PipelineVisit, letter: &Letter) -> Html {
    let which = html! {
        input type="hidden" name="id" value=(letter.id);
        input type="hidden" name="reason" value=(letter.reason);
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
                    @if let Some((partition, offset)) = letter.partition.zip(letter.position) { ", partition " (partition) ", offset " (offset) }
                    @if let Some(stream) = &letter.stream { ", at stream " (stream) }
                    @if letter.raw_hex.is_some() { "; the payload is not valid UTF-8" }
                }
                pre { (shortened(&letter.raw, RAW_CHARS)) }
            }
            @if is_replayable(&letter.reason, Some(&letter.reason)) && of.visit.role >= Role::Operator { (button(of, "Replay", which)) }
        }
    }
}

fn button(of: &PipelineVisit, text: &str, which: Html) -> Html {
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
    fn reasons_match_manual() {
        let manual = include_str!("../../../../docs/operate/dead-letters.md")
            .split("\n## ")
            .nth(1)
            .expect("it begins with the reasons");
        let reasons: Vec<&str> =
            manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
        assert_eq!(reasons, REASONS.map(|(reason, _)| reason));
    }
}

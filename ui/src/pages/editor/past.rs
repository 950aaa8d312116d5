//! Compares the editor's program with the deployed one on the past of their sources, on a page of its own.

use super::deployment::{CLUSTER, pipeline_path, segment};
use super::{EditorForm, check_role};
use crate::access::Visit;
use crate::frame::Heading;
use crate::live::{self, FAST, Region, RegionContent};
use crate::parts::records::{self, ShownRecord};
use crate::parts::{self, with_code};
use crate::rest::{PageError, RestClient};
use crate::urls;
use axum::http::{HeaderMap, Method};
use axum::response::{Redirect, Response};
use maud::{Html, html};
use rarog_api::extract::RawBody;
use rarog_api::limits::BATCH_BODY_BYTES;
use rarog_api::types::{
    ComparedPeriod, Comparison, ComparisonReport, ComparisonRequest, ComparisonState, ResultExample, StreamComparison,
};
use rarog_lang::input_end::InputEnd;
use rarog_model::ids::Uuid;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

const DEFAULT_SINCE: &str = "7d";

/// The query of the page.
#[derive(Serialize, Deserialize)]
struct ShownComparison {
    worker: String,
    id: Uuid,
    /// For the heading.
    pipeline: String,
}

impl ShownComparison {
    fn path(&self) -> String {
        format!("{CLUSTER}/workers/{}/comparisons/{}", segment(&self.worker), self.id)
    }
}

pub(super) fn fields(form: &EditorForm) -> Html {
    html! {
        div.search {
            label for="since" { "Results since" }
            input #since name="since" value=(form.since) placeholder=(DEFAULT_SINCE) autocapitalize="off" spellcheck="false";
            button #compare name="do" value="compare" formtarget="_blank" { "Compare with the deployed program" }
        }
    }
}

pub(super) async fn start(rest: &RestClient, form: &EditorForm) -> Result<Redirect, PageError> {
    let since = if form.since.trim().is_empty() { DEFAULT_SINCE } else { form.since.trim() };
    let period = ComparedPeriod { since: since.into(), until: None, end: InputEnd::Close };
    let request = ComparisonRequest { source: form.source.clone(), connectors: Vec::new(), period };
    let Comparison { id, worker_id, .. } = rest.post(&format!("{}/comparisons", pipeline_path(form)?), request).await?;
    let pipeline = format!("{}/{}", form.group.trim(), form.name.trim());
    let shown = ShownComparison { worker: worker_id.unwrap_or_default(), id, pipeline };
    Ok(Redirect::to(&urls::with_query(urls::COMPARISON, shown)))
}

pub async fn page(visit: Visit) -> Result<Response, PageError> {
    check_role(&visit)?;
    let ShownComparison { pipeline, .. } = visit.query()?;
    let regions = [
        Region::polled("comparison", FAST, &visit, content),
        Region::polled("cancellation", FAST, &visit, cancellation),
    ];
    let layout = |[content, cancellation]: [Html; 2]| html! { h1 { "What the edit of " (pipeline) " would have done" } section.card { (content) (cancellation) } };
    Ok(live::page(&visit, Heading { title: "Comparison", section: urls::EDITOR }, regions, layout).await)
}

pub async fn cancel(
    visit: Visit,
    headers: HeaderMap,
    RawBody(body): RawBody<BATCH_BODY_BYTES>,
) -> Result<Redirect, PageError> {
    let _: IgnoredAny = visit.form(&headers, &body)?;
    let shown: ShownComparison = visit.query()?;
    let _: Comparison = visit.rest.send(Method::DELETE, &shown.path(), ()).await?;
    Ok(Redirect::to(&urls::with_query(urls::COMPARISON, shown)))
}

async fn content(visit: Visit) -> RegionContent {
    let shown: ShownComparison = visit.query()?;
    let Comparison { state, progress, report, error, .. } = visit.rest.get(&shown.path()).await?;
    Ok(html! {
        @match state {
            ComparisonState::Queued => p role="status" { "Waiting for another comparison on " (shown.worker) "." },
            ComparisonState::Running => p role="status" { "Compared so far: " (parts::with_times(&progress.to_string())) "." },
            ComparisonState::Cancelled => (parts::empty("The comparison was cancelled.")),
            ComparisonState::Failed => p.error { (parts::sentence(&error.unwrap_or_default())) },
            ComparisonState::Done => (differences(&report.unwrap_or_default())),
        }
    })
}

/// Is a region of its own, so that it is not replaced during a click.
async fn cancellation(visit: Visit) -> RegionContent {
    let shown: ShownComparison = visit.query()?;
    let comparison = visit.rest.get::<Comparison>(&shown.path()).await;
    Ok(html! {
        @if comparison.is_ok_and(|comparison| !comparison.state.has_ended()) {
            form method="post" action=(urls::with_query(urls::COMPARISON, shown)) {
                input type="hidden" name="token" value=(visit.form_token());
                button #cancel { "Cancel" }
            }
        }
    })
}

fn differences(report: &ComparisonReport) -> Html {
    html! {
        p { "The input had " (report.input()) "." }
        @if !report.notes.is_empty() { ul.problems { @for note in &report.notes { li { (with_code(note)) } } } }
        @for stream in &report.streams { h2 { (stream.stream) } p { (stream.summary()) } (examples(stream)) }
    }
}

fn examples(stream: &StreamComparison) -> Html {
    let table = |title: &str, line: fn(&ResultExample) -> Option<&String>| {
        let results = Vec::from_iter(stream.examples.iter().filter_map(line).map(|line| ShownRecord::of(line)));
        html! { @if !results.is_empty() { h3 { (title) } (records::table(&format!("{}: {title}", stream.stream), &results, None)) } }
    };
    html! {
        (table("The first new results", |of| of.before.as_ref().xor(of.now.as_ref()).and(of.now.as_ref())))
        (table("The first results that are gone", |of| of.before.as_ref().xor(of.now.as_ref()).and(of.before.as_ref())))
        (table("The first changed results, before", |of| of.now.as_ref().and(of.before.as_ref())))
        (table("The first changed results, now", |of| of.before.as_ref().and(of.now.as_ref())))
    }
}

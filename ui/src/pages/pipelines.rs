//! The pipeline list, with sorting, pagination and filtering by name or worker.

use crate::access::Visit;
use crate::frame::Heading;
use crate::live::{self, Region, RegionContent, SLOW};
use crate::parts::activity::{NOTHING, lag};
use crate::parts::{self, PAGE_LINES};
use crate::rest::{PageError, RestClient};
use crate::urls;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::types::{Activity, PipelineList, PipelineOrder, PipelineSummary};
use rarog_api::units::{percent, short};
use serde::{Deserialize, Serialize};

/// The list's query parameters, shared by the page and the REST API.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PipelineFilter {
    sort: PipelineOrder,
    #[serde(skip_serializing_if = "String::is_empty")]
    filter: String,
    worker: Option<String>,
    offset: Option<usize>,
}

pub async fn page(visit: Visit) -> Result<Response, PageError> {
    let query: PipelineFilter = visit.query()?;
    let list = Region::polled("list", SLOW, &(visit.rest.clone(), query.clone()), list);
    let layout = |[list]: [Html; 1]| {
        html! {
            h1 { "Pipelines" @if let Some(worker) = &query.worker { " of " (worker) } }
            div.card {
                form.search action=(urls::PIPELINES) role="search" {
                    label for="filter" { "Name contains" }
                    input #filter type="search" name="filter" value=(query.filter);
                    @if let Some(worker) = &query.worker { input type="hidden" name="worker" value=(worker); }
                    button { "Filter" }
                }
                (list)
            }
        }
    };
    Ok(live::page(&visit, Heading { title: "Pipelines", section: urls::PIPELINES }, [list], layout).await)
}

async fn list(subject: (RestClient, PipelineFilter)) -> RegionContent {
    let (rest, query) = subject;
    let list: PipelineList =
        rest.overview(&urls::with_query(&format!("/pipelines?limit={PAGE_LINES}"), &query)).await?;
    let url = |offset| urls::with_query(urls::PIPELINES, PipelineFilter { offset: Some(offset), ..query.clone() });
    Ok(html! { (table(&list, &query)) (parts::paging(query.offset.unwrap_or(0), list.total, url)) })
}

/// Renders the pipelines returned for `query`.
pub fn table(list: &PipelineList, query: &PipelineFilter) -> Html {
    if list.total == 0 {
        let is_filtered = !query.filter.is_empty() || query.worker.is_some();
        return parts::empty(if is_filtered {
            "No pipeline matches the filter."
        } else {
            "No pipelines yet. Deploy one: `rarog apply PROGRAM.vpl`"
        });
    }
    let head = |sort: PipelineOrder, name: &str| {
        let direction = if sort == PipelineOrder::Name { "ascending" } else { "descending" };
        let url = urls::with_query(urls::PIPELINES, PipelineFilter { sort, offset: None, ..query.clone() });
        html! { th.number[sort != PipelineOrder::Name] scope="col" aria-sort=[(sort == query.sort).then_some(direction)] { a href=(url) { (name) } } }
    };
    let max_rate =
        list.pipelines.iter().filter_map(|of| of.activity).map(|of| of.events_in_per_second).fold(1e-9, f64::max);
    html! {
        table.cards.sorted {
            thead { tr {
                (head(PipelineOrder::Name, "Pipeline")) th scope="col" { "Status" }
                (head(PipelineOrder::In, "In/s")) (head(PipelineOrder::Out, "Out/s")) (head(PipelineOrder::Cpu, "CPU"))
                (head(PipelineOrder::Lag, "Lag")) (head(PipelineOrder::Dead, "Dead letters"))
            } }
            tbody { @for pipeline in &list.pipelines { (row(pipeline, max_rate)) } }
        }
    }
}

/// Renders a pipeline's sources and sinks.
pub fn sources_and_sinks(pipeline: &PipelineSummary) -> Html {
    let list = |ends: &[String]| html! { @for (place, end) in ends.iter().enumerate() { @if place > 0 { ", " } code { (end) } } };
    html! {
        @if !pipeline.reads.is_empty() { "reads " (list(&pipeline.reads)) }
        @if !pipeline.reads.is_empty() && !pipeline.writes.is_empty() { ", " }
        @if !pipeline.writes.is_empty() { "writes " (list(&pipeline.writes)) }
    }
}

/// `max_rate` is the highest input rate in the list.
fn row(pipeline: &PipelineSummary, max_rate: f64) -> Html {
    let shown = |of: fn(Activity) -> String| pipeline.activity.map_or_else(|| NOTHING.into(), of);
    let activity = pipeline.activity.unwrap_or_default();
    let total =
        |count: Option<u64>| html! { @if let Some(count) = count { span.detail { (parts::total(count)) " total" } } };
    html! {
        tr id={ "pipeline-" (pipeline.id) } {
            th scope="row" {
                a href=(urls::pipeline(pipeline.id)) { (pipeline.name) }
                @if !pipeline.about.is_empty() { span.about { (pipeline.about) } }
                span.detail { (sources_and_sinks(pipeline)) }
            }
            td data-label="Status" {
                (parts::status(pipeline.status))
                @if let Some(badge) = super::alarms::badge(pipeline) { " " (badge) }
                @if let Some(worker) = &pipeline.worker_id { span.detail { "on " (worker) } }
            }
            td.number data-label="In/s" {
                (shown(|of| short(of.events_in_per_second))) (total(pipeline.events_in))
                svg.bar width="64" height="4" aria-hidden="true" {
                    rect width={ (format!("{:.0}", activity.events_in_per_second / max_rate * 100.0)) "%" } height="4" rx="2" {}
                }
            }
            td.number data-label="Out/s" { (shown(|of| short(of.events_out_per_second))) (total(pipeline.events_out)) }
            td.number data-label="CPU" { (shown(|of| percent(of.cpu))) }
            td.number data-label="Lag" { (lag(activity)) }
            td.number data-label="Dead letters" {
                @if pipeline.dead_letters_last_hour == 0 { "0" } @else {
                    a.badge.notice href=(urls::dead_letters(pipeline.id)) aria-label={ (pipeline.dead_letters_last_hour) " dead letters of " (pipeline.name) } {
                        (pipeline.dead_letters_last_hour)
                    }
                }
            }
        }
    }
}

//! A pipeline's tabbed pages, which share a header. The first shows the graph, records, results and last hour.

mod graph;
mod graph_boxes;
pub mod letters;
mod operators;
mod partitions;
pub mod program;
pub mod resend;
mod results;
mod tap;
pub mod why;
mod workers;

use super::{alarms, connectors, pipelines, tables};
use crate::access::Visit;
use crate::frame::Heading;
use crate::live::{self, FAST, Region, RegionContent, SLOW};
use crate::pages::last_hour;
use crate::parts::activity::{self, NOTHING};
use crate::parts::{self, sentence, with_code};
use crate::rest::{PageError, RestClient};
use crate::urls;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::types::{ConnectorState, PipelineDetail, PipelineGraph};
use rarog_api::units::size;
use rarog_model::ids::Uuid;
use std::sync::Arc;
use tap::TapRequest;

/// A request for one of a pipeline's pages.
#[derive(Clone)]
pub struct PipelineVisit {
    pub visit: Visit,
    /// The pipeline's details at the start of the request.
    pub detail: Arc<PipelineDetail>,
}

impl PipelineVisit {
    /// Loads the pipeline with the id from the URL.
    pub async fn of(visit: Visit, id: &str) -> Result<PipelineVisit, PageError> {
        let id = Uuid::parse_str(id).unwrap_or_default();
        Ok(PipelineVisit { detail: Arc::new(detail(&visit.rest, id).await?), visit })
    }

    pub fn id(&self) -> Uuid {
        self.detail.pipeline.id
    }

    /// Returns a REST path under this pipeline.
    pub fn path(&self, below: &str) -> String {
        format!("{}{below}", self.detail.pipeline.path)
    }

    /// Fetches the pipeline's current details.
    async fn now(&self) -> Result<PipelineDetail, PageError> {
        detail(&self.visit.rest, self.id()).await
    }

    pub fn heading(&self) -> Heading<'_> {
        Heading { title: &self.detail.pipeline.name, section: urls::PIPELINES }
    }

    /// Returns the header shared by the pipeline's pages.
    pub fn head(&self) -> Region {
        Region::polled("head", FAST, self, head)
    }

    /// Renders the tab bar with `current` selected.
    pub fn tabs(&self, current: fn(Uuid) -> String) -> Html {
        let id = self.id();
        let tabs = [
            (urls::pipeline(id), "Live"),
            (urls::alarms(id), "Alarms"),
            (urls::why(id), "Why"),
            (urls::dead_letters(id), "Dead letters"),
            (urls::program(id), "Program"),
        ];
        html! {
            nav.tabs aria-label="Pipeline" {
                @for (url, name) in tabs { a href=(url) aria-current=[(url == current(id)).then_some("page")] { (name) } }
            }
        }
    }
}

async fn detail(rest: &RestClient, id: Uuid) -> Result<PipelineDetail, PageError> {
    rest.overview(&format!("/pipelines/{id}")).await.map_err(|error| match error.status {
        StatusCode::NOT_FOUND => {
            PageError::new(error.status, "there is no such pipeline here: it was deleted, or runs elsewhere")
        }
        _ => error,
    })
}

async fn head(of: PipelineVisit) -> RegionContent {
    let detail = of.now().await?;
    let pipeline = &detail.pipeline;
    let letters = pipeline.dead_letters_last_hour.to_string();
    Ok(html! {
        div #name.title {
            h1 { (pipeline.name) }
            p {
                @if let Some(badge) = alarms::badge(pipeline) { (badge) " " }
                span role="status" { (parts::status(pipeline.status)) }
                @if let Some(worker) = &pipeline.worker_id { " on " (worker) }
                @if let Some(since) = pipeline.since { " since " (parts::time(since)) }
            }
        }
        p #about.lead { @if !pipeline.about.is_empty() { span.about { (pipeline.about) } } (pipelines::sources_and_sinks(pipeline)) }
        @if let Some(problem) = &detail.problem {
            div #problem.banner.bad data-title=(pipeline.status.name()) {
                (parts::problem(problem, detail.at))
                @for connector in detail.connectors.iter().filter(|of| of.state == ConnectorState::Disconnected) {
                    @if let Some(error) = &connector.last_error { p { "About " (connector.name) ": " (with_code(&error.to_do)) } }
                }
            }
        }
        @if let Some(note) = &detail.note { div #note.banner.notice { p { (sentence(note)) } } }
        dl #flow.tiles {
            (activity::tiles(pipeline.activity, "per second"))
            (activity::tile("Dead letters", &letters, html! { "in the last hour" }))
            (checkpoint(&detail))
        }
    })
}

fn checkpoint(detail: &PipelineDetail) -> Html {
    let (value, meaning) = match &detail.pipeline.checkpoint {
        Some(stored) => {
            let copies =
                if stored.copies.is_empty() { String::new() } else { format!(", on {}", stored.copies.join(", ")) };
            (format!("{} old", parts::age(stored.at, detail.at)), format!("{}{copies}", size(Some(stored.bytes))))
        }
        None if detail.is_stateful => {
            ("none".into(), "no state is saved: windows and tables are lost in a crash".into())
        }
        None => (NOTHING.into(), "not needed: the pipeline is stateless".into()),
    };
    activity::tile("Last checkpoint", &value, html! { (meaning) })
}

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let tap_request: TapRequest = visit.query()?;
    let of = PipelineVisit::of(visit, &id).await?;
    let view: graph::GraphView = of.visit.query()?;
    let choice: results::ResultChoice = of.visit.query()?;
    let [charts, timeline] = last_hour::regions(&of.visit, Some(of.id()));
    let regions = [
        of.head(),
        graph::region(&of, view.clone()),
        tap::region(&of, &tap_request),
        results::region(&of),
        Region::polled("ends", SLOW, &of, ends),
        charts,
        timeline,
    ];
    let layout = |[head, graph, records, results, ends, charts, timeline]: [Html; 7]| {
        html! {
            (head) (of.tabs(urls::pipeline))
            section.card aria-labelledby="operators" {
                div.title { h2 #operators { "Graph" } (view.controls(&of.visit.url)) }
                p.lead { "One box per source, stream and sink. Select a stream to see its operators, and an operator to see its output." }
                (graph)
            }
            (tap::section(&of, &tap_request, records))
            (results::section(&of, &choice, results))
            (last_hour::section(&of.visit, charts, timeline))
            (ends)
        }
    };
    Ok(live::page(&of.visit, of.heading(), regions, layout).await)
}

async fn ends(of: PipelineVisit) -> RegionContent {
    let detail = of.now().await?;
    // A stopped pipeline has no partitions, and the header already shows the reason.
    let graph: Option<PipelineGraph> = of.visit.rest.get(&of.path("/topology")).await.ok();
    Ok(html! {
        @if let Some(spread) = graph.as_ref().and_then(|graph| graph.spread.as_ref()) { (workers::section(spread)) }
        @if let Some(graph) = graph.filter(|graph| !graph.partitions.is_empty()) { (partitions::section(graph.partitions)) }
        @if !detail.connectors.is_empty() {
            section.card aria-labelledby="connectors" { h2 #connectors { "Connectors" } (connectors::table(&detail.connectors, false)) }
        }
        @if !detail.tables.is_empty() {
            section.card aria-labelledby="tables" {
                h2 #tables { "Tables" }
                p { @for (place, table) in detail.tables.iter().enumerate() { @if place > 0 { ", " } (tables::link(table)) } }
            }
        }
    })
}

//! The overview page: health, alarms, throughput, results, placements and recent events.

use super::alarms;
use super::pipeline::why;
use super::pipelines::{self, PipelineFilter};
use crate::access::Visit;
use crate::frame::Heading;
use crate::live::{self, FAST, Region, RegionContent, SLOW};
use crate::pages::last_hour;
use crate::parts::records::{self, ShownRecord};
use crate::parts::{self, Tone, activity};
use crate::rest::RestClient;
use crate::urls;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use rarog_api::types::{
    CoordinatorSummary, PipelineList, Problem, ServerKind, ServerResults, StatusSummary, WorkerSummary,
};
use rarog_api::units::{counted, percent, short, size};
use rarog_model::state::WorkerStatus;

/// Number of pipelines listed.
const BUSIEST: usize = 10;

/// Number of problems shown initially. The rest are collapsed.
const PROBLEMS: usize = 4;

pub async fn page(visit: Visit) -> Response {
    if visit.ui.settings.draft.is_some() {
        return Redirect::to(urls::EDITOR).into_response();
    }
    let [charts, timeline] = last_hour::regions(&visit, None);
    let regions = [
        Region::polled("status", FAST, &visit.rest, status),
        Region::polled("alarms", SLOW, &visit, alarms::most_urgent),
        Region::polled("results", SLOW, &visit.rest, results),
        Region::polled("busiest", SLOW, &visit.rest, busiest),
        Region::polled("servers", SLOW, &visit.rest, workers),
        Region::polled("leaders", SLOW, &visit.rest, coordinators),
        charts,
        timeline,
    ];
    live::page(&visit, Heading { title: "Overview", section: urls::OVERVIEW }, regions, |[status, alarms, results, busiest, workers, coordinators, charts, timeline]| {
        html! {
            (status)
            (alarms)
            section.card aria-labelledby="latest" { h2 #latest { "Latest results" } (results) }
            (workers)
            section.card aria-labelledby="pipelines" {
                h2 #pipelines { "Pipelines" }
                p.lead { "A pipeline is a running program that processes event streams. The busiest pipelines are listed first." }
                (busiest)
            }
            (last_hour::section(&visit, charts, timeline))
            (coordinators)
        }
    })
    .await
}

/// Returns the heading of the page. It is green only without problems, warnings and active alarms.
fn verdict(status: &StatusSummary) -> (Tone, String) {
    let alarms = status.alarms.unwrap_or_default();
    let of_servers = match status.problem_count {
        0 => (status.warning_count, "warning"),
        count => (count, "problem"),
    };
    let findings = [(alarms.active() as usize, "active alarm"), of_servers].into_iter().filter(|(count, _)| *count > 0);
    let findings: Vec<String> = findings.map(|(count, what)| counted(count, what)).collect();
    match findings.join(", ") {
        findings if status.problem_count > 0 || alarms.raised > 0 => (Tone::Bad, findings),
        findings if !findings.is_empty() => (Tone::Notice, findings),
        _ if status.dead_letters_last_hour > 0 => (Tone::Good, "All pipelines are running".into()),
        _ => (Tone::Good, "All is well".into()),
    }
}

async fn status(rest: RestClient) -> RegionContent {
    let status: StatusSummary = rest.overview("").await?;
    let letters = status.dead_letters_last_hour;
    let (tone, verdict) = verdict(&status);
    let all = [&status.problems[..], &status.warnings].concat();
    let (first, more) = all.split_at(all.len().min(PROBLEMS));
    let list = |problems: &[Problem]| {
        html! {
            ul.problems { @for problem in problems { li {
                (parts::problem(problem, status.at))
                @if let Some(id) = problem.pipeline_id { p { a href=(urls::pipeline(id)) { "View pipeline" } } }
            } } }
        }
    };
    Ok(html! {
        div #verdict class={ "banner " (tone.class()) } data-title=[matches!(tone, Tone::Bad).then_some(&verdict)] {
            div role="status" { h1 { (verdict) } }
            p { (inventory(&status)) }
            @if !first.is_empty() { (list(first)) }
            @if !more.is_empty() {
                details #more-problems {
                    summary { (status.problem_count + status.warning_count - first.len()) " more" }
                    (list(more))
                    p { a href=(urls::PIPELINES) { "All pipelines, with problems listed first" } }
                }
            }
        }
        @if !status.with_dead_letters.is_empty() {
            div #unusable.banner.notice {
                @for of in &status.with_dead_letters {
                    p {
                        strong { (of.pipeline.name) " could not process " (counted(of.count as usize, "event")) }
                        " in the last hour, most recently " (parts::age(of.last, status.at)) " ago. "
                        @if let Some(example) = &of.example { "For example: " (example) ". " }
                        a href=(urls::dead_letters(of.pipeline.id)) { "View dead letters" }
                    }
                }
            }
        }
        dl #flow.tiles {
            (activity::tiles(status.activity, "per second, across all pipelines"))
            @for (name, count) in [("Total events", status.events_in), ("Total results", status.events_out)] {
                (activity::tile(name, &count.map_or_else(|| activity::NOTHING.into(), parts::total), html! { "since the pipelines started" }))
            }
            (activity::tile("Dead letters", &letters.to_string(), html! { "events that could not be processed, in the last hour" }))
        }
    })
}

async fn results(rest: RestClient) -> RegionContent {
    let ServerResults { results, .. } = rest.overview("/results").await?;
    Ok(html! {
        @if results.is_empty() { (parts::empty("No results yet.")) } @else {
            ol.results { @for of in &results { li {
                (parts::time(of.at))
                a href=(urls::pipeline(of.pipeline.id)) { (of.pipeline.name) ": " (of.stream) }
                (records::inline(&ShownRecord::of(&of.result).data))
                span.why { @if let Some(reference) = &of.reference { (why::link(of.pipeline.id, reference)) } }
            } } }
        }
    })
}

/// `3 pipelines on 2 workers, 3 coordinators.`
fn inventory(status: &StatusSummary) -> String {
    let pipelines = match status.distinct_pipeline_count {
        count if count == status.pipeline_count => counted(count, "pipeline"),
        count => format!("{} ({} with replicas)", counted(count, "pipeline"), status.pipeline_count),
    };
    let there_is = match status.kind {
        ServerKind::Coordinator => {
            format!(
                "{pipelines}, {}, {}",
                counted(status.workers.len(), "worker"),
                counted(status.coordinators.len(), "coordinator")
            )
        }
        ServerKind::Worker => format!("{pipelines} on {}", status.name),
        ServerKind::Run => format!("{pipelines} in one process ({})", status.name),
    };
    match status.under_way {
        0 => format!("{there_is}."),
        count => format!("{there_is}. {} starting or migrating.", counted(count, "pipeline")),
    }
}

async fn busiest(rest: RestClient) -> RegionContent {
    let list: PipelineList = rest.overview(&format!("/pipelines?limit={BUSIEST}")).await?;
    let count = rest.overview::<StatusSummary>("").await?.distinct_pipeline_count;
    Ok(html! {
        (pipelines::table(&list, &PipelineFilter::default()))
        @if list.total > BUSIEST { p { a #all-pipelines href=(urls::PIPELINES) { "All " (counted(count, "pipeline")) } } }
    })
}

async fn workers(rest: RestClient) -> RegionContent {
    let status: StatusSummary = rest.overview("").await?;
    Ok(html! {
        @if status.kind == ServerKind::Coordinator {
            section.card aria-labelledby="workers" {
                h2 #workers { "Workers" }
                p.lead { "Workers run the pipelines. If a worker fails, its pipelines fail over to the others." }
                @if status.workers.is_empty() { (parts::empty("No workers yet. Start one: `rarog worker --coordinator URL`")) } @else {
                    table.cards {
                        thead { tr {
                            th scope="col" { "Worker" } th scope="col" { "Status" } th scope="col" { "Pipelines" }
                            th.number scope="col" { "In/s" } th.number scope="col" { "CPU" } th.number scope="col" { "Memory" }
                        } }
                        tbody { @for of in &status.workers { (worker(of)) } }
                    }
                }
            }
        }
    })
}

async fn coordinators(rest: RestClient) -> RegionContent {
    let status: StatusSummary = rest.overview("").await?;
    Ok(html! {
        @if status.kind == ServerKind::Coordinator {
            section.card aria-labelledby="coordinators" {
                h2 #coordinators { "Coordinators" }
                p.lead { "Coordinators assign pipelines to workers. Events do not pass through them." }
                table.cards {
                    thead { tr { th scope="col" { "Coordinator" } th scope="col" { "Status" } } }
                    tbody { @for of in &status.coordinators { (coordinator(of)) } }
                }
            }
        }
    })
}

fn worker(worker: &WorkerSummary) -> Html {
    let (tone, status) = match worker.status {
        WorkerStatus::Ready => (Tone::Good, "ready"),
        WorkerStatus::Registering => (Tone::Notice, "registering"),
        WorkerStatus::Draining => (Tone::Notice, "draining"),
        WorkerStatus::Unhealthy => (Tone::Bad, "unhealthy"),
    };
    html! {
        tr id={ "worker-" (worker.id) } {
            th scope="row" {
                a href=(urls::with_query(urls::PIPELINES, [("worker", &worker.id)])) { (worker.id) }
                span.detail { (worker.address) }
            }
            td data-label="Status" { (parts::badge(tone, status)) span.detail { "since " (parts::time(worker.since)) } }
            td.wide data-label="Pipelines" { (parts::pipelines(&worker.pipelines, worker.pipeline_count)) }
            td.number data-label="In/s" { (short(worker.activity.events_in_per_second)) }
            td.number data-label="CPU" { (percent(worker.activity.cpu)) }
            td.number data-label="Memory" {
                @if let Some(memory) = worker.memory { (size(Some(memory.bytes))) span.detail { "of " (size(Some(memory.limit_bytes))) } } @else { (activity::NOTHING) }
            }
        }
    }
}

fn coordinator(coordinator: &CoordinatorSummary) -> Html {
    let (tone, status) = match coordinator.is_heard {
        _ if coordinator.is_leader => (Tone::Good, "leader"),
        Some(true) => (Tone::Good, "follower"),
        Some(false) => (Tone::Bad, "not responding"),
        None if coordinator.is_current => (Tone::Notice, "has no leader"),
        None => (Tone::Plain, "unknown"),
    };
    html! {
        tr {
            th scope="row" { "coordinator " (coordinator.id) @if coordinator.is_current { " (this one)" } span.detail { (coordinator.address) } }
            td data-label="Status" { (parts::badge(tone, status)) }
        }
    }
}

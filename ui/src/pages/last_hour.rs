//! Charts and the timeline of the last hour, for all pipelines or a single one.

use crate::access::Visit;
use crate::live::{Region, RegionContent, SLOW};
use crate::parts::chart::{Chart, ChartLine, sign};
use crate::{parts, urls};
use maud::{Html, html};
use rarog_api::types::{History, TimelineEntry};
use rarog_api::units::{percent, short, span};
use rarog_model::ids::Uuid;
use serde::Deserialize;
use std::time::Duration;

/// Number of timeline entries shown initially. Older ones are collapsed.
const NEWEST: usize = 8;

/// The chart refresh interval, even if the history's steps are longer.
const CHARTS: Duration = Duration::from_secs(3);

/// The ranges that are offered, in minutes.
const RANGES: [u64; 3] = [2, 15, 60];

/// The request, and the pipeline to show or `None` for all.
type HistorySubject = (Visit, Option<Uuid>);

#[derive(Deserialize)]
struct ChartRange {
    minutes: Option<u64>,
}

/// Returns the chart and timeline regions.
pub fn regions(visit: &Visit, pipeline: Option<Uuid>) -> [Region; 2] {
    let subject = (visit.clone(), pipeline);
    [Region::polled("charts", CHARTS, &subject, charts), Region::polled("timeline", SLOW, &subject, timeline)]
}

/// Renders the section that contains both regions.
pub fn section(visit: &Visit, charts: Html, timeline: Html) -> Html {
    let chosen = visit.query::<ChartRange>().ok().and_then(|range| range.minutes);
    let link = |minutes: Option<u64>| {
        let url = urls::with_parameter(&visit.url, "minutes", minutes.map(|minutes| minutes.to_string()));
        html! { a href={ (url) "#last-hour" } aria-current=[(minutes == chosen).then_some("true")] {
            @if let Some(minutes) = minutes { (minutes) " min" } @else { "All" }
        } }
    };
    html! {
        section.card aria-labelledby="last-hour" {
            div.title {
                h2 #last-hour { "History, up to an hour" }
                nav.choices aria-label="Range of the charts" { @for minutes in RANGES { (link(Some(minutes))) } (link(None)) }
            }
            (charts) h3 { "Timeline" } (timeline)
        }
    }
}

fn path(pipeline: Option<Uuid>) -> String {
    pipeline.map_or_else(|| "/history".into(), |id| format!("/pipelines/{id}/history"))
}

async fn charts((visit, pipeline): HistorySubject) -> RegionContent {
    let range = visit.query::<ChartRange>()?.minutes;
    let history: &History = &visit.rest.overview(&path(pipeline)).await?;
    let small = |title, class, values, unit, least| {
        Chart {
            title,
            history,
            lines: vec![ChartLine { name: "Value", class, values }],
            marks: &[],
            unit,
            least,
            height: 64,
            range,
        }
        .figure()
    };
    let lines = vec![
        ChartLine { name: "Events in", class: "in", values: &history.events_in_per_second },
        ChartLine { name: "Results out", class: "out", values: &history.events_out_per_second },
    ];
    let of_letters = format!("Dead letters per {}", span(Some(history.step_ms as i64)));
    Ok(html! {
        (Chart { title: "Per second", history, lines, marks: &history.timeline, unit: short, least: 2.0, height: 130, range }.figure())
        div.charts {
            (small("CPU (% of one core)", "in", &history.cpu, percent, 0.02))
            @if history.lag_ms.iter().any(Option::is_some) { (small("Lag", "in", &history.lag_ms, lag, 100.0)) }
            (small(&of_letters, "dead", &history.dead_letters, |count| if count < 10.0 { format!("{count}") } else { short(count) }, 2.0))
        }
    })
}

/// Formats a lag, with a decimal below 10 s so that axis midpoints such as 1.5 s are exact.
fn lag(ms: f64) -> String {
    if (1e3..1e4).contains(&ms) { format!("{:.1} s", ms / 1e3) } else { span(Some(ms as i64)) }
}

async fn timeline((visit, pipeline): HistorySubject) -> RegionContent {
    let mut entries = visit.rest.overview::<History>(&path(pipeline)).await?.timeline;
    entries.reverse();
    let (newest, older) = entries.split_at(entries.len().min(NEWEST));
    let list = |entries: &[TimelineEntry]| html! { ol.timeline { @for entry in entries { (line(entry, pipeline)) } } };
    Ok(html! {
        @if newest.is_empty() { (parts::empty("No faults, migrations or deployments.")) } @else { (list(newest)) }
        @if !older.is_empty() { details #older { summary { (older.len()) " earlier" } (list(older)) } }
    })
}

fn line(entry: &TimelineEntry, shown: Option<Uuid>) -> Html {
    let (sign, class, name) = sign(entry.kind);
    let link = entry.pipeline_id.filter(|id| Some(*id) != shown).zip(entry.what.split_once(": "));
    html! {
        li {
            (parts::time(entry.at))
            span class={ "kind " (class) } { span aria-hidden="true" { (sign) " " } (name) }
            span { @if let Some((id, (name, what))) = link { a href=(urls::pipeline(id)) { (name) } ": " (what) } @else { (entry.what) } }
        }
    }
}

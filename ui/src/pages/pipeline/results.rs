//! The recent results of a pipeline: charts and a sortable table for each stream.

use super::{PipelineVisit, why};
use crate::live::{Region, RegionContent, SLOW};
use crate::parts::records::{self, ShownRecord};
use crate::parts::sorting::Sorting;
use crate::parts::value_chart::{self, ChartMark};
use crate::parts::{self, chart};
use crate::urls;
use maud::{Html, html};
use rarog_api::types::{LatestResults, MAX_RECENT_RESULTS, Moment, StreamResults, TimelineKind};
use rarog_api::units::counted;
use serde::Deserialize;

/// Maximum number of streams whose results are shown.
const STREAMS: usize = 20;

/// The table lengths that are offered. The first is the default.
const ROWS: [usize; 3] = [10, 50, MAX_RECENT_RESULTS];

const FRAGMENT: &str = "#latest";

/// The query parameters of the section.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ResultChoice {
    rows: Option<usize>,
    /// The charts show the keys that contain this text.
    keys: String,
}

pub fn region(of: &PipelineVisit) -> Region {
    Region::polled("results", SLOW, of, results)
}

pub fn section(of: &PipelineVisit, choice: &ResultChoice, results: Html) -> Html {
    let link = |rows: usize| {
        let url = urls::with_parameter(&of.visit.url, "rows", Some(rows.to_string()));
        html! { a href={ (url) (FRAGMENT) } aria-current=[(choice.rows.unwrap_or(ROWS[0]) == rows).then_some("true")] { (rows) " rows" } }
    };
    html! {
        section.card aria-labelledby="latest" {
            div.title { h2 #latest { "Latest results" } nav.choices aria-label="Length of the tables" { @for rows in ROWS { (link(rows)) } } }
            form.search action={ (urls::pipeline(of.id())) (FRAGMENT) } {
                label for="keys" { "Chart keys that contain" }
                input #keys type="search" name="keys" value=(choice.keys) autocapitalize="off" spellcheck="false";
                button { "Show" }
            }
            (results)
        }
    }
}

async fn results(of: PipelineVisit) -> RegionContent {
    let choice: ResultChoice = of.visit.query()?;
    let sorting = of.visit.query::<Sorting>()?.on_page(&of.visit.url, FRAGMENT);
    let LatestResults { mut streams } =
        of.visit.rest.get(&of.path(&format!("/results?limit={MAX_RECENT_RESULTS}"))).await?;
    streams.sort_by_key(|stream| stream.results.is_empty());
    let shown = |stream: &StreamResults| {
        let results: Vec<ShownRecord> = stream.results.iter().map(|line| ShownRecord::of(line)).collect();
        let edits = edits(stream, &results);
        let (sign, class, _) = chart::sign(TimelineKind::Deployment);
        let marks = Vec::from_iter(edits.iter().map(|(at, name)| ChartMark { at: *at, name, sign, class }));
        let charts = value_chart::charts(&results, &stream.key, &choice.keys, &marks);
        let linked = |(index, result)| ShownRecord {
            why: stream.references.get(index).map(|reference: &String| why::link(of.id(), reference)),
            revision: if stream.counts.len() > 1 { stream.revisions.get(index).copied() } else { None },
            ..result
        };
        let mut newest: Vec<_> =
            results.into_iter().enumerate().rev().take(choice.rows.unwrap_or(ROWS[0])).map(linked).collect();
        sorting.apply(&mut newest);
        html! { (charts) (records::table(&format!("Results of {}", stream.stream), &newest, Some(&sorting))) }
    };
    Ok(html! {
        @if streams.is_empty() { (parts::empty("No results: the pipeline is not running, or no stream has an `.emit` or a `.to`.")) }
        @for stream in streams.iter().take(STREAMS) { div id={ "results-" (stream.stream) } {
            h3 { (stream.stream) }
            @if stream.counts.len() > 1 {
                p.detail { @for count in &stream.counts {
                    "Revision " (count.revision) ": " (counted(count.results as usize, "result")) " from " (parts::time(count.since)) ". "
                } }
            }
            @if stream.results.is_empty() { (parts::empty("No results since the pipeline started on its current worker.")) } @else { (shown(stream)) }
        } }
        @if streams.len() > STREAMS { p { "And " (streams.len() - STREAMS) " more streams: select them in the graph." } }
    })
}

/// Returns the event time of the first result after each edit, and its revision.
fn edits(stream: &StreamResults, results: &[ShownRecord]) -> Vec<(Moment, String)> {
    let firsts =
        stream.revisions.array_windows().zip(results.iter().skip(1)).filter(|([before, now], _)| before != now);
    let mark = |([_, revision], first): (&[u64; 2], &ShownRecord)| {
        Some((Moment::parse(first.timestamp.as_deref()?)?, format!("revision {revision}")))
    };
    firsts.filter_map(mark).collect()
}

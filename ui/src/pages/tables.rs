//! Tables and views, and their rows by key.

use super::ListOffset;
use super::pipeline::PipelineVisit;
use crate::access::Visit;
use crate::frame::Heading;
use crate::live::{self, Region, RegionContent, SLOW};
use crate::parts::records::{self, ShownRecord};
use crate::parts::sorting::Sorting;
use crate::parts::{self, PAGE_LINES};
use crate::rest::{PageError, RestClient};
use crate::urls;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use indexmap::IndexMap;
use maud::{Html, html};
use rarog_api::seams::Clock;
use rarog_api::seams::real::SystemClock;
use rarog_api::types::{MAX_ROWS, Moment, RowPage, TableList, TableSummary};
use rarog_api::units::counted;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::Instant;

/// A row query sorts the table and blocks its pipeline, so the poll interval is this multiple of the query time.
const POLL_INTERVAL_FACTOR: u32 = 100;

const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

pub async fn page(visit: Visit) -> Result<Response, PageError> {
    let list = Region::polled("list", 2 * SLOW, &(visit.rest.clone(), visit.query()?), list);
    let layout = |[list]: [Html; 1]| {
        html! {
            h1 { "Tables" }
            div.card { p.lead { "A table stores the latest row for each key, for lookups by pipelines. A view is computed from tables." } (list) }
        }
    };
    Ok(live::page(&visit, Heading { title: "Tables", section: urls::TABLES }, [list], layout).await)
}

async fn list(subject: (RestClient, ListOffset)) -> RegionContent {
    let (rest, ListOffset { offset }) = subject;
    let list: TableList = rest.overview(&format!("/tables?limit={PAGE_LINES}&offset={offset}")).await?;
    Ok(html! {
        @if list.total == 0 { (parts::empty("No program declares a `table` or `view`.")) } @else {
            table.cards {
                thead { tr { th scope="col" { "Name" } th scope="col" { "Kind" } th scope="col" { "Key" } th scope="col" { "Pipeline" } } }
                tbody { @for table in &list.tables { tr {
                    th scope="row" { (link(table)) }
                    td data-label="Kind" { (kind(table)) }
                    td data-label="Key" { (table.key.join(", ")) }
                    td.wide data-label="Pipeline" { (parts::pipeline(&table.pipeline)) }
                } } }
            }
        }
        (parts::paging(offset, list.total, |offset| urls::with_query(urls::TABLES, [("offset", offset)])))
    })
}

/// A link to the rows of a table.
pub fn link(table: &TableSummary) -> Html {
    html! { a href=(urls::rows(table.pipeline.id, &table.table)) { (table.table) } }
}

fn kind(table: &TableSummary) -> &'static str {
    if table.is_view { "view" } else { "table" }
}

/// Which rows are shown.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct RowFilter {
    #[serde(skip_serializing_if = "String::is_empty")]
    key: String,
    offset: usize,
}

pub async fn rows_page(visit: Visit, Path((id, name)): Path<(String, String)>) -> Result<Response, PageError> {
    let filter: RowFilter = visit.query()?;
    let of = PipelineVisit::of(visit, &id).await?;
    let missing =
        || PageError::new(StatusCode::NOT_FOUND, format!("pipeline {} has no table {name}", of.detail.pipeline.name));
    let table = of.detail.tables.iter().find(|table| table.table == name).ok_or_else(missing)?;
    let next = |(visit, table, filter, pause): (Visit, TableSummary, RowFilter, Duration)| async move {
        live::pause_for(pause).await;
        let began = Instant::now();
        let content = rows(&visit, &table, &filter).await;
        let pause = if content.is_ok() {
            (began.elapsed() * POLL_INTERVAL_FACTOR).clamp(SLOW, MAX_POLL_INTERVAL)
        } else {
            SLOW
        };
        Some((content, (visit, table, filter, pause)))
    };
    let rows = Region::from_stream(
        "rows",
        stream::unfold((of.visit.clone(), table.clone(), filter.clone(), Duration::ZERO), next).boxed(),
    );
    let layout = |[rows]: [Html; 1]| {
        html! {
            h1 { (table.table) }
            p.lead { "A " (kind(table)) " of " (parts::pipeline(&table.pipeline)) }
            div.card {
                @if !table.key.is_empty() {
                    form.search role="search" {
                        label for="key" { "Key (" (table.key.join(", ")) ")" }
                        input #key type="search" name="key" value=(filter.key) aria-describedby=[(table.key.len() > 1).then_some("parts")];
                        button { "Look up" }
                    }
                    @if table.key.len() > 1 { p.lead #parts { "Enter the first key field, or several fields as " code { "[\"a\", 1]" } "." } }
                }
                (rows)
            }
        }
    };
    Ok(live::page(&of.visit, Heading { title: &table.table, section: urls::TABLES }, [rows], layout).await)
}

async fn rows(visit: &Visit, table: &TableSummary, filter: &RowFilter) -> RegionContent {
    let sorting = visit.query::<Sorting>()?.on_page(&visit.url, "");
    // The API orders rows only by key, so another order needs all of them.
    let (offset, limit) = if sorting.sort.is_some() { (0, MAX_ROWS) } else { (filter.offset, PAGE_LINES) };
    let path = urls::with_query(&table.path, RowFilter { offset, ..filter.clone() });
    let found: RowPage = visit.rest.get(&urls::with_query(&path, [("limit", limit)])).await?;
    let reachable = if sorting.sort.is_some() { found.rows.len() } else { found.total };
    let declared: Vec<&str> = found.table.key.iter().chain(&found.table.fields).map(|name| &**name).collect();
    let record = |row: Map<String, Value>| {
        let mut data: IndexMap<String, Value> = row.into_iter().collect();
        data.sort_by_cached_key(|field, _| declared.iter().position(|known| *known == field).unwrap_or(usize::MAX));
        ShownRecord { why: None, revision: None, timestamp: None, data }
    };
    let mut rows: Vec<ShownRecord> = found.rows.into_iter().map(record).collect();
    sorting.apply(&mut rows);
    let rows: Vec<ShownRecord> = rows.into_iter().skip(filter.offset - offset).take(PAGE_LINES).collect();
    let url = |offset: usize| urls::with_parameter(&visit.url, "offset", Some(offset.to_string()));
    Ok(html! {
        p #count {
            (counted(found.total, "row")) @if !filter.key.is_empty() { " with this key" }
            ", as of " (parts::time(Moment(SystemClock.now_ms()))) "."
            @if !filter.key.is_empty() {
                @if found.total == 0 { " Enter the key as it appears in the rows, without quotes." }
                " " a href=(urls::rows(table.pipeline.id, &table.table)) { "Show all" }
            }
            @if reachable < found.total { " Only the first " (reachable) " rows in the order of the key are sorted." }
            @if found.loading { " The initial load is still in progress." }
        }
        @if !rows.is_empty() { (records::table("Rows", &rows, Some(&sorting))) }
        (parts::paging(filter.offset, reachable, url))
    })
}

//! The connectors page: state, throughput, and the last error with a suggested fix.

use super::ListOffset;
use crate::access::Visit;
use crate::frame::Heading;
use crate::live::{self, Region, RegionContent, SLOW};
use crate::parts::{self, PAGE_LINES, Tone, with_code};
use crate::rest::{PageError, RestClient};
use crate::urls;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::types::{ConnectorList, ConnectorState, ConnectorSummary};
use rarog_api::units::short;

pub async fn page(visit: Visit) -> Result<Response, PageError> {
    let list = Region::polled("list", SLOW, &(visit.rest.clone(), visit.query()?), list);
    let layout = |[list]: [Html; 1]| {
        html! {
            h1 { "Connectors" }
            div.card { p.lead { "The brokers, servers and files that pipelines use as sources and sinks." } (list) }
        }
    };
    Ok(live::page(&visit, Heading { title: "Connectors", section: urls::CONNECTORS }, [list], layout).await)
}

async fn list(subject: (RestClient, ListOffset)) -> RegionContent {
    let (rest, ListOffset { offset }) = subject;
    let list: ConnectorList = rest.overview(&format!("/connectors?limit={PAGE_LINES}&offset={offset}")).await?;
    Ok(html! {
        @if list.total == 0 { (parts::empty("No pipeline has a connector.")) } @else { (table(&list.connectors, true)) }
        (parts::paging(offset, list.total, |offset| urls::with_query(urls::CONNECTORS, [("offset", offset)])))
    })
}

/// Renders a table of connectors, optionally with the pipelines that use them.
pub fn table(connectors: &[ConnectorSummary], with_pipelines: bool) -> Html {
    html! {
        table.cards {
            thead { tr {
                th scope="col" { "Connector" } th scope="col" { "State" }
                th.number scope="col" { "Received/s" } th.number scope="col" { "Sent/s" }
                @if with_pipelines { th scope="col" { "Used by" } }
                th scope="col" { "Last error" }
            } }
            tbody { @for connector in connectors { (row(connector, with_pipelines)) } }
        }
    }
}

fn row(connector: &ConnectorSummary, with_pipelines: bool) -> Html {
    let (tone, state, meaning) = match connector.state {
        ConnectorState::Connected => (Tone::Good, "connected", ""),
        ConnectorState::Connecting => {
            (Tone::Notice, "connecting", "sources wait until their pipeline's sinks are ready")
        }
        ConnectorState::Disconnected => (Tone::Bad, "not connected", ""),
        ConnectorState::Unknown => (Tone::Plain, "unknown", "its pipelines report no metrics"),
        ConnectorState::OnRequest => (Tone::Plain, "on request", "queried by .enrich"),
        ConnectorState::Unused => (Tone::Plain, "not used", ""),
    };
    html! {
        tr {
            th scope="row" { (connector.name) span.detail { (connector.kind) " " (connector.address) } @for topic in &connector.topics { code.detail { (topic) } } }
            td data-label="State" { (parts::badge(tone, state)) span.detail { (meaning) } }
            td.number data-label="Received/s" { (short(connector.received_per_second)) }
            td.number data-label="Sent/s" { (short(connector.sent_per_second)) }
            @if with_pipelines { td.wide data-label="Used by" { (parts::pipelines(&connector.pipelines, connector.pipeline_count)) } }
            td.wide data-label="Last error" {
                @match &connector.last_error {
                    None => span.faint { "none" },
                    Some(error) if connector.state != ConnectorState::Disconnected => {
                        (error.what) span.detail { "Last seen " (parts::time(error.at)) }
                    },
                    Some(error) => { strong { (error.what) } span.about { "What to do: " (with_code(&error.to_do)) } },
                }
            }
        }
    }
}

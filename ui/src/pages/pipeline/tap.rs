//! A live view of an operator's output, with an optional filter.
//!
//! Invariant: the worker samples records at a readable rate, so a page's cost is independent of the event rate.

use super::PipelineVisit;
use crate::live::{self, FAST, Region, RegionContent};
use crate::parts::records::{self, ShownRecord, shortened};
use crate::rest::PageError;
use crate::{parts, urls};
use axum::body::Body;
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use maud::{Html, html};
use rarog_api::types::PipelineGraph;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Number of records shown, and requested per second.
const SHOWN: usize = 10;

/// The tap's query parameters, shared by the page and the REST API.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TapRequest {
    /// The selected operator.
    pub operator: Option<usize>,
    #[serde(rename = "where", skip_serializing_if = "is_blank")]
    condition: String,
}

fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}

/// Renders the filter form and the records, or nothing if no operator is selected.
pub fn section(of: &PipelineVisit, request: &TapRequest, records: Html) -> Html {
    let url = urls::pipeline(of.id());
    html! {
        @if let Some(operator) = request.operator {
            section #passing.card aria-labelledby="passing-title" {
                div.title { h2 #passing-title { "Live records" } a href=(urls::with_parameter(&of.visit.url, "operator", None)) { "Close" } }
                form.search action={ (url) "#passing" } {
                    input type="hidden" name="operator" value=(operator);
                    label for="where" { "Condition" }
                    input #where name="where" value=(request.condition) placeholder="sensor == \"s1\" and celsius > 60" autocapitalize="off" spellcheck="false";
                    button { "Filter" }
                    (parts::freeze())
                }
                (records)
            }
        }
    }
}

/// Returns the live records region, which reconnects if the pipeline moves to another worker.
pub fn region(of: &PipelineVisit, request: &TapRequest) -> Region {
    if request.operator.is_none() {
        return Region::from_stream("records", stream::iter([Ok(Html::default())]).boxed());
    }
    let reader = TapReader {
        of: of.clone(),
        request: request.clone(),
        open: None,
        operator: String::new(),
        seen: SeenRecords::default(),
    };
    let next = |(mut reader, pause): (TapReader, Duration)| async move {
        live::pause_for(pause).await;
        let content = reader.next().await;
        let pause = if reader.open.is_some() { Duration::ZERO } else { FAST };
        Some((content, (reader, pause)))
    };
    Region::from_stream("records", stream::unfold((reader, Duration::ZERO), next).boxed())
}

struct TapReader {
    of: PipelineVisit,
    request: TapRequest,
    open: Option<Body>,
    /// The operator's description.
    operator: String,
    seen: SeenRecords,
}

/// An incremental parser for server-sent events, with the records received so far.
#[derive(Default)]
struct SeenRecords {
    /// The newest first.
    records: VecDeque<ShownRecord>,
    has_missed: bool,
    /// An incomplete line.
    rest: Vec<u8>,
    /// Whether the current event is a warning about missed records.
    is_warning: bool,
}

impl SeenRecords {
    fn feed(&mut self, bytes: &[u8]) {
        for fragment in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.rest.extend_from_slice(fragment);
            if !fragment.ends_with(b"\n") {
                return;
            }
            let line = std::mem::take(&mut self.rest);
            match String::from_utf8_lossy(&line).trim_end().split_once(':') {
                Some(("event", _)) => (self.is_warning, self.has_missed) = (true, true),
                Some(("data", record)) if !self.is_warning => {
                    self.records.truncate(SHOWN - 1);
                    self.records.push_front(ShownRecord::of(record));
                }
                Some(_) => {}
                None => self.is_warning = false,
            }
        }
    }
}

impl TapReader {
    async fn connect(&mut self) -> Result<Body, PageError> {
        let rest = &self.of.visit.rest;
        let path = self.of.path(&format!("/tap?per_second={SHOWN}"));
        let graph: PipelineGraph = rest.get(&self.of.path("/topology")).await?;
        let operator = self.request.operator.and_then(|id| graph.operators.get(id));
        let operator = operator.map(|operator| shortened(&operator.operation, 400)).unwrap_or_default();
        // Keep the records after a migration, but not if a new program gives the id to a different operator.
        let records = if operator == self.operator { std::mem::take(&mut self.seen.records) } else { VecDeque::new() };
        (self.operator, self.seen) = (operator, SeenRecords { records, ..SeenRecords::default() });
        rest.follow(&urls::with_query(&path, &self.request)).await
    }

    /// Reads for one second, or less right after connecting.
    async fn next(&mut self) -> RegionContent {
        let (mut body, time) = match self.open.take() {
            Some(body) => (body, FAST),
            None => (self.connect().await?, FAST / 4),
        };
        let deadline = live::aligned_deadline(time);
        self.open = loop {
            match timeout_at(deadline, body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    if let Some(bytes) = &frame.data_ref() {
                        self.seen.feed(bytes);
                    }
                }
                Ok(_) => break None,
                Err(_) => break Some(body),
            }
            // The timeout never fires if frames are always ready.
            if Instant::now() >= deadline {
                break Some(body);
            }
        };
        let waiting = if is_blank(&self.request.condition) {
            "Waiting for the next record…"
        } else {
            "No record has matched the filter yet."
        };
        let records = self.seen.records.make_contiguous();
        Ok(html! {
            p { code { (self.operator) } }
            p.lead { "The output of this operator, newest first." @if self.seen.has_missed { " Only a sample is shown." } }
            @if records.is_empty() { (parts::empty(waiting)) } @else { (records::table("Records", records, None)) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_events_across_chunk_boundaries() {
        let record = |n: usize| format!("data: {{\"timestamp\":\"2026-01-01T00:00:00Z\",\"data\":{{\"ä\":{n}}}}}\n\n");
        let text =
            (0..12).map(record).collect::<String>() + ":\n\nevent: warning\ndata: {\"missed\":3}\n\n" + &record(12);
        for length in [1, 7, 1000] {
            let mut seen = SeenRecords::default();
            for bytes in text.as_bytes().chunks(length) {
                seen.feed(bytes);
            }
            let numbers: Vec<_> = seen.records.iter().map(|record| record.data["ä"].as_u64()).collect();
            assert_eq!((numbers, seen.has_missed), ((3..=12).rev().map(Some).collect(), true), "{length}");
        }
    }
}

//! Injects a batch of events from `.evt` lines.
//!
//! Each pipeline's events are sent to its worker in line order, in requests of bounded size. Offsets (`@5s`, `BATCH`)
//! are parsed but ignored: injected events get their arrival time. Invalid lines and rejected events are counted and do
//! not block the others.

use super::inject::EventRouter;
use super::worker_call::{WorkerCall, parse_response};
use super::{RestContext, RestState, groups, json_response};
use crate::api::error::ApiError;
use crate::api::extract::{JsonBody, PathParams};
use crate::api::limits::BATCH_BODY_BYTES;
use crate::api::types::{BatchRequest, BatchResult, EventsAccepted, InjectedEvent, PlacementView};
use crate::coordinator::limits::{BATCH_CALL_BYTES, BATCH_ERRORS, BATCH_EVENTS};
use crate::model::state::{ClusterState, PipelineGroup};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use rarog_lang::evt::{LineContent, content, write_event};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The maximum nesting depth of an event.
const MAX_DEPTH: u32 = 64;

/// The number of lines after which the task yields.
const LINES_PER_YIELD: usize = 256;

impl BatchResult {
    fn fail(&mut self, events: usize, error: String) {
        self.events_failed += events;
        if self.errors.len() < BATCH_ERRORS {
            self.errors.push(error);
        }
    }
}

/// The events for one pipeline, serialized as JSON.
struct PipelineShare {
    placement: PlacementView,
    events: Vec<String>,
    /// For each event, whether it is a copy of a table row that is counted for another pipeline.
    is_copy: Vec<bool>,
}

pub(super) async fn inject(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    headers: HeaderMap,
    JsonBody(batch): JsonBody<BatchRequest, BATCH_BODY_BYTES>,
) -> Result<Response, ApiError> {
    let started = Instant::now();
    let reading = rest.read().await;
    let group = groups::find_unpaused(&reading.state, &id)?;
    let mut result = BatchResult::default();
    let shares = route_events(&rest, group, &reading.state, &batch.events_text, &mut result).await?;
    let mut last_failure = None;
    for share in shares.into_values() {
        let mut is_copy = share.is_copy.iter();
        for call in calls(&share.events) {
            let copies = is_copy.by_ref().take(call.len()).filter(|is_copy| **is_copy).count();
            let path = format!("/api/v1/pipelines/{}/events-batch", share.placement.pipeline_id);
            let body = format!("{{\"events\":[{}]}}", call.join(","));
            let worker = &share.placement.worker_id;
            let outcome = WorkerCall::post(&path, &headers, body).fetch_json(&rest, &reading.state, worker).await;
            match outcome.and_then(|response| parse_response::<EventsAccepted>(worker, response)) {
                Ok(reply) => {
                    let accepted = reply.accepted.min(call.len());
                    result.events_sent += accepted.saturating_sub(copies);
                    if accepted < call.len() {
                        let count = call.len() - accepted;
                        let name = &share.placement.pipeline_name;
                        result.fail(count, format!("pipeline {name} did not accept {count} events"));
                    }
                    result.output_events.extend(reply.output_events);
                }
                Err(error) => {
                    result.fail(call.len(), error.to_string());
                    last_failure = Some(error);
                }
            }
        }
    }
    if let (0, Some(error)) = (result.events_sent, last_failure) {
        return Err(error);
    }
    result.processing_time_us = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
    Ok(json_response(StatusCode::OK, result))
}

/// Reads all lines and finds the pipeline for each event.
async fn route_events(
    rest: &RestContext,
    group: &PipelineGroup,
    state: &ClusterState,
    text: &str,
    result: &mut BatchResult,
) -> Result<BTreeMap<String, PipelineShare>, ApiError> {
    let mut shares: BTreeMap<String, PipelineShare> = BTreeMap::new();
    let router = EventRouter::new(rest, group, state);
    let mut count = 0;
    for (at, line) in text.lines().enumerate() {
        if at % LINES_PER_YIELD == LINES_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        let event = match read(line.trim()) {
            Ok(Some(event)) => event,
            Ok(None) => continue,
            Err(wrong) => {
                result.fail(1, format!("line {}: {wrong}", at + 1));
                continue;
            }
        };
        count += 1;
        if count > BATCH_EVENTS {
            return Err(ApiError::too_large("the batch", BATCH_EVENTS, "events"));
        }
        match router.targets(&event) {
            Ok((first, others)) => {
                for (nth, placement) in [first].into_iter().chain(others).enumerate() {
                    let name = placement.pipeline_name.clone();
                    let share = shares.entry(name).or_insert_with(|| PipelineShare {
                        placement,
                        events: vec![],
                        is_copy: vec![],
                    });
                    share.is_copy.push(nth > 0);
                    share.events.push(serde_json::to_string(&event).expect("names and JSON values can be written"));
                }
            }
            Err(error) => result.fail(1, format!("line {}: {error}", at + 1)),
        }
    }
    if count > 0 && shares.is_empty() {
        return Err(ApiError::routing(result.errors.pop().unwrap_or_else(|| "no pipeline accepts events".into())));
    }
    Ok(shares)
}

/// Parses a line. Returns `None` for blank lines, comments and BATCH lines.
fn read(line: &str) -> Result<Option<InjectedEvent>, &'static str> {
    let text = match content(line).ok_or("not an event, a BATCH or a comment")? {
        LineContent::Nothing | LineContent::Batch(_) => return Ok(None),
        LineContent::Event(_, text) => text,
    };
    let mut written = String::new();
    match write_event(&mut written, text, MAX_DEPTH) {
        Some(event) if event.too_deep => return Err("nested deeper than 64"),
        Some(_) => {}
        None => return Err("not an event: Type { key: value, … }, Type(value, …) or JSON"),
    }
    let mut fields: Map<String, Value> = serde_json::from_str(&written).map_err(|_| "not a JSON object")?;
    let Some(Value::String(event_type)) = fields.remove("event_type") else { return Err("event_type is missing") };
    // Fields are either at the top level or nested in `data`.
    if let Some(Value::Object(_)) = fields.get("data")
        && let Some(Value::Object(data)) = fields.remove("data")
    {
        fields = data;
    }
    Ok(Some(InjectedEvent { event_type, fields }))
}

/// Splits events into requests of at most [`BATCH_CALL_BYTES`], unless one event is longer.
fn calls(events: &[String]) -> Vec<&[String]> {
    let mut bytes = 0;
    let fits = |_: &String, next: &String| {
        bytes += next.len() + 1;
        let fits = bytes <= BATCH_CALL_BYTES;
        if !fits {
            bytes = next.len() + 1;
        }
        fits
    };
    events.chunk_by(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;
    use serde_json::json;

    #[test]
    fn parses_event_lines() {
        let event = |line: &str| read(line).map(|event| event.map(|it| (it.event_type, Value::Object(it.fields))));
        for (line, fields) in [
            ("A { i: 1, s: \"x\" }", json!({"i": 1, "s": "x"})),
            ("@5s A { i: 1 }", json!({"i": 1})),
            (r#"{"event_type":"A","data":{"i":1}}"#, json!({"i": 1})),
            (r#"{"event_type":"A","i":1,"data":2}"#, json!({"i": 1, "data": 2})),
        ] {
            assert_eq!(event(line), Ok(Some(("A".into(), fields))), "{line}");
        }
        for line in ["", "# no", "// no", "BATCH 100"] {
            assert_eq!(event(line), Ok(None), "{line}");
        }
        for (line, reason) in [
            ("?", "not an event: Type"),
            ("A", "not an event: Type"),
            ("{", "not a JSON object"),
            ("{}", "event_type is missing"),
            (r#"{"event_type":1}"#, "event_type is missing"),
            ("@5x A { }", "not an event, a BATCH"),
            ("A { i: 1 } x", "not an event: Type"),
        ] {
            assert_fails(event(line), reason);
        }
    }

    #[test]
    fn request_size_is_bounded() {
        let long = "x".repeat(BATCH_CALL_BYTES / 2);
        let events: Vec<String> = [&long, &long, &long, "y", "z"].map(|event: &str| event.to_owned()).into();
        let calls = calls(&events);
        assert_eq!(calls.concat(), events);
        assert!(
            calls.iter().all(|call| call.iter().map(|it| it.len() + 1).sum::<usize>() <= BATCH_CALL_BYTES + long.len())
        );
        assert!(calls.len() >= 2);
    }
}

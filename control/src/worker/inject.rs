//! Injects events into a pipeline of this worker.

use super::{LocalPipelines, WorkerApi};
use crate::agent::executor::{InjectedRecord, Refused};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_api::extract::PathParams;
use rarog_api::injection::{InjectionRequest, KnownTypes, ParsedEvents};
use rarog_api::types::{EventAccepted, EventsAccepted, InjectedEvent, InjectionReport, OutputEvent, RefusedEvent};
use std::sync::Arc;
use tokio::time::Instant;

/// The number of events that are injected at a time. Each may need a chunk, and this many chunks can be queued.
const EVENTS_AT_A_TIME: usize = 1024;

pub(super) async fn event(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
    request: InjectionRequest,
) -> Result<Json<EventAccepted>, ApiError> {
    let known = KnownTypes::of([&*worker.plan(&id)?]);
    let parsed = request.events(worker.standalone.compiler.rules.split_body, &known)?.require_any()?;
    inject(&worker, &id, parsed, &known).await.map(Json)
}

pub(super) async fn events(
    State(worker): State<Arc<WorkerApi>>,
    PathParams(id): PathParams<String>,
    request: InjectionRequest,
) -> Result<Json<EventsAccepted>, ApiError> {
    let began = Instant::now();
    let known = KnownTypes::of([&*worker.plan(&id)?]);
    let parsed = request.batch(worker.standalone.compiler.rules.split_body, &known)?;
    let count = parsed.count;
    let EventAccepted { output_events, report, .. } = inject(&worker, &id, parsed, &known).await?;
    Ok(Json(EventsAccepted {
        accepted: count - report.refused.len(),
        output_events: output_events.into_iter().map(OutputEvent::flat).collect(),
        processing_time_us: began.elapsed().as_micros() as u64,
        report,
    }))
}

async fn inject(
    worker: &WorkerApi,
    id: &str,
    parsed: ParsedEvents,
    known: &KnownTypes,
) -> Result<EventAccepted, ApiError> {
    let key = worker.key(id)?;
    let ParsedEvents { events, report: InjectionReport { mut refused, warnings }, .. } = parsed;
    let _place = worker.queues.enter(&key, events.len()).map_err(|limit| queue_full(events.len(), limit))?;
    refused.extend(events.iter().filter_map(|(index, event)| known.check(*index, event)));
    let mut output_events = Vec::new();
    for (number, part) in events.chunks(EVENTS_AT_A_TIME).enumerate() {
        let records = part.iter().map(|(_, event)| event.clone());
        let records = records.map(|InjectedEvent { event_type, fields }| InjectedRecord { event_type, fields });
        let outcome = match worker.executor.inject(&key, records.collect()).await {
            Ok(outcome) => outcome,
            Err(Refused::Unknown(key)) if number == 0 => return Err(ApiError::no_pipeline(&key.name)),
            Err(error @ Refused::NotConfirmed) => return Err(ApiError::not_confirmed(error.to_string())),
            Err(error) if number == 0 => {
                return Err(ApiError::new(StatusCode::CONFLICT, "not_accepted", error.to_string()));
            }
            Err(error) => {
                let rest = &events[number * EVENTS_AT_A_TIME..];
                refused.extend(rest.iter().map(|(index, _)| RefusedEvent::new(*index, "not_delivered", &error)));
                break;
            }
        };
        let renumbered = |dead: RefusedEvent| Some(RefusedEvent { index: part.get(dead.index)?.0, ..dead });
        refused.extend(outcome.refused.into_iter().filter_map(renumbered));
        let outputs = outcome.outputs.into_iter();
        output_events.extend(outputs.map(|InjectedRecord { event_type, fields }| OutputEvent { event_type, fields }));
    }
    refused.sort_by_key(|event| event.index);
    refused.dedup_by_key(|event| event.index);
    Ok(EventAccepted { accepted: refused.is_empty(), output_events, report: InjectionReport { refused, warnings } })
}

fn queue_full(events: usize, limit: usize) -> ApiError {
    let message = if events > limit {
        format!(
            "{events} events never fit into the pipeline's queue of {limit}: split them, or raise --max-queue-depth"
        )
    } else {
        format!("the pipeline's queue of injected events is full ({limit} events): try again")
    };
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "queue_depth_exceeded", message).retry_after(1)
}

//! Forwards injected events to the workers of the pipelines that receive them.
//!
//! Each replica's events are sent in order, in requests of bounded size. A refused event does not block the others.

use super::event_router::EventRouter;
use super::worker_call::{WorkerCall, parse_response};
use super::{RestContext, RestState, groups, json_response};
use crate::coordinator::limits::{BATCH_CALL_BYTES, BATCH_CALL_EVENTS, BATCH_ERRORS};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use rarog_api::error::ApiError;
use rarog_api::extract::PathParams;
use rarog_api::injection::{InjectionRequest, ParsedEvents, UNREAD_TYPE};
use rarog_api::server::run_blocking;
use rarog_api::types::{
    BatchResult, EventAccepted, EventReceiver, EventRouted, EventsAccepted, InjectionReport, OutputEvent,
    PlacementView, RefusedEvent,
};
use rarog_model::state::ClusterState;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use tokio::time::Instant;

/// The events for one replica: the index of each in the request, and its JSON.
struct ReplicaShare {
    placement: PlacementView,
    events: Vec<(usize, String)>,
}

/// One injection request on its way to the workers.
struct EventDelivery<'d> {
    rest: &'d RestContext,
    state: &'d ClusterState,
    headers: &'d HeaderMap,
    /// Whether the request has one event, whose outputs are listed with `fields`.
    is_single: bool,
    receivers: Vec<EventReceiver>,
    outputs: Vec<OutputEvent>,
    report: InjectionReport,
    /// The last error of routing or of a worker.
    failure: Option<ApiError>,
}

pub(super) async fn inject(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    request: InjectionRequest,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let router = EventRouter::new(&rest, groups::find_unpaused(&state, &id)?, &state);
    let parsed = request.events(rest.compiler.rules.split_body, &router.known)?.require_any()?;
    let first_event = parsed.events.first().map(|(_, event)| event.clone());
    let mut delivery = EventDelivery::new(&rest, &state, &request.headers, parsed.count == 1);
    let failed = delivery.run(&router, parsed).await?;
    let EventDelivery { receivers, outputs, report, .. } = delivery;
    let first = receivers.first().ok_or_else(|| ApiError::routing("no pipeline accepts events"))?;
    let (routed_to, worker_id) = match first_event.and_then(|event| router.key_owner(&first.pipeline, &event)) {
        Some(owner) => (owner.pipeline_name, owner.worker_id),
        None => (first.pipeline.clone(), first.worker_id.clone()),
    };
    let routed = EventRouted {
        routed_to,
        worker_id,
        worker_response: EventAccepted { accepted: failed == 0, output_events: outputs, report: Default::default() },
        receivers,
        report,
    };
    Ok(json_response(StatusCode::OK, routed))
}

pub(super) async fn inject_batch(
    State(rest): RestState,
    PathParams(id): PathParams<String>,
    request: InjectionRequest,
) -> Result<Response, ApiError> {
    let started = Instant::now();
    let state = rest.read().await;
    let router = EventRouter::new(&rest, groups::find_unpaused(&state, &id)?, &state);
    let mut parsed = request.batch(rest.compiler.rules.split_body, &router.known)?;
    let count = parsed.count;
    let lines = std::mem::take(&mut parsed.lines);
    let mut delivery = EventDelivery::new(&rest, &state, &request.headers, false);
    let failed = delivery.run(&router, parsed).await?;
    let EventDelivery { receivers, outputs, report, .. } = delivery;
    let describe = |RefusedEvent { index, error, pipeline, accepted_by, .. }: &RefusedEvent| {
        let place = lines.get(*index).map_or_else(|| format!("event {}", index + 1), |line| format!("line {line}"));
        match pipeline.as_ref().filter(|_| !accepted_by.is_empty()) {
            Some(name) => format!("{place}: {error} (refused by {name}, accepted by {})", accepted_by.join(", ")),
            None => format!("{place}: {error}"),
        }
    };
    let result = BatchResult {
        events_sent: count - failed,
        events_failed: failed,
        output_events: outputs.into_iter().map(OutputEvent::flat).collect(),
        errors: report.refused.iter().map(describe).collect(),
        receivers,
        processing_time_us: u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX),
        report,
    };
    Ok(json_response(StatusCode::OK, result))
}

impl<'d> EventDelivery<'d> {
    fn new(rest: &'d RestContext, state: &'d ClusterState, headers: &'d HeaderMap, is_single: bool) -> Self {
        let (receivers, outputs, report, failure) = Default::default();
        EventDelivery { rest, state, headers, is_single, receivers, outputs, report, failure }
    }

    /// Returns the number of events that were refused anywhere. Fails if there was an error and nothing was delivered.
    async fn run(&mut self, router: &EventRouter<'_>, mut parsed: ParsedEvents) -> Result<usize, ApiError> {
        self.report = std::mem::take(&mut parsed.report);
        let shares = run_blocking(|| self.route(router, &parsed));
        let mut accepted = Vec::new();
        for share in &shares {
            accepted.push((&share.placement.pipeline_name, self.send(share).await));
        }
        if let Some(error) = self.failure.take().filter(|_| self.receivers.is_empty()) {
            return Err(error);
        }
        let refused = &mut self.report.refused;
        let failed = refused.iter().map(|event| event.index).collect::<BTreeSet<_>>().len();
        refused.sort_by_key(|event| event.index);
        refused.dedup_by(|next, first| next.index == first.index && first.pipeline.is_none());
        refused.truncate(BATCH_ERRORS);
        for refusal in refused.iter_mut().filter(|refusal| refusal.pipeline.is_some()) {
            let others = accepted.iter().filter(|(_, indexes)| indexes.contains(&refusal.index));
            refusal.accepted_by = others.map(|(name, _)| name.to_string()).collect();
            // A worker knows only the types of one pipeline.
            if refusal.reason == UNREAD_TYPE
                && let Some((_, event)) = parsed.events.iter().find(|(index, _)| *index == refusal.index)
            {
                refusal.error = router.known.unread(&event.event_type);
            }
        }
        Ok(failed)
    }

    fn route(&mut self, router: &EventRouter<'_>, parsed: &ParsedEvents) -> Vec<ReplicaShare> {
        let mut shares: Vec<ReplicaShare> = Vec::new();
        for &(index, ref event) in &parsed.events {
            self.report.refused.extend(router.known.check(index, event));
            let targets = router.targets(event).unwrap_or_else(|error| {
                self.report.refused.push(RefusedEvent::new(index, "not_delivered", &error));
                self.failure = Some(error);
                Vec::new()
            });
            let json = serde_json::to_string(event).expect("names and JSON values can be written");
            for placement in targets {
                match shares.iter_mut().find(|share| share.placement.pipeline_id == placement.pipeline_id) {
                    Some(share) => share.events.push((index, json.clone())),
                    None => shares.push(ReplicaShare { placement, events: vec![(index, json.clone())] }),
                }
            }
        }
        shares
    }

    /// Returns the indexes of the events that were accepted.
    async fn send(&mut self, ReplicaShare { placement, events }: &ReplicaShare) -> BTreeSet<usize> {
        let mut accepted: BTreeSet<usize> = events.iter().map(|(index, _)| *index).collect();
        let mut is_reached = false;
        for call in calls(events) {
            let answer = self.call(placement, call).await;
            is_reached |= answer.is_ok();
            let refused = answer.unwrap_or_else(|error| {
                let is_in_doubt = error.status() == StatusCode::SERVICE_UNAVAILABLE;
                let reason = if is_in_doubt { "not_confirmed" } else { "not_delivered" };
                let refused = (0..call.len()).map(|index| RefusedEvent::new(index, reason, &error)).collect();
                self.failure = Some(error);
                refused
            });
            self.report.refused.extend(refused.into_iter().filter_map(|event| {
                let index = call.get(event.index)?.0;
                accepted.remove(&index);
                Some(RefusedEvent { index, pipeline: Some(placement.pipeline_name.clone()), ..event })
            }));
        }
        if is_reached {
            let PlacementView { pipeline_name: pipeline, worker_id, .. } = placement.clone();
            self.receivers.push(EventReceiver { pipeline, worker_id, accepted: accepted.len() });
        }
        accepted
    }

    /// Sends events in the form that workers of all versions read, and returns those that were refused.
    async fn call(&mut self, to: &PlacementView, events: &[(usize, String)]) -> Result<Vec<RefusedEvent>, ApiError> {
        let listed = events.iter().map(|(_, json)| json.as_str()).collect::<Vec<_>>().join(",");
        let (route, body) =
            if self.is_single { ("events", listed) } else { ("events-batch", format!("{{\"events\":[{listed}]}}")) };
        let path = format!("/api/v1/pipelines/{}/{route}", to.pipeline_id);
        let worker = &to.worker_id;
        let response = WorkerCall::post(&path, self.headers, body).fetch_json(self.rest, self.state, worker).await?;
        if self.is_single {
            let response: EventAccepted = parse_response(worker, response)?;
            self.outputs.extend(response.output_events);
            return Ok(response.report.refused);
        }
        let response: EventsAccepted = parse_response(worker, response)?;
        self.outputs.extend(response.output_events.into_iter().map(unflatten));
        Ok(response.report.refused)
    }
}

fn unflatten(mut fields: Map<String, Value>) -> OutputEvent {
    let event_type = fields.get("event_type").and_then(Value::as_str).map(String::from);
    if event_type.is_some() {
        fields.remove("event_type");
    }
    OutputEvent { event_type: event_type.unwrap_or_default(), fields }
}

/// Splits events into requests of at most [`BATCH_CALL_EVENTS`] and [`BATCH_CALL_BYTES`], unless one event is longer.
fn calls(events: &[(usize, String)]) -> Vec<&[(usize, String)]> {
    let mut bytes = 0;
    let fits = |_: &(usize, String), (_, next): &(usize, String)| {
        bytes += next.len() + 1;
        let fits = bytes <= BATCH_CALL_BYTES;
        if !fits {
            bytes = next.len() + 1;
        }
        fits
    };
    events.chunk_by(fits).flat_map(|events| events.chunks(BATCH_CALL_EVENTS)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_size_is_bounded() {
        let long = "x".repeat(BATCH_CALL_BYTES / 2);
        let events: Vec<_> = [&long, &long, &long, "y", "z"].map(|event: &str| (0, event.to_owned())).into();
        let calls = calls(&events);
        assert_eq!(calls.concat(), events);
        let bytes = |call: &[(usize, String)]| call.iter().map(|(_, json)| json.len() + 1).sum::<usize>();
        assert!(calls.iter().all(|call| bytes(call) <= BATCH_CALL_BYTES + long.len()));
        assert!(calls.len() >= 2);
    }
}

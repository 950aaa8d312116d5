//! Builds the control plane's metrics for a running pipeline, for both workers and `rarog run --metrics`.

use super::{alarms, flow};
use rarog_api::state_changes::{HeldResults, Rewind};
use rarog_api::types::ConnectorHealth;
use rarog_api::wire::PipelineMetrics;
use rarog_connectors::connector::{ConnectionError, ConnectionState};
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::run::status::EndpointStatus;
use std::collections::BTreeMap;

/// Maximum length of the dead-letter example, which is sent with heartbeats.
const EXAMPLE_CHARS: usize = 160;

/// Returns a pipeline's metrics. `idle_seconds` maps a connector and its message count to the time since its last
/// message.
pub fn read(
    pipeline: &LivePipeline,
    key: PipelineKey,
    epoch: EpochNumber,
    idle_seconds: &dyn Fn(&str, u64) -> u64,
) -> PipelineMetrics {
    PipelineMetrics {
        pipeline: key,
        events_in: pipeline.records(),
        events_out: pipeline.outputs(),
        dead_letters: pipeline.dead_letters(),
        dead_letter_example: pipeline
            .dead_letter_example()
            .map(|it| without_url_secrets(&it).chars().take(EXAMPLE_CHARS).collect()),
        connectors: health(&pipeline.ends(), idle_seconds),
        requests: health(&pipeline.enrich_servers(), &|_, _| 0),
        spread: None,
        warnings: Vec::new(),
        held: held(pipeline),
        checkpoint_bytes: pipeline.checkpoint_bytes(),
        // Filled in by the code that fetched the checkpoint.
        restored: None,
        load: flow::load(pipeline, epoch),
    }
}

fn held(pipeline: &LivePipeline) -> Option<HeldResults> {
    if !pipeline.has_listed_alarms() {
        return None;
    }
    let alarms = alarms::counts(pipeline).map_or(0, |counts| counts.active() + counts.shelved);
    Some(HeldResults { undelivered: undelivered(&pipeline.ends()), alarms, rewind: rewind(pipeline) })
}

fn rewind(pipeline: &LivePipeline) -> Option<Rewind> {
    if !pipeline.waits_for_sink() {
        return None;
    }
    Some(if pipeline.intake().has_unsaved_injections() { Rewind::Injected } else { Rewind::Input })
}

fn undelivered(ends: &[EndpointStatus]) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for end in ends.iter().filter(|end| end.stuck > 0) {
        *counts.entry(end.name.connector.to_string()).or_default() += end.stuck;
    }
    counts
}

/// Describes why a connector is disconnected.
pub fn disconnect_reason(connector: &ConnectorHealth) -> String {
    format!("{}: {}", connector.connector_name, connector.last_error.as_deref().unwrap_or("not connected yet"))
}

/// Returns each connector's health, merging its source and sink.
fn health(ends: &[EndpointStatus], idle_seconds: &dyn Fn(&str, u64) -> u64) -> Vec<ConnectorHealth> {
    let mut health: BTreeMap<&str, ConnectorHealth> = BTreeMap::new();
    for end in ends {
        let of_name = health.entry(&end.name.connector).or_insert_with(|| ConnectorHealth {
            connector_name: end.name.connector.to_string(),
            connector_type: end.name.kind.into(),
            connected: true,
            last_error: None,
            messages_received: 0,
            messages_sent: 0,
            messages_maybe_repeated: 0,
            refused_repeats: 0,
            sessions_lost: 0,
            seconds_since_last_message: 0,
        });
        let error = match &end.state {
            ConnectionState::Connected => None,
            ConnectionState::Connecting => Some(None),
            ConnectionState::Disconnected(reason) => Some(Some(reason.clone())),
            ConnectionState::Closed => Some(Some("it is closed".to_owned())),
            ConnectionState::Failed(ConnectionError::Superseded(_)) => Some(Some("superseded".to_owned())),
            ConnectionState::Failed(error) => Some(Some(error.to_string())),
        };
        of_name.connected &= error.is_none();
        of_name.last_error = of_name.last_error.take().or(error.flatten().map(|error| without_url_secrets(&error)));
        of_name.messages_received += end.received;
        of_name.messages_sent += end.sent;
        of_name.messages_maybe_repeated += end.maybe_repeated;
        of_name.refused_repeats += end.refused_repeats;
        of_name.sessions_lost += end.sessions_lost;
    }
    let mut health: Vec<ConnectorHealth> = health.into_values().collect();
    for of_name in &mut health {
        of_name.seconds_since_last_message = idle_seconds(&of_name.connector_name, of_name.messages_received);
    }
    health
}

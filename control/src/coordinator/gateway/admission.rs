//! Validates and registers connecting workers.
//!
//! Invariant: a worker is admitted only if the returned state has it registered with the connecting instance.

use super::{QUORUM_MS, REMOVED, WorkerGateway};
use crate::migrate;
use rarog_api::limits::check_name;
use rarog_api::wire::{HeldPlacement, Hello};
use rarog_model::command::{Change, CommandOutcome, CommandRefusal, SeenPlacement};
use rarog_model::protocol::PROTOCOL;
use rarog_model::state::{ClusterState, ServerZone, WorkerRecord, WorkerStatus, ZoneOrigin};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for committing a registration.
const REGISTER_MS: u64 = 2_000;

/// The maximum length of a worker name.
const NAME_LIMIT: usize = 128;

/// The reason why a worker is not admitted.
pub(super) enum AdmissionError {
    /// A permanent rejection, with code and message.
    Refused(&'static str, String),
    /// The worker may retry later or at another coordinator.
    Unavailable(String),
}

/// Registers a worker, and returns a state that contains it.
pub(super) async fn admit(gateway: &WorkerGateway, hello: &Hello) -> Result<Arc<ClusterState>, AdmissionError> {
    check(gateway, hello)?;
    let consensus = &gateway.parts.consensus;
    if consensus.is_removed() {
        return Err(AdmissionError::Unavailable(REMOVED.into()));
    }
    let timeout = Duration::from_millis(REGISTER_MS);
    let protocol = migrate::agent::protocol(&gateway.parts.http, hello).await;
    let protocol = protocol.map_err(|message| AdmissionError::Refused("protocol", message))?;
    if protocol == PROTOCOL {
        await_upgrade(gateway, hello).await?;
    }
    let was_ahead = catch_up(gateway, hello).await?;
    let mut state = consensus.watch().borrow().clone();
    if !was_ahead && state.workers.get(&hello.worker).is_some_and(|worker| is_registered(worker, hello, protocol)) {
        return check_cluster(&state, hello).map(|()| state);
    }
    if hello.welcomed && !was_ahead {
        // This instance was registered before, so any other registered instance is newer.
        state = consensus.read(timeout).await.ok_or_else(no_leader)?;
        check_cluster(&state, hello)?;
        check_instance(&state, hello)?;
    }
    check_cluster(&state, hello)?;
    let change = Change::Register {
        worker: hello.worker.clone(),
        address: hello.address.clone(),
        api_key: hello.api_key.clone(),
        instance: hello.instance,
        protocol,
        capacity: hello.capacity,
        zone: hello.zone.as_deref().map(|name| ServerZone { name: name.into(), origin: ZoneOrigin::Argument }),
    };
    match consensus.submit(change, timeout).await {
        Err(error) => return Err(AdmissionError::Unavailable(error.to_string())),
        Ok(CommandOutcome::Refused(reason @ CommandRefusal::OtherInstance { .. })) => {
            return Err(superseded(&format!("{reason:?}")));
        }
        Ok(CommandOutcome::Refused(reason)) => return Err(AdmissionError::Refused("invalid", format!("{reason:?}"))),
        Ok(_) => {}
    }
    let state = consensus.read(timeout).await.ok_or_else(no_leader)?;
    check_cluster(&state, hello)?;
    check_instance(&state, hello)?;
    Ok(state)
}

/// Waits until no coordinator of the previous release can lead, which would move pipelines back to earlier workers.
async fn await_upgrade(gateway: &WorkerGateway, hello: &Hello) -> Result<(), AdmissionError> {
    let consensus = &gateway.parts.consensus;
    let mut states = consensus.watch();
    if states.borrow().protocol >= PROTOCOL {
        return Ok(());
    }
    check_cluster(&states.borrow(), hello)?;
    let upgraded = states.wait_for(|state| state.protocol >= PROTOCOL);
    if tokio::time::timeout(Duration::from_millis(REGISTER_MS), upgraded).await.is_ok_and(|state| state.is_ok()) {
        return Ok(());
    }
    if !consensus.has_quorum_within(Duration::from_millis(QUORUM_MS)) {
        return Err(no_leader());
    }
    let message = format!("this worker can join once all coordinators run rarog {}", env!("CARGO_PKG_VERSION"));
    Err(AdmissionError::Refused("protocol", message))
}

fn no_leader() -> AdmissionError {
    AdmissionError::Unavailable("no leader, or no quorum".into())
}

/// Advances the cluster state past placements that only the worker knows, before it is ordered to remove them. Returns
/// whether there were any.
async fn catch_up(gateway: &WorkerGateway, hello: &Hello) -> Result<bool, AdmissionError> {
    let consensus = &gateway.parts.consensus;
    let timeout = Duration::from_millis(REGISTER_MS);
    let local = consensus.watch().borrow().clone();
    if placements_ahead(&local, hello).is_empty() {
        return Ok(false);
    }
    // This coordinator may only be lagging behind the leader.
    let state = consensus.read(timeout).await.ok_or_else(no_leader)?;
    check_cluster(&state, hello)?;
    let worker = hello.worker.clone();
    let seen = placements_ahead(&state, hello);
    if seen.is_empty() {
        return Ok(false);
    }
    tracing::warn!(%worker, pipelines = seen.len(), "the cluster state is older than this worker's placements: catching up");
    let submitted = consensus.submit(Change::CatchUp { worker, seen }, timeout).await;
    submitted.map(|_| true).map_err(|error| AdmissionError::Unavailable(error.to_string()))
}

fn placements_ahead(state: &ClusterState, hello: &Hello) -> Vec<SeenPlacement> {
    let mut stored: BTreeMap<_, _> = hello.checkpoints.iter().map(|(pipeline, id)| (pipeline, *id)).collect();
    let mut seen = Vec::new();
    for HeldPlacement { pipeline, epoch, .. } in &hello.held {
        let checkpoint = stored.remove(pipeline);
        let newest = checkpoint.map_or(*epoch, |id| id.epoch.max(*epoch));
        let is_running = hello.welcomed && newest == *epoch;
        seen.push(SeenPlacement { pipeline: pipeline.clone(), epoch: newest, is_running, checkpoint });
    }
    // Ignore copies of unknown pipelines, which stay on disk for a while after the state has caught up.
    for (pipeline, id) in stored.into_iter().filter(|(pipeline, _)| state.pipeline(pipeline).is_some()) {
        seen.push(SeenPlacement {
            pipeline: pipeline.clone(),
            epoch: id.epoch,
            is_running: false,
            checkpoint: Some(id),
        });
    }
    seen.retain(|seen| state.is_behind(&hello.worker, seen));
    seen
}

/// Returns whether registering the worker again would change nothing.
fn is_registered(worker: &WorkerRecord, hello: &Hello, protocol: u16) -> bool {
    matches!(worker.status, WorkerStatus::Ready | WorkerStatus::Draining)
        && (worker.instance, worker.protocol, worker.capacity) == (hello.instance, protocol, hello.capacity)
        && (&worker.address, &worker.api_key) == (&hello.address, &hello.api_key)
}

fn check(gateway: &WorkerGateway, hello: &Hello) -> Result<(), AdmissionError> {
    if gateway.is_closed() {
        return Err(AdmissionError::Unavailable("this coordinator is stopping".into()));
    }
    if !(gateway.config.may_register)(hello.api_key.as_ref().map(|key| key.expose())) {
        return Err(AdmissionError::Refused(
            "unauthorized",
            "the API key is not authorized to register workers".into(),
        ));
    }
    let name = hello.worker.as_str();
    let is_fit = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.is_empty() || name.len() > NAME_LIMIT || !name.chars().all(is_fit) {
        let message = format!("a worker id must consist of 1 to {NAME_LIMIT} of the characters A-Z a-z 0-9 _ . -");
        return Err(AdmissionError::Refused("invalid", message));
    }
    let checked = hello.zone.as_ref().map_or(Ok(()), |zone| check_name("the zone", zone));
    checked.map_err(|message| AdmissionError::Refused("invalid", message))
}

fn check_cluster(state: &ClusterState, hello: &Hello) -> Result<(), AdmissionError> {
    match (state.cluster, hello.cluster) {
        (None, _) => Err(AdmissionError::Unavailable("the cluster has not formed yet".into())),
        (Some(ours), Some(theirs)) if ours != theirs => {
            let message = format!(
                "the worker belongs to cluster {theirs}, but this is cluster {ours}: run `rarog workers \
                 adopt` or `rarog workers reset`"
            );
            Err(AdmissionError::Refused("foreign_cluster", message))
        }
        _ => Ok(()),
    }
}

fn check_instance(state: &ClusterState, hello: &Hello) -> Result<(), AdmissionError> {
    match state.workers.get(&hello.worker) {
        Some(worker) if worker.instance != hello.instance => {
            Err(superseded(&format!("a newer process, {}, runs as {}", worker.instance, hello.worker)))
        }
        _ => Ok(()),
    }
}

fn superseded(message: &str) -> AdmissionError {
    AdmissionError::Refused("superseded", message.into())
}

//! Finds the problems that only the metrics of pipelines show: a partition key that no record has, missing workers
//! and missing copies.
//!
//! Such a pipeline keeps the status `running`: its results are right, and rescaling or migrating it requires that status.

use super::views::{label, newest};
use crate::compile::ProgramCompiler;
use crate::coordinator::liveness_report::ClusterHealth;
use rarog_api::state_changes::HeldResults;
use rarog_api::types::{Check, Findings, PipelineSpread, PlacementView, Problem};
use rarog_api::wire::PipelineMetrics;
use rarog_copies::{COPIES, FALLBACK_NOTE};
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::spec::PipelineSpec;
use rarog_model::state::{ClusterState, PipelineGroup, PipelineState, WorkerStatus};
use std::collections::BTreeSet;

/// How long a fallback is reported, and how long a worker that has joined may lack its copies.
const FALLBACK_MS: u64 = 600_000;
const JOINING_MS: u64 = 30_000;
/// How long all holders may take to confirm a new checkpoint, or the first of a placement.
const CONFIRMING_MS: u64 = 10_000;

/// Returns the holders that lack a pipeline's checkpoint, or a part of it.
fn unconfirmed<'h>(key: &PipelineKey, state: &'h ClusterState, health: &'h ClusterHealth) -> BTreeSet<&'h WorkerId> {
    let primary = state.pipeline(key).and_then(|pipeline| Some(&pipeline.placement.as_ref()?.worker));
    let members = primary.into_iter().chain(state.secondaries_of(key)).filter_map(|worker| health.workers.get(worker));
    members
        .flat_map(|seen| &seen.metrics.unconfirmed_copies)
        .filter(|(pipeline, _)| pipeline == key)
        .map(|(_, holder)| holder)
        .chain(unaudited(key, state, health).into_iter().flatten())
        .collect()
}

/// Returns the workers that have registered since the pipeline's worker last reported on its copies.
fn unaudited<'s>(key: &PipelineKey, state: &'s ClusterState, health: &ClusterHealth) -> Option<Vec<&'s WorkerId>> {
    let placement = state.pipeline(key)?.placement.as_ref()?;
    let checkpoint = state.checkpoints.get(key)?;
    let mut as_of_ms = health.workers.get(&placement.worker)?.metrics.peers_as_of_ms?;
    if !checkpoint.copies.iter().any(|holder| state.workers.contains_key(holder)) {
        return None;
    }
    // A placement audits copies from its first checkpoint on.
    if checkpoint.id.epoch < placement.epoch
        && state.has_state(key)
        && !state.settings_of(key.group, &key.name).is_in_memory()
    {
        as_of_ms = as_of_ms.min(checkpoint.at_ms);
    }
    let later = state
        .workers
        .iter()
        .filter(|(id, worker)| **id != placement.worker && worker.accepts_pipelines() && worker.since_ms > as_of_ms);
    Some(later.map(|(id, _)| id).collect())
}

/// Leaves only confirmed copies in the placements, which must be in the order of [`newest`].
pub(super) fn confirm_copies(
    group: &PipelineGroup,
    state: &ClusterState,
    health: &ClusterHealth,
    placements: &mut [PlacementView],
) {
    for ((key, _), placement) in newest(group).zip(placements) {
        if let Some(checkpoint) = &mut placement.checkpoint {
            checkpoint.copies = confirmed_copies(key, state, health);
        }
    }
}

pub(super) fn confirmed_copies(key: &PipelineKey, state: &ClusterState, health: &ClusterHealth) -> Vec<String> {
    let lacking = unconfirmed(key, state, health);
    let is_down = |holder| state.workers.get(holder).is_some_and(|worker| worker.status == WorkerStatus::Unhealthy);
    let holders = state.checkpoints.get(key).into_iter().flat_map(|checkpoint| &checkpoint.copies);
    holders.filter(|holder| !lacking.contains(holder) && !is_down(*holder)).map(ToString::to_string).collect()
}

/// Returns warnings about the recent dead letters of earlier placements, whose workers store them.
fn letter_warnings(group: &PipelineGroup, health: &ClusterHealth) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (key, pipeline) in newest(group) {
        let own = metrics(key, pipeline, health).into_iter().flat_map(|metrics| &metrics.warnings);
        let own: Vec<Check> = own.map(|warning| warning.check).collect();
        let workers = || health.workers.values().map(|seen| &seen.metrics);
        let name = || format!("{}/{}", group.spec.name, label(key, pipeline));
        if workers().any(|of| of.undeliverable.contains(&pipeline.id)) && !own.contains(&Check::Undeliverable) {
            warnings.push(Problem::stored_letters(&name(), Check::Undeliverable));
        }
        if workers().any(|of| of.dead_letters.contains(&pipeline.id))
            && !own.iter().any(|check| [Check::DeadLetters, Check::LateRecords].contains(check))
        {
            warnings.push(Problem::stored_letters(&name(), Check::DeadLetters));
        }
    }
    warnings
}

/// Returns a warning for each program of a group that only an earlier release would have deployed.
pub(super) fn refused_programs(
    group: &PipelineGroup,
    state: &ClusterState,
    compiler: &ProgramCompiler,
) -> Vec<Problem> {
    let refused = |pipeline: &PipelineSpec| {
        let program = compiler.compile(&pipeline.source, &state.connectors).ok()?;
        Some(Problem::refused_program(&format!("{}/{}", group.spec.name, pipeline.name), program.refusal()?))
    };
    group.spec.pipelines.iter().filter_map(refused).collect()
}

/// Checks what workers store for a group: its checkpoints and dead letters.
pub(super) fn storage_findings(
    group: &PipelineGroup,
    state: &ClusterState,
    health: &ClusterHealth,
    now_ms: u64,
) -> Findings {
    let holders = state.workers.values().filter(|worker| match worker.status {
        WorkerStatus::Ready => worker.has_agent() && worker.since_ms + JOINING_MS < now_ms,
        status => worker.has_agent() && status == WorkerStatus::Unhealthy,
    });
    let wanted = holders.take(COPIES).count();
    let mut problems = Vec::new();
    let mut warnings = letter_warnings(group, health);
    for (key, pipeline) in newest(group) {
        if let Some((note, at_ms)) = pipeline.merge.as_ref().and_then(|merge| merge.note.as_ref())
            && now_ms < at_ms + FALLBACK_MS
        {
            warnings.push(Problem::merged(&format!("{}/{}", group.spec.name, key.name), note));
        }
        let Some((placement, checkpoint)) = pipeline.placement.as_ref().zip(state.checkpoints.get(key)) else {
            continue;
        };
        let name = format!("{}/{}", group.spec.name, label(key, pipeline));
        if let Some(note) = &placement.note
            && note.contains(FALLBACK_NOTE)
            && now_ms < placement.since_ms + FALLBACK_MS
        {
            warnings.push(Problem::fallback(&name, note));
        }
        let lacking: Vec<&str> = unconfirmed(key, state, health).into_iter().map(WorkerId::as_str).collect();
        let confirmed = confirmed_copies(key, state, health);
        let is_stateful = state.facts_of(key).is_some_and(|facts| facts.stateful);
        let zones: BTreeSet<_> = confirmed.iter().map(|holder| state.zone_of(&WorkerId::new(holder))).collect();
        if let (Some(Some(zone)), 1, true) = (zones.first(), zones.len(), is_stateful) {
            warnings.push(Problem::zone_has_state(&name, zone));
        }
        let confirmed = confirmed.len();
        let is_on_workers = checkpoint.copies.iter().any(|holder| state.workers.contains_key(holder));
        let has_parts = !state.secondaries_of(key).is_empty();
        let is_overdue = checkpoint.at_ms.max(placement.since_ms) + CONFIRMING_MS < now_ms;
        if !lacking.is_empty() && confirmed == 0 && is_overdue {
            problems.push(Problem::no_copy(&name, &lacking.join(", ")));
        } else if !lacking.is_empty() && (confirmed < COPIES || has_parts) {
            warnings.push(Problem::few_copies(&name, &format!("it is not confirmed by {}", lacking.join(", "))));
        } else if is_on_workers && confirmed < wanted && is_stateful {
            warnings.push(Problem::few_copies(&name, &format!("{confirmed} of {wanted} are confirmed")));
        }
    }
    Findings { problems, warnings }
}

pub(super) fn problems(group: &PipelineGroup, health: &ClusterHealth) -> Vec<Problem> {
    let missing_workers = newest(group).filter_map(|(key, pipeline)| {
        let why = spread(key, pipeline, health)?.shortage.as_ref()?;
        Some(Problem::missing_workers(&format!("{}/{}", group.spec.name, key.name), why))
    });
    missing_workers.collect()
}

pub(super) fn spread<'h>(
    key: &PipelineKey,
    pipeline: &PipelineState,
    health: &'h ClusterHealth,
) -> Option<&'h PipelineSpread> {
    metrics(key, pipeline, health)?.spread.as_deref()
}

/// Returns the metrics of a pipeline's placement. After an edit, the worker's last report may be of the previous one.
pub(super) fn metrics<'h>(
    key: &PipelineKey,
    pipeline: &PipelineState,
    health: &'h ClusterHealth,
) -> Option<&'h PipelineMetrics> {
    let placement = pipeline.placement.as_ref()?;
    let reported = &health.workers.get(&placement.worker)?.metrics.pipelines;
    reported.iter().find(|metrics| metrics.pipeline == *key && metrics.load.epoch == placement.epoch)
}

/// Returns what all replicas of a pipeline hold.
pub(super) fn held(group: &PipelineGroup, name: &str, health: &ClusterHealth) -> Option<HeldResults> {
    let replicas = newest(group).filter(|(key, _)| *key.name == *name);
    HeldResults::sum(replicas.map(|(key, pipeline)| metrics(key, pipeline, health)?.held.clone()))
}

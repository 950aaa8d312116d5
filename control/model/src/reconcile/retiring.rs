//! Retires old incarnations of pipelines once the new ones are running.
//!
//! Both receive the messages published in the meantime, so records may be duplicated. The old sessions have
//! [`RETIRE_AFTER_MS`] to drain.

use crate::command::Change;
use crate::ids::PipelineKey;
use crate::reconcile::ReconcilePass;
use crate::state::{Phase, PipelineGroup, PipelineState};
use std::collections::{BTreeMap, BTreeSet};

/// How long all replicas of a new incarnation must run before the old one is retired.
pub const RETIRE_AFTER_MS: u64 = 5_000;

pub(super) fn retire(pass: &mut ReconcilePass<'_>) {
    let groups = pass.state.groups.values();
    let pipelines: Vec<PipelineKey> = groups.flat_map(|group| ended(pass, group)).collect();
    if !pipelines.is_empty() {
        pass.issue(Change::Retire { pipelines });
    }
}

fn ended(pass: &ReconcilePass<'_>, group: &PipelineGroup) -> Vec<PipelineKey> {
    if group.incarnation == 1 {
        return vec![];
    }
    // The keys of a name are sorted by incarnation, so the newest one wins.
    let newest: BTreeMap<&str, u64> = group.pipelines.keys().map(|key| (&*key.name, key.incarnation)).collect();
    let is_newest = |key: &PipelineKey| newest.get(&*key.name) == Some(&key.incarnation);
    let pipelines = group.pipelines.iter();
    let late = pipelines.filter(|(key, pipeline)| is_newest(key) && !has_run(pass, pipeline));
    let late: BTreeSet<&str> = late.map(|(key, _)| &*key.name).collect();
    let keys = group.pipelines.keys();
    keys.filter(|key| !is_newest(key) && !late.contains(&*key.name)).cloned().collect()
}

/// Returns whether a replica is running and has done so for long enough.
fn has_run(pass: &ReconcilePass<'_>, pipeline: &PipelineState) -> bool {
    let placement = pipeline.placement.as_ref();
    placement
        .filter(|it| it.phase == Phase::Running && pass.observed.is_alive(&it.worker))
        .is_some_and(|it| it.since_ms + RETIRE_AFTER_MS <= pass.now_ms)
}

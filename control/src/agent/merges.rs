//! Builds the state of a pipeline that replaces the keyed replicas of 0.5.0 or earlier.
//!
//! Invariant: unless the replicas had read up to the same message, it waits until a user has accepted the gap.

use super::executor::{Executor, MergedState};
use rarog_api::wire::{CheckpointSource, InstallOrder, ReplicaCheckpoint, ReplicaMerge};
use rarog_copies::{CheckpointContent, CheckpointQuery, RestoreSources, newest_checkpoint};
use rarog_model::state::MERGE_NOTE;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How often a waiting placement looks for the user's answer.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const NO_CHECKPOINTS: &str = "they took no checkpoints, so their positions are unknown: messages that only some of them had \
    read may be missing or repeated, and a consumer group begins as its start says";

/// A checkpoint, and the last chunk that it covers.
type ChunkState = (u64, CheckpointContent);

/// Returns the state, if the replicas had any, and a note for the user. Returns `None` if the placement stops waiting.
/// `first` is the checkpoint of the first replica.
pub(super) async fn merge(
    order: &Arc<InstallOrder>,
    replicas: &ReplicaMerge,
    first: Option<CheckpointSource>,
    sources: &RestoreSources,
    executor: &dyn Executor,
    is_wanted: &(dyn Fn() -> bool + Sync),
    waits: &(dyn Fn(String) + Sync),
) -> Option<(Option<ChunkState>, Option<String>)> {
    let first =
        first.map(|checkpoint| ReplicaCheckpoint { pipeline: order.pipeline.clone(), epoch: order.epoch, checkpoint });
    let resumed_by = Some((&order.pipeline, order.epoch));
    let mut states = BTreeMap::new();
    let mut notes = Vec::new();
    for ReplicaCheckpoint { pipeline, epoch, checkpoint } in first.iter().chain(&replicas.others) {
        let query = CheckpointQuery { pipeline, epoch: *epoch, known: checkpoint, resumed_by };
        let found = newest_checkpoint(sources, query, None, is_wanted, waits).await?;
        if *pipeline == order.pipeline && found.id.epoch >= replicas.epoch {
            // An earlier placement has stored the merged state, but not committed it.
            return Some((Some((found.id.chunk, found.content)), found.note));
        }
        notes.extend(found.note);
        states.insert(pipeline.replica, found.content);
    }
    let has_checkpoints = order.plan.needs_checkpoints() && !order.is_in_memory;
    let (state, gap) = match executor.merge(order.clone(), states).await {
        Ok(Some(MergedState { chunk, content, gap, warnings })) => {
            notes.extend(warnings);
            (Some((chunk, content)), gap)
        }
        Ok(None) if has_checkpoints || order.plan.subscriptions.is_empty() => (None, None),
        Ok(None) => (None, Some(NO_CHECKPOINTS.into())),
        Err(refused) => {
            while is_wanted() {
                waits(format!(
                    "cannot merge its keyed replicas: {refused}; restore a backup with `rarog restore PIPELINE FILE`, or \
                     delete the pipeline and deploy it again"
                ));
                sleep(POLL_INTERVAL).await;
            }
            return None;
        }
    };
    let needs_answer = gap.is_some();
    let report = gap.into_iter().chain(notes).collect::<Vec<_>>().join("; ");
    while needs_answer && !sources.silent_holders.is_gap_accepted(&order.pipeline, order.epoch) {
        if !is_wanted() {
            return None;
        }
        waits(format!(
            "waiting to merge its keyed replicas: {report}; accept that with `rarog restore PIPELINE --accept-gap`"
        ));
        sleep(POLL_INTERVAL).await;
    }
    if report.is_empty() {
        return Some((state, None));
    }
    tracing::warn!(pipeline = %order.pipeline, "{MERGE_NOTE}: {report}");
    Some((state, Some(format!("{MERGE_NOTE}: {report}"))))
}

//! Finds the newest checkpoint of a pipeline among its holders.

use crate::checkpoint_copy::{CheckpointContent, CheckpointRole};
use crate::copy_client::CopyHolder;
use crate::object_stores::is_object_store;
use crate::parts;
use crate::quorum::majority;
use crate::segment::{ReadFailure, SegmentId, SegmentSource};
use crate::sources::{QUERY_TIMEOUT, RestoreSources};
use crate::spilled_segments::ClusterSegments;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use rarog_api::wire::{CheckpointSource, InstallOrder};
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::any::Any;
use std::collections::BTreeMap;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

/// The delay before all holders are queried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long to wait for a majority if the last committed checkpoint has been found.
const MAJORITY_LIMIT: Duration = Duration::from_secs(3);

/// After this many placements have stored no parts of their own, the inherited ones are verified, since they may be
/// damaged.
const SUSPECT_EPOCHS: EpochNumber = 2;

/// Begins the note of a placement that has lost input in this way.
pub const FALLBACK_NOTE: &str = "its newest checkpoint is damaged or missing";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundCheckpoint {
    pub id: CheckpointId,
    pub content: CheckpointContent,
    /// A warning for the user, if this is not the newest checkpoint.
    pub note: Option<String>,
}

/// The checkpoint that a placement looks for.
#[derive(Clone, Copy)]
pub struct CheckpointQuery<'q> {
    pub pipeline: &'q PipelineKey,
    pub epoch: EpochNumber,
    pub known: &'q CheckpointSource,
    /// The placement that resumes from it, and so needs all that was acknowledged. `None` if it is only read ahead.
    pub resumed_by: Option<(&'q PipelineKey, EpochNumber)>,
}

/// Fetches the newest checkpoint for a placement, and fences older placements. Retries until it succeeds, and reports
/// the reason for a long delay to `waits`. Returns `None` if cancelled. Omits the segments in `prepared`.
pub async fn newest_checkpoint(
    sources: &RestoreSources,
    CheckpointQuery { pipeline, epoch, known, resumed_by }: CheckpointQuery<'_>,
    prepared: Option<&PreparedPlacement>,
    is_wanted: &(dyn Fn() -> bool + Sync),
    waits: &(dyn Fn(String) + Sync),
) -> Option<FoundCheckpoint> {
    let began = Instant::now();
    while is_wanted() {
        let (answers, silent) = query_holders(sources, pipeline, epoch, known).await;
        let mut unread = None;
        let mut found: BTreeMap<CheckpointId, Vec<NamedHolder>> = BTreeMap::new();
        for (name, holder, ids) in &answers {
            for id in ids {
                found.entry(*id).or_default().push((name, holder));
            }
        }
        // The responding holders must intersect every write majority.
        let has_quorum = answers.len() > known.copies.len() - majority(known.copies.len());
        let has_newest = found.keys().next_back().is_some_and(|newest| *newest >= known.id);
        // If all holders keep responding without the newest checkpoint, it is lost.
        let is_lost = silent.is_empty() && began.elapsed() >= MAJORITY_LIMIT;
        // Otherwise only the writer can have acknowledged a newer one, which it then has itself.
        let is_writer_behind = known.copies.first().is_some_and(|writer| {
            let has_answered =
                |(name, _, ids): &(WorkerId, _, Vec<_>)| name == writer && ids.iter().any(|id| *id >= known.id);
            answers.iter().any(has_answered) || sources.silent_holders.was_just_in_touch(writer)
        });
        let is_complete = has_quorum || began.elapsed() >= MAJORITY_LIMIT && (is_writer_behind || resumed_by.is_none());
        let is_certain = (has_newest || is_lost) && is_complete;
        if is_certain || resumed_by.is_some_and(|(key, epoch)| sources.silent_holders.is_gap_accepted(key, epoch)) {
            let spilled = ClusterSegments::source(sources, pipeline, Handle::current());
            match read_newest(pipeline, known.id, &found, prepared, &spilled).await {
                Ok(None) => {}
                Ok(Some(mut checkpoint)) => {
                    unread = missing_part(sources, pipeline, &checkpoint).await;
                    if !is_certain && !silent.is_empty() {
                        checkpoint.note = Some(format!(
                            "{FALLBACK_NOTE}: it was told to resume at chunk {} without {}; brokers do not redeliver \
                             messages acknowledged since then",
                            checkpoint.id.chunk,
                            names(silent.iter().map(|(holder, _)| holder))
                        ));
                    }
                    if unread.is_none() {
                        return Some(checkpoint);
                    }
                }
                Err((holder, reason)) => {
                    unread = Some(format!("waiting for its state, which cannot be fetched from {holder}: {reason}"));
                }
            }
        }
        if began.elapsed() >= MAJORITY_LIMIT {
            waits(unread.unwrap_or_else(|| missing(known, &silent, !found.is_empty())));
        }
        sleep(RETRY_DELAY).await;
    }
    None
}

/// Explains which part of a checkpoint is not available, if any.
async fn missing_part(sources: &RestoreSources, pipeline: &PipelineKey, found: &FoundCheckpoint) -> Option<String> {
    let CheckpointRole::Manifest { epoch, members } = found.content.role else { return None };
    let id = CheckpointId { epoch, chunk: found.id.chunk };
    let is_suspect = found.id.epoch >= epoch + SUSPECT_EPOCHS;
    let check = move |member| async move {
        let part = pipeline.part(member);
        let reason = if is_suspect {
            parts::read(sources.clone(), part, id).await.err()?
        } else {
            parts::why_missing(sources, &part, id).await?
        };
        Some(format!("waiting for part {member} of its state: {reason}"))
    };
    let checks = stream::iter(0..members).map(check).buffered(if is_suspect { 1 } else { members.into() });
    pin!(checks.filter_map(ready)).next().await
}

fn names<'w>(workers: impl Iterator<Item = &'w WorkerId>) -> String {
    workers.map(WorkerId::as_str).collect::<Vec<_>>().join(" and ")
}

/// Explains what a pipeline is waiting for, with a remedy.
fn missing(known: &CheckpointSource, silent: &[(WorkerId, String)], has_older: bool) -> String {
    match silent {
        [] => format!(
            "waiting for its state, which was on {} but is no longer readable there: restore a backup with \
             `rarog restore PIPELINE FILE`, or delete the pipeline and deploy it again",
            names(known.copies.iter())
        ),
        [(store, reason)] if is_object_store(store) => format!("waiting for its state, which is in {store}: {reason}"),
        _ => format!(
            "waiting for its state, which is on {}: start {}{}",
            names(silent.iter().map(|(holder, _)| holder)),
            if silent.len() > 1 { "one of them" } else { "that worker" },
            if has_older {
                ", or resume from an older checkpoint with `rarog restore PIPELINE --accept-gap`"
            } else {
                ""
            }
        ),
    }
}

/// Returns the checkpoints of each responding holder, and the error of each other holder.
async fn query_holders(
    sources: &RestoreSources,
    pipeline: &PipelineKey,
    epoch: EpochNumber,
    known: &CheckpointSource,
) -> (Vec<(WorkerId, CopyHolder, Vec<CheckpointId>)>, Vec<(WorkerId, String)>) {
    let unknown = |name: &WorkerId| {
        if is_object_store(name) {
            format!("start this worker with --checkpoint-store {name}")
        } else {
            "it is not in the cluster".to_owned()
        }
    };
    let queries = known.copies.iter().map(|worker| async move {
        let holder = sources.holder(worker).ok_or_else(|| (worker.clone(), unknown(worker)))?;
        let query = holder.find(pipeline, epoch);
        let ids = match &holder {
            // An object store is the only holder, and has its own timeouts.
            CopyHolder::Shared(_) => query.await,
            _ => timeout(QUERY_TIMEOUT, query).await.unwrap_or_else(|_| Err("it is not responding".into())),
        };
        ids.map(|ids| (worker.clone(), holder, ids)).map_err(|why| {
            tracing::debug!(%pipeline, %worker, why, "cannot query a checkpoint copy");
            (worker.clone(), why)
        })
    });
    let mut answers = Vec::new();
    let mut silent = Vec::new();
    for answer in join_all(queries).await {
        match answer {
            Ok(answer) => answers.push(answer),
            Err(worker) => silent.push(worker),
        }
    }
    (answers, silent)
}

type NamedHolder<'h> = (&'h WorkerId, &'h CopyHolder);

/// Reads the newest readable checkpoint, skipping those whose copies are all corrupt. Fails with the holder's name if a
/// possibly intact copy is unreachable.
async fn read_newest(
    pipeline: &PipelineKey,
    known: CheckpointId,
    found: &BTreeMap<CheckpointId, Vec<NamedHolder<'_>>>,
    prepared: Option<&PreparedPlacement>,
    spilled: &Arc<dyn SegmentSource>,
) -> Result<Option<FoundCheckpoint>, (WorkerId, String)> {
    let has = prepared.map(|prepared| prepared.segments.clone()).unwrap_or_default();
    for (id, holders) in found.iter().rev() {
        let (here, others): (Vec<NamedHolder>, Vec<NamedHolder>) = holders.iter().partition(|(_, it)| it.is_local());
        let mut unreachable = None;
        for (name, holder) in here.into_iter().chain(others) {
            match holder.read(pipeline, *id, &has, spilled).await {
                Ok(Some(content)) => {
                    let note = (*id < known).then(|| {
                        format!(
                            "{FALLBACK_NOTE}: resuming from the previous one, at \
                             chunk {} instead of {}; files are reread from there, but brokers do not redeliver \
                             messages acknowledged since then",
                            id.chunk, known.chunk
                        )
                    });
                    return Ok(Some(FoundCheckpoint { id: *id, content, note }));
                }
                Ok(None) => {}
                Err(ReadFailure::Damaged(why)) => {
                    tracing::error!(%pipeline, why, "checkpoint {} of epoch {} cannot be read", id.chunk, id.epoch);
                }
                Err(ReadFailure::Unreachable(why)) => {
                    tracing::warn!(%pipeline, why, "cannot fetch checkpoint {} of epoch {} from {name}", id.chunk, id.epoch);
                    unreachable = Some((name.clone(), why));
                }
            }
        }
        if let Some(unreachable) = unreachable {
            return Err(unreachable);
        }
    }
    Ok(None)
}

/// State that an executor has preloaded for an upcoming placement.
#[derive(Clone, Debug)]
pub struct PreparedPlacement {
    /// The order that it was prepared for.
    pub order: Arc<InstallOrder>,
    /// The segments that are already loaded, in order.
    pub segments: Arc<Vec<SegmentId>>,
    /// Opaque executor state.
    pub state: Arc<dyn Any + Send + Sync>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_copy::CheckpointCopy;
    use crate::copy_store::CopyStore;
    use crate::objects::ObjectCopies;
    use bytes::Bytes;
    use rarog_api::seams::memory_objects::{MemoryObjects, StoreCondition};
    use rarog_api::seams::real::SystemEntropy;
    use rarog_model::ids::Uuid;

    #[tokio::test(start_paused = true)]
    async fn falls_back_on_corruption_but_not_on_outage() {
        let shared = Arc::new(MemoryObjects::default());
        let name = WorkerId::new("memory://");
        let copies = ObjectCopies::new(name.clone(), shared.clone(), Arc::new(SystemEntropy));
        copies.join(Uuid::nil());
        let pipeline = PipelineKey::new(Uuid::nil(), "p", 0);
        let ids = [1, 2].map(|chunk| CheckpointId { epoch: 1, chunk });
        for id in ids {
            let copy = CheckpointCopy {
                pipeline: pipeline.clone(),
                id,
                segments: Vec::new(),
                content: Bytes::new(),
                spilled: 0,
                role: Default::default(),
            };
            copies.store(vec![copy.encode()]).await.expect("the store works");
        }
        let holder = CopyHolder::Shared(copies);
        let found = BTreeMap::from(ids.map(|id| (id, vec![(&name, &holder)])));
        let spilled: Arc<dyn SegmentSource> = Arc::new(CopyStore::in_memory());
        let read = || read_newest(&pipeline, ids[1], &found, None, &spilled);
        shared.set_condition(StoreCondition::Unreachable, Duration::ZERO);
        assert_eq!(read().await.expect_err("no peer responds").0, name);
        shared.set_condition(StoreCondition::Healthy, Duration::ZERO);
        let newest = read().await.expect("the request succeeds").expect("the entry exists");
        assert_eq!((newest.id, newest.note), (ids[1], None));
        let object = shared.names().into_iter().find(|object| object.ends_with("1-2")).expect("it was stored");
        shared.tamper(&object, Some(Bytes::from_static(b"damaged")));
        let before = read().await.expect("the request succeeds").expect("the entry exists");
        assert!(before.id == ids[0] && before.note.is_some_and(|note| note.contains("damaged or missing")));
    }
}

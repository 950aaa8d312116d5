//! The checkpoint storage of a pipeline on a worker. Its keeper writes to the worker's disk, to peers or to an object
//! store.

use super::segments::{AsyncSource, BlockingSource};
use super::supervisor::{PipelineSupervisor, SupervisorCommand};
use super::tasks::THREADS;
use rarog_control::agent::executor::{Assignment, StopMode};
use rarog_copies::{
    CheckpointContent, CheckpointKeeper, CheckpointOutcome, CheckpointRole, PreparedPlacement, SegmentId,
};
use rarog_dataflow::state::spill::SegmentSource;
use rarog_lang::plan::Plan;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::CheckpointId;
use rarog_runtime::checkpoint::{
    CheckpointStorage, ContentBlock, InitialState, PartsId, PreparedState, SharedContent, SpilledSegments,
    StorageError, StorageTask, StoredHook, has_outputs,
};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The default checkpoint interval.
const INTERVAL: Duration = Duration::from_secs(1);
/// The default in an object store that charges for requests.
const CLOUD_INTERVAL: Duration = Duration::from_secs(3);

/// Stores the checkpoints of a placement where the next placement finds them.
struct PlacementCheckpoints {
    keeper: Arc<dyn CheckpointKeeper>,
    pipeline: PipelineKey,
    epoch: EpochNumber,
    supervisor: Weak<PipelineSupervisor>,
    _watch: Arc<rarog_copies::CopyWatch>,
}

/// The storage and the checkpoint interval of a pipeline. `None` if it is stateless, keeps its state in memory only, or has
/// no keeper. A pipeline that delivers outputs left by an earlier program needs checkpoints too, or every new placement
/// would redeliver them, and so does one that replaces the parts of an earlier program.
pub(super) fn shared(
    assignment: &Assignment,
    plan: &Plan,
    supervisor: Weak<PipelineSupervisor>,
) -> Option<(Arc<dyn CheckpointStorage>, Duration)> {
    let has_left_outputs = || assignment.state.clone().is_some_and(|state| has_outputs(&shared_content(state)));
    let has_parts = assignment.state.as_ref().is_some_and(|state| state.role != CheckpointRole::Whole);
    let keeps_state = || (plan.remembers_records() || has_parts) && !assignment.order.is_in_memory;
    let needs_them = || keeps_state() || plan.delivers_once() || has_left_outputs();
    let keeper = assignment.checkpoints.clone().filter(|_| needs_them())?;
    let pipeline = assignment.order.pipeline.clone();
    let epoch = assignment.order.epoch;
    let is_cloud = keeper.object_store().is_some_and(|store| !store.as_str().starts_with("file:"));
    let interval = assignment.order.checkpoint_interval.unwrap_or(if is_cloud { CLOUD_INTERVAL } else { INTERVAL });
    Some((
        Arc::new(PlacementCheckpoints { _watch: keeper.watch(&pipeline), keeper, pipeline, epoch, supervisor }),
        interval,
    ))
}

/// Converts a checkpoint to the runtime's type.
pub(super) fn shared_content(CheckpointContent { segments, rest, spilled, role }: CheckpointContent) -> SharedContent {
    let blocks = segments.into_iter().map(|(id, bytes)| ContentBlock { hash: id.hash(), bytes });
    let spilled = spilled.map(|rarog_copies::SpilledSegments { ids, source }| SpilledSegments {
        hashes: ids.into_iter().map(SegmentId::hash).collect(),
        bytes: 0,
        source: Arc::new(BlockingSource(source)),
    });
    let parts = match role {
        CheckpointRole::Manifest { epoch, members } => Some(PartsId { epoch, members }),
        CheckpointRole::Whole | CheckpointRole::Part { .. } => None,
    };
    SharedContent { blocks: blocks.collect(), rest, spilled, parts }
}

/// Converts a checkpoint to the control plane's type.
pub(super) fn stored_content(SharedContent { blocks, rest, spilled, parts }: SharedContent) -> CheckpointContent {
    let segments = blocks.into_iter().map(|ContentBlock { hash, bytes }| (SegmentId::of_hash(hash), bytes));
    let role =
        parts.map_or(CheckpointRole::Whole, |PartsId { epoch, members }| CheckpointRole::Manifest { epoch, members });
    CheckpointContent { segments: segments.collect(), rest, spilled: spilled.map(stored_segments), role }
}

pub(super) fn stored_segments(
    SpilledSegments { hashes, source, .. }: SpilledSegments,
) -> rarog_copies::SpilledSegments {
    let ids = hashes.into_iter().map(SegmentId::of_hash).collect();
    rarog_copies::SpilledSegments { ids, source: Arc::new(AsyncSource(source)) }
}

/// The state that a placement starts with.
pub(super) fn initial_state(state: CheckpointContent, prepared: Option<&PreparedPlacement>) -> InitialState {
    let prepared = prepared.and_then(|prepared| prepared.state.downcast_ref::<PreparedState>());
    InitialState { content: shared_content(state), prepared: prepared.cloned() }
}

impl CheckpointStorage for PlacementCheckpoints {
    fn is_shared(&self) -> bool {
        true
    }

    fn min_interval(&self) -> Duration {
        self.keeper.min_interval()
    }

    fn put(&self, chunk: u64, content: SharedContent, stored: StoredHook) {
        let id = CheckpointId { epoch: self.epoch, chunk };
        let keeping = self.keeper.keep(&self.pipeline, id, stored_content(content));
        let supervisor = self.supervisor.clone();
        let Ok(threads) = THREADS.as_ref() else { return stored(Err(StorageError::NoThread)) };
        threads.spawn(async move {
            match keeping.await {
                CheckpointOutcome::Committed => stored(Ok(())),
                CheckpointOutcome::Failed(reason) => stored(Err(StorageError::Unavailable(reason))),
                CheckpointOutcome::Overruled => {
                    // Unacknowledged input is redelivered to the new owner.
                    if let Some(supervisor) = supervisor.upgrade() {
                        supervisor.order(SupervisorCommand::Stop(StopMode::Now));
                    }
                    stored(Err(StorageError::Fenced));
                }
            }
        });
    }

    fn segments(&self) -> Option<Arc<dyn SegmentSource>> {
        Some(Arc::new(BlockingSource(self.keeper.segments(&self.pipeline)?)))
    }

    fn needs(&self) -> String {
        needs(&*self.keeper)
    }

    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        spawn_blocking(task)
    }
}

/// Returns a hint for the user about a keeper's requirements.
pub(super) fn needs(keeper: &dyn CheckpointKeeper) -> String {
    match keeper.object_store() {
        Some(store) => {
            let cause = keeper.error(store).map(|error| format!(": {}", error.replace('\n', " "))).unwrap_or_default();
            format!("{store} must be reachable and writable{cause}")
        }
        None => "a majority of the workers that store it must be reachable and have free disk space; the worker's log \
            shows which ones fail"
            .into(),
    }
}

pub(super) fn spawn_blocking(task: StorageTask) -> Result<(), StorageError> {
    THREADS.as_ref().map_err(|_| StorageError::NoThread)?.spawn_blocking(task);
    Ok(())
}

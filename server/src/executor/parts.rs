//! Stores and reads the parts of checkpoints for the members of a pipeline (ADR 47).

use super::checkpoints::{needs, shared_content, spawn_blocking, stored_content};
use super::segments::BlockingSource;
use super::tasks::THREADS;
use rarog_api::wire::InstallOrder;
use rarog_control::agent::peer_links::PeerLinks;
use rarog_copies::{
    CheckpointContent, CheckpointKeeper, CheckpointOutcome, CheckpointReplicator, CheckpointRole, CopyWatch,
};
use rarog_dataflow::state::spill::SegmentSource;
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use rarog_runtime::checkpoint::{PartSource, PartStorage, PartsId, SharedContent, StorageError, StorageTask};
use std::sync::{Arc, OnceLock};

/// The number of following members that a member prefers as holders.
const NEIGHBORS: usize = 2;

/// Reads the parts of one pipeline.
pub(super) struct ClusterParts {
    /// `None` outside a cluster.
    replicator: Option<CheckpointReplicator>,
    pipeline: PipelineKey,
}

impl ClusterParts {
    pub fn new(peers: Option<&PeerLinks>, pipeline: &PipelineKey) -> ClusterParts {
        ClusterParts { replicator: peers.map(|peers| peers.checkpoints.clone()), pipeline: pipeline.clone() }
    }
}

impl PartSource for ClusterParts {
    fn read(&self, parts: PartsId, member: u16, chunk: u64) -> Result<SharedContent, String> {
        let replicator = self.replicator.as_ref().ok_or("this worker is not in a cluster")?;
        let read = replicator.read_part(self.pipeline.part(member), CheckpointId { epoch: parts.epoch, chunk });
        THREADS.as_ref().map_err(ToString::to_string)?.block_on(read).map(shared_content)
    }
}

pub(super) struct MemberParts {
    source: ClusterParts,
    replicator: CheckpointReplicator,
    _watch: Arc<CopyWatch>,
    part: PipelineKey,
    epoch: EpochNumber,
    /// This worker and its neighbors.
    workers: Vec<WorkerId>,
    /// Why a part could not be read.
    pub read_error: OnceLock<String>,
}

impl MemberParts {
    /// `members` has the workers of all members, including this one.
    pub fn open(peers: &PeerLinks, order: &InstallOrder, members: &[WorkerId]) -> Arc<MemberParts> {
        let member = members.iter().take_while(|worker| **worker != peers.worker).count();
        let part = order.pipeline.part(member as u16);
        peers.checkpoints.begin_parts(&part, order.epoch);
        Arc::new(MemberParts {
            source: ClusterParts::new(Some(peers), &order.pipeline),
            replicator: peers.checkpoints.clone(),
            _watch: peers.checkpoints.watch(&part),
            part,
            epoch: order.epoch,
            read_error: OnceLock::new(),
            workers: members.iter().cycle().skip(member).take(1 + NEIGHBORS).cloned().collect(),
        })
    }
}

impl PartSource for MemberParts {
    fn read(&self, parts: PartsId, member: u16, chunk: u64) -> Result<SharedContent, String> {
        self.source.read(parts, member, chunk).inspect_err(|reason| _ = self.read_error.set(reason.clone()))
    }
}

impl PartStorage for MemberParts {
    fn epoch(&self) -> Option<u64> {
        Some(self.epoch)
    }

    fn spawn(&self, task: StorageTask) -> Result<(), StorageError> {
        spawn_blocking(task)
    }

    fn put(&self, chunk: u64, content: SharedContent, oldest_needed: Option<u64>) -> Result<(), StorageError> {
        let id = |chunk| CheckpointId { epoch: self.epoch, chunk };
        let oldest_needed = oldest_needed.map_or(CheckpointId::UNKNOWN, id);
        let role = CheckpointRole::Part { oldest_needed, workers: self.workers.clone() };
        let keeping =
            self.replicator.keep(&self.part, id(chunk), CheckpointContent { role, ..stored_content(content) });
        match THREADS.as_ref().map_err(|_| StorageError::NoThread)?.block_on(keeping) {
            CheckpointOutcome::Committed => Ok(()),
            CheckpointOutcome::Failed(reason) => Err(StorageError::Unavailable(reason)),
            CheckpointOutcome::Overruled => Err(StorageError::Fenced),
        }
    }

    fn segments(&self) -> Arc<dyn SegmentSource> {
        Arc::new(BlockingSource(self.replicator.segment_source(&self.part)))
    }

    fn needs(&self) -> String {
        needs(&self.replicator)
    }
}

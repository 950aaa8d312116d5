//! What holds for the pipelines of a run, whatever their programs are.

use crate::checkpoint::CheckpointSettings;
use crate::delivery::output_id::ProducerIdentity;
use rarog_connectors::client_identity::SuccessorCheck;
use std::sync::Arc;
use std::time::Duration;

/// Called when the state of a connection has changed, or a checkpoint is stored; must not block.
pub type ChangeHook = Arc<dyn Fn() + Send + Sync>;

#[derive(Clone, Default)]
pub struct PipelineOptions {
    /// Are there several?
    pub several: bool,
    /// Remove what brokers hold for their names first.
    pub forget: bool,
    /// How long the first connection of each end may take.
    pub connect_timeout: Option<Duration>,
    /// Messages of one chunk at the most.
    pub chunk_rows: Option<usize>,
    /// Checkpoints, if there are to be any.
    pub checkpoints: Option<CheckpointSettings>,
    /// Who puts out, if that is not told by the pipeline's name.
    pub identity: Option<ProducerIdentity>,
    /// Who wants to know of changes.
    pub notice: Option<ChangeHook>,
    /// Does it make its sessions and wait until other replicas have ended?
    pub stands_by: bool,
    /// Tells who has taken the client ids.
    pub successor: Option<SuccessorCheck>,
}

//! Program-independent options for the pipelines of a run.

use crate::checkpoint::CheckpointSettings;
pub use crate::intake::ChangeHook;
use crate::output::delivery::output_id::ProducerIdentity;
use crate::pipeline::distributed::Member;
use crate::support::clock::Clock;
use rarog_connectors::client_identity::SuccessorCheck;
use rarog_connectors::period::Period;
use rarog_dataflow::observe::trace::RetentionBudget;
use rarog_dataflow::state::spill::SpillPool;
use rarog_plan::input_end::InputEnd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Default)]
pub struct PipelineOptions {
    /// Whether the run has several pipelines.
    pub several: bool,
    /// Whether to remove existing broker sessions first.
    pub forget: bool,
    /// The timeout for the first connection of each endpoint.
    pub connect_timeout: Option<Duration>,
    /// The maximum number of messages per chunk.
    pub chunk_rows: Option<usize>,
    pub checkpoints: Option<CheckpointSettings>,
    /// The identity from which output ids are derived. Defaults to one based on the pipeline's name.
    pub identity: Option<ProducerIdentity>,
    pub notice: Option<ChangeHook>,
    /// Whether the sources stay closed, as if their brokers were unreachable.
    pub is_paused: bool,
    /// Where sources record their topic filters.
    pub filter_folder: Option<PathBuf>,
    /// Whether files are sorted by event time.
    pub sorts: bool,
    /// Applies when all sources have ended.
    pub end: InputEnd,
    /// Detects a takeover of the client ids.
    pub successor: Option<SuccessorCheck>,
    /// Set if the pipeline runs on several workers.
    pub member: Option<Arc<Member>>,
    /// Set if recent input is kept for explanations.
    pub retention: Option<Arc<RetentionBudget>>,
    /// The memory budget of keyed state. Without it, all state stays in memory.
    pub spill: Option<Arc<SpillPool>>,
    pub clock: Clock,
    /// Set if the pipeline is [wired for the past](crate::wiring::past).
    pub period: Option<Period>,
}

impl PipelineOptions {
    /// Returns the options of a pipeline that reads a period. Its results do not depend on how long that takes.
    pub fn for_period(period: Period) -> PipelineOptions {
        let connect_timeout = Some(Duration::from_secs(30));
        PipelineOptions { period: Some(period), clock: Clock::stopped(), connect_timeout, ..Default::default() }
    }
}

//! Operator statistics and inspection of running pipelines.
//!
//! Counters are cumulative from the start of a placement. To compute a rate, sample twice and divide by the difference
//! in `at_ns`.

use super::inspection::LocalState;
use super::{CallDurations, FoundRows, OutputWatch, RowRequest, WorkerApi, logs};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::seams::Pending;
use rarog_api::types::{
    AlarmCommandRequest, AlarmCommandResponse, AlarmList, AlarmQuery, EndpointRole, EndpointState, Explanation,
    FlowCounters, FlowList, OperatorFlow, PartitionLag, PipelineSpread, RecordFilter, RecordingQuery, StreamClock,
    WhyQuery,
};
use rarog_lang::plan::Plan;
use rarog_model::ids::{PipelineKey, Uuid};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// The time that a pipeline has paused to serialize its state for checkpoints.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckpointPauses {
    pub spent: CallDurations,
    /// The median of recent pauses.
    pub median_ns: u64,
    /// The 99th percentile of recent pauses.
    pub p99_ns: u64,
}

/// A snapshot of a pipeline's statistics.
#[derive(Clone, Debug, Default)]
pub struct PipelineFlow {
    pub plan: Arc<Plan>,
    /// The sample time, on the worker's monotonic clock.
    pub at_ns: u64,
    pub events_in: u64,
    pub events_out: u64,
    pub dead_letters: u64,
    pub checkpoint_pauses: CheckpointPauses,
    /// Indexed by plan node.
    pub operators: Vec<OperatorFlow>,
    /// The streams that wait for event time.
    pub event_times: Vec<StreamClock>,
    /// How many rows its tables and views have.
    pub table_rows: Vec<(Arc<str>, usize)>,
    /// By table, the removals that were ignored because they were older than the row.
    pub ignored_removals: Vec<(Arc<str>, u64)>,
    /// Records dropped because a lookup found no row.
    pub lookup_misses: u64,
    /// Records whose `.enrich` request failed.
    pub enrich_failures: u64,
    /// CSV cells such as `n/a` that were read as null.
    pub missing_cells: u64,
    /// Numbers that were read as floats and lost digits.
    pub rounded_numbers: u64,
    /// Records for which `.score` has added nulls.
    pub unscored: u64,
    /// Values that aggregate functions have skipped because they are not numbers.
    pub skipped_values: u64,
    /// Records that were out of order for a trailing aggregate, or whose range may have expired.
    pub trailing_disorder: u64,
    /// Gaps in the sequence numbers of Sparkplug nodes.
    pub sequence_gaps: u64,
    pub partitions: Vec<PartitionLag>,
    pub spread: Option<PipelineSpread>,
    pub connections: Vec<EndpointFlow>,
}

/// One connection of a source or sink.
#[derive(Clone, Debug)]
pub struct EndpointFlow {
    pub connector: Arc<str>,
    pub role: EndpointRole,
    pub state: EndpointState,
    pub error: Option<String>,
    pub pending_outputs: u64,
}

/// Inspects running pipelines.
pub trait FlowObserver: Send + Sync {
    /// Returns a pipeline's statistics, or `None` if it is not running here.
    fn flow(&self, pipeline: &PipelineKey) -> Option<PipelineFlow>;
    /// Like `flow`, but does not measure the state size. Cheap enough for frequent polling.
    fn counts(&self, pipeline: &PipelineKey) -> Option<PipelineFlow>;
    /// Starts tapping a pipeline's records. Returns `None` if it is not running here, and an error if the filter is
    /// invalid.
    fn tap(&self, pipeline: &PipelineKey, filter: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>>;

    /// Queries a table, which may be slow. Returns `None` if the pipeline is not running here, and an error if the key
    /// is invalid.
    fn rows(&self, _pipeline: &PipelineKey, _request: &RowRequest) -> Option<Result<FoundRows, String>> {
        None
    }

    /// Prepares the replay for a `why` query. Returns `None` if the pipeline is not running here.
    fn why(&self, _pipeline: &PipelineKey, _query: WhyQuery) -> Option<ExplanationTask> {
        None
    }

    /// Lists alarms. Returns `None` if the pipeline is not running here.
    fn alarms(&self, _pipeline: &PipelineKey, _query: AlarmQuery) -> Option<PendingAnswer<AlarmList>> {
        None
    }

    /// Applies a command, and waits for its checkpoint. Returns `None` if the pipeline is not running here.
    fn command_alarm(
        &self,
        _pipeline: &PipelineKey,
        _request: AlarmCommandRequest,
    ) -> Option<PendingAnswer<AlarmCommandResponse>> {
        None
    }
}

pub type PendingAnswer<T> = Pending<'static, Result<T, ApiError>>;

/// Blocks while it replays.
pub type ExplanationTask = Box<dyn FnOnce() -> Result<Explanation, ApiError> + Send>;

impl PipelineFlow {
    /// Total processing time of all operators.
    fn processing_time_ns(&self) -> u64 {
        self.operators.iter().map(|it| it.processing_time_ns).sum()
    }

    /// Sums a size over all operators. Returns `None` if none was measured.
    fn total(&self, size: fn(&OperatorFlow) -> Option<u64>) -> Option<u64> {
        self.operators.iter().filter_map(size).reduce(|sum, more| sum + more)
    }

    /// The maximum event-time lag over all streams.
    fn lag_ms(&self) -> Option<i64> {
        self.event_times.iter().filter_map(|it| it.lag_ms).max()
    }
}

/// Streams tapped records as server-sent events.
pub(super) async fn tap(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(filter): QueryParams<RecordFilter>,
) -> Result<impl IntoResponse, ApiError> {
    let watch = local.observer().tap(&local.key(&id)?, &filter).ok_or_else(|| ApiError::no_pipeline(&id))?;
    let watch = watch.map_err(ApiError::bad_request)?;
    Ok(match filter.per_second {
        Some(_) => logs::batched_stream(watch).into_response(),
        None => logs::stream(watch).into_response(),
    })
}

pub(super) async fn recording(
    local: LocalState,
    id: PathParams<String>,
    QueryParams(query): QueryParams<RecordingQuery>,
) -> Result<impl IntoResponse, ApiError> {
    let [recording, max_state_bytes] = [query.limit, query.max_state_bytes].map(|limit| limit.or(Some(u64::MAX)));
    tap(local, id, QueryParams(RecordFilter { recording, max_state_bytes, ..RecordFilter::default() })).await
}

pub(super) async fn why(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<WhyQuery>,
) -> Result<Json<Explanation>, ApiError> {
    /// A replay takes a core and memory from the pipelines.
    static REPLAYS: Semaphore = Semaphore::const_new(1);
    let key = local.key(&id)?;
    let permit = REPLAYS.acquire().await;
    let stopped =
        || ApiError::new(StatusCode::CONFLICT, "not_running", "the pipeline is not running, so its input is gone");
    let task = local.observer().why(&key, query).ok_or_else(stopped)?;
    let answered = spawn_blocking(move || (task(), permit).0).await;
    answered
        .map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "replay_failed", error.to_string()))?
        .map(Json)
}

/// Lists the counters of every pipeline running on this worker.
pub(super) async fn flows(State(worker): State<Arc<WorkerApi>>) -> Json<FlowList> {
    let own = worker.standalone.all().into_iter().map(|(id, deployed)| (id, super::standalone::key(id, &deployed)));
    let placed = worker.current().into_iter().map(|placed| (placed.id, placed.pipeline));
    counters(&*worker.observer, own.chain(placed))
}

pub(super) fn counters(
    observer: &dyn FlowObserver,
    pipelines: impl Iterator<Item = (Uuid, PipelineKey)>,
) -> Json<FlowList> {
    let flows = pipelines.filter_map(|(id, key)| {
        let flow = observer.flow(&key)?;
        Some(FlowCounters {
            pipeline_id: id,
            pipeline_name: key.name.to_string(),
            at_ns: flow.at_ns,
            events_in: flow.events_in,
            events_out: flow.events_out,
            dead_letters: flow.dead_letters,
            processing_time_ns: flow.processing_time_ns(),
            state_bytes: flow.total(|it| it.state_bytes),
            resident_bytes: flow.total(|it| it.resident_bytes),
            spilled_bytes: flow.total(|it| it.spilled_bytes),
            lag_ms: flow.lag_ms(),
            partitions: flow.partitions,
            spread: flow.spread,
            group_name: None,
            worker_id: None,
        })
    });
    Json(FlowList { pipelines: flows.collect(), silent_workers: None })
}

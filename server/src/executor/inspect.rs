//! Implements the worker API's inspection traits for the executor.

use super::LiveExecutor;
use super::states::spare_bytes;
use crate::inspection::{alarms, flow, why};
use rarog_api::error::ApiError;
use rarog_api::seams::Pending;
use rarog_api::types::{AlarmCommandRequest, AlarmCommandResponse, AlarmList, AlarmQuery, WhyQuery};
use rarog_control::overview::reads_all_input;
use rarog_control::worker::{
    ExplanationTask, FlowObserver, FoundRows, LatestResults, OutputLogs, OutputWatch, PendingAnswer, PipelineFlow,
    RecordFilter, ResultCursor, ResultFeed, RowRequest,
};
use rarog_dataflow::observe::gauge::{Gauges, OperatorCounts};
use rarog_model::ids::PipelineKey;
use rarog_model::state::Phase;
use rarog_runtime::pipeline::LivePipeline;
use std::sync::Arc;
use std::time::Duration;

/// The time within which the other workers of a pipeline learn that all its results are needed.
const FORWARDING_DELAY: Duration = Duration::from_millis(250);

/// How many times the state of a recording is in memory while it is encoded.
const RECORDED_COPIES: u64 = 6;

impl LiveExecutor {
    fn live(&self, pipeline: &PipelineKey) -> Option<Arc<LivePipeline>> {
        self.0.supervisor(pipeline)?.pipeline()
    }

    fn read_flow(&self, pipeline: &PipelineKey, counts: fn(&Gauges) -> Vec<OperatorCounts>) -> Option<PipelineFlow> {
        let open = self.0.supervisor(pipeline)?.open()?;
        Some(PipelineFlow { spread: open.spread(self.0.worker()), ..flow::read(&open.pipeline, counts) })
    }
}

impl FlowObserver for LiveExecutor {
    fn flow(&self, pipeline: &PipelineKey) -> Option<PipelineFlow> {
        self.read_flow(pipeline, Gauges::read)
    }

    fn counts(&self, pipeline: &PipelineKey) -> Option<PipelineFlow> {
        self.read_flow(pipeline, Gauges::counts)
    }

    fn rows(&self, pipeline: &PipelineKey, request: &RowRequest) -> Option<Result<FoundRows, String>> {
        flow::rows(&*self.live(pipeline)?, request)
    }

    fn why(&self, pipeline: &PipelineKey, query: WhyQuery) -> Option<ExplanationTask> {
        Some(why::of_pipeline(&*self.live(pipeline)?, query))
    }

    fn alarms(&self, pipeline: &PipelineKey, query: AlarmQuery) -> Option<PendingAnswer<AlarmList>> {
        let live = self.live(pipeline)?;
        let phase = self.0.supervisor(pipeline)?.phase();
        let list = move || {
            let mut list = alarms::list(&live, &query)?;
            if let Phase::Degraded { reason } = phase
                && live.alarms.is_some()
                && !reads_all_input(&reason)
            {
                list.incomplete.push(format!("{}: {reason}", live.name()));
            }
            Ok(list)
        };
        Some(Box::pin(async { tokio::task::spawn_blocking(list).await.map_err(|_| ApiError::not_running())? }))
    }

    fn command_alarm(
        &self,
        pipeline: &PipelineKey,
        request: AlarmCommandRequest,
    ) -> Option<PendingAnswer<AlarmCommandResponse>> {
        Some(alarms::command(&self.live(pipeline)?, request))
    }

    fn tap(&self, pipeline: &PipelineKey, filter: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>> {
        let open = self.0.supervisor(pipeline)?.open()?;
        // Unlike a placement, a run's pipeline never starts again, so the reader would wait forever.
        let is_over = open.order.is_none() && open.run.ended().is_some();
        let max_state_bytes = filter.max_state_bytes.map(|bytes| bytes.min(spare_bytes(&self.0) / RECORDED_COPIES));
        (!is_over).then(|| flow::open_tap(&open.pipeline, &RecordFilter { max_state_bytes, ..filter.clone() }))
    }
}

impl OutputLogs for LiveExecutor {
    fn follow(&self, pipeline: &PipelineKey, after: Option<ResultCursor>) -> Option<Pending<'static, ResultFeed>> {
        // Under this lock, the pipeline cannot stop before it has a log to close.
        let held = self.0.held();
        let log = held.supervisors.contains_key(pipeline).then(|| self.0.logs.of(pipeline))?;
        drop(held);
        let has_members = self.live(pipeline).is_some_and(|live| live.member().is_some());
        Some(Box::pin(async move {
            if has_members && after.is_none() {
                log.end();
                tokio::time::sleep(FORWARDING_DELAY).await;
            }
            log.follow(after)
        }))
    }

    fn latest(&self, pipeline: &PipelineKey, limit: usize) -> LatestResults {
        let open = self.0.supervisor(pipeline).and_then(|supervisor| supervisor.open());
        open.map(|open| open.tap.latest(limit)).unwrap_or_default()
    }
}

//! Exposes a run's pipelines to the REST API and the overview, in the same way as a worker's.

use super::recent_letters::RecentDeadLetters;
use crate::inspection::logs::LogSender;
use crate::inspection::tap::Tap;
use crate::inspection::{flow, inject, logs};
use crate::pipeline_metrics;
use crate::why;
use rarog_control::agent::engine::Refused;
use rarog_control::api::error::ApiError;
use rarog_control::api::types::WhyQuery;
use rarog_control::api::types::{PipelineStatus, ServerKind};
use rarog_control::model::ids::{PipelineKey, Uuid};
use rarog_control::model::redaction::without_url_secrets;
use rarog_control::overview::{Moment, Observation, ObservedPipeline, OverviewSource};
use rarog_control::seams::real::SystemClock;
use rarog_control::seams::{Clock, Pending};
use rarog_control::worker::ExplanationTask;
use rarog_control::worker::letters::{DeadLetterAccess, DeadLetterPage, Letter, Selection};
use rarog_control::worker::{
    FlowObserver, FoundRows, LatestResults, LocalPipelines, OutputLogs, OutputWatch, PipelineFlow, RecordFilter,
    RowRequest,
};
use rarog_dataflow::rt::Gauges;
use rarog_lang::plan::Plan;
use rarog_runtime::pipeline::LivePipeline;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a pipeline may take to connect before it is reported as degraded.
const CONNECT_MS: u64 = 2_000;

/// An operator step or an unstored checkpoint is reported after this long.
const SLOW_THRESHOLD: Duration = Duration::from_secs(5);

/// A pipeline and the data retained for inspecting it.
pub struct WatchedPipeline {
    live: Arc<LivePipeline>,
    source: Arc<str>,
    began: Moment,
    tap: Arc<Tap>,
    log: LogSender,
    letters: Arc<RecentDeadLetters>,
    /// Set when the pipeline ends, with its failure if any.
    end: OnceLock<Option<String>>,
}

impl WatchedPipeline {
    /// Attaches to a pipeline. Must be called before its dataflow starts.
    pub fn new(live: Arc<LivePipeline>, source: Arc<str>) -> WatchedPipeline {
        let log = LogSender::default();
        let letters = Arc::<RecentDeadLetters>::default();
        let tap = Arc::new(Tap::new(live.plan(), log.clone()));
        tap.observe(&live);
        live.copy_dead_letters(letters.clone());
        WatchedPipeline { live, source, began: Moment(SystemClock.now_ms()), tap, log, letters, end: OnceLock::new() }
    }

    /// Records that the pipeline has ended, with its failure if any.
    pub fn ended(&self, failure: Option<&str>) {
        self.end.get_or_init(|| failure.map(without_url_secrets));
        self.tap.close();
    }

    fn observe(&self, id: Uuid) -> ObservedPipeline {
        let mut metrics = pipeline_metrics::of_run(&self.live);
        if self.end.get().is_some() {
            // Keep the counters, so that the final dead letters still show.
            (metrics.connectors, metrics.requests, metrics.load.lag_ms) = Default::default();
        }
        let disconnected =
            metrics.connectors.iter().find(|connector| !connector.connected).map(pipeline_metrics::disconnect_reason);
        let trouble = || self.live.long_turn(SLOW_THRESHOLD).or_else(|| self.live.overdue_checkpoint(SLOW_THRESHOLD));
        let (status, reason) = match (self.end.get(), disconnected) {
            (Some(Some(failure)), _) => (PipelineStatus::Failed, Some(failure.clone())),
            (Some(None), _) => (PipelineStatus::Ended, None),
            (None, Some(_)) if SystemClock.now_ms() < self.began.0 + CONNECT_MS => (PipelineStatus::Deploying, None),
            (None, disconnected) => self
                .live
                .holdup(SLOW_THRESHOLD)
                .or(disconnected)
                .or_else(trouble)
                .map_or((PipelineStatus::Running, None), |why| (PipelineStatus::Degraded, Some(why))),
        };
        ObservedPipeline {
            id,
            name: self.live.name().into(),
            source: self.source.clone(),
            deployed: self.began,
            status,
            reason,
            metrics: Some(metrics),
            ..ObservedPipeline::default()
        }
    }
}

/// A run's pipelines. Each one's id is its one-based position.
pub struct RunPipelines {
    pub name: String,
    /// Whether the UI requires a key.
    pub has_key: bool,
    /// In the order of the command line.
    pub pipelines: Vec<Arc<WatchedPipeline>>,
}

impl RunPipelines {
    fn get(&self, id: Uuid) -> Option<&WatchedPipeline> {
        let index = usize::try_from(id.as_u128()).ok()?.checked_sub(1)?;
        self.pipelines.get(index).map(|pipeline| &**pipeline)
    }

    fn find(&self, id: &str) -> Result<(Uuid, &WatchedPipeline), ApiError> {
        Uuid::parse_str(id).ok().and_then(|id| Some((id, self.get(id)?))).ok_or_else(|| ApiError::no_pipeline(id))
    }

    /// Returns a pipeline if it is still running.
    fn live(&self, key: &PipelineKey) -> Option<&LivePipeline> {
        self.get(key.group).filter(|pipeline| pipeline.end.get().is_none()).map(|pipeline| &*pipeline.live)
    }
}

impl OverviewSource for RunPipelines {
    fn observe(&self) -> Observation {
        let pipelines =
            (1..).zip(&self.pipelines).map(|(id, pipeline)| pipeline.observe(Uuid::from_u128(id))).collect();
        Observation {
            kind: ServerKind::Run,
            name: self.name.clone(),
            has_key: self.has_key,
            pipelines,
            ..Observation::default()
        }
    }

    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>> {
        Some(self.get(pipeline.id)?.live.plan().clone())
    }
}

impl LocalPipelines for RunPipelines {
    fn key(&self, id: &str) -> Result<PipelineKey, ApiError> {
        self.find(id).map(|(id, pipeline)| PipelineKey::new(id, pipeline.live.name(), 0))
    }

    fn plan(&self, id: &str) -> Result<Arc<Plan>, ApiError> {
        self.find(id).map(|(_, pipeline)| pipeline.live.plan().clone())
    }

    fn outputs(&self) -> &dyn OutputLogs {
        self
    }

    fn observer(&self) -> &dyn FlowObserver {
        self
    }

    fn dead_letters(&self) -> &dyn DeadLetterAccess {
        self
    }
}

impl FlowObserver for RunPipelines {
    fn flow(&self, pipeline: &PipelineKey) -> Option<PipelineFlow> {
        Some(flow::read(self.live(pipeline)?, Gauges::read))
    }

    fn counts(&self, pipeline: &PipelineKey) -> Option<PipelineFlow> {
        Some(flow::read(self.live(pipeline)?, Gauges::counts))
    }

    fn rows(&self, pipeline: &PipelineKey, request: &RowRequest) -> Option<Result<FoundRows, String>> {
        flow::rows(self.live(pipeline)?, request)
    }

    fn why(&self, pipeline: &PipelineKey, query: WhyQuery) -> Option<ExplanationTask> {
        Some(why::of_pipeline(&self.get(pipeline.group)?.live, query))
    }

    fn tap(&self, pipeline: &PipelineKey, filter: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>> {
        Some(flow::open_tap(self.live(pipeline)?, filter))
    }
}

impl OutputLogs for RunPipelines {
    fn watch(&self, pipeline: &PipelineKey) -> Option<Box<dyn OutputWatch>> {
        Some(logs::watch(self.get(pipeline.group)?.log.subscribe()))
    }

    fn latest(&self, pipeline: &PipelineKey) -> LatestResults {
        self.get(pipeline.group).map(|pipeline| pipeline.tap.latest()).unwrap_or_default()
    }
}

impl DeadLetterAccess for RunPipelines {
    fn find(&self, pipeline: Uuid, selection: &Selection) -> io::Result<DeadLetterPage> {
        Ok(self.get(pipeline).map(|pipeline| pipeline.letters.find(selection)).unwrap_or_default())
    }

    fn clear(&self, pipeline: Uuid, selection: &Selection) -> io::Result<u64> {
        Ok(self.get(pipeline).map_or(0, |pipeline| pipeline.letters.clear(selection)))
    }

    fn replay(
        &self,
        key: &PipelineKey,
        letters: Vec<Letter>,
        is_routed: bool,
    ) -> Pending<'static, Result<u64, Refused>> {
        let pipeline = self.get(key.group).ok_or_else(|| Refused::Unknown(key.clone()));
        inject::count_new_dead_letters(
            pipeline.and_then(|pipeline| inject::replay(&pipeline.live, &pipeline.tap, letters, is_routed)),
        )
    }
}

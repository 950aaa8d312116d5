//! Exposes a run's pipelines to the REST API and the overview.

use super::folder::RunFolder;
use super::pipelines::{LiveRun, RunPipeline};
use rarog_api::auth::ApiKeys;
use rarog_api::error::ApiError;
use rarog_api::seams::Pending;
use rarog_api::types::{PipelineStatus, ServerKind};
use rarog_control::agent::executor::{Executor, Refused};
use rarog_control::overview::{Observation, ObservedPipeline, OverviewSource};
use rarog_control::worker::letters::{DeadLetterAccess, DeadLetterPage, Letter, Selection};
use rarog_control::worker::{FlowObserver, LocalPipelines, OutputLogs, RunPrograms, phase_status};
use rarog_lang::plan::Plan;
use rarog_model::ids::{PipelineKey, Uuid};
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::support::reporter::Reporter;
use std::io;
use std::sync::Arc;

pub struct RunApi {
    pub name: String,
    pub keys: ApiKeys,
    pub reporter: Reporter,
    pub run: Arc<LiveRun>,
}

impl RunApi {
    fn get(&self, id: Uuid) -> Option<&RunPipeline> {
        self.run.pipelines.iter().find(|pipeline| pipeline.supervised.key().group == id)
    }

    fn folder(&self, id: Uuid) -> Option<&RunFolder> {
        self.get(id)?.folder.as_ref()
    }

    /// Finds a pipeline by its id or its name.
    fn resolve(&self, id: &str) -> Result<&RunPipeline, ApiError> {
        let named = || self.run.pipelines.iter().find(|pipeline| pipeline.program.name == id);
        Uuid::parse_str(id).ok().and_then(|id| self.get(id)).or_else(named).ok_or_else(|| ApiError::no_pipeline(id))
    }

    fn observe_pipeline(&self, pipeline: &RunPipeline) -> ObservedPipeline {
        let key = pipeline.supervised.key();
        let mut metrics = pipeline.supervised.metrics();
        let result = pipeline.result.get();
        if result.is_some() {
            // Keep the counters, so that the final dead letters still show.
            (metrics.connectors, metrics.requests, metrics.load.lag_ms, metrics.load.quiet_ms) = Default::default();
        }
        let (status, reason) = match result {
            Some(Err(error)) => {
                let message = error.to_string();
                let reason = message.strip_prefix(&format!("{}: ", pipeline.program.name)).unwrap_or(&message);
                (PipelineStatus::Failed, Some(without_url_secrets(reason)))
            }
            Some(Ok(())) => (PipelineStatus::Ended, None),
            None => phase_status(self.run.executor.phase(key).as_ref()),
        };
        ObservedPipeline {
            id: key.group,
            name: pipeline.program.name.clone(),
            source: pipeline.program.source.clone(),
            deployed: pipeline.began,
            status,
            reason,
            metrics: Some(metrics),
            ..ObservedPipeline::default()
        }
    }
}

impl OverviewSource for RunApi {
    fn observe(&self) -> Observation {
        Observation {
            kind: ServerKind::Run,
            name: self.name.clone(),
            has_key: !self.keys.is_open(),
            pipelines: self.run.pipelines.iter().map(|pipeline| self.observe_pipeline(pipeline)).collect(),
            ..Observation::default()
        }
    }

    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>> {
        Some(self.get(pipeline.id)?.supervised.live().plan().clone())
    }
}

impl RunPrograms for RunApi {
    fn flat_source(&self, id: Uuid) -> Option<&str> {
        self.get(id)?.program.flat_source.as_deref()
    }
}

impl LocalPipelines for RunApi {
    fn key(&self, id: &str) -> Result<PipelineKey, ApiError> {
        Ok(self.resolve(id)?.supervised.key().clone())
    }

    fn plan(&self, id: &str) -> Result<Arc<Plan>, ApiError> {
        Ok(self.resolve(id)?.supervised.live().plan().clone())
    }

    fn outputs(&self) -> &dyn OutputLogs {
        &self.run.executor
    }

    fn observer(&self) -> &dyn FlowObserver {
        &self.run.executor
    }

    fn dead_letters(&self) -> &dyn DeadLetterAccess {
        self
    }

    fn keys(&self) -> &ApiKeys {
        &self.keys
    }

    fn audit(&self, key: &str, action: &str) {
        self.reporter.report(&format!("audit: {key}: {action}"));
    }
}

impl DeadLetterAccess for RunApi {
    fn find(&self, pipeline: Uuid, selection: &Selection) -> io::Result<DeadLetterPage> {
        self.folder(pipeline).map_or_else(|| Ok(DeadLetterPage::default()), |folder| folder.letters.find(selection))
    }

    fn clear(&self, pipeline: Uuid, selection: &Selection) -> io::Result<u64> {
        self.folder(pipeline).map_or(Ok(0), |folder| folder.letters.clear(selection))
    }

    fn replay(&self, key: &PipelineKey, letters: Vec<Letter>) -> Pending<'static, Result<u64, Refused>> {
        self.run.executor.replay(key, letters)
    }
}

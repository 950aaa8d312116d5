//! Implements the worker API's inspection traits for the engine.

use super::LiveEngine;
use crate::inspection::{flow, logs, why};
use rarog_control::api::types::WhyQuery;
use rarog_control::model::ids::PipelineKey;
use rarog_control::worker::ExplanationTask;
use rarog_control::worker::{
    FlowObserver, FoundRows, LatestResults, OutputLogs, OutputWatch, PipelineFlow, RecordFilter, RowRequest,
};
use rarog_dataflow::rt::{Gauges, OperatorCounts};
use rarog_runtime::pipeline::LivePipeline;
use std::sync::Arc;

impl LiveEngine {
    fn live(&self, pipeline: &PipelineKey) -> Option<Arc<LivePipeline>> {
        self.0.supervisor(pipeline)?.pipeline()
    }

    fn read_flow(&self, pipeline: &PipelineKey, counts: fn(&Gauges) -> Vec<OperatorCounts>) -> Option<PipelineFlow> {
        let open = self.0.supervisor(pipeline)?.open()?;
        Some(PipelineFlow { spread: open.spread(self.0.worker()), ..flow::read(&open.pipeline, counts) })
    }
}

impl FlowObserver for LiveEngine {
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

    fn tap(&self, pipeline: &PipelineKey, filter: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>> {
        let open = self.0.supervisor(pipeline)?.open()?;
        // Unlike a placement, a run's pipeline never starts again, so the reader would wait forever.
        let is_over = open.order.is_none() && open.run.ended().is_some();
        (!is_over).then(|| flow::open_tap(&open.pipeline, filter))
    }
}

impl OutputLogs for LiveEngine {
    fn watch(&self, pipeline: &PipelineKey) -> Option<Box<dyn OutputWatch>> {
        self.subscribe(pipeline).map(logs::watch)
    }

    fn latest(&self, pipeline: &PipelineKey) -> LatestResults {
        let open = self.0.supervisor(pipeline).and_then(|supervisor| supervisor.open());
        open.map(|open| open.tap.latest()).unwrap_or_default()
    }
}

//! Routes that inspect a local pipeline's graph, records, results, tables and dead letters. Served by workers and by
//! `rarog run --ui`.

use super::{FlowObserver, Letters, OutputLogs, flow, graph, letters, logs, tables};
use crate::api::auth::Role::{Operator, Viewer};
use crate::api::error::ApiError;
use crate::api::extract::PathParams;
use crate::api::types::{
    DeclaredTables, Explanation, LatestResults, LetterList, LettersCleared, PipelineGraph, RecordFilter,
    RecordingQuery, ReplayRequest, Replayed, RowPage, RowQuery, Selection, WhyQuery,
};
use crate::api::{ApiRoute, ResponseBody, below, delete, get, post};
use crate::model::ids::PipelineKey;
use axum::Json;
use axum::extract::State;
use rarog_lang::plan::Plan;
use std::sync::Arc;

/// The pipelines of this process.
pub trait LocalPipelines: Send + Sync {
    /// Resolves a pipeline id from a request.
    fn key(&self, id: &str) -> Result<PipelineKey, ApiError>;
    /// Returns a pipeline's plan, even if it is not running.
    fn plan(&self, id: &str) -> Result<Arc<Plan>, ApiError>;
    fn outputs(&self) -> &dyn OutputLogs;
    /// Access to operator statistics.
    fn insight(&self) -> &dyn FlowObserver;
    fn letters(&self) -> &dyn Letters;
}

/// The state shared by the inspection handlers.
pub(super) type LocalState = State<Arc<dyn LocalPipelines>>;

pub(super) fn routes() -> Vec<ApiRoute<Arc<dyn LocalPipelines>>> {
    let routes = vec![
        get("/topology", Viewer, topology)
            .says("Get the operator graph of a pipeline, with counters")
            .gives::<PipelineGraph>(200)
            .fails(&[404]),
        get("/logs", Viewer, logs::logs)
            .says("Stream the outputs of a pipeline")
            .answers(200, ResponseBody::Events)
            .fails(&[404]),
        get("/results", Viewer, logs::latest)
            .says("Get the latest results of each stream of a pipeline")
            .gives::<LatestResults>(200)
            .fails(&[404]),
        get("/tap", Viewer, flow::tap)
            .says("Stream the records that pass through a pipeline")
            .asks::<RecordFilter>()
            .answers(200, ResponseBody::Events)
            .fails(&[404]),
        get("/recording", Operator, flow::recording)
            .says("Stream a recording of a pipeline: its state, input and results")
            .asks::<RecordingQuery>()
            .answers(200, ResponseBody::Events)
            .fails(&[404]),
        get("/why", Viewer, flow::why)
            .says("Explain a result, or what has become of the events of a key")
            .asks::<WhyQuery>()
            .gives::<Explanation>(200)
            .fails(&[404, 409, 500, 504]),
        get("/tables", Viewer, tables::list)
            .says("List the tables and views of a pipeline")
            .gives::<DeclaredTables>(200)
            .fails(&[404, 409]),
        get("/tables/{name}", Viewer, tables::rows)
            .says("Query a snapshot of a table or view")
            .asks::<RowQuery>()
            .gives::<RowPage>(200)
            .fails(&[404, 409]),
        get("/dlq", Viewer, letters::list)
            .says("List dead letters")
            .asks::<Selection>()
            .gives::<LetterList>(200)
            .fails(&[404, 500]),
        delete("/dlq", Operator, letters::clear)
            .says("Delete dead letters")
            .asks::<Selection>()
            .gives::<LettersCleared>(200)
            .fails(&[404, 500]),
        post("/dlq/replay", Operator, letters::replay)
            .says("Replay dead letters")
            .may_take::<ReplayRequest>()
            .gives::<Replayed>(200)
            .fails(&[404, 409, 500]),
    ];
    below("/api/v1/pipelines/{id}", routes)
}

async fn topology(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
) -> Result<Json<PipelineGraph>, ApiError> {
    Ok(Json(match local.insight().flow(&local.key(&id)?) {
        Some(flow) => graph::graph(&flow.plan, Some(&flow)),
        None => graph::graph(&*local.plan(&id)?, None),
    }))
}

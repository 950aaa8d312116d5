//! The calls that look into a pipeline of this process: its graph, records, results, tables and dead letters. Workers offer them, and
//! so does `rarog run --ui`.

use super::{FlowObserver, Letters, OutputLogs, flow, graph, letters, logs, tables};
use crate::api::auth::Role::{Operator, Viewer};
use crate::api::error::ApiError;
use crate::api::extract::PathParams;
use crate::api::{ApiRoute, ResponseBody, below, delete, get, post};
use crate::model::ids::PipelineKey;
use axum::Json;
use axum::extract::State;
use rarog_lang::plan::Plan;
use serde_json::Value;
use std::sync::Arc;

/// The pipelines of this process.
pub trait LocalPipelines: Send + Sync {
    /// The one that a call names by its id.
    fn key(&self, id: &str) -> Result<PipelineKey, ApiError>;
    /// Its plan, also while it does not run.
    fn plan(&self, id: &str) -> Result<Arc<Plan>, ApiError>;
    /// What they put out.
    fn outputs(&self) -> &dyn OutputLogs;
    /// What their operators do.
    fn insight(&self) -> &dyn FlowObserver;
    /// What they could not use.
    fn letters(&self) -> &dyn Letters;
}

/// The state of their handlers.
pub(super) type LocalState = State<Arc<dyn LocalPipelines>>;

pub(super) fn routes() -> Vec<ApiRoute<Arc<dyn LocalPipelines>>> {
    let routes = vec![
        get("/topology", Viewer, topology)
            .says("The operators of a pipeline, and what they do")
            .gives(200, "Graph")
            .fails(&[404]),
        get("/logs", Viewer, logs::logs)
            .says("What a pipeline puts out, as it comes")
            .answers(200, ResponseBody::Events)
            .fails(&[404]),
        get("/results", Viewer, logs::latest)
            .says("The latest results of each stream of a pipeline")
            .gives(200, "LatestResults")
            .fails(&[404]),
        get("/tap", Viewer, flow::tap)
            .says("Records as they pass through a pipeline")
            .asks("Glance")
            .answers(200, ResponseBody::Events)
            .fails(&[404]),
        get("/tables", Viewer, tables::list)
            .says("The tables and views of a pipeline")
            .gives(200, "Tables")
            .fails(&[404, 409]),
        get("/tables/{name}", Viewer, tables::rows)
            .says("Rows of a table or view, as they are at one moment")
            .asks("RowQuery")
            .gives(200, "Rows")
            .fails(&[404, 409]),
        get("/dlq", Viewer, letters::list)
            .says("Dead letters: records that could not be used")
            .asks("Selection")
            .gives(200, "Letters")
            .fails(&[404, 500]),
        delete("/dlq", Operator, letters::clear)
            .says("Clear dead letters")
            .asks("Selection")
            .gives(200, "Cleared")
            .fails(&[404, 500]),
        post("/dlq/replay", Operator, letters::replay)
            .says("Send dead letters again")
            .may_take("Again")
            .gives(200, "Replayed")
            .fails(&[404, 409, 500]),
    ];
    below("/api/v1/pipelines/{id}", routes)
}

async fn topology(State(local): LocalState, PathParams(id): PathParams<String>) -> Result<Json<Value>, ApiError> {
    Ok(Json(match local.insight().flow(&local.key(&id)?) {
        Some(flow) => graph::graph(&flow.plan, Some(&flow)),
        None => graph::graph(&*local.plan(&id)?, None),
    }))
}

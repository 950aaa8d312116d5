//! Routes that inspect a local pipeline's graph, records, results, alarms, tables and dead letters. Served by workers and by
//! `rarog run --ui`.

use super::{DeadLetterAccess, FlowObserver, OutputLogs, alarms, flow, graph, letters, logs, tables};
use crate::overview::{ObservedPipeline, PipelineLists};
use axum::Json;
use axum::extract::State;
use rarog_api::auth::ApiKeys;
use rarog_api::auth::Role::{Operator, Viewer};
use rarog_api::error::ApiError;
use rarog_api::extract::PathParams;
use rarog_api::seams::Pending;
use rarog_api::types::{
    AlarmCommandRequest, AlarmCommandResponse, AlarmList, AlarmQuery, DeclaredTables, Explanation, FollowQuery,
    LatestResults, LetterList, LettersCleared, PipelineGraph, RecordFilter, RecordingQuery, ReplayRequest, Replayed,
    ResultQuery, RowPage, RowQuery, Selection, WhyQuery,
};
use rarog_api::{ApiRoute, ResponseBody, delete, get, post, with_prefix};
use rarog_lang::plan::Plan;
use rarog_model::ids::PipelineKey;
use std::sync::Arc;

/// The pipelines of this process.
pub trait LocalPipelines: Send + Sync {
    /// Resolves a pipeline id from a request.
    fn key(&self, id: &str) -> Result<PipelineKey, ApiError>;
    /// Returns a pipeline's plan, even if it is not running.
    fn plan(&self, id: &str) -> Result<Arc<Plan>, ApiError>;
    fn outputs(&self) -> &dyn OutputLogs;
    /// Access to operator statistics.
    fn observer(&self) -> &dyn FlowObserver;
    fn dead_letters(&self) -> &dyn DeadLetterAccess;
    fn keys(&self) -> &ApiKeys;
    /// Logs a change that was made with the key of this name.
    fn audit(&self, key: &str, action: &str);
}

impl<L: LocalPipelines> PipelineLists for L {
    fn alarms<'a>(&'a self, of: &'a ObservedPipeline, query: AlarmQuery) -> Pending<'a, Result<AlarmList, ApiError>> {
        Box::pin(async move { alarms::fetch(self, &of.id.to_string(), query).await })
    }

    fn results<'a>(&'a self, of: &'a ObservedPipeline, limit: usize) -> Pending<'a, Result<LatestResults, ApiError>> {
        Box::pin(async move { Ok(self.outputs().latest(&self.key(&of.id.to_string())?, limit)) })
    }
}

/// The state shared by the inspection handlers.
pub(super) type LocalState = State<Arc<dyn LocalPipelines>>;

pub(super) fn routes() -> Vec<ApiRoute<Arc<dyn LocalPipelines>>> {
    let routes = vec![
        get("/topology", Viewer, topology)
            .summary("Get the operator graph of a pipeline, with counters")
            .json_response::<PipelineGraph>(200)
            .errors(&[404]),
        get("/logs", Viewer, logs::logs)
            .summary("Follow the results of a pipeline")
            .query::<FollowQuery>()
            .response(200, ResponseBody::Events)
            .errors(&[404]),
        get("/results", Viewer, logs::latest)
            .summary("Get the latest results of each stream of a pipeline")
            .query::<ResultQuery>()
            .json_response::<LatestResults>(200)
            .errors(&[404]),
        get("/alarms", Viewer, alarms::list)
            .summary("List the alarms of a pipeline")
            .query::<AlarmQuery>()
            .json_response::<AlarmList>(200)
            .errors(&[404, 409]),
        post("/alarms/commands", Operator, alarms::command)
            .summary("Acknowledge, shelve or unshelve an alarm")
            .body::<AlarmCommandRequest>()
            .json_response::<AlarmCommandResponse>(200)
            .errors(&[404, 409, 503]),
        get("/tap", Viewer, flow::tap)
            .summary("Stream the records that pass through a pipeline")
            .query::<RecordFilter>()
            .response(200, ResponseBody::Events)
            .errors(&[404]),
        get("/recording", Operator, flow::recording)
            .summary("Stream a recording of a pipeline: its state, input and results")
            .query::<RecordingQuery>()
            .response(200, ResponseBody::Events)
            .errors(&[404]),
        get("/why", Viewer, flow::why)
            .summary("Explain a result, or what has become of the events of a key")
            .query::<WhyQuery>()
            .json_response::<Explanation>(200)
            .errors(&[404, 409, 500, 504]),
        get("/tables", Viewer, tables::list)
            .summary("List the tables and views of a pipeline")
            .json_response::<DeclaredTables>(200)
            .errors(&[404, 409]),
        get("/tables/{name}", Viewer, tables::rows)
            .summary("Query a snapshot of a table or view")
            .query::<RowQuery>()
            .json_response::<RowPage>(200)
            .errors(&[404, 409]),
        get("/dlq", Viewer, letters::list)
            .summary("List dead letters")
            .query::<Selection>()
            .json_response::<LetterList>(200)
            .errors(&[404, 500]),
        delete("/dlq", Operator, letters::clear)
            .summary("Delete dead letters")
            .query::<Selection>()
            .json_response::<LettersCleared>(200)
            .errors(&[404, 500]),
        post("/dlq/replay", Operator, letters::replay)
            .summary("Replay dead letters")
            .optional_body::<ReplayRequest>()
            .json_response::<Replayed>(200)
            .errors(&[404, 409, 500, 503]),
    ];
    with_prefix("/api/v1/pipelines/{id}", routes)
}

async fn topology(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
) -> Result<Json<PipelineGraph>, ApiError> {
    Ok(Json(match local.observer().flow(&local.key(&id)?) {
        Some(flow) => graph::graph(&flow.plan, Some(&flow)),
        None => graph::graph(&*local.plan(&id)?, None),
    }))
}

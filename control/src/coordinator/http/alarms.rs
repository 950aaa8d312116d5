//! Alarm lists and commands, which are forwarded to the worker of a pipeline.

use super::audit::AuditDetail;
use super::flows::place_on_worker;
use super::worker_call::WorkerCall;
use super::{RestContext, RestState, groups, ok};
use crate::overview::{ObservedPipeline, PipelineLists};
use crate::worker::alarms::audit_subject;
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::seams::Pending;
use rarog_api::types::{AlarmCommandRequest, AlarmCommandResponse, AlarmList, AlarmQuery, LatestResults};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

impl RestContext {
    async fn get_from<T: DeserializeOwned>(&self, of: &ObservedPipeline, subpath: String) -> Result<T, ApiError> {
        let worker = of.worker.as_deref().ok_or_else(|| ApiError::routing("no worker runs it"))?;
        let path = format!("/api/v1/pipelines/{}/{subpath}", of.id);
        WorkerCall::get(&path, &HeaderMap::new()).ask(self, &self.state(), worker).await
    }
}

impl PipelineLists for RestContext {
    fn alarms<'a>(&'a self, of: &'a ObservedPipeline, query: AlarmQuery) -> Pending<'a, Result<AlarmList, ApiError>> {
        Box::pin(self.get_from(of, format!("alarms?{}", query_string(&query))))
    }

    fn results<'a>(&'a self, of: &'a ObservedPipeline, limit: usize) -> Pending<'a, Result<LatestResults, ApiError>> {
        Box::pin(self.get_from(of, format!("results?limit={limit}")))
    }
}

fn query_string(query: &AlarmQuery) -> String {
    let mut text = Serializer::new(String::new());
    for (name, value) in json!(query).as_object().into_iter().flatten() {
        match value {
            Value::Null => {}
            Value::String(value) => _ = text.append_pair(name, value),
            number => _ = text.append_pair(name, &number.to_string()),
        }
    }
    text.finish()
}

pub(super) async fn list(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<AlarmQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let placement = place_on_worker(&rest, &state, &group, &name)?;
    let path = format!("/api/v1/pipelines/{}/alarms?{}", placement.pipeline_id, query_string(&query));
    let list: AlarmList = WorkerCall::get(&path, &headers).ask(&rest, &state, &placement.worker_id).await?;
    Ok(ok(list))
}

pub(super) async fn command(
    State(rest): RestState,
    PathParams((group, name)): PathParams<(String, String)>,
    headers: HeaderMap,
    JsonBody(mut request): JsonBody<AlarmCommandRequest>,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    groups::find_unpaused(&state, &group)?;
    let placement = place_on_worker(&rest, &state, &group, &name)?;
    request.by.get_or_insert_with(|| rest.keys.name_of(&headers));
    let path = format!("/api/v1/pipelines/{}/alarms/commands", placement.pipeline_id);
    let call = WorkerCall::post(&path, &headers, json!(request).to_string());
    let answer = call.ask::<AlarmCommandResponse>(&rest, &state, &placement.worker_id).await;
    let Some(subject) = audit_subject(&request, &answer) else { return answer.map(|it| Json(it).into_response()) };
    Ok(AuditDetail::attach(subject, answer.map(Json).into_response()))
}

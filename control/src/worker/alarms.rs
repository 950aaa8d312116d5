//! The alarms of a local pipeline, and commands for them.

use super::LocalPipelines;
use super::inspection::LocalState;
use crate::overview::checked_limit;
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::types::{AlarmCommandRequest, AlarmCommandResponse, AlarmList, AlarmQuery};
use serde_json::json;

/// Describes a command for the audit log, or returns `None` if it was refused. One that has failed in another way may
/// still take effect.
pub(crate) fn audit_subject(
    request: &AlarmCommandRequest,
    answer: &Result<AlarmCommandResponse, ApiError>,
) -> Option<String> {
    let (outcome, alarm) = match answer {
        Ok(response) => ("", response.alarm.as_ref()),
        Err(error) if error.status().is_server_error() => ("unconfirmed ", None),
        Err(_) => return None,
    };
    let stream = request.stream.as_deref().or(alarm.map(|alarm| &*alarm.stream));
    let stream = stream.map(|name| format!(" in {}", name.escape_debug())).unwrap_or_default();
    let duration = request.duration.as_ref().map(|text| format!(" for {}", text.escape_debug())).unwrap_or_default();
    Some(format!("{outcome}{} {}{stream}{duration} by {}", request.command, json!(request.key), json!(request.by)))
}

pub(super) async fn list(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<AlarmQuery>,
) -> Result<Json<AlarmList>, ApiError> {
    fetch(&*local, &id, query).await.map(Json)
}

pub(super) async fn fetch(local: &dyn LocalPipelines, id: &str, query: AlarmQuery) -> Result<AlarmList, ApiError> {
    checked_limit(&query)?;
    let list = local.observer().alarms(&local.key(id)?, query);
    list.ok_or_else(ApiError::not_running)?.await
}

pub(super) async fn command(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    headers: HeaderMap,
    JsonBody(mut request): JsonBody<AlarmCommandRequest>,
) -> Result<Json<AlarmCommandResponse>, ApiError> {
    let pipeline = local.key(&id)?;
    let key = local.keys().name_of(&headers);
    request.by.get_or_insert_with(|| key.clone());
    let pending = local.observer().command_alarm(&pipeline, request.clone()).ok_or_else(ApiError::not_running)?;
    // The command is recorded even if the client disconnects.
    let audited = tokio::spawn(async move {
        let answer = pending.await;
        if let Some(subject) = audit_subject(&request, &answer) {
            local.audit(&key, &format!("pipeline {}: {subject}", pipeline.name));
        }
        answer
    });
    audited.await.map_err(|_| ApiError::not_running())?.map(Json)
}

//! Forwards requests to workers, with their API keys.

use super::RestContext;
use crate::coordinator::limits::WORKER_TIMEOUT;
use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use rarog_api::auth::KEY_HEADER;
use rarog_api::error::ApiError;
use rarog_api::types::ErrorBody;
use rarog_model::ids::WorkerId;
use rarog_model::state::ClusterState;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

/// The W3C trace context header.
const TRACE_HEADER: &str = "traceparent";

/// Worker error statuses that are passed through to the client.
const PASS_THROUGH_STATUSES: [StatusCode; 4] =
    [StatusCode::BAD_REQUEST, StatusCode::CONFLICT, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::GATEWAY_TIMEOUT];

/// A request to a worker.
pub struct WorkerCall<'r> {
    pub method: Method,
    /// Path and query.
    pub path: &'r str,
    /// The headers of the client's request.
    pub headers: &'r HeaderMap,
    /// JSON, or empty.
    pub body: Bytes,
}

impl<'r> WorkerCall<'r> {
    pub fn get(path: &'r str, headers: &'r HeaderMap) -> WorkerCall<'r> {
        WorkerCall { method: Method::GET, path, headers, body: Bytes::new() }
    }

    pub fn post(path: &'r str, headers: &'r HeaderMap, body: impl Into<Bytes>) -> WorkerCall<'r> {
        WorkerCall { method: Method::POST, path, headers, body: body.into() }
    }

    /// Returns the worker's JSON response. An error other than 503 becomes a 502 with the worker's message.
    pub async fn fetch_json(self, rest: &RestContext, state: &ClusterState, worker: &str) -> Result<Value, ApiError> {
        let result = self.send(rest, state, worker, WORKER_TIMEOUT).await?;
        let relayed = |error: ApiError| match error.status() {
            StatusCode::SERVICE_UNAVAILABLE => error,
            _ => unexpected_status(worker, &error),
        };
        json(worker, &result.map_err(relayed)?)
    }

    /// Returns the worker's response. Its errors keep their status and code, unless the call itself is at fault.
    pub async fn ask<T: DeserializeOwned>(
        self,
        rest: &RestContext,
        state: &ClusterState,
        worker: &str,
    ) -> Result<T, ApiError> {
        let body = self.send(rest, state, worker, WORKER_TIMEOUT).await?.map_err(|error| {
            let is_answer = [400, 404, 409, 503].contains(&error.status().as_u16());
            if is_answer { error } else { unexpected_status(worker, &error) }
        })?;
        serde_json::from_slice(&body).map_err(|error| unexpected_response(worker, &error))
    }

    /// Returns the worker's JSON response. Rejections that depend on the pipeline's state keep their status, because
    /// they are not cluster failures.
    pub async fn relay_json(self, rest: &RestContext, state: &ClusterState, worker: &str) -> Result<Value, ApiError> {
        json(worker, &self.relay(rest, state, worker, WORKER_TIMEOUT).await?)
    }

    /// Like [`WorkerCall::relay_json`], but returns the response body unparsed.
    pub async fn relay(
        self,
        rest: &RestContext,
        state: &ClusterState,
        worker: &str,
        timeout: Duration,
    ) -> Result<Bytes, ApiError> {
        let result = self.send(rest, state, worker, timeout).await?;
        result.map_err(|error| {
            if PASS_THROUGH_STATUSES.contains(&error.status()) {
                ApiError::new(error.status(), "not_accepted", error.to_string())
            } else {
                unexpected_status(worker, &error)
            }
        })
    }

    /// Returns the response body, or the worker's error.
    async fn send(
        self,
        rest: &RestContext,
        state: &ClusterState,
        worker: &str,
        timeout: Duration,
    ) -> Result<Result<Bytes, ApiError>, ApiError> {
        let WorkerCall { method, path, headers, body } = self;
        let id = WorkerId::new(worker);
        let worker = state.workers.get(&id).ok_or_else(|| ApiError::routing(format!("worker {id} is unavailable")))?;
        let mut sent = vec![("content-type", "application/json")];
        if let Some(key) = &worker.api_key {
            sent.push((KEY_HEADER, key.expose()));
        }
        if let Some(trace) = headers.get(TRACE_HEADER).and_then(|value| value.to_str().ok()) {
            sent.push((TRACE_HEADER, trace));
        }
        let response = rest.http.request(&worker.address, method, path, &sent, body, timeout).await?;
        if response.status.is_success() {
            return Ok(Ok(response.body));
        }
        Ok(Err(match serde_json::from_slice::<ErrorBody>(&response.body) {
            Ok(body) => ApiError::relayed(response.status, body),
            Err(_) => ApiError::new(response.status, "not_accepted", ""),
        }))
    }
}

/// Deserializes a worker's response. Responses that are only relayed stay JSON, so that no field of another version is lost.
pub fn parse_response<T: DeserializeOwned>(worker: &str, response: Value) -> Result<T, ApiError> {
    serde_json::from_value(response).map_err(|error| unexpected_response(worker, &error))
}

fn unexpected_response(worker: &str, error: &serde_json::Error) -> ApiError {
    ApiError::routing(format!("unexpected response from worker {worker}: {error}"))
}

fn json(worker: &str, body: &[u8]) -> Result<Value, ApiError> {
    serde_json::from_slice(body)
        .map_err(|_| ApiError::routing(format!("the response of worker {worker} is not valid JSON")))
}

fn unexpected_status(worker: &str, error: &ApiError) -> ApiError {
    let message = error.to_string();
    let colon = if message.is_empty() { "" } else { ": " };
    ApiError::routing(format!("worker {worker} responded with {}{colon}{message}", error.status().as_u16()))
}

//! API error responses: `{"error": "<text>", "code": "<snake_code>"}`.
//!
//! All errors have this format, including the framework's own rejections. Coordinator-specific errors are in
//! `coordinator/error.rs`. Invariant: a message never contains a key or a secret parameter.

use crate::types::{DiagnosticView, ErrorBody};
use axum::Json;
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use rarog_model::redaction::without_passwords;
use std::fmt;

/// An error response.
#[derive(Debug)]
pub struct ApiError {
    status: StatusCode,
    body: ErrorBody,
    retry_after_s: Option<u64>,
}

impl ApiError {
    pub fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> ApiError {
        // Messages echo the input, which may be a URL with a password.
        let error = without_passwords(&message.into());
        let body = ErrorBody { error, code: code.into(), retry_after_seconds: None, diagnostics: None };
        ApiError { status, body, retry_after_s: None }
    }

    /// The error of another server.
    pub fn relayed(status: StatusCode, body: ErrorBody) -> ApiError {
        ApiError { status, body, retry_after_s: None }
    }

    /// Replaces the error code.
    pub fn with_code(mut self, code: &'static str) -> ApiError {
        self.body.code = code.into();
        self
    }

    /// Adds a `Retry-After` header.
    pub fn retry_after(mut self, seconds: u64) -> ApiError {
        self.retry_after_s = Some(seconds);
        self
    }

    /// The request is malformed.
    pub fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    /// A compile error that lists all diagnostics, each with its pipeline.
    pub fn diagnostics(problems: &[(String, DiagnosticView)]) -> ApiError {
        let errors = || problems.iter().filter(|(_, problem)| problem.is_error());
        let first = errors().next().map_or_else(String::new, |(pipeline, it)| {
            format!(": {pipeline}:{}:{}: {}: {}", it.line, it.column, it.code, it.message)
        });
        let count = errors().count();
        let message = format!("{count} {} in the programs{first}", if count == 1 { "error" } else { "errors" });
        let mut error = ApiError::new(StatusCode::BAD_REQUEST, "compile_error", message);
        let entry = |(pipeline, problem): &(String, DiagnosticView)| DiagnosticView {
            pipeline: Some(pipeline.clone()),
            ..problem.clone()
        };
        error.body.diagnostics = Some(problems.iter().map(entry).collect());
        error
    }

    /// A limit is exceeded.
    pub fn too_large(what: &str, limit: usize, unit: &str) -> ApiError {
        let message = format!("{what} is larger than the limit of {limit} {unit}");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", message)
    }

    /// No route matches the path.
    pub fn no_such_path(path: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "404", format!("there is no endpoint at {path}"))
    }

    /// The route does not support the method.
    pub fn no_such_method(method: &str, path: &str) -> ApiError {
        ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "405", format!("method {method} is not allowed at {path}"))
    }

    /// The feature is not implemented.
    pub fn unsupported(what: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_IMPLEMENTED, "not_implemented", format!("{what} is not supported"))
    }

    /// No such pipeline in a group.
    pub fn no_pipeline(name: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "pipeline_not_found", format!("there is no pipeline {name}"))
    }

    /// A change may have taken effect, but no checkpoint covers it.
    pub fn not_confirmed(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_confirmed", message)
    }

    pub fn not_running() -> ApiError {
        ApiError::new(StatusCode::CONFLICT, "not_running", "the pipeline is not running")
    }

    /// Validates the `limit` of a query.
    pub fn check_limit(limit: usize, max: usize) -> Result<usize, ApiError> {
        let invalid = || ApiError::bad_request(format!("limit is {limit}; it must be between 1 and {max}"));
        (1..=max).contains(&limit).then_some(limit).ok_or_else(invalid)
    }

    /// The key is missing or invalid.
    pub fn unauthorized() -> ApiError {
        let message = "the x-api-key header is missing or is not a valid key for this cluster";
        ApiError::new(StatusCode::UNAUTHORIZED, "401", message)
    }

    /// The key's role is insufficient.
    pub fn forbidden(has: &str, needs: &str) -> ApiError {
        ApiError::new(
            StatusCode::FORBIDDEN,
            "403",
            format!("the key has the role {has}; this request requires {needs}"),
        )
    }

    /// Too many requests.
    pub fn rate_limited(wait_s: u64) -> ApiError {
        let message = format!("too many write requests from this address: try again in {wait_s} s");
        let mut error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", message).retry_after(wait_s);
        error.body.retry_after_seconds = Some(wait_s);
        error
    }

    pub fn status(&self) -> StatusCode {
        self.status
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.body.error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.body)).into_response();
        if let Some(seconds) = self.retry_after_s {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }
}

//! Extractors for bodies, query strings and path parameters, which report failures in the standard error format.

use crate::auth::given_keys;
use crate::error::ApiError;
use crate::limits::{BODY_BYTES, BODY_TIMEOUT};
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// A JSON body of at most `LIMIT` bytes.
pub struct JsonBody<T, const LIMIT: usize = BODY_BYTES>(pub T);

/// A JSON body of at most `LIMIT` bytes, or none.
pub struct OptionalJsonBody<T, const LIMIT: usize = BODY_BYTES>(pub Option<T>);

/// A raw body of at most `LIMIT` bytes, which must arrive within `SECONDS`.
pub struct RawBody<const LIMIT: usize, const SECONDS: u64 = { BODY_TIMEOUT.as_secs() }>(pub Bytes);

/// Proof that the caller has the cluster key. List it before the body extractor, so that it is checked before the body
/// is read.
pub struct ServerProof;

/// The state of server-to-server routes.
pub trait ClusterKeyHolder {
    /// Returns whether `given` is the cluster key.
    fn accepts_key(&self, given: Option<&str>) -> bool;
}

impl<S: ClusterKeyHolder> ClusterKeyHolder for Arc<S> {
    fn accepts_key(&self, given: Option<&str>) -> bool {
        S::accepts_key(self, given)
    }
}

/// A query string.
pub struct QueryParams<T>(pub T);

/// Path parameters.
pub struct PathParams<T>(pub T);

/// A WebSocket upgrade request.
pub struct Upgrade(pub WebSocketUpgrade);

impl<S: Send + Sync, T: DeserializeOwned, const LIMIT: usize> FromRequest<S> for JsonBody<T, LIMIT> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        check_type(&parts.headers)?;
        let bytes = collect(&parts.headers, body, LIMIT, BODY_TIMEOUT).await?;
        Ok(JsonBody(parse(&bytes)?))
    }
}

impl<S: Send + Sync, const LIMIT: usize, const SECONDS: u64> FromRequest<S> for RawBody<LIMIT, SECONDS> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        collect(&parts.headers, body, LIMIT, Duration::from_secs(SECONDS)).await.map(RawBody)
    }
}

impl<S: ClusterKeyHolder + Send + Sync> FromRequestParts<S> for ServerProof {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let is_accepted = given_keys(&parts.headers).any(|given| state.accepts_key(given));
        if is_accepted { Ok(ServerProof) } else { Err(ApiError::unauthorized()) }
    }
}

impl<S: Send + Sync, T: DeserializeOwned, const LIMIT: usize> FromRequest<S> for OptionalJsonBody<T, LIMIT> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let bytes = collect(&parts.headers, body, LIMIT, BODY_TIMEOUT).await?;
        if bytes.is_empty() {
            return Ok(OptionalJsonBody(None));
        }
        check_type(&parts.headers)?;
        Ok(OptionalJsonBody(Some(parse(&bytes)?)))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let wrong = |error: QueryRejection| ApiError::bad_request(error.body_text());
        Query::from_request_parts(parts, state).await.map(|Query(params)| QueryParams(params)).map_err(wrong)
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for PathParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let wrong = |error: PathRejection| ApiError::bad_request(error.body_text());
        Path::from_request_parts(parts, state).await.map(|Path(segments)| PathParams(segments)).map_err(wrong)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Upgrade {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let wrong = |error: WebSocketUpgradeRejection| {
            ApiError::new(
                error.status(),
                "websocket_expected",
                format!("this endpoint requires a WebSocket upgrade: {}", error.body_text()),
            )
        };
        WebSocketUpgrade::from_request_parts(parts, state).await.map(Upgrade).map_err(wrong)
    }
}

fn check_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let essence = given.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if essence == "application/json" || (essence.starts_with("application/") && essence.ends_with("+json")) {
        return Ok(());
    }
    let message = "the body must be JSON: send the header content-type: application/json";
    Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "415", message))
}

async fn collect(headers: &HeaderMap, body: Body, limit: usize, timeout: Duration) -> Result<Bytes, ApiError> {
    let too_large = || ApiError::too_large("the body", limit, "bytes");
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if announced.is_some_and(|length| length > limit as u64) {
        return Err(too_large());
    }
    let collecting = tokio::time::timeout(timeout, Limited::new(body, limit).collect()).await;
    let late = |_| {
        let message = format!("the body did not arrive within {} s", timeout.as_secs());
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "408", message)
    };
    match collecting.map_err(late)? {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if is_length_limit(&*error) => Err(too_large()),
        Err(error) => Err(ApiError::bad_request(format!("the body cannot be read: {error}"))),
    }
}

fn is_length_limit(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.is::<LengthLimitError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).map_err(|error| ApiError::bad_request(format!("invalid request body: {error}")))
}

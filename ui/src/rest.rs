//! An in-process client for this server's REST API, using the user's key.

use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use rarog_api::OVERVIEW_BASE;
use rarog_api::auth::KEY_HEADER;
use rarog_api::error::ApiError;
use rarog_api::server::ClientAddress;
use rarog_api::types::ErrorBody;
use rarog_model::secret::Secret;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::timeout;
use tower::ServiceExt;

/// Timeout for GET requests. Without it, a hung worker would block the page much longer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a page, or a region of it, cannot be shown.
#[derive(Clone, Debug)]
pub struct PageError {
    /// The status code that the REST API would return.
    pub status: StatusCode,
    /// The error and how to fix it.
    pub message: String,
}

impl PageError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> PageError {
        PageError { status, message: message.into() }
    }

    fn invalid_response(error: impl std::fmt::Display) -> PageError {
        PageError::new(StatusCode::BAD_GATEWAY, format!("cannot read the response: {error}"))
    }
}

impl From<ApiError> for PageError {
    fn from(error: ApiError) -> PageError {
        PageError::new(error.status(), error.to_string())
    }
}

#[derive(Clone)]
pub struct RestClient {
    /// The REST API's router.
    pub router: Router,
    /// The user's API key.
    pub key: Option<Secret>,
    /// The user's address, used to rate-limit writes.
    pub peer: Option<ClientAddress>,
}

impl RestClient {
    /// Sends a GET request to a path under the overview API.
    pub async fn overview<T: DeserializeOwned>(&self, below: &str) -> Result<T, PageError> {
        self.get(&format!("{OVERVIEW_BASE}{below}")).await
    }

    /// Sends a GET request and decodes the response.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, PageError> {
        read(self.follow(path).await?).await
    }

    /// Sends a POST request, without a timeout, and decodes the response.
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: impl Serialize) -> Result<T, PageError> {
        self.send(Method::POST, path, body).await
    }

    pub async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, PageError> {
        let body = serde_json::to_vec(&body).expect("request bodies serialize to JSON");
        read(self.call(method, path, body.into()).await?).await
    }

    /// Sends a GET request and returns the streaming body.
    pub async fn follow(&self, path: &str) -> Result<Body, PageError> {
        let late =
            |_| PageError::new(StatusCode::GATEWAY_TIMEOUT, format!("no response within {} s", TIMEOUT.as_secs()));
        timeout(TIMEOUT, self.call(Method::GET, path, Body::empty())).await.map_err(late)?
    }

    async fn call(&self, method: Method, path: &str, body: Body) -> Result<Body, PageError> {
        let mut request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, "application/json");
        if let Some(key) = &self.key {
            request = request.header(KEY_HEADER, key.expose());
        }
        if let Some(peer) = &self.peer {
            request = request.extension(peer.clone());
        }
        let request = request.body(body).map_err(|error| PageError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
        let Ok(response) = self.router.clone().oneshot(request).await;
        match response.status() {
            status if status.is_success() => Ok(response.into_body()),
            status => Err(PageError::new(status, read::<ErrorBody>(response.into_body()).await?.error)),
        }
    }
}

async fn read<T: DeserializeOwned>(body: Body) -> Result<T, PageError> {
    serde_json::from_slice(&body.collect().await.map_err(PageError::invalid_response)?.to_bytes())
        .map_err(PageError::invalid_response)
}

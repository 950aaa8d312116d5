//! Calls the REST interface of this very server, without a socket, with the key of a visitor.

use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use rarog_control::api::auth::KEY_HEADER;
use rarog_control::api::error::ApiError;
use rarog_control::api::server::ClientAddress;
use rarog_control::api::types::ErrorBody;
use rarog_control::model::secret::Secret;
use rarog_control::overview::OVERVIEW_BASE;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::timeout;
use tower::ServiceExt;

/// How long a question may take. A worker that hangs would be waited for much longer.
const PATIENCE: Duration = Duration::from_secs(10);

/// Why a page, or a region of it, cannot be shown.
#[derive(Clone, Debug)]
pub struct PageError {
    /// As the REST interface would say it.
    pub status: StatusCode,
    /// What is wrong, and the way out.
    pub message: String,
}

impl PageError {
    /// Any.
    pub fn new(status: StatusCode, message: impl Into<String>) -> PageError {
        PageError { status, message: message.into() }
    }

    fn strange(error: impl std::fmt::Display) -> PageError {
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
    /// The interface.
    pub router: Router,
    /// What the visitor has shown.
    pub key: Option<Secret>,
    /// Where the visitor calls from: changes are limited by that.
    pub peer: Option<ClientAddress>,
}

impl RestClient {
    /// What the overview says below its base.
    pub async fn overview<T: DeserializeOwned>(&self, below: &str) -> Result<T, PageError> {
        self.get(&format!("{OVERVIEW_BASE}{below}")).await
    }

    /// The answer to a question.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, PageError> {
        read(self.follow(path).await?).await
    }

    /// The answer to an order, however long it takes.
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: impl Serialize) -> Result<T, PageError> {
        self.send(Method::POST, path, body).await
    }

    pub async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, PageError> {
        let body = serde_json::to_vec(&body).expect("orders can be written as JSON");
        read(self.call(method, path, body.into()).await?).await
    }

    /// An answer that may go on.
    pub async fn follow(&self, path: &str) -> Result<Body, PageError> {
        let late =
            |_| PageError::new(StatusCode::GATEWAY_TIMEOUT, format!("no response within {} s", PATIENCE.as_secs()));
        timeout(PATIENCE, self.call(Method::GET, path, Body::empty())).await.map_err(late)?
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
    serde_json::from_slice(&body.collect().await.map_err(PageError::strange)?.to_bytes()).map_err(PageError::strange)
}

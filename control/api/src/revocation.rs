//! Ends a streamed response when its key is revoked.

use crate::auth::{Access, ApiKeys};
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use futures_util::StreamExt;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Serves a request that `keys` have admitted, for as long as they do.
pub async fn while_admitted<F: Future<Output = Response>>(
    keys: &ApiKeys,
    access: Access,
    request: Request,
    serve: impl FnOnce(Request) -> F,
) -> Response {
    if keys.is_open() || access == Access::Servers {
        return serve(request).await;
    }
    let headers = request.headers().clone();
    let response = serve(request).await;
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let keys = keys.clone();
    let revoked = async move {
        while keys.admit(access, &headers).is_ok() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(revoked)))
}

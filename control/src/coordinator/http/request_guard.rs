//! Middleware for every request: CORS, authorization, write rate limits and the leader-only check.

use super::audit::AuditedRequest;
use super::staleness::marked;
use super::{COORDINATORS_HEADER, RestContext};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use rarog_api::auth::Access;
use rarog_api::error::ApiError;
use rarog_api::revocation::while_admitted;
use rarog_api::server::ClientAddress;
use rarog_api::{AccessRules, CLUSTER_BASE, cors};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A client sets this header to 1 to require that the leader itself serves the request.
const NO_FORWARD_HEADER: &str = "x-rarog-no-forward";

/// A coordinator without a quorum for this long may have been removed, and does not list the members.
const QUORUM: Duration = Duration::from_secs(1);

/// The state of the middleware.
pub struct RequestGuard {
    /// Provides the API keys and the rate limiter.
    pub rest: Arc<RestContext>,
    pub rules: AccessRules,
}

/// Passes a request to its handler, or rejects it.
pub async fn guard(State(guard): State<Arc<RequestGuard>>, request: Request, next: Next) -> Response {
    cors::around(&guard.rest.origins, request, async |request| {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let mut response = match check(&guard, &request) {
            Ok(()) => {
                let access = guard.rules.access(&request);
                let serve = |request| audited(&guard.rest, access, request, next);
                while_admitted(&guard.rest.keys, access, request, serve).await
            }
            Err(error) => error.into_response(),
        };
        if response.status().is_success() && path.starts_with(CLUSTER_BASE) {
            list_coordinators(&guard.rest, &mut response);
        }
        tracing::debug!(%method, path, status = response.status().as_u16(), "answered");
        response
    })
    .await
}

/// Serves a request, and records it in the audit log if it belongs there.
async fn audited(rest: &Arc<RestContext>, access: Access, request: Request, next: Next) -> Response {
    let Some(audited) = AuditedRequest::of(rest, access, &request) else { return marked(next.run(request)).await };
    let rest = rest.clone();
    // A change is audited even if its client disconnects.
    let task = tokio::spawn(async move {
        let mut response = marked(next.run(request)).await;
        let detail = response.extensions_mut().remove();
        if response.status().is_success() || detail.is_some() {
            audited.record(&rest, detail).await;
        }
        response
    });
    task.await.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

fn list_coordinators(rest: &RestContext, response: &mut Response) {
    let urls = rest.state().coordinator_urls().map(|(_, url)| url).collect::<Vec<_>>().join(",");
    if let Ok(urls) = HeaderValue::try_from(urls)
        && rest.consensus.has_quorum_within(QUORUM)
    {
        response.headers_mut().entry(COORDINATORS_HEADER).or_insert(urls);
    }
}

fn check(RequestGuard { rest, rules }: &RequestGuard, request: &Request) -> Result<(), ApiError> {
    let method = request.method();
    let path = request.uri().path();
    let headers = request.headers();
    let access = rules.access(request);
    rest.origins.check_name(access, &rest.keys, headers)?;
    rest.keys.admit(access, headers)?;
    // Server-to-server traffic is not rate-limited, because external clients do not control its volume.
    let changes = ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method);
    let is_internal = access == Access::Servers || path.ends_with("/heartbeat");
    if changes && !is_internal {
        let peer = request.extensions().get::<ClientAddress>().map_or("", |peer| peer.ip());
        rest.rate.take(peer, Instant::now()).map_err(ApiError::rate_limited)?;
    }
    let wants_leader = headers.get(NO_FORWARD_HEADER).is_some_and(|value| value == "1");
    if wants_leader && path.starts_with(CLUSTER_BASE) {
        let leadership = rest.consensus.watch_leader().borrow().clone();
        if !leadership.is_self {
            return Err(ApiError::not_leader(leadership.url.as_deref()));
        }
    }
    Ok(())
}

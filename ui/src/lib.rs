//! rarog-ui: the pages that coordinators, workers and `rarog run --ui` serve.
//!
//! ```text
//!   browser ──> access (session, forged requests) ──> page ──> RestClient ──> the server's own REST interface
//!      ^                                               │ regions
//!      └── HTML; then, as server-sent events, each region that has changed
//! ```
//! Invariants: a page knows only what the REST interface answers to the key of its visitor, so roles are decided in one place. All
//! markup is made by `maud`, which escapes what it is given. Nothing is loaded from elsewhere.

mod access;
mod assets;
mod frame;
mod live;
mod pages;
mod parts;
mod rest;
mod urls;

use access::Sessions;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use rarog_control::api::auth::{ApiKeys, Role};
use rarog_control::api::cors::PageOrigins;
use rest::PageError;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Neither scripts nor styles in the markup, nothing from elsewhere, and in nobody's frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// What the pages have to know of their server.
#[derive(Clone, Debug, Default)]
pub struct UiSettings {
    /// The keys of its REST interface.
    pub keys: ApiKeys,
    /// The names under which browsers may call it.
    pub origins: PageOrigins,
    /// Does it speak TLS?
    pub is_secure: bool,
    /// What the editor opens with.
    pub draft: Option<ProgramDraft>,
}

/// The program of `rarog run --ui --input`.
#[derive(Clone, Debug)]
pub struct ProgramDraft {
    /// Its file.
    pub name: String,
    pub source: String,
    /// The files that trials read.
    pub input: String,
}

/// What all pages share.
struct Ui {
    rest: Router,
    settings: UiSettings,
    sessions: Sessions,
    /// Pages that may still be kept up to date.
    streams: Arc<Semaphore>,
}

/// Serves the pages at `/` and below `/ui/`, and everything else as `rest` does.
pub fn beside(rest: Router, settings: UiSettings) -> Router {
    let streams = Arc::new(Semaphore::new(live::STREAMS));
    let ui = Arc::new(Ui { rest: rest.clone(), settings, sessions: Sessions::new(), streams });
    let pages = pages::routes()
        .route("/ui/login", get(access::login_page).post(access::log_in))
        .route("/ui/logout", post(access::log_out))
        .route("/ui/assets/{name}", get(assets::asset));
    pages.layer(from_fn_with_state(ui.clone(), guard)).with_state(ui).fallback_service(rest)
}

/// Refuses names that somebody else may have bound to this server, and tells browsers what a page may do.
async fn guard(State(ui): State<Arc<Ui>>, request: Request, next: Next) -> Response {
    let UiSettings { keys, origins, .. } = &ui.settings;
    let is_for_changes = live::is_for_changes(request.headers());
    let mut response = match origins.check_name(Role::Viewer.into(), keys, request.headers()) {
        Ok(()) => next.run(request).await,
        Err(refused) => PageError::from(refused).into_response(),
    };
    if is_for_changes && response.status().is_client_error() {
        response = live::reload();
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

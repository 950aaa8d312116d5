//! Authentication, login sessions and CSRF protection.

mod forgery;
mod login;
mod sessions;
mod settings;

pub use login::{end_session, log_in, log_out, login_page};
pub use sessions::{SessionPeers, Sessions};
pub(crate) use settings::Ui;
pub use settings::{ProgramDraft, UiSettings};

use crate::rest::{PageError, RestClient};
use axum::extract::FromRequestParts;
use axum::http::header::ACCEPT;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use rarog_api::auth::{KEY_HEADER, Role};
use rarog_api::error::ApiError;
use rarog_model::secret::Secret;
use serde::de::DeserializeOwned;
use sessions::Session;
use std::sync::Arc;

/// Maximum size of a form body.
pub const FORM_BYTES: usize = 16 << 10;

/// An authorized page request. Unauthorized requests get the login form instead.
#[derive(Clone)]
pub struct Visit {
    pub ui: Arc<Ui>,
    /// A REST client that uses the user's key.
    pub rest: RestClient,
    /// The role of that key.
    pub role: Role,
    /// Path and query.
    pub url: String,
    /// Whether this is the page script's request for live updates.
    pub wants_changes: bool,
    session: Option<Session>,
    form_token: String,
}

impl FromRequestParts<Arc<Ui>> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, ui: &Arc<Ui>) -> Result<Visit, Response> {
        let url = parts.uri.path_and_query().map_or("/", |url| url.as_str()).to_owned();
        let wants_changes = is_update_request(&parts.headers);
        let session = ui.sessions.of(&parts.headers);
        let header_key = parts.headers.get(KEY_HEADER).and_then(|key| key.to_str().ok()).map(Secret::new);
        let key = header_key.or_else(|| Some(session.as_ref()?.key.clone()));
        let Some(role) = ui.settings.keys.role_of(key.as_ref().map(Secret::expose)) else {
            let next = if parts.method.is_safe() { &url } else { "/" };
            return Err(login::form(StatusCode::UNAUTHORIZED, next, None));
        };
        let form_token = ui.sessions.form_token(key.as_ref(), session.as_ref());
        let rest = RestClient { router: ui.rest.clone(), key, peer: parts.extensions.get().cloned() };
        Ok(Visit { ui: ui.clone(), rest, role, url, wants_changes, session, form_token })
    }
}

impl Visit {
    /// Returns whether the user is logged in.
    pub fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Returns whether the user is still authorized, and keeps the session alive.
    pub fn is_still_authorized(&self) -> bool {
        self.session.as_ref().is_none_or(|session| self.ui.sessions.get(&session.id).is_some())
    }

    /// Returns the name of the user's key, if there is one.
    pub fn user(&self) -> Option<String> {
        let key = self.rest.key.as_ref()?.expose().parse().ok()?;
        Some(self.ui.settings.keys.name_of(&HeaderMap::from_iter([(KEY_HEADER.parse().ok()?, key)])))
    }

    /// Returns the CSRF token that forms must include.
    pub fn form_token(&self) -> &str {
        &self.form_token
    }

    /// Parses the query string.
    pub fn query<T: DeserializeOwned>(&self) -> Result<T, PageError> {
        let query = self.url.split_once('?').map_or("", |(_, query)| query);
        let invalid = |error| PageError::new(StatusCode::BAD_REQUEST, format!("invalid query string: {error}"));
        serde_urlencoded::from_str(query).map_err(invalid)
    }

    /// Parses a form after the CSRF checks.
    pub fn form<T: DeserializeOwned>(&self, headers: &HeaderMap, body: &[u8]) -> Result<T, PageError> {
        forgery::check_origin(&self.ui.settings.origins, headers)?;
        forgery::check_token(self.form_token(), body)?;
        read_form(body)
    }
}

fn read_form<T: DeserializeOwned>(body: &[u8]) -> Result<T, PageError> {
    serde_urlencoded::from_bytes(body)
        .map_err(|error| ApiError::bad_request(format!("invalid form data: {error}")).into())
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        crate::document::error_page(&self)
    }
}

/// Returns whether this is the page script's request for live updates.
pub fn is_update_request(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream")
}

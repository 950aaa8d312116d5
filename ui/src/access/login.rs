//! Login with an API key, and logout.

use super::sessions::cookie_name;
use super::{FORM_BYTES, Visit, forgery, read_form};
use crate::access::Ui;
use crate::rest::PageError;
use crate::{document, urls};
use axum::extract::State;
use axum::http::header::{ORIGIN, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;
use rarog_api::extract::RawBody;
use rarog_model::secret::Secret;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::Arc;

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginForm {
    key: String,
    next: String,
}

/// Renders the login form, which redirects to `next` on success.
pub(super) fn form(status: StatusCode, next: &str, error: Option<&str>) -> Response {
    let content = html! {
        form.card.login method="post" action="/ui/login" {
            h1 { "Log in" }
            p { "This server requires a key: the value of " code { "--api-key" } " or " code { "--ui-key" } ", or a key from the file given to "
                code { "--api-keys" } "." }
            @if let Some(error) = error { p.error #refusal role="alert" { (error) } }
            label for="key" { "Key" }
            input #key type="password" name="key" required autofocus autocomplete="current-password" aria-describedby=[error.map(|_| "refusal")];
            input type="hidden" name="next" value=(next);
            button.primary { "Log in" }
        }
    };
    document::plain(status, "Log in", content)
}

/// The login page, for anonymous viewers who need a higher role.
pub async fn login_page(uri: Uri) -> Response {
    let query: LoginForm = read_form(uri.query().unwrap_or_default().as_bytes()).unwrap_or_default();
    form(StatusCode::OK, &query.next, None)
}

pub async fn log_in(
    State(ui): State<Arc<Ui>>,
    headers: HeaderMap,
    RawBody(body): RawBody<FORM_BYTES>,
) -> Result<Response, PageError> {
    forgery::check_origin(&ui.settings.origins, &headers)?;
    let LoginForm { key, next } = read_form(&body)?;
    let key = key.trim();
    let on = Redirect::to(safe_redirect_target(&next));
    if ui.settings.keys.is_open() {
        return Ok(on.into_response());
    }
    if ui.settings.keys.role_of(Some(key)).is_none() {
        return Ok(form(StatusCode::UNAUTHORIZED, &next, Some("This key is not valid for this server.")));
    }
    if let Some(before) = ui.sessions.of(&headers) {
        ui.sessions.end_everywhere(&before.id).await;
    }
    Ok(([(SET_COOKIE, cookie(&ui, &headers, &ui.sessions.begin(Secret::new(key))))], on).into_response())
}

pub async fn log_out(
    visit: Visit,
    headers: HeaderMap,
    RawBody(body): RawBody<FORM_BYTES>,
) -> Result<Response, PageError> {
    visit.form::<IgnoredAny>(&headers, &body)?;
    if let Some(session) = &visit.session {
        visit.ui.sessions.end_everywhere(&session.id).await;
    }
    let removed = cookie(&visit.ui, &headers, "") + "; Max-Age=0";
    Ok(([(SET_COOKIE, removed)], Redirect::to(urls::OVERVIEW)).into_response())
}

/// A logout at another coordinator. Knowing the id of a session authorizes this.
pub async fn end_session(State(ui): State<Arc<Ui>>, RawBody(id): RawBody<FORM_BYTES>) -> StatusCode {
    ui.sessions.end(&String::from_utf8_lossy(&id));
    StatusCode::NO_CONTENT
}

/// Builds the session cookie. `SameSite=Lax` lets links in alerts open without a new login, and is safe because only
/// forms change state.
fn cookie(ui: &Ui, headers: &HeaderMap, value: &str) -> String {
    // A proxy may terminate TLS.
    let is_secure =
        ui.settings.is_secure || headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    format!(
        "{}={value}; Path=/; HttpOnly; SameSite=Lax{}",
        cookie_name(headers),
        if is_secure { "; Secure" } else { "" }
    )
}

/// Restricts the post-login redirect to this UI's pages.
fn safe_redirect_target(next: &str) -> &str {
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with("/ui/") { next } else { urls::OVERVIEW }
}

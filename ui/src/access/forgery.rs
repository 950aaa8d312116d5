//! Protection against cross-site request forgery (CSRF).
//!
//! There are two independent checks: the browser's origin headers and a CSRF token.

use crate::rest::PageError;
use axum::http::header::{HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use rarog_api::cors::PageOrigins;
use serde::Deserialize;
use subtle::ConstantTimeEq;

/// Rejects cross-origin requests. Another port on this host is a different origin, even though it shares the cookie.
pub fn check_origin(origins: &PageOrigins, headers: &HeaderMap) -> Result<(), PageError> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let origin = text(ORIGIN.as_str());
    let is_own = match (text("sec-fetch-site"), origin) {
        (Some(site), _) => site == "same-origin",
        // Over plain HTTP, browsers send `Sec-Fetch-Site` only to localhost.
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, host)| Some(host) == text(HOST.as_str())),
        (None, None) => true,
    };
    if is_own || origins.allowed.iter().any(|allowed| Some(&**allowed) == origin) {
        return Ok(());
    }
    let message = "this form was submitted from another site, so nothing was changed; behind a proxy that rewrites the Host \
     header, pass the proxy's address to --cors-origins";
    Err(PageError::new(StatusCode::FORBIDDEN, message))
}

/// Rejects a form without the user's CSRF token.
pub fn check_token(expected: &str, form: &[u8]) -> Result<(), PageError> {
    #[derive(Deserialize)]
    struct FormToken {
        token: String,
    }
    let sent = serde_urlencoded::from_bytes::<FormToken>(form);
    if sent.is_ok_and(|sent| sent.token.as_bytes().ct_eq(expected.as_bytes()).into()) {
        return Ok(());
    }
    Err(PageError::new(StatusCode::FORBIDDEN, "this form has expired and nothing was changed: reload the page"))
}

//! Forged requests: forms that a page of somebody else makes a browser send here.
//!
//! Two checks, each enough by itself: what the browser says of where a form comes from, and a token that only our pages have.

use crate::rest::PageError;
use axum::http::header::{HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use rarog_control::api::cors::PageOrigins;
use serde::Deserialize;
use subtle::ConstantTimeEq;

/// Refuses what a browser sends for a page of another origin. Another port of this host is one, although it gets our cookie.
pub fn check_origin(origins: &PageOrigins, headers: &HeaderMap) -> Result<(), PageError> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let origin = text(ORIGIN.as_str());
    let is_own = match (text("sec-fetch-site"), origin) {
        (Some(site), _) => site == "same-origin",
        // Browsers do not send the header above over plain HTTP, except to this machine.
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

/// Refuses a form without the token of its visitor.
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

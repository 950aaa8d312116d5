//! Cross-origin resource sharing: which web pages may send events, and read the responses.
//!
//! Invariant: no request from an origin that is not listed becomes an event.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use hyper::{Method, Request};
use url::{Position, Url};

const ANY: &str = "*";
/// How long a browser may reuse the answer to a preflight request.
const PREFLIGHT_SECONDS: u32 = 600;

/// What a request's `Origin` header means for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OriginVerdict {
    Serve,
    Preflight,
    Refuse,
}

/// Returns an origin as browsers send it, or `None` if the text is not one.
pub(super) fn normalize_origin(text: &str) -> Option<String> {
    if text == ANY {
        return Some(text.into());
    }
    // Apps and browser extensions have schemes of their own, whose `Url::origin` is opaque.
    let url = Url::parse(&text.to_ascii_lowercase()).ok()?;
    let is_origin =
        url.has_host() && !url.authority().contains(['*', '@']) && matches!(&url[Position::BeforePath..], "" | "/");
    is_origin.then(|| url[..Position::BeforePath].into())
}

/// Returns the verdict on a request, and the headers for its response.
pub(super) fn check_origin<B>(origins: &[String], request: &Request<B>) -> (OriginVerdict, HeaderMap) {
    let mut headers = HeaderMap::new();
    if !origins.is_empty() {
        headers.insert(VARY, HeaderValue::from_static("Origin"));
    }
    let Some(origin) = request.headers().get(ORIGIN) else { return (OriginVerdict::Serve, headers) };
    if !origins.iter().any(|listed| listed == ANY || listed.as_bytes() == origin.as_bytes()) {
        return (OriginVerdict::Refuse, headers);
    }
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    if request.method() != Method::OPTIONS || !request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Retry-After"));
        return (OriginVerdict::Serve, headers);
    }
    // The request itself is checked later, so that the page can read why it is refused.
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, PUT"));
    for names in request.headers().get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS.into());
    (OriginVerdict::Preflight, headers)
}

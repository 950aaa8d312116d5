//! The cross-origin policy, which denies all origins except those on the allowlist.
//!
//! Invariant: a web page can write or open a WebSocket only if its origin is allowlisted or is this server, with or
//! without API keys. DNS rebinding does not make a page same-origin, and does not let it read data that is unprotected
//! only because no key is configured.

use crate::auth::{Access, ApiKeys};
use crate::error::ApiError;
use axum::extract::Request;
use axum::http::header::{
    ACCEPT_LANGUAGE, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, UPGRADE,
    USER_AGENT, VARY,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;

/// How long a browser may cache a preflight response, in seconds.
const PREFLIGHT_AGE_S: u64 = 600;

/// Indicates a request's origin. Browsers send it over TLS and to `localhost`.
const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// The origins that may call the API.
#[derive(Clone, Debug, Default)]
pub struct PageOrigins {
    /// Origins, or `*`.
    pub allowed: Vec<String>,
    /// This server's advertised URL. Pages served from it are same-origin.
    pub advertised: Option<String>,
}

impl PageOrigins {
    /// Returns the `Access-Control-Allow-Origin` value if the request's origin is allowed.
    fn allowed(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN)?;
        if self.allowed.iter().any(|allowed| allowed == "*") {
            return Some(HeaderValue::from_static("*"));
        }
        self.allowed.iter().any(|allowed| origin == allowed.as_str()).then(|| origin.clone())
    }

    /// Rejects cross-origin writes and WebSocket upgrades, which browsers send even if the page may not read the
    /// response. Browsers add an `Origin` header to them; other clients do not.
    fn check(&self, request: &Request) -> Result<(), ApiError> {
        let headers = request.headers();
        let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
        let only_reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
        let is_own = || origin.to_str().is_ok_and(|origin| self.is_own(origin, headers));
        if (only_reads && !headers.contains_key(UPGRADE)) || self.allowed(headers).is_some() || is_own() {
            return Ok(());
        }
        let origin = String::from_utf8_lossy(origin.as_bytes());
        let message =
            format!("cross-origin writes from {origin} are not allowed: allow them with --cors-origins {origin}");
        Err(ApiError::new(StatusCode::FORBIDDEN, "origin_not_allowed", message))
    }

    /// Returns whether this server served the page. A host name proves that only if it is safe from DNS rebinding.
    fn is_own(&self, origin: &str, headers: &HeaderMap) -> bool {
        let called = headers.get(HOST).and_then(|host| host.to_str().ok());
        let Some((_, authority)) = origin.split_once("://") else { return false };
        called.is_some_and(|called| called.eq_ignore_ascii_case(authority))
            && host_of(authority).is_some_and(|host| self.is_own_name(&host))
    }

    /// Returns whether `host` reliably identifies this server.
    fn is_own_name(&self, host: &str) -> bool {
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address || host.eq_ignore_ascii_case("localhost") || is_host_of(self.advertised.as_deref(), host)
    }

    /// Guards against DNS rebinding, with which a page could appear same-origin and read everything from a server
    /// without keys. Browsers must therefore use an allowed host name. Other clients may use any.
    pub fn check_name(&self, access: Access, keys: &ApiKeys, headers: &HeaderMap) -> Result<(), ApiError> {
        let is_guarded = keys.is_open() && access != Access::Open && is_browser(headers);
        let called = headers.get(HOST).filter(|_| is_guarded).and_then(|host| host_of(host.to_str().ok()?));
        let Some(host) = called else { return Ok(()) };
        let is_named = |allowed: &String| allowed == "*" || is_host_of(Some(allowed), &host);
        if self.is_own_name(&host) || self.allowed.iter().any(is_named) || self.allowed(headers).is_some() {
            return Ok(());
        }
        let message = format!(
            "this server has no key, so web pages may not access it by the host name {host}: use its address, \
             configure a key, or allow the name with --cors-origins http://{host}"
        );
        Err(ApiError::new(StatusCode::FORBIDDEN, "origin_not_allowed", message))
    }
}

/// The host of `host:port` or `host`.
fn host_of(authority: &str) -> Option<String> {
    Some(authority.trim_end_matches('/').parse::<Authority>().ok()?.host().to_owned())
}

/// Returns whether `url` is set and has this host.
fn is_host_of(url: Option<&str>, host: &str) -> bool {
    let authority = url.map(|url| url.split_once("://").map_or(url, |(_, authority)| authority));
    authority.and_then(host_of).is_some_and(|named| named.eq_ignore_ascii_case(host))
}

/// Guesses whether the client is a browser. For a same-origin request over plain HTTP, the only hints are `User-Agent`
/// and `Accept-Language`.
fn is_browser(headers: &HeaderMap) -> bool {
    let has_browser_agent = headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    headers.contains_key(ORIGIN)
        || headers.contains_key(SEC_FETCH_SITE)
        || (has_browser_agent && headers.contains_key(ACCEPT_LANGUAGE))
}

/// The CORS middleware: rejects forbidden cross-origin requests, and adds CORS headers to responses.
pub async fn around(origins: &PageOrigins, request: Request, next: impl AsyncFnOnce(Request) -> Response) -> Response {
    let origin = origins.allowed(request.headers());
    let preflight =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = match origins.check(&request) {
        Err(refused) => refused.into_response(),
        Ok(()) if preflight && origin.is_some() => preflight_response(request.headers()),
        Ok(()) => next(request).await,
    };
    if let Some(origin) = origin {
        response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response.headers_mut().append(VARY, HeaderValue::from_static("origin"));
    }
    response
}

fn preflight_response(request: &HeaderMap) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, PUT, DELETE"));
    let usual = HeaderValue::from_static("content-type, x-api-key, traceparent, last-event-id");
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, usual);
    // The attributes of a CloudEvent are headers with arbitrary names.
    for names in request.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(PREFLIGHT_AGE_S));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Role;
    use axum::body::Body;
    use axum::http::HeaderName;

    fn passes(origins: &PageOrigins, method: &str, upgrade: bool, origin: Option<&str>, host: &str) -> bool {
        let mut request = Request::builder().method(method).uri("/x").header(HOST, host);
        for (name, value) in [(ORIGIN, origin), (UPGRADE, upgrade.then_some("websocket"))] {
            request = value.into_iter().fold(request, |request, value| request.header(&name, value));
        }
        origins.check(&request.body(Body::empty()).expect("a valid request")).is_ok()
    }

    #[test]
    fn writes_require_same_or_allowed_origin() {
        let named = |allowed: &str| PageOrigins { allowed: vec![allowed.into()], ..PageOrigins::default() };
        let advertised = PageOrigins { advertised: Some("http://Plant.example:9100".into()), ..PageOrigins::default() };
        let changes = [("POST", false), ("PUT", false), ("DELETE", false), ("PATCH", false), ("GET", true)];
        for (origins, origin, host, expected) in [
            (PageOrigins::default(), None, "any.example", true),
            (PageOrigins::default(), Some("http://evil.example"), "127.0.0.1:9100", false),
            (PageOrigins::default(), Some("null"), "127.0.0.1:9100", false),
            (PageOrigins::default(), Some("http://127.0.0.1:8000"), "127.0.0.1:9100", false),
            (PageOrigins::default(), Some("http://127.0.0.1:9100"), "127.0.0.1:9100", true),
            (PageOrigins::default(), Some("http://[::1]:9100"), "[::1]:9100", true),
            (PageOrigins::default(), Some("http://localhost:9100"), "localhost:9100", true),
            // DNS rebinding.
            (PageOrigins::default(), Some("http://evil.example:9100"), "evil.example:9100", false),
            (PageOrigins::default(), Some("http://localhost.evil.example:9100"), "localhost.evil.example:9100", false),
            (PageOrigins::default(), Some("http://127.0.0.1.evil.example"), "127.0.0.1.evil.example", false),
            (advertised.clone(), Some("http://plant.example:9100"), "plant.example:9100", true),
            (advertised, Some("http://evil.example:9100"), "evil.example:9100", false),
            (named("http://a"), Some("http://a"), "127.0.0.1:9100", true),
            (named("http://a"), Some("http://b"), "127.0.0.1:9100", false),
            (named("*"), Some("http://b"), "127.0.0.1:9100", true),
        ] {
            for (method, upgrade) in changes {
                assert_eq!(
                    passes(&origins, method, upgrade, origin, host),
                    expected,
                    "{method} (upgrade: {upgrade}) of {origin:?} to {host}"
                );
            }
            assert!(passes(&origins, "GET", false, origin, host), "the browser keeps the answer from the page");
        }
    }
    #[test]
    fn keyless_server_blocks_dns_rebinding() {
        let browsers = [
            &[("origin", "http://evil.example:9100")][..],
            &[("sec-fetch-site", "same-origin"), ("sec-fetch-mode", "cors")],
            &[("user-agent", "Mozilla/5.0 (X11; Linux x86_64)"), ("accept-language", "en")],
        ];
        let programs = [
            &[][..],
            &[("user-agent", "curl/8.5.0")],
            &[("user-agent", "node"), ("sec-fetch-mode", "cors"), ("accept-language", "*")],
            &[("user-agent", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4")],
        ];
        let headers = |host: &str, more: &[(&'static str, &'static str)]| {
            let more =
                more.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
            let host = (HOST, HeaderValue::from_str(host).expect("a valid header value"));
            more.chain([host]).collect::<HeaderMap>()
        };
        let named = |allowed: &str| PageOrigins { allowed: vec![allowed.into()], ..PageOrigins::default() };
        let advertised = PageOrigins { advertised: Some("http://plant.example:9100".into()), ..PageOrigins::default() };
        let none = ApiKeys::none();
        let some = ApiKeys::none().with_admin("k").expect("a valid key");
        let viewer = Access::Role(Role::Viewer);
        for (origins, host, expected) in [
            (PageOrigins::default(), "127.0.0.1:9100", true),
            (PageOrigins::default(), "[::1]:9100", true),
            (PageOrigins::default(), "LOCALHOST:9100", true),
            (PageOrigins::default(), "evil.example:9100", false),
            (PageOrigins::default(), "localhost.evil.example", false),
            (advertised.clone(), "Plant.example:9100", true),
            (advertised, "evil.example:9100", false),
            (named("http://plant.example"), "plant.example:9100", true),
            (named("http://plant.example"), "evil.example:9100", false),
            (named("*"), "any.example", true),
        ] {
            for browser in browsers {
                let headers = headers(host, browser);
                let passes = |access, keys| origins.check_name(access, keys, &headers).is_ok();
                assert_eq!(passes(viewer, &none), expected, "{host} with {browser:?}");
                assert!(passes(viewer, &some), "pages do not know the key");
                assert!(passes(Access::Open, &none), "probes are open");
            }
            for program in programs {
                assert!(origins.check_name(viewer, &none, &headers(host, program)).is_ok(), "{host} with {program:?}");
            }
        }
    }
}

//! Validates an incoming request and extracts its objects.
//!
//! Invariant: the client receives the error response. Closing a socket with unread data resets the connection and can
//! lose the response, so the rest of a rejected body is drained.

use super::body::{BodyError, decompress, form_to_json, split, to_utf8, whole};
use super::cloud_event;
use super::source::HttpSourceConfig;
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper::header::{
    ACCEPT_ENCODING, ALLOW, AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, EXPECT, HeaderMap, HeaderName, HeaderValue,
    RETRY_AFTER, WWW_AUTHENTICATE,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The maximum size of a request body.
pub const BODY_LIMIT_BYTES: usize = 16 * 1024 * 1024;
/// The timeout for reading a request, and for draining a rejected one.
pub(super) const INTAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// An error response.
pub(super) struct RequestRefusal {
    pub(super) status: StatusCode,
    pub(super) text: String,
    pub(super) header: Option<(HeaderName, &'static str)>,
}

impl RequestRefusal {
    fn new(status: StatusCode, text: impl Into<String>) -> RequestRefusal {
        RequestRefusal { status, text: text.into(), header: None }
    }

    pub(super) fn unavailable(text: &str) -> RequestRefusal {
        RequestRefusal {
            header: Some((RETRY_AFTER, "1")),
            ..RequestRefusal::new(StatusCode::SERVICE_UNAVAILABLE, text)
        }
    }
}

/// Returns all objects of a request, or rejects it as a whole.
pub(super) async fn objects(
    config: &HttpSourceConfig,
    request: Request<Incoming>,
    path: &str,
    closing: &watch::Sender<bool>,
) -> Result<Vec<Bytes>, RequestRefusal> {
    let (head, mut body) = request.into_parts();
    let is_whole = config.whole_paths.iter().any(|whole| whole == path);
    if let Err(refusal) = check(config, &head, &body, path) {
        // A client that sent `Expect` has not sent the body, so there is nothing to drain.
        if !head.headers.contains_key(EXPECT) {
            discard(body, closing);
        }
        return Err(refusal);
    }
    let bytes = match collect(&mut body).await {
        Ok(bytes) => bytes,
        Err(refusal) => {
            discard(body, closing);
            return Err(refusal);
        }
    };
    let objects = if is_whole {
        whole(bytes)
    } else {
        decompress(bytes, BODY_LIMIT_BYTES)
            .map(|bytes| form_to_json(to_utf8(bytes), head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes)))
            .and_then(|bytes| split(&bytes))
            .map(|objects| cloud_event::enveloped(&head.headers, objects))
    };
    objects.map_err(|error| {
        let status = match &error {
            BodyError::Bad(_) => StatusCode::BAD_REQUEST,
            BodyError::TooLarge | BodyError::DecompressedTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        };
        RequestRefusal::new(status, error.to_string())
    })
}

/// Drains a rejected body in the background until it ends, the timeout expires or the source closes.
fn discard(mut body: Incoming, closing: &watch::Sender<bool>) {
    if body.is_end_stream() {
        return;
    }
    let mut closing = closing.subscribe();
    tokio::spawn(async move {
        let read = async { while let Some(Ok(_)) = body.frame().await {} };
        tokio::select! {
            _ = timeout(INTAKE_TIMEOUT, read) => {}
            _ = closing.wait_for(|closing| *closing) => {}
        }
    });
}

/// Performs the checks that do not need to read the body.
fn check(config: &HttpSourceConfig, head: &Parts, body: &Incoming, path: &str) -> Result<(), RequestRefusal> {
    if !config.paths.iter().any(|served| served == path) {
        let served = config.paths.join(", ");
        return Err(RequestRefusal::new(StatusCode::NOT_FOUND, format!("no source listens at {path}; try {served}")));
    }
    if !matches!(head.method, Method::POST | Method::PUT) {
        let refusal = RequestRefusal::new(StatusCode::METHOD_NOT_ALLOWED, "send events with POST");
        return Err(RequestRefusal { header: Some((ALLOW, "POST, PUT")), ..refusal });
    }
    let given = head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
    if config.token.as_ref().is_some_and(|token| !given.is_some_and(|given| is_bearer(given, token.as_bytes()))) {
        let refusal = RequestRefusal::new(StatusCode::UNAUTHORIZED, "send the token as Authorization: Bearer");
        return Err(RequestRefusal { header: Some((WWW_AUTHENTICATE, "Bearer")), ..refusal });
    }
    check_encoding(&head.headers)?;
    let too_large = body.size_hint().lower() > BODY_LIMIT_BYTES as u64;
    if too_large { Err(body_too_large()) } else { Ok(()) }
}

fn check_encoding(headers: &HeaderMap) -> Result<(), RequestRefusal> {
    let supported = ["identity", "gzip", "x-gzip", "deflate"];
    let given = headers.get_all(CONTENT_ENCODING).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let mut given = given.map(|name| String::from_utf8_lossy(name.trim_ascii())).filter(|name| !name.is_empty());
    let Some(other) = given.find(|name| !supported.iter().any(|supported| name.eq_ignore_ascii_case(supported))) else {
        return Ok(());
    };
    let text = format!("Content-Encoding: {other} is not supported; send the body uncompressed or with gzip");
    let refusal = RequestRefusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text);
    Err(RequestRefusal { header: Some((ACCEPT_ENCODING, "gzip, deflate")), ..refusal })
}

/// Compares a bearer token in constant time.
fn is_bearer(given: &[u8], token: &[u8]) -> bool {
    let Some((scheme, given)) = given.split_at_checked("Bearer ".len()) else { return false };
    let different = given.iter().zip(token).fold(0, |different, (a, b)| different | (a ^ b));
    scheme.eq_ignore_ascii_case(b"Bearer ") && given.len() == token.len() && different == 0
}

fn body_too_large() -> RequestRefusal {
    RequestRefusal::new(StatusCode::PAYLOAD_TOO_LARGE, format!("the body is larger than {BODY_LIMIT_BYTES} bytes"))
}

async fn collect(body: &mut Incoming) -> Result<Bytes, RequestRefusal> {
    let collect = Limited::new(body, BODY_LIMIT_BYTES).collect();
    match timeout(INTAKE_TIMEOUT, collect).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(body_too_large()),
        Ok(Err(error)) => {
            Err(RequestRefusal::new(StatusCode::BAD_REQUEST, format!("the body cannot be read: {error}")))
        }
        Err(_) => Err(RequestRefusal::new(StatusCode::REQUEST_TIMEOUT, "timed out reading the body")),
    }
}

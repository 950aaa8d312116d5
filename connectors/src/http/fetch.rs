//! Requests that fetch: what a server has under a key, or all rows of a table.
//!
//! Invariant: of the URL only the server is ever shown, and of a refusal only its status: paths and queries hold secrets, and pages
//! of errors repeat them.

use super::client::{HttpConnection, connect, request_to};
use super::{HttpTarget, tls};
use crate::access::Resource;
use crate::connector::SourceHooks;
use crate::error::{OpenError, TransportError};
use crate::failure_log::TroubleHook;
use crate::poll::repeat::{self, SERVER_REFRESH, TableOrigin};
use crate::poll::{PollSetup, PolledSource, PolledText, TEXT_LIMIT_BYTES};
use crate::request::attempt::{KeyAnswer, KeyServer, json_object};
use crate::request::{ANSWER_LIMIT_BYTES, RequestClient, RequestError, RequestSetup, queue};
use crate::text::LineFormat;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderMap, HeaderValue, IF_NONE_MATCH};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::path::Path;
use std::time::Duration;

/// All but what RFC 3986 calls unreserved.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A URL that is asked for keys.
#[derive(Debug)]
pub(super) struct HttpKeys {
    pub(super) target: HttpTarget,
    pub(super) concurrency: usize,
}

impl RequestSetup for HttpKeys {
    fn describe(&self) -> String {
        self.target.url.server()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.target.resources()
    }

    fn open(self: Box<Self>, timeout: Duration, trouble: TroubleHook) -> Result<Box<dyn RequestClient>, OpenError> {
        if self.target.url.is_secure() {
            tls::check()?;
        }
        queue::start(self.target, self.concurrency, timeout, trouble)
    }
}

impl KeyServer for HttpTarget {
    type Connection = HttpConnection;

    async fn connect(&self) -> Result<HttpConnection, TransportError> {
        connect(self).await
    }

    async fn ask(&self, connection: &mut HttpConnection, key: &str) -> Result<KeyAnswer, TransportError> {
        let own = self.url.target();
        let joint = if own.contains('?') { '&' } else { '?' };
        let uri = format!("{own}{joint}key={}", utf8_percent_encode(key, ESCAPED));
        let response = send(self, connection, Request::builder().uri(uri).header(ACCEPT, "application/json")).await?;
        let status = response.status();
        let body = whole(response.into_body(), ANSWER_LIMIT_BYTES).await?;
        Ok(match status {
            StatusCode::NOT_FOUND | StatusCode::NO_CONTENT => Err(RequestError::NotFound),
            _ if status.is_success() => json_object(&body),
            _ => Err(RequestError::Failed(format!("the server answered {status}"))),
        })
    }
}

/// A URL that gives all rows of a table.
#[derive(Debug)]
pub(super) struct HttpTable {
    pub(super) target: HttpTarget,
    pub(super) format: Option<LineFormat>,
    /// Of the last complete answer.
    pub(super) etag: Option<HeaderValue>,
}

impl PollSetup for HttpTable {
    fn describe(&self) -> String {
        self.target.url.server()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.target.resources()
    }

    fn open(
        self: Box<Self>,
        refresh: Option<Duration>,
        hooks: SourceHooks,
    ) -> Result<Box<dyn PolledSource>, OpenError> {
        if self.target.url.is_secure() {
            tls::check()?;
        }
        let time_limit = self.target.timeout;
        repeat::start(*self, refresh.unwrap_or(SERVER_REFRESH), time_limit, hooks)
    }
}

impl TableOrigin for HttpTable {
    async fn fetch(&mut self) -> Result<Option<PolledText>, TransportError> {
        let mut request = Request::builder().uri(self.target.url.target());
        if let Some(etag) = &self.etag {
            request = request.header(IF_NONE_MATCH, etag);
        }
        let mut connection = connect(&self.target).await?;
        let (head, body) = send(&self.target, &mut connection, request).await?.into_parts();
        match head.status {
            StatusCode::OK | StatusCode::NO_CONTENT => {}
            StatusCode::NOT_MODIFIED if self.etag.is_some() => return Ok(None),
            status => return Err(TransportError::Rejected(format!("the server answered {status}"))),
        }
        let bytes = whole(body, TEXT_LIMIT_BYTES).await?;
        self.etag = head.headers.get(ETAG).cloned();
        if head.status == StatusCode::NO_CONTENT {
            return Ok(Some(PolledText::no_rows()));
        }
        let of_path = || LineFormat::of_path(Path::new(self.target.url.target().split('?').next()?));
        Ok(Some(PolledText { bytes, format: self.format.or_else(|| declared_format(&head.headers)).or_else(of_path) }))
    }
}

fn declared_format(headers: &HeaderMap) -> Option<LineFormat> {
    let media = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim().to_ascii_lowercase();
    match &*media {
        "text/csv" | "text/tab-separated-values" => Some(LineFormat::Csv),
        other => other.ends_with("json").then_some(LineFormat::Jsonl),
    }
}

async fn send(
    target: &HttpTarget,
    connection: &mut HttpConnection,
    request: Builder,
) -> Result<Response<Incoming>, TransportError> {
    // Some servers refuse a POST that does not say its length.
    let request = if target.method == "POST" { request.header(CONTENT_LENGTH, 0) } else { request };
    let request = request_to(target, request, Bytes::new())?;
    connection.ready().await?;
    Ok(connection.send_request(request).await?)
}

async fn whole(mut body: Incoming, limit_bytes: usize) -> Result<Bytes, TransportError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > limit_bytes {
            return Err(TransportError::TooLarge { limit_bytes });
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into())
}

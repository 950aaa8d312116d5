//! HTTP key lookups and table fetches.
//!
//! Invariant: messages show only the server of a URL and the status of an error response. Paths and queries can contain
//! secrets, and error pages echo them.

use super::body::{BodyError, decompress};
use super::client::{HttpClient, read_body, retry_after};
use super::pages::{append_page, next_page};
use super::{HttpTarget, Url};
use crate::access::Resource;
use crate::error::{OpenError, TransportError};
use crate::failure_log::TroubleHook;
use crate::hooks::SourceHooks;
use crate::io_threads::may_block;
use crate::outage::Blame;
use crate::poll::repeat::{self, SERVER_REFRESH, TableOrigin};
use crate::poll::{PollSetup, PolledSource, PolledText, TEXT_LIMIT_BYTES};
use crate::request::attempt::{KeyAnswer, KeyServer, json_object};
use crate::request::{OnOutage, RESPONSE_LIMIT_BYTES, RequestClient, RequestError, RequestSetup, queue};
use crate::text::LineFormat;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderMap, HeaderValue,
    IF_NONE_MATCH, TRANSFER_ENCODING,
};
use hyper::http::request::Builder;
use hyper::http::response::Parts;
use hyper::{Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::value::RawValue;
use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

/// All characters except the unreserved ones of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The maximum number of pages of a table.
const PAGE_LIMIT: usize = 10_000;

/// The setup for key lookups at a URL.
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

    fn open(
        self: Box<Self>,
        timeout: Duration,
        on_outage: OnOutage,
        trouble: TroubleHook,
    ) -> Result<Box<dyn RequestClient>, OpenError> {
        self.target.check_tls()?;
        let client = HttpClient::new(HttpTarget { timeout, ..self.target }, self.concurrency);
        queue::start(client, self.concurrency, timeout, on_outage, trouble)
    }
}

impl KeyServer for HttpClient {
    /// The client pools its connections itself.
    type Connection = ();

    async fn connect(&self) -> Result<(), TransportError> {
        Ok(())
    }

    async fn look_up(&self, _: &mut (), key: &str) -> Result<KeyAnswer, TransportError> {
        let own = self.target.url.target();
        let joint = if own.contains('?') { '&' } else { '?' };
        let uri = format!("{own}{joint}key={}", utf8_percent_encode(key, ESCAPED));
        let response = send(self, &uri, Request::builder().header(ACCEPT, "application/json")).await?;
        let (Parts { status, headers, .. }, body) = response.into_parts();
        let body = read_body(body, RESPONSE_LIMIT_BYTES).await?;
        Ok(match status {
            StatusCode::NOT_FOUND | StatusCode::NO_CONTENT => Err(RequestError::NotFound),
            _ if status.is_success() => json_object(&decompressed(&headers, body, RESPONSE_LIMIT_BYTES)?),
            _ => {
                let reason = format!("the server answered {status}");
                Err(match Blame::of_status(status.as_u16()) {
                    Blame::Outage => {
                        RequestError::Unavailable { reason, retry_after: super::client::retry_after(&headers) }
                    }
                    Blame::Denial => RequestError::Denied(reason),
                    Blame::Request => RequestError::Failed(reason),
                })
            }
        })
    }
}

/// A table fetched from a URL.
#[derive(Debug)]
pub(super) struct HttpTable {
    pub(super) target: HttpTarget,
    pub(super) format: Option<LineFormat>,
    /// The ETag of the last complete response.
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
        self.target.check_tls()?;
        let time_limit = self.target.timeout;
        repeat::start(*self, refresh.unwrap_or(SERVER_REFRESH), time_limit, hooks)
    }
}

impl TableOrigin for HttpTable {
    async fn fetch(&mut self) -> Result<Option<PolledText>, TransportError> {
        let client = HttpClient::new(self.target.clone(), 1);
        let Some((headers, mut bytes)) = client.page(&self.target.url, self.etag.as_ref()).await? else {
            return Ok(None);
        };
        let next = next_page(&self.target.url, &headers)?;
        // The first page's ETag does not cover the other pages.
        let etag = headers.get(ETAG).filter(|_| next.is_none()).cloned();
        if next.is_some() {
            bytes = Some(client.all_pages(bytes.unwrap_or_default(), next).await?);
        }
        self.etag = etag;
        let of_path = || LineFormat::of_path(Path::new(self.target.url.target().split('?').next()?));
        let format = self.format.or_else(|| declared_format(&headers)).or_else(of_path);
        Ok(Some(bytes.map_or_else(PolledText::no_rows, |bytes| PolledText { bytes, format })))
    }

    fn forget(&mut self) {
        self.etag = None;
    }
}

impl HttpClient {
    /// Fetches one page, unless `etag` still matches. There is no body if the status is 204.
    async fn page(
        &self,
        url: &Url,
        etag: Option<&HeaderValue>,
    ) -> Result<Option<(HeaderMap, Option<Bytes>)>, TransportError> {
        let mut request = Request::builder();
        if let Some(etag) = etag {
            request = request.header(IF_NONE_MATCH, etag);
        }
        let (Parts { status, headers, .. }, body) = send(self, url.target(), request).await?.into_parts();
        match (status, retry_after(&headers)) {
            (StatusCode::OK, _) => {}
            (StatusCode::NO_CONTENT, _) => return Ok(Some((headers, None))),
            (StatusCode::NOT_MODIFIED, _) if etag.is_some() => return Ok(None),
            (_, Some(after)) => return Err(TransportError::Throttled { status, after }),
            (_, None) => return Err(TransportError::Rejected(format!("the server answered {status}"))),
        }
        let bytes = read_body(body, TEXT_LIMIT_BYTES).await?;
        if may_be_truncated(&headers, &bytes) {
            return Err(TransportError::Rejected(
                "the response may be truncated: the server must send Content-Length or end the last line".into(),
            ));
        }
        let bytes = may_block(|| decompressed(&headers, bytes, TEXT_LIMIT_BYTES))?;
        Ok(Some((headers, Some(bytes))))
    }

    async fn all_pages(&self, first: Bytes, mut next: Option<Url>) -> Result<Bytes, TransportError> {
        let mut text = Vec::new();
        let mut seen = HashSet::from([self.target.url.clone()]);
        append_page(&mut text, &first);
        while let Some(url) = next {
            if !seen.insert(url.clone()) || seen.len() > PAGE_LIMIT {
                let reason = format!("the links to further pages form a cycle or lead to more than {PAGE_LIMIT} pages");
                return Err(TransportError::Rejected(reason));
            }
            let (headers, bytes) = self.page(&url, None).await?.unwrap_or_default();
            append_page(&mut text, &bytes.unwrap_or_default());
            if text.len() > TEXT_LIMIT_BYTES {
                return Err(TransportError::TooLarge { limit_bytes: TEXT_LIMIT_BYTES });
            }
            next = next_page(&url, &headers)?;
        }
        Ok(text.into())
    }
}

/// A body without a length ends when the connection closes, whether it is complete or not (RFC 9112, 6.3).
fn may_be_truncated(headers: &HeaderMap, body: &[u8]) -> bool {
    let is_delimited = headers.contains_key(CONTENT_LENGTH) || headers.contains_key(TRANSFER_ENCODING);
    let is_json_document = || {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        matches!(body.last(), Some(b']' | b'}')) && serde_json::from_slice::<&RawValue>(body).is_ok()
    };
    !(is_delimited || body.is_empty() || body.ends_with(b"\n") || is_compressed(headers, body) || is_json_document())
}

fn is_compressed(headers: &HeaderMap, body: &[u8]) -> bool {
    let is_declared = headers.get(CONTENT_ENCODING).is_some_and(|coding| coding == "deflate");
    body.starts_with(&[0x1f, 0x8b]) || (is_declared && body.starts_with(&[0x78]))
}

fn decompressed(headers: &HeaderMap, body: Bytes, limit_bytes: usize) -> Result<Bytes, TransportError> {
    if !is_compressed(headers, &body) {
        return Ok(body);
    }
    decompress(body, limit_bytes).map_err(|error| match error {
        BodyError::Bad(reason) => TransportError::Rejected(reason),
        _ => TransportError::TooLarge { limit_bytes },
    })
}

fn declared_format(headers: &HeaderMap) -> Option<LineFormat> {
    let media = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim().to_ascii_lowercase();
    match &*media {
        "text/csv" | "text/tab-separated-values" => Some(LineFormat::Csv),
        other => other.ends_with("json").then_some(LineFormat::Jsonl),
    }
}

async fn send(client: &HttpClient, path: &str, request: Builder) -> Result<Response<Incoming>, TransportError> {
    client.send(client.target.request(path, request.header(ACCEPT_ENCODING, "gzip"), Bytes::new())?).await
}

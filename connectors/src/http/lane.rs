//! A lane of the HTTP sink, which sends one request at a time: it collects a batch, retries it, and splits it if it is refused.

use super::batch::{self, RequestBody, RowCheck};
use super::client::{DRAIN_LIMIT_BYTES, DRAIN_TIMEOUT, HttpClient, read_body, retry_after};
use super::config::{Batching, HttpSinkConfig, HttpTarget};
use super::order::PendingOutput;
use super::remote_write::{SampleOrder, SampleQuery, Samples, SeriesTimes, VERSION_HEADER};
use super::sink::SharedRequests;
use crate::backoff::Backoff;
use crate::error::TransportError;
use crate::io_threads::may_block;
use crate::message::{ID_PROPERTY, Output};
use crate::outage::Blame;
use crate::random::SplitMix64;
use bytes::Bytes;
use hyper::Request;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The initial and maximum retry delays.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The number of response characters quoted in messages.
const SHOWN_CHARS: usize = 200;
/// The maximum size of the response to a query for the samples of one output.
const QUERY_LIMIT_BYTES: usize = 8 << 20;
/// Building the body of a larger batch would delay the other connections of the thread.
const INLINE_OUTPUTS: usize = 100;

/// The codes of ClickHouse for rows that it cannot parse. Its older versions send some of them with 500.
const CLICKHOUSE_PARSE_ERRORS: [&str; 10] = ["6", "25", "26", "27", "33", "38", "41", "69", "72", "117"];

/// A permanent failure to deliver an output, which becomes a dead letter.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    /// The status is not one that is retried.
    #[error("{}", describe_response(*status, text))]
    Rejected { status: u16, text: String },
    #[error("{last}, after {attempts} attempts")]
    RetriesExhausted { last: TransportError, attempts: u32 },
    #[error(transparent)]
    Path(#[from] super::UrlError),
    #[error(transparent)]
    Request(#[from] TransportError),
}

impl DeliveryError {
    /// Returns whether a part of the batch could succeed.
    fn splits(&self, batching: Batching) -> bool {
        match self {
            DeliveryError::Rejected { status, .. } => matches!(status, 400 | 413 | 422 | 500),
            DeliveryError::RetriesExhausted { .. } => batching != Batching::ByFormat,
            DeliveryError::Path(_) | DeliveryError::Request(_) => false,
        }
    }
}

pub(super) struct Lane {
    shared: Arc<SharedRequests>,
    client: Arc<HttpClient>,
    random: SplitMix64,
    /// Remote write has only one lane.
    series: SeriesTimes,
    /// Whether the server may have stored a request of the current batch without confirming it.
    is_in_doubt: bool,
}

impl Lane {
    pub fn new(shared: Arc<SharedRequests>, client: Arc<HttpClient>) -> Lane {
        Lane { shared, client, random: SplitMix64::from_process(), series: SeriesTimes::default(), is_in_doubt: false }
    }

    /// Sends the next batch of a ready key, and reports the outcome of each of its outputs.
    pub async fn serve(&mut self, key: u64) {
        self.shared.linger(key).await;
        let shared = self.shared.clone();
        let config = &shared.config;
        let taken = shared.queues.lock().take(key, config);
        let mut batch = Vec::with_capacity(taken.len());
        let rows = RowCheck::new(config);
        for mut pending in taken {
            let checked = match config.batching {
                Batching::RemoteWrite => {
                    Samples::parse(&pending.output.payload).map(|samples| pending.samples = samples)
                }
                _ => rows.check(&pending.output).map_err(String::from),
            };
            match checked {
                Ok(()) => batch.push(pending),
                Err(reason) => shared.report(vec![pending], Some(&reason)),
            }
        }
        self.is_in_doubt = false;
        if config.batching == Batching::RemoteWrite { self.send_samples(batch).await } else { self.send(batch).await }
    }

    async fn send_samples(&mut self, mut batch: Vec<PendingOutput>) {
        batch.sort_by_cached_key(|pending| pending.samples.time_ms());
        while !batch.is_empty() {
            let mut in_request = HashMap::new();
            let mut request = Vec::new();
            for pending in std::mem::take(&mut batch) {
                match self.series.order(&pending, &mut in_request) {
                    SampleOrder::Send => request.push(pending),
                    SampleOrder::Later => batch.push(pending),
                    SampleOrder::Redundant => self.shared.report(vec![pending], None),
                    SampleOrder::Refuse(reason) => self.shared.report(vec![pending], Some(reason)),
                }
            }
            self.send(request).await;
        }
    }

    /// Sends outputs in order. Requests halve after a refusal and double after a success, so that only the refused
    /// outputs fail, and a run of them takes one request each.
    async fn send(&mut self, batch: Vec<PendingOutput>) {
        let batching = self.shared.config.batching;
        let mut size = batch.len();
        let mut rest = VecDeque::from(batch);
        while !rest.is_empty() {
            size = size.min(rest.len());
            let error = match self.deliver(&rest.make_contiguous()[..size]).await {
                Ok(()) => {
                    self.confirm(rest.drain(..size).collect(), true);
                    size *= 2;
                    continue;
                }
                Err(error) => error,
            };
            if size > 1 && error.splits(batching) {
                size /= 2;
            } else if batching == Batching::RemoteWrite && self.is_repeat(&rest[0], &error).await {
                self.shared.count_refused_repeat();
                self.confirm(rest.drain(..size).collect(), false);
            } else {
                self.shared.report(rest.drain(..size).collect(), Some(&error.to_string()));
            }
        }
    }

    /// Returns whether a refused output has been stored before. Without a query API, that is inferred from its refusal.
    async fn is_repeat(&mut self, pending: &PendingOutput, error: &DeliveryError) -> bool {
        let DeliveryError::Rejected { status: 400 | 500, text } = error else { return false };
        if !["out of order sample", "out of bounds", "too old sample"].iter().any(|reason| text.contains(reason)) {
            return false;
        }
        let may_be_replayed = !pending.output.metadata().is_resent && self.series.may_be_replayed(&pending.samples);
        let mut attempts = 0;
        loop {
            let reason = match self.is_stored(&pending.output).await {
                Ok(Some(is_stored)) => return is_stored,
                Ok(None) => return text.contains("out of order sample") && (self.is_in_doubt || may_be_replayed),
                Err(reason) => reason,
            };
            attempts = u32::saturating_add(attempts, 1);
            // If in doubt, the output becomes a dead letter, so that it is not lost.
            if attempts >= self.shared.config.attempts && !matches!(reason, TransportError::NotSent(_)) {
                return false;
            }
            self.shared.trouble.record_failure(&format!("cannot query a refused sample: {reason}"));
            wait_before_retry(&self.shared, retry_delay(attempts, self.random.next_u64())).await;
        }
    }

    /// Returns whether the server confirms that it has an output's samples, or `None` if it has no query API.
    async fn is_stored(&self, output: &Output) -> Result<Option<bool>, TransportError> {
        let config = &self.shared.config;
        let own_url = if config.has_paths { config.target.url.join(&output.topic).ok() } else { None };
        let url = own_url.as_ref().unwrap_or(&config.target.url);
        let Some(query) = SampleQuery::new(url.target(), output) else { return Ok(None) };
        let target = HttpTarget { method: "GET".into(), ..config.target.clone() };
        let mut request = target.request(&query.path, Request::builder(), Bytes::new())?;
        add_headers(&mut request, output)?;
        let (head, body) = self.client.send_in_time(request).await?.into_parts();
        let body = tokio::time::timeout(target.timeout, read_body(body, QUERY_LIMIT_BYTES)).await;
        match (head.status.as_u16(), body) {
            (300..=399 | 401 | 403..=405 | 501, _) => Ok(None),
            (status @ (408 | 429 | 500..), _) => Err(TransportError::Rejected(describe_response(status, ""))),
            (200..=299, Ok(Ok(body))) => Ok(query.is_found(&body)),
            _ => Ok(Some(false)),
        }
    }

    fn confirm(&mut self, batch: Vec<PendingOutput>, is_accepted: bool) {
        for pending in &batch {
            self.series.record(&pending.samples, is_accepted);
        }
        self.shared.report(batch, None);
    }

    /// Sends outputs in one request, retrying transient failures.
    async fn deliver(&mut self, batch: &[PendingOutput]) -> Result<(), DeliveryError> {
        let Lane { shared, client, random, .. } = self;
        let config = &shared.config;
        let target = &config.target;
        let own_url = config.has_paths.then(|| target.url.join(&batch[0].output.topic)).transpose()?;
        let path = own_url.as_ref().unwrap_or(&target.url).target();
        let build = || batch::body(config, batch);
        let body = if batch.len() > INLINE_OUTPUTS { may_block(build) } else { build() };
        let mut attempts = 0;
        let mut waiting = Backoff::default();
        let mut unavailable = Backoff::up_to(Backoff::LONGEST_AFTER_REFUSAL);
        let mut denied_since = None;
        loop {
            let token = target.token_file.read();
            let (reason, asked) = match client.send_in_time(request(config, path, batch, &body)?).await {
                Ok(response) if response.status().is_success() => {
                    client.discard(response);
                    shared.trouble.record_success();
                    shared.denials.record_success();
                    return Ok(());
                }
                Ok(response) => {
                    let (head, body) = response.into_parts();
                    let status = head.status.as_u16();
                    let body = tokio::time::timeout(DRAIN_TIMEOUT, read_body(body, DRAIN_LIMIT_BYTES)).await;
                    let body = body.ok().and_then(Result::ok).unwrap_or_default();
                    let text: String = String::from_utf8_lossy(&body).chars().take(SHOWN_CHARS).collect();
                    self.is_in_doubt |= status >= 500;
                    let waits = match Blame::of_status(status) {
                        Blame::Outage => true,
                        Blame::Denial => shared.denials.is_retried(&mut denied_since),
                        Blame::Request => false,
                    };
                    if waits {
                        shared.trouble.record_failure(&describe_response(status, &text));
                        let delay = unavailable.next_delay(random.next_u64());
                        wait_before_retry(shared, Backoff::honouring(delay, retry_after(&head.headers))).await;
                        continue;
                    }
                    let is_rotated = matches!(status, 401 | 403) && target.token_file.read() != token;
                    if !is_retried(config.batching, status, &text, batch.len()) && !is_rotated {
                        return Err(DeliveryError::Rejected { status, text });
                    }
                    (TransportError::Rejected(describe_response(status, &text)), retry_after(&head.headers))
                }
                Err(TransportError::NotSent(reason)) => {
                    shared.trouble.record_failure(&reason.to_string());
                    wait_before_retry(shared, waiting.next_delay(random.next_u64())).await;
                    continue;
                }
                Err(reason) => {
                    self.is_in_doubt = true;
                    // The server may need too long for a large batch, which is split once its attempts are used up.
                    if batch.len() == 1 || config.batching == Batching::ByFormat {
                        shared.trouble.record_failure(&reason.to_string());
                        wait_before_retry(shared, unavailable.next_delay(random.next_u64())).await;
                        continue;
                    }
                    (reason, None)
                }
            };
            attempts = u32::saturating_add(attempts, 1);
            // Remote write must retry until the server accepts or refuses.
            if attempts >= config.attempts && config.batching != Batching::RemoteWrite {
                return Err(DeliveryError::RetriesExhausted { last: reason, attempts });
            }
            shared.trouble.record_failure(&reason.to_string());
            let delay = Backoff::honouring(retry_delay(attempts, random.next_u64()), asked);
            wait_before_retry(shared, delay).await;
        }
    }
}

/// Returns whether to send the same request again after an error status.
fn is_retried(batching: Batching, status: u16, text: &str, outputs: usize) -> bool {
    match (batching, status) {
        // Prometheus 2.42 answers so if it accepts samples out of order, but not this one.
        (Batching::RemoteWrite, 500) => !text.contains("too old sample"),
        // Servers also answer so for a bad row, so only single rows are retried.
        (Batching::Lines | Batching::Array, 500) => outputs == 1 && !is_clickhouse_parse_error(text),
        _ => status >= 500,
    }
}

fn is_clickhouse_parse_error(text: &str) -> bool {
    let code = text.strip_prefix("Code: ").and_then(|rest| rest.split([',', '.']).next());
    code.is_some_and(|code| CLICKHOUSE_PARSE_ERRORS.contains(&code))
}

fn request(
    config: &HttpSinkConfig,
    path: &str,
    batch: &[PendingOutput],
    body: &RequestBody,
) -> Result<Request<Bytes>, TransportError> {
    let first = &batch[0].output;
    let mut request = Request::builder().header(CONTENT_TYPE, body.content_type);
    if batch.len() == 1 && !first.rarog_id.is_empty() {
        request = request.header(ID_PROPERTY, &*first.rarog_id);
    }
    if let Some(encoding) = body.encoding {
        request = request.header(CONTENT_ENCODING, encoding);
    }
    if config.batching == Batching::RemoteWrite {
        request = request.header(VERSION_HEADER.0, VERSION_HEADER.1);
    }
    let mut request = config.target.request(path, request, body.bytes.clone())?;
    add_headers(&mut request, first)?;
    Ok(request)
}

fn add_headers(request: &mut Request<Bytes>, output: &Output) -> Result<(), TransportError> {
    for (name, value) in &output.metadata().headers {
        let name = HeaderName::try_from(&**name).map_err(hyper::http::Error::from)?;
        request.headers_mut().insert(name, HeaderValue::try_from(value).map_err(hyper::http::Error::from)?);
    }
    Ok(())
}

async fn wait_before_retry(shared: &SharedRequests, pause: Duration) {
    tokio::time::sleep(pause).await;
    shared.repeated.fetch_add(1, Ordering::Relaxed);
}

/// Returns the exponential backoff after `attempts` attempts, with jitter in its upper half.
fn retry_delay(attempts: u32, random: u64) -> Duration {
    let most = INITIAL_RETRY_DELAY.saturating_mul(1 << (attempts - 1).min(10)).min(MAX_RETRY_DELAY);
    most / 2 + Duration::from_micros(random % (most.as_micros() as u64 / 2 + 1))
}

fn describe_response(status: u16, text: &str) -> String {
    let text = text.trim().replace(['\r', '\n'], " ");
    let shown = if text.is_empty() { String::new() } else { format!(": {text}") };
    format!("the server answered {status}{shown}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_doubles_up_to_limit() {
        for (attempts, most) in [(1, 100), (2, 200), (4, 800), (8, 10_000), (100, 10_000)] {
            let most = Duration::from_millis(most);
            assert_eq!(retry_delay(attempts, 0), most / 2);
            assert!((most / 2..=most).contains(&retry_delay(attempts, u64::MAX)));
        }
    }
}

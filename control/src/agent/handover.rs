//! Transfers a pipeline's state from one worker to the next.
//!
//! Invariant: a state is accepted only if its length and checksum match, and the sender reports the release only after
//! the receiver has confirmed it.

use super::agent_loop::AgentMessage;
use super::endings::Successor;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::header::CONTENT_LENGTH;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use hyper::Method;
use rarog_api::auth::{Access, ApiKeys, KEY_HEADER};
use rarog_api::error::ApiError;
use rarog_api::extract::{ClusterKeyHolder, RawBody, ServerProof};
use rarog_api::http_client::HttpClient;
use rarog_api::{RouteTable, put};
use rarog_model::ids::{EpochNumber, PipelineKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// The maximum size of a state.
pub const STATE_LIMIT_BYTES: usize = 1 << 30;
/// States of at least this size share a memory budget, so that many concurrent handovers cannot exhaust memory.
const LARGE_STATE_BYTES: usize = 16 << 20;
/// The timeout for receiving the body, which matches how long the sender waits.
const STATE_SECONDS: u64 = 120;
/// Header with the checksum of the body.
const CHECKSUM: &str = "x-rarog-crc32";
/// The base timeout of one delivery attempt.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The base timeout for large states, which may be queued behind others.
const LARGE_DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
const TIMEOUT_PER_MIB: Duration = Duration::from_millis(100);
/// The number of delivery attempts if the receiver is unreachable or the data arrives corrupted.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A state to send to another worker.
#[derive(Clone, Debug)]
pub struct Handover {
    pub pipeline: PipelineKey,
    /// The epoch of the placement that released the state.
    pub epoch: EpochNumber,
    /// The worker that resumes from it.
    pub successor: Successor,
    pub state: Arc<[u8]>,
}

/// Receives the states of pipelines that migrate to this worker.
pub struct StateReceiver {
    agent_loop: mpsc::Sender<AgentMessage>,
    keys: ApiKeys,
    /// The memory budget for concurrently arriving large states, in MiB.
    room: Arc<Semaphore>,
}

impl StateReceiver {
    /// Creates a receiver that requires one of `keys` and forwards states to the agent loop.
    pub fn new(agent_loop: mpsc::Sender<AgentMessage>, keys: ApiKeys) -> StateReceiver {
        StateReceiver { agent_loop, keys, room: Arc::new(Semaphore::new(STATE_LIMIT_BYTES >> 20)) }
    }
}

impl ClusterKeyHolder for StateReceiver {
    fn accepts_key(&self, given: Option<&str>) -> bool {
        self.keys.is_admin(given)
    }
}

/// `PUT /internal/handover/{pipeline}/{epoch}`
pub fn routes(arrivals: Arc<StateReceiver>) -> RouteTable {
    let route = put("/internal/handover/{pipeline}/{epoch}", Access::Servers, receive_state);
    RouteTable::new(vec![route], arrivals)
}

/// A memory reservation that is acquired before the body is read. Small states need none.
struct StatePermit(Option<OwnedSemaphorePermit>);

impl FromRequestParts<Arc<StateReceiver>> for StatePermit {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, arrivals: &Arc<StateReceiver>) -> Result<Self, ApiError> {
        let length = parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let bytes = length.unwrap_or(STATE_LIMIT_BYTES).min(STATE_LIMIT_BYTES);
        if bytes < LARGE_STATE_BYTES {
            return Ok(StatePermit(None));
        }
        let room = arrivals.room.clone().acquire_many_owned(bytes.div_ceil(1 << 20) as u32).await;
        room.map(|room| StatePermit(Some(room))).map_err(|_| stopping())
    }
}

fn stopping() -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", "the worker is stopping")
}

async fn receive_state(
    _: ServerProof,
    StatePermit(_room): StatePermit,
    State(arrivals): State<Arc<StateReceiver>>,
    Path((pipeline, epoch)): Path<(String, EpochNumber)>,
    headers: HeaderMap,
    RawBody(body): RawBody<STATE_LIMIT_BYTES, STATE_SECONDS>,
) -> Result<StatusCode, ApiError> {
    let wrong = |reason: &str| ApiError::bad_request(reason);
    let pipeline: PipelineKey = decoded(&pipeline).parse().map_err(|_| wrong("invalid pipeline key"))?;
    let checksum = headers.get(CHECKSUM).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
    if checksum != Some(crc32fast::hash(&body)) {
        return Err(wrong("the checksum is missing or wrong"));
    }
    let (kept, answer) = oneshot::channel();
    let state = AgentMessage::State { pipeline, epoch, state: Arc::from(body.as_ref()), kept };
    arrivals.agent_loop.send(state).await.map_err(|_| stopping())?;
    match answer.await {
        Ok(Ok(())) => Ok(StatusCode::NO_CONTENT),
        Ok(Err(reason)) => Err(ApiError::new(StatusCode::CONFLICT, "conflict", reason)),
        Err(_) => Err(stopping()),
    }
}

/// Sends a state to the successor, with retries.
pub async fn deliver(http: &HttpClient, handover: &Handover) -> Result<(), String> {
    if handover.state.len() > STATE_LIMIT_BYTES {
        return Err(format!("the state is {} bytes; the limit is {STATE_LIMIT_BYTES}", handover.state.len()));
    }
    let mut attempt = 1;
    loop {
        match send(http, handover).await {
            Err(HandoverError::Transient(_)) if attempt < ATTEMPTS => {
                attempt += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(HandoverError::Transient(reason) | HandoverError::Refused(reason)) => return Err(reason),
            Ok(()) => return Ok(()),
        }
    }
}

enum HandoverError {
    /// The next attempt may succeed.
    Transient(String),
    /// A permanent rejection.
    Refused(String),
}

async fn send(http: &HttpClient, handover: &Handover) -> Result<(), HandoverError> {
    let Handover { pipeline, epoch, successor, state } = handover;
    let path = format!("/internal/handover/{}/{epoch}", encoded(&pipeline.to_string()));
    let checksum = crc32fast::hash(state).to_string();
    let mut headers = vec![(CHECKSUM, checksum.as_str())];
    headers.extend(successor.api_key.as_ref().map(|key| (KEY_HEADER, key.expose())));
    let body = Bytes::from_owner(state.clone());
    let least = if state.len() < LARGE_STATE_BYTES { DELIVERY_TIMEOUT } else { LARGE_DELIVERY_TIMEOUT };
    let limit = least + TIMEOUT_PER_MIB * (state.len() >> 20) as u32;
    let answer = http.request(&successor.url, Method::PUT, &path, &headers, body, limit).await;
    let answer = answer.map_err(|error| HandoverError::Transient(error.to_string()))?;
    let reason =
        || format!("{} responded with {}: {}", successor.url, answer.status, String::from_utf8_lossy(&answer.body));
    match answer.status {
        status if status.is_success() => Ok(()),
        // The data was corrupted in transit.
        StatusCode::BAD_REQUEST => Err(HandoverError::Transient(reason())),
        _ => Err(HandoverError::Refused(reason())),
    }
}

/// Encodes a pipeline key as one URL path segment, replacing the reserved `/` and `#`.
fn encoded(key: &str) -> String {
    key.replace('/', "~").replace('#', "$")
}

fn decoded(segment: &str) -> String {
    segment.replace('~', "/").replace('$', "#")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;
    use tower::ServiceExt;

    #[test]
    fn path_encoding_round_trips() {
        let key = PipelineKey { incarnation: 3, ..PipelineKey::new(Uuid::from_u128(5), "a.b-c_d", 2) };
        assert_eq!(decoded(&encoded(&key.to_string())).parse(), Ok(key));
    }

    async fn put_state(arrivals: &Arc<StateReceiver>, key: &str, checksum: &str) -> StatusCode {
        let pipeline = encoded(&PipelineKey::new(Uuid::from_u128(5), "p", 0).to_string());
        let request = axum::http::Request::put(format!("/internal/handover/{pipeline}/4"));
        let request = request.header(KEY_HEADER, key).header(CHECKSUM, checksum);
        let request = request.body(axum::body::Body::from("state")).expect("a valid request");
        routes(arrivals.clone()).into_router().oneshot(request).await.expect("the request succeeds").status()
    }

    #[tokio::test(start_paused = true)]
    async fn body_read_requires_key_and_times_out() {
        let arrivals = Arc::new(StateReceiver::new(mpsc::channel(1).0, ApiKeys::none().with_admin("k").unwrap()));
        for (key, status) in [("", 401), ("other", 401), ("k", 408)] {
            let endless = futures_util::stream::pending::<Result<Bytes, std::io::Error>>();
            let request = axum::http::Request::put("/internal/handover/x/1").header(KEY_HEADER, key);
            let request = request.body(axum::body::Body::from_stream(endless)).expect("a valid request");
            let answering = routes(arrivals.clone()).into_router().oneshot(request);
            let began = tokio::time::Instant::now();
            let limit = Duration::from_secs(STATE_SECONDS);
            let answer = tokio::time::timeout(limit * 2, answering).await.expect("it does not wait for ever");
            assert_eq!(answer.expect("the request succeeds").status().as_u16(), status, "{key}");
            assert_eq!(began.elapsed() >= limit, status == 408, "{key}");
        }
    }

    #[tokio::test]
    async fn handover_checks_key_checksum_and_acceptance() {
        let (agent_loop, mut inbox) = mpsc::channel(1);
        let arrivals = Arc::new(StateReceiver::new(agent_loop, ApiKeys::none().with_admin("k").unwrap()));
        let checksum = crc32fast::hash(b"state").to_string();
        assert_eq!(put_state(&arrivals, "other", &checksum).await, StatusCode::UNAUTHORIZED);
        assert_eq!(put_state(&arrivals, "k", "1").await, StatusCode::BAD_REQUEST);
        for (outcome, status) in [(Ok(()), StatusCode::NO_CONTENT), (Err("no".to_owned()), StatusCode::CONFLICT)] {
            let keeps = async {
                let Some(AgentMessage::State { epoch, state, kept, .. }) = inbox.recv().await else {
                    panic!("it comes")
                };
                assert_eq!((epoch, &*state), (4, &b"state"[..]));
                kept.send(outcome).expect("the receiver is alive");
            };
            let (answered, ()) = tokio::join!(put_state(&arrivals, "k", &checksum), keeps);
            assert_eq!(answered, status);
        }
    }
}

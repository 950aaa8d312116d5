//! The CLI's HTTP client for coordinators or a single worker, which maps responses to exit codes.
//!
//! Any coordinator can serve any request. Invariant: a non-idempotent request is retried on another coordinator only if
//! the previous one cannot have received it.

use super::contexts::Contexts;
use super::target::{LOCAL, Target};
use crate::args::{Cluster, TrustArgs};
use crate::cluster::tls;
use crate::exit;
use crate::failure::Failure;
use axum::http::{Method, StatusCode};
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_api::http_client::{HttpClient, HttpError, HttpResponse, StreamedResponse};
use rarog_api::types::{
    ConnectorView, DiagnosticView, ErrorBody, GroupList, GroupView, LocalPipeline, LocalPipelineList, Pagination,
    RegisteredConnectors, WorkerList, WorkerView,
};
use rarog_control::coordinator::{COORDINATORS_HEADER, STALE_HEADER};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// Groups of pipelines.
pub const GROUPS: &str = "/api/v1/cluster/pipeline-groups";
/// Workers of a cluster.
pub const WORKERS: &str = "/api/v1/cluster/workers";
/// Connectors of a cluster.
pub const CONNECTORS: &str = "/api/v1/cluster/connectors";
/// Pipelines of one worker.
pub const PIPELINES: &str = "/api/v1/pipelines";

/// The path prefix that only coordinators serve.
const CLUSTER_PREFIX: &str = "/api/v1/cluster/";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);
/// The page size for list requests.
const PAGE: usize = 1000;
/// A coordinator that has not answered a health check after this time competes with the next.
const HEAD_START: Duration = Duration::from_millis(200);
const PREFERENCE_LIFETIME: Duration = Duration::from_secs(2);

pub struct ClusterClient {
    target: Target,
    timeout: Duration,
    runtime: Runtime,
    http: HttpClient,
    /// The index of the server that has answered a health check first, and when.
    preferred: Mutex<Option<(usize, Instant)>>,
    /// The servers that have served a stale read. One that is cut off in one direction may still know a leader.
    stale_servers: Mutex<BTreeSet<String>>,
    /// The number of stale responses that have been returned.
    stale_responses: AtomicUsize,
}

impl ClusterClient {
    /// Creates a client for the servers that the arguments select.
    pub fn of(args: &Cluster) -> Result<ClusterClient, Failure> {
        ClusterClient::to(Target::of(args)?, &args.trust, args.timeout.unwrap_or(DEFAULT_TIMEOUT))
    }

    /// Creates a client for `target` with a per-request timeout.
    pub fn to(target: Target, trust: &TrustArgs, timeout: Duration) -> Result<ClusterClient, Failure> {
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(ClusterClient {
            target,
            timeout,
            runtime: runtime.map_err(|error| Failure::failed(format!("cannot start: {error}")))?,
            http: HttpClient::new(tls::of_caller(trust)?),
            preferred: Mutex::default(),
            stale_servers: Mutex::default(),
            stale_responses: AtomicUsize::new(0),
        })
    }

    pub fn servers(&self) -> &[String] {
        &self.target.servers
    }

    /// Returns whether the target is a single worker rather than a cluster.
    pub fn targets_worker(&self) -> bool {
        self.target.is_worker
    }

    /// The number of responses so far that were served without a quorum.
    pub fn stale_responses(&self) -> usize {
        self.stale_responses.load(Ordering::Relaxed)
    }

    /// Sends a GET request and decodes the response.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        parse(self.call(Method::GET, path, None, true)?)
    }

    /// Like `get`, but returns `None` on 404.
    pub fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        let (server, response) = self.send(Method::GET, path, Bytes::new(), true)?;
        if response.status == StatusCode::NOT_FOUND { Ok(None) } else { parse(read(&server, &response)?).map(Some) }
    }

    pub fn groups(&self) -> Result<Vec<GroupView>, Failure> {
        self.all(GROUPS, |page: GroupList| (page.pipeline_groups, page.pagination))
    }

    pub fn workers(&self) -> Result<Vec<WorkerView>, Failure> {
        self.all(WORKERS, |page: WorkerList| (page.workers, page.pagination))
    }

    pub fn connectors(&self) -> Result<Vec<ConnectorView>, Failure> {
        self.all(CONNECTORS, |page: RegisteredConnectors| (page.connectors, page.pagination))
    }

    /// The pipelines of the worker that `--server` names.
    pub fn pipelines(&self) -> Result<Vec<LocalPipeline>, Failure> {
        self.all(PIPELINES, |page: LocalPipelineList| (page.pipelines, page.pagination))
    }

    /// The number of broker sessions of deleted pipelines that have not been removed yet.
    pub fn sessions_to_remove(&self) -> Result<usize, Failure> {
        Ok(self.get::<GroupList>(&format!("{GROUPS}?limit=1"))?.sessions_to_remove)
    }

    /// Fetches all pages of a list.
    fn all<L: DeserializeOwned, T>(&self, path: &str, split: fn(L) -> (Vec<T>, Pagination)) -> Result<Vec<T>, Failure> {
        let mut all = Vec::new();
        loop {
            let (entries, pagination) = split(self.get(&format!("{path}?limit={PAGE}&offset={}", all.len()))?);
            let is_last = entries.is_empty() || !pagination.has_more;
            all.extend(entries);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Sends a non-idempotent request.
    pub fn change<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<&Value>) -> Result<T, Failure> {
        parse(self.call(method, path, body, false)?)
    }

    /// Sends an idempotent request, which may be retried.
    pub fn ensure<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<&Value>) -> Result<T, Failure> {
        parse(self.call(method, path, body, true)?)
    }

    /// Sends and receives binary data, in a request that may be repeated. Waits while a rate limit refuses it.
    pub fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Failure> {
        let began = Instant::now();
        loop {
            let (server, response) = self.send(method.clone(), path, body.clone(), true)?;
            if response.status != StatusCode::TOO_MANY_REQUESTS || began.elapsed() >= self.timeout {
                return if response.status.is_success() { Ok(response.body) } else { Err(refusal(&server, &response)) };
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// The same client with another request timeout.
    pub fn with_timeout(self, timeout: Duration) -> ClusterClient {
        ClusterClient { timeout, ..self }
    }

    /// Rejects cluster paths if the target is a single worker.
    fn check(&self, path: &str) -> Result<(), Failure> {
        if self.target.is_worker && path.starts_with(CLUSTER_PREFIX) {
            return Err(Failure::usage(
                "this command needs a cluster, but --server is a single worker or `rarog run`; use --coordinator",
            ));
        }
        Ok(())
    }

    /// Opens a streaming response from the first server that responds.
    pub fn follow(&self, path: &str) -> Result<StreamedResponse, Failure> {
        self.check(path)?;
        let headers: Vec<(&str, &str)> = self.target.key.iter().map(|key| ("x-api-key", key.as_str())).collect();
        let mut failures = Vec::new();
        for server in self.responsive_first() {
            match self.block_on(self.http.follow(server, path, &headers, self.timeout)) {
                Ok(following) if following.status.is_success() => return Ok(following),
                Ok(refused) => {
                    let response =
                        self.block_on(refused.whole()).map_err(|error| self.unreachable(&[error.to_string()]))?;
                    return Err(refusal(server, &response));
                }
                Err(error) => failures.push(error.to_string()),
            }
        }
        Err(self.unreachable(&failures))
    }

    /// Builds the error for when no server responds, with a hint if the default address was used.
    fn unreachable(&self, failures: &[String]) -> Failure {
        let mut message = failures.join("\n  ");
        if self.target.servers == [LOCAL] {
            message += "\n  start a cluster with `rarog coordinator`; use --coordinator for one elsewhere, or \
                --server for a standalone worker or `rarog run --ui`";
        }
        Failure { code: exit::UNREACHABLE, message }
    }

    /// Runs a future on the client's runtime.
    pub fn block_on<T>(&self, what: impl Future<Output = T>) -> T {
        self.runtime.block_on(what)
    }

    fn call(&self, method: Method, path: &str, body: Option<&Value>, repeatable: bool) -> Result<Value, Failure> {
        let body = body.map(|body| body.to_string().into()).unwrap_or_default();
        let (server, response) = self.send(method, path, body, repeatable)?;
        read(&server, &response)
    }

    /// Sends a request. A read that was served without a quorum is repeated on a coordinator that may have one.
    fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeatable: bool,
    ) -> Result<(String, HttpResponse), Failure> {
        loop {
            let (server, response) = self.send_to_first(method.clone(), path, body.clone(), repeatable)?;
            if !response.headers.contains_key(STALE_HEADER) {
                return Ok((server, response));
            }
            let has_no_effect = method == Method::GET || response.status.is_client_error();
            if self.avoid(&server) && has_no_effect {
                continue;
            }
            if self.stale_responses.fetch_add(1, Ordering::Relaxed) == 0 {
                say_line!("warning: {server} reaches no quorum, so these figures may be stale");
            }
            return Ok((server, response));
        }
    }

    /// Records that a server is stale. Returns whether that is new, and another one is now preferred.
    fn avoid(&self, server: &str) -> bool {
        if !self.stale_servers.lock().insert(server.to_owned()) {
            return false;
        }
        *self.preferred.lock() = None;
        self.responsive_first().next().is_some_and(|first| !self.stale_servers.lock().contains(first))
    }

    /// Tries the servers in order and returns the first response. A `no_leader` error has no side effects, so the next
    /// server is tried.
    fn send_to_first(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeatable: bool,
    ) -> Result<(String, HttpResponse), Failure> {
        self.check(path)?;
        let mut failures = Vec::new();
        let mut is_late = false;
        let mut leaderless = None;
        for server in self.responsive_first() {
            let began = Instant::now();
            let error = match self.once(server, method.clone(), path, body.clone()) {
                Ok(response) if has_no_leader(&response) => {
                    leaderless.get_or_insert((server.clone(), response));
                    continue;
                }
                Ok(response) => {
                    self.learn_members(server, &response);
                    return Ok((server.clone(), response));
                }
                Err(error) => error,
            };
            is_late |= error.may_have_been_sent() && began.elapsed() >= self.timeout;
            if !repeatable && error.may_have_been_sent() {
                let code = if is_late { exit::TIMED_OUT } else { exit::UNREACHABLE };
                return Err(Failure { code, message: format!("{error}; check with `rarog ls` before you retry") });
            }
            failures.push(error.to_string());
        }
        let failure = self.unreachable(&failures);
        leaderless.ok_or(if is_late { Failure { code: exit::TIMED_OUT, ..failure } } else { failure })
    }

    fn learn_members(&self, server: &str, response: &HttpResponse) {
        let listed = response.headers.get(COORDINATORS_HEADER).and_then(|list| list.to_str().ok());
        let Some((context, listed)) = self.target.context.as_ref().zip(listed) else { return };
        // The key must not be sent without TLS if it has been sent with it.
        let is_like =
            |url: &&str| url.split_once("://").map(|parts| parts.0) == server.split_once("://").map(|parts| parts.0);
        let members: Vec<String> = listed.split(',').filter(is_like).map(String::from).collect();
        if !members.is_empty() {
            // The file may be read-only, and the command has succeeded.
            _ = Contexts::learn(context, &members);
        }
    }

    /// Orders the servers so that a frozen one costs no timeout.
    fn responsive_first(&self) -> impl Iterator<Item = &String> {
        let mut preferred = self.preferred.lock();
        if self.servers().len() > 1 && preferred.is_none_or(|(_, at)| at.elapsed() > PREFERENCE_LIFETIME) {
            *preferred = Some((self.block_on(self.first_to_answer(PREFERENCE_LIFETIME)).unwrap_or(0), Instant::now()));
        }
        let (slower, from_first) = self.servers().split_at(preferred.map_or(0, |(index, _)| index));
        from_first.iter().chain(slower)
    }

    /// Fails if the servers are frozen. Other failures are left to the next request.
    pub fn require_response(&self, limit: Duration) -> Result<(), Failure> {
        let began = Instant::now();
        match self.block_on(self.first_to_answer(limit)) {
            Ok(index) => *self.preferred.lock() = Some((index, Instant::now())),
            Err(errors) if began.elapsed() >= limit && errors.iter().any(HttpError::may_have_been_sent) => {
                let servers = self.servers().join(", ");
                let message = format!("no response from {servers} within {limit:?}; to wait longer, use --timeout");
                return Err(Failure { code: exit::TIMED_OUT, message });
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Prefers a coordinator that has a leader, because one that has been removed still answers.
    async fn first_to_answer(&self, limit: Duration) -> Result<usize, Vec<HttpError>> {
        let mut errors = Vec::new();
        let mut leaderless = None;
        let mut checks = JoinSet::new();
        let mut servers = self.servers().iter().cloned().enumerate();
        loop {
            let next = servers.next();
            let patience = if next.is_some() || leaderless.is_some() { HEAD_START } else { limit + HEAD_START };
            let is_last = next.is_none();
            if let Some((index, server)) = next {
                let http = self.http.clone();
                let is_stale = self.stale_servers.lock().contains(&server);
                checks.spawn(async move {
                    let response = http.request(&server, Method::GET, "/health", &[], Bytes::new(), limit).await?;
                    let health: Value = serde_json::from_slice(&response.body).unwrap_or_default();
                    Ok((index, is_stale || health["role"] == "coordinator" && health["leader_id"].is_null()))
                });
            }
            match tokio::time::timeout(patience, checks.join_next()).await {
                Ok(Some(Ok(Ok((index, false))))) => return Ok(index),
                Ok(Some(Ok(Ok((index, true))))) => leaderless = leaderless.or(Some(index)),
                Ok(Some(Ok(Err(error)))) => errors.push(error),
                Ok(None) | Err(_) if is_last => return leaderless.ok_or(errors),
                Ok(None | Some(Err(_))) | Err(_) => {}
            }
        }
    }

    fn once(&self, server: &str, method: Method, path: &str, body: Bytes) -> Result<HttpResponse, HttpError> {
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(self.target.key.iter().map(|key| ("x-api-key", key.as_str())));
        self.block_on(self.http.request(server, method, path, &headers, body, self.timeout))
    }
}

/// Percent-encodes a name as a path segment.
pub fn segment(name: &str) -> String {
    let mut path = String::new();
    for byte in name.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' => path.push(byte.into()),
            _ => write!(path, "%{byte:02X}").expect("writing to a String cannot fail"),
        }
    }
    path
}

fn parse<T: DeserializeOwned>(response: Value) -> Result<T, Failure> {
    serde_json::from_value(response).map_err(|error| {
        let message = format!("unexpected response ({error}): is the server running a different version?");
        Failure::failed(message)
    })
}

fn has_no_leader(response: &HttpResponse) -> bool {
    response.status == StatusCode::SERVICE_UNAVAILABLE
        && serde_json::from_slice::<Value>(&response.body).is_ok_and(|body| body["code"] == "no_leader")
}

/// Returns the response body, or a failure for an error status.
fn read(server: &str, response: &HttpResponse) -> Result<Value, Failure> {
    if response.status.is_success() {
        return Ok(serde_json::from_slice(&response.body).unwrap_or(Value::Null));
    }
    Err(refusal(server, response))
}

/// Converts an error response to a failure with the server's message.
fn refusal(server: &str, response: &HttpResponse) -> Failure {
    // A proxy may respond with any body.
    let body = serde_json::from_slice(&response.body).unwrap_or_else(|_| ErrorBody {
        error: format!("{server} answered {}", response.status),
        code: String::new(),
        retry_after_seconds: None,
        diagnostics: None,
    });
    let hint = match response.status.as_u16() {
        401 => "; pass a key with --api-key, RAROG_API_KEY or `rarog context set`",
        403 => "; the key's role does not allow it",
        _ => "",
    };
    let code = code(response.status.as_u16(), &body.code);
    let diagnostics: String = body.diagnostics.iter().flatten().map(diagnostic).collect();
    Failure { code, message: format!("{}{hint}{diagnostics}", body.error) }
}

/// Maps an error response to an exit code.
fn code(status: u16, code: &str) -> u8 {
    match (status, code) {
        (404, _) | (400, "compile_error") | (500, _) => exit::FAILED,
        (504, _) => exit::TIMED_OUT,
        (_, "no_workers_available") | (501, _) => exit::REFUSED,
        (502.., _) => exit::UNREACHABLE,
        _ => exit::REFUSED,
    }
}

fn diagnostic(DiagnosticView { pipeline, severity, line, column, code, message, hint }: &DiagnosticView) -> String {
    let pipeline = pipeline.as_deref().unwrap_or_default();
    let hint = hint.as_ref().map(|hint| format!("\n    help: {hint}")).unwrap_or_default();
    format!("\n  {pipeline}:{line}:{column}: {severity}[{code}]: {message}{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_responses_map_to_exit_codes() {
        for (status, name, expected) in [
            (400, "compile_error", exit::FAILED),
            (400, "invalid_operation", exit::REFUSED),
            (401, "401", exit::REFUSED),
            (404, "group_not_found", exit::FAILED),
            (409, "already_exists", exit::REFUSED),
            (501, "not_implemented", exit::REFUSED),
            (502, "routing_failed", exit::UNREACHABLE),
            (503, "no_leader", exit::UNREACHABLE),
            (503, "no_workers_available", exit::REFUSED),
        ] {
            assert_eq!(code(status, name), expected, "{status} {name}");
        }
    }

    #[test]
    fn path_segments_are_percent_encoded() {
        assert_eq!(segment("a.b-c_1"), "a.b-c_1");
        assert_eq!(segment("hot#1/é"), "hot%231%2F%C3%A9");
    }
}

//! Calls to coordinators, or to one worker, and what their answers mean for a command.
//!
//! Any coordinator answers for all of them. Invariant: a call that changes something, and would change it again, is sent to
//! another coordinator only if the one before cannot have seen it.

use super::target::{LOCAL, Target};
use crate::args::{Cluster, TrustArgs};
use crate::cluster::tls;
use crate::exit;
use crate::failure::Failure;
use axum::http::{Method, StatusCode};
use bytes::Bytes;
use rarog_control::api::types::{
    ConnectorView, DiagnosticView, ErrorBody, GroupList, GroupView, LocalPipeline, LocalPipelineList, Pagination,
    RegisteredConnectors, WorkerList, WorkerView,
};
use rarog_control::http_client::{HttpClient, HttpError, HttpResponse, StreamedResponse};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Write;
use std::future::Future;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// Groups of pipelines.
pub const GROUPS: &str = "/api/v1/cluster/pipeline-groups";
/// Workers of a cluster.
pub const WORKERS: &str = "/api/v1/cluster/workers";
/// Connectors of a cluster.
pub const CONNECTORS: &str = "/api/v1/cluster/connectors";
/// Pipelines of one worker.
pub const PIPELINES: &str = "/api/v1/pipelines";

/// What only coordinators have.
const OF_CLUSTERS: &str = "/api/v1/cluster/";
/// How long an answer may take if nobody says.
const PATIENCE: Duration = Duration::from_secs(15);
/// Entries of a list that are asked for at once.
const PAGE: usize = 1000;

pub struct ClusterClient {
    target: Target,
    timeout: Duration,
    runtime: Runtime,
    http: HttpClient,
}

impl ClusterClient {
    /// Of the servers that the arguments mean.
    pub fn of(args: &Cluster) -> Result<ClusterClient, Failure> {
        ClusterClient::to(Target::of(args)?, &args.trust, args.timeout.unwrap_or(PATIENCE))
    }

    /// Of these servers; each answer may take this long.
    pub fn to(target: Target, trust: &TrustArgs, timeout: Duration) -> Result<ClusterClient, Failure> {
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(ClusterClient {
            target,
            timeout,
            runtime: runtime.map_err(|error| Failure::failed(format!("cannot start: {error}")))?,
            http: HttpClient::new(tls::of_caller(trust)?),
        })
    }

    /// The servers that it calls.
    pub fn servers(&self) -> &[String] {
        &self.target.servers
    }

    /// Is it one worker that it calls, and no cluster?
    pub fn is_of_worker(&self) -> bool {
        self.target.is_worker
    }

    /// What is at a path.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        parse(self.call(Method::GET, path, None, true)?)
    }

    /// What is at a path; `None`: nothing.
    pub fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        let (server, answer) = self.send(Method::GET, path, Bytes::new(), true)?;
        if answer.status == StatusCode::NOT_FOUND { Ok(None) } else { parse(read(&server, &answer)?).map(Some) }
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

    /// Changes something.
    pub fn change<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<&Value>) -> Result<T, Failure> {
        parse(self.call(method, path, body, false)?)
    }

    /// Changes something that is the same when it is done twice, so that it may be repeated.
    pub fn ensure<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<&Value>) -> Result<T, Failure> {
        parse(self.call(method, path, body, true)?)
    }

    /// Sends and receives binary data, in a request that may be repeated.
    pub fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Failure> {
        let (server, answer) = self.send(method, path, body, true)?;
        if answer.status.is_success() { Ok(answer.body) } else { Err(refusal(&server, &answer)) }
    }

    /// The same client with another request timeout.
    pub fn with_timeout(self, timeout: Duration) -> ClusterClient {
        ClusterClient { timeout, ..self }
    }

    /// Refuses what a worker alone cannot tell.
    fn check(&self, path: &str) -> Result<(), Failure> {
        if self.target.is_worker && path.starts_with(OF_CLUSTERS) {
            return Err(Failure::usage(
                "this command needs a cluster, but --server is a single worker; use --coordinator",
            ));
        }
        Ok(())
    }

    /// An answer that goes on, from the first server that gives it.
    pub fn follow(&self, path: &str) -> Result<StreamedResponse, Failure> {
        self.check(path)?;
        let headers: Vec<(&str, &str)> = self.target.key.iter().map(|key| ("x-api-key", key.as_str())).collect();
        let mut failures = Vec::new();
        for server in self.servers() {
            match self.wait_for(self.http.follow(server, path, &headers, self.timeout)) {
                Ok(following) if following.status.is_success() => return Ok(following),
                Ok(refused) => {
                    let answer =
                        self.wait_for(refused.whole()).map_err(|error| self.unreachable(&[error.to_string()]))?;
                    return Err(refusal(server, &answer));
                }
                Err(error) => failures.push(error.to_string()),
            }
        }
        Err(self.unreachable(&failures))
    }

    /// Nobody answers; who has not said where the cluster is hears how to.
    fn unreachable(&self, failures: &[String]) -> Failure {
        let mut message = failures.join("\n  ");
        if self.target.servers == [LOCAL] {
            message += "\n  start a cluster with `rarog coordinator`; use --coordinator for one elsewhere, or \
                --server for a standalone worker (to monitor `rarog run`, use its --metrics)";
        }
        Failure { code: exit::UNREACHABLE, message }
    }

    /// Waits for something that needs the client's connections.
    pub fn wait_for<T>(&self, what: impl Future<Output = T>) -> T {
        self.runtime.block_on(what)
    }

    fn call(&self, method: Method, path: &str, body: Option<&Value>, repeatable: bool) -> Result<Value, Failure> {
        let body = body.map(|body| body.to_string().into()).unwrap_or_default();
        let (server, answer) = self.send(method, path, body, repeatable)?;
        read(&server, &answer)
    }

    /// Whatever the first server answers that does.
    fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeatable: bool,
    ) -> Result<(String, HttpResponse), Failure> {
        self.check(path)?;
        let mut failures = Vec::new();
        let mut is_late = false;
        for server in self.servers() {
            let began = Instant::now();
            let error = match self.once(server, method.clone(), path, body.clone()) {
                Ok(answer) => return Ok((server.clone(), answer)),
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
        Err(if is_late { Failure { code: exit::TIMED_OUT, ..failure } } else { failure })
    }

    fn once(&self, server: &str, method: Method, path: &str, body: Bytes) -> Result<HttpResponse, HttpError> {
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(self.target.key.iter().map(|key| ("x-api-key", key.as_str())));
        self.wait_for(self.http.request(server, method, path, &headers, body, self.timeout))
    }
}

/// A part of a path: names may hold anything.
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

fn parse<T: DeserializeOwned>(answer: Value) -> Result<T, Failure> {
    serde_json::from_value(answer).map_err(|error| {
        let message = format!("unexpected response ({error}): is the server running a different version?");
        Failure::failed(message)
    })
}

/// The body of an answer; one that refuses is a failure.
fn read(server: &str, answer: &HttpResponse) -> Result<Value, Failure> {
    if answer.status.is_success() {
        return Ok(serde_json::from_slice(&answer.body).unwrap_or(Value::Null));
    }
    Err(refusal(server, answer))
}

/// An answer that refuses, with the reason that it gives.
fn refusal(server: &str, answer: &HttpResponse) -> Failure {
    // A proxy may respond with any body.
    let body = serde_json::from_slice(&answer.body).unwrap_or_else(|_| ErrorBody {
        error: format!("{server} answered {}", answer.status),
        code: String::new(),
        retry_after_seconds: None,
        diagnostics: None,
    });
    let hint = match answer.status.as_u16() {
        401 => "; pass a key with --api-key, RAROG_API_KEY or `rarog context set`",
        403 => "; the key's role does not allow it",
        _ => "",
    };
    let code = code(answer.status.as_u16(), &body.code);
    let diagnostics: String = body.diagnostics.iter().flatten().map(diagnostic).collect();
    Failure { code, message: format!("{}{hint}{diagnostics}", body.error) }
}

/// The exit code for an answer that is none of success.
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
    fn answers_have_exit_codes() {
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
    fn names_are_one_part_of_a_path() {
        assert_eq!(segment("a.b-c_1"), "a.b-c_1");
        assert_eq!(segment("hot#1/é"), "hot%231%2F%C3%A9");
    }
}

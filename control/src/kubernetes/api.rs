//! A client for the few resources that a coordinator uses.

use super::objects::{ApiStatus, KubernetesObject, ObjectList, WatchEvent};
use axum::http::header::RETRY_AFTER;
use axum::http::{Method, StatusCode};
use parking_lot::Mutex;
use rarog_api::http_client::{HttpClient, HttpError, HttpResponse};
use rarog_api::seams::tls::TlsNet;
use rarog_api::server_error::ServerError;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use url::form_urlencoded::byte_serialize;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(5);
/// The server ends a watch after this time, so longer silence means a dead connection.
const WATCH: Duration = Duration::from_secs(60);
pub const RETRY: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Builds a transport that trusts the CA certificates in a file.
pub type TransportFactory = fn(PathBuf) -> Result<Arc<TlsNet>, ServerError>;

/// Objects by name; `None` while they are unknown.
pub type ObjectCache<T> = Option<BTreeMap<String, T>>;

#[derive(Clone, Copy, Debug)]
pub enum KubernetesKind {
    Nodes,
    Pods,
    Secrets,
    StatefulSets,
    Leases,
    PipelineGroups,
}

#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("{0}: {1}")]
    Refused(StatusCode, String),
    #[error("the API server asks to wait for {0:?}")]
    Throttled(Duration),
    #[error("cannot parse the response: {0}")]
    Json(#[from] serde_json::Error),
    #[error("cannot read the service account's token: {0}")]
    Token(#[from] std::io::Error),
    #[error("the watch timed out")]
    Timeout(#[from] tokio::time::error::Elapsed),
}

pub struct KubernetesApi {
    http: HttpClient,
    url: String,
    token_file: PathBuf,
    pub namespace: String,
    /// No request is sent before this time, after a response with `Retry-After`.
    throttled_until: Mutex<Instant>,
}

fn encoded(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}

impl KubernetesApi {
    pub fn in_cluster(namespace: Option<String>, transport: TransportFactory) -> Result<KubernetesApi, ServerError> {
        let account = Path::new(SERVICE_ACCOUNT);
        let (Ok(host), Ok(port), Ok(own)) = (
            std::env::var("KUBERNETES_SERVICE_HOST"),
            std::env::var("KUBERNETES_SERVICE_PORT"),
            std::fs::read_to_string(account.join("namespace")),
        ) else {
            let message =
                "--ha needs a Kubernetes pod with a service account token; elsewhere, use --raft and --raft-peers";
            return Err(ServerError::invalid(message));
        };
        let net = transport(account.join("ca.crt"))?;
        let url =
            if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") };
        let namespace = namespace.unwrap_or_else(|| own.trim().into());
        Ok(KubernetesApi::new(HttpClient::new(net), url, account.join("token"), namespace))
    }

    pub fn new(http: HttpClient, url: String, token_file: PathBuf, namespace: String) -> KubernetesApi {
        let throttled_until = Mutex::new(Instant::now());
        KubernetesApi { http: http.with_connect_timeout(TIMEOUT), url, token_file, namespace, throttled_until }
    }

    /// Returns the authorization of the next request. The token is rotated, so it is read each time.
    fn admit(&self) -> Result<String, KubernetesError> {
        match self.throttled_until.lock().saturating_duration_since(Instant::now()) {
            Duration::ZERO => Ok(format!("Bearer {}", std::fs::read_to_string(&self.token_file)?.trim())),
            left => Err(KubernetesError::Throttled(left)),
        }
    }

    fn parsed<T: DeserializeOwned>(&self, response: HttpResponse) -> Result<T, KubernetesError> {
        if response.status.is_success() {
            return Ok(serde_json::from_slice(&response.body)?);
        }
        if let Some(seconds) = response.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()) {
            *self.throttled_until.lock() = Instant::now() + Duration::from_secs(seconds).min(WATCH);
        }
        let status: ApiStatus = serde_json::from_slice(&response.body).unwrap_or_default();
        Err(KubernetesError::Refused(response.status, status.message))
    }

    pub async fn list<T: DeserializeOwned>(&self, kind: KubernetesKind) -> Result<Vec<T>, KubernetesError> {
        Ok(self.call::<ObjectList<T>>(&self.collection(kind), None).await?.items)
    }

    fn collection(&self, kind: KubernetesKind) -> String {
        let (api, plural) = match kind {
            KubernetesKind::Nodes => return "/api/v1/nodes".into(),
            KubernetesKind::Pods => ("api/v1", "pods"),
            KubernetesKind::Secrets => ("api/v1", "secrets"),
            KubernetesKind::StatefulSets => ("apis/apps/v1", "statefulsets"),
            KubernetesKind::Leases => ("apis/coordination.k8s.io/v1", "leases"),
            KubernetesKind::PipelineGroups => ("apis/rarog.dev/v1alpha1", "pipelinegroups"),
        };
        format!("/{api}/namespaces/{}/{plural}", encoded(&self.namespace))
    }

    /// Sends a GET request, or a PATCH request with this media type and body.
    async fn call<T: DeserializeOwned>(&self, path: &str, patch: Option<(&str, &Value)>) -> Result<T, KubernetesError> {
        let (method, media_type, body) = match patch {
            Some((media_type, body)) => (Method::PATCH, media_type, body.to_string()),
            None => (Method::GET, "application/json", String::new()),
        };
        let headers = [("authorization", &*self.admit()?), ("content-type", media_type)];
        self.parsed(self.http.request(&self.url, method, path, &headers, body.into(), TIMEOUT).await?)
    }

    /// A linearizable read, unlike the caches.
    pub async fn get<T: DeserializeOwned>(
        &self,
        kind: KubernetesKind,
        name: &str,
    ) -> Result<Option<T>, KubernetesError> {
        match self.call(&format!("{}/{}", self.collection(kind), encoded(name)), None).await {
            Err(KubernetesError::Refused(StatusCode::NOT_FOUND, _)) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Server-side apply.
    pub async fn apply(&self, kind: KubernetesKind, name: &str, object: &Value) -> Result<(), KubernetesError> {
        let path = format!("{}/{name}?fieldManager=rarog&force=true", self.collection(kind));
        self.call::<Value>(&path, Some(("application/apply-patch+yaml", object))).await.map(drop)
    }

    /// `target` is a name, optionally followed by a subresource.
    pub async fn merge(&self, kind: KubernetesKind, target: &str, patch: &Value) -> Result<(), KubernetesError> {
        let path = format!("{}/{target}?fieldManager=rarog", self.collection(kind));
        self.call::<Value>(&path, Some(("application/merge-patch+json", patch))).await.map(drop)
    }

    /// Keeps a cache up to date, and never returns. Logs one line when that fails, and one when it works again.
    pub async fn mirror<T: KubernetesObject>(
        &self,
        kind: KubernetesKind,
        selector: &str,
        cache: &watch::Sender<ObjectCache<T>>,
    ) {
        let path = format!("{}?labelSelector={}", self.collection(kind), encoded(selector));
        let mut backoff = None::<Duration>;
        loop {
            let result = match self.call::<ObjectList<T>>(&path, None).await {
                Err(error) => {
                    cache.send_replace(None);
                    Err(error)
                }
                Ok(ObjectList { metadata, items }) => {
                    cache.send_replace(Some(
                        items.into_iter().map(|item| (item.metadata().name.clone(), item)).collect(),
                    ));
                    self.follow(&path, &metadata.resource_version, cache).await
                }
            };
            match (&result, backoff) {
                (Err(error), None) => tracing::warn!("cannot watch {kind:?} in Kubernetes: {error}"),
                (Ok(()), Some(_)) => tracing::info!("watching {kind:?} again"),
                _ => {}
            }
            backoff = result.err().map(|_| backoff.map_or(RETRY / 4, |before| (before * 2).min(MAX_BACKOFF)));
            sleep(backoff.unwrap_or(RETRY / 20)).await;
        }
    }

    /// Returns when the objects must be listed again.
    async fn follow<T: KubernetesObject>(
        &self,
        path: &str,
        version: &str,
        cache: &watch::Sender<ObjectCache<T>>,
    ) -> Result<(), KubernetesError> {
        let path = format!("{path}&watch=true&timeoutSeconds={}&resourceVersion={}", WATCH.as_secs(), encoded(version));
        let mut response = self.http.follow(&self.url, &path, &[("authorization", &self.admit()?)], TIMEOUT).await?;
        if !response.status.is_success() {
            return self.parsed::<Value>(response.whole().await?).map(drop);
        }
        let mut pending = Vec::new();
        while let Some(chunk) = timeout(WATCH + TIMEOUT, response.chunk()).await?? {
            pending.extend_from_slice(&chunk);
            while let Some(end) = memchr::memchr(b'\n', &pending) {
                let (name, object) = match serde_json::from_slice::<WatchEvent<T>>(pending.drain(..=end).as_slice())? {
                    WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                        (object.metadata().name.clone(), Some(object))
                    }
                    WatchEvent::Deleted(object) => (object.metadata().name.clone(), None),
                    // The resource version has expired.
                    WatchEvent::Error(ApiStatus { code: 410, .. }) => return Ok(()),
                    WatchEvent::Error(ApiStatus { code, message }) => {
                        let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                        return Err(KubernetesError::Refused(status, message));
                    }
                };
                cache.send_modify(|cache| match object {
                    Some(object) => _ = cache.get_or_insert_default().insert(name, object),
                    None => _ = cache.get_or_insert_default().remove(&name),
                });
            }
        }
        Ok(())
    }
}

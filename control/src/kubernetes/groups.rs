//! Reconciles `PipelineGroup` resources while this coordinator leads.
//!
//! Changes go through the coordinator's own REST handlers, so they are checked and audited like any other. A finalizer that names
//! the coordinators' StatefulSet claims a resource, and holds its deletion until the group is deleted.

use super::api::{KubernetesApi, KubernetesError, KubernetesKind, RETRY};
use super::manifest::{GroupManifest, ManifestConnector};
use super::objects::{GroupResource, KubernetesSecret};
use super::whole_second;
use crate::api::server::ClientAddress;
use crate::api::types::{ErrorBody, GroupView, PipelineStatus};
use crate::model::secret::Secret;
use crate::model::spec::ConnectorSpec;
use crate::raft::Consensus;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, StatusCode};
use data_encoding::BASE64;
use rarog_lang::variables::escaped;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;
use tower::ServiceExt;

const FINALIZER_PREFIX: &str = "rarog.dev/";
/// How often a resource is applied again, which picks up changed Secrets.
const RESYNC: Duration = Duration::from_secs(30);

pub struct GroupReconciler<'a> {
    api: &'a KubernetesApi,
    finalizer: String,
    rest: Router,
    key: Option<Secret>,
}

/// The last attempt to apply a resource.
struct ApplyAttempt {
    generation: u64,
    at: Instant,
    /// The revision of the group.
    outcome: Result<u64, ApplyRefusal>,
}

struct ApplyRefusal {
    status: StatusCode,
    body: ErrorBody,
}

impl ApplyRefusal {
    fn new(status: StatusCode, code: &str, error: String) -> ApplyRefusal {
        ApplyRefusal {
            status,
            body: ErrorBody { error, code: code.into(), retry_after_seconds: None, diagnostics: None },
        }
    }
}

impl ApplyAttempt {
    fn is_current(&self, generation: u64, revision: Option<u64>) -> bool {
        self.generation == generation
            && match &self.outcome {
                Ok(applied) => Some(*applied) == revision && self.at.elapsed() < RESYNC,
                // Each attempt interrupts the running program.
                Err(refusal) if refusal.body.code == "start_failed" => self.at.elapsed() < 20 * RESYNC,
                Err(refusal) => self.at.elapsed() < if refusal.status.is_server_error() { RETRY } else { RESYNC },
            }
    }
}

impl<'a> GroupReconciler<'a> {
    pub fn new(api: &'a KubernetesApi, set: &str, rest: Router, key: Option<Secret>) -> GroupReconciler<'a> {
        GroupReconciler { api, finalizer: format!("{FINALIZER_PREFIX}{set}"), rest, key }
    }

    /// Never returns.
    pub async fn run(&self, consensus: &Consensus) {
        let (cache, mut resources) = watch::channel(None);
        let reconcile = async {
            let mut attempts = BTreeMap::new();
            let mut reported = BTreeSet::new();
            loop {
                _ = timeout(RETRY / 2, resources.changed()).await;
                let resources: BTreeMap<String, GroupResource> =
                    resources.borrow_and_update().clone().unwrap_or_default();
                let mut before = std::mem::take(&mut attempts);
                let reported_before = std::mem::take(&mut reported);
                for GroupResource { metadata, .. } in resources.values().filter(|_| consensus.leadership().is_self) {
                    let mut attempt = before.remove(&metadata.uid);
                    match self.reconcile(&resources[&metadata.name], &mut attempt, consensus).await {
                        // The cache was stale.
                        Ok(()) | Err(KubernetesError::Refused(StatusCode::CONFLICT | StatusCode::NOT_FOUND, _)) => {}
                        Err(error) => {
                            if !reported_before.contains(&metadata.uid) {
                                tracing::warn!("cannot update the PipelineGroup {}: {error}", metadata.name);
                            }
                            reported.insert(metadata.uid.clone());
                        }
                    }
                    attempts.extend(attempt.map(|attempt| (metadata.uid.clone(), attempt)));
                }
            }
        };
        tokio::join!(self.api.mirror(KubernetesKind::PipelineGroups, "", &cache), reconcile);
    }

    async fn reconcile(
        &self,
        resource: &GroupResource,
        attempt: &mut Option<ApplyAttempt>,
        consensus: &Consensus,
    ) -> Result<(), KubernetesError> {
        let metadata = &resource.metadata;
        let kind = KubernetesKind::PipelineGroups;
        let path = format!("pipeline-groups/{}", metadata.name);
        let set_finalizers = async |finalizers: Vec<&String>| {
            let patch = json!({"metadata": {"resourceVersion": metadata.resource_version, "finalizers": finalizers}});
            self.api.merge(kind, &metadata.name, &patch).await
        };
        let others = metadata.finalizers.iter().filter(|name| **name != self.finalizer);
        match (metadata.finalizers.contains(&self.finalizer), metadata.deletion_timestamp.is_some()) {
            (false, false) if !others.clone().any(|name| name.starts_with(FINALIZER_PREFIX)) => {
                return set_finalizers(others.chain([&self.finalizer]).collect()).await;
            }
            (false, _) => return Ok(()),
            (true, true) => {
                let deleted = self.call::<Value>(Method::DELETE, &path, &Value::Null).await;
                let is_gone = deleted.map_or_else(|refusal| refusal.status == StatusCode::NOT_FOUND, |_| true);
                return if is_gone { set_finalizers(others.collect()).await } else { Ok(()) };
            }
            (true, false) => {}
        }
        let revision = consensus.state().group_named(&metadata.name).map(|(_, group)| group.revision);
        let attempt = match attempt.take().filter(|last| last.is_current(metadata.generation, revision)) {
            Some(last) => attempt.insert(last),
            None => {
                // The cache of a new leader can be older than what the previous one has applied.
                let fresh = self.api.get::<GroupResource>(kind, &metadata.name).await?.map(|fresh| fresh.metadata);
                if fresh.is_none_or(|fresh| (&fresh.uid, fresh.generation) != (&metadata.uid, metadata.generation)) {
                    return Ok(());
                }
                let outcome = self.apply(resource, consensus).await;
                attempt.insert(ApplyAttempt { generation: metadata.generation, at: Instant::now(), outcome })
            }
        };
        let group = self.call::<GroupView>(Method::GET, &path, &Value::Null).await.ok();
        let status = status(resource, attempt.outcome.as_ref().err(), group.as_ref());
        if status.as_object().is_some_and(|fields| fields.iter().all(|(name, value)| resource.status[name] == *value)) {
            return Ok(());
        }
        let patch = json!({"metadata": {"resourceVersion": metadata.resource_version}, "status": status});
        self.api.merge(kind, &format!("{}/status", metadata.name), &patch).await
    }

    async fn apply(&self, resource: &GroupResource, consensus: &Consensus) -> Result<u64, ApplyRefusal> {
        let invalid =
            |error: serde_json::Error| ApplyRefusal::new(StatusCode::BAD_REQUEST, "invalid_spec", error.to_string());
        let manifest = GroupManifest::deserialize(&resource.spec).map_err(invalid)?;
        for connector in &manifest.connectors {
            let spec = self.with_secrets(connector).await?;
            let (method, path) = match consensus.state().connectors.get(&spec.name) {
                Some(stored) if stored.spec == spec => continue,
                Some(_) => (Method::PUT, format!("connectors/{}", spec.name)),
                None => (Method::POST, "connectors".into()),
            };
            self.call::<Value>(method, &path, &json!(spec)).await?;
        }
        let request = json!(manifest.into_request(&resource.metadata.name));
        Ok(self
            .call::<GroupView>(Method::POST, "pipeline-groups?replace=true&wait_for_workers=true", &request)
            .await?
            .revision)
    }

    async fn with_secrets(&self, connector: &ManifestConnector) -> Result<ConnectorSpec, ApplyRefusal> {
        let mut spec = connector.without_secrets();
        for (param, from) in &connector.secret_params {
            let unavailable = |reason: String| {
                let message = format!("{param} of connector {}: Secret {}: {reason}", spec.name, from.name);
                ApplyRefusal::new(StatusCode::SERVICE_UNAVAILABLE, "secret_unavailable", message)
            };
            let secret = self.api.get::<KubernetesSecret>(KubernetesKind::Secrets, &from.name).await;
            let secret = secret
                .map_err(|error| unavailable(error.to_string()))?
                .ok_or_else(|| unavailable("it does not exist".into()))?;
            let value = secret
                .data
                .get(&from.key)
                .and_then(|value| String::from_utf8(BASE64.decode(value.as_bytes()).ok()?).ok());
            let value = value.ok_or_else(|| unavailable(format!("it has no text under the key {}", from.key)))?;
            spec.params.insert(param.clone(), escaped(&value));
        }
        Ok(spec)
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: &Value) -> Result<T, ApplyRefusal> {
        let internal = |error: &dyn std::error::Error| {
            ApplyRefusal::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string())
        };
        let mut request = Request::builder().method(method).uri(format!("/api/v1/cluster/{path}"));
        if let Some(key) = &self.key {
            request = request.header("x-api-key", key.expose());
        }
        let request = request.header("content-type", "application/json").extension(ClientAddress::new("kubernetes"));
        let body = if body.is_null() { Body::empty() } else { body.to_string().into() };
        let Ok(response) = self.rest.clone().oneshot(request.body(body).map_err(|error| internal(&error))?).await;
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.map_err(|error| internal(&error))?;
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| internal(&error));
        }
        Err(ApplyRefusal { status, body: serde_json::from_slice(&body).map_err(|error| internal(&error))? })
    }
}

/// Returns a merge patch for the status of a resource.
fn status(resource: &GroupResource, refusal: Option<&ApplyRefusal>, group: Option<&GroupView>) -> Value {
    let (is_ready, reason, message) = match (refusal, group) {
        (Some(refusal), _) => (false, "NotApplied", refusal.body.error.clone()),
        (None, None) => (false, "Unknown", "the group cannot be read".into()),
        (None, Some(group)) => {
            let reasons =
                group.placements.iter().filter_map(|of| Some(format!("{}: {}", of.pipeline_name, of.reason.as_ref()?)));
            let message =
                reasons.chain(group.problems.iter().map(|problem| problem.what.clone())).collect::<Vec<_>>().join("; ");
            match group.status {
                _ if !group.problems.is_empty() => (false, "Degraded", message),
                PipelineStatus::Running => (true, "Running", message),
                PipelineStatus::Paused => (true, "Paused", message),
                PipelineStatus::Deploying | PipelineStatus::Moving => (false, "Progressing", message),
                _ => (false, "Degraded", message),
            }
        }
    };
    let ready = if is_ready { "True" } else { "False" };
    let before = &resource.status["conditions"][0];
    let generation = resource.metadata.generation;
    let since = if before["status"] == ready { before["lastTransitionTime"].clone() } else { json!(whole_second()) };
    json!({
        "observedGeneration": generation,
        "phase": group.map(|group| group.status),
        "revision": group.map(|group| group.revision),
        "diagnostics": refusal.and_then(|refusal| refusal.body.diagnostics.as_ref()),
        "conditions": [{
            "type": "Ready", "status": ready, "reason": reason, "message": message,
            "lastTransitionTime": since, "observedGeneration": generation,
        }],
    })
}

//! Reconciles `PipelineGroup` resources while this coordinator leads.
//!
//! Changes go through the coordinator's own REST handlers, so they are checked and audited like any other. An annotation
//! that names the coordinators' StatefulSet claims a resource. The cluster records which resource each group is from, and
//! deletes the group when the resource is gone.

use super::api::{KubernetesApi, KubernetesError, KubernetesKind, RETRY};
use super::manifest::{GroupManifest, ManifestConnector};
use super::objects::{GroupResource, KubernetesSecret, ObjectMeta, StatefulSet};
use super::status;
use crate::migrate::claimant_of_finalizer;
use crate::raft::Consensus;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, StatusCode};
use data_encoding::BASE64;
use rarog_api::auth::{ApiKeys, KEY_HEADER};
use rarog_api::server::ClientAddress;
use rarog_api::types::{ErrorBody, GroupView};
use rarog_lang::variables::escaped;
use rarog_model::command::DeploymentExtras;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::ClusterState;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;
use tower::ServiceExt;

const KIND: KubernetesKind = KubernetesKind::PipelineGroups;
const CLAIM: &str = "rarog.dev/coordinators";
/// The uid of a StatefulSet that is being uninstalled, and must leave the resource alone.
const RELEASED_BY: &str = "rarog.dev/released-by";
/// How often a resource is applied again, which picks up changed Secrets.
const RESYNC: Duration = Duration::from_secs(30);
/// How long a group outlives a resource whose deletion this leader has not seen. It may be restored meanwhile.
const ORPHAN_GRACE: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 30 });

type Resources = BTreeMap<String, GroupResource>;

pub struct GroupReconciler<'a> {
    pub api: &'a KubernetesApi,
    /// The name of the coordinators' StatefulSet.
    pub set: &'a str,
    pub rest: Router,
    pub keys: ApiKeys,
}

/// What a leader remembers between passes, by the uid of each resource.
#[derive(Default)]
struct LeaderMemory {
    attempts: BTreeMap<String, ApplyAttempt>,
    /// The resources whose failure was logged.
    reported: BTreeSet<String>,
    seen: BTreeSet<String>,
    missing_since: BTreeMap<String, Instant>,
}

fn claimant(metadata: &ObjectMeta) -> Option<&str> {
    let of_finalizer = metadata.finalizers.iter().find_map(|name| claimant_of_finalizer(name));
    of_finalizer.or(metadata.annotations.get(CLAIM).map(String::as_str))
}

fn manifest_of(resource: &GroupResource) -> Result<GroupManifest, ApplyRefusal> {
    GroupManifest::deserialize(&resource.spec)
        .map_err(|error| ApplyRefusal::new(StatusCode::BAD_REQUEST, "invalid_spec", error.to_string()))
}

/// Returns a patch that sets both annotations, and removes a claim by finalizer.
fn claim_patch(metadata: &ObjectMeta, claim: Option<&str>, released_by: Option<&str>) -> Value {
    let finalizers: Vec<&String> =
        metadata.finalizers.iter().filter(|name| claimant_of_finalizer(name).is_none()).collect();
    let annotations = json!({CLAIM: claim, RELEASED_BY: released_by});
    json!({"metadata": {"resourceVersion": metadata.resource_version, "annotations": annotations, "finalizers": finalizers}})
}

/// Gives up the resources of a StatefulSet. Their groups stay in the coordinators' volumes.
pub async fn release(api: &KubernetesApi, set: &str) -> Result<(), KubernetesError> {
    let uid = api.get::<StatefulSet>(KubernetesKind::StatefulSets, set).await?.map(|set| set.metadata.uid);
    for resource in api.list::<GroupResource>(KIND).await?.iter().filter(|of| claimant(&of.metadata) == Some(set)) {
        let name = &resource.metadata.name;
        let mut patch = claim_patch(&resource.metadata, None, uid.as_deref());
        // The leader may have written the status since.
        if let Some(metadata) = patch["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        api.merge(KIND, name, &patch).await?;
        api.merge(KIND, &format!("{name}/status"), &json!({"status": status::released(resource)})).await?;
    }
    Ok(())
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

impl GroupReconciler<'_> {
    /// Never returns.
    pub async fn run(&self, consensus: &Consensus) {
        let (cache, mut resources) = watch::channel(None);
        let reconcile = async {
            let mut memory = LeaderMemory::default();
            loop {
                _ = timeout(RETRY / 2, resources.changed()).await;
                let resources: Option<Resources> = resources.borrow_and_update().clone();
                if !consensus.leadership().is_self {
                    memory = LeaderMemory::default();
                } else if let Some(resources) = resources {
                    self.pass(&resources, &mut memory, consensus).await;
                }
            }
        };
        tokio::join!(self.api.mirror(KIND, "", &cache), reconcile);
    }

    async fn pass(&self, resources: &Resources, memory: &mut LeaderMemory, consensus: &Consensus) {
        let mut before = std::mem::take(memory);
        let state = consensus.state();
        for (group, uid) in state.groups.values().filter_map(|group| Some((group, group.resource.as_ref()?))) {
            let name = &group.spec.name;
            let was_seen = before.seen.contains(uid);
            // A resource that was replaced unnoticed, as by a restore, takes over the group with its state.
            let is_gone = |now: Option<&GroupResource>| now.is_none_or(|now| was_seen && now.metadata.uid != *uid);
            if was_seen {
                memory.seen.insert(uid.clone());
            }
            if !is_gone(resources.get(name)) {
                continue;
            }
            let since = before.missing_since.remove(uid).unwrap_or_else(Instant::now);
            memory.missing_since.insert(uid.clone(), since);
            let is_due = was_seen || since.elapsed() > ORPHAN_GRACE;
            if is_due && self.api.get(KIND, name).await.is_ok_and(|fresh| is_gone(fresh.as_ref())) {
                self.delete(name).await;
            }
        }
        for resource in resources.values().filter(|_| consensus.leadership().is_self) {
            let ObjectMeta { uid, name, .. } = &resource.metadata;
            memory.seen.insert(uid.clone());
            let mut attempt = before.attempts.remove(uid);
            match self.reconcile(resource, resources, &mut attempt, consensus).await {
                // The cache was stale.
                Ok(()) | Err(KubernetesError::Refused(StatusCode::CONFLICT | StatusCode::NOT_FOUND, _)) => {}
                Err(error) => {
                    if !before.reported.contains(uid) {
                        tracing::warn!("cannot update the PipelineGroup {name}: {error}");
                    }
                    memory.reported.insert(uid.clone());
                }
            }
            memory.attempts.extend(attempt.map(|attempt| (uid.clone(), attempt)));
        }
    }

    /// Returns whether the group is gone.
    async fn delete(&self, name: &str) -> bool {
        let deleted = self.call::<Value>(Method::DELETE, &format!("pipeline-groups/{name}"), None).await;
        deleted.map_or_else(|refusal| refusal.status == StatusCode::NOT_FOUND, |_| true)
    }

    async fn claim(&self, metadata: &ObjectMeta) -> Result<(), KubernetesError> {
        if let Some(uid) = metadata.annotations.get(RELEASED_BY) {
            let own = self.api.get::<StatefulSet>(KubernetesKind::StatefulSets, self.set).await?;
            if own.is_none_or(|own| own.metadata.uid == *uid) {
                return Ok(());
            }
        }
        self.api.merge(KIND, &metadata.name, &claim_patch(metadata, Some(self.set), None)).await
    }

    async fn reconcile(
        &self,
        resource: &GroupResource,
        all: &Resources,
        attempt: &mut Option<ApplyAttempt>,
        consensus: &Consensus,
    ) -> Result<(), KubernetesError> {
        let metadata = &resource.metadata;
        let has_finalizer = metadata.finalizers.iter().any(|name| claimant_of_finalizer(name).is_some());
        match (claimant(metadata), metadata.deletion_timestamp.is_some()) {
            (None, false) => return self.claim(metadata).await,
            (Some(set), false) if set == self.set => {}
            (Some(set), true) if set == self.set && self.delete(&metadata.name).await && has_finalizer => {
                return self.claim(metadata).await;
            }
            _ => return Ok(()),
        }
        if has_finalizer
            && consensus.state().groups.values().any(|group| group.resource.as_ref() == Some(&metadata.uid))
        {
            return self.claim(metadata).await;
        }
        let revision = consensus.state().group_named(&metadata.name).map(|(_, group)| group.revision);
        let attempt = match attempt.take().filter(|last| last.is_current(metadata.generation, revision)) {
            Some(last) => attempt.insert(last),
            None => {
                // The cache of a new leader can be older than what the previous one has applied.
                let fresh = self.api.get::<GroupResource>(KIND, &metadata.name).await?.map(|fresh| fresh.metadata);
                if fresh.is_none_or(|fresh| (&fresh.uid, fresh.generation) != (&metadata.uid, metadata.generation)) {
                    return Ok(());
                }
                let outcome = self.apply(resource, all, &consensus.state()).await;
                attempt.insert(ApplyAttempt { generation: metadata.generation, at: Instant::now(), outcome })
            }
        };
        let group = self.call::<GroupView>(Method::GET, &format!("pipeline-groups/{}", metadata.name), None).await.ok();
        let status = status::of_group(resource, attempt.outcome.as_ref().err().map(|of| &of.body), group.as_ref());
        if status.as_object().is_some_and(|fields| fields.iter().all(|(name, value)| resource.status[name] == *value)) {
            return Ok(());
        }
        let patch = json!({"metadata": {"resourceVersion": metadata.resource_version}, "status": status});
        self.api.merge(KIND, &format!("{}/status", metadata.name), &patch).await
    }

    async fn apply(
        &self,
        resource: &GroupResource,
        all: &Resources,
        state: &ClusterState,
    ) -> Result<u64, ApplyRefusal> {
        let name = &resource.metadata.name;
        let manifest = manifest_of(resource)?;
        for connector in &manifest.connectors {
            let spec = self.with_secrets(connector).await?;
            let others = all
                .values()
                .filter(|other| other.metadata.name != *name && claimant(&other.metadata) == Some(self.set));
            for other in others {
                self.check_conflict(connector, &spec, other, state).await?;
            }
        }
        Ok(self.deploy::<GroupView>(resource, false).await?.revision)
    }

    async fn deploy<T: DeserializeOwned>(&self, resource: &GroupResource, is_dry_run: bool) -> Result<T, ApplyRefusal> {
        let ObjectMeta { name, uid, .. } = &resource.metadata;
        let manifest = manifest_of(resource)?;
        let mut extras = DeploymentExtras { resource: Some(uid.clone()), is_dry_run, ..DeploymentExtras::default() };
        for connector in &manifest.connectors {
            extras.connectors.push(self.with_secrets(connector).await?);
        }
        let keep_state = manifest.keep_state.unwrap_or(true);
        let path = format!("pipeline-groups?replace=true&wait_for_workers=true&keep_state={keep_state}");
        self.call(Method::POST, &path, Some((json!(manifest.into_request(name)), extras))).await
    }

    /// Refuses to change a connector that another resource relies on, unless that one changes along with it.
    async fn check_conflict(
        &self,
        connector: &ManifestConnector,
        spec: &ConnectorSpec,
        other: &GroupResource,
        state: &ClusterState,
    ) -> Result<(), ApplyRefusal> {
        let name = &spec.name;
        let Some(stored) = state.connectors.get(name).map(|of| &of.spec).filter(|of| !of.connects_like(spec)) else {
            return Ok(());
        };
        let owner = &other.metadata.name;
        let is_user = state.users_of(name).contains(owner);
        // As a server error it is retried soon, because the other resource may be edited next.
        let conflict = |reason: String| {
            let message = format!("the PipelineGroup {owner} {reason}");
            Err(ApplyRefusal::new(StatusCode::SERVICE_UNAVAILABLE, "connector_conflict", message))
        };
        let manifest = manifest_of(other).unwrap_or_default();
        let theirs = manifest.connectors.iter().find(|theirs| theirs.name == *name);
        if let Some(theirs) = theirs {
            let theirs = self.with_secrets(theirs).await.unwrap_or_else(|_| theirs.without_secrets());
            if !theirs.connects_like(spec) && (is_user || theirs.connects_like(stored)) {
                return conflict(format!(
                    "defines connector {name} differently: rename the connector, or define it alike in both"
                ));
            }
        }
        // A rotated Secret must not wait for the other resource.
        let mut public = stored.clone();
        public.params.retain(|param, _| !connector.secret_params.contains_key(param));
        if !is_user || status::is_applied(other) || public.connects_like(&connector.without_secrets()) {
            return Ok(());
        }
        if theirs.is_some() && self.deploy::<Value>(other, true).await.is_ok() {
            return Ok(());
        }
        conflict(format!(
            "uses connector {name}, and its own edit is not applied: correct that, or rename the connector"
        ))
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

    async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<(Value, DeploymentExtras)>,
    ) -> Result<T, ApplyRefusal> {
        let internal = |error: &dyn std::error::Error| {
            ApplyRefusal::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string())
        };
        let mut request = Request::builder().method(method).uri(format!("/api/v1/cluster/{path}"));
        if let Some(key) = self.keys.own().first() {
            request = request.header(KEY_HEADER, key.expose());
        }
        let request = request.header("content-type", "application/json").extension(ClientAddress::new("kubernetes"));
        let request = match body {
            Some((body, extras)) => request.extension(extras).body(body.to_string().into()),
            None => request.body(Body::empty()),
        };
        let Ok(response) = self.rest.clone().oneshot(request.map_err(|error| internal(&error))?).await;
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.map_err(|error| internal(&error))?;
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| internal(&error));
        }
        Err(ApplyRefusal { status, body: serde_json::from_slice(&body).map_err(|error| internal(&error))? })
    }
}

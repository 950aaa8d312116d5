//! `rarog coordinator --ha`: a coordinator in a StatefulSet.
//!
//! Invariant: only Raft elects the leader, and everything here is optional at run time. Without the API server, a
//! coordinator starts from its stored peers, and worker liveness relies on their connections.

mod api;
mod groups;
pub mod manifest;
mod objects;
mod pods;
mod status;
#[cfg(test)]
mod tests;
mod zones;

use crate::coordinator::{Coordinator, CoordinatorConfig};
use crate::raft::Consensus;
use api::{KubernetesApi, KubernetesError, KubernetesKind, RETRY, TransportFactory};
use axum::Router;
use axum::http::StatusCode;
use objects::{StatefulSet, ordinal};
use rarog_api::auth::ApiKeys;
use rarog_api::seams::Disk;
use rarog_api::server_error::ServerError;
use rarog_api::types::{ClusterMember, Moment, ScalingAction, ScalingAdvice};
use rarog_model::ids::CoordinatorId;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{sleep, timeout};
use url::Url;

const PEERS_FILE: &str = "peers.json";
const LEASE: Duration = Duration::from_secs(15);
const WORKER_SELECTOR: &str = "app.kubernetes.io/component=worker";

/// Overrides of what a pod finds in its environment, and its transport to the API server.
pub struct PodSettings {
    pub name: Option<String>,
    pub namespace: Option<String>,
    /// The label selector of the workers' pods.
    pub worker_selector: Option<String>,
    pub transport: TransportFactory,
}

/// This coordinator's pod and StatefulSet.
pub struct CoordinatorPod {
    api: KubernetesApi,
    name: String,
    set: String,
    pub node: CoordinatorId,
    worker_selector: String,
}

impl CoordinatorPod {
    pub fn new(settings: PodSettings) -> Result<CoordinatorPod, ServerError> {
        let api =
            KubernetesApi::in_cluster(settings.namespace.or_else(|| variable("POD_NAMESPACE")), settings.transport)?;
        let name = settings.name.or_else(|| variable("POD_NAME")).or_else(|| variable("HOSTNAME"));
        let name = name.unwrap_or_default();
        let Some((set, index)) = ordinal(&name) else {
            let message = format!("--ha: {name:?} is not a pod of a StatefulSet; pass its name with --coordinator-id");
            return Err(ServerError::invalid(message));
        };
        let worker_selector = settings.worker_selector.unwrap_or_else(|| WORKER_SELECTOR.into());
        Ok(CoordinatorPod { api, set: set.into(), node: u64::from(index) + 1, name, worker_selector })
    }

    /// Sets the peers to the pods of its StatefulSet. Only the first start waits for the API server.
    pub async fn find_peers(
        &self,
        config: &mut CoordinatorConfig,
        disk: &dyn Disk,
        scheme: &str,
        port: u16,
    ) -> Result<(), ServerError> {
        let stored = disk.read(PEERS_FILE).ok().flatten();
        let mut stored: Option<BTreeMap<CoordinatorId, String>> =
            stored.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        config.peers = loop {
            match self.api.get::<StatefulSet>(KubernetesKind::StatefulSets, &self.set).await {
                Ok(Some(StatefulSet { spec, .. })) => {
                    let nodes = 1..=u64::from(spec.replicas).max(self.node);
                    break nodes.map(|node| (node, self.url(&spec.service_name, node, scheme, port))).collect();
                }
                Ok(None) => {
                    return Err(ServerError::invalid(format!(
                        "--ha: there is no StatefulSet {}; coordinators must run in one",
                        self.set
                    )));
                }
                Err(error) => tracing::warn!("cannot read the StatefulSet {}: {error}", self.set),
            }
            match stored.take() {
                Some(peers) => break peers,
                None => sleep(RETRY).await,
            }
        };
        let bytes = json!(config.peers).to_string();
        disk.replace(PEERS_FILE, bytes.as_bytes())
            .map_err(|error| ServerError::failed(format!("cannot write {PEERS_FILE}: {error}")))
    }

    fn url(&self, service: &str, node: CoordinatorId, scheme: &str, port: u16) -> String {
        format!("{scheme}://{}-{}.{service}.{}.svc:{port}", self.set, node - 1, self.api.namespace)
    }

    /// A failure is only logged, so that it does not block an uninstallation.
    pub async fn release_resources(&self) {
        if let Err(error) = groups::release(&self.api, &self.set).await {
            tracing::warn!("cannot release the PipelineGroups: {error}");
        }
    }

    /// Never returns. `rest` is the coordinator's own API.
    pub async fn run(&self, coordinator: &Coordinator, rest: Router, keys: ApiKeys) {
        let groups = groups::GroupReconciler { api: &self.api, set: &self.set, rest, keys };
        let pods = pods::watch(&self.api, &self.worker_selector, coordinator);
        tokio::join!(
            self.publish_leadership(coordinator),
            self.scale_workers(coordinator),
            self.update_members(coordinator.consensus()),
            zones::of_coordinator(&self.api, &self.name, coordinator.consensus()),
            pods,
            groups.run(coordinator.consensus())
        );
    }

    /// Adds the pods by which the StatefulSet has grown, and removes those by which it has shrunk.
    async fn update_members(&self, consensus: &Consensus) {
        let mut leadership = consensus.watch_leadership();
        while leadership.wait_for(|now| now.is_self).await.is_ok() {
            let members = consensus.members();
            let own = members.iter().find(|member| member.node == self.node).and_then(|own| Url::parse(&own.url).ok());
            let set = self.api.get::<StatefulSet>(KubernetesKind::StatefulSets, &self.set).await.ok().flatten();
            if let Some((own, StatefulSet { spec, .. })) = own.zip(set) {
                let port = own.port_or_known_default().unwrap_or_default();
                let url_of = |node| self.url(&spec.service_name, node, own.scheme(), port);
                let votes = |node| members.iter().any(|member| member.node == node && member.votes);
                for node in (1..=u64::from(spec.replicas)).filter(|node| !votes(*node)) {
                    let url = url_of(node);
                    match consensus.add_member(node, &url).await {
                        Ok(()) => tracing::info!("added coordinator {node} at {url}"),
                        Err(error) => tracing::info!(%error, "cannot add coordinator {node} at {url} yet"),
                    }
                }
                // Scaling to zero stops the cluster, and coordinators elsewhere are not its pods.
                let is_gone = |member: &&ClusterMember| {
                    let is_pod = member.node > u64::from(spec.replicas) && member.url == url_of(member.node);
                    is_pod && spec.replicas > 0
                };
                for ClusterMember { node, .. } in members.iter().rev().filter(is_gone) {
                    match consensus.remove_member(*node).await {
                        Ok(()) => tracing::info!("removed coordinator {node}"),
                        Err(error) => tracing::info!(%error, "cannot remove coordinator {node} yet"),
                    }
                }
            }
            sleep(LEASE / 3).await;
        }
    }

    async fn scale_workers(&self, coordinator: &Coordinator) {
        let mut has_failed = false;
        loop {
            sleep(RETRY).await;
            let policy = coordinator
                .consensus()
                .state()
                .scaling
                .clone()
                .filter(|_| coordinator.consensus().leadership().is_self);
            let Some((name, advice)) =
                policy.and_then(|policy| policy.stateful_set.clone()).zip(coordinator.scaling_advice())
            else {
                continue;
            };
            let scaled = self.scale(&name, &advice).await;
            if let (false, Err(error)) = (std::mem::replace(&mut has_failed, scaled.is_err()), scaled) {
                tracing::warn!("cannot scale the StatefulSet {name}: {error}");
            }
        }
    }

    async fn scale(&self, name: &str, advice: &ScalingAdvice) -> Result<(), KubernetesError> {
        let missing = || KubernetesError::Refused(StatusCode::NOT_FOUND, "it does not exist".into());
        let set: StatefulSet = self.api.get(KubernetesKind::StatefulSets, name).await?.ok_or_else(missing)?;
        let replicas = set.spec.replicas as usize;
        let target = advice.target_workers;
        let is_due = match advice.action {
            ScalingAction::ScaleUp => target > replicas,
            // Do not scale down while a worker is starting, stopping or down.
            ScalingAction::ScaleDown => advice.current_workers == replicas,
            ScalingAction::Stable => false,
        };
        if is_due {
            let patch =
                json!({"metadata": {"resourceVersion": set.metadata.resource_version}, "spec": {"replicas": target}});
            self.api.merge(KubernetesKind::StatefulSets, &format!("{name}/scale"), &patch).await?;
            tracing::info!("scaled the StatefulSet {name} from {replicas} to {target}: {}", advice.reason);
        }
        Ok(())
    }

    async fn publish_leadership(&self, coordinator: &Coordinator) {
        let name = format!("{}-leader", self.set);
        let mut leadership = coordinator.consensus().watch_leadership();
        let mut has_failed = false;
        while leadership.wait_for(|now| now.is_self).await.is_ok() {
            // A MicroTime has exactly six decimals.
            let now = format!("{}.000000Z", whole_second().to_string().trim_end_matches('Z'));
            let spec = json!({"holderIdentity": self.name, "leaseDurationSeconds": LEASE.as_secs(), "renewTime": now});
            let set = self.api.get::<StatefulSet>(KubernetesKind::StatefulSets, &self.set).await.ok().flatten();
            let owner = |set: StatefulSet| json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": self.set, "uid": set.metadata.uid});
            let metadata = json!({"name": name, "ownerReferences": Vec::from_iter(set.map(owner))});
            let lease =
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec});
            let applied = self.api.apply(KubernetesKind::Leases, &name, &lease).await;
            if let (false, Err(error)) = (std::mem::replace(&mut has_failed, applied.is_err()), applied) {
                tracing::warn!("cannot renew the Lease {name}: {error}");
            }
            _ = timeout(LEASE / 3, leadership.changed()).await;
        }
    }
}

fn whole_second() -> Moment {
    Moment(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() * 1000)
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

//! Takes the zones of servers from the labels of their pods' nodes.

use super::api::{KubernetesApi, KubernetesError, KubernetesKind, ObjectCache, RETRY};
use super::objects::{Node, Pod};
use crate::raft::Consensus;
use rarog_model::ids::WorkerId;
use rarog_model::state::ZoneOrigin;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The delay after a node could not be read, which usually needs a change of the role.
const FAILURE_DELAY: Duration = Duration::from_secs(30);

async fn zone_of(api: &KubernetesApi, pod: &Pod) -> Result<Option<String>, KubernetesError> {
    if pod.spec.node_name.is_empty() {
        return Ok(None);
    }
    let node = api.get::<Node>(KubernetesKind::Nodes, &pod.spec.node_name).await?;
    Ok(node.and_then(|mut node| node.metadata.labels.remove(ZONE_LABEL)))
}

/// Records the zone of this coordinator. Never returns.
pub async fn of_coordinator(api: &KubernetesApi, pod: &str, consensus: &Consensus) {
    let mut has_warned = false;
    let zone = loop {
        let found = async { zone_of(api, &api.get(KubernetesKind::Pods, pod).await?.unwrap_or_default()).await };
        match found.await {
            Ok(zone) => break zone,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                tracing::warn!("cannot read the zones of nodes; allow that, or pass --zone: {error}");
            }
            Err(_) => {}
        }
        sleep(FAILURE_DELAY).await;
    };
    consensus.keep_zone(zone.as_deref(), ZoneOrigin::Node).await;
}

/// On the leader, records the zones of workers, usually before they register. Never returns.
pub async fn of_workers(api: &KubernetesApi, mut pods: watch::Receiver<ObjectCache<Pod>>, consensus: &Consensus) {
    let mut by_uid: BTreeMap<String, Option<String>> = BTreeMap::new();
    loop {
        _ = timeout(RETRY, pods.changed()).await;
        let Some(pods) = pods.borrow_and_update().clone() else { continue };
        if !consensus.leadership().is_self {
            continue;
        }
        by_uid.retain(|uid, _| pods.values().any(|pod| pod.metadata.uid == *uid));
        let is_placed = |pod: &Pod| !pod.spec.node_name.is_empty() && pod.metadata.deletion_timestamp.is_none();
        for (name, pod) in pods.iter().filter(|(_, pod)| is_placed(pod)) {
            if !by_uid.contains_key(&pod.metadata.uid) {
                let Ok(zone) = zone_of(api, pod).await else {
                    sleep(FAILURE_DELAY).await;
                    break;
                };
                by_uid.insert(pod.metadata.uid.clone(), zone);
            }
            let zone = by_uid[&pod.metadata.uid].as_deref();
            if let Some(change) = consensus.state().worker_zone_change(&WorkerId::new(name), zone, ZoneOrigin::Node)
                && let Err(error) = consensus.submit(change, Duration::ZERO).await
            {
                tracing::info!(%error, "cannot record the zone of the pod {name} yet");
            }
        }
    }
}

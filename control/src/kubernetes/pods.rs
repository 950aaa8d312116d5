//! The pod watcher. A worker belongs to the pod of the same name; other workers are left alone.
//!
//! Invariant: a worker's process is drained or declared gone only if its pod was read after the worker's record. A cache can still
//! show the previous pod of that name when the next one has registered.

use super::api::{KubernetesApi, KubernetesKind, RETRY};
use super::objects::{Pod, StatefulSet, ordinal};
use crate::coordinator::Coordinator;
use rarog_model::command::Change;
use rarog_model::ids::WorkerId;
use rarog_model::state::{ClusterState, WorkerRecord, WorkerStatus};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// An annotation of the form `SERVICE=GROUP/PIPELINE,…`.
const LISTENERS: &str = "rarog.dev/listeners";

#[derive(Debug, PartialEq)]
enum PodVerdict {
    Fine,
    /// It may still run, and can hand its pipelines over.
    Terminating(String),
    /// A container is down. The kubelet may have restarted it since reporting this.
    Restarting(String),
    Gone(String),
}

fn verdict(pod: Option<&Pod>) -> PodVerdict {
    let Some(Pod { metadata, status, .. }) = pod else { return PodVerdict::Gone("its pod was deleted".into()) };
    let disruption = status.conditions.iter().find(|of| of.r#type == "DisruptionTarget" && of.status == "True");
    let cause = disruption.map(|of| &of.reason).or(status.reason.as_ref());
    let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
    let mut stopped = status.container_statuses.iter().filter(|of| of.state.running.is_none());
    let exit = stopped.find_map(|of| of.state.terminated.as_ref().or(of.last_state.terminated.as_ref()));
    let exit = exit.map(|exit| format!("{}, exit code {}", exit.reason, exit.exit_code));
    match (&metadata.deletion_timestamp, &*status.phase, exit) {
        (Some(_), ..) => PodVerdict::Terminating(format!("its pod is terminating{cause}")),
        (None, "Failed" | "Succeeded", exit) => PodVerdict::Gone(format!(
            "its pod has ended{cause}{}",
            exit.map(|exit| format!(": {exit}")).unwrap_or_default()
        )),
        (None, _, Some(exit)) => PodVerdict::Restarting(format!("its container has ended: {exit}")),
        (None, _, None) => PodVerdict::Fine,
    }
}

/// Returns the entries for the timeline, each with a key that identifies it while the pod shows it.
fn faults(pod: &Pod) -> Vec<(&str, String)> {
    let name = &pod.metadata.name;
    if let PodVerdict::Terminating(reason) | PodVerdict::Gone(reason) = verdict(Some(pod)) {
        return vec![(&pod.metadata.uid, format!("worker {name}: {reason}"))];
    }
    let exits = pod.status.container_statuses.iter().filter_map(|of| {
        let exit = of.state.terminated.as_ref().or(of.last_state.terminated.as_ref())?;
        let text = format!(
            "worker {name}: its container {} has ended: {}, exit code {}",
            of.name, exit.reason, exit.exit_code
        );
        Some((&*exit.container_id, text))
    });
    exits.collect()
}

/// Never returns.
pub async fn watch(api: &KubernetesApi, selector: &str, coordinator: &Coordinator) {
    let (pod_cache, mut pods) = watch::channel(None);
    let (set_cache, sets) = watch::channel(None);
    let zones = super::zones::of_workers(api, pods.clone(), coordinator.consensus());
    let reconcile = async {
        let mut seen: Option<BTreeSet<String>> = None;
        loop {
            _ = timeout(RETRY / 2, pods.changed()).await;
            let Some(pods): Option<BTreeMap<String, Pod>> = pods.borrow_and_update().clone() else { continue };
            let faults: BTreeMap<&str, String> = pods.values().flat_map(faults).collect();
            let new = faults.iter().filter(|(key, _)| seen.as_ref().is_some_and(|seen| !seen.contains(**key)));
            for (_, what) in new {
                coordinator.overview().note_fault(what);
            }
            seen = Some(faults.into_keys().map(String::from).collect());
            let sets = sets.borrow().clone().unwrap_or_default();
            if coordinator.consensus().leadership().is_self {
                reconcile_workers(api, coordinator, &pods, &sets).await;
                label_listeners(api, &coordinator.consensus().state(), &pods, &sets).await;
            }
        }
    };
    tokio::join!(
        api.mirror(KubernetesKind::Pods, selector, &pod_cache),
        api.mirror(KubernetesKind::StatefulSets, selector, &set_cache),
        reconcile,
        zones
    );
}

async fn reconcile_workers(
    api: &KubernetesApi,
    coordinator: &Coordinator,
    pods: &BTreeMap<String, Pod>,
    sets: &BTreeMap<String, StatefulSet>,
) {
    let state = coordinator.consensus().state();
    for (id, record) in &state.workers {
        let name = id.to_string();
        let is_scaled_away = ordinal(&name).and_then(|(set, index)| Some(index >= sets.get(set)?.spec.replicas));
        let cached = pods.get(&name);
        if cached.is_none() && is_scaled_away.is_none() {
            continue;
        }
        let is_obsolete = is_scaled_away == Some(true) && state.placed_on(id).is_empty();
        let action = |pod: Option<&Pod>| action(id, record, verdict(pod), is_obsolete && pod.is_none());
        if action(cached).is_none() {
            continue;
        }
        let Ok(pod) = api.get::<Pod>(KubernetesKind::Pods, &name).await else { return };
        match action(pod.as_ref()) {
            Some(PodAction::FailOver(reason)) => coordinator.declare_gone(id.clone(), record.instance, reason),
            Some(PodAction::Submit(change)) => {
                if let Err(error) = coordinator.consensus().submit(*change, Duration::ZERO).await {
                    tracing::info!(%error, "cannot record what happened to the pod {name}");
                }
            }
            None => {}
        }
    }
}

/// Labels the pod of each pipeline that the workers' StatefulSet lists, so that a Service can follow the pipeline.
async fn label_listeners(
    api: &KubernetesApi,
    state: &ClusterState,
    pods: &BTreeMap<String, Pod>,
    sets: &BTreeMap<String, StatefulSet>,
) {
    let listed =
        sets.values().filter_map(|set| set.metadata.annotations.get(LISTENERS)).flat_map(|list| list.split(','));
    for (service, pipeline) in listed.filter_map(|entry| entry.split_once('=')) {
        let label = format!("listener.rarog.dev/{service}");
        let (group, name) = pipeline.split_once('/').unwrap_or((pipeline, pipeline));
        let replicas = state.group_named(group).into_iter().flat_map(|(_, group)| &group.pipelines);
        let placements = replicas.filter(|(key, _)| *key.name == *name).filter_map(|(_, of)| of.placement.as_ref());
        let workers: Vec<&str> = placements.map(|placement| placement.worker.as_str()).collect();
        for (pod, Pod { metadata, .. }) in pods {
            let is_wanted = workers.contains(&pod.as_str());
            if is_wanted != metadata.labels.contains_key(&label) {
                let patch = json!({"metadata": {"labels": {&label: is_wanted.then_some("true")}}});
                if let Err(error) = api.merge(KubernetesKind::Pods, pod, &patch).await {
                    tracing::warn!("cannot label the pod {pod}: {error}");
                }
            }
        }
    }
}

enum PodAction {
    FailOver(String),
    Submit(Box<Change>),
}

fn action(id: &WorkerId, record: &WorkerRecord, verdict: PodVerdict, is_obsolete: bool) -> Option<PodAction> {
    use PodVerdict::{Fine, Gone, Restarting, Terminating};
    let worker = id.clone();
    let instance = record.instance;
    let status = record.status;
    let change = match (status, verdict) {
        (WorkerStatus::Unhealthy, _) if is_obsolete => Change::Deregister { worker },
        (WorkerStatus::Unhealthy, Gone(reason) | Restarting(reason) | Terminating(reason))
            if record.reason.as_ref() != Some(&reason) =>
        {
            Change::WorkerStatus { worker, instance, status, reason: Some(reason), moves: Vec::new() }
        }
        (WorkerStatus::Unhealthy, _) | (_, Fine | Restarting(_)) | (WorkerStatus::Draining, Terminating(_)) => {
            return None;
        }
        (_, Terminating(_)) => Change::Leave { worker, instance },
        (_, Gone(reason)) => return Some(PodAction::FailOver(reason)),
    };
    Some(PodAction::Submit(Box::new(change)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn verdicts_include_kubernetes_reason() {
        let of = |pod: Value| verdict(Some(&serde_json::from_value(pod).unwrap()));
        let killed = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
        let with = |state: Value| json!({"status": {"phase": "Running", "containerStatuses": [{"state": state, "lastState": killed}]}});
        assert_eq!(of(with(json!({"running": {}}))), PodVerdict::Fine);
        let restarting = PodVerdict::Restarting("its container has ended: OOMKilled, exit code 137".into());
        assert_eq!(of(with(json!({"waiting": {"reason": "CrashLoopBackOff"}}))), restarting);
        let evicted = json!({"status": {"phase": "Failed", "reason": "Evicted"}});
        assert_eq!(of(evicted), PodVerdict::Gone("its pod has ended (Evicted)".into()));
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"});
        let preempted =
            json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "status": {"conditions": [condition]}});
        assert_eq!(of(preempted), PodVerdict::Terminating("its pod is terminating (PreemptionByScheduler)".into()));
    }
}

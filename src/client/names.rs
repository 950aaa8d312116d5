//! Resolves user-supplied names, and suggests alternatives for unknown ones.

use super::call::{CONNECTORS, ClusterClient, GROUPS, PIPELINES, WORKERS, segment};
use crate::exit;
use crate::failure::Failure;
use rarog_api::types::{GroupView, LocalPipeline, PipelineStatus, PlacementView, WorkerView};
use rarog_lang::check::suggestion::unknown_name;
use serde_json::Value;

/// Builds an unknown-name error with a suggestion or the list of known names.
pub fn unknown<'a>(kind: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> Failure {
    Failure::failed(unknown_name(kind, name, known))
}

/// Looks up a group by name or id.
pub fn group(client: &ClusterClient, name: &str) -> Result<GroupView, Failure> {
    if let Some(group) = client.find(&format!("{GROUPS}/{}", segment(name)))? {
        return Ok(group);
    }
    let groups = client.groups()?;
    Err(unknown("group", name, groups.iter().map(|group| group.name.as_str())))
}

/// Looks up a worker by name.
pub fn worker(client: &ClusterClient, name: &str) -> Result<WorkerView, Failure> {
    if let Some(worker) = client.find(&format!("{WORKERS}/{}", segment(name)))? {
        return Ok(worker);
    }
    let workers = client.workers()?;
    Err(unknown("worker", name, workers.iter().map(|worker| worker.id.as_str())))
}

/// A pipeline, or one of its replicas.
pub struct PipelineName {
    pub group: GroupView,
    /// The name within the group, without a replica number.
    pub name: String,
    /// The selected replicas.
    pub placements: Vec<PlacementView>,
}

impl PipelineName {
    /// The REST path of `NAME` or `NAME#REPLICA` in its group.
    pub fn path(&self, label: &str) -> String {
        format!("/api/v1/cluster/pipelines/{}/{}", self.group.id, segment(label))
    }

    fn url(&self, placement: &PlacementView) -> PipelineUrl {
        let PlacementView { pipeline_name, worker_id, status, reason, .. } = placement.clone();
        PipelineUrl {
            path: self.path(&pipeline_name),
            pipeline: format!("{}/{pipeline_name}", self.group.name),
            worker: Some(worker_id),
            status,
            reason,
            source: self.group.sources.get(&self.name).cloned().unwrap_or_default(),
        }
    }

    /// Returns the selected replica. Fails if there are several.
    pub fn only(&self) -> Result<&PlacementView, Failure> {
        match self.placements.as_slice() {
            [placement] => Ok(placement),
            all => {
                let names: Vec<&str> = all.iter().map(|placement| placement.pipeline_name.as_str()).collect();
                Err(Failure::usage(format!("{} has several replicas: specify one of {}", self.name, names.join(", "))))
            }
        }
    }
}

/// A pipeline's REST path and status, from either a coordinator or a worker.
pub struct PipelineUrl {
    pub path: String,
    /// The group-qualified name.
    pub pipeline: String,
    /// The worker that runs it, if resolved through a coordinator.
    pub worker: Option<String>,
    pub status: PipelineStatus,
    pub reason: Option<String>,
    pub source: String,
}

impl PipelineUrl {
    /// Explains a failed request to a run or worker, which responds with 404 if the pipeline has stopped.
    pub fn explain(&self, failure: Failure) -> Failure {
        let has_stopped = matches!(self.status, PipelineStatus::Ended | PipelineStatus::Failed);
        if !has_stopped || self.worker.is_some() || failure.code != exit::FAILED {
            return failure;
        }
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        Failure::failed(format!("pipeline {} has {}{reason}", self.pipeline, self.status.name()))
    }

    fn of_worker(pipeline: &LocalPipeline) -> PipelineUrl {
        PipelineUrl {
            path: format!("{PIPELINES}/{}", pipeline.id),
            pipeline: pipeline.name.clone(),
            worker: None,
            status: pipeline.status,
            reason: pipeline.reason.clone(),
            source: pipeline.source.clone(),
        }
    }
}

/// Resolves a name to exactly one pipeline or replica.
pub fn resolve_one(client: &ClusterClient, name: &str) -> Result<PipelineUrl, Failure> {
    if client.targets_worker() {
        return Ok(PipelineUrl::of_worker(&local(client, name)?.1));
    }
    let named = pipeline(client, name)?;
    Ok(named.url(named.only()?))
}

/// Resolves a name to all matching replicas.
pub fn resolve_all(client: &ClusterClient, name: &str) -> Result<Vec<PipelineUrl>, Failure> {
    if !client.targets_worker() {
        let named = pipeline(client, name)?;
        return Ok(named.placements.iter().map(|placement| named.url(placement)).collect());
    }
    let (all, first) = local(client, name)?;
    // A worker lists the replicas that it runs under the same name.
    let is_replica =
        |it: &&LocalPipeline| it.read_only && first.read_only && it.name == name && it.source == first.source;
    Ok(all.iter().filter(|it| it.id == first.id || is_replica(it)).map(PipelineUrl::of_worker).collect())
}

/// The pipelines of a worker, and the first that has this name or id.
fn local(client: &ClusterClient, name: &str) -> Result<(Vec<LocalPipeline>, LocalPipeline), Failure> {
    let all = client.pipelines()?;
    let matched = all.iter().find(|it| it.name == name || it.id.to_string() == name).cloned();
    let matched = matched.ok_or_else(|| unknown("pipeline", name, all.iter().map(|it| it.name.as_str())))?;
    Ok((all, matched))
}

/// Resolves `NAME`, `GROUP/NAME` or `NAME#REPLICA`.
pub fn pipeline(client: &ClusterClient, text: &str) -> Result<PipelineName, Failure> {
    let (groups, name) = match text.split_once('/') {
        Some((of, name)) => (vec![group(client, of)?], name),
        None => (client.groups()?, text),
    };
    let is_match =
        |placement: &&PlacementView| placement.pipeline_name == name || base(&placement.pipeline_name) == name;
    let mut found = Vec::new();
    for group in &groups {
        let placements: Vec<PlacementView> = group.placements.iter().filter(is_match).cloned().collect();
        if !placements.is_empty() {
            found.push(PipelineName { group: group.clone(), name: base(name).to_owned(), placements });
        }
    }
    if found.len() > 1 {
        let names: Vec<String> = found.iter().map(|named| format!("{}/{name}", named.group.name)).collect();
        return Err(Failure::usage(format!("{name} is in several groups: specify one of {}", names.join(", "))));
    }
    found.pop().ok_or_else(|| {
        let known = groups.iter().flat_map(|group| &group.placements);
        let mut names: Vec<&str> = known.map(|placement| base(&placement.pipeline_name)).collect();
        names.dedup();
        unknown("pipeline", name, names)
    })
}

/// Strips the replica number from a name.
pub fn base(label: &str) -> &str {
    label.split('#').next().unwrap_or(label)
}

/// Returns a connector's REST path.
pub fn connector_path(name: &str) -> String {
    format!("{CONNECTORS}/{}", segment(name))
}

/// Fails with the known names unless the cluster has this connector.
pub fn connector(client: &ClusterClient, name: &str) -> Result<(), Failure> {
    if client.find::<Value>(&connector_path(name))?.is_some() {
        return Ok(());
    }
    Err(unknown("connector", name, client.connectors()?.iter().map(|it| it.name.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_name_suggests_alternatives() {
        let message = |name: &str, known: &[&str]| unknown("group", name, known.iter().copied()).message;
        assert_eq!(message("sensor", &["sensors", "orders"]), "there is no group sensor; did you mean sensors?");
        assert_eq!(message("x", &["sensors", "orders"]), "there is no group x; there are sensors, orders");
        assert_eq!(message("x", &["sensors"]), "there is no group x; there is only sensors");
        assert_eq!(message("x", &[]), "there is no group x; there are none");
        assert_eq!(message("x", &["long"; 11]), "there is no group x; there are 11 others");
    }
}

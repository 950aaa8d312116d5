//! The listing commands: `ls`, `topology`, `workers`, `members` and `connectors`.

use super::call::ClusterClient;
use super::show::show;
use super::target::Target;
use super::wording::shown;
use crate::args::ReadArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, table};
use rarog_api::types::{
    ClusterTopology, ConnectorView, CoordinatorView, GroupView, LocalPipeline, PipelineScope, PlacementView, RaftView,
    WorkerView,
};
use serde::Serialize;

#[derive(Serialize)]
struct ListedGroups {
    pipeline_groups: Vec<GroupView>,
    total: usize,
    sessions_to_remove: usize,
}

impl Document for ListedGroups {
    const SCHEMA: &'static str = "rarog.ls/1";

    fn text(&self, style: Style) -> String {
        let row = |group: &GroupView, placement: &PlacementView| {
            let reason = placement.reason.as_deref().unwrap_or_default();
            let name = placement.pipeline_name.clone();
            let worker = shown(&placement.worker_id);
            [group.name.clone(), name, worker, style.status(placement.status), shown(reason)]
        };
        let rows = self.pipeline_groups.iter().flat_map(|group| group.placements.iter().map(|it| row(group, it)));
        let mut text = table(["GROUP", "PIPELINE", "WORKER", "STATUS", "REASON"], &rows.collect::<Vec<_>>());
        if self.sessions_to_remove > 0 {
            let count = self.sessions_to_remove;
            text +=
                &format!("\nsessions of deleted pipelines that are still to be removed at their brokers: {count}\n");
        }
        text
    }
}

/// Lists the pipelines by group, or those of a single worker.
pub fn groups(args: &ReadArgs) -> Result<bool, Failure> {
    if Target::of(&args.cluster)?.is_worker {
        return show(args, |client| Ok(WorkerPipelines { pipelines: client.pipelines()? }));
    }
    show(args, |client| {
        let sessions_to_remove = client.sessions_to_remove()?;
        let pipeline_groups = client.groups()?;
        Ok(ListedGroups { total: pipeline_groups.len(), pipeline_groups, sessions_to_remove })
    })
}

#[derive(Serialize)]
struct WorkerPipelines {
    pipelines: Vec<LocalPipeline>,
}

impl Document for WorkerPipelines {
    const SCHEMA: &'static str = "rarog.ls-worker/1";

    fn text(&self, style: Style) -> String {
        let row = |it: &LocalPipeline| {
            let by = match it.scope_level {
                PipelineScope::Cluster => "the cluster",
                PipelineScope::Worker if it.read_only => "this run",
                PipelineScope::Worker => "this worker",
            };
            let reason = it.reason.as_deref().unwrap_or_default();
            [it.name.clone(), style.status(it.status), by.into(), it.id.to_string(), shown(reason)]
        };
        table(["PIPELINE", "STATUS", "KEPT BY", "ID", "REASON"], &self.pipelines.iter().map(row).collect::<Vec<_>>())
    }
}

impl Document for ClusterTopology {
    const SCHEMA: &'static str = "rarog.topology/1";

    fn text(&self, style: Style) -> String {
        let mut lines = String::new();
        for worker in &self.workers {
            lines += &format!("{}  {}  {}\n", shown(&worker.id), style.status(worker.status), shown(&worker.address));
            for group in &self.groups {
                for pipeline in &group.pipelines {
                    let role = if pipeline.secondaries.contains(&worker.id) {
                        format!("  secondary of {}", shown(&pipeline.worker_id))
                    } else if pipeline.worker_id == worker.id {
                        String::new()
                    } else {
                        continue;
                    };
                    let status = style.status(pipeline.status);
                    lines += &format!("  {}/{}  {status}{role}\n", shown(&group.group_name), shown(&pipeline.name));
                }
            }
        }
        lines
    }
}

/// Lists the workers and their pipelines.
pub fn topology(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, |client| client.get::<ClusterTopology>("/api/v1/cluster/topology"))
}

#[derive(Serialize)]
struct ListedWorkers {
    workers: Vec<WorkerView>,
    total: usize,
}

impl Document for ListedWorkers {
    const SCHEMA: &'static str = "rarog.workers/1";

    fn text(&self, style: Style) -> String {
        let row = |it: &WorkerView| {
            let pipelines = it.pipelines_running.to_string();
            let events = it.events_processed.to_string();
            [it.id.clone(), style.status(it.status), it.address.clone(), pipelines, events]
        };
        let rows: Vec<_> = self.workers.iter().map(row).collect();
        if self.workers.iter().all(|worker| worker.zone.is_none()) {
            return table(["WORKER", "STATUS", "ADDRESS", "PIPELINES", "EVENTS"], &rows);
        }
        let with_zone = |([id, status, address, pipelines, events], worker): ([String; 5], &WorkerView)| {
            [id, status, address, pipelines, events, shown(worker.zone.as_deref().unwrap_or("-"))]
        };
        let rows: Vec<_> = rows.into_iter().zip(&self.workers).map(with_zone).collect();
        table(["WORKER", "STATUS", "ADDRESS", "PIPELINES", "EVENTS", "ZONE"], &rows)
    }
}

pub fn workers(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, |client| {
        let workers = client.workers()?;
        Ok(ListedWorkers { total: workers.len(), workers })
    })
}

impl Document for RaftView {
    const SCHEMA: &'static str = "rarog.members/1";

    fn text(&self, style: Style) -> String {
        let row = |node: &CoordinatorView| {
            let role = match (node.answers, node.votes) {
                (Some(false), _) => style.bad("away"),
                (_, false) => style.warning("catching up"),
                _ => node.role.to_string(),
            };
            [node.id.to_string(), node.address.clone(), role]
        };
        if self.nodes.iter().all(|node| node.zone.is_none()) {
            return table(["NODE", "ADDRESS", "ROLE"], &self.nodes.iter().map(row).collect::<Vec<_>>());
        }
        let with_zone = |node: &CoordinatorView| {
            let [id, address, role] = row(node);
            [id, address, role, shown(node.zone.as_deref().unwrap_or("-"))]
        };
        table(["NODE", "ADDRESS", "ROLE", "ZONE"], &self.nodes.iter().map(with_zone).collect::<Vec<_>>())
    }
}

/// Fetches the coordinators, probing each for reachability.
pub fn raft(client: &ClusterClient) -> Result<RaftView, Failure> {
    client.get("/api/v1/cluster/raft?probe=true")
}

/// Lists the coordinators.
pub fn members(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, raft)
}

#[derive(Serialize)]
struct ListedConnectors {
    connectors: Vec<ConnectorView>,
    total: usize,
}

impl Document for ListedConnectors {
    const SCHEMA: &'static str = "rarog.connectors/1";

    fn text(&self, _: Style) -> String {
        let row = |it: &ConnectorView| {
            let params: Vec<String> = it.params.iter().map(|(name, value)| format!("{name}={value}")).collect();
            [it.name.clone(), it.connector_type.clone(), shown(&params.join(" "))]
        };
        table(["CONNECTOR", "KIND", "PARAMETERS"], &self.connectors.iter().map(row).collect::<Vec<_>>())
    }
}

pub fn connectors(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, |client| {
        let connectors = client.connectors()?;
        Ok(ListedConnectors { total: connectors.len(), connectors })
    })
}

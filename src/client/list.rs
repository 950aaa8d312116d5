//! What runs where: `ls`, `topology`, `workers`, `members`, `connectors`.

use super::answers::{
    ConnectorAnswer, CoordinatorAnswer, Group, LocalPipeline, PlacementAnswer, RaftAnswer, WorkerAnswer, shown,
};
use super::call::{CONNECTORS, ClusterClient, GROUPS, PIPELINES, WORKERS};
use super::show::{Document, show};
use super::style::Style;
use super::table::table;
use crate::args::ReadArgs;
use crate::failure::Failure;
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
struct GroupList {
    pipeline_groups: Vec<Group>,
    total: usize,
    sessions_to_remove: u64,
}

impl Document for GroupList {
    const SCHEMA: &'static str = "rarog.ls/1";

    fn text(&self, style: Style) -> String {
        let row = |group: &Group, placement: &PlacementAnswer| {
            let reason = placement.reason.as_deref().unwrap_or_default();
            let (name, worker) = (placement.pipeline_name.clone(), shown(&placement.worker_id));
            [group.name.clone(), name, worker, style.status(&placement.status), shown(reason)]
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

/// Pipelines by group, or those of one worker.
pub fn groups(args: &ReadArgs) -> Result<bool, Failure> {
    if args.cluster.server.is_some() {
        return show(args, |client| Ok(WorkerPipelines { pipelines: client.all(PIPELINES, "pipelines")? }));
    }
    show(args, |client| {
        let first: Value = client.get(&format!("{GROUPS}?limit=1"))?;
        let pipeline_groups: Vec<Group> = client.all(GROUPS, "pipeline_groups")?;
        let sessions_to_remove = first["sessions_to_remove"].as_u64().unwrap_or(0);
        Ok(GroupList { total: pipeline_groups.len(), pipeline_groups, sessions_to_remove })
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
            let by = if it.read_only { "the cluster" } else { "this worker" };
            let reason = it.reason.as_deref().unwrap_or_default();
            [it.name.clone(), style.status(&it.status), by.into(), it.id.clone(), shown(reason)]
        };
        table(["PIPELINE", "STATUS", "KEPT BY", "ID", "REASON"], &self.pipelines.iter().map(row).collect::<Vec<_>>())
    }
}

#[derive(Serialize)]
struct Topology(Value);

impl Document for Topology {
    const SCHEMA: &'static str = "rarog.topology/1";

    fn text(&self, style: Style) -> String {
        let groups: Vec<&Value> = self.0["groups"].as_array().into_iter().flatten().collect();
        let text = |of: &Value, field: &str| shown(of[field].as_str().unwrap_or_default());
        let mut lines = String::new();
        for worker in self.0["workers"].as_array().into_iter().flatten() {
            let status = style.status(&text(worker, "status"));
            lines += &format!("{}  {status}  {}\n", text(worker, "id"), text(worker, "address"));
            for group in &groups {
                for pipeline in group["pipelines"].as_array().into_iter().flatten() {
                    if pipeline["worker_id"] == worker["id"] {
                        let status = style.status(&text(pipeline, "status"));
                        lines += &format!("  {}/{}  {status}\n", text(group, "group_name"), text(pipeline, "name"));
                    }
                }
            }
        }
        lines
    }
}

/// Workers, and what each runs.
pub fn topology(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, |client| client.get("/api/v1/cluster/topology").map(Topology))
}

#[derive(Serialize)]
struct WorkerList {
    workers: Vec<WorkerAnswer>,
    total: usize,
}

impl Document for WorkerList {
    const SCHEMA: &'static str = "rarog.workers/1";

    fn text(&self, style: Style) -> String {
        let row = |it: &WorkerAnswer| {
            let (pipelines, events) = (it.pipelines_running.to_string(), it.events_processed.to_string());
            [it.id.clone(), style.status(&it.status), it.address.clone(), pipelines, events]
        };
        let rows: Vec<_> = self.workers.iter().map(row).collect();
        table(["WORKER", "STATUS", "ADDRESS", "PIPELINES", "EVENTS"], &rows)
    }
}

pub fn workers(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, |client| {
        let workers: Vec<WorkerAnswer> = client.all(WORKERS, "workers")?;
        Ok(WorkerList { total: workers.len(), workers })
    })
}

impl Document for RaftAnswer {
    const SCHEMA: &'static str = "rarog.members/1";

    fn text(&self, style: Style) -> String {
        let row = |node: &CoordinatorAnswer| {
            let role = match (node.answers, node.votes) {
                (Some(false), _) => style.bad("away"),
                (_, false) => style.uneasy("catching up"),
                _ => node.role.clone(),
            };
            [node.id.to_string(), node.address.clone(), role]
        };
        table(["NODE", "ADDRESS", "ROLE"], &self.nodes.iter().map(row).collect::<Vec<_>>())
    }
}

/// The coordinators, each of which was asked whether it is there.
pub fn raft(client: &ClusterClient) -> Result<RaftAnswer, Failure> {
    client.get("/api/v1/cluster/raft?probe=true")
}

/// Coordinators.
pub fn members(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, raft)
}

#[derive(Serialize)]
struct ConnectorList {
    connectors: Vec<ConnectorAnswer>,
    total: usize,
}

impl Document for ConnectorList {
    const SCHEMA: &'static str = "rarog.connectors/1";

    fn text(&self, _: Style) -> String {
        let row = |it: &ConnectorAnswer| {
            let params: Vec<String> = it.params.iter().map(|(name, value)| format!("{name}={value}")).collect();
            [it.name.clone(), it.connector_type.clone(), shown(&params.join(" "))]
        };
        table(["CONNECTOR", "KIND", "PARAMETERS"], &self.connectors.iter().map(row).collect::<Vec<_>>())
    }
}

pub fn connectors(args: &ReadArgs) -> Result<bool, Failure> {
    show(args, |client| {
        let connectors: Vec<ConnectorAnswer> = client.all(CONNECTORS, "connectors")?;
        Ok(ConnectorList { total: connectors.len(), connectors })
    })
}

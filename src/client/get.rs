//! `rarog get`: shows the details of one resource.

use super::call::{CONNECTORS, ClusterClient, segment};
use super::show::show;
use super::wording::{because, shown};
use super::{names, spread};
use crate::args::{GetArgs, ResourceKind};
use crate::failure::Failure;
use crate::terminal::{Document, Style, table};
use rarog_api::types::{
    ClusterMetrics, ConnectorView, GroupView, PipelineSpecView, PlacementView, ReplicaMetrics, RestoreTime, WorkerView,
};
use rarog_model::settings::StateSetting;
use serde::Serialize;

pub fn get(args: &GetArgs) -> Result<bool, Failure> {
    let reading = &args.reading;
    let name = args.name.as_str();
    match args.kind {
        ResourceKind::Group => show(reading, |client| names::group(client, name)),
        ResourceKind::Pipeline => show(reading, |client| pipeline(client, name)),
        ResourceKind::Worker => show(reading, |client| names::worker(client, name)),
        ResourceKind::Connector => show(reading, |client| connector(client, name)),
    }
}

/// Formats aligned name-value lines, skipping empty values.
fn facts<const N: usize>(facts: [(&str, String); N]) -> String {
    let width = facts.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines = facts.iter().filter(|(_, value)| !value.is_empty());
    lines.map(|(name, value)| format!("{name:width$}  {value}\n")).collect()
}

fn replicas(placements: &[PlacementView], style: Style) -> String {
    let row = |it: &PlacementView| {
        let since = it.since.map(|since| since.to_string()).unwrap_or_default();
        let reason = it.reason.as_deref().unwrap_or_default();
        let name = it.pipeline_name.clone();
        let worker = shown(&it.worker_id);
        [name, worker, style.status(it.status), shown(&since), shown(reason)]
    };
    table(["PIPELINE", "WORKER", "STATUS", "SINCE", "REASON"], &placements.iter().map(row).collect::<Vec<_>>())
}

impl Document for GroupView {
    const SCHEMA: &'static str = "rarog.group/1";

    fn text(&self, style: Style) -> String {
        let head = facts([
            ("group", style.strong(&self.name)),
            ("status", style.status(self.status)),
            ("revision", self.revision.to_string()),
            ("id", self.id.to_string()),
        ]);
        format!("{head}\n{}", replicas(&self.placements, style))
    }
}

#[derive(Serialize)]
struct PipelineRow {
    group: String,
    #[serde(flatten)]
    wanted: PipelineSpecView,
    placements: Vec<PlacementView>,
    events_in: u64,
    events_out: u64,
    source: String,
}

fn pipeline(client: &ClusterClient, name: &str) -> Result<PipelineRow, Failure> {
    let names::PipelineName { mut group, name, placements } = names::pipeline(client, name)?;
    let wanted = group.pipelines.iter().position(|wanted| wanted.name == name);
    let wanted = wanted.ok_or_else(|| names::unknown("pipeline", &name, None))?;
    let ClusterMetrics { pipelines } = client.get("/api/v1/cluster/metrics")?;
    let is_selected = |flow: &&ReplicaMetrics| {
        flow.group_name == group.name && placements.iter().any(|it| it.pipeline_name == flow.pipeline_name)
    };
    let (events_in, events_out) = pipelines
        .iter()
        .filter(is_selected)
        .fold((0, 0), |sum, flow| (sum.0 + flow.events_in, sum.1 + flow.events_out));
    Ok(PipelineRow {
        wanted: group.pipelines.swap_remove(wanted),
        source: group.sources.remove(&name).unwrap_or_default(),
        group: group.name,
        placements,
        events_in,
        events_out,
    })
}

/// Describes whether and where a pipeline keeps state.
fn state(wanted: &PipelineSpecView) -> String {
    if !wanted.stateful {
        return "no".into();
    }
    let place = match wanted.state {
        StateSetting::Checkpointed => "yes",
        StateSetting::Memory => "yes, only in its worker's memory",
        StateSetting::Required => "yes, and no deployment may discard it",
    };
    let interval = wanted.checkpoint_interval.map(|it| format!(", checkpointed every {}", String::from(it)));
    let limit = wanted.max_state.map(|it| format!(", at most {}", String::from(it)));
    format!("{place}{}{}", interval.unwrap_or_default(), limit.unwrap_or_default())
}

/// Describes the slowest replica's restore time after a worker failure.
fn restore(placements: &[PlacementView]) -> String {
    let restores = placements.iter().filter_map(|placement| placement.checkpoint.as_ref()?.restore);
    let longest = restores.max_by(|a, b| a.seconds.total_cmp(&b.seconds));
    longest.map_or_else(String::new, |RestoreTime { seconds, is_estimate }| {
        let source = if is_estimate { "estimated from its size" } else { "as measured last time" };
        format!("{seconds:.1} s to resume with its state if its worker dies, {source}")
    })
}

impl Document for PipelineRow {
    const SCHEMA: &'static str = "rarog.pipeline/1";

    fn text(&self, style: Style) -> String {
        let PipelineSpecView { name, replicas: count, partition_key, worker_affinity, connectors, parallelism, .. } =
            &self.wanted;
        let key = partition_key.as_ref().map(|key| format!(", partition key {key}")).unwrap_or_default();
        let head = facts([
            ("pipeline", style.strong(&format!("{}/{name}", self.group))),
            ("replicas", format!("{count}{key}")),
            ("runs on", if parallelism.is_parallel() { parallelism.to_string() } else { String::new() }),
            (
                "load",
                self.placements
                    .iter()
                    .filter_map(|it| it.spread.as_ref())
                    .map(spread::summary)
                    .collect::<Vec<_>>()
                    .join(", "),
            ),
            ("affinity", worker_affinity.clone().unwrap_or_default()),
            ("keeps state", state(&self.wanted)),
            ("restore", restore(&self.placements)),
            ("connectors", connectors.iter().cloned().collect::<Vec<_>>().join(", ")),
            ("events", format!("{} in, {} out", self.events_in, self.events_out)),
        ]);
        format!("{head}\n{}\n{}", replicas(&self.placements, style), self.source)
    }
}

impl Document for WorkerView {
    const SCHEMA: &'static str = "rarog.worker/1";

    fn text(&self, style: Style) -> String {
        let reason = because(self.reason.as_deref());
        let carries =
            format!("{} of {} pipelines, {} processors", self.pipelines_running, self.max_pipelines, self.cpu_cores);
        facts([
            ("worker", style.strong(&self.id)),
            ("status", format!("{} since {}{reason}", style.status(self.status), self.since)),
            ("address", self.address.clone()),
            ("carries", carries),
            ("pipelines", shown(&self.assigned_pipelines.join(", "))),
            ("events", self.events_processed.to_string()),
        ])
    }
}

fn connector(client: &ClusterClient, name: &str) -> Result<ConnectorView, Failure> {
    if let Some(connector) = client.find(&format!("{CONNECTORS}/{}", segment(name)))? {
        return Ok(connector);
    }
    let all = client.connectors()?;
    Err(names::unknown("connector", name, all.iter().map(|connector| connector.name.as_str())))
}

impl Document for ConnectorView {
    const SCHEMA: &'static str = "rarog.connector/1";

    fn text(&self, style: Style) -> String {
        let description = self.description.clone().unwrap_or_default();
        let head =
            [("connector", style.strong(&self.name)), ("kind", self.connector_type.clone()), ("about", description)];
        let params = self.params.iter().map(|(name, value)| format!("  {name} = {value}\n"));
        facts(head) + &params.collect::<String>()
    }
}

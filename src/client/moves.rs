//! Changes where pipelines run: `migrate`, `rescale`, `rebalance`, `drain`.

use super::call::{ClusterClient, GROUPS, WORKERS, segment};
use super::losses::Losses;
use super::migrate::{add_losses, redistributes};
use super::wait::{PollResult, until, until_running};
use super::wording::because;
use super::{diff, names};
use crate::args::{Cluster, DrainArgs, MigrateArgs, RebalanceArgs, RescaleArgs};
use crate::failure::Failure;
use crate::stdout;
use axum::http::Method;
use rarog_api::types::{
    DrainRequest, GroupView, MigrateRequest, MigrationProgress, MigrationStarted, MigrationView, PipelineSpecView,
    PipelineStatus, Rebalanced, RescaleRequest, WorkerView,
};
use rarog_model::ids::Uuid;
use rarog_model::state::WorkerStatus;
use serde_json::{Value, json};

/// Moves a pipeline.
pub fn migrate(args: &MigrateArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.changing.cluster)?;
    let named = names::pipeline(&client, &args.pipeline)?;
    let placement = named.only()?;
    let target = names::worker(&client, &args.to)?.id;
    let group = &named.group;
    let name = &placement.pipeline_name;
    if placement.worker_id == target && placement.status != PipelineStatus::Failed {
        stdout::print(&format!("{}/{name} is on {target} already\n", group.name));
        return Ok(());
    }
    let path = format!("/api/v1/cluster/pipelines/{}/{}/migrate", group.id, segment(name));
    let MigrationStarted { migration_id, .. } =
        client.change(Method::POST, &path, Some(&json!(MigrateRequest { target_worker_id: target.clone() })))?;
    let verb = if args.changing.wait {
        until_moved(&client, &args.changing.cluster, migration_id)?;
        "runs on"
    } else {
        "moves to"
    };
    stdout::print(&format!("{}/{name} {verb} {target}\n", group.name));
    Ok(())
}

fn until_moved(client: &ClusterClient, cluster: &Cluster, migration: Uuid) -> Result<MigrationView, Failure> {
    until(cluster, || {
        let it: MigrationView = client.get(&format!("/api/v1/cluster/migrations/{migration}"))?;
        let name = &it.pipeline_name;
        let target = &it.target_worker;
        match it.status {
            MigrationProgress::Completed => Ok(PollResult::Done(it)),
            MigrationProgress::Failed => {
                let reason = because(it.error.as_deref().or(Some("no reason was reported")));
                Err(Failure::failed(format!("{name} has not moved to {target}{reason}")))
            }
            _ => Ok(PollResult::NotYet(format!("{name} is still moving to {target}"))),
        }
    })
}

pub fn rescale(args: &RescaleArgs) -> Result<(), Failure> {
    let cluster = &args.changing.cluster;
    let client = ClusterClient::of(cluster)?;
    let named = names::pipeline(&client, &args.pipeline)?;
    let path = format!("/api/v1/cluster/pipelines/{}/{}/replicas", named.group.id, segment(&named.name));
    let workers = args.parallelism.workers;
    let threads = args.parallelism.threads;
    let body =
        json!(RescaleRequest { workers, threads, replicas: args.replicas, partition_key: args.partition_key.clone() });
    let is_redistributed = |old: &&PipelineSpecView| {
        let key = args.partition_key.as_deref().or(old.partition_key.as_deref());
        old.name == named.name && redistributes(old, args.replicas.unwrap_or(old.replicas), key)
    };
    let redistributed: Vec<_> = named.group.pipelines.iter().filter(is_redistributed).cloned().collect();
    let mut losses = Losses::default();
    add_losses(&client, &named.group.name, &redistributed, &mut losses)?;
    let query = losses.decide(args.losses)?;
    let mut group: GroupView = client.ensure(Method::PUT, &format!("{path}?{query}"), Some(&body))?;
    diff::warn(&group);
    if args.changing.wait {
        group = until_running(&client, cluster, group.id)?;
    }
    let of_pipeline = group.placements.iter().filter(|it| names::base(&it.pipeline_name) == named.name);
    let lines =
        of_pipeline.map(|it| format!("{}/{} on {}: {}\n", group.name, it.pipeline_name, it.worker_id, it.status));
    stdout::print(&lines.collect::<String>());
    Ok(())
}

/// Spreads pipelines over the workers.
pub fn rebalance(args: &RebalanceArgs) -> Result<(), Failure> {
    let cluster = &args.changing.cluster;
    let client = ClusterClient::of(cluster)?;
    let Rebalanced { migration_ids, secondaries, .. } =
        client.change(Method::POST, "/api/v1/cluster/rebalance", Some(&json!({})))?;
    if migration_ids.is_empty() && secondaries.is_empty() {
        stdout::print("nothing to move: the pipelines are already balanced\n");
        return Ok(());
    }
    for id in migration_ids {
        let it = if args.changing.wait {
            until_moved(&client, cluster, id)?
        } else {
            client.get(&format!("/api/v1/cluster/migrations/{id}"))?
        };
        let group: GroupView = client.get(&format!("{GROUPS}/{}", it.group_id))?;
        stdout::print(&format!("{}/{} to {}: {}\n", group.name, it.pipeline_name, it.target_worker, it.status));
    }
    for moved in secondaries {
        let group = if args.changing.wait {
            until_running(&client, cluster, moved.group_id)?
        } else {
            client.get(&format!("{GROUPS}/{}", moved.group_id))?
        };
        stdout::print(&format!("{}/{} with secondaries {}\n", group.name, moved.pipeline, moved.workers.join(", ")));
    }
    Ok(())
}

/// Moves everything away from a worker.
pub fn drain(args: &DrainArgs) -> Result<(), Failure> {
    let cluster = &args.changing.cluster;
    let client = ClusterClient::of(cluster)?;
    let worker = names::worker(&client, &args.worker)?;
    let path = format!("{WORKERS}/{}", segment(&worker.id));
    // Return immediately and poll, because a blocking request would report no progress.
    client.ensure::<Value>(
        Method::POST,
        &format!("{path}/drain"),
        Some(&json!(DrainRequest { timeout_secs: Some(0) })),
    )?;
    if !args.changing.wait {
        let count = worker.assigned_pipelines.len() + worker.secondary_of.len();
        stdout::print(&format!(
            "{} is being drained of {count} pipelines; rarog status shows the progress\n",
            worker.id
        ));
        return Ok(());
    }
    let workers = client.workers()?;
    if !worker.assigned_pipelines.is_empty()
        && !workers.iter().any(|it| it.id != worker.id && it.status == WorkerStatus::Ready)
    {
        say_line!("rarog: no other worker is ready to take its pipelines: start one (rarog worker --coordinator …)");
    }
    until(cluster, || {
        let Some(now) = client.find::<WorkerView>(&path)? else { return Ok(PollResult::Done(())) };
        let pipelines = [now.assigned_pipelines, now.secondary_of].concat().join(", ");
        let held = if pipelines.is_empty() { "state that a pipeline needs; see rarog status" } else { &pipelines };
        Ok(PollResult::NotYet(format!("{} still has {held}", now.id)))
    })?;
    stdout::print(&format!("{} is drained: its process can be stopped\n", worker.id));
    Ok(())
}

pub fn remove_worker(name: &str, cluster: &Cluster) -> Result<(), Failure> {
    let client = ClusterClient::of(cluster)?;
    let worker = names::worker(&client, name)?;
    client.ensure::<Value>(Method::DELETE, &format!("{WORKERS}/{}", segment(&worker.id)), None)?;
    stdout::print(&format!("removed {}\n", worker.id));
    Ok(())
}

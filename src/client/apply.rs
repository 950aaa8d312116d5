//! `rarog apply`: idempotently updates a cluster to match directories and program files.
//!
//! All programs are compiled before anything is sent, and each group is then updated atomically. Nothing is sent if any
//! operator would lose state that `--keep-state` or its pipeline's settings protect.

use super::call::{CONNECTORS, ClusterClient, GROUPS, PIPELINES, segment};
use super::diff::{ConnectorDiff, GroupDiff, lost_by_reload, skipped_by_reload};
use super::names;
use super::partitioning::{self, loss, reject_state_loss};
use super::project::{self, DeployGroup};
use super::wait::until_running;
use crate::args::ApplyArgs;
use crate::failure::Failure;
use crate::stdout;
use axum::http::Method;
use rarog_control::api::types::{ConnectorView, DeployRequest, GroupView, ProgramText};
use rarog_control::model::group_request::{GroupRequest, PipelineRequest};
use rarog_control::model::settings::{Parallelism, PipelineSettings, StateSetting};
use rarog_control::model::spec::ConnectorSpec;
use rarog_control::state_changes::StateChange;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub fn apply(args: &ApplyArgs) -> Result<(), Failure> {
    if args.emit.is_some() {
        return super::emit::kubernetes(args);
    }
    let projects = project::read(args.files.all())?;
    let cluster = &args.changing.cluster;
    let client = ClusterClient::of(cluster)?;
    if client.targets_worker() {
        return on_worker(&client, &projects, args.keep_state);
    }
    let of_cluster = client.connectors()?;
    let mut losses = Vec::new();
    let mut changed_connectors = Vec::new();
    let mut warnings = Vec::new();
    for project in &projects {
        let plans = project.compile(&of_cluster)?;
        let before = client.find(&format!("{GROUPS}/{}", segment(&project.group.name)))?;
        let diff = GroupDiff::of(project, &plans, before, &of_cluster)?;
        let lost = diff.lost(args.keep_state);
        losses.extend(lost.map(|(pipeline, lost)| loss(&format!("{}/{pipeline}", diff.group), lost)));
        warnings.extend(partitioning::warnings_of_group(&project.group, &plans));
        let split = diff.lost(true).filter(|(_, operator)| operator.state == StateChange::Split);
        warnings
            .extend(split.map(|(pipeline, it)| partitioning::loss_warning(&format!("{}/{pipeline}", diff.group), it)));
        for pipeline in &diff.pipelines {
            warnings.extend(
                pipeline.skipped_histories.iter().map(|note| format!("{}/{}: {note}", diff.group, pipeline.pipeline)),
            );
        }
        changed_connectors.push(diff.connectors);
    }
    reject_state_loss(&losses, args.keep_state)?;
    partitioning::warn(&warnings);
    let mut ids = Vec::new();
    for (DeployGroup { group, connectors, .. }, changed_connectors) in projects.iter().zip(changed_connectors) {
        for connector in connectors {
            register(&client, &of_cluster, connector)?;
        }
        let before: Option<GroupView> = client.find(&format!("{GROUPS}/{}", segment(&group.name)))?;
        // Store the desired state even if no worker is available yet.
        let path = format!("{GROUPS}?replace=true&wait_for_workers=true");
        let now: GroupView = client
            .ensure(Method::POST, &path, Some(&json!(group)))
            .map_err(|failure| after_connectors(failure, &changed_connectors))?;
        check_settings(group, &now)?;
        let done = match before {
            None => "new",
            Some(before) if before.revision == now.revision => "unchanged",
            Some(_) => "changed",
        };
        stdout::print(&format!("{}  {done}  {}\n", now.name, now.status));
        ids.push(now.id);
    }
    if args.changing.wait {
        for id in ids {
            until_running(&client, cluster, id)?;
        }
    }
    Ok(())
}

/// Extends a group's error with the connectors that were already changed.
fn after_connectors(Failure { code, mut message }: Failure, connectors: &[ConnectorDiff]) -> Failure {
    if !connectors.is_empty() {
        let names: Vec<&str> = connectors.iter().map(|it| &*it.connector).collect();
        message += &format!("\nalready changed: connector {}", names.join(", "));
    }
    Failure { code, message }
}

/// Checks that the cluster applied the settings. Older versions silently drop unknown ones.
pub(super) fn check_settings(request: &GroupRequest, group: &GroupView) -> Result<(), Failure> {
    for PipelineRequest { spec, settings } in &request.pipelines {
        let Some(now) = group.pipelines.iter().find(|it| *it.name == *spec.name) else { continue };
        let requested = settings.settings();
        let now = now.settings();
        // A scaling policy can have chosen the workers.
        let parallelism =
            Parallelism { workers: settings.workers.unwrap_or(now.parallelism.workers), ..requested.parallelism };
        let is_applied = (settings.state.is_none() || requested.state == now.state)
            && PipelineSettings { state: now.state, is_paused: now.is_paused, parallelism, ..requested } == now;
        if !is_applied {
            let message = format!(
                "{}/{} runs without its settings (workers, threads, state, checkpoint_interval, max_state): coordinators of an \
                 earlier version do not support them; upgrade all coordinators, then apply again",
                request.name, spec.name
            );
            return Err(Failure::failed(message));
        }
    }
    Ok(())
}

fn register(client: &ClusterClient, of_cluster: &[ConnectorView], spec: &ConnectorSpec) -> Result<(), Failure> {
    let is_known = of_cluster.iter().any(|known| known.name == spec.name);
    let (method, path) =
        if is_known { (Method::PUT, names::connector_path(&spec.name)) } else { (Method::POST, CONNECTORS.into()) };
    client.ensure::<Value>(method, &path, Some(&json!(spec))).map(drop)
}

/// Applies to a standalone worker, which has no groups or registered connectors. Each program is a pipeline and keeps
/// its id across updates.
fn on_worker(client: &ClusterClient, projects: &[DeployGroup], keep_state: bool) -> Result<(), Failure> {
    let existing = client.pipelines()?;
    let own = |name: &str| existing.iter().find(|it| it.name == name && !it.read_only);
    let mut losses = Vec::new();
    for project in projects {
        if let Some(connector) = project.connectors.first() {
            let message =
                format!("a standalone worker has no registered connectors: declare {} in the programs", connector.name);
            return Err(Failure::usage(message));
        }
        let required = |it: &&PipelineRequest| it.settings.state == Some(StateSetting::Required);
        let required: BTreeSet<&str> =
            project.group.pipelines.iter().filter(required).map(|it| &*it.spec.name).collect();
        for (name, plan) in project.compile(&[])? {
            for note in own(&name).into_iter().flat_map(|old| skipped_by_reload(&old.source, &plan)) {
                say_line!("warning: {name}: {note}");
            }
            if let Some(old) = own(&name).filter(|_| keep_state || required.contains(&*name)) {
                losses.extend(lost_by_reload(&old.source, &plan).iter().map(|lost| loss(&name, lost)));
            }
        }
    }
    reject_state_loss(&losses, keep_state)?;
    for PipelineRequest { spec, settings } in projects.iter().flat_map(|project| &project.group.pipelines) {
        let name = &*spec.name;
        let source = &*spec.source;
        if settings.checkpoint_interval.is_some() || settings.max_state.is_some() {
            say_line!(
                "{name}: a standalone worker does not support checkpoint_interval or max_state; --max-memory limits the whole worker"
            );
        }
        if settings.settings().parallelism.is_parallel() {
            say_line!(
                "{name}: a standalone worker does not support workers or threads; it runs the pipeline on one thread"
            );
        }
        let done = match own(name) {
            Some(old) if old.source == source => "unchanged",
            Some(old) => {
                let path = format!("{PIPELINES}/{}/reload", old.id);
                client.ensure::<Value>(Method::POST, &path, Some(&json!(ProgramText { source: source.into() })))?;
                "changed"
            }
            None => {
                client.change::<Value>(
                    Method::POST,
                    PIPELINES,
                    Some(&json!(DeployRequest { name: name.into(), source: source.into() })),
                )?;
                "new"
            }
        };
        stdout::print(&format!("{name}  {done}\n"));
    }
    Ok(())
}

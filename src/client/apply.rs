//! `rarog apply`: idempotently updates a cluster to match directories and program files.
//!
//! All programs are compiled before anything is sent, and each group is then updated atomically. Nothing is sent if
//! something would be lost that the user has not accepted.

use super::call::{CONNECTORS, ClusterClient, GROUPS, PIPELINES, segment};
use super::diff::{self, ConnectorDiff, GroupDiff};
use super::losses::{ACCEPT_LOSS, Losses};
use super::names;
use super::project::{self, DeployGroup};
use super::wait::until_running;
use crate::args::{ApplyArgs, LossArgs};
use crate::failure::Failure;
use crate::{exit, stdout};
use axum::http::Method;
use rarog_api::types::{
    ClusterDefinitions, ConnectorView, DeployRequest, GroupView, PipelineStatus, ProgramText, RollbackRequest,
};
use rarog_model::group_request::PipelineRequest;
use rarog_model::spec::{ConnectorSpec, HIDDEN};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub fn apply(args: &ApplyArgs) -> Result<(), Failure> {
    if args.emit.is_some() {
        return super::emit::kubernetes(args);
    }
    let mut projects = project::read(&args.files)?;
    let cluster = &args.changing.cluster;
    let client = ClusterClient::of(cluster)?;
    if args.paused {
        if client.targets_worker() {
            return Err(Failure::usage("a standalone worker cannot pause pipelines; remove --paused"));
        }
        for pipeline in projects.iter_mut().flat_map(|project| &mut project.group.pipelines) {
            pipeline.settings.paused = Some(true);
        }
    }
    if client.targets_worker() {
        return on_worker(&client, &projects, args.losses);
    }
    let of_cluster = client.connectors()?;
    let mut losses = Losses::default();
    let mut diffs = Vec::new();
    for project in &projects {
        let plans = project.compile(&of_cluster)?;
        let before = client.find(&format!("{GROUPS}/{}", segment(&project.group.name)))?;
        let diff = GroupDiff::of(&project.group, &project.connectors, &plans, before, &of_cluster)?;
        diff.add_losses(&client, &mut losses)?;
        diffs.push(diff);
    }
    let query = losses.decide(args.losses)?;
    let previous = if args.changing.wait { previous_connectors(&client, &projects, &of_cluster) } else { Vec::new() };
    let mut applied = Vec::new();
    for (DeployGroup { group, connectors, .. }, diff) in projects.iter().zip(diffs) {
        diff.announce();
        let before: Option<GroupView> = client.find(&format!("{GROUPS}/{}", segment(&group.name)))?;
        for connector in connectors {
            register(&client, &of_cluster, connector, query)?;
        }
        let is_replaced = |old: &&ConnectorSpec| connectors.iter().any(|new| new.name == old.name && new != *old);
        let replaced: Vec<&ConnectorSpec> = previous.iter().filter(is_replaced).collect();
        // Store the desired state even if no worker is available yet.
        let path = format!("{GROUPS}?replace=true&wait_for_workers=true&{query}");
        let now: GroupView = match client.ensure(Method::POST, &path, Some(&json!(group))) {
            Ok(now) => now,
            Err(failure) if replaced.is_empty() || [exit::UNREACHABLE, exit::TIMED_OUT].contains(&failure.code) => {
                return Err(after_connectors(failure, &diff.connectors));
            }
            Err(Failure { code, message }) => {
                return Err(Failure { code, message: message + &undo_connectors(&client, &replaced) });
            }
        };
        diff::warn(&now);
        let done = match &before {
            None => "new",
            Some(before) if before.revision == now.revision => "unchanged",
            Some(_) => "changed",
        };
        stdout::print(&format!("{}  {done}  {}\n", now.name, now.status));
        applied.push((before, now, replaced));
    }
    if !args.changing.wait {
        return Ok(());
    }
    let mut failures = Vec::new();
    for (before, now, replaced) in applied {
        let Err(mut failure) = until_running(&client, cluster, now.id) else { continue };
        match undo_failed_start(&client, before.as_ref(), &now, &replaced) {
            Ok(undone) => failure.message += &undone,
            Err(error) => failure.message += &format!("; the group was not rolled back: {}", error.message),
        }
        failures.push(failure);
    }
    let all =
        |first: Failure, next: Failure| Failure { message: format!("{}\n{}", first.message, next.message), ..first };
    failures.into_iter().reduce(all).map_or(Ok(()), Err)
}

/// Rolls an edit back whose start has failed after the coordinator's response. Returns what it has done, to follow an error.
fn undo_failed_start(
    client: &ClusterClient,
    before: Option<&GroupView>,
    applied: &GroupView,
    replaced: &[&ConnectorSpec],
) -> Result<String, Failure> {
    let path = format!("{GROUPS}/{}", applied.id);
    let now: GroupView = client.get(&path)?;
    let failed = |group: &GroupView| -> BTreeSet<String> {
        let failed = group.placements.iter().filter(|placement| placement.status == PipelineStatus::Failed);
        failed.map(|placement| placement.pipeline_name.clone()).collect()
    };
    if now.revision != applied.revision || failed(&now).is_subset(&before.map(failed).unwrap_or_default()) {
        return Ok(String::new());
    }
    let Some(before) = before.filter(|before| before.revision != now.revision) else {
        return Ok(undo_connectors(client, replaced));
    };
    let body = json!(RollbackRequest { revision: Some(before.revision) });
    let group = match client.ensure::<Value>(Method::POST, &format!("{path}/rollback?{ACCEPT_LOSS}"), Some(&body)) {
        Ok(_) => "; the group was rolled back".to_owned(),
        Err(error) => format!("; the group was not rolled back: {}", error.message),
    };
    Ok(group + &undo_connectors(client, replaced))
}

/// Returns the registered connectors that the projects define too. Their secrets are redacted unless the key may read them.
fn previous_connectors(
    client: &ClusterClient,
    projects: &[DeployGroup],
    of_cluster: &[ConnectorView],
) -> Vec<ConnectorSpec> {
    let defined = |views: &[ConnectorView]| -> Vec<ConnectorSpec> {
        let new = || projects.iter().flat_map(|project| &project.connectors);
        let spec = |ConnectorView { name, connector_type, params, description }| ConnectorSpec {
            name,
            connector_type,
            params,
            description,
        };
        views.iter().filter(|old| new().any(|new| new.name == old.name)).cloned().map(spec).collect()
    };
    let shown = defined(of_cluster);
    if shown.iter().any(is_redacted)
        && let Ok(all) = client.get::<ClusterDefinitions>("/api/v1/cluster/definitions")
    {
        return defined(&all.connectors);
    }
    shown
}

fn is_redacted(spec: &ConnectorSpec) -> bool {
    spec.params.values().any(|value| value.contains(HIDDEN))
}

/// Registers earlier connectors again. Returns what it has done, to follow an error.
fn undo_connectors(client: &ClusterClient, replaced: &[&ConnectorSpec]) -> String {
    let undo = |spec: &&ConnectorSpec| {
        let name = &spec.name;
        let path = format!("{}?{ACCEPT_LOSS}", names::connector_path(name));
        match client.ensure::<Value>(Method::PUT, &path, Some(&json!(spec))) {
            Ok(_) if is_redacted(spec) => {
                format!("; connector {name} was rolled back except for its secrets, which needs the admin role")
            }
            Ok(_) => format!("; connector {name} was rolled back"),
            Err(error) => format!("; connector {name} was not rolled back: {}", error.message),
        }
    };
    replaced.iter().map(undo).collect()
}

/// Extends a group's error with the connectors that were already changed.
fn after_connectors(Failure { code, mut message }: Failure, connectors: &[ConnectorDiff]) -> Failure {
    if !connectors.is_empty() {
        let names: Vec<&str> = connectors.iter().map(|it| &*it.connector).collect();
        message += &format!("\nalready changed: connector {}", names.join(", "));
    }
    Failure { code, message }
}

fn register(
    client: &ClusterClient,
    of_cluster: &[ConnectorView],
    spec: &ConnectorSpec,
    query: &str,
) -> Result<(), Failure> {
    let is_known = of_cluster.iter().any(|known| known.name == spec.name);
    let (method, path) = if is_known {
        (Method::PUT, format!("{}?{query}", names::connector_path(&spec.name)))
    } else {
        (Method::POST, CONNECTORS.into())
    };
    client.ensure::<Value>(method, &path, Some(&json!(spec))).map(drop)
}

/// Applies to a standalone worker, which has no groups or registered connectors. Each program is a pipeline and keeps
/// its id across updates.
fn on_worker(client: &ClusterClient, projects: &[DeployGroup], args: LossArgs) -> Result<(), Failure> {
    let existing = client.pipelines()?;
    let own = |name: &str| existing.iter().find(|it| it.name == name && !it.read_only);
    let mut accounts = Vec::new();
    let mut losses = Losses::default();
    for project in projects {
        if let Some(connector) = project.connectors.first() {
            let message =
                format!("a standalone worker has no registered connectors: declare {} in the programs", connector.name);
            return Err(Failure::usage(message));
        }
        for (name, plan) in project.compile(&[])? {
            let Some(new) = project.group.pipelines.iter().find(|new| new.name == name) else { continue };
            let Some(old) = own(&name).filter(|old| *old.source != *new.source) else { continue };
            let account = diff::of_standalone(old, Some(&plan));
            losses.add(&name, account.losses(), new.settings.settings().state);
            accounts.push((name, account));
        }
    }
    losses.decide(args)?;
    for (name, account) in &accounts {
        diff::announce(name, account);
    }
    for PipelineRequest { name, source, settings, .. } in projects.iter().flat_map(|project| &project.group.pipelines) {
        let name = &**name;
        let source = &**source;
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
                    Some(&json!(DeployRequest {
                        name: name.into(),
                        source: source.into(),
                        constants: Default::default()
                    })),
                )?;
                "new"
            }
        };
        stdout::print(&format!("{name}  {done}\n"));
    }
    Ok(())
}

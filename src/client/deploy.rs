//! `rarog deploy` and `rarog delete`, for a cluster or a single worker.

use super::call::{ClusterClient, GROUPS, PIPELINES, segment};
use super::losses::Losses;
use super::wait::{PollResult, until, until_running};
use super::{diff, names, plans, project};
use crate::args::{DeleteArgs, DeployArgs};
use crate::failure::Failure;
use crate::stdout;
use axum::http::Method;
use rarog_api::types::{DeployRequest, GroupView, LocalPipeline, PipelineDeployed, ProgramText};
use rarog_lang::compile::constants::{self, Constants};
use rarog_model::group_request::{GroupRequest, PipelineRequest, RequestedSettings};
use rarog_model::settings::StateSetting;
use serde_json::{Value, json};
use std::path::Path;

pub fn deploy(args: &DeployArgs) -> Result<(), Failure> {
    let programs: Vec<&Path> = args.file.iter().chain(&args.programs).map(|path| path.as_path()).collect();
    let sources = sources(&programs, &args.constants.values())?;
    let names: Vec<String> = programs.iter().map(|path| project::name_of(path)).collect();
    let client = ClusterClient::of(&args.changing.cluster)?;
    if args.changing.cluster.server.is_some() {
        return on_worker(args, &client, &names, sources);
    }
    let group = args.group.clone().unwrap_or_else(|| names[0].clone());
    let before: Option<GroupView> = client.find(&format!("{GROUPS}/{}", segment(&group)))?;
    let request = request(args, group, &names, sources, before.as_ref());
    let diff = before.filter(|_| args.replace).map(|before| diff::of_request(&client, before, &request)).transpose()?;
    let mut losses = Losses::default();
    // The coordinator explains a program that does not compile.
    let plans = plans::plans(&client, &request.spec().pipelines)?;
    if let Some(diff) = diff.as_ref().filter(|_| plans.len() == request.pipelines.len()) {
        diff.add_losses(&client, &mut losses)?;
    }
    let path = format!("{GROUPS}?replace={}&{}", args.replace, losses.decide(args.losses)?);
    let mut group: GroupView = client.change(Method::POST, &path, Some(&json!(request)))?;
    if let Some(diff) = diff {
        diff.announce();
    }
    diff::warn(&group);
    if args.changing.wait {
        group = until_running(&client, &args.changing.cluster, group.id)?;
    }
    stdout::print(&describe_group(&group));
    Ok(())
}

/// Reads programs with their imports, and sets their constants.
fn sources(programs: &[&Path], given: &Constants) -> Result<Vec<String>, Failure> {
    let mut sources = Vec::new();
    let mut declared = Vec::new();
    for path in programs {
        let mut source = project::source(path)?.into();
        if !given.is_empty() {
            let in_file = |cause| Failure::usage(format!("{}: {cause}", path.display()));
            declared.extend(constants::set(&mut source, given).map_err(in_file)?);
        }
        sources.push(source.to_string());
    }
    project::check_given(given, &declared)?;
    Ok(sources)
}

/// Builds the group of these programs. Settings that the options do not give keep their current values.
fn request(
    args: &DeployArgs,
    group: String,
    names: &[String],
    sources: Vec<String>,
    before: Option<&GroupView>,
) -> GroupRequest {
    let pipeline = |(name, source): (&String, String)| {
        let known = before.and_then(|group| group.pipelines.iter().find(|it| it.name == *name));
        let settings = known.map(|it| RequestedSettings::of(&it.settings())).unwrap_or_default();
        PipelineRequest {
            name: name.as_str().into(),
            source: source.into(),
            constants: Constants::new(),
            worker_affinity: known.and_then(|it| it.worker_affinity.clone()),
            replicas: args.replicas.or(known.map(|it| it.replicas)).unwrap_or(1),
            partition_key: args.partition_key.clone().or_else(|| known?.partition_key.clone()),
            settings: RequestedSettings {
                // The number of replicas replaces that of the workers, which it may stand for.
                workers: args.parallelism.workers.or(if args.replicas.is_some() { None } else { settings.workers }),
                threads: args.parallelism.threads.or(settings.threads),
                ..settings
            },
        }
    };
    let mut routes = before.map(|group| group.routes.clone()).unwrap_or_default();
    routes.retain(|route| names.iter().any(|name| **name == *route.to_pipeline));
    GroupRequest {
        name: group,
        pipelines: names.iter().zip(sources).map(pipeline).collect(),
        routes,
        constants: Constants::new(),
    }
}

pub fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let cluster = &args.changing.cluster;
    let name = &args.group;
    let client = ClusterClient::of(cluster)?;
    if cluster.server.is_some() {
        let all = client.pipelines()?;
        let mut matching: Vec<&LocalPipeline> =
            all.iter().filter(|it| it.name == *name || it.id.to_string() == *name).collect();
        if matching.is_empty() {
            return Err(names::unknown("pipeline", name, all.iter().map(|it| it.name.as_str())));
        }
        // Skip cluster-managed pipelines. If there are no others, let the worker report the error.
        if matching.iter().any(|it| !it.read_only) {
            matching.retain(|it| !it.read_only);
        }
        for pipeline in matching {
            client.change::<Value>(Method::DELETE, &format!("{PIPELINES}/{}", pipeline.id), None)?;
            diff::announce(name, &diff::of_standalone(pipeline, None));
        }
        stdout::print(&format!("deleted {name}\n"));
        return Ok(());
    }
    let group = names::group(&client, name)?;
    let nothing = GroupRequest {
        name: group.name.clone(),
        pipelines: Vec::new(),
        routes: Vec::new(),
        constants: Constants::new(),
    };
    let diff = diff::of_request(&client, group.clone(), &nothing)?;
    client.change::<Value>(Method::DELETE, &format!("{GROUPS}/{}", group.id), None)?;
    diff.announce();
    if args.changing.wait {
        until(cluster, || {
            let left = client.sessions_to_remove()?;
            let reason = || format!("{left} sessions of deleted pipelines are still to be removed at their brokers");
            Ok(if left == 0 { PollResult::Done(()) } else { PollResult::NotYet(reason()) })
        })?;
    }
    stdout::print(&format!("deleted {}\n", group.name));
    Ok(())
}

fn on_worker(args: &DeployArgs, client: &ClusterClient, names: &[String], sources: Vec<String>) -> Result<(), Failure> {
    if args.parallelism.workers.max(args.parallelism.threads) > Some(1) {
        return Err(Failure::usage(
            "--workers and --threads need a cluster: deploy to a coordinator instead of --server",
        ));
    }
    let existing = if args.replace { client.pipelines()? } else { Vec::new() };
    let replaced = |name: &str| existing.iter().find(|it| it.name == name && !it.read_only);
    let names: Vec<&String> = names.iter().map(|name| args.name.as_ref().unwrap_or(name)).collect();
    let mut losses = Losses::default();
    for (name, source) in names.iter().zip(&sources) {
        // The worker explains a program that does not compile.
        if let Some((old, plan)) = replaced(name).zip(plans::plan(source, &[])) {
            losses.add(name, diff::of_standalone(old, Some(&plan)).losses(), StateSetting::default());
        }
    }
    losses.decide(args.losses)?;
    for (name, source) in names.into_iter().zip(sources) {
        if let Some(LocalPipeline { id, .. }) = replaced(name) {
            let path = format!("{PIPELINES}/{id}/reload");
            client.ensure::<Value>(Method::POST, &path, Some(&json!(ProgramText { source })))?;
            stdout::print(&format!("{id} {name} replaced\n"));
            continue;
        }
        let body = json!(DeployRequest { name: name.clone(), source, constants: Constants::new() });
        let PipelineDeployed { id, name, status } = client.change(Method::POST, PIPELINES, Some(&body))?;
        stdout::print(&format!("{id} {name} {status}\n"));
    }
    Ok(())
}

/// Formats one line for the group and one for each pipeline.
pub(super) fn describe_group(group: &GroupView) -> String {
    let mut lines = format!("{}  {}  {}\n", group.name, group.status, group.id);
    for placement in &group.placements {
        let worker = super::wording::shown(&placement.worker_id);
        lines += &format!("  {} on {worker}: {}\n", placement.pipeline_name, placement.status);
    }
    lines
}

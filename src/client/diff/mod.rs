//! `rarog diff`: previews `rarog apply`, with its effects on running pipelines and their state.

mod account;
mod compare;
mod results;

use super::call::{ClusterClient, GROUPS, segment};
use super::{plans, project};
use crate::args::DiffArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, print};
pub use account::{announce, warn};
pub use compare::{ConnectorDiff, GroupDiff};
use compare::{PipelineChange, PipelineDiff};
use rarog_api::state_changes::{self, EditAccount, EditImpact, StateChange, StatefulOperator};
use rarog_api::types::{GroupView, LocalPipeline};
use rarog_lang::plan::Plan;
use rarog_model::group_request::GroupRequest;
use results::{EditedPipeline, ResultComparer};
use serde::Serialize;

/// Prints the diff. Returns `false` if there are differences.
pub fn diff(args: &DiffArgs) -> Result<bool, Failure> {
    let projects = project::read(&args.files)?;
    let client = ClusterClient::of(&args.cluster)?;
    let of_cluster = client.connectors()?;
    let comparer = ResultComparer::of(args, &client)?;
    let mut groups = Vec::new();
    let mut failures = Vec::new();
    for project in &projects {
        let plans = project.compile(&of_cluster)?;
        let before: Option<GroupView> = client.find(&format!("{GROUPS}/{}", segment(&project.group.name)))?;
        let sources = before.as_ref().map(|group| group.sources.clone()).unwrap_or_default();
        let mut group = GroupDiff::of(&project.group, &project.connectors, &plans, before, &of_cluster)?;
        for PipelineDiff { pipeline: name, results, .. } in &mut group.pipelines {
            let (Some(comparer), Some(plan)) = (&comparer, plans.get(name.as_str())) else { continue };
            let edited = EditedPipeline { project, name, plan, deployed: sources.get(name).map(String::as_str) };
            match comparer.compare(&edited, &of_cluster) {
                Ok(report) => *results = Some(report),
                Err(failure) if comparer.is_cancelled() => return Err(failure),
                Err(failure) => failures.push(format!("cannot compare {}/{name}: {}", group.group, failure.message)),
            }
        }
        groups.push(group);
    }
    let diff = Diff { groups };
    print(&diff, args.json);
    if !failures.is_empty() {
        return Err(Failure::usage(failures.join("\n")));
    }
    Ok(diff.groups.iter().all(GroupDiff::is_empty))
}

/// Compares a deployed group with programs that need no further files or connectors.
pub fn of_request(client: &ClusterClient, before: GroupView, group: &GroupRequest) -> Result<GroupDiff, Failure> {
    let plans = plans::plans(client, &group.spec().pipelines)?;
    GroupDiff::of(group, &[], &plans, Some(before), &client.connectors()?)
}

/// Accounts for the reload of a standalone pipeline, or without `new` for its deletion.
pub fn of_standalone(old: &LocalPipeline, new: Option<&Plan>) -> EditAccount {
    let Some(plan) = plans::plan(&old.source, &[]) else { return EditAccount::unknown() };
    match new {
        Some(new) => EditAccount::of_change(&plan, new, state_changes::of_program(&plan, new), old.held.clone()),
        None => EditAccount::of_removal(&plan, std::iter::empty(), old.held.clone()),
    }
}

#[derive(Serialize)]
struct Diff {
    groups: Vec<GroupDiff>,
}

impl Document for Diff {
    const SCHEMA: &'static str = "rarog.diff/1";

    fn text(&self, style: Style) -> String {
        let mut text = String::new();
        for group in &self.groups {
            let name = style.strong(&group.group);
            text += &match (group.is_empty(), group.is_new) {
                (true, _) => format!("{name}: no difference\n"),
                (_, true) => format!("{name}: {}\n", style.good("new")),
                _ => format!("{name}: {}\n", style.warning("changed")),
            };
            if group.other_routes {
                text += "  routes of injected events: changed\n";
            }
            for ConnectorDiff { connector, change } in &group.connectors {
                let users = if *change == PipelineChange::Changed { "; pipelines that use it reconnect" } else { "" };
                text += &format!("  connector {connector}: {}{users}\n", word(*change, style));
            }
            text += &group.pipelines.iter().map(|pipeline| format_pipeline(pipeline, style)).collect::<String>();
        }
        text
    }
}

fn word(change: PipelineChange, style: Style) -> String {
    match change {
        PipelineChange::New => style.good("new"),
        PipelineChange::Changed => style.warning("changed"),
        PipelineChange::Removed => style.bad("removed"),
    }
}

fn format_operator(operator: &StatefulOperator, style: Style) -> String {
    let state = match operator.state {
        StateChange::Kept => style.good("keeps its state"),
        StateChange::Lost => style.bad("is removed, and its state is lost"),
        StateChange::New => "is new and starts without state".into(),
    };
    [&[format!("{} {state}", operator.name())], &operator.notes[..]].concat().join("; ")
}

fn format_pipeline(pipeline: &PipelineDiff, style: Style) -> String {
    let mut text = format!("  pipeline {}: {}\n", pipeline.pipeline, word(pipeline.change, style));
    text += &pipeline.effects.iter().map(|effect| format!("    {effect}\n")).collect::<String>();
    text.extend(
        pipeline.account.operators.iter().map(|operator| format!("    {}\n", format_operator(operator, style))),
    );
    for EditImpact { detail, is_loss, .. } in &pipeline.account.impacts {
        text += &format!("    {}\n", if *is_loss { style.bad(detail) } else { detail.clone() });
    }
    if pipeline.change == PipelineChange::Changed {
        text += &style.diff(&pipeline.program);
    }
    text.extend(pipeline.results.iter().map(|report| results::format(report, style)));
    text
}

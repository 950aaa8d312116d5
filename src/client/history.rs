//! `rarog revisions`, `rollback`, `pause`, `resume` and `audit`.

use super::call::{ClusterClient, GROUPS, segment};
use super::deploy::describe_group;
use super::losses::Losses;
use super::names;
use super::show::show;
use super::wait::until_running;
use super::wording::shown;
use crate::args::{AuditArgs, ChangeArgs, PauseArgs, RevisionsArgs, RollbackArgs};
use crate::failure::Failure;
use crate::stdout;
use crate::terminal::{Document, Style, table};
use axum::http::Method;
use rarog_api::limits::PAGE_ENTRIES;
use rarog_api::types::{AuditEntry, AuditLog, GroupHistory, GroupView, RollbackRequest};
use rarog_model::group_request::{GroupRequest, PipelineRequest, RequestedSettings};
use serde::Serialize;
use serde_json::{Value, json};

/// Returns the path of a group, or an error that suggests similar names.
fn path(client: &ClusterClient, group: &str) -> Result<String, Failure> {
    Ok(format!("{GROUPS}/{}", segment(&names::group(client, group)?.name)))
}

fn find<'g>(group: &'g GroupRequest, name: &str) -> Option<&'g PipelineRequest> {
    group.pipelines.iter().find(|pipeline| *pipeline.name == *name)
}

fn changes(before: &GroupRequest, after: &GroupRequest) -> String {
    let unpaused = |of: &PipelineRequest| PipelineRequest {
        settings: RequestedSettings { paused: None, ..of.settings },
        ..of.clone()
    };
    let change = |new: &PipelineRequest| match find(before, &new.name) {
        None => Some(format!("{} added", new.name)),
        Some(old) if old.source != new.source => Some(format!("program of {}", new.name)),
        Some(old) if old.settings.workers != new.settings.workers => {
            let workers = |of: &PipelineRequest| of.settings.workers.unwrap_or(1);
            Some(format!("settings of {} ({} to {} workers)", new.name, workers(old), workers(new)))
        }
        Some(old) => (unpaused(old) != unpaused(new)).then(|| format!("settings of {}", new.name)),
    };
    let removed = before.pipelines.iter().filter(|old| find(after, &old.name).is_none());
    let removed = removed.map(|old| format!("{} removed", old.name));
    let routes = (before.routes != after.routes).then(|| "routes".to_owned());
    after.pipelines.iter().filter_map(change).chain(removed).chain(routes).collect::<Vec<_>>().join(", ")
}

impl Document for GroupHistory {
    const SCHEMA: &'static str = "rarog.history/1";

    fn text(&self, _: Style) -> String {
        let row = |index: usize| {
            let revision = &self.revisions[index];
            let before = index.checked_sub(1).map(|of| &self.revisions[of]);
            let until = revision.until.map_or("now".into(), |until| until.to_string());
            let changes = before.map(|before| changes(&before.group, &revision.group)).unwrap_or_default();
            [revision.revision.to_string(), until, shown(&changes)]
        };
        table(["REVISION", "UNTIL", "CHANGED"], &(0..self.revisions.len()).map(row).collect::<Vec<_>>())
    }
}

pub fn revisions(args: &RevisionsArgs) -> Result<bool, Failure> {
    show(&args.reading, |client| client.get::<GroupHistory>(&format!("{}/history", path(client, &args.group)?)))
}

pub fn rollback(args: &RollbackArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.changing.cluster)?;
    let path = path(&client, &args.group)?;
    let GroupHistory { mut revisions } = client.get(&format!("{path}/history"))?;
    let current = revisions.pop();
    let target = revisions.iter().rfind(|past| args.to.is_none_or(|wanted| wanted == past.revision));
    let mut losses = Losses::default();
    let mut diff = None;
    if let Some((current, target)) = current.zip(target) {
        let changed = changes(&current.group, &target.group);
        let changed =
            if changed.is_empty() { "nothing differs".into() } else { format!("it changes {}", shown(&changed)) };
        say_line!("rolling back from revision {} to {}: {changed}", current.revision, target.revision);
        diff.insert(super::diff::of_request(&client, client.get(&path)?, &target.group)?)
            .add_losses(&client, &mut losses)?;
    }
    let query = losses.decide(args.losses)?;
    if let Some(diff) = diff {
        diff.announce();
    }
    // An explicit revision makes the request idempotent.
    let body = json!(RollbackRequest { revision: target.map(|past| past.revision).or(args.to) });
    change(&client, &format!("{path}/rollback?{query}"), Some(&body), &args.changing)
}

pub fn set_paused(args: &PauseArgs, is_paused: bool) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.changing.cluster)?;
    let path = format!("{}/{}", path(&client, &args.group)?, if is_paused { "pause" } else { "resume" });
    change(&client, &path, None, &args.changing)
}

fn change(client: &ClusterClient, path: &str, body: Option<&Value>, args: &ChangeArgs) -> Result<(), Failure> {
    let mut group: GroupView = client.ensure(Method::POST, path, body)?;
    if args.wait {
        group = until_running(client, &args.cluster, group.id)?;
    }
    stdout::print(&describe_group(&group));
    Ok(())
}

#[derive(Serialize)]
struct AuditEntries {
    entries: Vec<AuditEntry>,
}

impl Document for AuditEntries {
    const SCHEMA: &'static str = "rarog.audit/1";

    fn text(&self, _: Style) -> String {
        let row =
            |entry: &AuditEntry| [entry.at.to_string(), shown(&entry.key), shown(&entry.address), shown(&entry.action)];
        table(["TIME", "KEY", "FROM", "ACTION"], &self.entries.iter().map(row).collect::<Vec<_>>())
    }
}

pub fn audit(args: &AuditArgs) -> Result<bool, Failure> {
    show(&args.reading, |client| {
        let mut entries = Vec::new();
        let wanted = usize::from(args.limit);
        for offset in (0..wanted).step_by(PAGE_ENTRIES) {
            let limit = PAGE_ENTRIES.min(wanted - offset);
            let page: AuditLog = client.get(&format!("/api/v1/cluster/audit?offset={offset}&limit={limit}"))?;
            entries.extend(page.entries);
            if entries.len() >= page.pagination.total {
                break;
            }
        }
        Ok(AuditEntries { entries })
    })
}

//! `rarog alarms`: lists alarms, and sends commands for them.

use super::call::{ClusterClient, segment};
use super::names;
use super::show::show;
use super::wording::shown;
use crate::args::{AlarmListArgs, AlarmTarget, AlarmsAction, AlarmsArgs};
use crate::failure::Failure;
use crate::terminal::{Document, Style, print, table};
use axum::http::Method;
use rarog_api::OVERVIEW_BASE;
use rarog_api::types::{
    AlarmCommandName, AlarmCommandRequest, AlarmCommandResponse, AlarmCounts, AlarmView, MAX_ALARMS, ServerAlarms,
};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// Longer than the time for which a server waits for the checkpoint of a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(35);

/// Returns `false` if the list is incomplete.
pub fn alarms(args: &AlarmsArgs) -> Result<bool, Failure> {
    match &args.action {
        None => list(&args.list),
        Some(AlarmsAction::Ls(args)) => list(args),
        Some(AlarmsAction::Acknowledge { since, of }) => {
            send(of, AlarmCommandRequest { since: since.clone(), ..request(of, AlarmCommandName::Acknowledge) })
        }
        Some(AlarmsAction::Shelve { duration, of }) => {
            send(of, AlarmCommandRequest { duration: Some(duration.clone()), ..request(of, AlarmCommandName::Shelve) })
        }
        Some(AlarmsAction::Unshelve(of)) => send(of, request(of, AlarmCommandName::Unshelve)),
    }
}

fn list(args: &AlarmListArgs) -> Result<bool, Failure> {
    let params =
        [("pipeline", &args.pipeline), ("stream", &args.stream), ("state", &args.state), ("search", &args.search)];
    let given = params.iter().filter_map(|(name, value)| Some(format!("&{name}={}", segment(value.as_deref()?))));
    let path = format!("{OVERVIEW_BASE}/alarms?limit={}{}", args.limit, given.collect::<String>());
    show(&args.reading, |client| client.get::<ServerAlarms>(&path))
}

/// Lists the states that have alarms, such as `2 raised, 1 shelved`.
pub fn summary(AlarmCounts { raised, acknowledged, cleared, shelved }: AlarmCounts) -> String {
    let counts = [(raised, "raised"), (acknowledged, "acknowledged"), (cleared, "cleared"), (shelved, "shelved")];
    let listed = counts.iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}"));
    listed.collect::<Vec<_>>().join(", ")
}

/// Formats a key as commands take it.
fn key_text(key: &Map<String, Value>) -> String {
    let field = |(name, value): (&String, &Value)| match value {
        Value::String(text) => format!("{name}={text}"),
        other => format!("{name}={other}"),
    };
    shown(&key.iter().map(field).collect::<Vec<_>>().join(" "))
}

fn row(alarm: &AlarmView) -> [String; 8] {
    let pipeline: Vec<&str> = [&alarm.group, &alarm.pipeline].into_iter().flatten().map(|name| &**name).collect();
    let until = alarm.shelved_until.as_ref().map(|until| format!(" until {until}")).unwrap_or_default();
    [
        pipeline.join("/"),
        alarm.stream.to_string(),
        key_text(&alarm.key),
        format!("{}{until}", alarm.state),
        alarm.cause.map(|cause| cause.to_string()).unwrap_or_default(),
        alarm.since.clone().unwrap_or_default(),
        alarm.reminders.to_string(),
        alarm.by.as_deref().unwrap_or_default().into(),
    ]
    .map(|cell| if cell.is_empty() { "-".into() } else { shown(&cell) })
}

impl Document for ServerAlarms {
    const SCHEMA: &'static str = "rarog.alarms/1";

    fn is_healthy(&self) -> bool {
        self.incomplete.is_empty()
    }

    fn text(&self, style: Style) -> String {
        let rows: Vec<_> = self.alarms.iter().map(|of| row(&of.alarm)).collect();
        let mut text = if !rows.is_empty() {
            table(["PIPELINE", "STREAM", "KEY", "STATE", "CAUSE", "SINCE", "REMINDERS", "BY"], &rows)
        } else if self.incomplete.is_empty() {
            "No alarms.\n".into()
        } else {
            String::new()
        };
        if self.total > rows.len() {
            let hint = if rows.len() < MAX_ALARMS { "--limit shows more" } else { "select fewer, or page over REST" };
            text += &format!("{} more are not shown; {hint}\n", self.total - rows.len());
        }
        for reason in &self.incomplete {
            text += &format!("{} {}\n", style.bad("the list is incomplete:"), shown(reason));
        }
        text
    }
}

fn request(of: &AlarmTarget, command: AlarmCommandName) -> AlarmCommandRequest {
    let key = of.key.iter().cloned().collect();
    AlarmCommandRequest { stream: of.stream.clone(), key, command, duration: None, by: of.by.clone(), since: None }
}

fn send(of: &AlarmTarget, request: AlarmCommandRequest) -> Result<bool, Failure> {
    if request.key.len() < of.key.len() {
        return Err(Failure::usage("a field of the key is given twice; send one command for each alarm"));
    }
    let client = ClusterClient::of(&of.cluster)?.with_timeout(of.cluster.timeout.unwrap_or(COMMAND_TIMEOUT));
    let path = names::resolve_one(&client, &of.pipeline)?.path;
    let response = client.change(Method::POST, &format!("{path}/alarms/commands"), Some(&json!(request)))?;
    print(&ConfirmedCommand { command: request.command, key: request.key, response }, of.json);
    Ok(true)
}

#[derive(Serialize)]
struct ConfirmedCommand {
    command: AlarmCommandName,
    key: Map<String, Value>,
    #[serde(flatten)]
    response: AlarmCommandResponse,
}

impl Document for ConfirmedCommand {
    const SCHEMA: &'static str = "rarog.alarm-command/1";

    fn text(&self, _: Style) -> String {
        let AlarmCommandResponse { changed, durable, alarm } = &self.response;
        let key = if self.key.is_empty() { "the alarm".into() } else { key_text(&self.key) };
        if !changed {
            return format!("{key}: nothing to {}\n", self.command);
        }
        let until = alarm.as_ref().and_then(|alarm| alarm.shelved_until.as_deref());
        let until = until.map(|until| format!(" until {}", shown(until))).unwrap_or_default();
        let risk = if *durable { "" } else { "; the pipeline has no checkpoints, so a restart loses this" };
        format!("{key}: {}d{until}{risk}\n", self.command)
    }
}

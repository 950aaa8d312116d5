//! Sends the command of a button, and words its outcome.

use crate::access::Visit;
use crate::pages::pipeline::PipelineVisit;
use crate::parts::{Tone, sentence};
use crate::rest::PageError;
use axum::http::StatusCode;
use maud::{Html, html};
use rarog_api::types::{AlarmCommandName, AlarmCommandRequest, AlarmCommandResponse};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Deserialize)]
pub struct CommandForm {
    pipeline: String,
    stream: String,
    /// A JSON object.
    key: String,
    /// Identifies the alarm that the user has seen.
    since: Option<String>,
    command: AlarmCommandName,
    duration: Option<String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandOutcome {
    Acknowledged,
    Shelved,
    Unshelved,
    Unchanged,
}

pub fn parse_key(key: &str) -> Result<Map<String, Value>, PageError> {
    let invalid = |error| PageError::new(StatusCode::BAD_REQUEST, format!("the key is not a JSON object: {error}"));
    serde_json::from_str(key).map_err(invalid)
}

impl CommandForm {
    pub async fn send(self, visit: &Visit) -> Result<CommandOutcome, PageError> {
        let CommandForm { pipeline, stream, key, since, command, duration } = self;
        let request = AlarmCommandRequest {
            stream: Some(stream),
            key: parse_key(&key)?,
            command,
            duration: duration.filter(|_| command == AlarmCommandName::Shelve),
            by: visit.user(),
            since: since.filter(|_| command == AlarmCommandName::Acknowledge),
        };
        let path = PipelineVisit::of(visit.clone(), &pipeline).await?.path("/alarms/commands");
        let AlarmCommandResponse { changed, .. } = visit.rest.post(&path, request).await?;
        Ok(match command {
            _ if !changed => CommandOutcome::Unchanged,
            AlarmCommandName::Acknowledge => CommandOutcome::Acknowledged,
            AlarmCommandName::Shelve => CommandOutcome::Shelved,
            AlarmCommandName::Unshelve => CommandOutcome::Unshelved,
        })
    }
}

impl CommandOutcome {
    pub fn banner(self) -> Html {
        let (tone, text) = match self {
            CommandOutcome::Acknowledged => (Tone::Good, "The alarm was acknowledged."),
            CommandOutcome::Shelved => (Tone::Good, "The key was shelved."),
            CommandOutcome::Unshelved => (Tone::Good, "The key was unshelved."),
            CommandOutcome::Unchanged => (Tone::Notice, "Nothing was changed: it had been done already, or had ended."),
        };
        html! { div #outcome class={ "banner " (tone.class()) } role="status" { p { (text) } } }
    }
}

pub fn refusal(error: &PageError) -> Html {
    // After a server error, the command may have taken effect.
    let verdict =
        if error.status.is_client_error() { "The command was refused." } else { "The command was not confirmed." };
    html! { div #outcome.banner.bad role="alert" { p { strong { (verdict) } " " (sentence(&error.message)) } } }
}

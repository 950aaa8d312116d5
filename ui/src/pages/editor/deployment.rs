//! Deploys the editor's program, after showing the diff and the effect on state.

use super::{EditorForm, past};
use crate::live::RegionContent;
use crate::parts::{self, Tone};
use crate::rest::{PageError, RestClient};
use crate::urls;
use axum::http::{Method, StatusCode};
use axum::response::Redirect;
use maud::{Html, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rarog_api::state_changes::{StateChange, StatefulOperator};
use rarog_api::types::{GroupView, PipelineDetail, ProgramChanges, ProgramUpdate};
use rarog_model::ids::Uuid;

pub(super) const CLUSTER: &str = "/api/v1/cluster";

pub(super) fn segment(name: &str) -> String {
    utf8_percent_encode(name.trim(), NON_ALPHANUMERIC).to_string()
}

/// Fills the form with a deployed pipeline. Its source is not redacted, so that it can be deployed again.
pub async fn open(rest: &RestClient, id: Uuid, form: &mut EditorForm) -> Result<(), PageError> {
    let PipelineDetail { pipeline, .. } = rest.overview(&format!("/pipelines/{id}")).await?;
    let (group, name) = pipeline.name.split('#').next().and_then(|name| name.split_once('/')).unwrap_or_default();
    let mut deployed: GroupView = rest.get(&format!("{CLUSTER}/pipeline-groups/{}", segment(group))).await?;
    (form.group, form.name, form.source) =
        (group.into(), name.into(), deployed.sources.remove(name).unwrap_or_default());
    Ok(())
}

pub fn section(form: &EditorForm, review: Html) -> Html {
    html! {
        section.card aria-labelledby="deployment" {
            h2 #deployment { "Deployment" }
            div.search {
                label for="group" { "Group" } input #group name="group" value=(form.group) autocapitalize="off" spellcheck="false";
                label for="name" { "Pipeline" } input #name name="name" value=(form.name) autocapitalize="off" spellcheck="false";
                button #review name="do" value="review" formaction={ (urls::EDITOR) "#deployment" } { "Review changes" }
            }
            (past::fields(form))
            div #changes { (review) }
        }
    }
}

pub(super) fn pipeline_path(form: &EditorForm) -> Result<String, PageError> {
    match [&form.group, &form.name].map(|name| segment(name)) {
        [group, name] if !group.is_empty() && !name.is_empty() => Ok(format!("{CLUSTER}/pipelines/{group}/{name}")),
        _ => Err(PageError::new(StatusCode::BAD_REQUEST, "enter the names of the group and of the pipeline")),
    }
}

fn fingerprint(form: &EditorForm) -> u32 {
    crc32fast::hash(format!("{}/{}/{}", form.group, form.name, form.source).as_bytes())
}

pub async fn review(rest: &RestClient, form: &EditorForm) -> RegionContent {
    let update = ProgramUpdate { source: form.source.clone(), revision: None };
    let changes: ProgramChanges = rest.post(&format!("{}/program/changes", pipeline_path(form)?), update).await?;
    if changes.diff.is_empty() {
        return Ok(parts::empty("This program is deployed already."));
    }
    let tone = |line: &str| match line.chars().next() {
        Some('+') => Tone::Good.class(),
        Some('-') => Tone::Bad.class(),
        _ => "",
    };
    let loses_state =
        changes.operators.iter().any(StatefulOperator::is_lost) || changes.impacts.iter().any(|impact| impact.is_loss);
    Ok(html! {
        h3 { @if changes.is_new { "A new pipeline" } @else { "Changes" } }
        (parts::scrolling("Diff", html! { pre.diff { @for line in changes.diff.lines() { span class=(tone(line)) { (line) "\n" } } } }))
        h3 { "State" }
        @if changes.operators.is_empty() { (parts::empty("The program has no state.")) } @else {
            ul.problems { @for operator in &changes.operators { li { (state(operator)) } } }
        }
        @if !changes.is_new && !changes.impacts.is_empty() {
            ul.problems { @for impact in &changes.impacts { li { (impact.detail) } } }
        }
        input type="hidden" name="revision" value=(changes.revision);
        input type="hidden" name="reviewed" value=(fingerprint(form));
        @if loses_state {
            input type="hidden" name="accepts_loss" value="true";
        }
        p { button #deploy.primary name="do" value="deploy" formaction={ (urls::EDITOR) "#deployment" } { "Deploy" @if loses_state { " and lose this state" } } }
    })
}

fn state(operator: &StatefulOperator) -> Html {
    let badge = match operator.state {
        StateChange::Kept => parts::badge(Tone::Good, "kept"),
        StateChange::New => parts::badge(Tone::Plain, "new"),
        StateChange::Lost => parts::badge(Tone::Bad, "lost"),
    };
    html! { (badge) " " (operator.stream) ": " code { (operator.does) } @for note in &operator.notes { span.detail { (note) } } }
}

pub async fn deploy(rest: &RestClient, form: &EditorForm) -> Result<Redirect, PageError> {
    if form.reviewed != Some(fingerprint(form)) {
        return Err(PageError::new(
            StatusCode::CONFLICT,
            "nothing was deployed, because the form has changed: review the changes again",
        ));
    }
    let update = ProgramUpdate { source: form.source.clone(), revision: form.revision };
    let path = format!("{}/program?keep_state={}", pipeline_path(form)?, !form.accepts_loss);
    let group: GroupView = rest.send(Method::PUT, &path, update).await?;
    Ok(Redirect::to(&urls::with_query(urls::PIPELINES, [("filter", format!("{}/{}", group.name, form.name.trim()))])))
}

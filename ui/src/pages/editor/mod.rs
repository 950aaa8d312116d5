//! The editor: a program, sample events and the resulting output.
//!
//! The page is one form, which works without scripts. Its script sends the same form after each change, to get the
//! highlighting, diagnostics and completions, and the outcome of a trial.

pub mod capture;
mod comparison;
mod deployment;
mod file;
mod outcome;
pub mod past;

use crate::access::Visit;
use crate::frame::{self, Heading};
use crate::parts::source::coloured;
use crate::parts::with_code;
use crate::rest::PageError;
use crate::{assets, live, parts, urls};
use axum::Json;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use rarog_api::EDITOR_BASE;
use rarog_api::auth::Role;
use rarog_api::extract::RawBody;
use rarog_api::limits::BATCH_BODY_BYTES;
use rarog_api::line_marks::without_marks;
use rarog_api::types::{AnalysisRequest, PipelineList, ProgramAnalysis, ProgramText, ServerKind, StatusSummary};
use rarog_model::ids::Uuid;
use rarog_model::redaction::{self, HIDDEN};
use serde::{Deserialize, Serialize};

const EXAMPLE: &str = "event Reading:\n    sensor: str\n    celsius: float\n\nstream Hot = Reading\n    \
                       .where(celsius > 50.0)\n    .emit(sensor, celsius)\n";
const EXAMPLE_EVENTS: &str = "{\"sensor\": \"s1\", \"celsius\": 21.5}\n{\"sensor\": \"s2\", \"celsius\": 80.0}\n";

const REDACTED: &str = "`***` stands for a hidden value, such as a password or the path of a URL, because this page \
                        needs no key. To edit the program as it was written, start `rarog run` with `--ui-key`, or \
                        a worker with `--api-key`.";

/// Maximum number of pipelines offered for capturing.
const PIPELINES: usize = 200;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EditorAction {
    #[default]
    Try,
    Capture,
    Download,
    Save,
    Compare,
    Review,
    Deploy,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EditorForm {
    #[serde(rename = "do")]
    action: EditorAction,
    source: String,
    cursor: Option<u32>,
    events: String,
    /// `FIELD=VALUE` to follow.
    key: String,
    /// The number of the result to explain.
    result: Option<String>,
    /// The pipeline to capture events from, or to open.
    pipeline: Option<Uuid>,
    /// For how long to capture.
    seconds: u64,
    /// The summaries of the last trial and of the one before it, as JSON.
    last_trial: String,
    previous_trial: String,
    /// Whether the previous trial stays the base of comparisons.
    keeps_previous: bool,
    /// The checksum of the program's file when it was read. A redacted copy has none, so it cannot be saved.
    file_checksum: Option<u32>,
    group: String,
    name: String,
    /// The start of the period on which the program is compared with the deployed one.
    since: String,
    /// The revision of the group, and the fingerprint of the form, when the changes were reviewed.
    revision: Option<u64>,
    reviewed: Option<u32>,
    /// Whether the review has shown a loss.
    accepts_loss: bool,
}

impl EditorForm {
    fn read(visit: &Visit, headers: &HeaderMap, body: &[u8]) -> Result<EditorForm, PageError> {
        check_role(visit)?;
        let form: EditorForm = visit.form(headers, body)?;
        // Browsers submit line breaks as CRLF.
        Ok(EditorForm { source: form.source.replace("\r\n", "\n"), events: form.events.replace("\r\n", "\n"), ..form })
    }
}

fn check_role(visit: &Visit) -> Result<(), PageError> {
    if visit.role >= Role::Operator {
        Ok(())
    } else {
        Err(PageError::new(StatusCode::FORBIDDEN, "the editor requires the operator role; log in with such a key"))
    }
}

pub async fn page(visit: Visit) -> Result<Response, PageError> {
    check_role(&visit)?;
    let mut form = EditorForm { pipeline: visit.query::<EditorForm>()?.pipeline, ..EditorForm::default() };
    match (form.pipeline, &visit.ui.settings.draft) {
        (Some(id), _) => open(&visit, id, &mut form).await?,
        (None, Some(draft)) => file::open(&visit, draft, &mut form)?,
        (None, None) => (form.source, form.events) = (EXAMPLE.into(), EXAMPLE_EVENTS.into()),
    }
    form.source = without_marks(&form.source);
    show(&visit, &form, EditorNotices::default()).await
}

/// Fills the form with a pipeline's program. Only a coordinator, which deploys the text, serves secrets without a key.
async fn open(visit: &Visit, id: Uuid, form: &mut EditorForm) -> Result<(), PageError> {
    let rest = &visit.rest;
    let source = match (rest.overview::<StatusSummary>("").await?.kind, visit.ui.settings.programs.get(&id)) {
        (ServerKind::Coordinator, _) => return deployment::open(rest, id, form).await,
        (ServerKind::Worker, _) => rest.get::<ProgramText>(&format!("/api/v1/pipelines/{id}")).await?.source,
        (ServerKind::Run, Some(source)) => source.to_string(),
        (ServerKind::Run, None) => rest.overview::<ProgramText>(&format!("/pipelines/{id}/program")).await?.source,
    };
    form.source = if visit.ui.settings.keys.is_open() { redaction::program(&source) } else { source };
    Ok(())
}

/// An action's status messages, by the section that shows them.
#[derive(Default)]
struct EditorNotices {
    program: Html,
    events: Html,
    deployment: Html,
}

pub async fn submit(
    visit: Visit,
    headers: HeaderMap,
    RawBody(body): RawBody<BATCH_BODY_BYTES>,
) -> Result<Response, PageError> {
    let mut form = EditorForm::read(&visit, &headers, &body)?;
    let mut notices = EditorNotices::default();
    match form.action {
        EditorAction::Try => {}
        EditorAction::Download => {
            let headers = [
                (CONTENT_TYPE, "text/plain; charset=utf-8"),
                (CONTENT_DISPOSITION, "attachment; filename=program.vpl"),
            ];
            return Ok((headers, form.source).into_response());
        }
        EditorAction::Save => notices.program = live::content_or_error(file::save(&visit, &mut form)),
        EditorAction::Capture => {
            notices.events = live::content_or_error(capture::capture(&visit.rest, &mut form).await)
        }
        EditorAction::Compare => return Ok(past::start(&visit.rest, &form).await?.into_response()),
        EditorAction::Review => {
            notices.deployment = live::content_or_error(deployment::review(&visit.rest, &form).await)
        }
        EditorAction::Deploy => match deployment::deploy(&visit.rest, &form).await {
            Ok(redirect) => return Ok(redirect.into_response()),
            Err(error) => notices.deployment = live::content_or_error(Err(error)),
        },
    }
    show(&visit, &form, notices).await
}

/// The parts of the page that depend only on the program, as HTML.
#[derive(Serialize)]
pub struct AnalysedParts {
    highlighted: String,
    numbers: String,
    diagnostics: String,
    completions: Vec<String>,
}

pub async fn analysis(
    visit: Visit,
    headers: HeaderMap,
    RawBody(body): RawBody<BATCH_BODY_BYTES>,
) -> Result<Json<AnalysedParts>, PageError> {
    let form = EditorForm::read(&visit, &headers, &body)?;
    let ([highlighted, numbers, diagnostics], completions) = analyse(&visit, &form).await;
    Ok(Json(AnalysedParts {
        highlighted: highlighted.into(),
        numbers: numbers.into(),
        diagnostics: diagnostics.into(),
        completions,
    }))
}

pub async fn trial(
    visit: Visit,
    headers: HeaderMap,
    RawBody(body): RawBody<BATCH_BODY_BYTES>,
) -> Result<Json<outcome::TrialParts>, PageError> {
    let form = EditorForm::read(&visit, &headers, &body)?;
    Ok(Json(outcome::of_trial(&visit, &form).await))
}

async fn analyse(visit: &Visit, EditorForm { source, cursor, .. }: &EditorForm) -> ([Html; 3], Vec<String>) {
    let request = AnalysisRequest { source: source.clone(), cursor: *cursor };
    let analysis = visit.rest.post::<ProgramAnalysis>(&format!("{EDITOR_BASE}/analysis"), request).await;
    let (problems, completions) = match &analysis {
        Ok(analysis) => (&analysis.diagnostics[..], analysis.completions.clone()),
        Err(_) => (&[][..], Vec::new()),
    };
    let numbers = outcome::line_numbers(source, problems);
    (
        [
            coloured(source),
            numbers,
            live::content_or_error(analysis.map(|analysis| outcome::diagnostics(&analysis.diagnostics))),
        ],
        completions,
    )
}

async fn show(visit: &Visit, form: &EditorForm, notices: EditorNotices) -> Result<Response, PageError> {
    let ([highlighted, numbers, diagnostics], _) = analyse(visit, form).await;
    let draft = &visit.ui.settings.draft;
    let outcome::TrialParts { outcome, gutter, steps } = outcome::of_trial(visit, form).await;
    // Ignore server errors here, so that the user's edits are not lost.
    let pipelines = visit.rest.overview::<PipelineList>(&format!("/pipelines?sort=name&limit={PIPELINES}")).await;
    let pipelines = pipelines.map(|list| list.pipelines).unwrap_or_default();
    let deploys =
        visit.rest.overview::<StatusSummary>("").await.ok().is_none_or(|of| of.kind == ServerKind::Coordinator);
    let is_redacted = !deploys && visit.ui.settings.keys.is_open() && form.source.contains(HIDDEN);
    let saves = form.file_checksum.is_some() && draft.as_ref().is_some_and(|draft| draft.file.is_ok());
    let content = html! {
        h1 { "Editor" }
        @if is_redacted { div #redacted.banner.notice { p { (with_code(REDACTED)) } } }
        form #editor method="post" action=(urls::EDITOR) {
            input type="hidden" name="token" value=(visit.form_token());
            div.halves {
                section.card aria-labelledby="program" {
                    div.title {
                        h2 #program { label for="source" { "Program" } }
                        // The first button is the one that Enter presses.
                        div.buttons {
                            button name="do" value="try" { "Run" }
                            @if saves { button #save name="do" value="save" { "Save" } }
                            button name="do" value="download" { "Download" }
                        }
                    }
                    @if let Some(checksum) = form.file_checksum { input type="hidden" name="file_checksum" value=(checksum); }
                    div #saved role="status" { (notices.program) }
                    p #keys.lead {
                        @if let Some(draft) = draft {
                            @if saves { "Editing " } code { (draft.name) }
                            @if let Err(reason) = draft.file { " cannot be saved here, because " (with_code(reason)) }
                            @else if !saves { " cannot be saved here, because this copy hides its secrets" }
                            ". "
                        }
                        "Ctrl-Space lists completions, and Tab accepts one."
                    }
                    div.source {
                        pre #numbers.faint aria-hidden="true" { (numbers) }
                        pre #gutter.faint aria-hidden="true" { (Html::from_already_escaped(gutter)) }
                        pre #highlighted aria-hidden="true" { span { (highlighted) } }
                        textarea #source name="source" wrap="off" spellcheck="false" autocapitalize="off" autocomplete="off" aria-describedby="keys" { "\n" (form.source) }
                    }
                    ul #completions role="listbox" aria-label="Completions" hidden {}
                    div #diagnostics role="status" { (diagnostics) }
                    div #steps { (Html::from_already_escaped(steps)) }
                }
                div {
                    (capture::section(form, draft.as_ref(), &pipelines, notices.events))
                    section.card aria-labelledby="outcome-title" {
                        h2 #outcome-title { "Trial" }
                        div.search {
                            label for="key" { "Why not? Follow the key" }
                            input #key name="key" value=(form.key) placeholder="sensor=s1" autocapitalize="off" spellcheck="false";
                        }
                        div #outcome { (Html::from_already_escaped(outcome)) }
                    }
                }
            }
            @if deploys { (deployment::section(form, notices.deployment)) } @else {
                (parts::empty("To deploy the program, download it and run `rarog apply`, or use the editor of a coordinator."))
            }
        }
        script src=(assets::url("editor.js")) defer {}
    };
    Ok(frame::page(visit, Heading { title: "Editor", section: urls::EDITOR }, content).await)
}

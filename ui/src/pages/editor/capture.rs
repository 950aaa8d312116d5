//! The sample events of the editor: typed, uploaded, or captured from a running pipeline.

use super::EditorForm;
use crate::access::{ProgramDraft, Visit};
use crate::live::RegionContent;
use crate::rest::{PageError, RestClient};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http_body_util::BodyExt;
use maud::{Html, html};
use rarog_api::UNBUFFERED;
use rarog_api::extract::RawBody;
use rarog_api::limits::BATCH_BODY_BYTES;
use rarog_api::types::{PipelineDetail, PipelineSummary};
use rarog_api::units::counted;
use serde_json::json;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The durations that are offered, in seconds and as labels.
const DURATIONS: [(u64, &str); 4] = [(5, "5 s"), (60, "1 min"), (600, "10 min"), (3600, "1 hour")];
const BYTES: usize = 256 << 10;
const STATE_BYTES: usize = 32 << 10;

pub(super) fn section(
    form: &EditorForm,
    draft: Option<&ProgramDraft>,
    pipelines: &[PipelineSummary],
    notice: Html,
) -> Html {
    html! {
        section.card aria-labelledby="events-title" {
            h2 #events-title { label for="events" { "Sample events" } }
            p.lead {
                "JSON, CSV or " code { ".evt" } " lines. "
                @if let Some(draft) = draft { "While this is empty, trials read " code { (draft.input) } "." }
            }
            textarea #events name="events" rows="6" wrap="off" spellcheck="false" autocapitalize="off" { "\n" (form.events) }
            div #uploading.search hidden { label for="upload" { "Upload" } input #upload type="file"; }
            @if !pipelines.is_empty() {
                div.search {
                    label for="pipeline" { "Input of" }
                    select #pipeline name="pipeline" { @for of in pipelines { option value=(of.id) selected[form.pipeline == Some(of.id)] { (of.name) } } }
                    label for="seconds" { "for" }
                    select #seconds name="seconds" { @for (seconds, label) in DURATIONS { option value=(seconds) selected[form.seconds == seconds] { (label) } } }
                    button #capture name="do" value="capture" { "Capture" }
                }
            }
            div #captured role="status" { (notice) }
        }
    }
}

/// A recording of a pipeline's input, which ends after the chosen time or at its size limit.
struct InputCapture {
    pipeline: String,
    body: Body,
    deadline: Instant,
    /// An incomplete server-sent event.
    rest: Vec<u8>,
    bytes: usize,
    count: usize,
    warning: Option<String>,
}

impl InputCapture {
    async fn start(rest: &RestClient, form: &EditorForm) -> Result<InputCapture, PageError> {
        let PipelineDetail { pipeline, .. } =
            rest.overview(&format!("/pipelines/{}", form.pipeline.unwrap_or_default())).await?;
        let body = rest.follow(&format!("{}/recording?max_state_bytes={STATE_BYTES}", pipeline.path)).await?;
        let seconds = form.seconds.clamp(DURATIONS[0].0, DURATIONS[DURATIONS.len() - 1].0);
        let deadline = Instant::now() + Duration::from_secs(seconds);
        Ok(InputCapture {
            pipeline: pipeline.name,
            body,
            deadline,
            rest: Vec::new(),
            bytes: 0,
            count: 0,
            warning: None,
        })
    }

    /// Returns the next lines, which may be none, or `None` at the end.
    async fn next(&mut self) -> Option<String> {
        if self.bytes >= BYTES {
            return None;
        }
        let frame = timeout_at(self.deadline, self.body.frame()).await.ok()??.ok()?;
        self.rest.extend(frame.data_ref().into_iter().flatten());
        let end = self.rest.windows(2).rposition(|pair| pair == b"\n\n").map_or(0, |at| at + 2);
        let complete: Vec<u8> = self.rest.drain(..end).collect();
        let lines: Vec<String> = String::from_utf8_lossy(&complete).split("\n\n").filter_map(line).collect();
        for line in &lines {
            self.bytes += line.len();
            self.count += usize::from(!line.starts_with('#'));
            self.warning = self.warning.take().or_else(|| Some(line.strip_prefix("#warning ")?.trim_end().into()));
        }
        Some(lines.concat())
    }

    fn notice(&self) -> Html {
        html! {
            p { "Captured " (counted(self.count, "event")) " from " (self.pipeline) "." @if self.bytes >= BYTES { " That is the limit of " (BYTES >> 10) " KiB." } }
            @if let Some(warning) = &self.warning { p { "Note: " (warning) "." } }
        }
    }
}

/// Converts a server-sent event to a line of input.
fn line(event: &str) -> Option<String> {
    match event.strip_prefix("data:") {
        Some(line) if [" #result ", " #dead ", " #end"].iter().any(|tag| line.starts_with(tag)) => None,
        Some(line) => Some(format!("{}\n", line.trim_start())),
        None => event.contains("missed").then(|| "# records are missing here: they arrived too fast\n".into()),
    }
}

/// Replaces the events of the form with the input of a pipeline, if it gets any.
pub(super) async fn capture(rest: &RestClient, form: &mut EditorForm) -> RegionContent {
    let mut capture = InputCapture::start(rest, form).await?;
    let mut events = String::new();
    while let Some(lines) = capture.next().await {
        events += &lines;
    }
    if capture.count > 0 {
        form.events = events;
    }
    Ok(capture.notice())
}

/// Streams a capture to the script, which can stop it early. Each line of the response is a JSON object.
pub async fn follow(
    visit: Visit,
    headers: HeaderMap,
    RawBody(body): RawBody<BATCH_BODY_BYTES>,
) -> Result<Response, PageError> {
    let form = EditorForm::read(&visit, &headers, &body)?;
    let capture = InputCapture::start(&visit.rest, &form).await?;
    let progress = stream::unfold((capture, visit), |(mut capture, visit)| async move {
        let lines = capture.next().await.filter(|_| visit.is_still_authorized())?;
        let progress = json!({"lines": lines, "count": capture.count, "notice": capture.notice().into_string()});
        Some((Ok::<_, Infallible>(format!("{progress}\n")), (capture, visit)))
    });
    Ok(([UNBUFFERED], Body::from_stream(progress)).into_response())
}

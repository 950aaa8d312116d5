//! The sample events of the editor: typed, uploaded, or captured from a running pipeline.

use super::EditorForm;
use crate::ProgramDraft;
use crate::live::RegionContent;
use crate::rest::RestClient;
use http_body_util::BodyExt;
use maud::{Markup, html};
use rarog_control::api::types::{PipelineDetail, PipelineSummary};
use rarog_control::units::counted;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const DURATION: Duration = Duration::from_secs(5);
const BYTES: usize = 256 << 10;
const STATE_BYTES: usize = 32 << 10;

pub fn section(
    form: &EditorForm,
    draft: Option<&ProgramDraft>,
    pipelines: &[PipelineSummary],
    notice: Markup,
) -> Markup {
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
                    button #capture name="do" value="capture" { "Capture " (DURATION.as_secs()) " s" }
                }
            }
            div #captured role="status" { (notice) }
        }
    }
}

/// Replaces the events of the form with the input of a pipeline, if it gets any.
pub async fn capture(rest: &RestClient, form: &mut EditorForm) -> RegionContent {
    let PipelineDetail { pipeline, .. } =
        rest.overview(&format!("/pipelines/{}", form.pipeline.unwrap_or_default())).await?;
    let mut body = match rest.follow(&format!("{}/recording?max_state_bytes={STATE_BYTES}", pipeline.path)).await {
        Ok(body) => body,
        // Workers before 0.4.0 have only this route.
        Err(_) => rest.follow(&format!("{}/tap?raw=true", pipeline.path)).await?,
    };
    let mut bytes = Vec::new();
    let deadline = Instant::now() + DURATION;
    while bytes.len() < BYTES {
        let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await else { break };
        bytes.extend(frame.data_ref().into_iter().flatten());
    }
    let text = String::from_utf8_lossy(&bytes);
    let complete = text.rsplit_once("\n\n").map_or("", |(complete, _)| complete);
    let line = |event: &str| match event.strip_prefix("data:") {
        Some(line) if [" #result ", " #dead ", " #end"].iter().any(|tag| line.starts_with(tag)) => None,
        Some(line) => Some(format!("{}\n", line.trim_start())),
        None => event.contains("missed").then(|| "# records are missing here: they arrived too fast\n".into()),
    };
    let lines: Vec<String> = complete.split("\n\n").filter_map(line).collect();
    let count = lines.iter().filter(|line| !line.starts_with('#')).count();
    if count > 0 {
        form.events = lines.concat();
    }
    let warning = lines.iter().find_map(|line| line.strip_prefix("#warning "));
    Ok(html! {
        p { "Captured " (counted(count, "event")) " from " (pipeline.name) "." }
        @if let Some(warning) = warning { p { "Note: " (warning.trim_end()) "." } }
    })
}

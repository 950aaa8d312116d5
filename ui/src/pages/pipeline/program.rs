//! A pipeline's program, with line numbers, syntax highlighting and secrets redacted.

use super::PipelineVisit;
use crate::access::Visit;
use crate::live::{self, Region, RegionContent};
use crate::parts::source::coloured;
use crate::rest::PageError;
use crate::{parts, urls};
use axum::extract::Path;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::auth::Role;
use rarog_api::types::ProgramText;
use rarog_lang::embedded::abbreviated;
use std::time::Duration;

/// How often to check for a redeployed program.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let of = PipelineVisit::of(visit, &id).await?;
    let layout = |[head, program]: [Html; 2]| {
        html! {
            (head) (of.tabs(urls::program))
            section.card aria-labelledby="program" {
                div.title {
                    h2 #program { "Program" }
                    @if of.visit.role >= Role::Operator { a #edit href=(urls::with_query(urls::EDITOR, [("pipeline", of.id())])) { "Open in the editor" } }
                }
                p.lead { "The VPL source. Passwords, tokens and URL paths are redacted as " code { "***" } "." }
                (program)
            }
        }
    };
    Ok(live::page(
        &of.visit,
        of.heading(),
        [of.head(), Region::polled("source", REFRESH_INTERVAL, &of, program)],
        layout,
    )
    .await)
}

async fn program(of: PipelineVisit) -> RegionContent {
    let ProgramText { source } = of.visit.rest.overview(&format!("/pipelines/{}/program", of.id())).await?;
    let numbers: String = (1..=source.lines().count()).map(|number| format!("{number}\n")).collect();
    Ok(parts::scrolling(
        "Program source",
        html! { div.program { pre.faint aria-hidden="true" { (numbers) } pre { code { (coloured(&abbreviated(&source))) } } } },
    ))
}

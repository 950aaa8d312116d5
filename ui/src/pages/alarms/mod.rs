//! The alarm list of all pipelines or of one, with search and paging.

mod command;
mod row;
mod signal;
pub mod why;

use super::pipeline::PipelineVisit;
use crate::access::{FORM_BYTES, Visit};
use crate::frame::Heading;
use crate::live::{self, FAST, Region, RegionContent};
use crate::parts::{self, PAGE_LINES, Tone, sentence};
use crate::rest::PageError;
use crate::urls;
use axum::extract::Path;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Redirect, Response};
use command::{CommandForm, CommandOutcome};
use maud::{Html, html};
use rarog_api::auth::Role;
use rarog_api::extract::RawBody;
use rarog_api::types::{
    AlarmCounts, AlarmList, AlarmQuery, AlarmViewState, MAX_ALARMS, PipelineAlarm, PipelineSummary, ServerAlarms,
    StatusSummary,
};
use rarog_api::units::counted;
use serde::Deserialize;

/// Number of alarms on the overview.
const MOST_URGENT: usize = 5;

/// A request for a list.
#[derive(Clone)]
struct AlarmVisit {
    visit: Visit,
    /// `None` for all pipelines.
    pipeline: Option<PipelineVisit>,
    query: AlarmQuery,
    /// The URL of the list, to which its forms are posted.
    url: String,
}

/// The outcome of the last command, passed in the redirect's query string.
#[derive(Deserialize)]
struct LastCommand {
    done: Option<CommandOutcome>,
}

pub async fn page(visit: Visit, id: Option<Path<String>>) -> Result<Response, PageError> {
    let LastCommand { done } = visit.query()?;
    Ok(AlarmVisit::of(visit, id).await?.show(done.map(CommandOutcome::banner).unwrap_or_default()).await)
}

/// Sends a command and returns to the list. A refusal is shown above it.
pub async fn submit(
    visit: Visit,
    id: Option<Path<String>>,
    headers: HeaderMap,
    RawBody(body): RawBody<FORM_BYTES>,
) -> Result<Response, PageError> {
    let form: CommandForm = visit.form(&headers, &body)?;
    let of = AlarmVisit::of(visit, id).await?;
    Ok(match form.send(&of.visit).await {
        Ok(outcome) => Redirect::to(&urls::with_query(&of.url, [("done", outcome)])).into_response(),
        Err(error) => (error.status, of.show(command::refusal(&error)).await).into_response(),
    })
}

impl AlarmVisit {
    async fn of(visit: Visit, id: Option<Path<String>>) -> Result<AlarmVisit, PageError> {
        let mut query = AlarmQuery { limit: Some(PAGE_LINES), ..visit.query()? };
        query.search = query.search.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        let pipeline = match id {
            Some(Path(id)) => Some(PipelineVisit::of(visit.clone(), &id).await?),
            None => None,
        };
        Ok(AlarmVisit { url: urls::with_parameter(&visit.url, "done", None), visit, pipeline, query })
    }

    async fn show(&self, notice: Html) -> Response {
        let list = Region::polled("list", FAST, self, list);
        let card = |list: Html| {
            html! {
                (notice)
                div.card {
                    form.search role="search" {
                        label for="search" { "Key contains" }
                        input #search type="search" name="search" value=[&self.query.search] autocapitalize="off" spellcheck="false";
                        @if let Some(state) = self.query.state { input type="hidden" name="state" value=(state); }
                        button { "Search" }
                    }
                    (list)
                }
            }
        };
        match &self.pipeline {
            Some(of) => {
                let layout = |[head, list]: [Html; 2]| html! { (head) (of.tabs(urls::alarms)) (card(list)) };
                live::page(&self.visit, of.heading(), [of.head(), list], layout).await
            }
            None => {
                let layout = |[list]: [Html; 1]| html! { h1 { "Alarms" } (card(list)) };
                live::page(&self.visit, Heading { title: "Alarms", section: urls::ALARMS }, [list], layout).await
            }
        }
    }

    async fn fetch(&self) -> Result<ServerAlarms, PageError> {
        let rest = &self.visit.rest;
        let Some(of) = &self.pipeline else { return rest.overview(&urls::with_query("/alarms", &self.query)).await };
        let AlarmList { counts, total, alarms, incomplete, .. } =
            rest.get(&urls::with_query(&of.path("/alarms"), &self.query)).await?;
        let alarms = alarms.into_iter().map(|alarm| PipelineAlarm { pipeline_id: of.id(), path: of.path(""), alarm });
        Ok(ServerAlarms { counts, total, alarms: alarms.collect(), incomplete })
    }

    /// Renders the counts as links that filter by state.
    fn states(&self, counts: AlarmCounts) -> Html {
        let states = [
            (None, "All", counts.active() + counts.cleared + counts.shelved),
            (Some(AlarmViewState::Raised), "Raised", counts.raised),
            (Some(AlarmViewState::Acknowledged), "Acknowledged", counts.acknowledged),
            (Some(AlarmViewState::Cleared), "Cleared", counts.cleared),
            (Some(AlarmViewState::Shelved), "Shelved", counts.shelved),
        ];
        let first_page = urls::with_parameter(&self.url, "offset", None);
        let title = (counts.raised > 0).then(|| counted(counts.active() as usize, "active alarm"));
        html! { nav #states.choices aria-label="States" data-title=[title] { @for (state, name, count) in states {
            a href=(urls::with_parameter(&first_page, "state", state.map(|state| state.to_string())))
                aria-current=[(state == self.query.state).then_some("true")] { (name) " " (count) }
        } } }
    }

    fn rows(&self, found: &ServerAlarms) -> Html {
        let is_filtered = self.query.search.is_some() || self.query.state.is_some() || self.query.offset > Some(0);
        html! {
            @if !found.incomplete.is_empty() {
                div #incomplete.banner.notice {
                    p { strong { "This list may lack alarms." } }
                    @for reason in found.incomplete.iter().take(MOST_URGENT) { p { (sentence(reason)) } }
                }
            }
            @if !found.alarms.is_empty() {
                ul #entries.alarms { @for alarm in &found.alarms { (row::row(self, alarm)) } }
                @if self.visit.role < Role::Operator { p #role.lead { "Acknowledging and shelving require the operator role." } }
            } @else if is_filtered { (parts::empty("No alarm matches.")) }
            @else if found.incomplete.is_empty() { (parts::empty("No alarms. They are raised by streams that have an `.alarm`.")) }
        }
    }
}

async fn list(of: AlarmVisit) -> RegionContent {
    let found = of.fetch().await?;
    let url = |offset: usize| urls::with_parameter(&of.url, "offset", Some(offset.to_string()));
    Ok(html! {
        (of.states(found.counts))
        (of.rows(&found))
        (parts::paging(of.query.offset.unwrap_or(0), found.total.min(MAX_ALARMS), url))
        @if found.total > MAX_ALARMS { p.lead { "Only the first " (MAX_ALARMS) " of " (found.total) " are listed. Search for the others." } }
    })
}

/// Renders the overview's section, or nothing if no pipeline has an `.alarm`.
pub async fn most_urgent(visit: Visit) -> RegionContent {
    if visit.rest.overview::<StatusSummary>("").await?.alarms.is_none() {
        return Ok(Html::default());
    }
    let query = AlarmQuery { limit: Some(MOST_URGENT), ..AlarmQuery::default() };
    let of = AlarmVisit { visit, pipeline: None, query, url: urls::ALARMS.into() };
    let found = of.fetch().await?;
    Ok(html! {
        section.card aria-labelledby="alarms-title" {
            div.title { h2 #alarms-title { "Alarms" } (of.states(found.counts)) }
            (of.rows(&found))
            @if found.total > MOST_URGENT { p { a #all-alarms href=(urls::ALARMS) { "All " (found.total) " alarms" } } }
        }
    })
}

/// Renders a link with the number of a pipeline's active alarms, if it has any.
pub fn badge(pipeline: &PipelineSummary) -> Option<Html> {
    let counts = pipeline.alarms.filter(|counts| counts.active() > 0)?;
    let tone = if counts.raised > 0 { Tone::Bad } else { Tone::Notice };
    Some(
        html! { a class={ "badge " (tone.class()) } href=(urls::alarms(pipeline.id)) { (counted(counts.active() as usize, "alarm")) } },
    )
}

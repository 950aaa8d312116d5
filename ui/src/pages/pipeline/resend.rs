//! Replays one dead letter, or all with a given reason.

use super::PipelineVisit;
use crate::access::{FORM_BYTES, Visit};
use crate::rest::PageError;
use crate::urls;
use axum::extract::Path;
use axum::http::HeaderMap;
use axum::response::Redirect;
use maud::{Html, html};
use rarog_api::extract::RawBody;
use rarog_api::types::{LetterList, ReplayRequest, Replayed};
use rarog_api::units::counted;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// Time budget for one replay request, so that the browser does not time out.
const REPLAY_TIME_LIMIT: Duration = Duration::from_secs(15);

/// The dead letters selected by a replay button.
#[derive(Deserialize)]
struct ResendForm {
    id: Option<u64>,
    /// In a cluster, the worker that stores the dead letter.
    worker: Option<String>,
    reason: Option<String>,
}

/// The result of a replay, passed in the redirect's query string.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResendOutcome {
    sent: Option<u64>,
    dead_again: u64,
    has_more: bool,
    /// The number of unresponsive workers, which may store more dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    silent: Option<usize>,
}

impl ResendOutcome {
    /// Renders the outcome, or nothing if there was no replay.
    pub fn banner(&self) -> Html {
        let is_success = self.dead_again == 0 && !self.has_more && self.sent > Some(0) && self.silent.is_none();
        html! {
            @if let Some(sent) = self.sent {
                div #outcome.banner.good[is_success].notice[!is_success] role="status" { p {
                    @if sent == 0 { "Nothing was replayed" @if self.silent.is_none() { ": those dead letters are no longer stored" } "." } @else {
                        @if self.dead_again > 0 {
                            strong { (counted(self.dead_again as usize, "dead letter")) " failed again" } " of the " (sent) " replayed. "
                            "Each failure is listed and counted as a new dead letter: fix the cause first."
                        } @else { strong { "Replayed " (counted(sent as usize, "dead letter")) "." } }
                        @if self.has_more { " More remain: replay again to continue." }
                    }
                    @if let Some(silent) = self.silent { " " (counted(silent, "worker")) " did not respond and may have more." }
                } }
            }
        }
    }
}

pub async fn replay(
    visit: Visit,
    Path(id): Path<String>,
    headers: HeaderMap,
    RawBody(body): RawBody<FORM_BYTES>,
) -> Result<Redirect, PageError> {
    let form: ResendForm = visit.form(&headers, &body)?;
    let of = PipelineVisit::of(visit, &id).await?;
    let url = urls::dead_letters(of.id());
    // Spawn a task, so that a browser disconnect cannot cancel the work between replaying and clearing.
    let sending = tokio::spawn(async move {
        let (calls, silent) = replay_requests(&of, form).await?;
        send(&of, calls).await.map(|outcome| ResendOutcome { silent: (silent > 0).then_some(silent), ..outcome })
    });
    let outcome = sending.await.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic()))?;
    Ok(Redirect::to(&urls::with_query(&url, outcome)))
}

/// Returns one request per worker with dead letters, and the number of unresponsive workers. Records that fail again
/// get higher ids and are excluded.
async fn replay_requests(
    of: &PipelineVisit,
    ResendForm { id, worker, reason }: ResendForm,
) -> Result<(Vec<ReplayRequest>, usize), PageError> {
    let call = |worker_id, after, until| ReplayRequest {
        worker_id,
        reason: reason.clone(),
        after: Some(after),
        until: Some(until),
        ..ReplayRequest::default()
    };
    if let Some(id) = id {
        return Ok((vec![call(worker, id.saturating_sub(1), id)], 0));
    }
    let found: LetterList = of.visit.rest.get(&of.path("/dlq?limit=0")).await?;
    let calls = match found.workers {
        Some(keepers) => keepers.into_iter().map(|keeper| call(Some(keeper.worker_id), 0, keeper.last_id)).collect(),
        None => vec![call(None, 0, found.last_id.unwrap_or_default())],
    };
    Ok((calls, found.silent_workers.map_or(0, |silent| silent.len())))
}

async fn send(of: &PipelineVisit, calls: Vec<ReplayRequest>) -> Result<ResendOutcome, PageError> {
    let began = Instant::now();
    let mut sent = 0;
    let mut dead_again = 0;
    for mut call in calls {
        loop {
            if began.elapsed() > REPLAY_TIME_LIMIT {
                return Ok(ResendOutcome { sent: Some(sent), dead_again, has_more: true, silent: None });
            }
            let replayed: Replayed =
                of.visit.rest.post(&of.path("/dlq/replay"), &call).await.map_err(|error| match sent {
                    0 => error,
                    _ => PageError {
                        message: format!("replay failed after {sent} dead letters: {}", error.message),
                        ..error
                    },
                })?;
            (sent, dead_again) = (sent + replayed.replayed, dead_again + replayed.dead_again);
            if !replayed.has_more {
                break;
            }
            call.after = Some(replayed.last_id);
        }
    }
    Ok(ResendOutcome { sent: Some(sent), dead_again, has_more: false, silent: None })
}

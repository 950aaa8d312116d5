//! Dead letters: records that could not be used, kept by the worker at which that happened.
//!
//! They are asked for by the id of their pipeline, and stay when that moves on. What is sent again is cleared when everything that
//! it causes at once is put out, so a worker that dies meanwhile repeats it.

use super::LocalPipelines;
use super::inspection::LocalState;
use crate::agent::engine::Refused;
use crate::api::error::ApiError;
use crate::api::extract::{OptionalJsonBody, PathParams, QueryParams};
use crate::api::limits::{BATCH_BODY_BYTES, PAGE_DEFAULT, PAGE_ENTRIES};
use crate::model::ids::{PipelineKey, Uuid};
use crate::model::redaction::without_url_secrets;
use crate::seams::Pending;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// Letters that one call sends again at the most.
pub const AGAIN_AT_ONCE: usize = 500;

/// Reasons for which a record never came in: another program may take it. The others were taken in, and have caused what they could.
const NEVER_CAME_IN: [&str; 8] =
    ["bad_json", "not_object", "no_type", "bad_event_time", "bad_field", "bad_text", "no_array", "future"];

/// The reason of outputs that a server does not take.
const UNDELIVERABLE: &str = "undeliverable";

/// Can records that died for this reason be sent again?
pub fn can_come_again(reason: &str) -> bool {
    NEVER_CAME_IN.contains(&reason)
}

/// A record that could not be used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter {
    /// Rises from letter to letter of a worker.
    pub id: u64,
    /// When it was written, RFC 3339.
    pub timestamp: String,
    /// `bad_json`, `late`, … (docs/dead-letters.md).
    pub reason: String,
    /// What is wrong, in words.
    pub detail: String,
    /// Where it came in.
    pub connector: Option<String>,
    /// The topic of a message.
    pub topic: Option<String>,
    /// Where its line begins in a file, in bytes.
    pub position: Option<u64>,
    /// The stream that met it, if it got that far.
    pub stream: Option<String>,
    /// Its bytes; what is no UTF-8 in them is replaced.
    pub raw: String,
    /// Its bytes, if they are no UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw_hex: Option<String>,
    /// How long it was, if this is only its beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw_bytes: Option<u64>,
    /// The worker that keeps it, if a cluster tells of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<String>,
}

impl Letter {
    /// As people may see it: what it says of a server holds the path of a webhook.
    fn shown(mut self) -> Letter {
        if self.reason == UNDELIVERABLE {
            self.detail = without_url_secrets(&self.detail);
        }
        self
    }

    /// The record as it came.
    pub fn bytes(&self) -> Vec<u8> {
        let Some(hex) = &self.raw_hex else { return self.raw.clone().into_bytes() };
        let byte = |pair: &[u8]| std::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
        hex.as_bytes().chunks(2).filter_map(byte).collect()
    }
}

/// Which letters are meant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Those with this reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Those behind this id, the oldest of them first; without it the newest are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Those up to this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Those that can be sent again.
    #[serde(default)]
    pub replayable: bool,
    /// So many at the most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

impl Selection {
    /// Is this one meant?
    pub fn takes(&self, id: u64, reason: &str) -> bool {
        self.reason.as_ref().is_none_or(|wanted| wanted == reason)
            && self.after.is_none_or(|after| id > after)
            && self.until.is_none_or(|until| id <= until)
            && (!self.replayable || can_come_again(reason))
    }

    /// Fails if more are meant than a page may have.
    pub fn check(&self) -> Result<(), ApiError> {
        match self.limit {
            Some(limit) if limit > PAGE_ENTRIES => {
                Err(ApiError::bad_request(format!("limit {limit} is more than {PAGE_ENTRIES}, the most of a page")))
            }
            _ => Ok(()),
        }
    }

    /// The same as the query of a path.
    pub fn query(&self) -> String {
        let mut query = format!("replayable={}", self.replayable);
        let mut add = |name: &str, value: Option<String>| {
            query.extend(value.map(|value| format!("&{name}={value}")));
        };
        // Reasons are words: whatever else is asked for is no reason that any letter has.
        let word = |reason: &String| reason.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
        add("reason", self.reason.as_ref().map(word));
        add("after", self.after.map(|id| id.to_string()));
        add("until", self.until.map(|id| id.to_string()));
        add("limit", self.limit.map(|limit| limit.to_string()));
        query
    }

    /// What one call sends again.
    pub fn to_send(self) -> Selection {
        let limit = self.limit.unwrap_or(AGAIN_AT_ONCE).min(AGAIN_AT_ONCE);
        Selection { after: self.after.or(Some(0)), replayable: true, limit: Some(limit), ..self }
    }
}

/// Letters with one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReasonCount {
    pub reason: String,
    pub count: u64,
    /// When the first was written, RFC 3339.
    pub first: String,
    /// When the last was.
    pub last: String,
}

/// What there is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterPage {
    /// Letters that are kept.
    pub total: u64,
    /// The id of the newest.
    pub last_id: u64,
    /// They by reason.
    pub reasons: Vec<ReasonCount>,
    /// Letters that had to make room for newer ones, by reason.
    pub dropped: Vec<ReasonCount>,
    /// Those that were asked for, in the order in which they were written.
    pub entries: Vec<Letter>,
    /// More of those that were asked for follow the last, or come before the first.
    pub has_more: bool,
}

/// Adds up letters by reason.
pub fn add(sums: &mut Vec<ReasonCount>, more: &ReasonCount) {
    let Some(sum) = sums.iter_mut().find(|sum| sum.reason == more.reason) else {
        sums.push(more.clone());
        return;
    };
    sum.count += more.count;
    // RFC 3339 in UTC: the order of texts is that of times.
    if more.first < sum.first {
        sum.first.clone_from(&more.first);
    }
    if more.last > sum.last {
        sum.last.clone_from(&more.last);
    }
}

/// What became of letters that were sent again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replayed {
    pub replayed: u64,
    /// How many dead letters they have become.
    pub dead_again: u64,
    /// The id of the last of them.
    pub last_id: u64,
    /// There are more to be sent.
    pub has_more: bool,
}

/// Keeps dead letters. What reads or clears them waits for the disk.
pub trait Letters: Send + Sync {
    /// What there is of a pipeline, wherever that runs now.
    fn find(&self, pipeline: Uuid, selection: &Selection) -> io::Result<LetterPage>;
    /// Removes letters; how many.
    fn clear(&self, pipeline: Uuid, selection: &Selection) -> io::Result<u64>;
    /// Sends letters the way that they came; when all is through, how many dead letters they have become.
    fn send_again(&self, pipeline: &PipelineKey, letters: Vec<Letter>) -> Pending<'static, Result<u64, Refused>>;
}

/// Waits until nobody else in this process sends letters of a pipeline again: both would find the same ones.
pub(crate) async fn turn_to_send(pipeline: Uuid) -> OwnedMutexGuard<()> {
    static TURNS: Mutex<BTreeMap<Uuid, Arc<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());
    let turn = {
        let mut turns = TURNS.lock();
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        turns.entry(pipeline).or_default().clone()
    };
    turn.lock_owned().await
}

/// Does something that waits for the disk.
async fn on_disk<T: Send + 'static>(
    local: &Arc<dyn LocalPipelines>,
    act: impl FnOnce(&dyn Letters) -> io::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let local = local.clone();
    let done = tokio::task::spawn_blocking(move || act(local.letters())).await;
    done.unwrap_or_else(|_| Err(io::Error::other("it has met an error of rarog itself"))).map_err(|error| {
        let message = format!("cannot read or change the dead letters on this worker: {error}");
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "storage_error", message)
    })
}

/// The pipeline may have moved on: its letters are still here.
fn id_of(text: &str) -> Result<Uuid, ApiError> {
    Uuid::parse_str(text).map_err(|_| ApiError::no_pipeline(text))
}

pub(super) async fn list(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(selection): QueryParams<Selection>,
) -> Result<Json<LetterPage>, ApiError> {
    selection.check()?;
    let (id, limit) = (id_of(&id)?, selection.limit.unwrap_or(PAGE_DEFAULT));
    let selection = Selection { limit: Some(limit), ..selection };
    let mut found = on_disk(&local, move |letters| letters.find(id, &selection)).await?;
    found.entries = found.entries.into_iter().map(Letter::shown).collect();
    Ok(Json(found))
}

pub(super) async fn clear(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    QueryParams(selection): QueryParams<Selection>,
) -> Result<Json<Value>, ApiError> {
    selection.check()?;
    let id = id_of(&id)?;
    let cleared = on_disk(&local, move |letters| letters.clear(id, &selection)).await?;
    Ok(Json(json!({"cleared": cleared})))
}

/// What to send again.
#[derive(Debug, Default, Deserialize)]
pub(super) struct ResendRequest {
    /// Letters that another worker keeps; without them, those of this one are sent and cleared.
    entries: Option<Vec<Letter>>,
    #[serde(flatten)]
    selection: Selection,
}

pub(super) async fn replay(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
    OptionalJsonBody(again): OptionalJsonBody<ResendRequest, BATCH_BODY_BYTES>,
) -> Result<Json<Replayed>, ApiError> {
    let (key, ResendRequest { entries, selection }) = (local.key(&id)?, again.unwrap_or_default());
    if let Some(entries) = entries {
        let (replayed, last_id) = (entries.len() as u64, entries.last().map_or(0, |letter| letter.id));
        let dead_again = send(&*local, &key, entries).await?;
        return Ok(Json(Replayed { replayed, dead_again, last_id, has_more: false }));
    }
    let (id, selection) = (id_of(&id)?, selection.to_send());
    let (wanted, _turn) = (selection.clone(), turn_to_send(id).await);
    let LetterPage { entries, has_more, .. } = on_disk(&local, move |letters| letters.find(id, &wanted)).await?;
    let Some(last_id) = entries.last().map(|letter| letter.id) else { return Ok(Json(Replayed::default())) };
    let replayed = entries.len() as u64;
    let dead_again = send(&*local, &key, entries).await?;
    let sent = Selection { until: Some(last_id), limit: None, ..selection };
    on_disk(&local, move |letters| letters.clear(id, &sent)).await?;
    Ok(Json(Replayed { replayed, dead_again, last_id, has_more }))
}

async fn send(local: &dyn LocalPipelines, key: &PipelineKey, letters: Vec<Letter>) -> Result<u64, ApiError> {
    local.letters().send_again(key, letters).await.map_err(|refused| match refused {
        Refused::Unknown(key) => ApiError::no_pipeline(&key.name),
        other => ApiError::new(StatusCode::CONFLICT, "not_accepted", other.to_string()),
    })
}

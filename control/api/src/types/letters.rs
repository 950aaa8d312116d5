//! Dead letters: records that a pipeline could not process.

use crate::limits::{PAGE_DEFAULT, PAGE_ENTRIES};
use crate::types::SilentWorker;
use rarog_model::ids::Uuid;
use rarog_model::redaction::without_url_secrets;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A dead letter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Letter {
    /// Increases with every dead letter on a worker.
    pub id: u64,
    /// When it was written, in RFC 3339.
    pub timestamp: String,
    /// For example `bad_json` or `late`.
    pub reason: String,
    /// A description of the error.
    pub detail: String,
    /// The connector that received the record.
    pub connector: Option<String>,
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// Byte offset of its line in a file, or its offset in the partition.
    pub position: Option<u64>,
    /// The stream that rejected it, if it reached one.
    pub stream: Option<String>,
    /// The payload, with invalid UTF-8 replaced.
    pub raw: String,
    /// The payload in hexadecimal, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raw_hex: Option<String>,
    /// The original length, if the payload was truncated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raw_bytes: Option<u64>,
    /// For `undeliverable`, `no_table` and `no_answer`, what a replay needs besides the payload. Its format is internal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// Coordinators only: the worker that stores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<String>,
    /// Coordinators only: the replica that wrote it, unless the pipeline has only ever had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica: Option<u16>,
}

/// The pipelines whose dead letters a worker stores.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LetterOwners {
    /// Includes pipelines that have moved and replicas that were removed.
    pub pipeline_ids: Vec<Uuid>,
}

/// Query parameters that select dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
pub struct Selection {
    /// Only this reason, for example `bad_json`.
    pub reason: Option<String>,
    /// Only ids greater than this, oldest first. By default the newest are returned.
    pub after: Option<u64>,
    /// Only ids up to and including this.
    pub until: Option<u64>,
    /// Only dead letters that can be replayed.
    #[serde(default)]
    pub replayable: bool,
    /// Maximum number of dead letters.
    #[schemars(range(max = PAGE_ENTRIES))]
    pub limit: Option<usize>,
}

/// The number of dead letters with one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LetterSum")]
pub struct ReasonCount {
    pub reason: String,
    pub count: u64,
    /// When the first was written, in RFC 3339.
    pub first: String,
    /// When the last was written, in RFC 3339.
    pub last: String,
}

/// The dead letters of a pipeline.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Letters")]
pub struct LetterList {
    /// Number of stored dead letters.
    pub total: u64,
    /// Workers only: the id of the newest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_id: Option<u64>,
    /// The stored dead letters by reason.
    pub reasons: Vec<ReasonCount>,
    /// Dead letters that were evicted to make room, by reason.
    pub dropped: Vec<ReasonCount>,
    /// The selected dead letters, oldest first.
    pub entries: Vec<Letter>,
    /// Whether the limit cut the selection short.
    pub has_more: bool,
    /// Coordinators only: the workers that store any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workers: Option<Vec<WorkerLetters>>,
    /// Coordinators only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_workers: Option<Vec<SilentWorker>>,
}

/// How many dead letters of a pipeline one worker stores.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerLetters {
    pub worker_id: String,
    pub total: u64,
    /// The id of the newest.
    pub last_id: u64,
}

/// The result of deleting dead letters.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Cleared")]
pub struct LettersCleared {
    pub cleared: u64,
    /// Coordinators only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_workers: Option<Vec<SilentWorker>>,
}

/// Selects the dead letters to replay.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Again")]
pub struct ReplayRequest {
    /// Coordinators only: the worker that stores them. By default, the one that runs the pipeline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<String>,
    /// Workers only: dead letters from another worker. If omitted, this worker's own are replayed and deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    // Coordinators accept any value here.
    #[schemars(with = "Option<serde_json::Value>")]
    pub entries: Option<Vec<Letter>>,
    /// Only this reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Only ids greater than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Only ids up to and including this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Maximum number of dead letters. One request replays at most 500.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Replayed {
    pub replayed: u64,
    /// Number of new dead letters that the replay caused.
    pub dead_again: u64,
    /// The id of the last replayed dead letter.
    pub last_id: u64,
    /// Whether more remain to be replayed.
    pub has_more: bool,
}

/// Reasons for rejection at intake, where an edited program may accept the record. Other dead letters have already been
/// processed.
const REPLAYABLE_REASONS: [&str; 10] = [
    "bad_json",
    "not_object",
    "no_type",
    "bad_event_time",
    "bad_field",
    "bad_text",
    "no_array",
    "future",
    "bad_payload",
    "unknown_alias",
];

/// The reason for outputs that a server rejects.
pub const UNDELIVERABLE: &str = "undeliverable";

pub const NO_TABLE: &str = "no_table";

pub const NO_ANSWER: &str = "no_answer";

/// Returns whether dead letters with this reason are replayed by a request for the reason `selected`. Outputs, and keys that
/// a server may not know, are sent again only on explicit request.
pub fn is_replayable(reason: &str, selected: Option<&str>) -> bool {
    REPLAYABLE_REASONS.contains(&reason)
        || reason == NO_TABLE
        || [UNDELIVERABLE, NO_ANSWER].contains(&reason) && selected == Some(reason)
}

/// Maximum number of dead letters replayed per request.
pub const REPLAY_BATCH_LIMIT: usize = 500;

impl Letter {
    /// Redacts the detail for display, since it can contain a webhook's secret path.
    pub fn redacted(mut self) -> Letter {
        if self.reason == UNDELIVERABLE {
            self.detail = without_url_secrets(&self.detail);
        }
        self
    }

    /// Returns the original payload.
    pub fn bytes(&self) -> Vec<u8> {
        let Some(hex) = &self.raw_hex else { return self.raw.clone().into_bytes() };
        let byte = |pair: &[u8]| std::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
        hex.as_bytes().chunks(2).filter_map(byte).collect()
    }
}

impl Selection {
    /// Returns whether a dead letter matches this selection.
    pub fn matches(&self, id: u64, reason: &str) -> bool {
        self.reason.as_ref().is_none_or(|wanted| wanted == reason)
            && self.after.is_none_or(|after| id > after)
            && self.until.is_none_or(|until| id <= until)
            && (!self.replayable || is_replayable(reason, self.reason.as_deref()))
    }

    /// Fails if the limit exceeds the maximum page size.
    pub fn check(&self) -> Result<(), String> {
        match self.limit {
            Some(limit) if limit > PAGE_ENTRIES => {
                Err(format!("limit {limit} exceeds the maximum page size of {PAGE_ENTRIES}"))
            }
            _ => Ok(()),
        }
    }

    /// Encodes the selection as a URL query string.
    pub fn query(&self) -> String {
        let mut query = format!("replayable={}", self.replayable);
        let mut add = |name: &str, value: Option<String>| {
            query.extend(value.map(|value| format!("&{name}={value}")));
        };
        // Valid reasons are identifiers, so other characters can be dropped.
        let word = |reason: &String| reason.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
        add("reason", self.reason.as_ref().map(word));
        add("after", self.after.map(|id| id.to_string()));
        add("until", self.until.map(|id| id.to_string()));
        add("limit", self.limit.map(|limit| limit.to_string()));
        query
    }
}

impl ReplayRequest {
    /// The dead letters that this request replays.
    pub fn selection(&self) -> Selection {
        let limit = self.limit.unwrap_or(REPLAY_BATCH_LIMIT).min(REPLAY_BATCH_LIMIT);
        Selection {
            reason: self.reason.clone(),
            after: self.after.or(Some(0)),
            until: self.until,
            replayable: true,
            limit: Some(limit),
        }
    }
}

impl LetterList {
    /// Merges the results of several stores for one selection.
    pub fn merged(lists: impl IntoIterator<Item = LetterList>, selection: &Selection) -> LetterList {
        let mut all = LetterList::default();
        for list in lists {
            all.total += list.total;
            all.has_more |= list.has_more;
            for sum in &list.reasons {
                add_reason(&mut all.reasons, sum);
            }
            for sum in &list.dropped {
                add_reason(&mut all.dropped, sum);
            }
            all.entries.extend(list.entries);
            if let Some(silent) = list.silent_workers {
                all.silent_workers.get_or_insert_default().extend(silent);
            }
        }
        // Ids are timestamps.
        all.entries.sort_by_key(|letter| letter.id);
        let limit = selection.limit.unwrap_or(PAGE_DEFAULT);
        let over = all.entries.len().saturating_sub(limit);
        all.has_more |= over > 0;
        // With an `after` cursor, keep the oldest entries. Otherwise keep the newest.
        if selection.after.is_some() {
            all.entries.truncate(limit)
        } else {
            _ = all.entries.drain(..over)
        }
        all
    }
}

/// Adds `more` to the per-reason counts.
pub fn add_reason(sums: &mut Vec<ReasonCount>, more: &ReasonCount) {
    let Some(sum) = sums.iter_mut().find(|sum| sum.reason == more.reason) else {
        sums.push(more.clone());
        return;
    };
    sum.count += more.count;
    // RFC 3339 timestamps in UTC sort lexicographically.
    if more.first < sum.first {
        sum.first.clone_from(&more.first);
    }
    if more.last > sum.last {
        sum.last.clone_from(&more.last);
    }
}

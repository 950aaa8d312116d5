//! Dead letters: records that a pipeline could not process.

use super::SilentWorker;
use crate::api::limits::PAGE_ENTRIES;
use crate::model::ids::Uuid;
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
    /// Workers only: every replica receives these `entries`, and keeps the records with its own keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub to_all_replicas: bool,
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

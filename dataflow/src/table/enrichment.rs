//! The requests that `.enrich` makes of the host, and their answers.

use rarog_columns::json;
use rarog_plan::plan::NodeId;
use rarog_plan::value::{Map, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The values of `enrich_status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AnswerStatus {
    /// The server responded.
    Ok,
    /// The response was cached from an earlier record.
    Cached,
    /// The request failed, or the server does not know the key.
    Error,
    /// The request timed out.
    Timeout,
}

/// The response for one record.
#[derive(Clone, Debug, PartialEq)]
pub struct EnrichAnswer {
    pub status: AnswerStatus,
    pub latency_ms: u32,
    /// The fields, or an error message.
    pub fields: Result<Arc<Map>, Arc<str>>,
}

impl EnrichAnswer {
    /// Creates a failed response.
    pub fn error(reason: &str) -> EnrichAnswer {
        EnrichAnswer { status: AnswerStatus::Error, latency_ms: 0, fields: Err(reason.into()) }
    }

    /// Creates a response from cached fields.
    pub fn cached(fields: Arc<Map>) -> EnrichAnswer {
        EnrichAnswer { status: AnswerStatus::Cached, latency_ms: 0, fields: Ok(fields) }
    }

    /// Extracts the `wanted` fields from a JSON object.
    pub fn of_json(json: &[u8], wanted: &[Arc<str>]) -> EnrichAnswer {
        let text =
            std::str::from_utf8(json).ok().filter(|text| serde_json::from_str::<serde_json::Value>(text).is_ok());
        let Some(Value::Map(all)) = text.map(|text| json::value::read(text.trim(), &Default::default())) else {
            return EnrichAnswer::error("the response is not a JSON object");
        };
        let fields = wanted.iter().filter_map(|name| Some((name.clone(), all.get(name)?.clone()))).collect();
        EnrichAnswer { status: AnswerStatus::Ok, latency_ms: 0, fields: Ok(Arc::new(fields)) }
    }

    pub(crate) fn status_name(&self) -> &'static str {
        match self.status {
            AnswerStatus::Ok => "ok",
            AnswerStatus::Cached => "cached",
            AnswerStatus::Error => "error",
            AnswerStatus::Timeout => "timeout",
        }
    }
}

/// The requests of an `.enrich` for one chunk.
pub struct EnrichRequest {
    /// The requesting node.
    pub node: NodeId,
    /// The number of the chunk.
    pub chunk: u64,
    /// The key of each record as a string, or `None` for null.
    pub keys: Vec<Option<Arc<str>>>,
    /// Callback that takes one response per key. It may be called from any thread.
    pub reply: Box<dyn FnOnce(Vec<EnrichAnswer>) + Send>,
}

impl EnrichRequest {
    /// Fails the request for all records.
    pub fn fail(self, reason: &str) {
        (self.reply)(vec![EnrichAnswer::error(reason); self.keys.len()]);
    }
}

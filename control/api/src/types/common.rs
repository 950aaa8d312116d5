//! Bodies that several endpoints share.

use crate::types::DiagnosticView;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of every error response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error")]
pub struct ErrorBody {
    /// What is wrong and how to fix it.
    pub error: String,
    /// A machine-readable code, or the HTTP status number if there is no more specific one.
    #[serde(default)]
    pub code: String,
    /// How long to wait before retrying a rate-limited request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_seconds: Option<u64>,
    /// All diagnostics, if a program does not compile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diagnostics: Option<Vec<DiagnosticView>>,
}

/// The position of a page within a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pagination {
    /// Number of entries on all pages.
    pub total: usize,
    /// Maximum number of entries on this page.
    pub limit: usize,
    /// Number of entries before this page.
    pub offset: usize,
    /// Whether more entries follow.
    pub has_more: bool,
}

/// Confirms a deletion.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Deleted {
    pub deleted: bool,
}

/// A worker that did not respond. Its data is missing from the response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SilentWorker {
    pub worker_id: String,
    /// Why the request to it failed.
    pub reason: String,
}

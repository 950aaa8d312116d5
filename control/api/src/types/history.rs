//! Revisions of groups, the audit log and cluster backups.

use crate::types::{ConnectorView, Moment, Pagination};
use rarog_model::group_request::GroupRequest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupHistory {
    /// Oldest first. The last one is current.
    pub revisions: Vec<RevisionView>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Revision")]
pub struct RevisionView {
    pub revision: u64,
    /// When it was replaced; null for the current one.
    pub until: Option<Moment>,
    pub group: GroupRequest,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RollbackRequest {
    /// By default, the one before the current revision.
    #[serde(default)]
    pub revision: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditLog {
    /// Newest first.
    pub entries: Vec<AuditEntry>,
    pub pagination: Pagination,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    pub at: Moment,
    /// The name of the API key.
    pub key: String,
    /// The client's IP address.
    pub address: String,
    /// The method and path of the request, and what it has changed.
    pub action: String,
}

/// Everything that is deployed, with its secrets.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ClusterDefinitions {
    pub connectors: Vec<ConnectorView>,
    /// In the order of their deployment.
    pub groups: Vec<GroupRequest>,
}

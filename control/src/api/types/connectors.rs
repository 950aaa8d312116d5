//! Connectors registered with the cluster. These types are not `Debug`, because requests contain secrets.

use super::Pagination;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A page of registered connectors.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Connectors")]
pub struct RegisteredConnectors {
    pub connectors: Vec<ConnectorView>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// A connector that programs can use without declaring it. Responses show `***` in place of secrets.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Connector")]
pub struct ConnectorView {
    /// Unique within the cluster.
    pub name: String,
    /// For example `mqtt`.
    pub connector_type: String,
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// The new definition of a connector. A redacted parameter that is sent back keeps its stored value.
#[derive(Clone, Deserialize, JsonSchema)]
#[schemars(rename = "ConnectorChange")]
pub struct ConnectorUpdate {
    /// If given, it must match the name in the path.
    pub name: Option<String>,
    pub connector_type: String,
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    pub description: Option<String>,
}

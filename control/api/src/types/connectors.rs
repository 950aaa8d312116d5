//! Connectors registered with the cluster. These types are not `Debug`, because requests contain secrets.

use crate::types::{Pagination, SilentWorker};
use rarog_model::spec::ConnectorSpec;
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

/// The results of testing a connector from each worker.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorTests {
    pub tests: Vec<ConnectorTest>,
    /// The workers that could not run the test.
    pub untested: Vec<SilentWorker>,
}

/// The result of testing a connector. Steps that do not apply to it are left out.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorTest {
    /// Coordinators only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<String>,
    pub passed: Vec<ConnectorStep>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<FailedStep>,
}

/// The first step of a connector's test that has failed.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct FailedStep {
    pub step: ConnectorStep,
    pub reason: String,
}

/// A step on the way to a working connector.
#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectorStep {
    Name,
    Connection,
    Tls,
    Login,
    Rights,
    Topic,
}

impl ConnectorStep {
    pub fn name(self) -> &'static str {
        ["name", "connection", "TLS", "login", "rights", "topic"][self as usize]
    }
}

/// The state of one connector of a pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorHealth {
    pub connector_name: String,
    pub connector_type: String,
    pub connected: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    pub messages_received: u64,
    /// Counts confirmed messages only.
    #[serde(default)]
    pub messages_sent: u64,
    /// Exactly-once messages that may have been delivered twice.
    #[serde(default)]
    pub messages_maybe_repeated: u64,
    /// Outputs that a Prometheus has refused because it has had them before.
    #[serde(default)]
    pub refused_repeats: u64,
    /// How often the broker has lost the input session, and with it the messages that waited there.
    #[serde(default)]
    pub sessions_lost: u64,
    pub seconds_since_last_message: u64,
}

impl ConnectorView {
    pub fn of(spec: &ConnectorSpec) -> ConnectorView {
        let ConnectorSpec { name, connector_type, params, description } = spec.redacted();
        ConnectorView { name, connector_type, params, description }
    }
}

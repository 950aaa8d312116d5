//! The specs of pipeline groups and connectors, as users have submitted them.

use crate::redaction::without_url_secrets;
use crate::settings::PipelineSettings;
pub use rarog_lang::redaction::{HIDDEN, SECRET_PARAMS, URL_PARAMS};
use rarog_lang::variables::is_variable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Pipelines that are deployed together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSpec {
    /// Name, unique in the cluster.
    pub name: String,
    /// Its pipelines, in the order in which they are placed.
    pub pipelines: Vec<PipelineSpec>,
    /// Where injected events go.
    #[serde(default)]
    pub routes: Vec<RouteSpec>,
}

impl GroupSpec {
    pub fn pipeline(&self, name: &str) -> Option<&PipelineSpec> {
        self.pipelines.iter().find(|pipeline| *pipeline.name == *name)
    }
}

/// One pipeline of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PipelineSpec {
    /// Unique within the group.
    pub name: Arc<str>,
    /// The VPL program.
    pub source: Arc<str>,
    /// The preferred worker.
    pub worker_affinity: Option<String>,
    pub replicas: u16,
    /// The field by which Varpulis's clients tell its workers apart. With several `replicas`, they await their merge.
    pub partition_key: Option<String>,
    #[serde(default)]
    pub settings: PipelineSettings,
}

impl PipelineSpec {
    /// Returns a pipeline with one replica and default settings.
    pub fn new(name: &str, source: &str) -> PipelineSpec {
        PipelineSpec {
            name: name.into(),
            source: source.into(),
            worker_affinity: None,
            replicas: 1,
            partition_key: None,
            settings: PipelineSettings::default(),
        }
    }

    /// Returns the partition key if there are several replicas to partition records among.
    pub fn effective_key(&self) -> Option<&str> {
        self.partition_key.as_deref().filter(|_| self.replicas > 1)
    }

    /// Returns whether both specs partition input identically, so that their sessions are compatible. The key is
    /// irrelevant for a single replica.
    pub fn divides_like(&self, other: &PipelineSpec) -> bool {
        self.replicas == other.replicas && (self.replicas == 1 || self.partition_key == other.partition_key)
    }
}

/// Routes injected events to a pipeline by their type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteSpec {
    /// A pipeline name or `_external`.
    pub from_pipeline: String,
    pub to_pipeline: String,
    /// Each is an event type, `Prefix*` or `*`.
    #[serde(default)]
    pub event_types: Vec<String>,
    /// Stored and returned, but not used.
    #[serde(default, alias = "nats_subject")]
    pub mqtt_topic: Option<String>,
}

/// A connector that programs can use without declaring it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorSpec {
    /// Name, unique in the cluster.
    pub name: String,
    /// `mqtt`, `http`, `console`, …
    pub connector_type: String,
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    #[serde(default)]
    pub description: Option<String>,
}

impl ConnectorSpec {
    /// Returns whether they differ at most in their names and descriptions.
    pub fn connects_like(&self, other: &ConnectorSpec) -> bool {
        self.connector_type == other.connector_type && self.params == other.params
    }

    /// Returns a copy with secrets redacted, for responses and logs. Variable references are kept.
    pub fn redacted(&self) -> ConnectorSpec {
        let mut shown = self.clone();
        for (name, value) in &mut shown.params {
            if SECRET_PARAMS.contains(&name.as_str()) && !is_variable(value) || is_pem(value) {
                *value = HIDDEN.into();
            } else if URL_PARAMS.contains(&name.as_str()) {
                *value = without_url_secrets(value);
            }
        }
        shown
    }
}

impl std::fmt::Debug for ConnectorSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown = self.redacted();
        let mut form = f.debug_struct("ConnectorSpec");
        form.field("name", &shown.name).field("connector_type", &shown.connector_type);
        form.field("params", &shown.params).field("description", &shown.description).finish()
    }
}

/// Returns whether a file parameter holds the content of the file, which may be a private key.
pub fn is_pem(value: &str) -> bool {
    value.contains("-----BEGIN ")
}

/// The names that [`check_name`] accepts, as a pattern for OpenAPI schemas.
pub const NAME_PATTERN: &str = "^[A-Za-z0-9_.-]{1,128}$";

/// The maximum number of replicas per pipeline.
pub const REPLICAS: u16 = 64;

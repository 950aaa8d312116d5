//! The spec of a `PipelineGroup` resource. Its schema is in `packaging/helm/rarog/crds`.

use rarog_model::group_request::{GroupRequest, PipelineRequest, RequestedSettings};
use rarog_model::spec::{ConnectorSpec, RouteSpec};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupManifest {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pipelines: Vec<ManifestPipeline>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<RouteSpec>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connectors: Vec<ManifestConnector>,
    /// `false` accepts edits that lose something.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_state: Option<bool>,
}

/// The settings have the same names as in `group.toml`.
#[derive(Debug, Serialize, Deserialize)]
struct ManifestPipeline {
    name: Arc<str>,
    source: Arc<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    affinity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition_key: Option<String>,
    #[serde(flatten)]
    settings: RequestedSettings,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ManifestConnector {
    pub name: String,
    pub r#type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Strings, numbers and booleans.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, Value>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_params: BTreeMap<String, SecretKeyRef>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SecretKeyRef {
    pub name: String,
    pub key: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ManifestResource<'m> {
    api_version: &'m str,
    kind: &'m str,
    metadata: BTreeMap<&'m str, &'m str>,
    spec: &'m GroupManifest,
}

impl ManifestConnector {
    pub fn without_secrets(&self) -> ConnectorSpec {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
        let params = self.params.iter().map(|(name, value)| (name.clone(), text(value))).collect();
        ConnectorSpec {
            name: self.name.clone(),
            connector_type: self.r#type.clone(),
            params,
            description: self.description.clone(),
        }
    }
}

impl GroupManifest {
    pub fn new(group: GroupRequest, connectors: Vec<ManifestConnector>) -> GroupManifest {
        let pipeline =
            |PipelineRequest { name, source, worker_affinity: affinity, replicas, partition_key, settings, .. }| {
                ManifestPipeline {
                    name,
                    source,
                    affinity,
                    replicas: (replicas != 1).then_some(replicas),
                    partition_key,
                    settings,
                }
            };
        GroupManifest {
            pipelines: group.pipelines.into_iter().map(pipeline).collect(),
            routes: group.routes,
            connectors,
            keep_state: None,
        }
    }

    pub fn into_request(self, name: &str) -> GroupRequest {
        let pipeline =
            |ManifestPipeline { name, source, affinity, replicas, partition_key, settings }| PipelineRequest {
                name,
                source,
                constants: Default::default(),
                worker_affinity: affinity,
                replicas: replicas.unwrap_or(1),
                partition_key,
                settings,
            };
        GroupRequest {
            name: name.into(),
            pipelines: self.pipelines.into_iter().map(pipeline).collect(),
            routes: self.routes,
            constants: Default::default(),
        }
    }

    /// Returns the whole resource as a YAML document.
    pub fn to_yaml(&self, name: &str) -> String {
        let resource = ManifestResource {
            api_version: "rarog.dev/v1alpha1",
            kind: "PipelineGroup",
            metadata: [("name", name)].into(),
            spec: self,
        };
        format!("---\n{}", serde_saphyr::to_string(&resource).expect("all keys are strings"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// kubectl reads YAML 1.1, in which these texts would be booleans, numbers or null.
    #[test]
    fn texts_stay_texts() {
        for text in ["on", "No", "y", "null", "~", "1883", "1_000", "0o17", "010", "1e3"] {
            let spec = json!({"connectors": [{"name": "c", "type": "mqtt", "params": {text: text}}]});
            let yaml = serde_json::from_value::<GroupManifest>(spec).expect("it is a manifest").to_yaml("g");
            assert!(yaml.replace('\'', "\"").contains(&format!("\"{text}\": \"{text}\"")), "{yaml}");
        }
    }
}

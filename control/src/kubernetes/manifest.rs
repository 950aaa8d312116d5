//! The spec of a `PipelineGroup` resource. Its schema is in `packaging/helm/rarog/crds`.

use crate::model::group_request::{GroupRequest, PipelineRequest, RequestedSettings};
use crate::model::spec::{ConnectorSpec, PipelineSpec, RouteSpec};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupManifest {
    pipelines: Vec<ManifestPipeline>,
    routes: Vec<RouteSpec>,
    pub connectors: Vec<ManifestConnector>,
    /// `false` accepts edits that lose something.
    pub keep_state: Option<bool>,
}

/// The settings have the same names as in `group.toml`.
#[derive(Debug, Serialize, Deserialize)]
struct ManifestPipeline {
    name: Arc<str>,
    source: Arc<str>,
    affinity: Option<String>,
    replicas: Option<u16>,
    partition_key: Option<String>,
    #[serde(flatten)]
    settings: RequestedSettings,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ManifestConnector {
    pub name: String,
    pub r#type: String,
    pub description: Option<String>,
    /// Strings, numbers and booleans.
    pub params: BTreeMap<String, Value>,
    pub secret_params: BTreeMap<String, SecretKeyRef>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SecretKeyRef {
    pub name: String,
    pub key: String,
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
        let pipeline = |PipelineRequest { spec, settings }| {
            let PipelineSpec { name, source, worker_affinity: affinity, replicas, partition_key } = spec;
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
                spec: PipelineSpec {
                    name,
                    source,
                    worker_affinity: affinity,
                    replicas: replicas.unwrap_or(1),
                    partition_key,
                },
                settings,
            };
        GroupRequest {
            name: name.into(),
            pipelines: self.pipelines.into_iter().map(pipeline).collect(),
            routes: self.routes,
        }
    }

    /// Returns the whole resource as a YAML document.
    pub fn to_yaml(&self, name: &str) -> String {
        let mut out = String::from("---\napiVersion: rarog.dev/v1alpha1\nkind: PipelineGroup");
        write_yaml(&mut out, &json!({"metadata": {"name": name}, "spec": self}), "\n", false);
        out + "\n"
    }
}

/// YAML forbids these characters, or reads them as line breaks.
fn needs_escape(character: char) -> bool {
    character.is_control() || ['\u{2028}', '\u{2029}', '\u{feff}', '\u{fffe}', '\u{ffff}'].contains(&character)
}

fn quoted(text: &str) -> String {
    let escape = |of: char| if needs_escape(of) { format!("\\u{:04x}", u32::from(of)) } else { of.into() };
    json!(text).to_string().chars().map(escape).collect()
}

/// `indent` is a line break with the indentation of the children. Null and empty fields are omitted.
fn write_yaml(out: &mut String, value: &Value, indent: &str, is_item: bool) {
    let deeper = format!("{indent}  ");
    match value {
        Value::Object(fields) => {
            let mut fields: Vec<_> =
                fields.iter().filter(|(_, value)| ![json!(null), json!([]), json!({})].contains(value)).collect();
            fields.sort_by_key(|(key, _)| (*key != "name", *key == "source"));
            for (index, (key, value)) in fields.into_iter().enumerate() {
                // YAML 1.1 reads some words as booleans or null.
                let is_keyword = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&&**key);
                let is_plain =
                    !is_keyword && !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
                *out += if is_item && index == 0 { " " } else { indent };
                *out += &format!("{}:", if is_plain { key.clone() } else { quoted(key) });
                write_yaml(out, value, &deeper, false);
            }
        }
        Value::Array(items) => {
            for item in items {
                *out += &format!("{indent}-");
                write_yaml(out, item, &deeper, true);
            }
        }
        Value::String(text)
            if text.ends_with('\n') && !text.chars().any(|of| needs_escape(of) && !"\n\t".contains(of)) =>
        {
            *out += " |2+";
            for line in text.lines() {
                *out += &if line.is_empty() { "\n".into() } else { format!("{indent}{line}") };
            }
        }
        Value::String(text) => *out += &format!(" {}", quoted(text)),
        other => *out += &format!(" {other}"),
    }
}

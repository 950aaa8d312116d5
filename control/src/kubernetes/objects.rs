//! The fields of Kubernetes objects that a coordinator reads.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::collections::BTreeMap;

pub trait KubernetesObject: DeserializeOwned {
    fn metadata(&self) -> &ObjectMeta;
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObjectMeta {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: u64,
    pub deletion_timestamp: Option<String>,
    pub finalizers: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
pub struct ObjectList<T> {
    pub metadata: ObjectMeta,
    pub items: Vec<T>,
}

#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
pub enum WatchEvent<T> {
    Added(T),
    Modified(T),
    Deleted(T),
    Error(ApiStatus),
}

/// The body of an error.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ApiStatus {
    pub code: u16,
    pub message: String,
}

#[derive(Clone, Debug, Deserialize)]
pub struct StatefulSet {
    pub metadata: ObjectMeta,
    pub spec: StatefulSetSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StatefulSetSpec {
    pub replicas: u32,
    pub service_name: String,
}

/// Splits the name of a pod into its StatefulSet and its index.
pub fn ordinal(pod: &str) -> Option<(&str, u32)> {
    let (set, index) = pod.rsplit_once('-')?;
    Some((set, index.parse().ok()?))
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: ObjectMeta,
    pub spec: PodSpec,
    pub status: PodStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSpec {
    /// Empty until the pod is scheduled.
    pub node_name: String,
}

#[derive(Deserialize)]
pub struct Node {
    pub metadata: ObjectMeta,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodStatus {
    pub phase: String,
    pub reason: Option<String>,
    pub conditions: Vec<ObjectCondition>,
    pub container_statuses: Vec<ContainerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObjectCondition {
    pub r#type: String,
    pub status: String,
    pub reason: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerStatus {
    pub name: String,
    pub state: ContainerState,
    pub last_state: ContainerState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ContainerState {
    pub running: Option<IgnoredAny>,
    pub terminated: Option<ContainerExit>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerExit {
    pub reason: String,
    pub exit_code: i32,
    #[serde(rename = "containerID")]
    pub container_id: String,
}

/// Values are in Base64.
#[derive(Deserialize)]
pub struct KubernetesSecret {
    #[serde(default)]
    pub data: BTreeMap<String, String>,
}

/// The spec is parsed later, so that an invalid one does not hide the other resources.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GroupResource {
    pub metadata: ObjectMeta,
    pub spec: Value,
    pub status: Value,
}

macro_rules! objects {
    ($($object:ty),*) => {$(
        impl KubernetesObject for $object {
            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }
        }
    )*};
}
objects!(StatefulSet, Pod, GroupResource);

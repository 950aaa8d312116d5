//! The ids of all replicas that a pipeline may have had. Dead letters are stored under them, and outlive their replica.

use super::apply::REPLICA_LIMIT_COUNT;
use super::ids::{PipelineKey, Uuid};
use super::names::pipeline_id;
use super::state::ClusterState;
use std::collections::BTreeSet;

impl ClusterState {
    /// Returns the numbers and ids that removed replicas of a pipeline can have had. `key` is one of its newest replicas.
    pub fn removed_replicas(&self, key: &PipelineKey) -> Vec<(u16, Uuid)> {
        let (Some(cluster), Some(pipeline), 2..) = (self.cluster, self.pipeline(key), key.incarnation) else {
            return Vec::new();
        };
        let id = |replica| (replica, pipeline_id(cluster, &PipelineKey { replica, ..key.clone() }));
        (pipeline.replicas..REPLICA_LIMIT_COUNT).map(id).collect()
    }

    /// Returns those of the ids that belong to no present or removed replica of any pipeline.
    pub fn deleted(&self, ids: Vec<Uuid>) -> Vec<Uuid> {
        let mut unknown = BTreeSet::from_iter(ids);
        let pipelines = || self.groups.values().flat_map(|group| &group.pipelines);
        pipelines().for_each(|(_, pipeline)| _ = unknown.remove(&pipeline.id));
        for (key, _) in pipelines().filter(|(key, _)| key.replica == 0) {
            if unknown.is_empty() {
                break;
            }
            self.removed_replicas(key).iter().for_each(|(_, id)| _ = unknown.remove(id));
        }
        unknown.into_iter().collect()
    }
}

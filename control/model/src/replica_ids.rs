//! The ids of all replicas that a pipeline may have had. Dead letters are stored under them, and outlive their replica.

use crate::apply::REPLICA_LIMIT_COUNT;
use crate::ids::{PipelineKey, Uuid};
use crate::names::pipeline_id;
use crate::state::ClusterState;

impl ClusterState {
    /// Returns the numbers and ids that removed replicas of a pipeline can have had. `key` is one of its newest replicas.
    pub fn removed_replicas(&self, key: &PipelineKey) -> Vec<(u16, Uuid)> {
        let (Some(cluster), Some(pipeline)) = (self.cluster, self.pipeline(key)) else { return Vec::new() };
        if key.incarnation == 1 && pipeline.merge.is_none() {
            return Vec::new();
        }
        let id = |replica| (replica, pipeline_id(cluster, &PipelineKey { replica, ..key.clone() }));
        (pipeline.replicas..REPLICA_LIMIT_COUNT).map(id).collect()
    }
}

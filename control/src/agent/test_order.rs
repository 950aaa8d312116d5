//! An order, for tests of the agent.

use crate::model::ids::{EpochNumber, PipelineKey, Uuid};
use crate::wire::InstallOrder;
use rarog_lang::plan::Plan;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the key of a pipeline in the test group.
pub fn key(name: &str) -> PipelineKey {
    PipelineKey::new(Uuid::from_u128(1), name, 0)
}

/// Returns an install order with an empty plan.
pub fn order(name: &str, epoch: EpochNumber) -> InstallOrder {
    InstallOrder {
        pipeline: key(name),
        epoch,
        id: Uuid::from_u128(2),
        incarnation: 1,
        replicas: 1,
        partition_key: None,
        group_name: "g".into(),
        source: "".into(),
        plan: Arc::new(Plan::default()),
        connectors: BTreeMap::new(),
        clients: BTreeMap::new(),
        last_run: None,
        checkpoint: None,
        divides_by_bins: false,
        routes_records: false,
        takes_over: None,
        ends_at: None,
        is_in_memory: false,
        checkpoint_interval: None,
        max_state: None,
        is_paused: false,
        parallelism: Default::default(),
    }
}

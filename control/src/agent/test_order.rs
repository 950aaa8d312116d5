//! An order, for tests of the agent.

use rarog_api::wire::InstallOrder;
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use std::sync::Arc;

/// Returns the key of a pipeline in the test group.
pub fn key(name: &str) -> PipelineKey {
    PipelineKey::new(Uuid::from_u128(1), name, 0)
}

/// Returns an install order with an empty plan.
pub fn order(name: &str, epoch: EpochNumber) -> InstallOrder {
    InstallOrder { group_name: "g".into(), ..InstallOrder::new(key(name), epoch, Uuid::from_u128(2), Arc::default()) }
}

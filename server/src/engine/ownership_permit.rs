//! Adapts an [`OwnershipCheck`] for one placement to the permit that connectors request before connecting.

use rarog_connectors::mqtt::{Permission, PermissionRequest, Permit};
use rarog_control::agent::engine::OwnershipCheck;
use rarog_control::model::ids::{EpochNumber, PipelineKey};
use rarog_control::wire::OwnershipVerdict;
use std::sync::Arc;

pub struct OwnershipPermit {
    pub ownership: Arc<dyn OwnershipCheck>,
    pub pipeline: PipelineKey,
    pub epoch: EpochNumber,
}

impl Permit for OwnershipPermit {
    fn ask(&self) -> PermissionRequest {
        let verdict = self.ownership.owner(&self.pipeline, self.epoch);
        Box::pin(async move {
            match verdict.await {
                OwnershipVerdict::Owner => Permission::Granted,
                OwnershipVerdict::Superseded => Permission::Denied,
                OwnershipVerdict::Unknown => Permission::Unknown,
            }
        })
    }
}

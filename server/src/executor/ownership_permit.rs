//! Adapts an [`OwnershipCheck`] for one placement to the permit that connectors request before connecting.

use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::wire::OwnershipVerdict;
use rarog_connectors::permit::{Permission, PermissionRequest, Permit};
use rarog_model::ids::{EpochNumber, PipelineKey};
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

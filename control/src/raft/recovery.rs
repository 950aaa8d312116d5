//! Forced recovery: turns a node whose cluster has permanently lost quorum into a single-node cluster.
//!
//! All log entries are kept, even those not known to be committed, because they may have been acknowledged to a client.
//! Invariant: the recovery count is incremented first, which fences the other nodes if they return with their old
//! disks.
//!
//! Entries missing from this node's log may contain placements that workers have seen, so every pipeline gets a
//! placement newer than any of those.

use super::consensus::{Consensus, RaftConfig, RaftNode, RaftStartError};
use super::identity::NodeIdentity;
use super::journal::JournalError;
use super::log::RaftLog;
use super::machine::apply_entry;
use super::removal;
use super::snapshot::{self, SNAPSHOT};
use super::types::{self, SnapshotMeta, StoredMembership};
use openraft::BasicNode;
use rarog_api::seams::Seams;
use rarog_model::apply::renew_placements;
use rarog_model::ids::{CoordinatorId, Uuid};
use rarog_model::state::ClusterState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of a forced recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The cluster id, which is unchanged.
    pub cluster: Uuid,
    /// Index of the last entry that is kept.
    pub index: u64,
    /// The number of forced recoveries so far.
    pub recoveries: u32,
}

impl Consensus {
    /// Turns this node into a single-node cluster and keeps its state. Use it when a majority of the coordinators is
    /// permanently lost. Other surviving coordinators must be restarted with empty data directories.
    pub async fn recover_force(&self) -> Result<Recovery, RaftStartError> {
        let RaftNode { config, seams, log, identity, .. } = &*self.inner;
        if log.is_blank() {
            return Err(RaftStartError::NothingToRecover(seams.disk.location()));
        }
        if removal::is_confirmed(&self.inner).await {
            return Err(RaftStartError::Removed);
        }
        self.inner.halt().await;
        let result = rewrite(seams, log, identity, config.node, &self.inner.own_url()).await;
        // Relaunch even on error: the files are either unchanged or still readable.
        self.inner.launch().await?;
        result
    }

    /// Like [`Consensus::recover_force`], for a node that is not running.
    pub async fn recover_offline(config: &RaftConfig, seams: &Seams) -> Result<Recovery, RaftStartError> {
        let log = RaftLog::open(seams.disk.clone(), config.flush)?;
        if log.is_blank() {
            return Err(RaftStartError::NothingToRecover(seams.disk.location()));
        }
        let identity = NodeIdentity::open(seams.disk.clone(), log.clone(), config.node)?;
        let url = config.peers.get(&config.node).cloned().unwrap_or_default();
        rewrite(seams, &log, &identity, config.node, &url).await
    }
}

async fn rewrite(
    seams: &Seams,
    log: &RaftLog,
    identity: &NodeIdentity,
    node: CoordinatorId,
    url: &str,
) -> Result<Recovery, RaftStartError> {
    let disk = &*seams.disk;
    let now_ms = seams.clock.now_ms();
    let failed = |source| JournalError::Io { place: format!("{}/{SNAPSHOT}", disk.location()), source };
    let mut state = Arc::<ClusterState>::default();
    let mut last = None;
    if let Some((meta, bytes)) = snapshot::load(disk)? {
        state = Arc::new(snapshot::decode(&bytes).map_err(failed)?);
        last = meta.last_log_id;
    }
    for entry in log.entries_after(last.as_ref()) {
        last = Some(entry.log_id);
        apply_entry(&mut state, entry.payload);
    }
    let (Some(last), Some(_)) = (last, identity.lineage()) else {
        return Err(RaftStartError::NothingToRecover(disk.location()));
    };
    renew_placements(Arc::make_mut(&mut state), now_ms);
    identity.count_recovery().map_err(failed)?;
    let alone = BTreeMap::from([(node, BasicNode { addr: url.into() })]);
    let alone = types::RaftMembership::new(vec![BTreeSet::from([node])], alone)
        .map_err(|error| RaftStartError::Raft(error.to_string()))?;
    let meta = SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::new(Some(last), alone) };
    let bytes = snapshot::encode(&state).map_err(failed)?;
    snapshot::store(disk, &meta, &bytes).map_err(failed)?;
    log.reset(last).await.map_err(failed)?;
    let lineage = identity.lineage().expect("it had one above");
    tracing::warn!(node, cluster = %lineage.cluster, index = last.index, "recovered by force as a cluster of one");
    Ok(Recovery { cluster: lineage.cluster, index: last.index, recoveries: lineage.recoveries })
}

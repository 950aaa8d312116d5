//! A node's identity: its id, its cluster and its membership status. Stored in a file next to the log.
//!
//! ```text
//!            ask to found                first vote or entries of that cluster
//!   blank ───────────────> bound ──────────────────────────────────────────────> member
//!     │                      └── may be bound anew ──┐                              ^
//!     └── admitted by a leader ───────────────────────┴── entries of the leader ─────┘
//! ```
//! Invariant: a node that has voted in a cluster or stored its entries is never bound to another. An admitted node
//! votes only after a leader has contacted it, since it may have voted before it lost its disk.

use super::log::RaftLog;
use super::message::{FoundRequest, Lineage, RaftReply, RaftRequest};
use parking_lot::Mutex;
use rarog_api::seams::Disk;
use rarog_model::ids::{CoordinatorId, Uuid};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// Name of the file.
pub(super) const META: &str = "raft.meta";

/// Version of the file.
const FORMAT: u32 = 1;

/// The contents of the identity file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    node: CoordinatorId,
    cluster: Option<Uuid>,
    #[serde(default)]
    recoveries: u32,
    #[serde(default, rename = "role")]
    origin: NodeOrigin,
}

/// The on-disk format: the contents and their checksum.
#[derive(Serialize, Deserialize)]
struct SealedIdentity {
    #[serde(flatten)]
    content: IdentityFile,
    /// Checksum of the content as compact JSON; earlier builds wrote none.
    #[serde(default)]
    crc: Option<u32>,
}

/// How a node joined its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeOrigin {
    /// The node took part in the bootstrap that the given node initiated.
    Founder(CoordinatorId),
    /// A leader admitted the node.
    #[default]
    Admitted,
}

/// An error opening the identity file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The disk failed.
    #[error("{place}: {source}")]
    Io {
        /// The file.
        place: String,
        source: io::Error,
    },
    /// The file cannot be parsed.
    #[error("cannot parse {place}: {reason}. Restore it from a backup, or start without this folder")]
    Damaged {
        /// The file.
        place: String,
        reason: String,
    },
    /// The directory belongs to another node.
    #[error(
        "the folder {place} belongs to coordinator {known}, but this is coordinator {given}: give each \
         coordinator its own folder, or use the id {known}"
    )]
    OtherNode {
        /// The folder.
        place: String,
        known: CoordinatorId,
        /// The configured node id.
        given: CoordinatorId,
    },
}

/// A kind of call by another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallKind {
    /// A vote request.
    Vote,
    /// A pre-vote request, which is not binding.
    PreVote,
    /// A request from a leader.
    Lead,
    /// Anything else between members.
    Other,
}

/// The persisted identity, against which incoming calls are validated.
pub(super) struct NodeIdentity {
    disk: Arc<dyn Disk>,
    log: RaftLog,
    inner: Mutex<IdentityState>,
}

struct IdentityState {
    meta: IdentityFile,
    /// Whether the cluster binding is final. Set before the first call is accepted.
    is_sealed: bool,
}

impl NodeIdentity {
    /// Reads the identity file, creating it if it is missing.
    pub(super) fn open(disk: Arc<dyn Disk>, log: RaftLog, node: CoordinatorId) -> Result<NodeIdentity, IdentityError> {
        let place = format!("{}/{META}", disk.location());
        let failed = |source| IdentityError::Io { place: place.clone(), source };
        let damaged = |reason: String| IdentityError::Damaged { place: place.clone(), reason };
        let meta = match disk.read(META).map_err(failed)? {
            None if !log.is_blank() => return Err(damaged("it is missing, although a Raft log exists".into())),
            None => {
                let meta =
                    IdentityFile { format: FORMAT, node, cluster: None, recoveries: 0, origin: NodeOrigin::default() };
                store(&*disk, &meta).map_err(failed)?;
                meta
            }
            Some(bytes) => parsed(&bytes).map_err(damaged)?,
        };
        if meta.format != FORMAT {
            return Err(damaged(format!("it has format {}, but this version reads {FORMAT}", meta.format)));
        }
        if meta.node != node {
            return Err(IdentityError::OtherNode { place: disk.location(), known: meta.node, given: node });
        }
        if meta.cluster.is_none() && !log.is_blank() {
            return Err(damaged("it names no cluster, although a Raft log exists".into()));
        }
        let is_sealed = !log.is_blank();
        Ok(NodeIdentity { disk, log, inner: Mutex::new(IdentityState { meta, is_sealed }) })
    }

    /// The cluster, if there is one.
    pub(super) fn lineage(&self) -> Option<Lineage> {
        let inner = self.inner.lock();
        let cluster = inner.meta.cluster?;
        Some(Lineage { cluster, recoveries: inner.meta.recoveries })
    }

    /// How this node joined its cluster.
    pub(super) fn origin(&self) -> NodeOrigin {
        self.inner.lock().meta.origin
    }

    /// Returns whether this node is a member, or will become one without further action.
    pub(super) fn is_member(&self) -> bool {
        let inner = self.inner.lock();
        inner.is_sealed || (inner.meta.cluster.is_some() && inner.meta.origin == NodeOrigin::Admitted)
    }

    /// Validates a call from another member. Returns the rejection, or `None` to accept the call.
    pub(super) fn check<T, R>(&self, envelope: &RaftRequest<T>, call: CallKind) -> Option<RaftReply<R>> {
        let mut inner = self.inner.lock();
        if envelope.to != inner.meta.node {
            return Some(RaftReply::OtherNode(inner.meta.node));
        }
        let Some(cluster) = inner.meta.cluster else { return Some(RaftReply::NotReady) };
        let mine = Lineage { cluster, recoveries: inner.meta.recoveries };
        if envelope.lineage != mine {
            return Some(RaftReply::Foreign(mine));
        }
        let awaits_leader = inner.meta.origin == NodeOrigin::Admitted && self.log.is_blank();
        match call {
            CallKind::Vote | CallKind::PreVote if awaits_leader => return Some(RaftReply::NotReady),
            CallKind::Vote | CallKind::Lead => inner.is_sealed = true,
            CallKind::PreVote | CallKind::Other => {}
        }
        None
    }

    /// Binds this node to a cluster that is being bootstrapped. Returns whether it succeeded.
    pub(super) fn bind(&self, found: &FoundRequest) -> io::Result<bool> {
        self.change(|inner| {
            if inner.is_sealed || (inner.meta.cluster.is_some() && inner.meta.origin == NodeOrigin::Admitted) {
                return false;
            }
            inner.meta.cluster = Some(found.cluster);
            inner.meta.origin = NodeOrigin::Founder(found.initiator);
            true
        })
    }

    /// Makes the binding final if this node is bound to `cluster`.
    pub(super) fn seal(&self, cluster: Uuid) -> bool {
        let mut inner = self.inner.lock();
        if inner.is_sealed || inner.meta.cluster != Some(cluster) {
            return false;
        }
        inner.is_sealed = true;
        true
    }

    /// Records admission by a leader. Returns `false` if this node has already become a member in the meantime.
    pub(super) fn admit(&self, lineage: Lineage) -> io::Result<bool> {
        self.change(|inner| {
            if inner.is_sealed {
                return false;
            }
            inner.meta.cluster = Some(lineage.cluster);
            inner.meta.recoveries = lineage.recoveries;
            inner.meta.origin = NodeOrigin::Admitted;
            true
        })
    }

    /// Clears the cluster binding. The log must be empty.
    pub(super) fn forget(&self) -> io::Result<()> {
        self.change(|inner| {
            *inner = IdentityState {
                meta: IdentityFile { cluster: None, recoveries: 0, origin: NodeOrigin::default(), ..inner.meta },
                is_sealed: false,
            };
            true
        })?;
        Ok(())
    }

    /// Increments the count of forced recoveries.
    pub(super) fn count_recovery(&self) -> io::Result<()> {
        self.change(|inner| {
            inner.meta.recoveries += 1;
            true
        })?;
        Ok(())
    }

    /// Persists a change, then applies it in memory. Does nothing if `change` returns `false`.
    fn change(&self, change: impl FnOnce(&mut IdentityState) -> bool) -> io::Result<bool> {
        let mut inner = self.inner.lock();
        let mut changed = IdentityState { meta: inner.meta.clone(), is_sealed: inner.is_sealed };
        if !change(&mut changed) {
            return Ok(false);
        }
        store(&*self.disk, &changed.meta)?;
        *inner = changed;
        Ok(true)
    }
}

fn store(disk: &dyn Disk, meta: &IdentityFile) -> io::Result<()> {
    let sealed = SealedIdentity { crc: Some(checksum(meta)?), content: meta.clone() };
    disk.replace(META, &serde_json::to_vec_pretty(&sealed)?)
}

fn parsed(bytes: &[u8]) -> Result<IdentityFile, String> {
    let SealedIdentity { content, crc } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    match crc {
        Some(crc) if checksum(&content).ok() != Some(crc) => Err("checksum mismatch".into()),
        _ => Ok(content),
    }
}

fn checksum(meta: &IdentityFile) -> io::Result<u32> {
    Ok(crc32fast::hash(&serde_json::to_vec(meta)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::journal::Flush;
    use crate::raft::types::Vote;
    use openraft::storage::RaftLogStorage;
    use rarog_api::seams::memory::MemoryDisk;

    const OURS: Uuid = Uuid::from_u128(1);
    const OTHER: Uuid = Uuid::from_u128(2);

    fn open(disk: &Arc<MemoryDisk>) -> (NodeIdentity, RaftLog) {
        let log = RaftLog::open(disk.clone(), Flush::Inline).expect("the log is intact");
        (NodeIdentity::open(disk.clone(), log.clone(), 2).expect("it is node 2's"), log)
    }

    fn found(cluster: Uuid) -> FoundRequest {
        FoundRequest { cluster, initiator: 1, boot: 0 }
    }

    fn call(identity: &NodeIdentity, cluster: Uuid, call: CallKind) -> Result<(), RaftReply<()>> {
        let envelope = RaftRequest { lineage: Lineage { cluster, recoveries: 0 }, from: 1, to: 2, message: () };
        identity.check(&envelope, call).map_or(Ok(()), Err)
    }

    async fn vote(log: &mut RaftLog) {
        log.save_vote(&Vote::new(1, 1)).await.expect("the disk works");
    }

    #[tokio::test]
    async fn blank_node_can_rebind_until_it_votes() {
        let disk = Arc::new(MemoryDisk::new());
        let (identity, _) = open(&disk);
        assert!(matches!(call(&identity, OURS, CallKind::Vote), Err(RaftReply::NotReady)));
        assert!(identity.bind(&found(OTHER)).expect("the disk works"));
        assert!(identity.bind(&found(OURS)).expect("the disk works"));
        assert!(matches!(call(&identity, OTHER, CallKind::Vote), Err(RaftReply::Foreign(_))));
        assert!(call(&identity, OURS, CallKind::PreVote).is_ok());
        assert!(identity.bind(&found(OURS)).expect("the disk works"), "a pre-vote promises nothing");
        assert!(call(&identity, OURS, CallKind::Vote).is_ok());
        assert!(!identity.bind(&found(OTHER)).expect("the disk works"));
        // If no vote is on disk after a restart, none was granted.
        let (identity, mut log) = open(&disk);
        assert!(identity.bind(&found(OTHER)).expect("the disk works"));
        assert!(identity.bind(&found(OURS)).expect("the disk works"));
        vote(&mut log).await;
        let (identity, _) = open(&disk);
        assert!(!identity.bind(&found(OTHER)).expect("the disk works"));
        assert!(!identity.admit(Lineage { cluster: OTHER, recoveries: 0 }).expect("the disk works"));
        assert_eq!(identity.lineage(), Some(Lineage { cluster: OURS, recoveries: 0 }));
    }

    #[tokio::test]
    async fn admitted_node_votes_only_after_leader_contact() {
        let disk = Arc::new(MemoryDisk::new());
        let (identity, mut log) = open(&disk);
        assert!(identity.admit(Lineage { cluster: OURS, recoveries: 0 }).expect("the disk works"));
        for kind in [CallKind::Vote, CallKind::PreVote] {
            assert!(matches!(call(&identity, OURS, kind), Err(RaftReply::NotReady)));
        }
        assert!(call(&identity, OURS, CallKind::Lead).is_ok());
        assert!(
            matches!(call(&identity, OURS, CallKind::Vote), Err(RaftReply::NotReady)),
            "nothing is on its disk yet"
        );
        vote(&mut log).await;
        assert!(call(&identity, OURS, CallKind::Vote).is_ok());
    }

    #[tokio::test]
    async fn misaddressed_calls_are_rejected() {
        let disk = Arc::new(MemoryDisk::new());
        let (identity, _) = open(&disk);
        identity.bind(&found(OURS)).expect("the disk works");
        let lineage = Lineage { cluster: OURS, recoveries: 0 };
        let other = identity.check::<_, ()>(&RaftRequest { lineage, from: 1, to: 3, message: () }, CallKind::Other);
        assert!(matches!(other, Some(RaftReply::OtherNode(2))));
        identity.count_recovery().expect("the disk works");
        assert!(matches!(
            call(&identity, OURS, CallKind::Other),
            Err(RaftReply::Foreign(Lineage { recoveries: 1, .. }))
        ));
    }

    #[tokio::test]
    async fn foreign_or_damaged_directory_is_rejected() {
        let disk = Arc::new(MemoryDisk::new());
        let (_, mut log) = open(&disk);
        let refused = |node| NodeIdentity::open(disk.clone(), log.clone(), node).err().map(|error| error.to_string());
        assert!(refused(3).is_some_and(|text| text.contains("belongs to coordinator 2")));
        assert_eq!(refused(2), None);
        vote(&mut log).await;
        disk.remove(META).expect("the disk works");
        let refused = NodeIdentity::open(disk.clone(), log, 2).err().map(|error| error.to_string());
        assert!(refused.is_some_and(|text| text.contains("although a Raft log exists")));
        disk.replace(META, b"{").expect("the disk works");
        let log = RaftLog::open(disk.clone(), Flush::Inline).expect("it is whole");
        assert!(matches!(NodeIdentity::open(disk, log, 2), Err(IdentityError::Damaged { .. })));
    }

    #[tokio::test]
    async fn checksum_detects_modified_file() {
        let disk = Arc::new(MemoryDisk::new());
        let (identity, _) = open(&disk);
        identity.bind(&found(OURS)).expect("the disk works");
        let text = String::from_utf8(disk.read(META).expect("it works").expect("it is there")).expect("it is JSON");
        let reopened = |text: String| {
            disk.replace(META, text.as_bytes()).expect("the disk works");
            let log = RaftLog::open(disk.clone(), Flush::Inline).expect("it is whole");
            NodeIdentity::open(disk.clone(), log, 2).map(|identity| identity.lineage())
        };
        let other = text.replace(&OURS.to_string(), &OTHER.to_string());
        assert!(matches!(reopened(other), Err(IdentityError::Damaged { .. })));
        let unsealed = text.lines().filter(|line| !line.contains("\"crc\"")).collect::<String>().replace(",}", "}");
        let lineage = reopened(unsealed).expect("earlier builds wrote no checksum");
        assert_eq!(lineage.map(|lineage| lineage.cluster), Some(OURS));
    }
}

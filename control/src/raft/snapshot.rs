//! The snapshot file: the cluster state and its Raft metadata.
//!
//! ```text
//!   file = magic, crc32 of the rest (u32), length of meta (u32), meta, state
//! ```
//! The metadata is postcard, and the state JSON. The last digit of the magic number is their format version. Invariant: a
//! snapshot is fully durable before the entries it covers are purged.

use super::journal::JournalError;
use super::types::SnapshotMeta;
use crate::migrate;
use bytes::Bytes;
use rarog_api::seams::Disk;
use rarog_model::state::ClusterState;
use std::io;

/// Name of the file.
pub(super) const SNAPSHOT: &str = "raft.snapshot";

const MAGIC: &[u8; 8] = b"RAROGSN3";

/// Maximum size of an encoded state.
pub(super) const SNAPSHOT_LIMIT_BYTES: usize = 256 << 20;

/// Encodes a state for other nodes.
pub(super) fn encode(state: &ClusterState) -> io::Result<Bytes> {
    let bytes = serde_json::to_vec(state)?;
    if bytes.len() > SNAPSHOT_LIMIT_BYTES {
        return Err(io::Error::other("the state of the cluster is larger than 256 MiB: remove groups"));
    }
    Ok(bytes.into())
}

pub(super) fn decode(bytes: &[u8]) -> io::Result<ClusterState> {
    serde_json::from_slice(bytes).map_err(|error| io::Error::other(format!("a snapshot cannot be decoded: {error}")))
}

/// Replaces the stored snapshot.
pub(super) fn store(disk: &dyn Disk, meta: &SnapshotMeta, state: &[u8]) -> io::Result<()> {
    let meta = postcard::to_vec(meta).map_err(io::Error::other)?;
    let mut checked = u32::try_from(meta.len()).map_err(io::Error::other)?.to_le_bytes().to_vec();
    checked.extend_from_slice(&meta);
    checked.extend_from_slice(state);
    let mut file = MAGIC.to_vec();
    file.extend_from_slice(&crc32fast::hash(&checked).to_le_bytes());
    file.append(&mut checked);
    disk.replace(SNAPSHOT, &file)
}

/// Loads the stored snapshot, if there is one.
pub(super) fn load(disk: &dyn Disk) -> Result<Option<(SnapshotMeta, Bytes)>, JournalError> {
    let place = || format!("{}/{SNAPSHOT}", disk.location());
    let read = disk.read(SNAPSHOT).map_err(|source| JournalError::Io { place: place(), source })?;
    let Some(file) = read.map(Bytes::from) else { return Ok(None) };
    let damaged = |what: &str| JournalError::Damaged { place: place(), offset: 0, what: what.into() };
    let is_known = |(magic, _): &(&[u8; 8], _)| [MAGIC, migrate::raft::SNAPSHOT_MAGIC].contains(magic);
    let (magic, rest) =
        file.split_first_chunk().filter(is_known).ok_or_else(|| damaged("not a snapshot of this version"))?;
    let (crc, rest) = rest.split_first_chunk::<4>().ok_or_else(|| damaged("the snapshot is truncated"))?;
    if crc32fast::hash(rest) != u32::from_le_bytes(*crc) {
        return Err(damaged("checksum mismatch"));
    }
    let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(|| damaged("the snapshot is truncated"))?;
    let (meta, state) = rest
        .split_at_checked(u32::from_le_bytes(*length) as usize)
        .ok_or_else(|| damaged("the snapshot is truncated"))?;
    let meta = postcard::from_bytes(meta).map_err(|error| damaged(&error.to_string()))?;
    let state = if magic == MAGIC {
        file.slice_ref(state)
    } else {
        migrate::raft::snapshot_from_v5(state).map_err(|error| damaged(&error))?
    };
    decode(&state).map_err(|error| damaged(&error.to_string()))?;
    Ok(Some((meta, state)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{LogId, StoredMembership};
    use rarog_api::seams::memory::MemoryDisk;
    use rarog_model::fixture::Fixture;
    use rarog_testkit::assert_fails;
    use std::collections::BTreeMap;

    fn stored() -> (MemoryDisk, SnapshotMeta, ClusterState) {
        let disk = MemoryDisk::new();
        let state = Fixture::with_workers(3).state;
        let members = BTreeMap::from([(1, openraft::BasicNode { addr: "http://a:1".into() })]);
        let members = crate::raft::types::RaftMembership::new(vec![[1].into()], members).expect("it has a voter");
        let last_log_id = Some(LogId::new_term_index(3, 7));
        let meta = SnapshotMeta { last_log_id, last_membership: StoredMembership::new(last_log_id, members) };
        store(&disk, &meta, &encode(&state).expect("it is small")).expect("the disk works");
        (disk, meta, state)
    }

    #[test]
    fn snapshot_round_trips() {
        let (disk, meta, state) = stored();
        let (found, bytes) = load(&disk).expect("it is whole").expect("it was stored");
        assert_eq!(found, meta);
        assert_eq!(decode(&bytes).expect("it is whole"), state);
        assert!(load(&MemoryDisk::new()).expect("nothing is no damage").is_none());
    }

    #[test]
    fn detects_corruption_at_any_offset() {
        let (disk, ..) = stored();
        let whole = disk.read(SNAPSHOT).expect("it is in memory").expect("it was stored");
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            disk.replace(SNAPSHOT, &bytes).expect("the disk works");
            let error = load(&disk).expect_err("it is damaged").to_string();
            assert!(error.starts_with("memory/raft.snapshot is damaged"), "{error}");
        }
        for length in 0..whole.len() {
            disk.replace(SNAPSHOT, &whole[..length]).expect("the disk works");
            assert_fails(load(&disk), "memory/raft.snapshot is damaged");
        }
    }
}

//! Backups: a whole checkpoint, called a *copy*, of each replica of a pipeline.
//!
//! ```text
//! "rarogbk1" │ number of copies │ length │ copy │ length │ copy │ …
//!      8     │        8         │   8    │      │
//! ```
//! A single copy is stored without this frame. Each copy's manifest records which keys it holds. The segments of
//! spilled state are transferred separately.
//!
//! Invariant: a change to any byte is detected, and so is a missing copy.

mod share;
#[cfg(test)]
mod tests;

pub use share::{BackupShare, RestoreTarget};

use super::error::{CheckpointError, CheckpointFormatError};
use super::format::{self, Checkpoint};
use super::manifest::{KeyRouting, Manifest, ReplicaLayout};
use super::spilled::{SpilledSegments, segments_of};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{self, Write};

const MAGIC: &[u8; 8] = b"rarogbk1";

/// Why a backup cannot be written or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    #[error(transparent)]
    Format(#[from] CheckpointFormatError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("the pipeline is being rescaled; try again when all its replicas are running")]
    Rescaled,
    #[error("it has two copies of replica {0}")]
    Duplicate(usize),
    #[error("its copies belong to different pipelines, or were taken before and after a rescale")]
    Mismatch,
    #[error("it is incomplete: it lacks {}; restore the copies of all replicas together", replica_list(.0))]
    Incomplete(Vec<usize>),
    #[error(
        "it holds the keys of {} only, and some of them belong to other replicas of this pipeline; give the \
         pipeline's name without #N and the copies of all replicas (rarog restore PIPELINE FILE...), or discard \
         those keys with --force",
        replica_list(.0)
    )]
    ForeignKeys(Vec<usize>),
    #[error(
        "these replicas still route keys as rarog 0.2.0 did, so each accepts only a copy of itself; first change \
         their number with `rarog rescale`, or delete the pipeline and deploy it again"
    )]
    LegacyRouting,
    #[error(
        "its copies do not record their partition key; first give the pipeline the key that those replicas had, \
         with `rarog rescale --partition-key`"
    )]
    UnknownKey,
}

/// Verified copies that belong together.
pub struct Backup {
    /// By replica number; never empty.
    copies: BTreeMap<usize, Checkpoint>,
    /// The layout of any one copy. `None` for replica copies written before 0.3.0.
    layout: Option<ReplicaLayout>,
}

impl Backup {
    /// Parses a backup file. If it has several copies, they must cover all replicas.
    pub fn read(file: &[u8], spilled: Option<&SpilledSegments>) -> Result<Backup, BackupError> {
        let mut copies = BTreeMap::<usize, Checkpoint>::new();
        let mut layout = None::<ReplicaLayout>;
        for copy in split(file)? {
            let copy = Checkpoint::read(copy)?.with_segments(spilled)?;
            let (pipeline, replica, own) = origin(&copy.manifest);
            let is_other = copies.values().next().is_some_and(|first| origin(&first.manifest).0 != pipeline);
            if is_other || layout.as_ref().zip(own.as_ref()).is_some_and(|(known, own)| !known.agrees_with(own)) {
                return Err(BackupError::Mismatch);
            }
            layout = [layout, own].into_iter().flatten().max_by_key(|layout| layout.routing.is_some());
            if copies.insert(replica, copy).is_some() {
                return Err(BackupError::Duplicate(replica));
            }
        }
        let backup = Backup { copies, layout };
        if backup.copies.keys().any(|replica| *replica >= backup.replicas()) {
            return Err(BackupError::Mismatch);
        }
        match backup.missing() {
            missing if is_framed(file) && !missing.is_empty() => Err(BackupError::Incomplete(missing)),
            _ => Ok(backup),
        }
    }

    pub fn spilled_bytes(&self) -> u64 {
        segments_of(self.copies.values().flat_map(|copy| &copy.states)).bytes()
    }

    /// The number of replicas that the pipeline had; a lower bound if the copies do not record it.
    fn replicas(&self) -> usize {
        let highest = self.copies.keys().next_back().map_or(0, |replica| replica + 1);
        self.layout.as_ref().map_or(highest.max(2), |layout| layout.replicas.into())
    }

    fn missing(&self) -> Vec<usize> {
        (0..self.replicas()).filter(|replica| !self.copies.contains_key(replica)).collect()
    }
}

impl ReplicaLayout {
    /// The layout of a pipeline that has no other replicas.
    const SINGLE: ReplicaLayout = ReplicaLayout { replica: 0, replicas: 1, partition_key: None, routing: None };

    /// Whether both divide keys alike, as far as is known.
    fn agrees_with(&self, other: &ReplicaLayout) -> bool {
        let same_routing = self.routing.zip(other.routing).is_none_or(|(own, other)| own == other);
        self.replicas == other.replicas
            && (self.replicas == 1 || (self.partition_key == other.partition_key && same_routing))
    }

    fn has_legacy_routing(&self) -> bool {
        self.replicas > 1 && self.partition_key.is_some() && self.routing == Some(KeyRouting::JsonHash)
    }
}

/// The pipeline of a copy, the number of its replica, and its layout if that is known.
fn origin(manifest: &Manifest) -> (&str, usize, Option<ReplicaLayout>) {
    let of_cluster = manifest.pipeline.rsplit_once('#').filter(|(name, _)| name.contains('/'));
    let named = of_cluster.and_then(|(name, replica)| Some((name, replica.parse::<u16>().ok()?)));
    let pipeline = named.map_or(&*manifest.pipeline, |(name, _)| name);
    match (&manifest.layout, named) {
        (Some(layout), _) => (pipeline, layout.replica.into(), Some(layout.clone())),
        (None, Some((_, replica))) => (pipeline, replica.into(), None),
        (None, None) => (pipeline, 0, Some(ReplicaLayout::SINGLE)),
    }
}

/// Verifies that a copy belongs to the replica with this layout, and records the layout if the copy lacks it.
pub fn label(copy: Bytes, layout: &ReplicaLayout) -> Result<Bytes, BackupError> {
    let mut checkpoint = Checkpoint::read(&copy)?;
    let (_, replica, known) = origin(&checkpoint.manifest);
    let agrees = known.as_ref().map_or(layout.replicas > 1, |known| known.agrees_with(layout));
    if !agrees || replica != usize::from(layout.replica) {
        return Err(BackupError::Rescaled);
    }
    if known.is_some() {
        return Ok(copy);
    }
    drop(copy);
    checkpoint.manifest.layout = Some(layout.clone());
    Ok(checkpoint.bytes().into())
}

/// Writes the file for these copies.
pub fn write(file: &mut impl Write, copies: &[&[u8]]) -> io::Result<()> {
    if let [copy] = copies {
        return file.write_all(copy);
    }
    file.write_all(MAGIC)?;
    file.write_all(&(copies.len() as u64).to_le_bytes())?;
    copies.iter().try_for_each(|copy| {
        file.write_all(&(copy.len() as u64).to_le_bytes())?;
        file.write_all(copy)
    })
}

/// Whether a file holds the copies of several replicas.
pub fn is_framed(file: &[u8]) -> bool {
    file.starts_with(MAGIC)
}

/// The copies in a file, not yet verified; at least one.
pub fn split(file: &[u8]) -> Result<Vec<&[u8]>, CheckpointFormatError> {
    let Some(mut rest) = file.strip_prefix(MAGIC) else { return Ok(vec![file]) };
    let mut copies = Vec::new();
    for _ in 0..word(&mut rest)?.max(1) {
        let length = word(&mut rest)?;
        copies.push(format::take(&mut rest, length)?);
    }
    if rest.is_empty() { Ok(copies) } else { Err(CheckpointFormatError::TrailingBytes) }
}

fn word(rest: &mut &[u8]) -> Result<u64, CheckpointFormatError> {
    let (word, after) = rest.split_first_chunk().ok_or(CheckpointFormatError::Truncated)?;
    *rest = after;
    Ok(u64::from_le_bytes(*word))
}

/// Formats a list such as `replica 1` or `replicas 0, 1 and 3`.
fn replica_list(replicas: &[usize]) -> String {
    let numbers: Vec<String> = replicas.iter().map(usize::to_string).collect();
    match numbers.split_last() {
        Some((last, others)) if !others.is_empty() => format!("replicas {} and {last}", others.join(", ")),
        _ => format!("replica {}", numbers.concat()),
    }
}

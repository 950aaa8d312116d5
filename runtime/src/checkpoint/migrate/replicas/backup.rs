//! Reads a backup. That is a checkpoint, or up to 0.5.0 a *copy* of the checkpoint of each replica:
//!
//! ```text
//! "rarogbk1" │ number of copies │ length │ copy │ length │ copy │ …
//!      8     │        8         │   8    │      │
//! ```
//! Invariant: a change to any byte is detected, and so is a missing copy.

use super::merge::merge;
use super::positions::gap;
use crate::checkpoint::{Checkpoint, CheckpointError, CheckpointFormatError, SpilledSegments, format};
use rarog_plan::plan::Plan;
use std::collections::BTreeMap;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"rarogbk1";

/// Why a backup cannot be restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    #[error(transparent)]
    Format(#[from] CheckpointFormatError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("it has two copies of replica {0}")]
    Duplicate(u16),
    #[error("its copies belong to different pipelines, or were taken before and after a rescale")]
    Mismatch,
    #[error("it is incomplete: it lacks replica {0}; restore the copies of all replicas together")]
    Incomplete(u16),
    #[error(
        "its copies do not record their partition key; first give the pipeline the key that those replicas had, \
         with `rarog rescale --partition-key`"
    )]
    UnknownKey,
}

/// A verified backup.
pub struct Backup {
    pub checkpoint: Checkpoint,
    /// What it lacks.
    pub warnings: Vec<String>,
}

/// The replica that wrote a copy.
struct CopyOrigin {
    pipeline: String,
    replica: u16,
    /// The number of replicas and their partition key. 0.2.0 did not record them.
    division: Option<(u16, Option<String>)>,
}

impl CopyOrigin {
    fn of(copy: &Checkpoint) -> CopyOrigin {
        let name = &copy.manifest.pipeline;
        let of_cluster = name.rsplit_once('#').filter(|(pipeline, _)| pipeline.contains('/'));
        let numbered = of_cluster.and_then(|(pipeline, replica)| Some((pipeline, replica.parse().ok()?)));
        let pipeline = numbered.map_or(&**name, |(pipeline, _)| pipeline).into();
        let (replica, division) = match (copy.manifest.layout.clone(), numbered) {
            (Some(layout), _) => (layout.replica, Some((layout.replicas, layout.partition_key))),
            (None, Some((_, replica))) => (replica, None),
            (None, None) => (0, Some((1, None))),
        };
        CopyOrigin { pipeline, replica, division }
    }
}

impl Backup {
    /// Parses a backup for a pipeline with this plan. Copies that do not record their partition key have `partition_key`.
    pub fn read(
        file: &[u8],
        spilled: Option<&SpilledSegments>,
        plan: &Arc<Plan>,
        partition_key: Option<&str>,
    ) -> Result<Backup, BackupError> {
        let mut copies = BTreeMap::new();
        let mut origins = Vec::new();
        for copy in split_copies(file)? {
            let copy = Checkpoint::read(copy)?.with_segments(spilled)?;
            let origin = CopyOrigin::of(&copy);
            if copies.insert(origin.replica, copy).is_some() {
                return Err(BackupError::Duplicate(origin.replica));
            }
            origins.push(origin);
        }
        let division = origins.iter().find_map(|origin| origin.division.as_ref());
        let highest = origins.iter().map(|origin| origin.replica).max().unwrap_or(0);
        let replicas = division.map_or(highest.saturating_add(1).max(2), |(replicas, _)| *replicas);
        let belongs = |origin: &CopyOrigin| {
            origin.pipeline == origins[0].pipeline && origin.division.as_ref().is_none_or(|own| Some(own) == division)
        };
        if highest >= replicas || !origins.iter().all(belongs) {
            return Err(BackupError::Mismatch);
        }
        if !file.starts_with(MAGIC) {
            let (replica, checkpoint) = copies.pop_first().expect("a backup has a copy");
            let warning = format!("the backup is a copy of replica {replica}, and lacks the state of the others");
            return Ok(Backup { checkpoint, warnings: Vec::from_iter((replicas > 1).then_some(warning)) });
        }
        if let Some(missing) = (0..replicas).find(|replica| !copies.contains_key(replica)) {
            return Err(BackupError::Incomplete(missing));
        }
        let partition_key = match division {
            Some((_, recorded)) => recorded.as_deref(),
            None => Some(partition_key.ok_or(BackupError::UnknownKey)?),
        };
        // Replicas without a key read different messages.
        let gap = if partition_key.is_some() { gap(&copies, replicas)? } else { None };
        let (checkpoint, mut warnings) = merge(copies, plan, partition_key)?;
        warnings.extend(gap);
        Ok(Backup { checkpoint, warnings })
    }
}

/// Returns the backup that has these copies.
pub fn combine_copies(copies: &[&[u8]]) -> Vec<u8> {
    let mut file = [&MAGIC[..], &(copies.len() as u64).to_le_bytes()].concat();
    for copy in copies {
        file.extend((copy.len() as u64).to_le_bytes());
        file.extend_from_slice(copy);
    }
    file
}

/// Returns the copies in a backup, not yet verified; at least one.
pub fn split_copies(file: &[u8]) -> Result<Vec<&[u8]>, CheckpointFormatError> {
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

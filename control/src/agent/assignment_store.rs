//! Persists a worker's assignments across restarts.
//!
//! ```text
//!   agent.json          the cluster ID
//!   assignment-….json   one for each pipeline: its newest assignment
//!   coordinators.json   the coordinators that it has discovered
//!   epochs.log          a line for each removed pipeline: its newest known epoch
//! ```
//! After a restart no assignment runs until a coordinator has ordered it again.
//!
//! Invariants:
//! - A file is replaced atomically.
//! - A damaged file is renamed and logged, and the others are still used.
//! - An epoch is durable before its assignment is removed.

use super::newest_epochs::{EPOCHS_REMEMBERED, NewestEpochs};
use crate::damaged_file::{DAMAGED, JSON_SUFFIX, quarantine};
use crate::migrate::worker_files::split_assignments;
use rarog_api::seams::Disk;
use rarog_api::wire::InstallOrder;
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;

/// The file that holds the cluster ID.
const CLUSTER: &str = "agent.json";
/// The file that holds the epochs of removed pipelines.
const EPOCHS: &str = "epochs.log";
/// The file that holds the discovered coordinators.
const COORDINATORS: &str = "coordinators.json";
/// The name prefix of assignment files.
const ASSIGNMENT: &str = "assignment-";

/// The file format version.
const VERSION: u32 = 3;

/// The number of lines above which the epoch log is compacted.
const EPOCH_LINES_LIMIT: usize = 2 * EPOCHS_REMEMBERED;

/// The assignments loaded at startup.
#[derive(Clone, Debug, Default)]
pub struct StoredAssignments {
    /// The cluster that the assignments belong to.
    pub cluster: Option<Uuid>,
    /// The newest assignment of each pipeline.
    pub orders: BTreeMap<PipelineKey, Arc<InstallOrder>>,
    /// The newest known epoch of each pipeline, including removed ones.
    pub newest: NewestEpochs,
}

/// A batch of changes to persist.
#[derive(Clone, Debug, Default)]
pub struct AssignmentChanges {
    /// Set if the worker has joined a cluster.
    pub cluster: Option<Uuid>,
    pub pipelines: BTreeMap<PipelineKey, AssignmentChange>,
}

impl AssignmentChanges {
    pub fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.pipelines.is_empty()
    }

    /// Merges in newer changes, which take precedence.
    pub fn add(&mut self, newer: AssignmentChanges) {
        self.cluster = newer.cluster.or(self.cluster);
        self.pipelines.extend(newer.pipelines);
    }
}

/// A change to a pipeline's assignment.
#[derive(Clone, Debug)]
pub enum AssignmentChange {
    /// The pipeline's new assignment.
    Assigned(Arc<InstallOrder>),
    /// The pipeline was removed. Holds its newest epoch.
    Gone(EpochNumber),
}

/// The assignment files in a worker's data directory. Clones share the same store.
#[derive(Clone)]
pub struct AssignmentStore {
    disk: Arc<dyn Disk>,
    epoch_lines: Arc<AtomicUsize>,
}

impl AssignmentStore {
    pub fn new(disk: Arc<dyn Disk>) -> AssignmentStore {
        AssignmentStore { disk, epoch_lines: Arc::default() }
    }

    /// Loads the stored assignments. There are none on the first start.
    pub fn load(&self) -> io::Result<StoredAssignments> {
        split_assignments(&*self.disk)?;
        let cluster = self.load_cluster()?;
        let orders = self.assignment_files()?.into_iter().filter_map(|name| self.load_assignment(&name));
        let orders: BTreeMap<_, _> = orders.map(|order| (order.pipeline.clone(), order)).collect();
        let mut newest = NewestEpochs::default();
        let held = orders.values().map(|order| (order.pipeline.clone(), order.epoch));
        for (pipeline, epoch) in self.epochs()?.into_iter().chain(held) {
            // Stale epochs are ignored.
            _ = newest.admit(&pipeline, epoch, |key| orders.contains_key(key));
        }
        Ok(StoredAssignments { cluster, orders, newest })
    }

    /// Persists the changes durably. After an error, any subset of them may have been stored.
    pub fn save(&self, changes: &AssignmentChanges) -> io::Result<()> {
        // Save the cluster first: assignments stored under another cluster's ID would lock the worker out of both.
        if let Some(cluster) = changes.cluster {
            self.save_cluster(Some(cluster))?;
        }
        let gone = changes.pipelines.iter().filter_map(|(pipeline, change)| match change {
            AssignmentChange::Gone(epoch) => Some((pipeline, *epoch)),
            AssignmentChange::Assigned(_) => None,
        });
        self.add_epochs(gone)?;
        let file = |(pipeline, change): (&PipelineKey, &AssignmentChange)| {
            let content = match change {
                AssignmentChange::Assigned(order) => Some(sealed(order)?),
                AssignmentChange::Gone(_) => None,
            };
            Ok((file_name(pipeline), content))
        };
        self.disk.replace_all(changes.pipelines.iter().map(file).collect::<io::Result<_>>()?)
    }

    /// Like `save`, but does not block the async runtime.
    pub async fn save_async(&self, changes: AssignmentChanges) -> io::Result<()> {
        if !self.disk.blocks() {
            return self.save(&changes);
        }
        let store = self.clone();
        let saved = tokio::task::spawn_blocking(move || store.save(&changes)).await;
        saved.unwrap_or_else(|error| Err(io::Error::other(error)))
    }

    /// Persists the cluster ID. With `None`, the worker joins the next cluster that it connects to.
    pub fn save_cluster(&self, cluster: Option<Uuid>) -> io::Result<()> {
        if cluster.is_none() {
            self.disk.replace_all(vec![(COORDINATORS.to_owned(), None)])?;
        }
        self.disk.replace(CLUSTER, &sealed(&ClusterFile { cluster })?)
    }

    /// Returns the coordinators that were discovered from the `configured` ones. Changes are stored in the background, so
    /// that the worker finds its cluster after a restart, although those have been removed.
    pub fn discovered_coordinators(&self, configured: Vec<String>) -> watch::Sender<Vec<String>> {
        let stored = self.disk.read(COORDINATORS).ok().flatten();
        let stored: Option<CoordinatorsFile> = stored.and_then(|bytes| unsealed(&bytes).ok());
        let stored = stored.filter(|stored| stored.configured == configured).map(|stored| stored.discovered);
        let (sender, mut changes) = watch::channel(stored.unwrap_or_default());
        let disk = self.disk.clone();
        tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                let file = CoordinatorsFile { configured: configured.clone(), discovered: changes.borrow().clone() };
                let target = disk.clone();
                let save = move || target.replace(COORDINATORS, &sealed(&file)?);
                let saved = if disk.blocks() {
                    tokio::task::spawn_blocking(save).await.unwrap_or_else(|error| Err(io::Error::other(error)))
                } else {
                    save()
                };
                if let Err(error) = saved {
                    tracing::warn!(%error, "cannot store the list of coordinators");
                }
            }
        });
        sender
    }

    /// Deletes all stored data.
    pub fn clear(&self) -> io::Result<()> {
        let names = self.assignment_files()?.into_iter().chain([EPOCHS, COORDINATORS, CLUSTER].map(String::from));
        self.disk.replace_all(names.map(|name| (name, None)).collect())
    }

    fn load_cluster(&self) -> io::Result<Option<Uuid>> {
        let Some(bytes) = self.disk.read(CLUSTER)? else { return Ok(None) };
        let consequence = "the worker joins the next cluster that it connects to";
        let file = unsealed(&bytes).map_err(|reason| quarantine(&*self.disk, CLUSTER, &bytes, &reason, consequence));
        Ok(file.ok().and_then(|ClusterFile { cluster }| cluster))
    }

    fn assignment_files(&self) -> io::Result<Vec<String>> {
        let is_assignment =
            |name: &String| name.starts_with(ASSIGNMENT) && name.ends_with(JSON_SUFFIX) && !name.ends_with(DAMAGED);
        Ok(self.disk.list()?.into_iter().filter(is_assignment).collect())
    }

    /// Loads one assignment. An unusable file is logged and skipped, so that the other pipelines still run.
    fn load_assignment(&self, name: &str) -> Option<Arc<InstallOrder>> {
        let bytes = match self.disk.read(name) {
            Ok(bytes) => bytes?,
            Err(error) => {
                let place = self.disk.location();
                tracing::error!(%error, "{place}/{name} cannot be read: make it readable or remove it; {RESEND_NOTE}");
                return None;
            }
        };
        unsealed(&bytes).map_err(|reason| quarantine(&*self.disk, name, &bytes, &reason, RESEND_NOTE)).ok()
    }

    /// Returns the log entries, oldest first. Lines torn by a power failure are skipped.
    fn epochs(&self) -> io::Result<Vec<(PipelineKey, EpochNumber)>> {
        let bytes = self.disk.read(EPOCHS)?.unwrap_or_default();
        let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let epochs: Vec<_> = lines.clone().filter_map(epoch_of).collect();
        let count = lines.count();
        if count > epochs.len() {
            let place = self.disk.location();
            let broken = count - epochs.len();
            tracing::warn!(broken, "{place}/{EPOCHS} has incomplete lines: ignoring them");
        }
        self.epoch_lines.store(count, Ordering::Relaxed);
        Ok(epochs)
    }

    fn add_epochs<'a>(&self, epochs: impl Iterator<Item = (&'a PipelineKey, EpochNumber)>) -> io::Result<()> {
        let lines: Vec<String> = epochs.map(|(pipeline, epoch)| epoch_line(pipeline, epoch)).collect();
        if lines.is_empty() {
            return Ok(());
        }
        self.disk.append(EPOCHS, lines.concat().as_bytes())?;
        self.disk.sync(EPOCHS)?;
        let before = self.epoch_lines.fetch_add(lines.len(), Ordering::Relaxed);
        if before + lines.len() > EPOCH_LINES_LIMIT { self.compact_epochs() } else { Ok(()) }
    }

    /// Keeps only the newest entry per pipeline, for the most recently removed pipelines.
    fn compact_epochs(&self) -> io::Result<()> {
        let mut seen = BTreeSet::new();
        let mut lines = Vec::new();
        for (pipeline, epoch) in self.epochs()?.into_iter().rev() {
            if seen.len() < EPOCHS_REMEMBERED && seen.insert(pipeline.clone()) {
                lines.push(epoch_line(&pipeline, epoch));
            }
        }
        lines.reverse();
        self.disk.replace(EPOCHS, lines.concat().as_bytes())?;
        self.epoch_lines.store(lines.len(), Ordering::Relaxed);
        Ok(())
    }
}

/// The log note on the consequence of an unusable assignment file.
const RESEND_NOTE: &str = "the cluster will send its pipeline again";

/// The envelope of every JSON file.
#[derive(Serialize, Deserialize)]
struct SealedFile {
    version: u32,
    crc: u32,
    /// The JSON content, stored as a string so that the checksum covers exactly what is read.
    #[serde(rename = "kept")]
    content: String,
}

/// The content of `agent.json`.
#[derive(Serialize, Deserialize)]
struct ClusterFile {
    cluster: Option<Uuid>,
}

/// The content of `coordinators.json`.
#[derive(Serialize, Deserialize)]
struct CoordinatorsFile {
    /// A worker that is started with other coordinators may be meant for another cluster.
    configured: Vec<String>,
    discovered: Vec<String>,
}

fn sealed(content: &impl Serialize) -> io::Result<Vec<u8>> {
    let content = serde_json::to_string(content).map_err(io::Error::other)?;
    let file = SealedFile { version: VERSION, crc: crc32fast::hash(content.as_bytes()), content };
    serde_json::to_vec(&file).map_err(io::Error::other)
}

/// Verifies a file's checksum and version, and returns its content.
fn unsealed<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let SealedFile { version, crc, content } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if crc32fast::hash(content.as_bytes()) != crc {
        return Err("checksum mismatch".into());
    }
    if version != VERSION {
        return Err(format!("its version is {version}, this build reads {VERSION}"));
    }
    serde_json::from_str(&content).map_err(|error| error.to_string())
}

/// `assignment-GROUP-NAME@INCARNATION#REPLICA.json`
fn file_name(pipeline: &PipelineKey) -> String {
    // Coordinators allow no other characters in names.
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.@#".contains(c);
    let key: String = pipeline.to_string().chars().map(|c| if fits(c) { c } else { '-' }).collect();
    format!("{ASSIGNMENT}{key}{JSON_SUFFIX}")
}

/// Formats a log entry. It starts with a newline, so that a torn line cannot corrupt the next one.
fn epoch_line(pipeline: &PipelineKey, epoch: EpochNumber) -> String {
    let text = format!("{epoch} {pipeline}");
    format!("\n{:08x} {text}", crc32fast::hash(text.as_bytes()))
}

fn epoch_of(line: &[u8]) -> Option<(PipelineKey, EpochNumber)> {
    let (crc, text) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    let is_whole = u32::from_str_radix(crc, 16) == Ok(crc32fast::hash(text.as_bytes()));
    let (epoch, pipeline) = text.split_once(' ').filter(|_| is_whole)?;
    Some((pipeline.parse().ok()?, epoch.parse().ok()?))
}

#[cfg(test)]
#[path = "assignment_store_tests.rs"]
mod tests;

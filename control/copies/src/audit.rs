//! Asks the holders of running pipelines' checkpoints whether they still have them.
//!
//! Each worker [scrubs](crate::copy_store::CopyStore::scrub) its own disk and answers from the result. A pipeline's worker checks an object
//! store itself. A copy that is not confirmed is stored again.

use crate::store_lanes::OutgoingCheckpoint;
use parking_lot::Mutex;
use rarog_model::ids::{PipelineKey, WorkerId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const AUDIT_INTERVAL: Duration = Duration::from_secs(10);
/// The bytes of a disk that are read in that time.
pub(crate) const SCRUB_BYTES: usize = 64 << 20;
/// How long a holder may lag behind before it is reported.
pub(crate) const REPAIR_GRACE: Duration = Duration::from_secs(2);

/// The copies of a pipeline or part are audited for as long as its watch is held.
#[derive(Default)]
pub struct CopyWatch(pub(crate) Mutex<WatchedCopies>);

#[derive(Default)]
pub(crate) struct WatchedCopies {
    /// The last committed checkpoint. It has no bytes of segments, but can read the spilled ones from the pipeline.
    pub last: Option<OutgoingCheckpoint>,
    /// The holders that have had a whole checkpoint of this placement since they registered.
    pub known: BTreeSet<WorkerId>,
    /// The holders that have not confirmed it, and from when that is reported.
    pub unconfirmed: BTreeMap<WorkerId, Instant>,
    /// Whether no holder has one of its segments.
    pub is_lost: bool,
}

impl WatchedCopies {
    pub fn confirm(&mut self, holder: &WorkerId) {
        self.unconfirmed.remove(holder);
        self.known.insert(holder.clone());
    }

    pub fn suspect(&mut self, holder: &WorkerId, grace: Duration) {
        let at = Instant::now() + grace;
        self.unconfirmed.entry(holder.clone()).and_modify(|known| *known = at.min(*known)).or_insert(at);
    }
}

/// What the replication task knows, for the worker's reports.
#[derive(Default)]
pub(crate) struct CopyHealth {
    watches: BTreeMap<PipelineKey, Weak<CopyWatch>>,
    /// Why holders cannot store checkpoints.
    pub errors: BTreeMap<WorkerId, String>,
    pub peers_as_of_ms: Option<u64>,
    /// The time since which commits have been failing.
    pub alone_since: Option<Instant>,
}

impl CopyHealth {
    pub fn watch(&mut self, pipeline: &PipelineKey) -> Arc<CopyWatch> {
        let watch = Arc::default();
        self.watches.retain(|_, watch| watch.strong_count() > 0);
        self.watches.insert(pipeline.clone(), Arc::downgrade(&watch));
        watch
    }

    pub fn get(&self, pipeline: &PipelineKey) -> Option<Arc<CopyWatch>> {
        self.watches.get(pipeline)?.upgrade()
    }

    pub fn all(&self) -> impl Iterator<Item = (&PipelineKey, Arc<CopyWatch>)> {
        self.watches.iter().filter_map(|(key, watch)| Some((key, watch.upgrade()?)))
    }

    /// Returns the holders that lack a checkpoint or one of its parts, with the pipelines.
    pub fn unconfirmed(&self) -> Vec<(PipelineKey, WorkerId)> {
        let mut found = Vec::new();
        for (key, watch) in self.all() {
            let copies = watch.0.lock();
            let lasting = copies.unconfirmed.iter().filter(|(_, from)| **from <= Instant::now());
            found.extend(lasting.map(|(holder, _)| (key.whole(), holder.clone())));
        }
        found
    }
}

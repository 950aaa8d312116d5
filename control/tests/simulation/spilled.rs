//! The spilled state of a model pipeline: runs of recent messages, which are merged like the digits of a binary counter.
//!
//! A placement has the runs that it wrote. It reads a restored one only to merge it, or for a holder that lacks it.

use crate::simulation::defects::Defect;
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_api::seams::Pending;
use rarog_copies::{ReadFailure, Segment, SegmentId, SegmentSource, SpilledSegments};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The sizes of runs in messages.
const RUN_SIZES: [u64; 5] = [64, 32, 16, 8, 4];

/// The files that [`Defect::DeletesMergedRuns`] has deleted from all disks.
pub static DELETED_FILES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Returns the runs after this message. One of the largest size expires with the next.
fn runs(last: u64) -> BTreeMap<SegmentId, Bytes> {
    let run = |size: &u64| {
        let count = last / size;
        let exists = if *size == RUN_SIZES[0] { count > 0 } else { count % 2 == 1 };
        exists.then(|| Segment::new(format!("{size} messages up to {}", count * size).into()))
    };
    RUN_SIZES.iter().filter_map(run).map(|segment| (segment.id, segment.bytes)).collect()
}

/// Called after a message is processed.
pub fn merge(last: u64) {
    if Defect::DeletesMergedRuns.is_planted() {
        let current = runs(last);
        let merged = runs(last - 1).into_keys().filter(|id| !current.contains_key(id));
        DELETED_FILES.lock().extend(merged.map(|id| format!("{id}.segment")));
    }
}

/// The restored runs that a placement has not merged yet.
#[derive(Clone)]
pub struct RestoredRuns(Arc<Mutex<Option<SpilledSegments>>>);

impl RestoredRuns {
    pub fn new(restored: Option<SpilledSegments>) -> RestoredRuns {
        RestoredRuns(Arc::new(Mutex::new(restored)))
    }

    /// Waits for the runs that have been merged up to this message, and returns the segments of a checkpoint.
    pub async fn checkpoint(&self, last: u64) -> Option<SpilledSegments> {
        let runs = runs(last);
        let restored = self.0.lock().clone();
        if let Some(SpilledSegments { ids, source }) = &restored {
            let (kept, merged): (Vec<SegmentId>, Vec<SegmentId>) = ids.iter().partition(|id| runs.contains_key(id));
            for id in merged {
                while source.read(id, None).await.is_err() {
                    sleep(RETRY_DELAY).await;
                }
            }
            *self.0.lock() = Some(SpilledSegments { ids: kept, source: source.clone() });
        }
        let ids: Vec<SegmentId> = runs.keys().copied().collect();
        (!ids.is_empty()).then(|| SpilledSegments { ids, source: Arc::new(CheckpointRuns { runs, restored }) })
    }
}

struct CheckpointRuns {
    runs: BTreeMap<SegmentId, Bytes>,
    restored: Option<SpilledSegments>,
}

impl SegmentSource for CheckpointRuns {
    fn read(&self, id: SegmentId, range: Option<Range<u32>>) -> Pending<'static, Result<Bytes, ReadFailure>> {
        if let Some(restored) = self.restored.as_ref().filter(|restored| restored.ids.contains(&id)) {
            return restored.source.read(id, range);
        }
        let bytes = self.runs.get(&id).cloned().ok_or_else(|| ReadFailure::Damaged("it is not spilled".into()));
        Box::pin(std::future::ready(bytes))
    }
}

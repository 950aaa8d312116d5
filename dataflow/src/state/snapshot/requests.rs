//! Snapshots that are taken before a given chunk without a barrier, so that checkpoints are not involved.

use super::{OperatorState, OperatorStates, SnapshotWriter};
use parking_lot::Mutex;
use rarog_plan::plan::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

#[derive(Debug, Default)]
pub struct SnapshotRequests {
    /// One past the highest requested chunk.
    end: AtomicU64,
    requests: Mutex<Vec<Weak<RequestedSnapshot>>>,
}

/// The state of this process before a chunk.
#[derive(Debug, Default)]
pub struct RequestedSnapshot {
    chunk: u64,
    max_bytes: u64,
    estimated_bytes: AtomicU64,
    parts: Mutex<BTreeMap<NodeId, Vec<SnapshotWriter>>>,
}

impl SnapshotRequests {
    /// Requests the state before `chunk`, which must not exist yet.
    pub fn request(&self, chunk: u64, max_bytes: u64) -> Arc<RequestedSnapshot> {
        let request = Arc::new(RequestedSnapshot { chunk, max_bytes, ..RequestedSnapshot::default() });
        let mut requests = self.requests.lock();
        requests.retain(|request| request.strong_count() > 0);
        requests.push(Arc::downgrade(&request));
        self.end.fetch_max(chunk + 1, Ordering::Release);
        request
    }

    #[inline]
    pub(crate) fn may_want(&self, chunk: u64) -> bool {
        chunk < self.end.load(Ordering::Acquire)
    }

    /// Adds the state of an operator that is about to apply `chunk`. A state beyond the limit is only measured.
    pub(crate) fn serve(&self, chunk: u64, node: NodeId, mut write: impl FnMut(&mut SnapshotWriter)) {
        let requests = self.requests.lock().clone();
        for request in requests.iter().filter_map(Weak::upgrade).filter(|request| request.chunk == chunk) {
            let mut weighed = SnapshotWriter::measuring();
            write(&mut weighed);
            let bytes = weighed.state_bytes();
            if request.estimated_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= request.max_bytes {
                let mut snapshot = SnapshotWriter::for_replay();
                write(&mut snapshot);
                request.parts.lock().entry(node).or_default().push(snapshot);
            }
        }
    }
}

impl RequestedSnapshot {
    /// Takes the states once the chunk is complete. Returns `None` if they are too large or unreadable.
    pub fn take(&self) -> Option<OperatorStates> {
        let parts = std::mem::take(&mut *self.parts.lock());
        let fits = self.estimated_bytes.load(Ordering::Relaxed) <= self.max_bytes;
        let state = |(node, parts)| {
            let mut state = OperatorState::of(parts);
            state.read_spilled().ok().map(|()| (node, state))
        };
        fits.then(|| parts.into_iter().map(state).collect()).flatten()
    }
}

//! The state of the task that replicates, and its loop.

use super::{ReplicatorMessage, ReplicatorParts};
use crate::audit::{AUDIT_INTERVAL, CopyHealth, WatchedCopies};
use crate::checkpoint_copy::{CheckpointContent, CheckpointCopy, CheckpointRole};
use crate::keeper::CheckpointOutcome;
use crate::quorum::majority;
use crate::segment::{Segment, SegmentId};
use crate::store_lanes::{LaneKey, OutgoingCheckpoint, StoreAnswer, StoreLane};
use crate::zones::HolderZones;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rarog_api::seams::Pending;
use rarog_api::wire::CheckpointSource;
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

/// How long the set of workers must be stable before checkpoints are re-replicated.
pub(super) const SETTLED: Duration = Duration::from_secs(5);

/// The interval between checks for obsolete copies.
pub(super) const GC_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which deadlines are checked.
pub(super) const TICK: Duration = Duration::from_millis(50);

pub(super) struct PendingCheckpoint {
    pub(super) checkpoint: Arc<OutgoingCheckpoint>,
    /// The intended holders.
    pub(super) copies: Vec<WorkerId>,
    /// The holders that it was sent to or is queued for.
    pub(super) sent: BTreeSet<WorkerId>,
    pub(super) stored: BTreeSet<WorkerId>,
    pub(super) waiting: Vec<oneshot::Sender<CheckpointOutcome>>,
}

impl PendingCheckpoint {
    /// Returns whether a majority of `workers` has it, in two zones if the `expected` ones among them are in two.
    pub(super) fn has_majority_of(
        &self,
        workers: &[WorkerId],
        zones: &HolderZones,
        is_expected: impl Fn(&WorkerId) -> bool,
    ) -> bool {
        let stored = workers.iter().filter(|worker| self.stored.contains(worker));
        stored.clone().count() >= majority(workers.len())
            && zones.are_spread(stored, workers.iter().filter(|worker| is_expected(worker)))
    }

    pub(super) fn is_stored(&self, zones: &HolderZones) -> bool {
        self.has_majority_of(&self.copies, zones, |_| true)
    }

    pub(super) fn notify(&mut self, outcome: &CheckpointOutcome) {
        for waiting in self.waiting.drain(..) {
            // Its pipeline may have ended.
            _ = waiting.send(outcome.clone());
        }
    }
}

pub(super) enum ReplicatorStep {
    Stored(LaneKey, Vec<Arc<OutgoingCheckpoint>>, Result<StoreAnswer, String>),
    Committed(Vec<(PipelineKey, CheckpointSource)>, Option<Vec<PipelineKey>>),
    Read(PipelineKey, CheckpointId, Option<Bytes>),
    /// The holder, and the pipelines that it was asked about, each with whether it has the checkpoint.
    Audited(WorkerId, Vec<(PipelineKey, bool)>),
    Scrubbed,
}

pub(super) struct ReplicatorLoop {
    pub(super) parts: ReplicatorParts,
    messages: mpsc::UnboundedReceiver<ReplicatorMessage>,
    pub(super) pending: BTreeMap<PipelineKey, PendingCheckpoint>,
    /// The last committed checkpoint of each pipeline, with its intended holders.
    pub(super) committed: BTreeMap<PipelineKey, CheckpointSource>,
    /// The holder sets of later commits that got no response and may have succeeded.
    pub(super) unanswered: BTreeMap<PipelineKey, BTreeSet<Vec<WorkerId>>>,
    /// The holders that have not yet stored the last committed checkpoint.
    pub(super) lacking: BTreeMap<PipelineKey, BTreeSet<WorkerId>>,
    /// The preferred holders of each part.
    pub(super) neighbors: BTreeMap<PipelineKey, Vec<WorkerId>>,
    /// When to check whether checkpoints need re-replication.
    pub(super) rereplicate_at: Option<Instant>,
    pub(super) lanes: BTreeMap<LaneKey, StoreLane>,
    pub(super) work: FuturesUnordered<Pending<'static, ReplicatorStep>>,
    pub(super) is_committing: bool,
    pub(super) commit_at: Instant,
    /// The time of the next garbage collection.
    pub(super) gc_at: Instant,
    pub(super) health: Arc<Mutex<CopyHealth>>,
    pub(super) audit_at: Instant,
    /// The holders whose answers are outstanding.
    pub(super) audited: BTreeSet<WorkerId>,
    /// The [`PeerWorker::since_ms`] of each peer.
    pub(super) registered: BTreeMap<WorkerId, u64>,
    pub(super) zones: HolderZones,
    /// `None` during a scrub.
    pub(super) scrub_at: Option<Instant>,
}

impl ReplicatorLoop {
    pub(super) fn new(parts: ReplicatorParts, messages: mpsc::UnboundedReceiver<ReplicatorMessage>) -> ReplicatorLoop {
        let zones = HolderZones::new(parts.sources.worker.clone(), &parts.sources.peers.borrow());
        ReplicatorLoop {
            zones,
            parts,
            messages,
            pending: BTreeMap::new(),
            committed: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            lacking: BTreeMap::new(),
            neighbors: BTreeMap::new(),
            rereplicate_at: None,
            lanes: BTreeMap::new(),
            work: FuturesUnordered::new(),
            is_committing: false,
            commit_at: Instant::now(),
            gc_at: Instant::now() + GC_INTERVAL,
            health: Arc::default(),
            audit_at: Instant::now() + AUDIT_INTERVAL,
            audited: BTreeSet::new(),
            registered: BTreeMap::new(),
            scrub_at: Some(Instant::now() + AUDIT_INTERVAL / 2),
        }
    }

    pub(super) async fn run(mut self) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut has_agent = true;
        loop {
            tokio::select! {
                message = self.messages.recv() => match message {
                    Some(message) => self.handle(message),
                    None => return,
                },
                Some(step) = self.work.next() => self.done(step),
                changed = self.parts.sources.peers.changed(), if has_agent => match changed {
                    Ok(()) => self.reselect_holders(),
                    Err(_) => has_agent = false,
                },
                _ = tick.tick(), if self.has_work() => {}
                () = sleep_until(self.gc_at.min(self.audit_at).min(self.scrub_at.unwrap_or(self.gc_at))) => {}
            }
            self.collect_garbage();
            self.scrub();
            self.audit();
            self.rereplicate();
            // Drain the queue, so that the next batches include all waiting checkpoints.
            while let Ok(message) = self.messages.try_recv() {
                self.handle(message);
            }
            self.start_lanes();
            self.finish_parts();
            self.commit();
            // Also do this while a commit is in flight, because the coordinator may have failed silently.
            self.confirm_without_coordinator();
        }
    }

    /// Returns whether any pending work depends on the timer.
    fn has_work(&self) -> bool {
        !self.pending.is_empty() || self.rereplicate_at.is_some() || self.lanes.values().any(StoreLane::is_waiting)
    }

    pub(super) fn watched<T>(&self, pipeline: &PipelineKey, update: impl FnOnce(&mut WatchedCopies) -> T) -> Option<T> {
        let watch = self.health.lock().get(pipeline)?;
        Some(update(&mut watch.0.lock()))
    }

    fn handle(&mut self, message: ReplicatorMessage) {
        match message {
            ReplicatorMessage::Adopt(pipeline, source) => {
                self.unanswered.remove(&pipeline);
                self.lacking.remove(&pipeline);
                self.committed.insert(pipeline, source);
                self.rereplicate_at.get_or_insert_with(|| Instant::now() + SETTLED);
            }
            // The caller may have stopped waiting.
            ReplicatorMessage::Committed(pipeline, reply) => _ = reply.send(self.committed.get(&pipeline).cloned()),
            ReplicatorMessage::Keep(pipeline, id, content, waiting) => {
                let encoded = CheckpointCopy::new(pipeline.clone(), id, &content).encode();
                let CheckpointContent { segments, rest, spilled, role } = content;
                if let CheckpointRole::Part { workers, .. } = role {
                    self.neighbors.insert(pipeline.clone(), workers);
                }
                let new = |(id, bytes): (SegmentId, Option<Bytes>)| Some(Segment { id, bytes: bytes? });
                let segments: Vec<Segment> = segments.into_iter().filter_map(new).collect();
                let bytes = (rest.len() + segments.iter().map(|segment| segment.bytes.len()).sum::<usize>()) as u64;
                let spilled = spilled.map(|spilled| spilled.source);
                let checkpoint =
                    OutgoingCheckpoint { pipeline, id, encoded, segments, spilled, is_lost: false.into(), bytes };
                self.add(checkpoint, waiting);
            }
        }
    }

    fn add(&mut self, checkpoint: OutgoingCheckpoint, waiting: oneshot::Sender<CheckpointOutcome>) {
        let key = checkpoint.pipeline.clone();
        let before = self.pending.remove(&key);
        if before.as_ref().is_some_and(|before| before.checkpoint.id > checkpoint.id) {
            // It is covered by the newer one.
            let mut newer = before.into_iter().next().expect("the entry exists");
            newer.waiting.push(waiting);
            self.pending.insert(key, newer);
            return;
        }
        let mut waiting = vec![waiting];
        waiting.extend(before.into_iter().flat_map(|before| before.waiting));
        self.send(checkpoint, waiting);
    }

    pub(super) fn send(&mut self, checkpoint: OutgoingCheckpoint, waiting: Vec<oneshot::Sender<CheckpointOutcome>>) {
        let key = checkpoint.pipeline.clone();
        let checkpoint = Arc::new(checkpoint);
        let copies = self.select_holders(&key);
        let sent = BTreeSet::new();
        let stored = BTreeSet::new();
        let pending = PendingCheckpoint { checkpoint, copies: Vec::new(), sent, stored, waiting };
        self.pending.insert(key.clone(), pending);
        self.send_to(&key, copies);
    }

    fn done(&mut self, step: ReplicatorStep) {
        match step {
            ReplicatorStep::Stored(key, batch, result) => self.stored(&key, batch, result),
            ReplicatorStep::Committed(checkpoints, overruled) => self.handle_commit_result(checkpoints, overruled),
            ReplicatorStep::Read(pipeline, id, encoded) => self.share(pipeline, id, encoded),
            ReplicatorStep::Audited(holder, answers) => self.repair(&holder, answers),
            ReplicatorStep::Scrubbed => self.scrub_at = Some(Instant::now() + AUDIT_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy_store::CopyStore;
    use crate::object_stores::ObjectStores;
    use crate::sources::RestoreSources;
    use rarog_api::http_client::HttpClient;
    use rarog_api::seams::real::TcpNet;
    use rarog_api::wire::PeerWorker;
    use rarog_model::ids::Uuid;
    use tokio::sync::watch;

    #[tokio::test]
    async fn returning_peer_receives_pending_checkpoint() {
        let peer = |name: &str| PeerWorker {
            worker: WorkerId::new(name),
            url: String::new(),
            api_key: None,
            stays: true,
            since_ms: 0,
            zone: Default::default(),
        };
        let (peers, others) = watch::channel(vec![peer("w2"), peer("w3")]);
        let sources = RestoreSources {
            silent_holders: Default::default(),
            worker: WorkerId::new("w1"),
            store: CopyStore::in_memory(),
            objects: ObjectStores::default(),
            http: HttpClient::new(Arc::new(TcpNet)),
            peers: others,
        };
        let (_sender, messages) = mpsc::unbounded_channel();
        let mut replicator = ReplicatorLoop::new(ReplicatorParts { sources, rpc: Default::default() }, messages);
        let pipeline = PipelineKey::new(Uuid::nil(), "p", 0);
        let id = CheckpointId { epoch: 1, chunk: 1 };
        let encoded = Bytes::new();
        let (waiting, _outcome) = oneshot::channel();
        replicator.add(
            OutgoingCheckpoint {
                pipeline,
                id,
                encoded,
                segments: Vec::new(),
                spilled: None,
                is_lost: false.into(),
                bytes: 0,
            },
            waiting,
        );
        // All peers disappear briefly, and return before holders are reselected.
        peers.send_replace(Vec::new());
        replicator.start_lanes();
        peers.send_replace(vec![peer("w2"), peer("w3")]);
        replicator.reselect_holders();
        let waits =
            |worker: &str| replicator.lanes.get(&(WorkerId::new(worker), false)).is_some_and(StoreLane::is_waiting);
        assert!(waits("w2") && waits("w3"));
    }
}

//! Replicates checkpoints to this and other workers' disks, or to an object store, and commits them.
//!
//! ```text
//!   keep ──> pending ──> one lane per holder: one batch in flight while the next accumulates
//!               │ a majority has it
//!               └──> commit: one command for all that are ready ──> waiters
//! ```
//! While coordinators are unavailable, it suffices that the holders of the last committed checkpoint store a new one:
//! all of them at first, and a majority that includes this worker if the outage persists.
//! A successor queries these holders, which fences later
//! writes. The commit follows when coordinators return.
//!
//! A majority has to span two zones while two have ready holders. A part counts as committed once it has one.
//!
//! When workers join or leave, the latest checkpoints of local pipelines are replicated to their new holders.
//!
//! Invariants: only a pipeline's newest checkpoint is pending, and the waiters of older ones receive its outcome. A
//! single task makes all decisions.

use super::audit::REPAIR_GRACE;
use super::audit::{AUDIT_INTERVAL, CopyHealth, CopyWatch, SCRUB_BYTES, WatchedCopies};
use super::checkpoint_copy::{CheckpointCopy, CheckpointRole, Segment, SegmentId};
use super::copy_client::{CopyHolder, ReadFailure};
use super::copy_store::CopyVerdict;
use super::objects::ObjectCopies;
use super::restore::RestoreSources;
use super::spilled_segments::{ClusterSegments, SegmentSource};
use super::store_lanes::{LaneKey, OutgoingCheckpoint, StoreAnswer, StoreLane, store};
use super::zones::{self, HolderZones};
use super::{COPIES, majority, parts};
use crate::agent::coordinator_questions::CoordinatorRpc;
use crate::agent::engine::{CheckpointContent, CheckpointKeeper, CheckpointOutcome};
use crate::model::command::NewCheckpoint;
use crate::model::ids::{EpochNumber, PipelineKey, WorkerId};
use crate::model::state::CheckpointId;
use crate::seams::Pending;
use crate::wire::{CheckpointSource, PeerWorker};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long to wait for coordinators before the workers proceed without them.
pub(super) const ALONE_AFTER: Duration = Duration::from_secs(1);

/// How long all holders must store a checkpoint during a coordinator outage, before a majority suffices. In a network
/// partition, a successor starts on the other side within this time, and may have reached only one holder.
pub(super) const MAJORITY_AFTER: Duration = Duration::from_secs(10);

/// How long the set of workers must be stable before checkpoints are re-replicated.
const SETTLED: Duration = Duration::from_secs(5);

/// The interval between checks for obsolete copies.
const GC_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which deadlines are checked.
const TICK: Duration = Duration::from_millis(50);

/// A cloneable handle to the replication task.
#[derive(Clone)]
pub struct CheckpointReplicator {
    messages: mpsc::UnboundedSender<ReplicatorMessage>,
    /// The object store for checkpoints, if any.
    store: Option<WorkerId>,
    min_interval: Duration,
    sources: RestoreSources,
    runtime: Handle,
    health: Arc<Mutex<CopyHealth>>,
}

/// See [`CheckpointReplicator::verify`].
pub type Verification = tokio::task::JoinHandle<io::Result<(bool, Instant)>>;

/// The dependencies of the replication task.
pub struct ReplicatorParts {
    /// The available checkpoint holders, including this worker.
    pub sources: RestoreSources,
    /// Where checkpoints are committed.
    pub rpc: CoordinatorRpc,
}

enum ReplicatorMessage {
    Keep(PipelineKey, CheckpointId, CheckpointContent, oneshot::Sender<CheckpointOutcome>),
    /// A pipeline resumes on this worker from this checkpoint.
    Adopt(PipelineKey, CheckpointSource),
    /// Queries a pipeline's last committed checkpoint.
    Committed(PipelineKey, oneshot::Sender<Option<CheckpointSource>>),
}

impl CheckpointReplicator {
    /// Starts the task, which ends with the last clone.
    pub fn start(parts: ReplicatorParts) -> CheckpointReplicator {
        let (sender, messages) = mpsc::unbounded_channel();
        let store = parts.sources.objects.target.as_ref().map(|copies| copies.name().clone());
        let min_interval = parts.sources.objects.min_interval;
        let sources = parts.sources.clone();
        let task = ReplicatorLoop::new(parts, messages);
        let health = task.health.clone();
        tokio::spawn(task.run());
        CheckpointReplicator { messages: sender, store, min_interval, sources, runtime: Handle::current(), health }
    }

    /// See [`CopyHealth::unconfirmed`].
    pub fn unconfirmed(&self) -> Vec<(PipelineKey, WorkerId)> {
        self.health.lock().unconfirmed()
    }

    /// Returns whether input is acknowledged without commits.
    pub fn is_alone(&self) -> bool {
        self.health.lock().alone_since.is_some_and(|since| since.elapsed() >= ALONE_AFTER)
    }

    /// Returns the latest registration that [`Self::unconfirmed`] accounts for.
    pub fn peers_as_of_ms(&self) -> Option<u64> {
        self.health.lock().peers_as_of_ms
    }

    /// Returns the pipelines whose last checkpoints cannot be repaired, so that they must store all of their state again.
    pub fn lost(&self) -> BTreeSet<PipelineKey> {
        self.health.lock().all().filter(|(_, watch)| watch.0.lock().is_lost).map(|(key, _)| key.whole()).collect()
    }

    /// Starts to read all segments of a pipeline's last checkpoint, before the pipeline gives up its own state. The task
    /// returns whether they are intact, and when it has ended. The next checkpoint stores the others again.
    pub fn verify(&self, pipeline: &PipelineKey) -> Verification {
        let last = |(key, watch): (&PipelineKey, Arc<CopyWatch>)| Some((key.clone(), watch.0.lock().last.as_ref()?.id));
        let own: Vec<_> =
            self.health.lock().all().filter(|(key, _)| key.whole() == *pipeline).filter_map(last).collect();
        let sources = self.sources.clone();
        self.runtime.spawn(async move {
            let mut is_intact = true;
            for (key, id) in own {
                is_intact &= verify(&sources, &key, id).await?;
            }
            Ok((is_intact, Instant::now()))
        })
    }

    /// Records that a pipeline starts here from a checkpoint that other workers have stored.
    pub fn adopt(&self, pipeline: &PipelineKey, source: &CheckpointSource) {
        // The task outlives this handle.
        _ = self.messages.send(ReplicatorMessage::Adopt(pipeline.clone(), source.clone()));
    }

    /// Returns where the spilled segments of a pipeline or part can be read.
    pub fn segment_source(&self, pipeline: &PipelineKey) -> Arc<dyn SegmentSource> {
        ClusterSegments::source(&self.sources, pipeline, self.runtime.clone())
    }

    /// Called before a member reads or stores any part.
    pub fn begin_parts(&self, part: &PipelineKey, epoch: EpochNumber) {
        for copies in self.sources.objects.all() {
            copies.begin_parts(part, epoch);
        }
    }

    /// Reads a member's part of a checkpoint. The future can run on any Tokio runtime.
    pub async fn read_part(&self, part: PipelineKey, id: CheckpointId) -> Result<CheckpointContent, String> {
        let read = self.runtime.spawn(parts::read(self.sources.clone(), part, id));
        read.await.unwrap_or_else(|_| Err("the worker is stopping".into()))
    }

    /// Returns the last committed checkpoint of a local pipeline.
    pub async fn committed(&self, pipeline: &PipelineKey) -> Option<CheckpointSource> {
        let (reply, answer) = oneshot::channel();
        self.messages.send(ReplicatorMessage::Committed(pipeline.clone(), reply)).ok()?;
        answer.await.ok()?
    }
}

impl CheckpointKeeper for CheckpointReplicator {
    fn keep(
        &self,
        pipeline: &PipelineKey,
        id: CheckpointId,
        content: CheckpointContent,
    ) -> Pending<'static, CheckpointOutcome> {
        let (waiting, outcome) = oneshot::channel();
        // If the task has exited, the reply sender is dropped, which reports a failure.
        _ = self.messages.send(ReplicatorMessage::Keep(pipeline.clone(), id, content, waiting));
        let ending = || CheckpointOutcome::Failed("the worker is stopping".into());
        Box::pin(async move { outcome.await.unwrap_or_else(|_| ending()) })
    }

    fn segments(&self, pipeline: &PipelineKey) -> Option<Arc<dyn SegmentSource>> {
        Some(self.segment_source(pipeline))
    }

    fn watch(&self, pipeline: &PipelineKey) -> Arc<CopyWatch> {
        self.health.lock().watch(pipeline)
    }

    fn error(&self, holder: &WorkerId) -> Option<String> {
        self.health.lock().errors.get(holder).cloned()
    }

    fn object_store(&self) -> Option<&WorkerId> {
        self.store.as_ref()
    }

    fn min_interval(&self) -> Duration {
        self.min_interval
    }
}

struct PendingCheckpoint {
    checkpoint: Arc<OutgoingCheckpoint>,
    /// The intended holders.
    copies: Vec<WorkerId>,
    /// The holders that it was sent to or is queued for.
    sent: BTreeSet<WorkerId>,
    stored: BTreeSet<WorkerId>,
    waiting: Vec<oneshot::Sender<CheckpointOutcome>>,
}

impl PendingCheckpoint {
    /// Returns whether a majority of `workers` has it, in two zones if the `expected` ones among them are in two.
    fn has_majority_of(
        &self,
        workers: &[WorkerId],
        zones: &HolderZones,
        is_expected: impl Fn(&WorkerId) -> bool,
    ) -> bool {
        let stored = workers.iter().filter(|worker| self.stored.contains(worker));
        stored.clone().count() >= majority(workers.len())
            && zones.are_spread(stored, workers.iter().filter(|worker| is_expected(worker)))
    }

    fn is_stored(&self, zones: &HolderZones) -> bool {
        self.has_majority_of(&self.copies, zones, |_| true)
    }

    fn notify(&mut self, outcome: &CheckpointOutcome) {
        for waiting in self.waiting.drain(..) {
            // Its pipeline may have ended.
            _ = waiting.send(outcome.clone());
        }
    }
}

enum ReplicatorStep {
    Stored(LaneKey, Vec<Arc<OutgoingCheckpoint>>, Result<StoreAnswer, String>),
    Committed(Vec<(PipelineKey, CheckpointSource)>, Option<Vec<PipelineKey>>),
    Read(PipelineKey, CheckpointId, Option<Bytes>),
    /// The holder, and the pipelines that it was asked about, each with whether it has the checkpoint.
    Audited(WorkerId, Vec<(PipelineKey, bool)>),
    Scrubbed,
}

struct ReplicatorLoop {
    parts: ReplicatorParts,
    messages: mpsc::UnboundedReceiver<ReplicatorMessage>,
    pending: BTreeMap<PipelineKey, PendingCheckpoint>,
    /// The last committed checkpoint of each pipeline, with its intended holders.
    committed: BTreeMap<PipelineKey, CheckpointSource>,
    /// The holder sets of later commits that got no response and may have succeeded.
    unanswered: BTreeMap<PipelineKey, BTreeSet<Vec<WorkerId>>>,
    /// The holders that have not yet stored the last committed checkpoint.
    lacking: BTreeMap<PipelineKey, BTreeSet<WorkerId>>,
    /// The preferred holders of each part.
    neighbors: BTreeMap<PipelineKey, Vec<WorkerId>>,
    /// When to check whether checkpoints need re-replication.
    rereplicate_at: Option<Instant>,
    lanes: BTreeMap<LaneKey, StoreLane>,
    work: FuturesUnordered<Pending<'static, ReplicatorStep>>,
    is_committing: bool,
    commit_at: Instant,
    /// The time of the next garbage collection.
    gc_at: Instant,
    health: Arc<Mutex<CopyHealth>>,
    audit_at: Instant,
    /// The holders whose answers are outstanding.
    audited: BTreeSet<WorkerId>,
    /// The [`PeerWorker::since_ms`] of each peer.
    registered: BTreeMap<WorkerId, u64>,
    zones: HolderZones,
    /// `None` during a scrub.
    scrub_at: Option<Instant>,
}

impl ReplicatorLoop {
    fn new(parts: ReplicatorParts, messages: mpsc::UnboundedReceiver<ReplicatorMessage>) -> ReplicatorLoop {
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

    async fn run(mut self) {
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

    /// Periodically queries the coordinator for obsolete copies and deletes them.
    fn collect_garbage(&mut self) {
        if self.gc_at > Instant::now() {
            return;
        }
        self.gc_at = Instant::now() + GC_INTERVAL;
        self.forget_deleted_parts();
        let rpc = self.parts.rpc.clone();
        let sources = self.parts.sources.clone();
        tokio::spawn(async move {
            let unneeded = rpc.unneeded(sources.store.pipelines()).await;
            if let Err(error) = sources.store.remove_unneeded(unneeded).await {
                tracing::error!(%error, "cannot remove obsolete checkpoints");
            }
            for copies in sources.objects.all() {
                if let Err(error) = forget_gone(&rpc, copies).await {
                    tracing::warn!(store = %copies.name(), %error, "cannot remove the checkpoints of deleted pipelines yet");
                }
            }
        });
    }

    fn scrub(&mut self) {
        if self.scrub_at.take_if(|at| *at <= Instant::now()).is_none() {
            return;
        }
        let store = self.parts.sources.store.clone();
        self.work.push(Box::pin(async move {
            if let Err(error) = store.scrub(SCRUB_BYTES).await {
                tracing::error!(%error, "cannot list the stored checkpoints");
            }
            ReplicatorStep::Scrubbed
        }));
    }

    fn audit(&mut self) {
        if self.audit_at > Instant::now() {
            return;
        }
        self.audit_at = Instant::now() + AUDIT_INTERVAL;
        let mut questions: BTreeMap<WorkerId, Vec<(PipelineKey, CheckpointId)>> = BTreeMap::new();
        for (key, _) in self.health.lock().all().filter(|(_, watch)| watch.0.lock().last.is_some()) {
            let Some(CheckpointSource { id, copies }) = self.committed.get(key) else { continue };
            for holder in copies.iter().filter(|holder| !self.audited.contains(holder)) {
                questions.entry(holder.clone()).or_default().push((key.clone(), *id));
            }
        }
        for (name, copies) in questions {
            let Some(holder) = self.parts.sources.holder(&name) else { continue };
            self.audited.insert(name.clone());
            self.work.push(Box::pin(async move {
                let answers = holder.confirm(&copies).await.unwrap_or_else(|_| vec![false; copies.len()]);
                ReplicatorStep::Audited(name, copies.into_iter().map(|(key, _)| key).zip(answers).collect())
            }));
        }
    }

    /// Stores the checkpoints again that a holder has not confirmed.
    fn repair(&mut self, holder: &WorkerId, answers: Vec<(PipelineKey, bool)>) {
        self.audited.remove(holder);
        for (key, has_copy) in answers {
            let Some(committed) = self.committed.get(&key).filter(|last| last.copies.contains(holder)) else {
                continue;
            };
            let missing = self.watched(&key, |copies| {
                if has_copy {
                    copies.confirm(holder);
                    return None;
                }
                copies.suspect(holder, REPAIR_GRACE);
                copies.last.as_ref().filter(|last| last.id == committed.id).map(OutgoingCheckpoint::without_bytes)
            });
            if let Some(checkpoint) = missing.flatten() {
                self.lanes.entry((holder.clone(), true)).or_default().requeue(Arc::new(checkpoint));
            }
        }
    }

    fn watched<T>(&self, pipeline: &PipelineKey, update: impl FnOnce(&mut WatchedCopies) -> T) -> Option<T> {
        let watch = self.health.lock().get(pipeline)?;
        Some(update(&mut watch.0.lock()))
    }

    /// Stops replicating the parts that this worker no longer has.
    fn forget_deleted_parts(&mut self) {
        let is_deleted = |part: &&PipelineKey| {
            !self.parts.sources.store.has(part) && self.pending.get(*part).is_none_or(|it| it.waiting.is_empty())
        };
        let deleted: Vec<_> = self.neighbors.keys().filter(is_deleted).cloned().collect();
        for part in deleted {
            self.neighbors.remove(&part);
            self.pending.remove(&part);
            self.committed.remove(&part);
            self.lacking.remove(&part);
        }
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

    fn send(&mut self, checkpoint: OutgoingCheckpoint, waiting: Vec<oneshot::Sender<CheckpointOutcome>>) {
        let key = checkpoint.pipeline.clone();
        let checkpoint = Arc::new(checkpoint);
        let copies = self.select_holders(&key);
        let sent = BTreeSet::new();
        let stored = BTreeSet::new();
        let pending = PendingCheckpoint { checkpoint, copies: Vec::new(), sent, stored, waiting };
        self.pending.insert(key.clone(), pending);
        self.send_to(&key, copies);
    }

    /// Selects the holders of a pipeline's checkpoints: the object store if there is one, otherwise this worker and the
    /// top-ranked peers of different zones, by rendezvous hashing. The neighbors of a member come first, so that all hold
    /// equally many parts.
    fn select_holders(&self, pipeline: &PipelineKey) -> Vec<WorkerId> {
        if let Some(copies) = &self.parts.sources.objects.target {
            return vec![copies.name().clone()];
        }
        let peers = self.parts.sources.peers.borrow();
        let whole = pipeline.whole();
        let neighbors = self.neighbors.get(pipeline).map_or(&[][..], Vec::as_slice);
        let rank = |peer: &PeerWorker| {
            let place = neighbors.iter().position(|worker| *worker == peer.worker).unwrap_or(usize::MAX);
            (place, crc32fast::hash(format!("{whole} {}", peer.worker).as_bytes()))
        };
        let mut others: Vec<&PeerWorker> = peers.iter().filter(|peer| peer.stays).collect();
        others.sort_by_cached_key(|peer| (rank(peer), peer.worker.clone()));
        let others = zones::select(others, COPIES - 1);
        std::iter::once(self.parts.sources.worker.clone()).chain(others).collect()
    }

    /// Stops counting the copies of workers that have just registered, whose disks may be empty.
    fn suspect_new_peers(&mut self) {
        let peers = self.parts.sources.peers.borrow().iter().map(|peer| (peer.worker.clone(), peer.since_ms)).collect();
        let before = std::mem::replace(&mut self.registered, peers);
        for (key, committed) in &self.committed {
            let holders = [self.select_holders(key), committed.copies.clone()].concat();
            self.watched(key, |copies| {
                copies.unconfirmed.retain(|holder, _| holders.contains(holder));
                for holder in &holders {
                    if self.registered.get(holder).is_some_and(|since| before.get(holder) != Some(since)) {
                        copies.known.remove(holder);
                        copies.suspect(holder, Duration::ZERO);
                    }
                }
            });
        }
        let latest = self.registered.values().copied().max().unwrap_or(0);
        let mut health = self.health.lock();
        health.peers_as_of_ms = health.peers_as_of_ms.max(Some(latest));
    }

    /// Reselects holders after the set of workers has changed.
    fn reselect_holders(&mut self) {
        self.zones.update(&self.parts.sources.peers.borrow());
        self.suspect_new_peers();
        self.audit_at = Instant::now();
        // Delay, because a restarting worker returns soon.
        self.rereplicate_at = Some(Instant::now() + SETTLED);
        let keys: Vec<PipelineKey> = self.pending.keys().cloned().collect();
        for key in keys {
            let copies = self.select_holders(&key);
            self.send_to(&key, copies);
        }
        self.rereplicate_where(|source, chosen, _| source.copies.len() < chosen.len());
    }

    /// Replicates the latest checkpoints to holders that lack them, once the set of workers is stable.
    fn rereplicate(&mut self) {
        if self.rereplicate_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.rereplicate_at = None;
        self.rereplicate_where(|source, chosen, is_lacking| is_lacking || source.copies != chosen);
    }

    /// Re-replicates the latest checkpoints that satisfy `needs_it`. It receives the previous holders, the new holders,
    /// and whether any holder lacks a copy.
    fn rereplicate_where(&mut self, needs_it: impl Fn(&CheckpointSource, &[WorkerId], bool) -> bool) {
        let is_selected = |(key, source): &(&PipelineKey, &CheckpointSource)| {
            !self.pending.contains_key(*key)
                && needs_it(source, &self.select_holders(key), self.lacking.contains_key(*key))
        };
        let selected: Vec<_> =
            self.committed.iter().filter(is_selected).map(|(key, it)| (key.clone(), it.id)).collect();
        for (pipeline, id) in selected {
            let store = self.parts.sources.store.clone();
            self.work.push(Box::pin(async move {
                let read = store.read(pipeline.clone(), id).await.ok().flatten();
                // Do not propagate a corrupt local copy.
                let read = read.filter(|bytes| CheckpointCopy::decode(bytes).is_ok());
                ReplicatorStep::Read(pipeline, id, read)
            }));
        }
    }

    /// Replicates a local checkpoint to its other holders.
    fn share(&mut self, pipeline: PipelineKey, id: CheckpointId, encoded: Option<Bytes>) {
        let is_newest = self.committed.get(&pipeline).is_some_and(|committed| committed.id == id);
        let (Some(encoded), true) = (encoded, is_newest && !self.pending.contains_key(&pipeline)) else { return };
        let bytes = encoded.len() as u64;
        let spilled = self.watched(&pipeline, |copies| copies.last.as_ref()?.spilled.clone()).flatten();
        self.send(
            OutgoingCheckpoint { pipeline, id, encoded, segments: Vec::new(), spilled, is_lost: false.into(), bytes },
            Vec::new(),
        );
    }

    /// Sets the holders of a pipeline's pending checkpoint, and queues it for them.
    fn send_to(&mut self, key: &PipelineKey, copies: Vec<WorkerId>) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        let is_large = !pending.checkpoint.segments.is_empty();
        for worker in &copies {
            if pending.sent.insert(worker.clone()) {
                let lane = self.lanes.entry((worker.clone(), is_large)).or_default();
                lane.add(pending.checkpoint.clone());
            }
        }
        if self.parts.sources.objects.target.is_none()
            && let Some(watch) = self.health.lock().get(key)
        {
            let mut watched = watch.0.lock();
            for holder in &copies {
                if !watched.known.contains(holder) && !pending.stored.contains(holder) {
                    // Without segments, a copy arrives in one request.
                    let is_small =
                        CheckpointCopy::decode(&pending.checkpoint.encoded).is_ok_and(|copy| copy.segments.is_empty());
                    watched.suspect(holder, if is_small { REPAIR_GRACE } else { Duration::ZERO });
                }
            }
        }
        pending.copies = copies;
    }

    /// Returns the holders that may have the segments shared with earlier checkpoints, this worker first.
    fn segment_sources(&self, batch: &[Arc<OutgoingCheckpoint>], target: &WorkerId) -> Vec<CopyHolder> {
        let known = |checkpoint: &Arc<OutgoingCheckpoint>| self.committed.get(&checkpoint.pipeline);
        if batch.iter().any(|checkpoint| checkpoint.pipeline.is_part()) {
            return self.parts.sources.all_holders();
        }
        let workers: BTreeSet<&WorkerId> = batch.iter().filter_map(known).flat_map(|known| &known.copies).collect();
        let elsewhere = workers.into_iter().filter(|worker| **worker != self.parts.sources.worker);
        let all = std::iter::once(&self.parts.sources.worker).chain(elsewhere).filter(|worker| *worker != target);
        all.filter_map(|worker| self.parts.sources.holder(worker)).collect()
    }

    fn start_lanes(&mut self) {
        let now = Instant::now();
        let due = self.lanes.iter().filter(|(_, lane)| lane.is_due(now));
        let due: Vec<LaneKey> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            let holder = self.parts.sources.holder(&key.0);
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            let Some(holder) = holder else {
                // The worker has left. If it returns, it receives the checkpoints pending at that time.
                if lane.clear() {
                    self.lanes.remove(&key);
                }
                let unstored = self.pending.values_mut().filter(|pending| !pending.stored.contains(&key.0));
                for pending in unstored {
                    pending.sent.remove(&key.0);
                }
                continue;
            };
            let batches: Vec<_> =
                std::iter::repeat_with(|| lane.take_batch(key.1)).take_while(|batch| !batch.is_empty()).collect();
            for batch in batches {
                let holder = holder.clone();
                let others = key.1.then(|| self.segment_sources(&batch, &key.0));
                let key = key.clone();
                self.work.push(Box::pin(async move {
                    let result = store(&holder, others.as_deref(), &batch).await;
                    ReplicatorStep::Stored(key, batch, result)
                }));
            }
        }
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

    fn stored(&mut self, key: &LaneKey, batch: Vec<Arc<OutgoingCheckpoint>>, result: Result<StoreAnswer, String>) {
        let Some(lane) = self.lanes.get_mut(key) else { return };
        lane.end(&batch, result.is_ok());
        lane.retry_at = None;
        let (verdicts, trouble) = match result {
            Ok(StoreAnswer { verdicts, error: trouble }) => (Some(verdicts), trouble),
            Err(why) => (None, Some(why)),
        };
        // The messages of one outage differ in times, names and request ids.
        match (self.health.lock().errors.entry(key.0.clone()), trouble) {
            (Entry::Vacant(entry), Some(why)) => {
                tracing::warn!(worker = %key.0, why, "this worker or store currently cannot store checkpoints");
                entry.insert(why);
            }
            (Entry::Occupied(entry), None) => _ = entry.remove(),
            _ => {}
        }
        let Some(verdicts) = verdicts else {
            lane.retry_at = Some(Instant::now() + RETRY_DELAY);
            for checkpoint in batch {
                lane.requeue(checkpoint);
            }
            return;
        };
        for (checkpoint, verdict) in batch.into_iter().zip(verdicts) {
            let is_same = |pending: &&mut PendingCheckpoint| pending.checkpoint.id == checkpoint.id;
            let pending = self.pending.get_mut(&checkpoint.pipeline).filter(is_same);
            let is_last = self.committed.get(&checkpoint.pipeline).is_some_and(|last| last.id == checkpoint.id);
            match verdict {
                CopyVerdict::Stored => {
                    if let Some(pending) = pending {
                        pending.stored.insert(key.0.clone());
                    }
                    self.note_copy(&checkpoint, &key.0);
                }
                CopyVerdict::Overruled if pending.is_some() => {
                    self.finish(&checkpoint.pipeline, &CheckpointOutcome::Overruled);
                }
                CopyVerdict::Overruled => {}
                CopyVerdict::Failed(why) if checkpoint.is_lost.load(Ordering::Relaxed) => {
                    if pending.is_some() {
                        self.finish(&checkpoint.pipeline, &CheckpointOutcome::Failed(why));
                    } else if is_last {
                        self.watched(&checkpoint.pipeline, |copies| copies.is_lost = true);
                    }
                }
                // Retry even if a majority has the checkpoint, because later ones need these segments too.
                CopyVerdict::Lacks(_) if !key.1 => {
                    self.lanes.entry((key.0.clone(), true)).or_default().requeue(checkpoint);
                }
                CopyVerdict::Lacks(_) | CopyVerdict::Failed(_) if pending.is_some() || is_last => {
                    let lane = self.lanes.entry(key.clone()).or_default();
                    lane.retry_at = Some(Instant::now() + RETRY_DELAY);
                    lane.requeue(checkpoint);
                }
                CopyVerdict::Lacks(_) | CopyVerdict::Failed(_) => {}
            }
        }
    }

    /// Records that a worker has stored a checkpoint, possibly after the commit.
    fn note_copy(&mut self, checkpoint: &OutgoingCheckpoint, worker: &WorkerId) {
        let key = &checkpoint.pipeline;
        self.watched(key, |copies| copies.confirm(worker));
        let is_last = self.committed.get(key).is_some_and(|committed| committed.id == checkpoint.id);
        if let Some(lacking) = self.lacking.get_mut(key).filter(|_| is_last) {
            lacking.remove(worker);
            if lacking.is_empty() {
                self.lacking.remove(key);
            }
        }
    }

    fn finish(&mut self, key: &PipelineKey, outcome: &CheckpointOutcome) {
        self.lacking.remove(key);
        if *outcome == CheckpointOutcome::Overruled {
            self.committed.remove(key);
        }
        if let Some(mut pending) = self.pending.remove(key) {
            if *outcome == CheckpointOutcome::Committed {
                self.watched(key, |copies| {
                    copies.last = Some(pending.checkpoint.without_bytes());
                    copies.unconfirmed.retain(|holder, _| pending.copies.contains(holder));
                    copies.known.retain(|holder| pending.copies.contains(holder));
                    copies.is_lost = false;
                });
            }
            pending.notify(outcome);
            let lacking = pending.copies.into_iter().filter(|worker| !pending.stored.contains(worker));
            let lacking: BTreeSet<WorkerId> = lacking.collect();
            if *outcome == CheckpointOutcome::Committed && !lacking.is_empty() {
                self.lacking.insert(key.clone(), lacking);
            }
        }
    }

    fn finish_parts(&mut self) {
        let parts = self.pending.iter().filter(|(key, pending)| key.is_part() && pending.is_stored(&self.zones));
        let stored: Vec<_> = parts
            .map(|(key, it)| (key.clone(), CheckpointSource { id: it.checkpoint.id, copies: it.copies.clone() }))
            .collect();
        for (key, source) in stored {
            self.finish(&key, &CheckpointOutcome::Committed);
            self.committed.insert(key, source);
        }
    }

    /// Commits the checkpoints that a majority has stored.
    fn commit(&mut self) {
        if self.is_committing || self.commit_at > Instant::now() {
            return;
        }
        let ready = self.pending.values().filter(|pending| pending.is_stored(&self.zones));
        let new = |pending: &PendingCheckpoint| NewCheckpoint {
            pipeline: pending.checkpoint.pipeline.clone(),
            id: pending.checkpoint.id,
            copies: pending.copies.clone(),
            bytes: pending.checkpoint.bytes,
        };
        let checkpoints: Vec<NewCheckpoint> = ready.map(new).collect();
        if checkpoints.is_empty() {
            return;
        }
        self.is_committing = true;
        for NewCheckpoint { pipeline, copies, .. } in &checkpoints {
            self.unanswered.entry(pipeline.clone()).or_default().insert(copies.clone());
        }
        let rpc = self.parts.rpc.clone();
        self.work.push(Box::pin(async move {
            let source = |checkpoint: &NewCheckpoint| {
                let NewCheckpoint { pipeline, id, copies, .. } = checkpoint;
                (pipeline.clone(), CheckpointSource { id: *id, copies: copies.clone() })
            };
            let sources = checkpoints.iter().map(source).collect();
            ReplicatorStep::Committed(sources, rpc.commit(checkpoints).await)
        }));
    }

    fn handle_commit_result(
        &mut self,
        checkpoints: Vec<(PipelineKey, CheckpointSource)>,
        overruled: Option<Vec<PipelineKey>>,
    ) {
        self.is_committing = false;
        let Some(overruled) = overruled else {
            self.health.lock().alone_since.get_or_insert_with(Instant::now);
            self.commit_at = Instant::now() + TICK;
            return;
        };
        self.health.lock().alone_since = None;
        for (key, source) in checkpoints {
            self.unanswered.remove(&key);
            if overruled.contains(&key) {
                // The rejection does not apply to a later placement that may have started here since.
                let pending = self.pending.get(&key).map(|pending| pending.checkpoint.id);
                let known = pending.into_iter().chain(self.committed.get(&key).map(|committed| committed.id));
                if known.into_iter().all(|known| known.epoch <= source.id.epoch) {
                    self.finish(&key, &CheckpointOutcome::Overruled);
                }
                continue;
            }
            let is_same = self.pending.get(&key).is_some_and(|pending| pending.checkpoint.id == source.id);
            if self.committed.get(&key).is_none_or(|known| known.id <= source.id) {
                self.committed.insert(key.clone(), source);
            }
            if is_same {
                self.finish(&key, &CheckpointOutcome::Committed);
            }
        }
    }

    /// During a coordinator outage, reports checkpoints as committed once the holders that a successor would query have
    /// them. The actual commit follows later.
    fn confirm_without_coordinator(&mut self) {
        let alone_since = self.health.lock().alone_since;
        let own = self.parts.sources.own_holder();
        let Some(alone) = alone_since.map(|since| since.elapsed()).filter(|alone| *alone >= ALONE_AFTER) else {
            return;
        };
        let mut selected = Vec::new();
        for (key, pending) in self.pending.iter_mut().filter(|(key, _)| !key.is_part()) {
            let Some(CheckpointSource { id, copies: committed }) = self.committed.get(key) else { continue };
            // Without a quorum, a successor asks only about the worker that has made the last commit.
            let is_writer = id.epoch == pending.checkpoint.id.epoch && pending.stored.contains(&own);
            let sets: Vec<&Vec<WorkerId>> = self.unanswered.get(key).into_iter().flatten().chain([committed]).collect();
            let has_enough_of = |workers: &&Vec<WorkerId>| {
                if alone < MAJORITY_AFTER || !is_writer {
                    workers.iter().all(|worker| pending.stored.contains(worker))
                } else {
                    // No coordinator says that a zone is down.
                    let failing = &self.health.lock().errors;
                    pending.has_majority_of(workers, &self.zones, |worker| !failing.contains_key(worker))
                }
            };
            if sets.iter().all(has_enough_of) {
                pending.notify(&CheckpointOutcome::Committed);
            } else if sets.iter().copied().flatten().any(|worker| !pending.copies.contains(worker)) {
                let all: BTreeSet<WorkerId> = sets.into_iter().flatten().chain(&pending.copies).cloned().collect();
                let mut all: Vec<WorkerId> = all.into_iter().collect();
                all.sort_by_key(|worker| *worker != own);
                selected.push((key.clone(), all));
            }
        }
        for (key, copies) in selected {
            self.send_to(&key, copies);
        }
    }
}

/// Returns whether the nearest copy of a checkpoint is intact.
async fn verify(sources: &RestoreSources, pipeline: &PipelineKey, id: CheckpointId) -> io::Result<bool> {
    if let Some(objects) = &sources.objects.target {
        return objects.verify(pipeline, id).await;
    }
    let damaged = sources.store.verify(pipeline.clone(), id).await?;
    for holder in sources.all_holders().iter().filter(|holder| matches!(holder, CopyHolder::Remote(..))) {
        for segment in &damaged {
            // A holder notices its own damage as it reads, and then no longer counts towards a majority.
            if let Err(ReadFailure::Unreachable(_)) = holder.read_segment(pipeline, *segment, None).await {
                break;
            }
        }
    }
    Ok(damaged.is_empty())
}

/// Deletes the objects of removed pipelines and members from an object store.
async fn forget_gone(rpc: &CoordinatorRpc, copies: &ObjectCopies) -> io::Result<()> {
    let keys = copies.pipelines().await?;
    let pipelines: BTreeSet<PipelineKey> = keys.iter().map(PipelineKey::whole).collect();
    let unneeded = rpc.unneeded(pipelines.into_iter().collect()).await;
    let (gone, left): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| unneeded.gone.contains(&key.whole()));
    copies.forget(&gone).await?;
    for part in left.iter().filter(|key| key.is_part()) {
        if let Some(committed) = unneeded.committed.get(&part.whole()) {
            copies.forget_superseded(part, *committed).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::copies::copy_store::CopyStore;
    use crate::agent::copies::object_stores::ObjectStores;
    use crate::http_client::HttpClient;
    use crate::model::ids::Uuid;
    use crate::seams::real::TcpNet;
    use tokio::sync::{Semaphore, watch};

    #[tokio::test]
    async fn returning_peer_receives_pending_checkpoint() {
        let peer = |name: &str| PeerWorker {
            worker: WorkerId::new(name),
            url: String::new(),
            api_key: None,
            stays: true,
            holds_spilled: true,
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
            redistributing: Arc::new(Semaphore::new(1)),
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

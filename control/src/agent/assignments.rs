//! The assignments of a worker and the stage of each. Coordinators send orders, and the executor sends events.
//!
//! ```text
//!   Install ──> (older one ends, leaves its state) ──> clients recorded ──> executor.install with the state ──> Report …
//!   Remove  ──> executor.stop
//!   Release ──> executor.release ──> state to the successor ──> Report Released or Stranded       (super::releases)
//! ```
//! No clocks and no sockets: time is an argument, and frames to send are collected.
//!
//! Invariants:
//! - An order does nothing if its epoch is older than the newest one seen of its pipeline.
//! - At most one placement of a pipeline is installed.
//! - Assignments from before a restart do not run until they are ordered again.
//! - A state is kept until a placement that has it takes records.

use super::AgentPipeline;
use super::assignment_store::{AssignmentChange, AssignmentChanges, StoredAssignments};
use super::endings::{EndingPlacements, STOP_LIMIT, Successor};
use super::executor::{Assignment, Executor, ExecutorEvent, StopMode};
use super::handover::Handover;
use super::newest_epochs::{NewestEpochs, OUTDATED_EPOCH};
use super::preparations::PlannedMove;
use super::restores::{RestoreProgress, RestoreUpdate, StateSource, WaitingPlacement};
use super::session_cleanups::SessionCleanups;
use super::tracked_assignment::{AssignmentStage, ConfirmedClients, TimedRestore, TrackedAssignment, keeps_state};
use super::waiting_states::WaitingStates;
use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::wire::{CheckpointSource, HeldPlacement, InstallOrder, ToAgent, ToCoordinator};
use rarog_copies::{CheckpointContent, CheckpointKeeper, PreparedPlacement};
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use rarog_model::state::{CheckpointId, ClientSession, MERGE_NOTE, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long pipelines may take to finish when the worker ends.
const LEAVE_LIMIT: Duration = Duration::from_secs(3);

/// The timeout after which a request to record clients is resent.
const RECORD_LIMIT: Duration = Duration::from_secs(3);

const UNKNOWN_STATE: &str = "waiting for its state: the coordinators were restored from a backup that is older than its \
    last rescale; restore a backup of the pipeline with `rarog restore PIPELINE FILE`, or delete it and deploy it again";

pub struct Assignments {
    pub(super) executor: Arc<dyn Executor>,
    ownership: Arc<dyn OwnershipCheck>,
    keeper: Option<Arc<dyn CheckpointKeeper>>,
    /// The final checkpoints of placements that ended here. An install order may predate them.
    pub(super) committed: BTreeMap<PipelineKey, CheckpointId>,
    restores: Vec<WaitingPlacement>,
    pub(super) assignments: BTreeMap<PipelineKey, TrackedAssignment>,
    newest: NewestEpochs,
    pub(super) endings: EndingPlacements,
    pub(super) states: WaitingStates,
    cleanups: SessionCleanups,
    next_request: u64,
    outbox: Vec<ToCoordinator>,
    pub(super) handovers: Vec<Handover>,
    /// Migrations that wait for their targets to be prepared.
    pub(super) moves: Vec<PlannedMove>,
    /// Pipelines with changes to persist.
    changed: BTreeSet<PipelineKey>,
    cluster: Option<Uuid>,
    /// Whether the cluster ID must be persisted.
    joined: bool,
    /// Pipelines with status changes to publish.
    status_changed: BTreeSet<PipelineKey>,
}

impl Assignments {
    /// Creates the assignments from persisted state.
    pub fn new(
        executor: Arc<dyn Executor>,
        ownership: Arc<dyn OwnershipCheck>,
        stored: StoredAssignments,
        now_ms: u64,
    ) -> Assignments {
        let known = |(key, order)| (key, TrackedAssignment::new(order, AssignmentStage::Unconfirmed, now_ms));
        // Persisted assignments appear in the status immediately.
        let shown = stored.orders.keys().cloned().collect();
        Assignments {
            executor,
            ownership,
            keeper: None,
            committed: BTreeMap::new(),
            restores: Vec::new(),
            assignments: stored.orders.into_iter().map(known).collect(),
            newest: stored.newest,
            endings: EndingPlacements::default(),
            states: WaitingStates::default(),
            cleanups: SessionCleanups::default(),
            next_request: 1,
            outbox: Vec::new(),
            handovers: Vec::new(),
            moves: Vec::new(),
            changed: BTreeSet::new(),
            cluster: stored.cluster,
            joined: false,
            status_changed: shown,
        }
    }

    /// Handles a frame from a coordinator. Frames unrelated to assignments are ignored.
    pub fn frame(&mut self, frame: ToAgent, now: Duration, now_ms: u64) {
        match frame {
            ToAgent::Install(order) => self.install(Arc::new(*order), now, now_ms),
            ToAgent::Remove { pipeline, epoch } => self.remove(&pipeline, epoch, now),
            ToAgent::Release { pipeline, epoch, successor: url, api_key } => {
                self.release(&pipeline, epoch, Successor { url, api_key }, now);
            }
            ToAgent::Recorded { request, refused } => self.recorded(request, refused, now_ms),
            ToAgent::Bury { sessions } => {
                for (session, tombstone) in sessions {
                    self.cleanups.add(now, session, tombstone);
                }
                self.remove_sessions(now);
            }
            ToAgent::Welcome { .. }
            | ToAgent::Refused { .. }
            | ToAgent::Ping { .. }
            | ToAgent::Pong { .. }
            | ToAgent::Owned { .. }
            | ToAgent::Committed { .. }
            | ToAgent::Gone { .. }
            | ToAgent::Peers { .. }
            | ToAgent::Alone => {}
        }
    }

    /// Handles an executor event.
    pub fn event(&mut self, event: ExecutorEvent, now: Duration, now_ms: u64) {
        match event {
            ExecutorEvent::Phase { pipeline, epoch, phase } => {
                let assignment = self.assignments.get_mut(&pipeline).filter(|it| it.is_installed(epoch));
                let has_failed = matches!(phase, Phase::Failed { .. });
                if let Some(assignment) =
                    assignment.filter(|it| has_failed || !matches!(it.phase, Phase::Restarting { .. }))
                {
                    if let Phase::Degraded { .. } = phase {
                        // The time would include an outage.
                        assignment.restore.take_if(|restore| !restore.has_ended());
                    }
                    if phase == Phase::Running {
                        if let Some(restore) = &mut assignment.restore {
                            restore.end(now_ms);
                        }
                        self.committed.remove(&pipeline);
                        self.states.forget_before(&pipeline, epoch);
                    }
                    self.set_phase(&pipeline, phase, now_ms);
                }
            }
            ExecutorEvent::Subscribed { pipeline, epoch, clients, restarts } => {
                if let Some(assignment) = self.assignments.get_mut(&pipeline).filter(|it| it.is_installed(epoch)) {
                    assignment.confirmed =
                        Some(ConfirmedClients { clients, restarts, request: self.next_request, due: now });
                    self.next_request += 1;
                    self.record_confirmed(now);
                }
            }
            ExecutorEvent::Noted { pipeline, epoch, note } => {
                let assignment =
                    self.assignments.get_mut(&pipeline).filter(|assignment| assignment.is_installed(epoch));
                // The note is sent with the next report.
                if let Some(assignment) = assignment {
                    let is_loss =
                        |note: &String| note.contains(rarog_copies::FALLBACK_NOTE) || note.contains(MERGE_NOTE);
                    let fallback = assignment.note.take().filter(is_loss);
                    assignment.note =
                        Some(fallback.map_or_else(|| note.clone(), |fallback| format!("{fallback}; {note}")));
                }
            }
            ExecutorEvent::Stopped { pipeline, epoch } => self.stopped(&pipeline, epoch, now, now_ms),
            ExecutorEvent::Released { pipeline, epoch, state } => self.released(&pipeline, epoch, state, now, now_ms),
            ExecutorEvent::SessionRemoved { session, result } => {
                if self.cleanups.ended(now, &session, &result) {
                    self.outbox.push(ToCoordinator::Buried { sessions: vec![session] });
                } else if let Err(why) = result {
                    tracing::debug!(session, why, "cannot remove a broker session yet");
                }
            }
        }
    }

    /// Handles due timeouts and retries.
    pub fn tick(&mut self, now: Duration, now_ms: u64) {
        self.remove_sessions(now);
        self.states.tick(now);
        self.retry_releases(now);
        self.record_confirmed(now);
        for (key, epoch) in self.endings.overdue(now) {
            tracing::warn!(pipeline = %key, epoch, "the pipeline did not stop in time: closing its connections");
            if self.executor.stop(&key, epoch, StopMode::Now).is_err() {
                self.stopped(&key, epoch, now, now_ms);
            }
        }
        let is_due = |assignment: &TrackedAssignment| matches!(&assignment.stage, AssignmentStage::Recording { until, .. } if *until <= now);
        for key in &self.keys_where(is_due) {
            self.begin(key, now, now_ms);
        }
    }

    /// Handles a new connection whose first frame listed the placements in `reported`. Reports what has changed since,
    /// and resends the requests that were pending on the old connection.
    pub fn connected(&mut self, reported: &[HeldPlacement], now: Duration, now_ms: u64) {
        let reported: BTreeMap<&PipelineKey, &HeldPlacement> =
            reported.iter().map(|held| (&held.pipeline, held)).collect();
        let has_changed = |assignment: &TrackedAssignment| match reported.get(&assignment.order.pipeline) {
            Some(known) => **known != assignment.held(),
            None => assignment.phase != Phase::Deploying,
        };
        for key in &self.keys_where(has_changed) {
            self.report(key);
        }
        let is_recording =
            |assignment: &TrackedAssignment| matches!(assignment.stage, AssignmentStage::Recording { .. });
        for key in &self.keys_where(is_recording) {
            self.begin(key, now, now_ms);
        }
    }

    /// Accepts a state from another worker, or returns the reason for rejecting it.
    pub fn state_arrived(
        &mut self,
        key: PipelineKey,
        epoch: EpochNumber,
        state: Arc<[u8]>,
        now: Duration,
    ) -> Result<(), String> {
        let newest = self.newest.of(&key);
        if epoch < newest {
            return Err(format!("epoch {epoch} of {key} is stale: epoch {newest} has already been seen"));
        }
        Ok(self.states.accept(now, key, epoch, state)?)
    }

    /// Stops all pipelines, for example because this worker was superseded.
    pub fn stop_all(&mut self, ending: StopMode, now: Duration) {
        for key in self.keys_where(|assignment| assignment.stage == AssignmentStage::Installed) {
            let epoch = self.assignments[&key].order.epoch;
            if self.executor.stop(&key, epoch, ending).is_ok() {
                self.endings.stop(&key, epoch, now + LEAVE_LIMIT);
            }
        }
    }

    /// Returns the number of pipelines that run here or are being handed over.
    pub fn count(&self) -> usize {
        let is_here =
            |it: &&TrackedAssignment| matches!(it.stage, AssignmentStage::Installed | AssignmentStage::HandingOver);
        self.assignments.values().filter(is_here).count() + self.executor.secondaries()
    }

    /// Returns whether all pending stops have completed.
    pub fn is_quiescent(&self) -> bool {
        self.endings.is_quiescent()
    }

    /// Returns the placements as reported to a coordinator.
    #[cfg(test)]
    pub fn held(&self) -> Vec<HeldPlacement> {
        self.assignments.values().map(TrackedAssignment::held).collect()
    }

    /// Records that the worker has joined a cluster.
    pub fn join(&mut self, cluster: Uuid) {
        if self.cluster != Some(cluster) {
            self.cluster = Some(cluster);
            self.joined = true;
        }
    }

    /// Sets where newly started pipelines store their checkpoints. `None` disables them.
    pub fn keep_checkpoints(&mut self, keeper: Arc<dyn CheckpointKeeper>) {
        self.keeper = Some(keeper);
    }

    pub fn cluster(&self) -> Option<Uuid> {
        self.cluster
    }

    /// Takes the changes to persist.
    pub fn take_changes(&mut self) -> AssignmentChanges {
        let cluster = self.cluster.filter(|_| std::mem::take(&mut self.joined));
        let changed = std::mem::take(&mut self.changed);
        let change = |key: &PipelineKey| match self.assignments.get(key) {
            Some(assignment) => AssignmentChange::Assigned(assignment.order.clone()),
            None => AssignmentChange::Gone(self.newest.of(key)),
        };
        let pipelines = changed.iter().map(|key| (key.clone(), change(key))).collect();
        self.status_changed.extend(changed);
        AssignmentChanges { cluster, pipelines }
    }

    /// Takes the status changes to publish. `None` marks a removed pipeline.
    pub fn take_status_changes(&mut self) -> Vec<(PipelineKey, Option<AgentPipeline>)> {
        let shown = std::mem::take(&mut self.status_changed).into_iter();
        shown.map(|key| (key.clone(), self.assignments.get(&key).map(TrackedAssignment::placed))).collect()
    }

    /// Frames to send, in order.
    pub fn take_outbox(&mut self) -> Vec<ToCoordinator> {
        std::mem::take(&mut self.outbox)
    }

    /// Checkpoints to be fetched.
    pub fn take_restores(&mut self) -> Vec<WaitingPlacement> {
        std::mem::take(&mut self.restores)
    }

    /// States to hand over.
    pub fn take_handovers(&mut self) -> Vec<Handover> {
        std::mem::take(&mut self.handovers)
    }

    /// Takes the migrations whose targets must be prepared.
    pub fn take_moves(&mut self) -> Vec<PlannedMove> {
        std::mem::take(&mut self.moves)
    }

    fn keys_where(&self, wanted: impl Fn(&TrackedAssignment) -> bool) -> Vec<PipelineKey> {
        self.assignments.iter().filter(|(_, assignment)| wanted(assignment)).map(|(key, _)| key.clone()).collect()
    }

    /// Starts removing sessions, unless a stopping pipeline may still use them.
    fn remove_sessions(&mut self, now: Duration) {
        for (session, tombstone) in self.cleanups.begin(now, !self.endings.is_quiescent()) {
            self.executor.remove_session(&session, &tombstone);
        }
    }

    /// Records an epoch. Returns `false` if a newer one is known.
    fn admit(&mut self, key: &PipelineKey, epoch: EpochNumber) -> bool {
        let admitted = self.newest.admit(key, epoch, |key| self.assignments.contains_key(key));
        if admitted == Ok(true) {
            self.changed.insert(key.clone());
        }
        admitted.is_ok()
    }

    fn install(&mut self, order: Arc<InstallOrder>, now: Duration, now_ms: u64) {
        let key = order.pipeline.clone();
        let epoch = order.epoch;
        if !self.admit(&key, epoch) {
            return self.report_outdated(key, epoch);
        }
        match self.assignments.get(&key).map(|assignment| (assignment.order.epoch, &assignment.stage)) {
            Some((of, AssignmentStage::Installed)) if of == epoch => {
                self.endings.withdraw(&key, epoch);
                return self.report(&key);
            }
            Some((of, AssignmentStage::HandingOver)) if of == epoch => {
                return self.strand(&key, "its migration was aborted", now_ms);
            }
            // The placement is already starting, or was rejected.
            Some((of, stage)) if of == epoch && *stage != AssignmentStage::Unconfirmed => return,
            Some((_, AssignmentStage::Installed)) => self.replace(&order, now),
            _ => {}
        }
        self.assignments.insert(key.clone(), TrackedAssignment::new(order, AssignmentStage::Queued, now_ms));
        self.changed.insert(key.clone());
        if !self.endings.is_stopping(&key) {
            self.begin(&key, now, now_ms);
        }
    }

    /// Ensures that a pipeline's clients are recorded, then starts it.
    fn begin(&mut self, key: &PipelineKey, now: Duration, now_ms: u64) {
        let Some(assignment) = self.assignments.get_mut(key) else { return };
        let clients = match self.executor.clients(&assignment.order) {
            Ok(clients) => clients,
            Err(refused) => return self.fail(key, refused.to_string(), now_ms),
        };
        if is_recorded(&clients, &assignment.order.clients) {
            return self.start(key, now_ms);
        }
        let request = self.next_request;
        self.next_request += 1;
        assignment.stage = AssignmentStage::Recording { request, until: now + RECORD_LIMIT };
        let epoch = assignment.order.epoch;
        self.outbox.push(ToCoordinator::Clients { request, pipeline: key.clone(), epoch, clients });
    }

    /// Sends the requests that are due to record confirmed clients.
    fn record_confirmed(&mut self, now: Duration) {
        for (key, assignment) in &mut self.assignments {
            let Some(confirmed) = assignment.confirmed.as_mut().filter(|it| it.due <= now) else { continue };
            confirmed.due = now + RECORD_LIMIT;
            self.outbox.push(ToCoordinator::Clients {
                request: confirmed.request,
                pipeline: key.clone(),
                epoch: assignment.order.epoch,
                clients: confirmed.clients.clone(),
            });
        }
    }

    fn recorded(&mut self, of: u64, refused: Option<String>, now_ms: u64) {
        let restarting = self.assignments.iter_mut().find_map(|(key, assignment)| {
            let confirmed = assignment.confirmed.take_if(|it| it.request == of && refused.is_none())?;
            let is_live = matches!(assignment.phase, Phase::Deploying | Phase::Running | Phase::Degraded { .. });
            (confirmed.restarts && is_live).then(|| key.clone())
        });
        if let Some(key) = restarting {
            let reason = "its topics have moved to other sessions".into();
            return self.set_phase(&key, Phase::Restarting { reason }, now_ms);
        }
        let asked = |assignment: &TrackedAssignment| matches!(assignment.stage, AssignmentStage::Recording { request, .. } if request == of);
        let Some(key) = self.keys_where(asked).pop() else { return };
        match refused {
            None => self.start(&key, now_ms),
            // Either the placement was superseded and an order will follow, or the commit failed and is retried on
            // timeout.
            Some(why) => tracing::warn!(pipeline = %key, why, "cannot record its broker sessions"),
        }
    }

    /// Installs the pipeline with the newest available state, which may have to be fetched first.
    fn start(&mut self, key: &PipelineKey, now_ms: u64) {
        let Some(assignment) = self.assignments.get_mut(key) else { return };
        if assignment.order.checkpoint.as_ref().is_some_and(|source| source.id == CheckpointId::UNKNOWN) {
            assignment.stage = AssignmentStage::Restoring(Arc::default());
            return self.set_phase(key, Phase::Degraded { reason: UNKNOWN_STATE.into() }, now_ms);
        }
        let epoch = assignment.order.epoch;
        let last_run = assignment.order.last_run.as_ref();
        let left = self.committed.get(key).map(|id| CheckpointSource { id: *id, copies: Vec::new() });
        let ordered = assignment.order.checkpoint.clone().map(|ordered| CheckpointSource {
            // The order may be from before the last checkpoint of the placement that has ended here.
            id: left.as_ref().map_or(ordered.id, |left| left.id.max(ordered.id)),
            ..ordered
        });
        let source = ordered.or(left);
        // A placement's in-memory state is newer than the checkpoints of earlier placements.
        let since = source.as_ref().map_or(0, |source| source.id.epoch + 1).max(last_run.map_or(0, |run| run.epoch));
        let state = self.states.newest(key, since, epoch);
        let source = match &assignment.order.merge {
            Some(merge) => Some(StateSource::Replicas(merge.clone(), source)),
            None => source.map(StateSource::Own),
        };
        if let (Some(source), None) = (source, &state) {
            let waiting = Arc::new(());
            let order = assignment.order.clone();
            self.restores.push(WaitingPlacement { order, source, waiting: Arc::downgrade(&waiting) });
            assignment.stage = AssignmentStage::Restoring(waiting);
            assignment.restore = Some(TimedRestore::begin(now_ms));
            return;
        }
        self.install_with_state(key, state.map(|state| (state.into(), None)), now_ms);
    }

    /// Handles the progress of a placement's checkpoint restore.
    pub fn restored(&mut self, progress: RestoreProgress, now_ms: u64) {
        let RestoreProgress { pipeline: key, epoch, update: news } = progress;
        let waits = |assignment: &&mut TrackedAssignment| {
            assignment.order.epoch == epoch && matches!(assignment.stage, AssignmentStage::Restoring(_))
        };
        let Some(assignment) = self.assignments.get_mut(&key).filter(waits) else { return };
        match news {
            RestoreUpdate::Delayed(reason) => self.set_phase(&key, Phase::Degraded { reason }, now_ms),
            RestoreUpdate::Found(state, prepared, note) => {
                assignment.note = note;
                // A prepared restore is not representative of failover time.
                assignment.restore = assignment.restore.take().filter(|_| prepared.is_none());
                let bytes = state.as_ref().map_or(0, CheckpointContent::size);
                if let Some(restore) = &mut assignment.restore {
                    restore.set_size(bytes);
                }
                self.install_with_state(&key, state.map(|state| (state, prepared)), now_ms);
            }
        }
    }

    /// Starts a placement that cannot get its checkpoint with a state from a backup.
    pub fn start_from_backup(
        &mut self,
        key: &PipelineKey,
        epoch: EpochNumber,
        state: CheckpointContent,
        now_ms: u64,
    ) -> Result<(), String> {
        let waits =
            |it: &&mut TrackedAssignment| it.order.epoch == epoch && matches!(it.stage, AssignmentStage::Restoring(_));
        let assignment = self.assignments.get_mut(key).filter(waits);
        assignment.ok_or("it is no longer waiting for its state; try again")?.restore = None;
        self.install_with_state(key, Some((state, None)), now_ms);
        Ok(())
    }

    /// Installs the pipeline in the executor with its state.
    fn install_with_state(
        &mut self,
        key: &PipelineKey,
        state: Option<(CheckpointContent, Option<PreparedPlacement>)>,
        now_ms: u64,
    ) {
        let Some(assignment) = self.assignments.get_mut(key) else { return };
        let epoch = assignment.order.epoch;
        let last_run = assignment.order.last_run.as_ref();
        if let Some(run) = last_run.filter(|_| state.is_none() && keeps_state(&assignment.order)) {
            if run.keeps_state {
                let reason = format!("its state was not received from {}", run.worker);
                return self.fail(key, reason, now_ms);
            }
            if !run.acknowledges_late {
                let note = format!("starts without state: its state on {} is lost", run.worker);
                tracing::error!(pipeline = %key, epoch, lost = run.epoch, "{note}");
                assignment.note = Some(note);
            }
        }
        let order = assignment.order.clone();
        let ownership = self.ownership.clone();
        let (state, prepared) = state.unzip();
        let prepared = prepared.flatten();
        let checkpoints = self.keeper.clone();
        let installation = Assignment { order, state, prepared, ownership, checkpoints };
        match self.executor.install(installation) {
            Ok(()) => assignment.stage = AssignmentStage::Installed,
            Err(refused) => self.fail(key, refused.to_string(), now_ms),
        }
    }

    fn fail(&mut self, key: &PipelineKey, reason: String, now_ms: u64) {
        tracing::error!(pipeline = %key, reason, "cannot start the pipeline");
        if let Some(assignment) = self.assignments.get_mut(key) {
            assignment.stage = AssignmentStage::Failed;
        }
        self.set_phase(key, Phase::Failed { reason }, now_ms);
    }

    fn remove(&mut self, key: &PipelineKey, epoch: EpochNumber, now: Duration) {
        self.admit(key, epoch);
        if self.assignments.get(key).is_none_or(|assignment| assignment.order.epoch > epoch) {
            return;
        }
        let Some(assignment) = self.assignments.remove(key) else { return };
        self.changed.insert(key.clone());
        self.committed.remove(key);
        self.states.forget_before(key, EpochNumber::MAX);
        self.endings.forget_release(key, assignment.order.epoch);
        if assignment.stage == AssignmentStage::Installed
            && self.executor.stop(key, assignment.order.epoch, StopMode::Graceful).is_ok()
        {
            self.endings.stop(key, assignment.order.epoch, now + STOP_LIMIT);
        }
    }

    fn stopped(&mut self, key: &PipelineKey, epoch: EpochNumber, now: Duration, now_ms: u64) {
        if self.endings.has_stopped(key, epoch) {
            if self.assignments.get(key).is_some_and(|assignment| assignment.stage == AssignmentStage::Queued) {
                self.begin(key, now, now_ms);
            }
        } else if self.assignments.get(key).is_some_and(|assignment| assignment.is_installed(epoch)) {
            tracing::info!(pipeline = %key, epoch, "another worker has taken over the pipeline");
            self.assignments.remove(key);
            self.changed.insert(key.clone());
            self.report_outdated(key.clone(), epoch);
        }
    }

    /// Coordinators that know of the newer placement ignore this report. Others would show the pipeline as running.
    fn report_outdated(&mut self, pipeline: PipelineKey, epoch: EpochNumber) {
        let phase = Phase::Degraded { reason: OUTDATED_EPOCH.into() };
        self.outbox.push(ToCoordinator::Report(HeldPlacement { pipeline, epoch, phase, note: None }));
    }

    pub(super) fn set_phase(&mut self, key: &PipelineKey, phase: Phase, now_ms: u64) {
        let Some(assignment) = self.assignments.get_mut(key) else { return };
        if assignment.phase != phase {
            assignment.phase = phase;
            assignment.since_ms = now_ms;
            self.status_changed.insert(key.clone());
            self.report(key);
        }
    }

    fn report(&mut self, key: &PipelineKey) {
        self.outbox.extend(self.assignments.get(key).map(|assignment| ToCoordinator::Report(assignment.held())));
    }
}

/// Returns whether all sessions that a pipeline will create are recorded, so that none leak if this worker dies.
fn is_recorded(wanted: &BTreeMap<String, ClientSession>, recorded: &BTreeMap<String, ClientSession>) -> bool {
    wanted.iter().all(|(id, client)| recorded.get(id) == Some(client)) && recorded.len() == wanted.len()
}

#[cfg(test)]
#[path = "assignments_tests.rs"]
mod tests;

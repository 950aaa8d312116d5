//! The Raft state machine: applies committed commands to the [`ClusterState`] and publishes the result.
//!
//! Invariant: [`PublishedState`] contains only committed state, and a command's response is sent after its effect is
//! published.

use super::journal::{Flush, JournalError};
use super::snapshot;
use super::types::{
    AppliedOutcome, LogId, Proposal, RaftMembership, RaftSnapshot, SnapshotMeta, StoredMembership, TypeConfig,
};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use rarog_api::seams::Disk;
use rarog_model::apply::apply;
use rarog_model::command::CommandOutcome;
use rarog_model::ids::CoordinatorId;
use rarog_model::state::ClusterState;
use std::io;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};

/// The externally visible part of the state machine.
pub(super) struct PublishedState {
    pub(super) state: watch::Sender<Arc<ClusterState>>,
    /// The last applied entry. Never ahead of `state`.
    pub(super) applied: watch::Sender<Option<LogId>>,
}

impl Default for PublishedState {
    fn default() -> PublishedState {
        PublishedState { state: watch::Sender::new(Arc::default()), applied: watch::Sender::new(None) }
    }
}

/// The cluster state, the last applied entry and the snapshot storage.
pub(super) struct StateMachine {
    disk: Arc<dyn Disk>,
    flush: Flush,
    published: Arc<PublishedState>,
    state: Arc<ClusterState>,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachine {
    /// Creates an empty state machine. openraft then restores the snapshot and replays the log after it.
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        flush: Flush,
        published: Arc<PublishedState>,
    ) -> Result<StateMachine, JournalError> {
        snapshot::load(&*disk)?;
        let membership = StoredMembership::new(None, RaftMembership::new_with_defaults(Vec::new(), []));
        Ok(StateMachine { disk, flush, published, state: Arc::default(), applied: None, membership })
    }

    fn publish(&self) {
        self.published.state.send_replace(self.state.clone());
        self.published.applied.send_replace(self.applied);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = StateSnapshotWriter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            let outcome = apply_entry(&mut self.state, entry.payload);
            answers.extend(responder.map(|responder| (responder, outcome)));
        }
        self.publish();
        for (responder, outcome) in answers {
            responder.send(AppliedOutcome(outcome));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotWriter {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        StateSnapshotWriter { disk: self.disk.clone(), flush: self.flush, meta, state: self.state.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let state = snapshot::decode(&data)?;
        // On restart, the snapshot being installed is already on disk.
        let stored = snapshot::load(&*self.disk).map_err(io::Error::other)?;
        if stored.is_none_or(|(stored, _)| stored != *meta) {
            let disk = self.disk.clone();
            let meta = meta.clone();
            run_blocking(self.flush, move || snapshot::store(&*disk, &meta, &data)).await?;
        }
        self.state = Arc::new(state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let stored = snapshot::load(&*self.disk).map_err(io::Error::other)?;
        Ok(stored.map(|(meta, snapshot)| RaftSnapshot { meta, snapshot }))
    }
}

/// Applies an entry to a state.
pub(super) fn apply_entry(
    state: &mut Arc<ClusterState>,
    payload: EntryPayload<Proposal, CoordinatorId, openraft::BasicNode>,
) -> CommandOutcome {
    match payload {
        EntryPayload::Blank => CommandOutcome::Unchanged,
        EntryPayload::Normal(proposal) => apply(Arc::make_mut(state), &proposal.0),
        EntryPayload::Membership(_) => CommandOutcome::Applied,
    }
}

/// Builds a snapshot from a copy of the state.
pub(super) struct StateSnapshotWriter {
    disk: Arc<dyn Disk>,
    flush: Flush,
    meta: SnapshotMeta,
    state: Arc<ClusterState>,
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotWriter {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let disk = self.disk.clone();
        let meta = self.meta.clone();
        let state = self.state.clone();
        run_blocking(self.flush, move || {
            // The leader may have installed a newer snapshot in the meantime.
            if let Some((stored, snapshot)) = snapshot::load(&*disk).map_err(io::Error::other)?
                && stored.last_log_id > meta.last_log_id
            {
                return Ok(RaftSnapshot { meta: stored, snapshot });
            }
            let bytes = snapshot::encode(&state)?;
            snapshot::store(&*disk, &meta, &bytes)?;
            Ok(RaftSnapshot { meta, snapshot: bytes })
        })
        .await
    }
}

/// Runs blocking work on a new thread, or inline if execution must be deterministic.
async fn run_blocking<T: Send + 'static>(
    flush: Flush,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if flush == Flush::Inline {
        return work();
    }
    let (sender, receiver) = oneshot::channel();
    // The caller may have stopped waiting for the result.
    std::thread::Builder::new().name("raft-snapshot".into()).spawn(move || drop(sender.send(work())))?;
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the snapshot writer thread has exited")))
}

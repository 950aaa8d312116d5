//! Shared test fixtures: single-node consensus and a cluster state with a placement.

use super::replicated_state::ReplicatedState;
use super::worker_liveness::Deadlines;
use crate::raft::{Leadership, SubmitError};
use parking_lot::Mutex;
use rarog_api::seams::{Clock, Entropy, Pending};
use rarog_model::apply::apply;
use rarog_model::command::{Change, CommandOutcome, ModelCommand};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::protocol::PROTOCOL;
use rarog_model::spec::{ConnectorSpec, GroupSpec, PipelineSpec};
use rarog_model::state::{Capacity, ClusterState, Phase, PipelineGroup, PipelineState, Placement, StoredConnector};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Test deadlines: short, but long enough for a busy host.
pub(super) const DEADLINES: Deadlines =
    Deadlines { ping: Duration::from_millis(600), heartbeat: Duration::from_millis(600) };

pub(super) const CLUSTER: Uuid = Uuid::from_u128(77);

/// A single-node consensus that commits immediately, unless configured to fail.
pub(super) struct ConsensusOfOne {
    states: watch::Sender<Arc<ClusterState>>,
    leading: watch::Sender<Leadership>,
    submitted: Arc<Mutex<Vec<Change>>>,
    has_leader: AtomicBool,
    is_removed: AtomicBool,
}

/// Returns a leadership in which node 1 leads if `is_self`, and otherwise node 2.
fn leads(term: u64, is_self: bool) -> Leadership {
    Leadership { term, leader: Some(if is_self { 1 } else { 2 }), url: None, is_self }
}

impl ConsensusOfOne {
    pub(super) fn new(state: ClusterState) -> Arc<ConsensusOfOne> {
        Arc::new(ConsensusOfOne {
            states: watch::Sender::new(Arc::new(state)),
            leading: watch::Sender::new(leads(1, true)),
            submitted: Arc::default(),
            has_leader: AtomicBool::new(true),
            is_removed: AtomicBool::new(false),
        })
    }

    /// Returns the changes submitted so far.
    pub(super) fn submitted(&self) -> Vec<Change> {
        self.submitted.lock().clone()
    }

    /// Changes the state.
    pub(super) fn change(&self, change: impl FnOnce(&mut ClusterState)) {
        self.states.send_modify(|state| {
            let mut next = ClusterState::clone(state);
            change(&mut next);
            next.version += 1;
            *state = Arc::new(next);
        });
    }

    /// Starts a new term.
    pub(super) fn set_term(&self, term: u64, is_self: bool) {
        self.leading.send_replace(leads(term, is_self));
    }

    /// Sets whether a leader is available.
    pub(super) fn set_leader(&self, has_leader: bool) {
        self.has_leader.store(has_leader, Ordering::SeqCst);
    }

    pub(super) fn remove(&self) {
        self.is_removed.store(true, Ordering::SeqCst);
    }
}

impl ReplicatedState for ConsensusOfOne {
    fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.states.subscribe()
    }

    fn watch_leader(&self) -> watch::Receiver<Leadership> {
        self.leading.subscribe()
    }

    fn submit(&self, change: Change, _: Duration) -> Pending<'static, Result<CommandOutcome, SubmitError>> {
        if !self.has_leader.load(Ordering::SeqCst) {
            return Box::pin(async { Err(SubmitError::NoLeader) });
        }
        self.submitted.lock().push(change.clone());
        let command = ModelCommand { at_ms: NOW_MS, change };
        let mut outcome = CommandOutcome::Unchanged;
        self.states.send_modify(|state| {
            let mut next = ClusterState::clone(state);
            outcome = apply(&mut next, &command);
            *state = Arc::new(next);
        });
        Box::pin(async { Ok(outcome) })
    }

    fn read(&self, _: Duration) -> Pending<'static, Option<Arc<ClusterState>>> {
        let state = self.has_leader.load(Ordering::SeqCst).then(|| self.states.borrow().clone());
        Box::pin(async { state })
    }

    fn has_quorum_within(&self, _: Duration) -> bool {
        self.has_leader.load(Ordering::SeqCst)
    }

    fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::SeqCst)
    }
}

/// The fixed Unix time of the tests.
const NOW_MS: u64 = 1_000_000;

pub(super) struct FrozenTestClock;

impl Clock for FrozenTestClock {
    fn now_ms(&self) -> u64 {
        NOW_MS
    }
}

/// An entropy source that counts up.
#[derive(Default)]
pub(super) struct Counting(AtomicU64);

impl Entropy for Counting {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst)
    }
}

/// The key of the pipeline of [`formed`].
pub(super) fn key() -> PipelineKey {
    PipelineKey::new(Uuid::from_u128(9), "p", 0)
}

/// A formed cluster, with a pipeline on worker `w`, process 1, epoch 3.
pub(super) fn formed() -> ClusterState {
    let spec = PipelineSpec::new(
        "p",
        "event E:\n    a: int\nstream S = E\n    .from(m, topic: \"in\")\n    .where(a > 1)\n    .to(m, topic: \"out\")\n",
    );
    let params = [("host", "127.0.0.1"), ("port", "1883")].map(|(name, value)| (name.into(), value.into()));
    let connector = ConnectorSpec {
        name: "m".into(),
        connector_type: "mqtt".into(),
        params: BTreeMap::from(params),
        description: None,
    };
    let placement = Placement {
        worker: WorkerId::new("w"),
        instance: Uuid::from_u128(1),
        epoch: 3,
        phase: Phase::Deploying,
        since_ms: 0,
        from: None,
        migration: None,
        note: None,
    };
    let pipeline = PipelineState {
        id: Uuid::from_u128(4),
        replicas: 1,
        revision: 1,
        epoch: 3,
        placement: Some(placement),
        last_run: None,
        ..PipelineState::default()
    };
    let mut state = ClusterState { cluster: Some(CLUSTER), version: 1, protocol: PROTOCOL, ..ClusterState::default() };
    state.connectors.insert("m".into(), StoredConnector { spec: connector, revision: 1 });
    let spec = GroupSpec { name: "g".into(), pipelines: vec![spec], routes: vec![] };
    let pipelines = BTreeMap::from([(key(), pipeline)]);
    let facts = BTreeMap::new();
    let group =
        PipelineGroup { spec, number: 0, created_ms: 0, revision: 1, incarnation: 1, facts, pipelines, resource: None };
    state.groups.insert(key().group, Arc::new(group));
    state
}

/// The capacity of test workers.
pub(super) const CAPACITY: Capacity = Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 100 };

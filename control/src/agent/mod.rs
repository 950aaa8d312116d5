//! The worker's side of the control plane: maintains a connection to a coordinator and executes its orders.
//!
//! ```text
//!   coordinator <── socket ──> CoordinatorLink ──frames──> AgentLoop (Assignments) ──> Executor
//!                                     │                        ^   │
//!                              CoordinatorList               events└──> AssignmentStore
//! ```
//! A worker is autonomous: its pipelines keep running without any coordinator. Invariant: a single task, the agent
//! loop, makes all decisions about pipelines.

mod agent_loop;
pub mod assignment_store;
mod assignments;
mod coordinator_link;
mod coordinator_list;
mod endings;
pub mod executor;
pub mod fake_executor;
mod handover;
mod merges;
pub mod newest_epochs;
pub mod peer_links;
mod preparations;
mod releases;
mod rest_heartbeats;
mod restores;
mod session_cleanups;
mod socket;
mod tracked_assignment;
mod waiting_states;

use agent_loop::AgentMessage;
use assignment_store::AssignmentStore;
use executor::Executor;
use handover::StateReceiver;
use parking_lot::Mutex;
use peer_links::PeerLinks;
use preparations::PreparedPlacements;
use rarog_api::RouteTable;
use rarog_api::auth::ApiKeys;
use rarog_api::coordinator_rpc::CoordinatorRpc;
use rarog_api::http_client::HttpClient;
use rarog_api::seams::Seams;
use rarog_api::wire::{HeldPlacement, Hello, InstallOrder, RestoredState};
use rarog_copies::{CheckpointReplicator, CopyStore, ObjectStores, ReplicatorParts, RestoreSources};
use rarog_model::ids::{PipelineKey, Uuid, WorkerId};
use rarog_model::protocol::PROTOCOL;
use rarog_model::state::{Capacity, Phase};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Keeps the hello within the size that coordinators accept.
const HELLO_CHECKPOINTS_LIMIT_COUNT: usize = 2048;

/// How a worker joins a cluster.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    pub worker: WorkerId,
    /// A random ID of this process, generated at startup.
    pub instance: Uuid,
    /// Coordinators, `http://host:port`; the first is home.
    pub coordinators: Vec<String>,
    /// The keys that are sent to coordinators and required by the worker's own API.
    pub keys: ApiKeys,
    /// The advertised address of the worker's API.
    pub address: String,
    pub capacity: Capacity,
    pub zone: Option<String>,
}

/// The reason why an agent has shut itself down.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentEnd {
    /// A newer process of the same name has joined.
    #[error(
        "worker {0} was superseded by a newer process of the same name: stop one of them, or give it another --worker-id"
    )]
    Superseded(WorkerId),
    /// The coordinators belong to a different cluster than this worker.
    #[error("{0}; run `rarog workers adopt` to join with this worker's data, or `rarog workers reset` to discard it")]
    ForeignCluster(String),
}

/// A pipeline that the cluster has placed here.
#[derive(Clone)]
pub struct AgentPipeline {
    pub order: Arc<InstallOrder>,
    pub phase: Phase,
    /// See [`rarog_model::state::Placement::note`].
    pub note: Option<String>,
    /// The Unix time of the last phase change.
    pub since_ms: u64,
    /// The size and duration of the state restore at startup.
    pub restored: Option<RestoredState>,
}

impl AgentPipeline {
    /// Returns the placement as reported to coordinators.
    fn held(&self) -> HeldPlacement {
        HeldPlacement {
            pipeline: self.order.pipeline.clone(),
            epoch: self.order.epoch,
            phase: self.phase.clone(),
            note: self.note.clone(),
        }
    }
}

/// A running agent.
pub struct Agent {
    status: Arc<Mutex<AgentStatus>>,
    agent_loop: mpsc::Sender<AgentMessage>,
    arrivals: Arc<StateReceiver>,
    prepared: Arc<PreparedPlacements>,
    sources: RestoreSources,
    executor: Arc<dyn Executor>,
    keys: ApiKeys,
    stop: watch::Sender<bool>,
    ended: watch::Receiver<Option<AgentEnd>>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The shared status, which the agent loop keeps up to date.
#[derive(Default)]
struct AgentStatus {
    cluster: Option<Uuid>,
    placed: BTreeMap<PipelineKey, AgentPipeline>,
    connected_to: Option<String>,
    /// Whether a coordinator has admitted this process.
    welcomed: bool,
}

impl Agent {
    /// Starts the agent and connects to coordinators. `copies` stores this and other workers' checkpoints on disk,
    /// unless `objects` has an object store for them.
    pub fn start(
        config: AgentConfig,
        executor: Arc<dyn Executor>,
        seams: Seams,
        copies: CopyStore,
        objects: ObjectStores,
    ) -> io::Result<Agent> {
        let store = AssignmentStore::new(seams.disk.clone());
        let stored = store.load()?;
        let status = Arc::new(Mutex::new(AgentStatus { cluster: stored.cluster, ..AgentStatus::default() }));
        let (stop, stopping) = watch::channel(false);
        let (end, ended) = watch::channel(None);
        let (to_loop, inbox) = mpsc::channel(agent_loop::INBOX);
        let (events, executor_events) = mpsc::unbounded_channel();
        executor.listen(Box::new(move |event| {
            // The agent loop outlives the executor's pipelines, except at process exit.
            _ = events.send(event);
        }));
        let http = HttpClient::new(seams.net.clone());
        let arrivals = Arc::new(StateReceiver::new(to_loop.clone(), config.keys.clone()));
        let rpc = CoordinatorRpc::default();
        let (peers, of_peers) = watch::channel(Vec::new());
        let of_others = copies.clone();
        if let Some(cluster) = stored.cluster {
            objects.join(cluster);
        }
        let worker = config.worker.clone();
        let http_of_copies = http.clone();
        let copies = RestoreSources {
            worker,
            store: copies,
            objects,
            http: http_of_copies,
            peers: of_peers.clone(),
            silent_holders: Default::default(),
        };
        let parts = ReplicatorParts { sources: copies.clone(), rpc: rpc.clone() };
        let replicator = CheckpointReplicator::start(parts);
        executor.join_cluster(PeerLinks {
            worker: config.worker.clone(),
            peers: of_peers,
            ownership: Arc::new(rpc.clone()),
            checkpoints: replicator.clone(),
            runtime: Handle::current(),
            http: http.clone(),
        });
        let prepared = PreparedPlacements::new(executor.clone(), copies.clone(), config.keys.clone());
        let prepared = Arc::new(prepared);
        let link = coordinator_link::CoordinatorLink {
            config: config.clone(),
            seams: seams.clone(),
            status: status.clone(),
            copies: of_others.clone(),
            replicator: replicator.clone(),
            silent_holders: copies.silent_holders.clone(),
            agent_loop: to_loop.clone(),
            rpc: rpc.clone(),
            discovered: store.discovered_coordinators(config.coordinators.clone()),
            peers,
            executor: executor.clone(),
            http: http.clone(),
            stop: stopping.clone(),
            end: end.clone(),
            began: Instant::now(),
        };
        let sources = copies.clone();
        let parts = agent_loop::AgentParts {
            rpc,
            replicator,
            copies,
            prepared: prepared.clone(),
            store,
            status: status.clone(),
            clock: seams.clock.clone(),
            http,
            inbox,
            events: executor_events,
            stop: stopping,
            end: end.subscribe(),
        };
        let agent_loop = agent_loop::AgentLoop::new(parts, executor.clone(), stored);
        let tasks = Mutex::new(vec![tokio::spawn(agent_loop.run()), tokio::spawn(link.run())]);
        Ok(Agent {
            status,
            agent_loop: to_loop,
            arrivals,
            prepared,
            sources,
            executor,
            keys: config.keys,
            stop,
            ended,
            tasks,
        })
    }

    /// Returns the worker-to-worker routes for handovers, checkpoint copies and links.
    pub fn routes(&self) -> RouteTable {
        let of_copies = rarog_copies::routes(self.sources.store.clone(), self.keys.clone());
        let of_links = peer_links::routes(self.executor.clone(), self.keys.clone());
        handover::routes(self.arrivals.clone())
            .and(of_copies)
            .and(of_links)
            .and(preparations::routes(self.prepared.clone()))
    }

    /// Returns the pipelines placed on this worker.
    pub fn placed(&self) -> Vec<AgentPipeline> {
        self.status.lock().placed.values().cloned().collect()
    }

    /// Starts the placement of this order, which waits for its state, from a backup.
    pub async fn start_from_backup(
        &self,
        order: &InstallOrder,
        state: rarog_copies::CheckpointContent,
    ) -> Result<(), String> {
        let (started, answer) = oneshot::channel();
        let message = AgentMessage::Backup { pipeline: order.pipeline.clone(), epoch: order.epoch, state, started };
        // If the loop has exited, awaiting the reply fails.
        _ = self.agent_loop.send(message).await;
        answer.await.unwrap_or_else(|_| Err("the worker is stopping".into()))
    }

    /// Returns where checkpoints are restored from.
    pub fn sources(&self) -> &RestoreSources {
        &self.sources
    }

    /// Returns the URL of the connected coordinator.
    pub fn connected_to(&self) -> Option<String> {
        self.status.lock().connected_to.clone()
    }

    /// Waits until the agent shuts itself down.
    pub async fn ended(&self) -> AgentEnd {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await.map(|ended| ended.clone()) {
            Ok(Some(ended)) => ended,
            // The process is exiting anyway.
            _ => std::future::pending().await,
        }
    }

    /// Stops all pipelines gracefully, notifies the coordinator and disconnects. Aborts remaining tasks at the
    /// deadline.
    pub async fn shutdown(&self, deadline: Instant) {
        // The tasks may have ended already.
        _ = self.stop.send(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for mut task in tasks {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                task.abort();
            }
        }
    }
}

impl AgentConfig {
    fn hello(&self, status: &Mutex<AgentStatus>, copies: &CopyStore) -> Hello {
        let mut checkpoints = copies.newest_ids();
        let status = status.lock();
        checkpoints.sort_by_key(|(pipeline, _)| !status.placed.contains_key(pipeline));
        checkpoints.truncate(HELLO_CHECKPOINTS_LIMIT_COUNT);
        Hello {
            protocol: PROTOCOL,
            worker: self.worker.clone(),
            instance: self.instance,
            cluster: status.cluster,
            api_key: None,
            address: self.address.clone(),
            capacity: self.capacity,
            held: status.placed.values().map(AgentPipeline::held).collect(),
            welcomed: status.welcomed,
            zone: self.zone.clone(),
            checkpoints,
        }
    }
}

/// Returns the monotonic time since `began`, for measuring intervals.
fn uptime(began: Instant) -> Duration {
    began.elapsed()
}

#[cfg(test)]
mod test_order;
#[cfg(test)]
mod tests;

//! In-process Raft nodes with real sockets and directories. Each has its own runtime, so that it can be killed.

use rarog_api::auth::ApiKeys;
use rarog_api::seams::real::{self, FolderError};
use rarog_control::raft::{Consensus, Flush, RaftConfig, RaftMetrics, RaftStartError, SubmitError, Timings};
use rarog_model::command::{Change, CommandOutcome};
use rarog_model::ids::CoordinatorId;
use rarog_model::secret::Secret;
use rarog_model::spec::ConnectorSpec;
use rarog_testkit::Scratch;
use rarog_testkit::ports::free_port;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// Timeout for any wait.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for waiting for a leader.
pub const LEADER_TIMEOUT: Duration = TIMEOUT;

/// Maximum number of concurrent test clusters. More would cause missed deadlines.
const CLUSTERS: usize = 2;

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// The nodes of one test. Their directories are removed on drop.
pub struct Nodes {
    folder: Scratch,
    pub timings: Timings,
    pub key: Option<Secret>,
    addresses: BTreeMap<CoordinatorId, SocketAddr>,
    running: BTreeMap<CoordinatorId, Node>,
}

struct Node {
    runtime: Runtime,
    consensus: Consensus,
}

impl Nodes {
    /// Creates nodes with these ids, without starting them.
    pub fn new(numbers: impl IntoIterator<Item = CoordinatorId>) -> Nodes {
        let running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let free = ENDED.wait_while(running, |running| *running >= CLUSTERS);
        *free.unwrap_or_else(PoisonError::into_inner) += 1;
        let folder = Scratch::new("raft");
        let addresses = numbers.into_iter().map(|node| (node, ([127, 0, 0, 1], free_port()).into())).collect();
        // Use generous timeouts, because test hosts may be busy.
        let timings = Timings { heartbeat_ms: 100, election_min_ms: 400, election_max_ms: 800, ..Timings::default() };
        Nodes { folder, timings, key: None, addresses, running: BTreeMap::new() }
    }

    pub fn url(&self, node: CoordinatorId) -> String {
        format!("http://{}", self.addresses[&node])
    }

    pub fn folder(&self, node: CoordinatorId) -> PathBuf {
        self.folder.join(node.to_string())
    }

    pub fn peers(&self) -> BTreeMap<CoordinatorId, String> {
        self.addresses.keys().map(|node| (*node, self.url(*node))).collect()
    }

    pub fn config(&self, node: CoordinatorId) -> RaftConfig {
        let timings = self.timings;
        let keys = self.key.as_ref().map(|key| ApiKeys::none().with_admin(key.expose()).unwrap()).unwrap_or_default();
        RaftConfig { node, peers: self.peers(), keys, timings, flush: Flush::Thread }
    }

    pub fn start(&mut self, node: CoordinatorId) {
        self.start_as(self.config(node)).expect("it starts");
    }

    pub fn start_all(&mut self) {
        for node in self.addresses.keys().copied().collect::<Vec<_>>() {
            self.start(node);
        }
    }

    /// Starts a node once its killed predecessor has released the directory.
    pub fn start_as(&mut self, config: RaftConfig) -> Result<(), RaftStartError> {
        let node = config.node;
        let address = self.addresses[&config.node];
        let seams = await_some("the folder is free", || match real::seams(&self.folder(node)) {
            Err(FolderError::InUse(_)) => None,
            other => Some(other.expect("the folder can be used")),
        });
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("threads can be made");
        let consensus = runtime.block_on(Consensus::start(config, seams))?;
        let listener = await_some("the port is free", || runtime.block_on(tokio::net::TcpListener::bind(address)).ok());
        let routes = consensus.routes().into_router();
        runtime.spawn(async move { axum::serve(listener, routes).await.expect("it serves until it is killed") });
        self.running.insert(node, Node { runtime, consensus });
        Ok(())
    }

    /// Stops a node without a graceful shutdown.
    pub fn kill(&mut self, node: CoordinatorId) {
        self.running.remove(&node).expect("it runs").runtime.shutdown_background();
    }

    /// Deletes a node's directory.
    pub fn wipe(&self, node: CoordinatorId) {
        await_some("the folder is free", || match real::seams(&self.folder(node)) {
            Err(FolderError::InUse(_)) => None,
            _ => Some(()),
        });
        std::fs::remove_dir_all(self.folder(node)).expect("it was there");
    }

    pub fn running(&self) -> Vec<CoordinatorId> {
        self.running.keys().copied().collect()
    }

    pub fn node(&self, node: CoordinatorId) -> &Consensus {
        &self.running[&node].consensus
    }

    pub fn on<T>(&self, node: CoordinatorId, future: impl Future<Output = T>) -> T {
        self.running[&node].runtime.block_on(future)
    }

    pub fn submit(&self, node: CoordinatorId, change: Change) -> Result<CommandOutcome, SubmitError> {
        self.on(node, self.node(node).submit(change, LEADER_TIMEOUT))
    }

    /// Stores a connector. The change is idempotent, so it is retried if a killed leader leaves the outcome unknown.
    pub fn put(&self, node: CoordinatorId, name: &str) {
        let decided = await_some("it is decided", || match self.submit(node, put(name)) {
            Err(SubmitError::OutcomeUnknown) => None,
            decided => Some(decided),
        });
        assert!(
            matches!(decided, Ok(CommandOutcome::Applied | CommandOutcome::Unchanged)),
            "{name} at {node}: {decided:?}"
        );
    }

    pub fn metrics(&self, node: CoordinatorId) -> RaftMetrics {
        self.node(node).metrics()
    }

    /// Waits until all running nodes agree on a leader, and returns it.
    pub fn leader(&self) -> CoordinatorId {
        await_some("all know one leader", || {
            let mut known: Vec<_> = self.running.values().map(|node| node.consensus.leadership().leader).collect();
            known.dedup();
            let [Some(leader)] = known[..] else { return None };
            let leads = self.running.get(&leader)?.consensus.leadership().is_self;
            leads.then_some(leader)
        })
    }

    /// Returns any running follower.
    pub fn follower(&self) -> CoordinatorId {
        let leader = self.leader();
        self.running().into_iter().find(|node| *node != leader).expect("there are several")
    }

    /// Waits until the connector is in every running node's state.
    pub fn await_connector(&self, name: &str) {
        for (number, node) in &self.running {
            await_some(&format!("node {number} shows {name}"), || {
                node.consensus.state().connectors.contains_key(name).then_some(())
            });
        }
    }

    /// Waits until a node's voter set equals `voters`.
    pub fn await_voters(&self, node: CoordinatorId, voters: &[CoordinatorId]) {
        await_some(&format!("node {node} knows {voters:?} as voters"), || {
            let members = self.node(node).members();
            let votes: Vec<CoordinatorId> =
                members.iter().filter(|member| member.votes).map(|member| member.node).collect();
            (votes == voters).then_some(())
        });
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in self.running() {
            self.kill(node);
        }
        *RUNNING.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        ENDED.notify_all();
    }
}

/// Returns a change that stores a connector.
pub fn put(name: &str) -> Change {
    let params = BTreeMap::from([("host".into(), "broker".into())]);
    let spec = ConnectorSpec { name: name.into(), connector_type: "mqtt".into(), params, description: None };
    Change::PutConnector { spec, replace: false }
}

/// Polls until `poll` returns `Some`.
pub fn await_some<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

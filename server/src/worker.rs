//! Starts a worker: its executor, its agent, its REST API and its web UI.

pub use crate::checkpoint_stores::StoreTransport;

use crate::executor::memory::MemoryLimit;
use crate::executor::{DeadLetterFolders, ExecutorSettings, LiveExecutor, WorkerStates, delay_aborts};
use crate::{checkpoint_stores, connector_kinds};
use rarog_api::RouteTable;
use rarog_api::auth::ApiKeys;
use rarog_api::cors::PageOrigins;
use rarog_api::limits::RateLimit;
use rarog_api::seams::real::FolderDisk;
use rarog_api::seams::{Disk, Listener, Net, Seams, real};
use rarog_api::server::serve;
use rarog_api::server_error::ServerError;
use rarog_connectors::access::AccessPolicy;
use rarog_control::agent::executor::{Executor, ExecutorEvent};
use rarog_control::agent::{Agent, AgentConfig, AgentEnd};
use rarog_control::editor::{Editor, TrialRunner};
use rarog_control::overview::Overview;
use rarog_control::worker::standalone::Standalone;
use rarog_control::worker::{ClusterLink, NoCluster, PlacedPipeline, Queues, Transfers, WorkerApi};
use rarog_control::worker::{ComparisonRunner, Comparisons};
use rarog_copies::CopyStore;
use rarog_dataflow::state::spill::{SpillDirectory, SpillPool};
use rarog_model::ids::{Uuid, WorkerId};
use rarog_model::state::Capacity;
use rarog_ui::UiSettings;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Timeout for graceful shutdown, within the 8 s in which the process must exit.
const GRACE: Duration = Duration::from_millis(7_500);
/// The part of `GRACE` reserved for in-flight responses after the pipelines have stopped.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);
/// The part of `GRACE` reserved for aborting pipelines that have not stopped.
const ABORT_GRACE: Duration = Duration::from_millis(500);
/// Runtime threads for the control plane. Pipelines have their own threads.
const CONTROL_THREADS: usize = 2;

pub struct WorkerSettings {
    pub name: String,
    pub state_dir: PathBuf,
    pub net: Arc<dyn Net>,
    pub bind: String,
    pub port: u16,
    /// A second port, which serves only `/metrics`.
    pub metrics_port: Option<u16>,
    /// The URL at which other servers reach it. Defaults to the bound address.
    pub advertise_address: Option<String>,
    /// The keys that it accepts, and sends to coordinators.
    pub keys: ApiKeys,
    /// Write requests per second and client address; 0 means unlimited.
    pub rate_limit: u32,
    pub cors_origins: Vec<String>,
    /// Empty for a standalone worker.
    pub coordinators: Vec<String>,
    pub zone: Option<String>,
    /// The URLs of the checkpoint stores. New checkpoints go to the first.
    pub checkpoint_stores: Vec<String>,
    pub checkpoint_store_interval: Option<Duration>,
    pub checkpoint_store_transport: StoreTransport,
    pub secrets_dir: Option<PathBuf>,
    pub policy: AccessPolicy,
    pub max_pipelines: u32,
    /// The number of injected events that may wait for a pipeline.
    pub max_queue_depth: usize,
    /// The disk space for each pipeline's dead letters.
    pub dead_letter_bytes: u64,
    /// See [`ExecutorSettings::max_memory`].
    pub max_memory: Option<u64>,
    /// The memory for keys that can spill, in bytes. `None`: a share of the memory limit.
    pub state_memory: Option<u64>,
    /// See [`ExecutorSettings::why_memory`].
    pub why_memory: Option<u64>,
    pub trials: Arc<dyn TrialRunner>,
    pub comparisons: Arc<dyn ComparisonRunner>,
}

/// Runs a worker until `stop` is notified or the worker is superseded.
pub fn run(settings: &WorkerSettings, stop: &Notify) -> Result<(), ServerError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .enable_all()
        .build()
        .map_err(|error| ServerError::failed(format!("cannot start: {error}")))?;
    let result = runtime.block_on(serve_until_stopped(settings, stop));
    runtime.shutdown_background();
    result
}

async fn serve_until_stopped(settings: &WorkerSettings, stop: &Notify) -> Result<(), ServerError> {
    let WorkerSettings { name, state_dir: folder, .. } = settings;
    let seams = real::seams(folder).map_err(|error| ServerError::at_startup(&error))?;
    let seams = Seams { net: settings.net.clone(), ..seams };
    let is_secure = seams.net.scheme() == "https";
    let listener = listen(&seams, &settings.bind, settings.port, "--port").await?;
    let address = listener.address().map_err(|error| ServerError::failed(error.to_string()))?;
    let advertised =
        settings.advertise_address.clone().unwrap_or_else(|| format!("{}://{address}", seams.net.scheme()));
    if is_secure && advertised.starts_with("http://") {
        let message = format!("--advertise-address {advertised} is this worker, which speaks https with --tls-cert");
        return Err(ServerError::invalid(message));
    }
    let dead_letters = DeadLetterFolders::new(folder.join("dead-letters"), settings.dead_letter_bytes);
    let secrets_dir = settings.secrets_dir.as_deref().map(resolve_secrets_dir).transpose()?;
    log_unrestricted_access(&settings.policy);
    let dead_letters = Some(Arc::new(dead_letters));
    let mut disks = vec![seams.disk.clone()];
    let memory = MemoryLimit::of_process(settings.max_memory);
    if memory.used().is_none() {
        tracing::warn!("no memory limit is enforced, because this system does not report memory use");
    }
    let budget = settings.state_memory.unwrap_or_else(|| memory.state_budget());
    if let Some(warning) = memory.budget_warning(budget) {
        tracing::warn!("{warning}");
    }
    let executor = ExecutorSettings {
        spill: Some(SpillPool::in_directory(budget, SpillDirectory::locked(folder.clone()))),
        dead_letters,
        secrets_dir,
        filter_folder: Some(folder.join("sessions")),
        max_memory: settings.max_memory,
        why_memory: settings.why_memory,
        policy: settings.policy.clone(),
        keys: Some(settings.keys.clone()),
        net: Some(settings.net.clone()),
    };
    let executor = Arc::new(LiveExecutor::new(executor));
    let agent = join(settings, &advertised, executor.clone(), &seams, &mut disks)?;
    settings.keys.warn_if_open("worker", &address);
    let (worker, handover) = worker(settings, executor.clone(), &agent, &seams, &mut disks)?;
    tokio::spawn(watch_disks(disks.into(), executor.clone()));
    let (closing, closed) = watch::channel(false);
    if let Some(port) = settings.metrics_port {
        let listener = listen(&seams, &settings.bind, port, "--metrics-port").await?;
        tokio::spawn(serve(listener, worker.clone().metrics_routes(), closed.clone(), RESPONSE_GRACE));
    }
    let overview = Overview::new(worker.clone(), seams.clock.clone());
    let pages =
        UiSettings { keys: worker.keys.clone(), origins: worker.origins.clone(), is_secure, ..UiSettings::default() };
    let editor = Editor::routes(connector_kinds::rules(), Box::new(Vec::new), Some(settings.trials.clone()));
    let of_executor = executor.clone();
    let spare_bytes = Box::new(move || of_executor.spare_bytes());
    let comparisons = Comparisons::routes(settings.comparisons.clone(), spare_bytes, seams.entropy.clone());
    let served = rarog_ui::beside(worker.routes(handover.and(overview.routes()).and(editor).and(comparisons)), pages);
    let serving = tokio::spawn(serve(listener, served, closed, RESPONSE_GRACE));
    tokio::spawn(overview.run());
    tracing::info!(worker = name, %address, folder = %folder.display(), "the worker is up");
    let ended = match &agent {
        Some(agent) => tokio::select! {
            () = stop.notified() => None,
            ended = agent.ended() => Some(ended),
        },
        None => {
            stop.notified().await;
            None
        }
    };
    let deadline = Instant::now() + GRACE;
    if let Some(agent) = agent {
        agent.shutdown(deadline - RESPONSE_GRACE - ABORT_GRACE).await;
    }
    // The serving task holds the receiver.
    _ = closing.send(true);
    _ = serving.await;
    executor.shutdown(deadline.into_std());
    match ended {
        None => Ok(()),
        Some(ended @ AgentEnd::Superseded(_)) => Err(ServerError::TakenOver(ended.to_string())),
        Some(ended) => Err(ServerError::failed(ended.to_string())),
    }
}

/// Logs the unrestricted resources, since deployed programs run with this process's privileges.
fn log_unrestricted_access(policy: &AccessPolicy) {
    let (things, options): (Vec<&str>, Vec<&str>) = policy.unlimited().into_iter().unzip();
    if !things.is_empty() {
        let things = things.join(", ");
        let options = options.join(", ");
        tracing::info!("deployed programs may use all {things} that this worker can; to limit that: {options}");
    }
}

/// Resolves the secrets directory to an absolute path, independent of the working directory.
fn resolve_secrets_dir(folder: &Path) -> Result<PathBuf, ServerError> {
    let found = folder.canonicalize().and_then(|found| fs::read_dir(&found).map(|_| found));
    found.map_err(|error| ServerError::invalid(format!("--secrets-dir {}: {error}", folder.display())))
}

async fn listen(seams: &Seams, bind: &str, port: u16, option: &str) -> Result<Box<dyn Listener>, ServerError> {
    let listening = seams.net.listen(&format!("{bind}:{port}")).await;
    listening.map_err(|error| {
        ServerError::invalid(format!("cannot listen on {bind}:{port}: {error}; choose another {option}"))
    })
}

/// Starts the agent, if any coordinators are configured.
fn join(
    settings: &WorkerSettings,
    advertised: &str,
    executor: Arc<LiveExecutor>,
    seams: &Seams,
    disks: &mut Vec<Arc<dyn Disk>>,
) -> Result<Option<Arc<Agent>>, ServerError> {
    let WorkerSettings { name, state_dir: folder, .. } = settings;
    let coordinators: Vec<String> =
        settings.coordinators.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
    if coordinators.is_empty() {
        if !settings.checkpoint_stores.is_empty() {
            let message =
                "--checkpoint-store is for the workers of a cluster: specify its coordinators with --coordinator";
            return Err(ServerError::invalid(message));
        }
        if settings.zone.is_some() {
            tracing::warn!("--zone has no effect without --coordinator");
        }
        executor.listen(Box::new(|event| {
            if let ExecutorEvent::Phase { pipeline, phase, .. } = event {
                tracing::info!(pipeline = %pipeline.name, ?phase, "pipeline phase changed");
            }
        }));
        return Ok(None);
    }
    delay_aborts().map_err(|error| ServerError::failed(format!("cannot listen to signals: {error}")))?;
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let config = AgentConfig {
        worker: WorkerId::new(name),
        instance: Uuid::from_u64_pair(seams.entropy.next_u64(), seams.entropy.next_u64()),
        coordinators,
        keys: settings.keys.clone(),
        zone: settings.zone.clone(),
        address: advertised.to_owned(),
        capacity: Capacity { cpu_cores: cores, pipelines_running: 0, max_pipelines: settings.max_pipelines },
    };
    let objects = checkpoint_stores::open(
        &settings.checkpoint_stores,
        settings.checkpoint_store_interval,
        &settings.checkpoint_store_transport,
        &seams.entropy,
    )?;
    let copies = checkpoints(&folder.join("checkpoints"), disks)?;
    let agent = Agent::start(config, executor, seams.clone(), copies, objects);
    agent
        .map(|agent| Some(Arc::new(agent)))
        .map_err(|error| ServerError::failed(format!("cannot read the state: {error}")))
}

/// Checks that the disks are writable, until the process ends.
async fn watch_disks(disks: Arc<[Arc<dyn Disk>]>, executor: Arc<LiveExecutor>) {
    const INTERVAL: Duration = Duration::from_secs(5);
    loop {
        let disks = disks.clone();
        let check = tokio::task::spawn_blocking(move || disks.iter().find_map(|disk| disk.problem()));
        let Ok(problem) = check.await else { return };
        executor.set_disk_problem(problem);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The checkpoints in a folder, which is added to `disks`.
fn checkpoints(folder: &Path, disks: &mut Vec<Arc<dyn Disk>>) -> Result<CopyStore, ServerError> {
    let disk = Arc::new(FolderDisk::open(folder).map_err(|error| ServerError::at_startup(&error))?);
    disks.push(disk.clone());
    let store = CopyStore::open(disk);
    store.map_err(|error| ServerError::failed(format!("cannot read the checkpoints in {}: {error}", folder.display())))
}

/// Builds the REST API and the routes that receive pipeline state.
fn worker(
    settings: &WorkerSettings,
    executor: Arc<LiveExecutor>,
    agent: &Option<Arc<Agent>>,
    seams: &Seams,
    disks: &mut Vec<Arc<dyn Disk>>,
) -> Result<(Arc<WorkerApi>, RouteTable), ServerError> {
    let WorkerSettings { name, state_dir: folder, .. } = settings;
    let copies = checkpoints(&folder.join("standalone-checkpoints"), disks)?;
    let standalone = Standalone::open(
        executor.clone(),
        seams.disk.clone(),
        seams.clock.clone(),
        seams.entropy.clone(),
        settings.max_pipelines,
        copies,
        connector_kinds::rules(),
    );
    let standalone = standalone.map_err(|error| ServerError::failed(error.to_string()))?;
    let cluster_link: Arc<dyn ClusterLink> = match agent {
        Some(agent) => Arc::new(AgentLink(Arc::downgrade(agent))),
        None => Arc::new(NoCluster),
    };
    let handover = agent.as_ref().map_or_else(RouteTable::default, |agent| agent.routes());
    let worker = WorkerApi {
        name: name.to_owned(),
        executor: executor.clone(),
        outputs: executor.clone(),
        observer: executor.clone(),
        dead_letters: executor.clone(),
        states: Arc::new(WorkerStates::new(&executor, agent.as_ref())),
        transfers: Transfers::default(),
        standalone,
        cluster_link,
        keys: settings.keys.clone(),
        rate: Arc::new(RateLimit::new(settings.rate_limit)),
        origins: PageOrigins { allowed: settings.cors_origins.clone(), advertised: settings.advertise_address.clone() },
        queues: Queues::new(settings.max_queue_depth),
        clock: seams.clock.clone(),
        started_ms: seams.clock.now_ms(),
    };
    Ok((Arc::new(worker), handover))
}

/// Exposes the agent's placements and connection status to the REST API.
struct AgentLink(std::sync::Weak<Agent>);

impl ClusterLink for AgentLink {
    fn placed(&self) -> Vec<PlacedPipeline> {
        let Some(agent) = self.0.upgrade() else { return Vec::new() };
        let placed = agent.placed().into_iter().map(|placed| PlacedPipeline {
            pipeline: placed.order.pipeline.clone(),
            id: placed.order.id,
            epoch: placed.order.epoch,
            replicas: placed.order.replicas,
            group_name: placed.order.group_name.clone(),
            source: placed.order.source.clone(),
            plan: placed.order.plan.clone(),
            phase: placed.phase,
            since_ms: placed.since_ms,
            is_in_memory: placed.order.is_in_memory,
        });
        placed.collect()
    }

    fn sources(&self) -> Option<rarog_copies::RestoreSources> {
        Some(self.0.upgrade()?.sources().clone())
    }

    fn is_connected(&self) -> bool {
        self.0.upgrade().is_some_and(|agent| agent.connected_to().is_some())
    }
}

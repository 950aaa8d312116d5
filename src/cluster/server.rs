//! `rarog server`: a worker.

use super::engine::{DeadLetterFolders, EngineSettings, LiveEngine, WorkerStates, delay_aborts};
use super::keys::keys;
use super::{address_space, cannot_start, checkpoint_stores, logging, signals, tls};
use crate::args::ServerArgs;
use crate::connector_kinds;
use crate::exit;
use crate::failure::Failure;
use crate::trial::TrialProcess;
use rarog_connectors::access::AccessPolicy;
use rarog_control::agent::copies::CopyStore;
use rarog_control::agent::engine::{Engine, EngineEvent};
use rarog_control::agent::{Agent, AgentConfig, AgentEnd};
use rarog_control::api::RouteTable;
use rarog_control::api::auth::ApiKeys;
use rarog_control::api::cors::PageOrigins;
use rarog_control::api::limits::RateLimit;
use rarog_control::api::server::serve;
use rarog_control::model::ids::{Uuid, WorkerId};
use rarog_control::model::secret::Secret;
use rarog_control::model::state::Capacity;
use rarog_control::overview::Overview;
use rarog_control::seams::real::FolderDisk;
use rarog_control::seams::{Disk, Listener, Seams, real};
use rarog_control::worker::standalone::Standalone;
use rarog_control::worker::{Membership, NoCluster, PlacedPipeline, Queues, Transfers, WorkerApi};
use rarog_lang::eval::interpreter::set_eval_steps;
use rarog_ui::UiSettings;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Timeout for graceful shutdown, within the 8 s in which the process must exit.
const GRACE: Duration = Duration::from_millis(7_500);
/// The part of `GRACE` reserved for in-flight responses after the pipelines have stopped.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);
/// The part of `GRACE` reserved for aborting pipelines that have not stopped.
const ABORT_GRACE: Duration = Duration::from_millis(500);
/// Runtime threads for the control plane. Pipelines have their own threads.
const CONTROL_THREADS: usize = 2;

/// Runs a worker until it is stopped or superseded.
pub fn run(args: &ServerArgs) -> Result<(), Failure> {
    if let Some(option) = args.unsupported.given() {
        return Err(Failure::usage(format!("{option} is not supported by this build; remove it")));
    }
    logging::start(args.log_format).map_err(Failure::usage)?;
    address_space::share_c_arena();
    if let Some(folder) = &args.workdir {
        let failed = |error| Failure::usage(format!("--workdir {}: {error}", folder.display()));
        std::env::set_current_dir(folder).map_err(failed)?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .enable_all()
        .build()
        .map_err(|error| Failure::failed(format!("cannot start: {error}")))?;
    let result = runtime.block_on(serve_until_stopped(args));
    runtime.shutdown_background();
    result
}

/// A worker's name and state directory.
#[derive(Clone, Copy)]
struct WorkerHome<'a> {
    name: &'a str,
    folder: &'a Path,
}

async fn serve_until_stopped(args: &ServerArgs) -> Result<(), Failure> {
    let keys = keys(args.api_key.as_deref(), None, args.allow_anonymous)?;
    set_eval_steps(args.eval_steps);
    let stop = signals::first().map_err(Failure::failed)?;
    let name = name_of(args);
    let folder = args.state_dir.clone().unwrap_or_else(|| PathBuf::from(format!("rarog-data/worker-{name}")));
    let seams = real::seams(&folder).map_err(|error| cannot_start(&error))?;
    let seams = Seams { net: tls::of_server(args)?, ..seams };
    let listener = listen(&seams, &args.bind, args.port, "--port").await?;
    let address = listener.address().map_err(|error| Failure::failed(error.to_string()))?;
    let advertised = args.advertise_address.clone().unwrap_or_else(|| format!("{}://{address}", seams.net.scheme()));
    if args.tls.tls_cert.is_some() && advertised.starts_with("http://") {
        let message = format!("--advertise-address {advertised} is this worker, which speaks https with --tls-cert");
        return Err(Failure::usage(message));
    }
    let dead_letters = DeadLetterFolders::new(folder.join("dead-letters"), u64::from(args.max_dead_letters) << 20);
    let secrets_dir = args.secrets_dir.as_deref().map(resolve_secrets_dir).transpose()?;
    let policy = AccessPolicy::new(&args.allow_files, &args.allow_hosts, &args.allow_listen)
        .map_err(|error| Failure::usage(error.to_string()))?;
    log_unrestricted_access(&policy);
    let max_memory = args.max_memory.map(|mib| mib << 20);
    let dead_letters = Some(Arc::new(dead_letters));
    let mut disks = vec![seams.disk.clone()];
    let engine = EngineSettings {
        dead_letters,
        secrets_dir,
        filter_folder: Some(folder.join("sessions")),
        max_memory,
        why_memory: args.why_memory.map(|mib| mib << 20),
        policy,
    };
    let engine = Arc::new(LiveEngine::new(engine));
    let agent =
        join(args, WorkerHome { name: &name, folder: &folder }, &advertised, engine.clone(), &seams, &mut disks)?;
    keys.warn_if_open("worker", &address);
    let (worker, handover) =
        worker(args, WorkerHome { name: &name, folder: &folder }, keys, engine.clone(), &agent, &seams, &mut disks)?;
    tokio::spawn(watch_disks(disks.into(), engine.clone()));
    let (closing, closed) = watch::channel(false);
    if args.metrics {
        let listener = listen(&seams, &args.bind, args.metrics_port, "--metrics-port").await?;
        tokio::spawn(serve(listener, worker.clone().metrics_routes(), closed.clone(), RESPONSE_GRACE));
    }
    let overview = Overview::new(worker.clone(), seams.clock.clone());
    let is_secure = args.tls.tls_cert.is_some();
    let pages = UiSettings { keys: worker.keys.clone(), origins: worker.origins.clone(), is_secure, draft: None };
    let served =
        rarog_ui::beside(worker.routes(handover.and(overview.routes()).and(TrialProcess::default().routes())), pages);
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
    engine.shutdown(deadline.into_std());
    match ended {
        None => Ok(()),
        Some(ended @ AgentEnd::Superseded(_)) => Err(Failure { code: exit::TAKEN_OVER, message: ended.to_string() }),
        Some(ended) => Err(Failure::failed(ended.to_string())),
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
fn resolve_secrets_dir(folder: &Path) -> Result<PathBuf, Failure> {
    let found = folder.canonicalize().and_then(|found| fs::read_dir(&found).map(|_| found));
    found.map_err(|error| Failure::usage(format!("--secrets-dir {}: {error}", folder.display())))
}

async fn listen(seams: &Seams, bind: &str, port: u16, option: &str) -> Result<Box<dyn Listener>, Failure> {
    let listening = seams.net.listen(&format!("{bind}:{port}")).await;
    listening
        .map_err(|error| Failure::usage(format!("cannot listen on {bind}:{port}: {error}; choose another {option}")))
}

fn name_of(args: &ServerArgs) -> String {
    args.worker_id.clone().unwrap_or_else(|| {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let host = if host.trim().is_empty() { "worker" } else { host.trim() };
        format!("{host}-{}", args.port)
    })
}

/// Starts the agent, if any coordinators are configured.
fn join(
    args: &ServerArgs,
    home: WorkerHome<'_>,
    advertised: &str,
    engine: Arc<LiveEngine>,
    seams: &Seams,
    disks: &mut Vec<Arc<dyn Disk>>,
) -> Result<Option<Arc<Agent>>, Failure> {
    let WorkerHome { name, folder } = home;
    let coordinators: Vec<String> = args.coordinator.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
    if coordinators.is_empty() {
        if !args.checkpoint_store.is_empty() {
            let message =
                "--checkpoint-store is for the workers of a cluster: specify its coordinators with --coordinator";
            return Err(Failure::usage(message));
        }
        engine.listen(Box::new(|event| {
            if let EngineEvent::Phase { pipeline, phase, .. } = event {
                tracing::info!(pipeline = %pipeline.name, ?phase, "pipeline phase changed");
            }
        }));
        return Ok(None);
    }
    delay_aborts().map_err(|error| Failure::failed(format!("cannot listen to signals: {error}")))?;
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let config = AgentConfig {
        worker: WorkerId::new(name),
        instance: Uuid::from_u64_pair(seams.entropy.next_u64(), seams.entropy.next_u64()),
        coordinators,
        api_key: args.api_key.clone().map(Secret::new),
        address: advertised.to_owned(),
        capacity: Capacity { cpu_cores: cores, pipelines_running: 0, max_pipelines: args.max_pipelines },
    };
    let objects = checkpoint_stores::open(&args.checkpoint_store, args.checkpoint_store_interval, &seams.entropy)?;
    let copies = checkpoints(&folder.join("checkpoints"), disks)?;
    let agent = Agent::start(config, engine, seams.clone(), copies, objects);
    agent.map(|agent| Some(Arc::new(agent))).map_err(|error| Failure::failed(format!("cannot read the state: {error}")))
}

/// Checks that the disks are writable, until the process ends.
async fn watch_disks(disks: Arc<[Arc<dyn Disk>]>, engine: Arc<LiveEngine>) {
    const INTERVAL: Duration = Duration::from_secs(5);
    loop {
        let disks = disks.clone();
        let check = tokio::task::spawn_blocking(move || disks.iter().find_map(|disk| disk.problem()));
        let Ok(problem) = check.await else { return };
        engine.set_disk_problem(problem);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The checkpoints in a folder, which is added to `disks`.
fn checkpoints(folder: &Path, disks: &mut Vec<Arc<dyn Disk>>) -> Result<CopyStore, Failure> {
    let disk = Arc::new(FolderDisk::open(folder).map_err(|error| cannot_start(&error))?);
    disks.push(disk.clone());
    let store = CopyStore::open(disk);
    store.map_err(|error| Failure::failed(format!("cannot read the checkpoints in {}: {error}", folder.display())))
}

/// Builds the REST API and the routes that receive pipeline state.
fn worker(
    args: &ServerArgs,
    home: WorkerHome<'_>,
    keys: ApiKeys,
    engine: Arc<LiveEngine>,
    agent: &Option<Arc<Agent>>,
    seams: &Seams,
    disks: &mut Vec<Arc<dyn Disk>>,
) -> Result<(Arc<WorkerApi>, RouteTable), Failure> {
    let WorkerHome { name, folder } = home;
    let copies = checkpoints(&folder.join("standalone-checkpoints"), disks)?;
    let standalone = Standalone::open(
        engine.clone(),
        seams.disk.clone(),
        seams.clock.clone(),
        seams.entropy.clone(),
        args.max_pipelines,
        copies,
        connector_kinds::rules(),
    );
    let standalone = standalone.map_err(|error| Failure::failed(error.to_string()))?;
    let membership: Arc<dyn Membership> = match agent {
        Some(agent) => Arc::new(ClusterMembership(Arc::downgrade(agent))),
        None => Arc::new(NoCluster),
    };
    let handover = agent.as_ref().map_or_else(RouteTable::default, |agent| agent.routes());
    let worker = WorkerApi {
        name: name.to_owned(),
        engine: engine.clone(),
        outputs: engine.clone(),
        observer: engine.clone(),
        dead_letters: engine.clone(),
        states: Arc::new(WorkerStates::new(&engine, agent.as_ref())),
        transfers: Transfers::default(),
        standalone,
        membership,
        keys,
        rate: Arc::new(RateLimit::new(args.rate_limit)),
        origins: PageOrigins { allowed: args.cors_origins.clone(), advertised: args.advertise_address.clone() },
        queues: Queues::new(args.max_queue_depth),
        clock: seams.clock.clone(),
        started_ms: seams.clock.now_ms(),
    };
    Ok((Arc::new(worker), handover))
}

/// Exposes the agent's placements and connection status to the REST API.
struct ClusterMembership(std::sync::Weak<Agent>);

impl Membership for ClusterMembership {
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

    fn is_connected(&self) -> bool {
        self.0.upgrade().is_some_and(|agent| agent.connected_to().is_some())
    }
}

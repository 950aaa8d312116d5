//! Opens the pipeline of an install order: its sources, sinks and dataflow.

use super::ExecutorShared;
use super::checkpoints::{initial_state, shared_content, stored_content};
use super::dead_letters::FolderLease;
use super::members::MemberWatch;
use super::memory::MemoryUse;
use super::order::{self, ConnectingMember};
use super::ownership_permit::OwnershipPermit;
use super::parts::ClusterParts;
use super::supervisor::PipelineSupervisor;
use crate::inspection::logs::ResultLog;
use crate::inspection::tap::Tap;
use crate::inspection::warnings::RecentFaults;
use parking_lot::Mutex;
use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::types::{HotKey, PipelineSpread, WorkerLoad};
use rarog_api::wire::{InstallOrder, ReplicaMerge};
use rarog_connectors::connector::ConnectionState;
use rarog_connectors::message::ResumeState;
use rarog_control::agent::executor::{Assignment, ExecutorEvent, MergedState};
use rarog_control::agent::peer_links::PeerLinks;
use rarog_copies::{CheckpointContent, PreparedPlacement, SegmentId};
use rarog_dataflow::rt::{PipelineJob, run_wide};
use rarog_dataflow::run::RunError;
use rarog_model::ids::WorkerId;
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::checkpoint::SharedContent;
use rarog_runtime::checkpoint::migrate::replicas::{MergedContent, merge_contents};
use rarog_runtime::intake::ticker;
use rarog_runtime::output::dead_letters::{DeadFile, DeadLetterLog};
use rarog_runtime::output::delivery::causes::has_timer;
use rarog_runtime::output::delivery::output_id::ProducerIdentity;
use rarog_runtime::output::results::ResultFormat;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::distributed::{self, Member, MemberError, MemberLinks, WorkerShare};
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::pipeline::resume::{self, LiveStart};
use rarog_runtime::run::report::RunContext;
use rarog_runtime::run::threads::{OpenedPipeline, PipelineRun};
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::wiring::{DEFAULT_IDLE, Wiring};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct OpenPipeline {
    /// `None` in a run.
    pub order: Option<Arc<InstallOrder>>,
    /// The sources and sinks.
    pub pipeline: Arc<LivePipeline>,
    /// The running dataflow.
    pub run: PipelineRun,
    /// Publishes the outputs to subscribers.
    pub tap: Arc<Tap>,
    /// Whether it drains sessions whose topics move to others.
    pub(super) drains_sessions: bool,
    /// See [`order::confirmed_clients`]; `None` once they are reported.
    confirmed: Mutex<Option<order::Clients>>,
    /// Each connector's last observed message count, and when that count last changed.
    arrivals: Mutex<BTreeMap<String, (u64, Instant)>>,
    /// The state that it has started from, and the number of its first chunk.
    initial: Option<(CheckpointContent, u64)>,
    pub(super) faults: RecentFaults,
    pub(super) member_watch: Option<MemberWatch>,
    _letters: Option<FolderLease>,
}

impl OpenPipeline {
    /// Stops the pipeline immediately, and blocks until its dataflow is gone.
    pub(super) fn abort(&self) {
        // A slow record may hold resources that the connections are waiting for.
        self.run.give_up();
        self.pipeline.abort();
        self.run.drop_now();
    }

    /// Returns the state that it has started from, unless it has processed anything since.
    pub(super) fn unchanged_state(&self) -> Option<SharedContent> {
        let (state, _) = self.initial.as_ref().filter(|(_, first)| *first == self.pipeline.intake().next_chunk())?;
        Some(shared_content(state.clone()))
    }

    /// Returns, once, the event that says which sessions and filters remain.
    pub(super) fn take_subscribed(&self) -> Option<ExecutorEvent> {
        let order = self.order.as_ref()?;
        let restarts = self.drains_sessions;
        if restarts && !self.pipeline.intake().sources().iter().flatten().any(|source| source.is_drained()) {
            return None;
        }
        let is_connected = || self.pipeline.needed_ends().iter().all(|end| end.state == ConnectionState::Connected);
        let clients = self.confirmed.lock().take_if(|_| is_connected())?;
        Some(ExecutorEvent::Subscribed { pipeline: order.pipeline.clone(), epoch: order.epoch, clients, restarts })
    }

    /// Returns how its work is spread, if it is set to several workers or threads.
    pub fn spread(&self, worker: Option<&WorkerId>) -> Option<PipelineSpread> {
        let live = &self.pipeline;
        let threads = Some(self.order.as_ref()?.parallelism).filter(|of| of.is_parallel())?.threads;
        let mut shares = live.worker_shares();
        if shares.is_empty() {
            shares.push(WorkerShare::of(worker?.as_str(), live.records(), &live.gauges().counts()));
        }
        let hot_key = live.gauges().hot_keys.hottest(shares.len() * usize::from(threads)).map(|hot| {
            let stream = &live.plan().streams[live.plan().nodes[hot.node as usize].stream as usize];
            HotKey { stream: stream.name.to_string(), key: hot.key, share: hot.share }
        });
        let load = |WorkerShare { worker, records, busy_ns, state_bytes, .. }| WorkerLoad {
            worker_id: worker,
            events_in: records,
            processing_time_ns: busy_ns,
            state_bytes,
        };
        let shortage = self.member_watch.as_ref().and_then(MemberWatch::shortage);
        Some(PipelineSpread { threads, workers: shares.into_iter().map(load).collect(), shortage, hot_key })
    }

    /// Returns how long a connector's message count has stayed at `received`.
    pub fn idle_time(&self, connector: &str, received: u64) -> Duration {
        let mut arrivals = self.arrivals.lock();
        let arrival = arrivals.entry(connector.to_owned()).or_insert_with(|| (received, Instant::now()));
        if arrival.0 != received {
            *arrival = (received, Instant::now());
        }
        arrival.1.elapsed()
    }
}

/// The other workers of a pipeline.
#[derive(Default)]
pub(super) struct GatheredMembers {
    pub links: Option<MemberLinks>,
    pub member_watch: Option<MemberWatch>,
}

fn failed(error: impl ToString) -> MemberError {
    MemberError::Failed(error.to_string())
}

/// The prepared parts from which a pipeline starts.
struct PipelineParts {
    member: Option<Arc<Member>>,
    wiring: Wiring,
    beginning: LiveStart,
}

/// Opens a pipeline without waiting for its brokers.
pub(super) fn open(
    shared: &Arc<ExecutorShared>,
    assignment: &Assignment,
    supervisor: &Arc<PipelineSupervisor>,
    GatheredMembers { links, member_watch }: GatheredMembers,
) -> Result<OpenPipeline, MemberError> {
    let order = &assignment.order;
    let secrets = shared.settings.secrets();
    let mut wiring = connecting_wiring(shared, order, &secrets, &assignment.ownership, 0).map_err(failed)?;
    let confirmed = Mutex::new(order::confirmed_clients(order, &wiring, &secrets));
    order::record_names(order, &shared.settings);
    let drains_sessions = !order.is_paused && wiring.sources.iter().any(|end| end.setup.is_retiring());
    let letters = shared.settings.dead_letters.as_ref().map(|folders| folders.of(order.id).begin());
    let dead = match &letters {
        Some(lease) => DeadFile::default().with_store(lease.0.clone()).with_log(DeadLetterLog::Nothing),
        None => DeadFile::default(),
    };
    let context = context(order, secrets, dead);
    let to_cluster = super::checkpoints::shared(assignment, &wiring.plan, Arc::downgrade(supervisor));
    let state = assignment.state.clone().map(|state| initial_state(state, assignment.prepared.as_ref()));
    let mut beginning = resume::resume_on_worker(
        state,
        &display_name(order),
        order.incarnation,
        &mut wiring,
        to_cluster,
        &context.reporter,
    )
    .map_err(failed)?;
    if let Some(note) = beginning.changes.clone() {
        shared.emit(ExecutorEvent::Noted { pipeline: order.pipeline.clone(), epoch: order.epoch, note });
    }
    let member = links.map(|links| distributed::lead(links, &mut wiring, &mut beginning)).transpose()?;
    let loaded = beginning.load_parts(&ClusterParts::new(shared.peers.get(), &order.pipeline), &wiring.plan);
    loaded.map_err(|error| MemberError::Interrupted(error.to_string()))?;
    let tap = Arc::new(Tap::new(&wiring.plan, order.revision, shared.logs.of(&order.pipeline)));
    let mut initial = assignment.state.clone().map(|state| (state, beginning.start.chunk));
    // The uploaded segments of a backup must not stay on the disk.
    if let Some(spilled) = initial.as_mut().and_then(|(state, _)| state.spilled.as_mut())
        && let Some(stored) = assignment.checkpoints.as_ref().and_then(|keeper| keeper.segments(&order.pipeline))
    {
        spilled.source = stored;
    }
    let started = start(shared, order, supervisor, PipelineParts { member, wiring, beginning }, &context, tap)?;
    Ok(OpenPipeline { initial, drains_sessions, confirmed, member_watch, _letters: letters, ..started })
}

/// Opens this worker's part of a pipeline that is placed on another one.
pub(super) fn open_secondary(
    shared: &ExecutorShared,
    order: &Arc<InstallOrder>,
    peers: &PeerLinks,
    supervisor: &Arc<PipelineSupervisor>,
    links: MemberLinks,
) -> Result<OpenPipeline, MemberError> {
    let secrets = shared.settings.secrets();
    let index = links.data.iter().take_while(|link| link.is_some()).count();
    let part = distributed::follow(links, connecting_wiring(shared, order, &secrets, &peers.ownership, index))?;
    let (member, wiring, beginning) = part;
    // Users see its outputs at the primary.
    let tap = Arc::new(Tap::new(&wiring.plan, order.revision, ResultLog::unused()));
    let context = context(order, secrets, DeadFile::default());
    let parts = PipelineParts { member: Some(member.clone()), wiring, beginning };
    start(shared, order, supervisor, parts, &context, tap).map_err(|error| {
        // The primary restarts the pipeline without this worker.
        shared.held().secondaries.refuse(order, error.to_string());
        member.refuse(MemberError::Interrupted(format!("worker {} cannot open its part: {error}", peers.worker)))
    })
}

fn context(order: &InstallOrder, secrets: Secrets, dead: DeadFile) -> RunContext {
    RunContext {
        output: ResultFormat::None,
        dead,
        reporter: reporter(&display_name(order)),
        stop: Arc::default(),
        secrets,
    }
}

fn connecting_wiring(
    shared: &ExecutorShared,
    order: &InstallOrder,
    secrets: &Secrets,
    ownership: &Arc<dyn OwnershipCheck>,
    member: usize,
) -> Result<Wiring, String> {
    let permit = Arc::new(OwnershipPermit {
        ownership: ownership.clone(),
        pipeline: order.pipeline.clone(),
        epoch: order.epoch,
    });
    let mut wiring = wiring(shared, order, secrets, Some(ConnectingMember { permit, member }))?;
    expect_sessions(order, &mut wiring);
    Ok(wiring)
}

/// Opens the connections and starts the dataflow.
fn start(
    shared: &ExecutorShared,
    order: &Arc<InstallOrder>,
    supervisor: &Arc<PipelineSupervisor>,
    parts: PipelineParts,
    context: &RunContext,
    tap: Arc<Tap>,
) -> Result<OpenPipeline, MemberError> {
    let PipelineParts { member, wiring, beginning } = parts;
    let options = PipelineOptions {
        identity: Some(ProducerIdentity::new(&order.id.to_string(), order.incarnation)),
        notice: Some(supervisor.notice_hook()),
        is_paused: order.is_paused,
        member,
        retention: shared.retention.clone(),
        // With `state = "memory"`, it moves with all state in memory.
        spill: if order.is_in_memory { None } else { shared.settings.spill.clone() },
        ..PipelineOptions::default()
    };
    let (pipeline, job) =
        LivePipeline::open(&display_name(order), wiring, beginning, context, &options).map_err(failed)?;
    tap.observe(&pipeline);
    pipeline.gauges().view_limits.set(supervisor.max_state, shared.memory.used().map(MemoryUse::view_step_bytes));
    let open = launch(shared, pipeline, job, order.parallelism.threads, tap).map_err(failed)?;
    let notice = supervisor.notice_hook();
    open.run.on_end(move || notice());
    Ok(OpenPipeline { order: Some(order.clone()), ..open })
}

/// Starts the dataflow of an open pipeline.
pub(super) fn launch(
    shared: &ExecutorShared,
    pipeline: Arc<LivePipeline>,
    job: PipelineJob,
    threads: u16,
    tap: Arc<Tap>,
) -> Result<OpenPipeline, RunError> {
    let opened = OpenedPipeline { job, stop: pipeline.stop.clone() };
    let run = match pipeline.member().map(|member| member.processes.clone()) {
        Some(processes) => PipelineRun::spawn(opened, move |job, end| run_wide(job, threads.into(), processes, end)),
        None => shared.workers.start(opened, threads),
    };
    let run = run.inspect_err(|_| pipeline.abort())?;
    ticker::register(&pipeline.intake());
    Ok(OpenPipeline {
        order: None,
        pipeline,
        run,
        tap,
        drains_sessions: false,
        confirmed: Mutex::default(),
        arrivals: Mutex::default(),
        initial: None,
        faults: RecentFaults::default(),
        member_watch: None,
        _letters: None,
    })
}

/// Makes the sources expect the sessions of an earlier placement. Without a checkpoint they would not know about them.
fn expect_sessions(order: &InstallOrder, wiring: &mut Wiring) {
    for end in wiring.sources.iter_mut().filter(|_| order.last_run.is_some()) {
        if end.setup.session().is_some_and(|session| order.clients.contains_key(&session.client_id)) {
            end.setup.resume(&ResumeState::default());
        }
    }
}

/// Resolves the sources and sinks of an order's program.
pub(super) fn wiring(
    shared: &ExecutorShared,
    order: &InstallOrder,
    secrets: &Secrets,
    connecting: Option<ConnectingMember>,
) -> Result<Wiring, String> {
    let wiring = order::wiring(order, &order::plan(order)?, &shared.settings, secrets, connecting);
    let mut wiring = wiring.map_err(|refused| refused.to_string())?;
    check_divisible(order, &wiring)?;
    if wiring.idle.len() == wiring.plan.table_sources.len() && !has_timer(&wiring.plan) {
        // The pipeline has no event source, but events can be injected.
        wiring.idle.push(DEFAULT_IDLE);
    }
    Ok(wiring)
}

/// Preloads the state of a pipeline that is migrating to this worker.
pub(super) fn prepare(
    shared: &ExecutorShared,
    order: Arc<InstallOrder>,
    state: CheckpointContent,
) -> Result<Option<PreparedPlacement>, String> {
    // Operators are prepared for a single thread.
    if order.parallelism.is_parallel() {
        return Ok(None);
    }
    let wiring = wiring(shared, &order, &shared.settings.secrets(), None)?;
    let Some(prepared) = resume::prepare(shared_content(state), &wiring).map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    let segments: Arc<Vec<SegmentId>> =
        Arc::new(prepared.blocks().iter().map(|hash| SegmentId::of_hash(*hash)).collect());
    Ok(Some(PreparedPlacement { order, segments, state: Arc::new(prepared) }))
}

/// See [`Executor::merge`](rarog_control::agent::executor::Executor::merge).
pub(super) fn merge(
    order: &InstallOrder,
    states: BTreeMap<u16, CheckpointContent>,
) -> Result<Option<MergedState>, String> {
    let Some(ReplicaMerge { replicas, partition_key, .. }) = &order.merge else { return Ok(None) };
    let states = states.into_iter().map(|(replica, state)| (replica, shared_content(state))).collect();
    let merged = merge_contents(states, *replicas, &Arc::new(order::plan(order)?), partition_key);
    Ok(merged.map_err(|error| error.to_string())?.map(|MergedContent { chunk, content, gap, warnings }| MergedState {
        chunk,
        content: stored_content(content),
        gap,
        warnings,
    }))
}

/// Checks that the input can be partitioned among the order's replicas.
fn check_divisible(order: &InstallOrder, wiring: &Wiring) -> Result<(), String> {
    match wiring.sources.iter().find(|end| !end.setup.is_divisible()) {
        Some(end) if order.replicas > 1 => Err(format!(
            "connector {}: input from {} cannot be divided among replicas; use workers instead",
            end.name.connector, end.name.kind
        )),
        _ => Ok(()),
    }
}

/// Formats a pipeline as `group/name`, with the replica number if there are several.
fn display_name(order: &InstallOrder) -> String {
    let replica = if order.replicas > 1 { format!("#{}", order.pipeline.replica) } else { String::new() };
    format!("{}/{}{replica}", order.group_name, order.pipeline.name)
}

/// Returns a reporter that writes to the process log.
fn reporter(name: &str) -> Reporter {
    let name = name.to_owned();
    Reporter::with_levels(move |level, line| match level {
        Some("error") => tracing::error!(pipeline = %name, "{line}"),
        Some("warn") => tracing::warn!(pipeline = %name, "{line}"),
        Some("debug") => tracing::debug!(pipeline = %name, "{line}"),
        Some("trace") => tracing::trace!(pipeline = %name, "{line}"),
        _ if [" (in): warning: ", " (out): warning: "].iter().any(|mark| line.contains(mark)) => {
            tracing::warn!(pipeline = %name, "{}", without_url_secrets(line))
        }
        _ if is_connection_message(line) => tracing::info!(pipeline = %name, "{}", without_url_secrets(line)),
        _ => tracing::info!(pipeline = %name, "{line}"),
    })
}

/// Returns whether a line is a connection message, which contains a URL. All other lines are program output.
fn is_connection_message(line: &str) -> bool {
    [" (in): ", " (out): "].iter().any(|end| line.contains(end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::captured_log::logged;

    #[test]
    fn log_redacts_webhook_paths() {
        let log = logged(|| {
            let reporter = reporter("g/p");
            reporter.report("http://hooks.example/T0/SECRET?key=SECRET (out): trying again: refused");
            reporter.report("printed by a program: http://plant.example/a");
        });
        assert!(log.contains("http://hooks.example/*** (out): trying again") && !log.contains("SECRET"), "{log}");
        assert!(log.contains("http://plant.example/a"), "{log}");
    }
}

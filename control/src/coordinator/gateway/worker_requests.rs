//! Forwards a worker's requests and reports to consensus, and returns the responses.
//!
//! Invariants: the reports of one pipeline are committed in arrival order, and only the newest queued one is kept. An
//! ownership check uses a linearizable read that started after the request arrived. All queues are bounded.

use crate::coordinator::replicated_state::ReplicatedState;
use crate::raft::SubmitError;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rarog_api::seams::Pending;
use rarog_api::wire::{HeldPlacement, OwnershipVerdict, ToAgent};
use rarog_model::command::{Change, CommandOutcome, NewCheckpoint};
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid, WorkerId};
use rarog_model::secret::Secret;
use rarog_model::state::{ClientSession, ClusterState, WorkerRecord, ZoneOrigin};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const MAX_REPORTS_IN_FLIGHT: usize = 64;

/// The maximum number of pipelines with a queued report.
const REPORTS_LIMIT: usize = 65_536;

/// The maximum number of ownership checks queued for one read.
const OWNER_LIMIT: usize = 16_384;

/// The maximum number of concurrent client records and confirmations.
const REQUESTS_LIMIT: usize = 1_024;

/// The timeout of an ownership read.
const OWNER_MS: u64 = 1_000;

/// The timeout for committing a change.
const CHANGE_MS: u64 = 2_000;

/// The delay before a failed report is retried.
const RETRY_DELAY_MS: u64 = 100;

/// The queued and in-flight reports and requests of one worker.
pub(super) struct WorkerRequests {
    consensus: Arc<dyn ReplicatedState>,
    worker: WorkerId,
    instance: Uuid,
    work: FuturesUnordered<Pending<'static, RequestOutcome>>,
    reports: BTreeMap<PipelineKey, HeldPlacement>,
    reporting: BTreeSet<PipelineKey>,
    pending_count: usize,
    queries: Vec<OwnershipQuery>,
    is_reading: bool,
}

struct OwnershipQuery {
    request: u64,
    pipeline: PipelineKey,
    epoch: EpochNumber,
}

/// The result of a completed request.
enum RequestOutcome {
    Read(Vec<OwnershipQuery>, Option<Arc<ClusterState>>),
    Recorded(u64, Result<CommandOutcome, SubmitError>),
    Committed(u64, Result<CommandOutcome, SubmitError>),
    Answer(ToAgent),
    Reported(HeldPlacement, Result<CommandOutcome, SubmitError>),
    /// The worker expects no response.
    Noted,
}

impl WorkerRequests {
    pub(super) fn new(consensus: Arc<dyn ReplicatedState>, worker: WorkerId, instance: Uuid) -> WorkerRequests {
        WorkerRequests {
            consensus,
            worker,
            instance,
            work: FuturesUnordered::new(),
            reports: BTreeMap::new(),
            reporting: BTreeSet::new(),
            pending_count: 0,
            queries: Vec::new(),
            is_reading: false,
        }
    }

    /// Queues a placement's phase change.
    pub(super) fn report(&mut self, held: HeldPlacement) {
        if self.reports.len() < REPORTS_LIMIT || self.reports.contains_key(&held.pipeline) {
            self.reports.insert(held.pipeline.clone(), held);
            self.start_reports();
        } else {
            tracing::warn!(worker = %self.worker, pipeline = %held.pipeline, "dropping a report: {REPORTS_LIMIT} are already pending");
        }
    }

    /// Queues an ownership check. Returns a response only if the queue is full.
    pub(super) fn owner(&mut self, request: u64, pipeline: PipelineKey, epoch: EpochNumber) -> Option<ToAgent> {
        if self.queries.len() >= OWNER_LIMIT {
            return Some(ToAgent::Owned { request, verdict: OwnershipVerdict::Unknown });
        }
        self.queries.push(OwnershipQuery { request, pipeline, epoch });
        self.start_read();
        None
    }

    /// Submits broker sessions for recording. Returns a response only if too many requests are pending.
    pub(super) fn clients(
        &mut self,
        request: u64,
        pipeline: PipelineKey,
        epoch: EpochNumber,
        clients: BTreeMap<String, ClientSession>,
    ) -> Option<ToAgent> {
        if self.pending_count >= REQUESTS_LIMIT {
            let refused = Some(format!("{REQUESTS_LIMIT} requests are already pending: try again"));
            return Some(ToAgent::Recorded { request, refused });
        }
        self.pending_count += 1;
        let submission = self.submit(Change::Clients { pipeline, epoch, clients });
        self.work.push(Box::pin(async move { RequestOutcome::Recorded(request, submission.await) }));
        None
    }

    /// Submits stored checkpoints for commit. Returns a response only if too many requests are pending.
    pub(super) fn checkpoints(&mut self, request: u64, checkpoints: Vec<NewCheckpoint>) -> Option<ToAgent> {
        if self.pending_count >= REQUESTS_LIMIT {
            return Some(ToAgent::Committed { request, overruled: None });
        }
        self.pending_count += 1;
        let worker = self.worker.clone();
        let instance = self.instance;
        let submission = self.submit(Change::Checkpoints { worker, instance, checkpoints });
        self.work.push(Box::pin(async move { RequestOutcome::Committed(request, submission.await) }));
        None
    }

    /// Looks up which checkpoints the worker may delete. Returns a response only if too many requests are pending.
    pub(super) fn copies(&mut self, request: u64, pipelines: Vec<PipelineKey>) -> Option<ToAgent> {
        let unknown =
            ToAgent::Gone { request, pipelines: Vec::new(), outdated: Vec::new(), committed: Default::default() };
        if self.pending_count >= REQUESTS_LIMIT {
            return Some(unknown);
        }
        self.pending_count += 1;
        let worker = self.worker.clone();
        let reading = self.consensus.read(Duration::from_millis(OWNER_MS));
        self.work.push(Box::pin(async move {
            let Some(state) = reading.await else { return RequestOutcome::Answer(unknown) };
            let (known, gone): (Vec<_>, _) = pipelines
                .into_iter()
                .partition(|key| state.pipeline(&key.whole()).is_some() || state.is_being_merged(key));
            let checkpoints = known.iter().filter_map(|key| Some((key, state.checkpoints.get(key)?)));
            let elsewhere = checkpoints.clone().filter(|(_, committed)| !committed.copies.contains(&worker));
            RequestOutcome::Answer(ToAgent::Gone {
                request,
                pipelines: gone,
                outdated: elsewhere.map(|(key, committed)| (key.clone(), committed.id)).collect(),
                committed: checkpoints.map(|(key, committed)| (key.clone(), committed.id)).collect(),
            })
        }));
        None
    }

    /// Records removed sessions. If that fails, their removal is ordered again.
    pub(super) fn sessions_removed(&mut self, sessions: Vec<String>) {
        if self.pending_count >= REQUESTS_LIMIT || sessions.is_empty() {
            return;
        }
        self.pending_count += 1;
        let worker = self.worker.clone();
        let submission = self.submit(Change::Buried { sessions });
        self.work.push(Box::pin(async move {
            if let Err(error) = submission.await {
                tracing::debug!(%worker, %error, "cannot record the removed sessions yet");
            }
            RequestOutcome::Noted
        }));
    }

    /// Records that the worker is shutting down. If that fails, the failure detector notices its exit.
    pub(super) fn leaving(&mut self) {
        self.note(Change::Leave { worker: self.worker.clone(), instance: self.instance });
    }

    /// Registers the worker again with another key.
    pub(super) fn rotate_key(&mut self, known: &WorkerRecord, api_key: Secret) {
        if self.pending_count < REQUESTS_LIMIT {
            self.note(Change::Register {
                worker: self.worker.clone(),
                address: known.address.clone(),
                api_key: Some(api_key),
                instance: self.instance,
                protocol: known.protocol,
                capacity: known.capacity,
                zone: None,
            });
        }
    }

    /// Records the worker's zone, unless the state has it.
    pub(super) fn record_zone(&mut self, state: &ClusterState, zone: Option<&str>) {
        if self.pending_count < REQUESTS_LIMIT
            && let Some(change) = state.worker_zone_change(&self.worker, zone, ZoneOrigin::Argument)
        {
            self.note(change);
        }
    }

    /// Submits a change whose outcome the worker does not wait for.
    fn note(&mut self, change: Change) {
        self.pending_count += 1;
        let submission = self.submit(change);
        self.work.push(Box::pin(async move {
            _ = submission.await;
            RequestOutcome::Noted
        }));
    }

    /// Returns whether any request is in flight.
    pub(super) fn is_busy(&self) -> bool {
        !self.work.is_empty()
    }

    /// Waits for the next request to complete, and returns the frames for the worker.
    pub(super) async fn next(&mut self) -> Vec<ToAgent> {
        let Some(done) = self.work.next().await else { return Vec::new() };
        match done {
            RequestOutcome::Read(queries, state) => {
                self.is_reading = false;
                self.start_read();
                let answer = |q: OwnershipQuery| ToAgent::Owned {
                    request: q.request,
                    verdict: self.verdict(&q, state.as_deref()),
                };
                queries.into_iter().map(answer).collect()
            }
            RequestOutcome::Recorded(request, outcome) => {
                self.pending_count -= 1;
                vec![ToAgent::Recorded { request, refused: refusal(outcome) }]
            }
            RequestOutcome::Answer(answer) => {
                self.pending_count -= 1;
                vec![answer]
            }
            RequestOutcome::Committed(request, outcome) => {
                self.pending_count -= 1;
                let overruled = match outcome {
                    Ok(CommandOutcome::Checkpoints { overruled }) => Some(overruled),
                    _ => None,
                };
                vec![ToAgent::Committed { request, overruled }]
            }
            RequestOutcome::Reported(held, outcome) => {
                self.reporting.remove(&held.pipeline);
                match outcome {
                    Ok(CommandOutcome::Refused(why)) => {
                        tracing::debug!(worker = %self.worker, pipeline = %held.pipeline, held.epoch, ?why, "a report was rejected");
                    }
                    Ok(_) => {}
                    // Requeue the report, unless a newer one has arrived.
                    Err(_) => {
                        self.reports.entry(held.pipeline.clone()).or_insert(held);
                    }
                }
                self.start_reports();
                Vec::new()
            }
            RequestOutcome::Noted => {
                self.pending_count -= 1;
                Vec::new()
            }
        }
    }

    fn start_reports(&mut self) {
        while self.reporting.len() < MAX_REPORTS_IN_FLIGHT {
            let free = self.reports.keys().find(|pipeline| !self.reporting.contains(*pipeline)).cloned();
            let Some(pipeline) = free else { return };
            let Some(held) = self.reports.remove(&pipeline) else { return };
            self.reporting.insert(pipeline);
            let worker = self.worker.clone();
            let HeldPlacement { pipeline, epoch, phase, note } = held.clone();
            let submission = self.submit(Change::Report { pipeline, epoch, worker, phase, note });
            self.work.push(Box::pin(async move {
                let outcome = submission.await;
                if outcome.is_err() {
                    sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
                }
                RequestOutcome::Reported(held, outcome)
            }));
        }
    }

    fn start_read(&mut self) {
        if self.is_reading || self.queries.is_empty() {
            return;
        }
        self.is_reading = true;
        let queries = mem::take(&mut self.queries);
        let reading = self.consensus.read(Duration::from_millis(OWNER_MS));
        self.work.push(Box::pin(async move { RequestOutcome::Read(queries, reading.await) }));
    }

    fn submit(&self, change: Change) -> Pending<'static, Result<CommandOutcome, SubmitError>> {
        self.consensus.submit(change, Duration::from_millis(CHANGE_MS))
    }

    fn verdict(&self, query: &OwnershipQuery, state: Option<&ClusterState>) -> OwnershipVerdict {
        let Some(state) = state else { return OwnershipVerdict::Unknown };
        let group = state.groups.get(&query.pipeline.group);
        let placement = group.and_then(|g| g.pipelines.get(&query.pipeline)).and_then(|p| p.placement.as_ref());
        // The worker of the placement chooses the others that compute the pipeline with it.
        let is_shared = state.settings_of(query.pipeline.group, &query.pipeline.name).parallelism.is_distributed();
        let is_owner = placement.filter(|placement| placement.epoch == query.epoch).is_some_and(|placement| {
            if placement.worker == self.worker { placement.instance == self.instance } else { is_shared }
        });
        if is_owner { OwnershipVerdict::Owner } else { OwnershipVerdict::Superseded }
    }
}

/// Returns the error if recording clients has failed.
fn refusal(outcome: Result<CommandOutcome, SubmitError>) -> Option<String> {
    match outcome {
        Ok(CommandOutcome::Refused(reason)) => Some(format!("{reason:?}")),
        Ok(_) => None,
        Err(error) => Some(error.to_string()),
    }
}

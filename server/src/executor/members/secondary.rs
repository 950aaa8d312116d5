//! Accepts the links of pipelines that are placed on other workers, and runs this worker's part of them.

use super::link::WorkerLink;
use super::{AttemptId, CONNECT_LIMIT, ConnectAnswer, ConnectRequest, LinkHello, RunRequest, connect, version};
use crate::executor::open::{self, OpenPipeline, open_secondary};
use crate::executor::parts::MemberParts;
use crate::executor::supervisor::{self, GRACE, PipelineSupervisor, SupervisorCommand};
use crate::executor::tasks::{catch_panic, run_blocking, spawn_task};
use crate::executor::{ExecutorShared, phase};
use futures_util::future::join_all;
use rarog_api::seams::BoxStream;
use rarog_api::wire::InstallOrder;
use rarog_control::agent::executor::StopMode;
use rarog_control::agent::newest_epochs::NewestEpochs;
use rarog_control::agent::peer_links::PeerLinks;
use rarog_dataflow::observe::thread_owner::ThreadOwner;
use rarog_dataflow::rt::Link;
use rarog_model::ids::PipelineKey;
use rarog_runtime::pipeline::distributed::{Member, MemberError, MemberLinks};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How often a secondary sends its status to the primary.
const REPORT: Duration = Duration::from_millis(250);

/// How long a worker that could not open its part of a program stays out. Each attempt restarts the pipeline.
const REFUSAL: Duration = Duration::from_mins(10);
/// The same if it could not read the state, which the next checkpoint or a restore replaces.
const STATE_REFUSAL: Duration = Duration::from_secs(10);

/// A part that could not be opened.
struct RefusedPart {
    order: Arc<InstallOrder>,
    reason: String,
    until: Instant,
}

/// The parts of other workers' pipelines.
#[derive(Default)]
pub struct Secondaries {
    pub running: BTreeMap<PipelineKey, Arc<PipelineSupervisor>>,
    newest: NewestEpochs,
    refused: BTreeMap<PipelineKey, RefusedPart>,
    /// The data links accepted for attempts in progress, by member.
    attempts: BTreeMap<AttemptId, BTreeMap<usize, Arc<WorkerLink>>>,
}

impl Secondaries {
    /// Keeps this worker out of a pipeline for a while, or until its program or connectors change.
    pub fn refuse(&mut self, order: &Arc<InstallOrder>, reason: String) {
        self.refuse_for(REFUSAL, order, format!("{reason}; restart that worker after fixing this"));
    }

    fn refuse_for(&mut self, duration: Duration, order: &Arc<InstallOrder>, reason: String) {
        let until = Instant::now() + duration;
        self.refused.insert(order.pipeline.clone(), RefusedPart { order: order.clone(), reason, until });
    }

    fn refusal(&mut self, order: &InstallOrder) -> Option<String> {
        self.refused.retain(|_, refused| Instant::now() < refused.until);
        let refused = self.refused.get(&order.pipeline)?;
        let is_same = refused.order.source == order.source && refused.order.connectors == order.connectors;
        is_same.then(|| refused.reason.clone())
    }

    /// Checks the first message of a link, and registers the link.
    fn admit(&mut self, hello: &LinkHello, link: &Arc<WorkerLink>, placed: &NewestEpochs) -> Result<(), String> {
        let AttemptId { pipeline, epoch, .. } = &hello.attempt;
        if hello.version != version() {
            return Err(format!("it runs version {}, not {}", version(), hello.version));
        }
        let newest = self.newest.of(pipeline).max(placed.of(pipeline));
        if *epoch < newest {
            return Err(format!("epoch {epoch} is stale: epoch {newest} has already been seen"));
        }
        let is_new = match hello.data_from {
            None => self.attempts.insert(hello.attempt.clone(), BTreeMap::new()).is_none(),
            Some(from) => {
                self.attempts.get_mut(&hello.attempt).is_some_and(|of| of.insert(from, link.clone()).is_none())
            }
        };
        if is_new { Ok(()) } else { Err("it does not expect this connection".into()) }
    }
}

/// Serves a connection from another worker.
pub async fn accept(shared: Arc<ExecutorShared>, peers: PeerLinks, stream: BoxStream) {
    let link = WorkerLink::new(stream);
    let Ok(Ok(hello)) = timeout(CONNECT_LIMIT, link.receive_message::<LinkHello>()).await else { return };
    let admitted = {
        let held = &mut *shared.held();
        held.secondaries.admit(&hello, &link, &held.newest)
    };
    let answered = link.send_message(&admitted).await;
    if admitted.is_err() || hello.data_from.is_some() {
        return;
    }
    let joined = match answered {
        Ok(()) => join(&shared, &peers, &hello.attempt, &link).await,
        Err(reason) => Err(reason),
    };
    let earlier = shared.held().secondaries.attempts.remove(&hello.attempt).unwrap_or_default();
    // The primary abandons attempts in which a worker is unreachable, and those that only probe.
    let Ok((request, later)) = joined else { return };
    let order = request.order;
    let as_link = |link: Arc<WorkerLink>| Some(link as Arc<dyn Link>);
    if !earlier.keys().copied().eq(0..request.member)
        || (&order.pipeline, order.epoch) != (&hello.attempt.pipeline, hello.attempt.epoch)
    {
        return tracing::warn!(pipeline = %order.pipeline, "cannot take part in a pipeline: its handshake is inconsistent");
    }
    let secondaries = request.secondaries.iter().map(|peer| &peer.worker);
    let members: Vec<_> = [&request.primary].into_iter().chain(secondaries).cloned().collect();
    let parts = MemberParts::open(&peers, &order, &members);
    let links = MemberLinks {
        workers: members.iter().map(ToString::to_string).collect(),
        parts: parts.clone(),
        control: vec![link],
        data: earlier.into_values().map(as_link).chain([None]).chain(later.into_iter().map(as_link)).collect(),
        threads: order.parallelism.threads.into(),
    };
    start(shared, peers, order, links, parts);
}

/// Connects to the later members as the primary requests, and waits until the computation starts.
async fn join(
    shared: &Arc<ExecutorShared>,
    peers: &PeerLinks,
    attempt: &AttemptId,
    primary: &WorkerLink,
) -> Result<(ConnectRequest, Vec<Arc<WorkerLink>>), String> {
    let request: ConnectRequest = primary.receive_message().await?;
    let refusal = shared.held().secondaries.refusal(&request.order);
    let of_check = shared.clone();
    let order = request.order.clone();
    let check = move || refusal.or_else(|| open::wiring(&of_check, &order, &of_check.settings.secrets(), None).err());
    let refusal = run_blocking(check).await;
    let later = request.secondaries.get(request.member..).ok_or("it is not among the members")?;
    let links = join_all(later.iter().map(|peer| connect(peers, peer, attempt, Some(request.member)))).await;
    let failed = (request.member + 1..).zip(&links).filter_map(|(member, link)| Some((member, link.as_ref().err()?)));
    let failed = failed.map(|(member, reason)| (member, reason.clone()));
    let answer: ConnectAnswer = refusal.map_or_else(|| Ok(failed.collect()), Err);
    primary.send_message(&answer).await?;
    let RunRequest = primary.receive_message().await?;
    Ok((request, links.into_iter().collect::<Result<_, _>>()?))
}

/// Runs this worker's part of a pipeline, once any part from an earlier epoch has stopped.
fn start(
    shared: Arc<ExecutorShared>,
    peers: PeerLinks,
    order: Arc<InstallOrder>,
    links: MemberLinks,
    parts: Arc<MemberParts>,
) {
    // The primary enforces `max_state` on the sum over all members.
    let supervisor = Arc::new(PipelineSupervisor::new(order.pipeline.clone(), order.epoch, None));
    let before = {
        let Secondaries { running, newest, .. } = &mut shared.held().secondaries;
        if newest.admit(&order.pipeline, order.epoch, |key| running.contains_key(key)).is_err() {
            return;
        }
        running.insert(order.pipeline.clone(), supervisor.clone())
    };
    spawn_task(async move {
        if let Some(before) = before {
            before.order(SupervisorCommand::Stop(StopMode::Now));
            before.wait_until_gone().await;
        }
        let of_opening = shared.clone();
        let owner = supervisor.clone();
        let open = move || {
            let opened = ThreadOwner::of(&*owner).run(|| open_secondary(&of_opening, &order, &peers, &owner, links));
            if let Some(reason) = parts.read_error.get() {
                of_opening.held().secondaries.refuse_for(
                    STATE_REFUSAL,
                    &order,
                    format!("it cannot read the state: {reason}"),
                );
            }
            opened
        };
        let run = async {
            let open = Arc::new(run_blocking(open).await?);
            supervisor.set_open(open.clone());
            let ended = watch(&supervisor, &open).await;
            supervisor::abort(&open).await;
            if let Some(member) = open.pipeline.member() {
                member.disconnect();
            }
            ended
        };
        if let Some(Err(error)) = catch_panic(run).await {
            tracing::warn!(pipeline = %supervisor.pipeline, %error, "this worker's part of a pipeline has ended");
        }
        supervisor.leave(&shared);
    });
}

/// Reports to the primary until it closes the computation or disconnects.
async fn watch(supervisor: &PipelineSupervisor, open: &Arc<OpenPipeline>) -> Result<(), MemberError> {
    let Some(member) = open.pipeline.member() else { return Ok(()) };
    let mut failure = None;
    loop {
        if failure.is_none() {
            member.report(supervisor.trouble());
            failure = own_failure(supervisor, open, member).await;
            if let Some(error) = &failure {
                member.report_end(error.clone());
            }
        }
        if member.is_closed() && failure.is_none() {
            supervisor::close(open, Instant::now() + GRACE).await;
            member.report(supervisor.trouble());
            member.report_closed();
            while member.error().is_none() && supervisor.wait(Some(REPORT), None).await.is_none() {}
            return Ok(());
        }
        // The link stays open after a failure, so that the primary learns the cause.
        if let Some(lost) = member.error() {
            return Err(failure.unwrap_or(lost));
        }
        if supervisor.wait(Some(REPORT), None).await.is_some() || member.is_closed() && failure.is_some() {
            return failure.map_or(Ok(()), Err);
        }
    }
}

async fn own_failure(
    supervisor: &PipelineSupervisor,
    open: &Arc<OpenPipeline>,
    member: &Member,
) -> Option<MemberError> {
    if phase::are_superseded(&open.pipeline.ends()) {
        let worker = &member.workers[member.layout.process];
        return Some(MemberError::Interrupted(format!("a newer placement has taken over the connections of {worker}")));
    }
    match supervisor.take_failure() {
        Some(reason) => Some(MemberError::Failed(reason)),
        None => supervisor::failure(open, open.run.ended().and_then(Result::err)).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[tokio::test]
    async fn rejects_mismatched_version_epoch_or_attempt() {
        let pipeline = PipelineKey::new(Uuid::nil(), "p", 0);
        let link = WorkerLink::new(Box::new(tokio::io::empty()));
        let mut secondaries = Secondaries::default();
        let mut placed = NewestEpochs::default();
        placed.admit(&pipeline, 5, |_| true).unwrap();
        let mut admit = |version: &str, epoch, number, data_from| {
            let attempt = AttemptId { pipeline: pipeline.clone(), epoch, number };
            secondaries.admit(&LinkHello { version: version.into(), attempt, data_from }, &link, &placed).err()
        };
        assert_eq!([admit(&version(), 6, 1, None), admit(&version(), 6, 1, Some(0))], [None, None]);
        for (refusal, cause) in [
            (admit("0.1.0 (wire format 0)", 6, 1, Some(1)), "not 0.1.0"),
            (admit(&version(), 4, 1, None), "stale"),
            (admit(&version(), 7, 1, Some(1)), "does not expect"),
            (admit(&version(), 6, 2, Some(1)), "does not expect"),
            (admit(&version(), 6, 1, Some(0)), "does not expect"),
        ] {
            assert!(refusal.as_ref().is_some_and(|reason| reason.contains(cause)), "{refusal:?}");
        }
    }
}

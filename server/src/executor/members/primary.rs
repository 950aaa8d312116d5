//! Chooses the secondaries of a pipeline, and notices when the choice has to change.

use super::link::WorkerLink;
use super::{AttemptId, ConnectAnswer, ConnectRequest, RunRequest, connect};
use crate::executor::parts::MemberParts;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rarog_api::wire::{InstallOrder, PeerWorker};
use rarog_control::agent::peer_links::PeerLinks;
use rarog_dataflow::rt::Link;
use rarog_model::ids::WorkerId;
use rarog_runtime::pipeline::distributed::MemberLinks;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// How often a pipeline that lacks workers tries those that it could not reach.
const RETRY: Duration = Duration::from_secs(3);

struct Candidate {
    peer: PeerWorker,
    control: Arc<WorkerLink>,
    data: Arc<WorkerLink>,
}

/// Why workers are left out.
type Exclusions = BTreeMap<WorkerId, String>;

/// Watches the workers of a pipeline until it is dropped.
pub struct MemberWatch {
    shortage: Arc<Mutex<Option<String>>>,
    watcher: AbortHandle,
    is_watching: AtomicBool,
}

impl MemberWatch {
    /// Returns why there are fewer workers than configured. A pipeline that has read all its input lacks none.
    pub fn shortage(&self) -> Option<String> {
        self.shortage.lock().clone().filter(|_| self.is_watching.load(Ordering::Relaxed))
    }

    pub fn stop_watching(&self) {
        self.is_watching.store(false, Ordering::Relaxed);
        self.watcher.abort();
    }
}

impl Drop for MemberWatch {
    fn drop(&mut self) {
        self.stop_watching();
    }
}

/// Connects to the requested number of workers, or as many as are available, and sends them the order. There are no
/// links if this worker is alone. `restart` is called with the reason when the pipeline should restart on other
/// workers.
pub async fn gather(
    peers: PeerLinks,
    order: Arc<InstallOrder>,
    restart: impl FnOnce(String) + Send + 'static,
) -> (Option<MemberLinks>, MemberWatch) {
    let (chosen, excluded) = choose(&peers, &order).await;
    // A link that fails now ends the computation like one that fails later.
    join_all(chosen.iter().map(|candidate| candidate.control.send_message(&RunRequest))).await;
    let secondaries: Vec<WorkerId> = chosen.iter().map(|candidate| candidate.peer.worker.clone()).collect();
    let members: Vec<WorkerId> = [&peers.worker].into_iter().chain(&secondaries).cloned().collect();
    let links = (!chosen.is_empty()).then(|| MemberLinks {
        workers: members.iter().map(WorkerId::to_string).collect(),
        parts: MemberParts::open(&peers, &order, &members),
        control: chosen.iter().map(|candidate| candidate.control.clone() as Arc<dyn Link>).collect(),
        data: [None].into_iter().chain(chosen.iter().map(|of| Some(of.data.clone() as Arc<dyn Link>))).collect(),
        threads: order.parallelism.threads.into(),
    });
    let shortage = Arc::new(Mutex::new(describe_shortage(&order, chosen.len(), excluded)));
    let of_watcher = shortage.clone();
    let watcher = tokio::spawn(async move { restart(next_change(peers, &order, &secondaries, &of_watcher).await) });
    (links, MemberWatch { shortage, watcher: watcher.abort_handle(), is_watching: AtomicBool::new(true) })
}

fn describe_shortage(order: &InstallOrder, secondaries: usize, excluded: Exclusions) -> Option<String> {
    let count = secondaries + 1;
    let wanted = usize::from(order.parallelism.workers);
    let reason = excluded.into_values().next().unwrap_or_else(|| "no other worker is ready".into());
    (count < wanted).then(|| format!("it runs on {count} of {wanted}; {reason}"))
}

/// Returns the non-draining workers as the coordinators rank them. The others follow in rendezvous-hash order, which
/// differs per pipeline and is stable when workers join or leave.
fn ranked(peers: &PeerLinks, order: &InstallOrder) -> Vec<PeerWorker> {
    let mut ranked: Vec<PeerWorker> = peers.peers.borrow().iter().filter(|peer| peer.stays).cloned().collect();
    ranked.sort_by_cached_key(|peer| {
        let mut hasher = DefaultHasher::new();
        (order.pipeline.group, &order.pipeline.name, peer.worker.as_str()).hash(&mut hasher);
        (order.secondaries.iter().position(|worker| *worker == peer.worker).unwrap_or(usize::MAX), hasher.finish())
    });
    ranked
}

/// Returns secondaries that are all connected to each other.
async fn choose(peers: &PeerLinks, order: &Arc<InstallOrder>) -> (Vec<Candidate>, Exclusions) {
    let mut excluded = Exclusions::new();
    loop {
        let left = ranked(peers, order).into_iter().filter(|peer| !excluded.contains_key(&peer.worker));
        let mut secondaries: Vec<_> = left.take(usize::from(order.parallelism.workers) - 1).collect();
        // Under another primary, the ring of members is only rotated, so each still holds the parts of its neighbors.
        secondaries.sort_by_key(|peer| (peer.worker < peers.worker, peer.worker.clone()));
        match attempt(peers, order, secondaries).await {
            Ok(chosen) => return (chosen, excluded),
            Err(failed) => excluded.extend(failed),
        }
    }
}

/// Connects these workers to this one and to each other. On failure, returns at least one worker to exclude.
async fn attempt(
    peers: &PeerLinks,
    order: &Arc<InstallOrder>,
    secondaries: Vec<PeerWorker>,
) -> Result<Vec<Candidate>, Exclusions> {
    static ATTEMPTS: AtomicU64 = AtomicU64::new(0);
    let number = ATTEMPTS.fetch_add(1, Ordering::Relaxed);
    let attempt = &AttemptId { pipeline: order.pipeline.clone(), epoch: order.epoch, number };
    let secondaries = &secondaries;
    let unreachable = |from: &WorkerId, to: &PeerWorker, reason: &str| {
        (to.worker.clone(), format!("{from} cannot connect to {}: {reason}", to.worker))
    };
    let open = async |peer: &PeerWorker| {
        let control = connect(peers, peer, attempt, None).await?;
        Ok::<_, String>(Candidate { peer: peer.clone(), control, data: connect(peers, peer, attempt, Some(0)).await? })
    };
    let mut chosen = Vec::new();
    let mut failed = Exclusions::new();
    for (peer, opened) in secondaries.iter().zip(join_all(secondaries.iter().map(open)).await) {
        match opened {
            Ok(candidate) => chosen.push(candidate),
            Err(reason) => failed.extend([unreachable(&peers.worker, peer, &reason)]),
        }
    }
    if !failed.is_empty() {
        return Err(failed);
    }
    let mut connecting = Vec::new();
    for (member, candidate) in (1..).zip(&chosen) {
        let request = ConnectRequest {
            primary: peers.worker.clone(),
            secondaries: secondaries.clone(),
            member,
            order: order.clone(),
        };
        connecting.push(async move {
            candidate.control.send_message(&request).await?;
            candidate.control.receive_message::<ConnectAnswer>().await
        });
    }
    for (peer, answer) in secondaries.iter().zip(join_all(connecting).await) {
        match answer {
            Ok(_) if failed.contains_key(&peer.worker) => {}
            Ok(Err(reason)) => {
                failed.insert(peer.worker.clone(), format!("{} cannot run its part: {reason}", peer.worker));
            }
            Ok(Ok(others)) => {
                let other = |(member, reason): &(usize, String)| {
                    Some(unreachable(&peer.worker, secondaries.get(member.checked_sub(1)?)?, reason))
                };
                failed.extend(others.iter().filter_map(other));
            }
            Err(reason) => failed.extend([unreachable(&peers.worker, peer, &reason)]),
        }
    }
    if failed.is_empty() { Ok(chosen) } else { Err(failed) }
}

/// Waits until a secondary leaves the cluster or a missing one becomes available. Returns the reason.
async fn next_change(
    mut peers: PeerLinks,
    order: &Arc<InstallOrder>,
    secondaries: &[WorkerId],
    shortage: &Mutex<Option<String>>,
) -> String {
    let is_short = secondaries.len() + 1 < usize::from(order.parallelism.workers);
    loop {
        let staying = ranked(&peers, order);
        if let Some(gone) = secondaries.iter().find(|worker| !staying.iter().any(|peer| peer.worker == **worker)) {
            return format!("worker {gone} is unavailable or being drained");
        }
        let has_spare = is_short && staying.len() > secondaries.len();
        let (chosen, excluded) = if has_spare { choose(&peers, order).await } else { Default::default() };
        if chosen.len() > secondaries.len() {
            return "another worker is available".into();
        }
        *shortage.lock() = describe_shortage(order, secondaries.len(), excluded);
        if let Ok(Err(_)) = timeout(if has_spare { RETRY } else { Duration::MAX }, peers.peers.changed()).await {
            // The agent has ended.
            return std::future::pending().await;
        }
    }
}

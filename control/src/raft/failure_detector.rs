//! Detects the exit of the leader's process early: its sockets close long before the election timeout expires.
//!
//! ```text
//!   follower ──connection──> leader      closes, and reconnecting fails
//!      └─> the other nodes start elections, staggered by node id
//! ```
//! A hung or partitioned leader closes no socket and is left to the election timeout. Invariant: a node campaigns only
//! after it has observed the leader's exit, and only while there is no new leader. An early election is safe because
//! reads do not rely on leases.

use super::consensus::{Leadership, RaftNode};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use rarog_model::ids::CoordinatorId;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};

/// Timeout for connecting to the leader.
const CONNECT_MS: u64 = 100;

/// Delay between the campaigns of successive candidates.
const STAGGER_MS: u64 = 50;

/// Minimum interval between reconnects.
const PAUSE_MS: u64 = 10;

/// Maximum number of campaigns before falling back to the election timeout.
const ATTEMPTS: u32 = 8;

/// Delay before probing the leader again after an inconclusive result.
const RETRY_MS: u64 = 500;

/// Monitors the current leader's process.
pub(super) async fn watch(inner: Arc<RaftNode>) {
    let mut closing = inner.closing.subscribe();
    tokio::select! {
        biased;
        _ = closing.wait_for(|closing| *closing) => {}
        () = follow(&inner) => {}
    }
}

async fn follow(inner: &RaftNode) {
    let mut leadership = inner.leadership.subscribe();
    loop {
        inner.watches_leader.store(false, Relaxed);
        let now = leadership.borrow_and_update().clone();
        let Some((leader, url)) = remote_leader(inner, now) else {
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        };
        let is_gone = tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return } else { continue },
            is_gone = is_gone(inner, &url) => is_gone,
        };
        if is_gone {
            campaign(inner, leader).await;
        }
        sleep(Duration::from_millis(RETRY_MS)).await;
    }
}

/// Returns the leader's id and URL, unless this node is the leader.
fn remote_leader(inner: &RaftNode, now: Leadership) -> Option<(CoordinatorId, String)> {
    now.leader.filter(|leader| *leader != inner.config.node).zip(now.url)
}

/// Keeps a connection open until the process exits. Returns `false` if it was never reached, so its state is unknown.
async fn is_gone(inner: &RaftNode, url: &str) -> bool {
    let connect = || timeout(Duration::from_millis(CONNECT_MS), inner.peer_client.open(url));
    let Ok(Ok(mut connection)) = connect().await else { return false };
    inner.watches_leader.store(true, Relaxed);
    loop {
        // No request is sent, so the read returns only on close. After an idle timeout, the server accepts a new
        // connection.
        let mut nothing = [0; 1];
        drop(connection.read(&mut nothing).await);
        // An exiting server may also accept one if its listener closes last, but that connection will close too.
        let Ok(Ok(next)) = connect().await else { return true };
        connection = next;
        sleep(Duration::from_millis(PAUSE_MS)).await;
    }
}

/// Campaigns after the voters with lower ids have had their turn, and retries while there is no leader.
async fn campaign(inner: &RaftNode, gone: CoordinatorId) {
    let Some(raft) = inner.raft() else { return };
    let metrics = raft.metrics().borrow_watched().clone();
    let mut others = metrics.membership_config.voter_ids().filter(|voter| *voter != gone);
    let Some(place) = others.position(|voter| voter == metrics.id) else { return };
    sleep(Duration::from_millis(STAGGER_MS) * u32::try_from(place).unwrap_or(u32::MAX)).await;
    for attempt in 0..ATTEMPTS {
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.current_leader.is_some_and(|leader| leader != gone) {
            return;
        }
        let wait = STAGGER_MS + inner.seams.entropy.next_u64() % (STAGGER_MS << (attempt + 1));
        if attempt == 0 && metrics.current_leader.is_none() {
            // Another node is campaigning. If its log is stale, it loses and this node tries next.
            sleep(Duration::from_millis(wait)).await;
            continue;
        }
        tracing::info!(
            node = metrics.id,
            leader = gone,
            attempt,
            "the leader's process has exited: starting an election"
        );
        let started = if metrics.current_leader.is_some() {
            // With a leadership transfer request, voters need not wait for the old leader's lease to expire.
            raft.handle_transfer_leader(TransferLeaderRequest::new(metrics.vote, metrics.id, None)).await.map(drop)
        } else {
            // The pre-vote keeps a node with a stale log from taking each new term before the others.
            raft.trigger().elect(true).await
        };
        if let Err(error) = started {
            tracing::debug!(node = metrics.id, %error, "this coordinator cannot start an election");
        }
        // Back off exponentially: if elections are slow, two candidates could otherwise keep interrupting each other.
        sleep(Duration::from_millis(wait)).await;
    }
}

//! Commands and linearizable reads, from any node.
//!
//! Invariant: a command is retried on another node only if the first never received it or rejected it. It is therefore
//! applied at most once, and an unknown outcome is reported to the caller.

use super::consensus::{Consensus, Leadership, RaftNode};
use super::message::{ReadIndex, SubmitAnswer, SubmitRequest};
use super::types::Proposal;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, RaftError};
use rarog_model::command::{Change, CommandOutcome, ModelCommand};
use rarog_model::state::ClusterState;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Default timeout for waiting for a leader.
pub const DEFAULT_LEADER_TIMEOUT_MS: u64 = 2_000;

/// Maximum size of a command.
pub const COMMAND_LIMIT_BYTES: usize = 8 << 20;

/// Timeout for committing a command after it is sent to the leader.
const COMMIT_MS: u64 = 2_000;

/// Margin added to an operation's timeout for the RPC round trip.
const CALL_MARGIN_MS: u64 = 250;

/// Delay before retrying a rejected command.
const RETRY_MS: u64 = 10;

/// Timeout for one read attempt.
const READ_ATTEMPT_MS: u64 = 500;

/// An error submitting a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// No leader accepted the command. Nothing has changed.
    #[error("there is no leader: no majority of the coordinators can be reached; nothing was changed, try again")]
    NoLeader,
    /// A leader may have accepted the command but did not report the outcome.
    #[error("the outcome of the change is unknown: check whether it was applied before you try again")]
    OutcomeUnknown,
    /// The command exceeds the size limit. Nothing has changed.
    #[error("the change is {bytes} bytes, but the limit is {COMMAND_LIMIT_BYTES}: split it")]
    TooLarge { bytes: usize },
}

/// An error from a linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader has confirmed in time that it leads.
    #[error("no leader confirmed its leadership in time: no majority of the coordinators can be reached")]
    NoLeader,
    /// This node did not get the state in time.
    #[error("this coordinator is behind and did not catch up in time")]
    Behind,
}

impl Consensus {
    /// Commits a change through the leader. Waits up to `max_wait` for a leader, plus two seconds for the commit. On
    /// return, [`Consensus::state`] reflects the change, unless this node lags far behind.
    pub async fn submit(&self, change: Change, max_wait: Duration) -> Result<CommandOutcome, SubmitError> {
        let command = Proposal(Arc::new(ModelCommand { at_ms: self.inner.seams.clock.now_ms(), change }));
        let bytes = super::message::encode(&command).len();
        if bytes > COMMAND_LIMIT_BYTES {
            return Err(SubmitError::TooLarge { bytes });
        }
        let deadline = Instant::now() + max_wait;
        loop {
            let leadership = self.leader(deadline).await.ok_or(SubmitError::NoLeader)?;
            match self.attempt(&leadership, &command).await {
                SubmitAnswer::Decided { outcome, index } => {
                    let late = Instant::now() + Duration::from_millis(COMMIT_MS);
                    if !self.inner.wait_applied(Some(index), late).await {
                        tracing::warn!(
                            node = self.node(),
                            index,
                            "a change was committed, but is not applied here yet"
                        );
                    }
                    return Ok(outcome);
                }
                SubmitAnswer::Unknown => return Err(SubmitError::OutcomeUnknown),
                SubmitAnswer::NotTaken if Instant::now() >= deadline => return Err(SubmitError::NoLeader),
                SubmitAnswer::NotTaken => sleep(Duration::from_millis(RETRY_MS)).await,
            }
        }
    }

    /// Performs a linearizable read: the state includes every change committed before this call.
    pub async fn read(&self, attempt_deadline: Duration) -> Result<Arc<ClusterState>, ReadError> {
        let deadline = Instant::now() + attempt_deadline;
        loop {
            let leadership = self.leader(deadline).await.ok_or(ReadError::NoLeader)?;
            let attempt_deadline = deadline.min(Instant::now() + Duration::from_millis(READ_ATTEMPT_MS));
            if let Ok(Some(index)) = timeout_at(attempt_deadline, self.read_index(&leadership)).await {
                if !self.inner.wait_applied(index, deadline).await {
                    return Err(ReadError::Behind);
                }
                return Ok(self.state());
            }
            if Instant::now() >= deadline {
                return Err(ReadError::NoLeader);
            }
            sleep(Duration::from_millis(RETRY_MS)).await;
        }
    }

    /// Waits until some leader is known.
    async fn leader(&self, deadline: Instant) -> Option<Leadership> {
        let mut leadership = self.inner.leadership.subscribe();
        let found = timeout_at(deadline, leadership.wait_for(|now| now.leader.is_some())).await;
        found.ok()?.ok().map(|known| known.clone())
    }

    async fn attempt(&self, leadership: &Leadership, command: &Proposal) -> SubmitAnswer {
        let Some(leader) = leadership.leader else { return SubmitAnswer::NotTaken };
        let wait = Duration::from_millis(COMMIT_MS);
        if leader == self.node() {
            return self.inner.commit(command.clone(), wait).await;
        }
        let Some(url) = &leadership.url else { return SubmitAnswer::NotTaken };
        let submit = SubmitRequest { command: command.clone(), wait_ms: COMMIT_MS };
        let max_wait = wait + Duration::from_millis(CALL_MARGIN_MS);
        match self.inner.peer_client.call(leader, url, "/raft/v2/submit", submit, max_wait).await {
            Ok(submitted) => submitted,
            Err(error) if error.may_have_been_processed() => {
                tracing::warn!(node = self.node(), leader, %error, "the outcome of a change is unknown");
                SubmitAnswer::Unknown
            }
            Err(_) => SubmitAnswer::NotTaken,
        }
    }

    /// Returns the index that a read must wait for, or `None` if the leader did not confirm its leadership.
    async fn read_index(&self, leadership: &Leadership) -> Option<Option<u64>> {
        let leader = leadership.leader?;
        let answer = if leader == self.node() {
            self.inner.confirm_leadership().await
        } else {
            let wait = Duration::from_millis(READ_ATTEMPT_MS);
            self.inner.peer_client.call(leader, leadership.url.as_ref()?, "/raft/v2/read-index", (), wait).await.ok()?
        };
        match answer {
            ReadIndex::At(position) => Some(position.map(|position| position.index)),
            ReadIndex::NotLeader => None,
        }
    }
}

impl RaftNode {
    /// Commits a command if this node is the leader.
    pub(super) async fn commit(&self, command: Proposal, wait: Duration) -> SubmitAnswer {
        let Some(raft) = self.raft() else { return SubmitAnswer::NotTaken };
        match timeout(wait, raft.client_write(command)).await {
            Ok(Ok(response)) => SubmitAnswer::Decided { outcome: response.data.0, index: response.log_id.index },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => SubmitAnswer::NotTaken,
            Ok(Err(error)) => {
                tracing::warn!(node = self.config.node, %error, "the outcome of a change is unknown");
                SubmitAnswer::Unknown
            }
            Err(_) => SubmitAnswer::Unknown,
        }
    }

    /// Confirms this node's leadership with a quorum and returns the read index.
    pub(super) async fn confirm_leadership(&self) -> ReadIndex {
        let Some(raft) = self.raft() else { return ReadIndex::NotLeader };
        match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => ReadIndex::At(Some(*linearizer.read_log_id().log_id())),
            Err(error) => {
                tracing::debug!(node = self.config.node, %error, "this node cannot confirm its leadership");
                ReadIndex::NotLeader
            }
        }
    }

    /// Waits until the log is applied up to `index`.
    async fn wait_applied(&self, index: Option<u64>, deadline: Instant) -> bool {
        let mut applied = self.published.applied.subscribe();
        let has = applied.wait_for(|applied| applied.map(|applied| applied.index) >= index);
        matches!(timeout_at(deadline, has).await, Ok(Ok(_)))
    }
}

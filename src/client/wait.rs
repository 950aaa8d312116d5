//! `--wait`: polls until an accepted change has taken effect.

use super::call::{ClusterClient, GROUPS};
use super::wording::because;
use crate::args::Cluster;
use crate::exit;
use crate::failure::Failure;
use rarog_api::types::{GroupView, PipelineStatus, PlacementView};
use rarog_model::ids::Uuid;
use std::thread;
use std::time::{Duration, Instant};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The result of one poll.
pub enum PollResult<T> {
    /// The condition holds.
    Done(T),
    /// The condition does not hold yet, for the given reason.
    NotYet(String),
}

/// Polls until the condition holds, retrying while the cluster is unreachable.
pub fn until<T>(args: &Cluster, mut poll: impl FnMut() -> Result<PollResult<T>, Failure>) -> Result<T, Failure> {
    let timeout = args.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let deadline = Instant::now() + timeout;
    loop {
        let detail = match poll() {
            Ok(PollResult::Done(found)) => return Ok(found),
            Ok(PollResult::NotYet(detail)) => detail,
            Err(failure) if [exit::UNREACHABLE, exit::TIMED_OUT].contains(&failure.code) => failure.message,
            Err(failure) => return Err(failure),
        };
        if Instant::now() >= deadline {
            let message = format!("after {timeout:?} {detail}; it may still complete: check with `rarog status`");
            return Err(Failure { code: exit::TIMED_OUT, message });
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until every pipeline of a group is running or paused.
pub fn until_running(client: &ClusterClient, args: &Cluster, id: Uuid) -> Result<GroupView, Failure> {
    until_ready(client, args, id, is_running)
}

/// Like [`until_running`], but does not wait for the servers of sinks.
pub fn until_open(client: &ClusterClient, args: &Cluster, id: Uuid) -> Result<GroupView, Failure> {
    until_ready(client, args, id, |placement| is_running(placement) || awaits_sink(placement))
}

fn is_running(placement: &PlacementView) -> bool {
    [PipelineStatus::Running, PipelineStatus::Paused].contains(&placement.status)
}

fn awaits_sink(placement: &PlacementView) -> bool {
    placement.status == PipelineStatus::Degraded
        && placement.reason.as_deref().is_some_and(|reason| reason.contains(" (out): "))
}

fn until_ready(
    client: &ClusterClient,
    args: &Cluster,
    id: Uuid,
    is_ready: impl Fn(&PlacementView) -> bool,
) -> Result<GroupView, Failure> {
    until(args, || {
        let group: GroupView = client.get(&format!("{GROUPS}/{id}"))?;
        // Report a failed pipeline first, then one with a reason, since the others may be waiting for it.
        let priority =
            |placement: &&PlacementView| (placement.status != PipelineStatus::Failed, placement.reason.is_none());
        let pending = group.placements.iter().filter(|placement| !is_ready(placement)).min_by_key(priority);
        let Some(placement) = pending else { return Ok(PollResult::Done(group)) };
        let reason = because(placement.reason.as_deref());
        let detail = format!("{}/{} is {}{reason}", group.name, placement.pipeline_name, placement.status);
        if placement.status == PipelineStatus::Failed {
            Err(Failure::failed(detail))
        } else {
            Ok(PollResult::NotYet(detail))
        }
    })
}

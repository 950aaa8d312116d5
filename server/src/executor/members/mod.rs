//! Forms the set of workers that compute one pipeline (ADR 25).
//!
//! ```text
//!   primary                       each secondary
//!      ── LinkHello (control) ──>     checks version and epoch
//!      ── LinkHello (data) ─────>
//!      ── Connect ──────────────>     checks that it can run the order, and opens a data link to each later member
//!      <─ those it cannot reach ─     the primary then starts over without them
//!      ── Run ──────────────────>     opens its part
//! ```
//! Invariant: all links of a computation have the same pipeline, epoch and attempt, and the same version on both sides.

mod link;
mod primary;
mod secondary;

pub(super) use primary::{MemberWatch, gather};
pub(super) use secondary::{Secondaries, accept};

use link::WorkerLink;
use rarog_api::wire::{InstallOrder, PeerWorker};
use rarog_control::agent::peer_links::PeerLinks;
use rarog_model::ids::{EpochNumber, PipelineKey, WorkerId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Changes with any message between members. Plans and operator states are covered by the release version.
const WIRE_VERSION: u32 = 10;
/// How long connecting and the answer to a [`LinkHello`] may take.
const CONNECT_LIMIT: Duration = Duration::from_millis(1500);

/// The first message on a link. The answer is a `Result<(), String>`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LinkHello {
    version: String,
    attempt: AttemptId,
    /// The member that opens a data link; `None` for the primary's control link.
    data_from: Option<usize>,
}

/// One attempt of a placement to gather its workers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct AttemptId {
    pipeline: PipelineKey,
    epoch: EpochNumber,
    number: u64,
}

/// The answer is a [`ConnectAnswer`].
#[derive(Serialize, Deserialize)]
struct ConnectRequest {
    primary: WorkerId,
    secondaries: Vec<PeerWorker>,
    /// The member that gets this request.
    member: usize,
    order: Arc<InstallOrder>,
}

/// The members that a secondary cannot reach and why, or why it cannot run the pipeline.
type ConnectAnswer = Result<Vec<(usize, String)>, String>;

#[derive(Serialize, Deserialize)]
struct RunRequest;

fn version() -> String {
    format!("{} (wire format {WIRE_VERSION})", env!("CARGO_PKG_VERSION"))
}

async fn connect(
    peers: &PeerLinks,
    peer: &PeerWorker,
    attempt: &AttemptId,
    data_from: Option<usize>,
) -> Result<Arc<WorkerLink>, String> {
    let connecting = async {
        let link = WorkerLink::new(peers.connect(peer).await?);
        link.send_message(&LinkHello { version: version(), attempt: attempt.clone(), data_from }).await?;
        link.receive_message::<Result<(), String>>().await?.map(|()| link)
    };
    timeout(CONNECT_LIMIT, connecting).await.unwrap_or_else(|_| Err("no response in time".into()))
}

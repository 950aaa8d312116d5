//! Tracks which of the other coordinators run 0.5.0.
//!
//! Invariant: once the cluster state has today's protocol, no message goes to or comes from an earlier release, so none
//! can lead again.

use super::Release;
use parking_lot::Mutex;
use rarog_api::http_client::HttpClient;
use rarog_model::protocol::PROTOCOL;
use rarog_model::state::ClusterState;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a coordinator is taken to run the release that it has stated.
const KNOWN_FOR: Duration = Duration::from_secs(1);

/// After this long, a coordinator that does not answer no longer holds up the upgrade of the cluster.
const ABSENT_AFTER: Duration = Duration::from_secs(5);

pub const UPGRADED: &str = "the other coordinators have been upgraded: upgrade this one too";

#[derive(Clone, Copy)]
enum PeerRelease {
    Current,
    /// It has stated so at this time.
    Previous(Instant),
}

pub struct PeerReleases {
    http: HttpClient,
    state: watch::Receiver<Arc<ClusterState>>,
    /// By URL.
    known: Mutex<BTreeMap<String, PeerRelease>>,
}

impl PeerReleases {
    pub fn new(http: HttpClient, state: watch::Receiver<Arc<ClusterState>>) -> PeerReleases {
        PeerReleases { http, state, known: Mutex::default() }
    }

    pub fn is_upgraded(&self) -> bool {
        self.state.borrow().protocol >= PROTOCOL
    }

    /// Returns whether a coordinator is known to need the routes of 0.5.0.
    pub fn is_previous(&self, url: &str) -> bool {
        !self.is_upgraded()
            && matches!(self.known.lock().get(url), Some(PeerRelease::Previous(at)) if at.elapsed() < KNOWN_FOR)
    }

    /// Records that a coordinator has answered on today's routes.
    pub fn record_current(&self, url: &str) {
        if !self.is_upgraded() {
            self.known.lock().insert(url.into(), PeerRelease::Current);
        }
    }

    /// Asks a coordinator that lacks today's routes for its release. Returns whether it runs the previous one, or why
    /// it is refused.
    pub async fn probe(&self, url: &str) -> Result<bool, String> {
        if self.is_previous(url) {
            return Ok(true);
        }
        let release = Release::of(&self.http, url).await;
        let Some(release) = release.filter(|release| release.version != env!("CARGO_PKG_VERSION")) else {
            return Ok(false);
        };
        if self.is_upgraded() {
            return Err(format!(
                "{url} runs rarog {}, and the other coordinators a later one: upgrade it",
                release.version
            ));
        }
        release.check(url)?;
        self.known.lock().insert(url.into(), PeerRelease::Previous(Instant::now()));
        Ok(true)
    }

    /// Returns whether a leader that has called this coordinator since `leading_since` need not wait for its upgrade.
    pub fn is_upgraded_or_absent(&self, url: &str, leading_since: Instant) -> bool {
        match self.known.lock().get(url) {
            Some(PeerRelease::Current) => true,
            Some(PeerRelease::Previous(at)) => leading_since.max(*at).elapsed() >= ABSENT_AFTER,
            None => leading_since.elapsed() >= ABSENT_AFTER,
        }
    }
}

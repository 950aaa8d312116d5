//! All that the control plane knows about earlier releases. It converts the files that they have stored when those are
//! opened, and during a rolling upgrade the messages of the previous release.
//!
//! ```text
//!   coordinators, one at a time     they use the old routes and encodings with each other where needed
//!   the leader raises the protocol  from then on, old coordinators are refused, and new workers are admitted
//!   workers, one at a time          old ones get converted frames; a pipeline never returns to one of them
//! ```
//! Invariant: these modules work on bytes and frozen types, so that live code has one version of each format.

pub mod agent;
pub mod coordinators;
pub mod raft;
pub mod worker_files;

use bytes::Bytes;
use hyper::Method;
use rarog_api::http_client::HttpClient;
use rarog_model::migrate::PREVIOUS_RELEASE;
use serde::Deserialize;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the StatefulSet that has claimed a Kubernetes resource with this finalizer, as 0.3.0 did.
pub fn claimant_of_finalizer(finalizer: &str) -> Option<&str> {
    finalizer.strip_prefix("rarog.dev/")
}

/// The release of another server. Those before 0.6.0 state it only in their health.
#[derive(Deserialize)]
struct Release {
    version: String,
}

impl Release {
    async fn of(http: &HttpClient, url: &str) -> Option<Release> {
        let response = http.request(url, Method::GET, "/health", &[], Bytes::new(), PROBE_TIMEOUT).await.ok()?;
        serde_json::from_slice(&response.body).ok()
    }

    /// Returns why a server of this release cannot work with this one, unless it is the previous release.
    fn check(&self, server: &str) -> Result<(), String> {
        if self.version.strip_prefix(PREVIOUS_RELEASE).is_some_and(|patch| patch.starts_with('.')) {
            return Ok(());
        }
        Err(format!(
            "{server} runs rarog {}, and {} works only with {PREVIOUS_RELEASE}: stop all servers, and upgrade them together",
            self.version,
            env!("CARGO_PKG_VERSION")
        ))
    }
}

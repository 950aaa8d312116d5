//! An overview of a server's current state and last hour: problems, rates, servers, pipelines, connectors and tables.
//! Coordinators, workers and `rarog run --ui` serve it under the same paths.
//!
//! ```text
//!   OverviewSource ── every second ──> Observation ──> Tracker ──┬──> Snapshot ─────────┬──> /api/v1/overview/…
//!                                                                └──> Series, Timeline ─┘
//! ```
//! Invariants: except for alarms and results, requests are served from memory, so they never wait for other servers or
//! add load to them. Only a coordinator's timeline is persisted. Everything else is reset by a restart. No response
//! contains a secret, for any role.

mod causes;
mod checks;
mod connectors;
mod counters;
mod merged_lists;
mod observation;
mod outline;
mod routes;
mod series;
mod timeline;
mod tracker;

pub use causes::{degraded_reason, merge_by_cause, reads_all_input};
pub use checks::{pipeline_findings, server_findings};
pub use merged_lists::PipelineLists;
pub(crate) use merged_lists::checked_limit;
pub use observation::{Observation, ObservedMove, ObservedPipeline, OverviewSource};

use parking_lot::Mutex;
use rarog_api::seams::{Clock, Disk};
use rarog_api::types::{Activity, History, Moment, TimelineKind};
use rarog_api::{Operation, RouteTable};
use rarog_model::ids::Uuid;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use timeline::Timeline;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tracker::{Snapshot, Tracker};

/// The interval between observations.
const INTERVAL: Duration = Duration::from_secs(1);

const TIMELINE_FILE: &str = "timeline.json";
/// How far the history goes back, ms.
pub const HISTORY_MS: u64 = 3_600_000;

pub struct Overview {
    source: Arc<dyn OverviewSource>,
    clock: Arc<dyn Clock>,
    tracker: Mutex<Tracker>,
    disk: Option<Arc<dyn Disk>>,
}

impl Overview {
    /// Creates an overview and takes the first observation.
    pub fn new(source: Arc<dyn OverviewSource>, clock: Arc<dyn Clock>) -> Arc<Overview> {
        Overview::with_disk(None, source, clock)
    }

    /// Like `new`, but persists the timeline on `disk`. An unreadable timeline is discarded.
    pub fn with_disk(
        disk: Option<Arc<dyn Disk>>,
        source: Arc<dyn OverviewSource>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Overview> {
        let stored = disk.as_ref().and_then(|disk| disk.read(TIMELINE_FILE).ok().flatten());
        let parsed = stored.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        let timeline =
            parsed.inspect_err(|error| tracing::warn!(%error, "{TIMELINE_FILE} is corrupt, and is replaced"));
        let tracker = Tracker::new(source.observe(), clock.now_ms(), timeline.ok().flatten().unwrap_or_default());
        Arc::new(Overview { source, clock, tracker: Mutex::new(tracker), disk })
    }

    /// Takes observations periodically until the future is dropped.
    pub async fn run(self: Arc<Overview>) {
        let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
        let mut stored = Timeline::default();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.tick();
            let Some(disk) = self.disk.clone().filter(|_| self.tracker.lock().timeline != stored) else { continue };
            let timeline = self.tracker.lock().timeline.clone();
            let blocks = disk.blocks();
            let bytes = serde_json::to_vec(&timeline).expect("its keys are strings");
            let write = move || disk.replace(TIMELINE_FILE, &bytes).is_ok();
            // Disk failures are reported by the consensus layer.
            if if blocks { tokio::task::spawn_blocking(write).await.unwrap_or(false) } else { write() } {
                stored = timeline;
            }
        }
    }

    /// Returns the rates of the running pipelines, by id.
    pub fn activities(&self) -> BTreeMap<Uuid, Activity> {
        let snapshot = self.tracker.lock().snapshot.clone();
        snapshot.pipelines.iter().filter_map(|of| Some((of.observed.id, of.activity?))).collect()
    }

    /// Records a server fault that does not appear in observations.
    pub fn note_fault(&self, what: &str) {
        self.tracker.lock().timeline.add(Moment(self.clock.now_ms()), TimelineKind::Fault, None, what);
    }

    pub fn routes(self: &Arc<Overview>) -> RouteTable {
        RouteTable::new(routes::routes(), self.clone())
    }

    fn tick(&self) {
        if !self.tracker.lock().try_skip(self.clock.now_ms()) {
            self.observe();
        }
    }

    fn observe(&self) {
        let observation = self.source.observe();
        self.tracker.lock().update(observation, self.clock.now_ms());
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        self.catch_up();
        self.tracker.lock().snapshot.clone()
    }

    fn history(&self, pipeline: Option<Uuid>) -> Option<History> {
        self.catch_up();
        self.tracker.lock().history(pipeline)
    }

    /// Makes up for observations that were skipped while nobody was watching.
    fn catch_up(&self) {
        if self.tracker.lock().note_request(self.clock.now_ms()) {
            self.observe();
        }
    }
}

/// Returns the overview's operations for the OpenAPI document.
pub(crate) fn calls() -> impl Iterator<Item = Operation> {
    routes::routes().into_iter().map(|route| route.call)
}

#[cfg(test)]
mod tests;

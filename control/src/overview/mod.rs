//! A server at a glance, now and in the last hour: problems, rates, servers, pipelines, connectors and tables. Coordinators, workers
//! and `rarog run --ui` offer it under the same paths.
//!
//! ```text
//!   OverviewSource ── every second ──> Observation ──> Tracker ──┬──> Snapshot ─────────┬──> /api/v1/overview/…
//!                                                                └──> Series, Timeline ─┘
//! ```
//! Invariants: an answer is made from memory, so it waits for no other server and costs them nothing, however many ask. Nothing here
//! is stored: the history begins with the process. No answer holds a secret, whoever asks.

mod connectors;
mod counters;
mod moment;
mod observation;
mod outline;
mod problem;
mod routes;
mod series;
mod timeline;
mod tracker;

pub use moment::Moment;
pub use observation::{Observation, ObservedMove, ObservedPipeline, OverviewSource};
pub use problem::Problem;
pub use routes::OVERVIEW_BASE;

use crate::api::{Operation, RouteTable};
use crate::seams::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tracker::{Snapshot, Tracker};

/// Between two observations.
const INTERVAL: Duration = Duration::from_secs(1);

/// How far the history goes back, ms.
pub const HISTORY_MS: u64 = 3_600_000;

pub struct Overview {
    source: Arc<dyn OverviewSource>,
    clock: Arc<dyn Clock>,
    tracker: Mutex<Tracker>,
}

impl Overview {
    /// With a first observation.
    pub fn new(source: Arc<dyn OverviewSource>, clock: Arc<dyn Clock>) -> Arc<Overview> {
        let tracker = Mutex::new(Tracker::new(source.observe(), clock.now_ms()));
        Arc::new(Overview { source, clock, tracker })
    }

    /// Observes until it is dropped.
    pub async fn keep_observing(self: Arc<Overview>) {
        let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.observe();
        }
    }

    /// Its calls.
    pub fn routes(self: &Arc<Overview>) -> RouteTable {
        RouteTable::new(routes::routes(), self.clone())
    }

    fn observe(&self) {
        let observation = self.source.observe();
        self.tracker.lock().take(observation, self.clock.now_ms());
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        self.tracker.lock().snapshot.clone()
    }
}

/// Its calls, for a document.
pub(crate) fn calls() -> impl Iterator<Item = Operation> {
    routes::routes().into_iter().map(|route| route.call)
}

#[cfg(test)]
mod tests;

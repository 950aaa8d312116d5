//! The workers that are in contact with this coordinator: one entry for each socket, and for each worker that sends heartbeats over REST.
//!
//! Invariants: only the newest socket of each kind is kept per worker instance. The revision increases whenever a
//! socket opens, closes, falls silent or recovers.

use crate::coordinator::liveness_report::{ContactKind, WorkerContact};
use crate::coordinator::session_liveness::SessionLiveness;
use parking_lot::Mutex;
use rarog_api::wire::WorkerMetrics;
use rarog_model::ids::{Uuid, WorkerId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The maximum number of workers whose REST heartbeats are tracked.
const BEATS_LIMIT: usize = 10_000;

/// Number of a socket within this process.
pub type SocketId = u64;

/// The workers in contact with this coordinator, and when each was last seen.
#[derive(Debug)]
pub struct SocketRegistry {
    inner: Mutex<RegistryEntries>,
    revision: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct RegistryEntries {
    next: SocketId,
    sockets: BTreeMap<SocketId, SocketEntry>,
    beats: BTreeMap<WorkerId, (SessionLiveness, WorkerMetrics)>,
}

#[derive(Debug)]
struct SocketEntry {
    worker: WorkerId,
    instance: Option<Uuid>,
    kind: ContactKind,
    liveness: SessionLiveness,
    /// See [`WorkerContact::in_touch_ms`].
    in_touch: Option<Instant>,
    metrics: WorkerMetrics,
    replaced: Arc<Notify>,
}

/// A guard that removes a socket's entry when dropped.
#[derive(Debug)]
pub struct SocketRegistration {
    sockets: Arc<SocketRegistry>,
    id: SocketId,
    replaced: Arc<Notify>,
}

impl Default for SocketRegistry {
    fn default() -> SocketRegistry {
        SocketRegistry { inner: Mutex::default(), revision: watch::Sender::new(0) }
    }
}

impl SocketRegistry {
    /// Registers a socket, and notifies any older socket of the same instance that it was replaced.
    pub fn open(
        self: &Arc<SocketRegistry>,
        worker: WorkerId,
        instance: Option<Uuid>,
        kind: ContactKind,
        deadline: Duration,
        now: Instant,
    ) -> SocketRegistration {
        let replaced = Arc::new(Notify::new());
        let mut inner = self.inner.lock();
        inner.sockets.retain(|_, entry| {
            let same = entry.worker == worker && entry.instance == instance && entry.kind == kind;
            if same {
                entry.replaced.notify_one();
            }
            !same
        });
        inner.next += 1;
        let id = inner.next;
        let liveness = SessionLiveness::new(deadline, now);
        let entry = SocketEntry {
            worker,
            instance,
            kind,
            liveness,
            in_touch: None,
            metrics: WorkerMetrics::default(),
            replaced: replaced.clone(),
        };
        inner.sockets.insert(id, entry);
        drop(inner);
        self.changed();
        SocketRegistration { sockets: self.clone(), id, replaced }
    }

    /// Records a REST heartbeat.
    pub fn beat(&self, worker: &WorkerId, metrics: WorkerMetrics, deadline: Duration, now: Instant) {
        let mut inner = self.inner.lock();
        let has_room = inner.beats.len() < BEATS_LIMIT;
        let back = match inner.beats.get_mut(worker) {
            Some((liveness, last)) => {
                *last = metrics;
                liveness.record_activity(now)
            }
            None if has_room => {
                inner.beats.insert(worker.clone(), (SessionLiveness::new(deadline, now), metrics));
                true
            }
            None => false,
        };
        drop(inner);
        if back {
            self.changed();
        }
    }

    /// Updates the liveness of REST workers, and evicts those that have long been silent.
    pub fn tick_beats(&self, deadline: Duration, now: Instant) {
        let mut inner = self.inner.lock();
        let mut changed = false;
        inner.beats.retain(|_, (liveness, _)| {
            changed |= liveness.tick(now);
            !liveness.is_silent() || liveness.age(now) < 4 * deadline
        });
        drop(inner);
        if changed {
            self.changed();
        }
    }

    /// Returns all workers in contact with this coordinator.
    pub fn contacts(&self, now: Instant) -> Vec<WorkerContact> {
        let inner = self.inner.lock();
        let sockets = inner.sockets.values().map(|entry| WorkerContact {
            worker: entry.worker.clone(),
            instance: entry.instance,
            kind: entry.kind,
            age_ms: entry.liveness.age(now).as_millis() as u64,
            silent: entry.liveness.is_silent(),
            in_touch_ms: entry.in_touch.map(|at| now.saturating_duration_since(at).as_millis() as u64),
            metrics: entry.metrics.clone(),
        });
        let beats = inner.beats.iter().map(|(worker, (liveness, metrics))| WorkerContact {
            worker: worker.clone(),
            instance: None,
            kind: ContactKind::Rest,
            age_ms: liveness.age(now).as_millis() as u64,
            silent: liveness.is_silent(),
            in_touch_ms: None,
            metrics: metrics.clone(),
        });
        sockets.chain(beats).collect()
    }

    /// Returns the number of sockets with responsive workers.
    pub fn live(&self) -> usize {
        self.inner.lock().sockets.values().filter(|entry| !entry.liveness.is_silent()).count()
    }

    /// Subscribes to the revision.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    fn changed(&self) {
        self.revision.send_modify(|revision| *revision += 1);
    }
}

impl SocketRegistration {
    /// Records that a frame was received.
    pub fn record_activity(&self, now: Instant) {
        if self.with(|entry| entry.liveness.record_activity(now)) {
            self.sockets.changed();
        }
    }

    pub fn update_metrics(&self, mut metrics: WorkerMetrics) {
        self.with(|entry| {
            metrics.complete(Some(&entry.metrics));
            entry.metrics = metrics;
            false
        });
    }

    /// See [`WorkerContact::in_touch_ms`].
    pub fn record_in_touch(&self, at: Instant) {
        self.with(|entry| {
            entry.in_touch = Some(at);
            false
        });
    }

    /// Checks for a timeout; see [`SessionLiveness::tick`].
    pub fn tick(&self, now: Instant) {
        if self.with(|entry| entry.liveness.tick(now)) {
            self.sockets.changed();
        }
    }

    /// See [`SessionLiveness::expiry`].
    pub fn expiry(&self) -> Option<Instant> {
        self.sockets.inner.lock().sockets.get(&self.id)?.liveness.expiry()
    }

    /// Returns the time since the last frame.
    pub fn age(&self, now: Instant) -> Duration {
        let inner = self.sockets.inner.lock();
        inner.sockets.get(&self.id).map_or(Duration::ZERO, |entry| entry.liveness.age(now))
    }

    /// Waits until a newer socket of the same instance replaces this one.
    pub async fn replaced(&self) {
        self.replaced.notified().await;
    }

    fn with(&self, change: impl FnOnce(&mut SocketEntry) -> bool) -> bool {
        self.sockets.inner.lock().sockets.get_mut(&self.id).is_some_and(change)
    }
}

impl Drop for SocketRegistration {
    fn drop(&mut self) {
        let removed = self.sockets.inner.lock().sockets.remove(&self.id);
        if removed.is_some() {
            self.sockets.changed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(1);

    fn open(sockets: &Arc<SocketRegistry>, name: &str, instance: u128, now: Instant) -> SocketRegistration {
        sockets.open(WorkerId::new(name), Some(Uuid::from_u128(instance)), ContactKind::Agent, DEADLINE, now)
    }

    #[tokio::test]
    async fn newer_socket_replaces_older() {
        let sockets = Arc::new(SocketRegistry::default());
        let now = Instant::now();
        let first = open(&sockets, "w", 1, now);
        let other = open(&sockets, "w", 2, now);
        let second = open(&sockets, "w", 1, now);
        first.replaced().await;
        drop(first);
        assert_eq!(sockets.live(), 2, "the end of the older one takes nothing away");
        drop((other, second));
        assert_eq!(sockets.live(), 0);
    }

    #[tokio::test]
    async fn changes_bump_revision() {
        let sockets = Arc::new(SocketRegistry::default());
        let now = Instant::now();
        let mut watch = sockets.watch();
        let mut changed = || {
            let changed = watch.has_changed().expect("its sender lives");
            watch.mark_unchanged();
            changed
        };
        let registration = open(&sockets, "w", 1, now);
        assert!(changed());
        registration.record_activity(now);
        assert!(!changed());
        for at in 1..=25 {
            registration.tick(now + Duration::from_millis(at * 50));
        }
        assert!(changed(), "it is silent");
        assert_eq!(sockets.live(), 0);
        registration.record_activity(now + 2 * DEADLINE);
        assert!(changed(), "it is back");
        drop(registration);
        assert!(changed());
    }

    #[tokio::test]
    async fn rest_heartbeats_time_out_and_are_evicted() {
        let sockets = Arc::new(SocketRegistry::default());
        let now = Instant::now();
        sockets.beat(&WorkerId::new("old"), WorkerMetrics::default(), DEADLINE, now);
        let mut silent = Vec::new();
        for at in 1..=100u64 {
            let now = now + Duration::from_millis(at * 50);
            sockets.tick_beats(DEADLINE, now);
            silent.push(sockets.contacts(now).first().map(|contact| contact.silent));
        }
        assert_eq!(silent[19], Some(false));
        assert_eq!(silent[20], Some(true));
        assert_eq!(silent[99], None);
    }
}

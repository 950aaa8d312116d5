//! Determines worker liveness on the leader, from the reports of all coordinators.
//!
//! Time is an argument, and no pipeline decisions are made here. The rules for a worker's registered instance:
//! - It is alive if a reporting coordinator receives its messages.
//! - It is dead immediately if its only socket closed at a reporting coordinator, unless a REST heartbeat arrived
//!   later.
//! - It is dead if all coordinators that hold a socket of it find it silent.
//! - If its coordinator is lost or has restarted, it has two deadlines from that process's last report to reconnect.
//! - If it has not been seen since this leader started or since it registered, it has one deadline.
//!
//! Invariant: a pause of the leader never marks a worker dead. Every worker gets a new deadline instead.

use super::liveness_report::{ClusterHealth, ContactKind, HealthSweep, LivenessReport, WorkerContact, WorkerHealth};
use super::wrong_clocks::WrongClocks;
use rarog_model::ids::{CoordinatorId, PipelineKey, Uuid, WorkerId};
use rarog_model::observations::Liveness;
use rarog_model::state::{CheckpointId, ClusterState, Secondaries};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// For how long a worker must have been out of touch to be listed in [`ClusterHealth::in_touch_ms`].
const JUST_LOST: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(10);

/// The silence after which a worker is considered dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// For workers that respond to pings.
    pub ping: Duration,
    /// For workers that send heartbeats.
    pub heartbeat: Duration,
}

/// The latest reports of all coordinators, from which liveness verdicts are derived.
#[derive(Debug)]
pub struct WorkerLiveness {
    deadlines: Deadlines,
    /// When this leader started, or resumed after a pause.
    since: Instant,
    ticked: Instant,
    nodes: BTreeMap<CoordinatorId, ReportingCoordinator>,
    /// The reconnect deadline of each instance whose coordinator was lost.
    moving: BTreeMap<(WorkerId, Uuid), Instant>,
    /// Processes whose sockets have ended, and when.
    ended: BTreeMap<(WorkerId, Uuid), Instant>,
    /// Each worker's registered instance, and when the registration was first seen.
    registered: BTreeMap<WorkerId, (Uuid, Instant)>,
    /// See [`WorkerContact::in_touch_ms`].
    in_touch: BTreeMap<WorkerId, Instant>,
}

#[derive(Debug)]
struct ReportingCoordinator {
    boot: u64,
    number: u64,
    last_seen: Instant,
    /// When the report arrived. Unlike `last_seen`, it is not reset after a pause.
    received_at: Instant,
    contacts: Vec<WorkerContact>,
    clock_ms: Option<u64>,
}

impl ReportingCoordinator {
    fn sockets(&self) -> impl Iterator<Item = (WorkerId, Uuid)> {
        self.contacts
            .iter()
            .filter(|s| s.kind != ContactKind::Rest)
            .filter_map(|s| Some((s.worker.clone(), s.instance?)))
    }

    /// Returns whether `contact` is a REST contact, such as from a registration, without a heartbeat since `then`.
    fn is_older(&self, contact: &WorkerContact, then: Instant) -> bool {
        contact.kind == ContactKind::Rest && self.received_at <= then + Duration::from_millis(contact.age_ms)
    }
}

impl WorkerLiveness {
    pub fn new(deadlines: Deadlines, now: Instant) -> WorkerLiveness {
        WorkerLiveness {
            deadlines,
            since: now,
            ticked: now,
            nodes: BTreeMap::new(),
            moving: BTreeMap::new(),
            ended: BTreeMap::new(),
            registered: BTreeMap::new(),
            in_touch: BTreeMap::new(),
        }
    }

    pub fn record_report(&mut self, mut report: LivenessReport, now: Instant) {
        for contact in report.contacts.iter_mut().filter(|contact| contact.metrics.is_brief) {
            let mut known = self.nodes.values().flat_map(|node| &node.contacts);
            let before = known.find(|known| known.worker == contact.worker && known.instance == contact.instance);
            contact.metrics.complete(before.map(|before| &before.metrics));
        }
        for contact in &report.contacts {
            let Some(at) = contact.in_touch_ms.and_then(|ms| now.checked_sub(Duration::from_millis(ms))) else {
                continue;
            };
            let known = self.in_touch.entry(contact.worker.clone()).or_insert(at);
            *known = at.max(*known);
        }
        let node = ReportingCoordinator {
            boot: report.boot,
            number: report.number,
            last_seen: now,
            received_at: now,
            contacts: report.contacts,
            clock_ms: report.clock_ms,
        };
        let live: BTreeSet<_> = node.sockets().collect();
        if let Some(before) = self.nodes.get(&report.node) {
            if before.boot == node.boot {
                if node.number <= before.number {
                    return;
                }
                let ended = before.sockets().filter(|socket| !live.contains(socket));
                self.ended.extend(ended.map(|socket| (socket, now)));
            } else {
                let until = before.last_seen + 2 * self.deadlines.ping;
                self.moving.extend(before.sockets().map(|socket| (socket, until)));
            }
        }
        self.ended.retain(|socket, _| !live.contains(socket));
        self.moving.retain(|socket, _| !live.contains(socket));
        self.nodes.insert(report.node, node);
    }

    /// Evicts lost coordinators and detects local pauses. Must be called much more often than every half deadline.
    pub fn tick(&mut self, state: &ClusterState, now: Instant) {
        let gap = now.saturating_duration_since(self.ticked);
        self.ticked = now;
        if gap > self.deadlines.ping / 2 {
            self.resume(now);
        }
        let timeout = 2 * self.deadlines.ping;
        self.nodes.retain(|_, node| now.saturating_duration_since(node.last_seen) <= timeout);
        self.moving.retain(|_, until| *until > now);
        self.in_touch.retain(|_, at| now.saturating_duration_since(*at) < JUST_LOST.end);
        self.registered.retain(|id, _| state.workers.contains_key(id));
        for (id, worker) in &state.workers {
            let known = self.registered.get(id).is_some_and(|(instance, _)| *instance == worker.instance);
            if !known {
                self.registered.insert(id.clone(), (worker.instance, now));
            }
        }
        self.ended.retain(|(id, instance), _| state.workers.get(id).is_some_and(|w| w.instance == *instance));
    }

    /// Restarts all deadlines after a pause.
    fn resume(&mut self, now: Instant) {
        self.since = now;
        for node in self.nodes.values_mut() {
            node.last_seen = now;
        }
    }

    /// Returns the liveness of a worker's registered instance.
    pub fn verdict(&self, id: &WorkerId, state: &ClusterState, now: Instant) -> Liveness {
        let Some(worker) = state.workers.get(id) else { return Liveness::Unknown };
        let deadline = if worker.has_agent() { self.deadlines.ping } else { self.deadlines.heartbeat };
        let ours = |contact: &&WorkerContact| {
            contact.worker == *id
                && contact.instance.is_none_or(|instance| instance == worker.instance)
                && (contact.kind == ContactKind::Agent) == worker.has_agent()
        };
        let socket = (id.clone(), worker.instance);
        let ended = self.ended.get(&socket);
        let mut silent_ms = None;
        let mut stale = false;
        for node in self.nodes.values() {
            let is_obsolete = |contact: &&WorkerContact| ended.is_some_and(|ended| node.is_older(contact, *ended));
            for contact in node.contacts.iter().filter(ours).filter(|contact| !is_obsolete(contact)) {
                if contact.silent {
                    silent_ms = silent_ms.max(Some(contact.age_ms));
                } else if now.saturating_duration_since(node.last_seen) <= self.deadlines.ping {
                    return Liveness::Alive;
                } else {
                    stale = true;
                }
            }
        }
        if stale {
            return Liveness::Unknown;
        }
        if let Some(ms) = silent_ms {
            return Liveness::Gone(format!("no heartbeat for {ms} ms"));
        }
        if ended.is_some() {
            return Liveness::Gone("its connection closed".into());
        }
        if now <= self.since + deadline || self.moving.contains_key(&socket) {
            return Liveness::Unknown;
        }
        match self.registered.get(id) {
            Some((instance, since)) if *instance == worker.instance && now > *since + deadline => {
                Liveness::Gone("it is not connected to any coordinator".into())
            }
            _ => Liveness::Unknown,
        }
    }

    /// Builds the leader's view of the cluster.
    pub fn health(&self, leader: CoordinatorId, sweep: HealthSweep, now: Instant) -> ClusterHealth {
        let mut workers: BTreeMap<WorkerId, WorkerHealth> = BTreeMap::new();
        for (home, node) in &self.nodes {
            let more_ms = now.saturating_duration_since(node.last_seen).as_millis() as u64;
            for contact in &node.contacts {
                let seen = WorkerHealth {
                    instance: contact.instance,
                    home: *home,
                    kind: contact.kind,
                    age_ms: contact.age_ms + more_ms,
                    silent: contact.silent,
                    metrics: contact.metrics.clone(),
                };
                let newer = workers.get(&contact.worker).is_none_or(|other| seen.age_ms < other.age_ms);
                if newer {
                    workers.insert(contact.worker.clone(), seen);
                }
            }
        }
        let contacts = self.nodes.values().flat_map(|node| &node.contacts);
        let agents = contacts.filter(|contact| contact.kind == ContactKind::Agent);
        let connected = agents.filter_map(|contact| Some((contact.worker.clone(), contact.instance?))).collect();
        let ages =
            self.nodes.iter().map(|(id, n)| (*id, now.saturating_duration_since(n.last_seen).as_millis() as u64));
        let in_touch = self.in_touch.iter().map(|(id, at)| (id, now.saturating_duration_since(*at)));
        let just_lost = in_touch.filter(|(_, age)| JUST_LOST.contains(age));
        ClusterHealth {
            in_touch_ms: just_lost.map(|(id, age)| (id.clone(), age.as_millis() as u64)).collect(),
            leader: Some(leader),
            wrong_clocks: self.wrong_clocks(&workers, now),
            workers,
            connected,
            coordinators: ages.collect(),
            sweep,
            replication: BTreeMap::new(),
        }
    }

    fn wrong_clocks(&self, workers: &BTreeMap<WorkerId, WorkerHealth>, now: Instant) -> WrongClocks {
        let advanced = |clock_ms: Option<u64>, age: Duration| {
            if age < self.deadlines.ping { clock_ms?.checked_add(age.as_millis() as u64) } else { None }
        };
        let of_workers = workers.iter().filter_map(|(id, worker)| {
            Some((id.clone(), advanced(worker.metrics.clock_ms, Duration::from_millis(worker.age_ms))?))
        });
        let of_coordinators = self.nodes.iter().filter_map(|(id, node)| {
            Some((*id, advanced(node.clock_ms, now.saturating_duration_since(node.received_at))?))
        });
        WrongClocks::among(of_workers.collect(), of_coordinators.collect())
    }

    /// Returns the secondaries that the newest placement of each pipeline reports.
    pub fn secondaries(&self) -> BTreeMap<PipelineKey, Secondaries> {
        let contacts = self.nodes.values().flat_map(|node| &node.contacts);
        let mut all: Vec<_> = contacts
            .flat_map(|contact| contact.metrics.pipelines.iter())
            .filter_map(|of| {
                let workers = of.spread.as_ref()?.workers.iter().skip(1).map(|load| WorkerId::new(&load.worker_id));
                Some((of.pipeline.clone(), Secondaries { epoch: of.load.epoch, workers: workers.collect() }))
            })
            .collect();
        all.sort_by_key(|(_, of)| of.epoch);
        all.into_iter().collect()
    }

    /// Returns the sizes of the checkpoints that workers report.
    pub fn checkpoint_bytes(&self) -> BTreeMap<PipelineKey, u64> {
        let contacts = self.nodes.values().flat_map(|node| &node.contacts);
        let stored = contacts.flat_map(|contact| contact.metrics.pipelines.iter()).filter(|of| of.checkpoint_bytes > 0);
        stored.map(|of| (of.pipeline.clone(), of.checkpoint_bytes)).collect()
    }

    /// Returns the parts of checkpoints that each worker reports.
    pub fn checkpoint_parts(&self) -> BTreeMap<WorkerId, Vec<(PipelineKey, CheckpointId)>> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        let contacts = self.nodes.values().flat_map(|node| &node.contacts);
        for contact in contacts.filter(|contact| !contact.metrics.checkpoint_parts.is_empty()) {
            parts.entry(contact.worker.clone()).or_default().extend_from_slice(&contact.metrics.checkpoint_parts);
        }
        parts
    }
}

#[cfg(test)]
#[path = "worker_liveness_tests.rs"]
mod tests;

//! Tests for each rule of [`super`].

use super::*;
use rarog_api::wire::WorkerMetrics;
use rarog_model::state::{Capacity, WorkerRecord, WorkerStatus};

const DEADLINES: Deadlines = Deadlines { ping: Duration::from_secs(1), heartbeat: Duration::from_secs(15) };

/// A leader with the workers `w` (agent protocol) and `old` (heartbeats), and a manual clock.
struct LivenessBench {
    liveness: WorkerLiveness,
    state: ClusterState,
    now: Instant,
    numbers: BTreeMap<CoordinatorId, u64>,
}

fn worker(protocol: u16) -> WorkerRecord {
    WorkerRecord {
        address: "http://w:1".into(),
        api_key: None,
        instance: Uuid::from_u128(1),
        protocol,
        capacity: Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 100 },
        status: WorkerStatus::Ready,
        reason: None,
        since_ms: 0,
        leaves: false,
        zone: None,
    }
}

fn contact(name: &str, instance: u128, kind: ContactKind) -> WorkerContact {
    let instance = Some(Uuid::from_u128(instance));
    WorkerContact {
        in_touch_ms: None,
        worker: WorkerId::new(name),
        instance,
        kind,
        age_ms: 10,
        silent: false,
        metrics: WorkerMetrics::default(),
    }
}

impl LivenessBench {
    fn new() -> LivenessBench {
        let now = Instant::now();
        let mut state = ClusterState::default();
        state.workers.insert(WorkerId::new("w"), worker(1));
        state.workers.insert(WorkerId::new("old"), worker(0));
        let mut bench =
            LivenessBench { liveness: WorkerLiveness::new(DEADLINES, now), state, now, numbers: BTreeMap::new() };
        bench.pass(0);
        bench
    }

    fn report(&mut self, node: CoordinatorId, boot: u64, contacts: &[WorkerContact]) {
        let number = self.numbers.entry(node).or_default();
        *number += 1;
        self.liveness.record_report(
            LivenessReport {
                node,
                boot,
                number: *number,
                contacts: contacts.to_vec(),
                is_brief: false,
                clock_ms: None,
            },
            self.now,
        );
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.now += Duration::from_millis(50);
            self.liveness.tick(&self.state, self.now);
        }
        self.liveness.tick(&self.state, self.now);
    }

    fn verdict(&self, name: &str) -> Liveness {
        self.liveness.verdict(&WorkerId::new(name), &self.state, self.now)
    }

    fn gone(&self, name: &str) -> bool {
        matches!(self.verdict(name), Liveness::Gone(_))
    }
}

#[test]
fn new_leader_grants_one_deadline() {
    let mut bench = LivenessBench::new();
    bench.pass(1000);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.pass(50);
    assert!(bench.gone("w"));
    assert_eq!(bench.verdict("old"), Liveness::Unknown, "its deadline is another");
    for _ in 0..14 {
        bench.pass(1000);
    }
    assert!(bench.gone("old"));
}

#[test]
fn reported_worker_is_alive() {
    let mut bench = LivenessBench::new();
    for _ in 0..10 {
        bench.report(1, 1, &[contact("w", 1, ContactKind::Agent)]);
        bench.pass(250);
        assert_eq!(bench.verdict("w"), Liveness::Alive);
    }
}

#[test]
fn closed_socket_means_dead_immediately() {
    let mut bench = LivenessBench::new();
    bench.report(2, 1, &[contact("w", 1, ContactKind::Agent), contact("old", 1, ContactKind::Frames)]);
    bench.report(2, 1, &[]);
    assert_eq!(bench.verdict("w"), Liveness::Gone("its connection closed".into()));
    assert!(bench.gone("old"));
    bench.report(1, 1, &[contact("w", 1, ContactKind::Agent)]);
    assert_eq!(bench.verdict("w"), Liveness::Alive, "it has come back");
}

#[test]
fn closed_socket_is_ignored_while_another_is_open() {
    let mut bench = LivenessBench::new();
    bench.report(2, 1, &[contact("w", 1, ContactKind::Agent)]);
    bench.report(1, 1, &[contact("w", 1, ContactKind::Agent)]);
    bench.report(2, 1, &[]);
    assert_eq!(bench.verdict("w"), Liveness::Alive);
    bench.report(1, 1, &[]);
    assert!(bench.gone("w"));
}

#[test]
fn socket_of_other_instance_is_ignored() {
    let mut bench = LivenessBench::new();
    bench.report(2, 1, &[contact("w", 7, ContactKind::Agent)]);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.report(2, 1, &[]);
    assert_eq!(bench.verdict("w"), Liveness::Unknown, "instance 7 is gone, 1 may come");
    bench.pass(1050);
    assert!(bench.gone("w"));
}

#[test]
fn silence_is_reported_by_socket_holder() {
    let mut bench = LivenessBench::new();
    let mut silent = contact("w", 1, ContactKind::Agent);
    silent.silent = true;
    silent.age_ms = 1050;
    bench.report(2, 1, &[silent.clone()]);
    assert_eq!(bench.verdict("w"), Liveness::Gone("no heartbeat for 1050 ms".into()));
    bench.report(3, 1, &[contact("w", 1, ContactKind::Agent)]);
    assert_eq!(bench.verdict("w"), Liveness::Alive, "it came to another coordinator");
}

#[test]
fn lost_coordinator_grants_two_deadlines() {
    let mut bench = LivenessBench::new();
    bench.pass(5000);
    bench.report(2, 1, &[contact("w", 1, ContactKind::Agent)]);
    bench.pass(1000);
    assert_eq!(bench.verdict("w"), Liveness::Alive);
    bench.pass(50);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.pass(950);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.pass(50);
    assert!(bench.gone("w"));
}

#[test]
fn restarted_coordinator_grants_two_deadlines() {
    let mut bench = LivenessBench::new();
    bench.pass(5000);
    bench.report(2, 1, &[contact("w", 1, ContactKind::Agent)]);
    bench.pass(500);
    bench.report(2, 2, &[]);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.pass(1450);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.pass(50);
    assert!(bench.gone("w"), "two deadlines from the last report of the old process");
}

#[test]
fn leader_pause_restarts_deadlines() {
    let mut bench = LivenessBench::new();
    bench.pass(5000);
    bench.report(2, 1, &[contact("w", 1, ContactKind::Agent)]);
    bench.now += Duration::from_secs(30);
    bench.liveness.tick(&bench.state, bench.now);
    assert!(!bench.gone("w"));
    bench.pass(2000);
    assert!(!bench.gone("w"), "its coordinator has two deadlines from then on");
    bench.pass(50);
    assert!(bench.gone("w"));
}

#[test]
fn new_instance_gets_one_deadline() {
    let mut bench = LivenessBench::new();
    bench.pass(5000);
    assert!(bench.gone("w"));
    bench.state.workers.get_mut(&WorkerId::new("w")).expect("the entry exists").instance = Uuid::from_u128(2);
    bench.pass(0);
    bench.pass(1000);
    assert_eq!(bench.verdict("w"), Liveness::Unknown);
    bench.pass(50);
    assert!(bench.gone("w"));
}

#[test]
fn heartbeat_defaults_to_registered_instance() {
    let mut bench = LivenessBench::new();
    let mut beat = contact("old", 1, ContactKind::Rest);
    beat.instance = None;
    bench.report(3, 1, &[beat]);
    assert_eq!(bench.verdict("old"), Liveness::Alive);
    bench.report(3, 1, &[]);
    assert!(!bench.gone("old"), "REST contacts only time out");
}

#[test]
fn old_rest_contact_does_not_mask_closed_socket() {
    let mut bench = LivenessBench::new();
    let mut registration = contact("old", 1, ContactKind::Rest);
    registration.instance = None;
    bench.report(3, 1, &[registration.clone()]);
    bench.report(2, 1, &[contact("old", 1, ContactKind::Frames)]);
    bench.pass(250);
    registration.age_ms += 250;
    bench.report(3, 1, &[registration.clone()]);
    bench.report(2, 1, &[]);
    assert_eq!(bench.verdict("old"), Liveness::Gone("its connection closed".into()));
    bench.now += Duration::from_secs(1);
    bench.liveness.tick(&bench.state, bench.now);
    assert!(bench.gone("old"), "a pause of the leader does not bring it back");
    registration.age_ms = 0;
    bench.pass(50);
    bench.report(3, 1, &[registration]);
    assert_eq!(bench.verdict("old"), Liveness::Alive, "it continues with heartbeats over REST");
    bench.now += Duration::from_secs(1);
    bench.liveness.tick(&bench.state, bench.now);
    assert_eq!(bench.verdict("old"), Liveness::Alive, "a pause of the leader does not take it away either");
}

#[test]
fn out_of_order_report_is_dropped() {
    let mut bench = LivenessBench::new();
    let report = |number, contacts: &[WorkerContact]| LivenessReport {
        node: 2,
        boot: 1,
        number,
        contacts: contacts.to_vec(),
        is_brief: false,
        clock_ms: None,
    };
    bench.liveness.record_report(report(2, &[contact("w", 1, ContactKind::Agent)]), bench.now);
    bench.liveness.record_report(report(1, &[]), bench.now);
    assert_eq!(bench.verdict("w"), Liveness::Alive);
}

#[test]
fn health_shows_most_recent_coordinator() {
    let mut bench = LivenessBench::new();
    bench.report(2, 1, &[contact("w", 1, ContactKind::Agent)]);
    bench.pass(100);
    bench.report(3, 1, &[contact("w", 1, ContactKind::Agent)]);
    let health = bench.liveness.health(1, HealthSweep::default(), bench.now);
    assert_eq!(health.workers[&WorkerId::new("w")].home, 3);
    assert_eq!(health.coordinators[&2], 100);
}

#[test]
fn silent_worker_is_connected_until_socket_closes() {
    let mut bench = LivenessBench::new();
    let held = WorkerContact { silent: true, age_ms: 2500, ..contact("w", 1, ContactKind::Agent) };
    let beats = WorkerContact { instance: None, ..contact("w", 1, ContactKind::Rest) };
    let connected = |bench: &LivenessBench| bench.liveness.health(1, HealthSweep::default(), bench.now).connected;
    bench.report(1, 1, &[held, beats.clone()]);
    assert_eq!(connected(&bench), [(WorkerId::new("w"), Uuid::from_u128(1))].into());
    assert!(bench.gone("w"), "its pipelines do not wait for it");
    bench.report(1, 1, &[beats]);
    assert_eq!(connected(&bench), [].into());
}

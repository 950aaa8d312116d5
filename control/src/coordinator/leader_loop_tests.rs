//! Tests the leader loop with single-node consensus and synthetic reports.

use super::*;
use crate::coordinator::liveness_report::{ContactKind, LivenessReport, WorkerContact};
use crate::coordinator::testing::{CAPACITY, ConsensusOfOne, Counting, DEADLINES, FrozenTestClock, formed, key};
use rarog_api::wire::WorkerMetrics;
use rarog_model::ids::{Uuid, WorkerId};
use rarog_model::protocol::PROTOCOL;

/// A leader loop fixture on simulated time.
struct LeaderBench {
    consensus: Arc<ConsensusOfOne>,
    detector: Arc<FailureDetector>,
    reports: u64,
}

impl LeaderBench {
    /// Creates the workers `v` and `w`, with the pipeline on `w`.
    async fn new() -> LeaderBench {
        let mut state = formed();
        state.workers.clear();
        let consensus = ConsensusOfOne::new(state);
        for name in ["v", "w"] {
            let change = Change::Register {
                zone: None,
                worker: WorkerId::new(name),
                address: format!("http://{name}:1"),
                api_key: None,
                instance: Uuid::from_u128(1),
                protocol: PROTOCOL,
                capacity: CAPACITY,
            };
            consensus.submit(change, Duration::ZERO).await.expect("the change is committed");
        }
        let detector = Arc::new(FailureDetector::new(1, DEADLINES, Instant::now()));
        let leader_loop = LeaderLoop {
            consensus: consensus.clone(),
            detector: detector.clone(),
            clock: Arc::new(FrozenTestClock),
            entropy: Arc::new(Counting::default()),
        };
        tokio::spawn(async move { leader_loop.run().await });
        LeaderBench { consensus, detector, reports: 0 }
    }

    /// Reports these workers as alive for `ms`.
    async fn pass(&mut self, ms: u64, names: &[&str], term: u64) {
        for _ in 0..ms.div_ceil(100) {
            let contacts = names.iter().map(|name| WorkerContact {
                in_touch_ms: None,
                worker: WorkerId::new(name),
                instance: Some(Uuid::from_u128(1)),
                kind: ContactKind::Agent,
                age_ms: 0,
                silent: false,
                metrics: WorkerMetrics::default(),
            });
            self.reports += 1;
            let report = LivenessReport {
                node: 1,
                boot: 1,
                number: self.reports,
                contacts: contacts.collect(),
                is_brief: false,
                clock_ms: None,
            };
            self.detector.record_report(report, term, Instant::now());
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns the pipeline's worker and epoch.
    fn placed(&self) -> Option<(String, u64)> {
        let state = self.consensus.watch().borrow().clone();
        let placement = state.groups[&key().group].pipelines[&key()].placement.as_ref()?;
        Some((placement.worker.to_string(), placement.epoch))
    }

    fn status(&self, name: &str) -> WorkerStatus {
        self.consensus.watch().borrow().workers[&WorkerId::new(name)].status
    }
}

#[tokio::test(start_paused = true)]
async fn lost_worker_fails_over() {
    let mut bench = LeaderBench::new().await;
    bench.pass(2_000, &["v", "w"], 1).await;
    assert_eq!(bench.placed(), Some(("w".into(), 3)));
    bench.pass(100, &["v"], 1).await;
    assert_eq!(bench.placed(), Some(("v".into(), 4)), "a closed socket fails over immediately");
    assert_eq!(bench.status("w"), WorkerStatus::Unhealthy);
    bench.pass(100, &["v", "w"], 1).await;
    assert_eq!(bench.status("w"), WorkerStatus::Ready, "it is back");
    assert_eq!(bench.placed(), Some(("v".into(), 4)));
}

#[tokio::test(start_paused = true)]
async fn follower_submits_nothing() {
    let mut bench = LeaderBench::new().await;
    bench.pass(500, &["v", "w"], 1).await;
    bench.consensus.set_term(2, false);
    bench.pass(100, &["v", "w"], 1).await;
    let before = bench.consensus.submitted().len();
    bench.pass(5_000, &[], 1).await;
    assert_eq!(bench.consensus.submitted().len(), before);
    assert_eq!(bench.placed(), Some(("w".into(), 3)));
}

#[tokio::test(start_paused = true)]
async fn new_term_grants_grace_period() {
    let mut bench = LeaderBench::new().await;
    bench.pass(500, &["v", "w"], 1).await;
    bench.consensus.set_term(2, false);
    bench.pass(10_000, &[], 1).await;
    bench.consensus.set_term(3, true);
    bench.pass(500, &["v"], 3).await;
    assert_eq!(bench.placed(), Some(("w".into(), 3)), "it may come until the deadline");
    bench.pass(300, &["v"], 3).await;
    assert_eq!(bench.placed(), Some(("v".into(), 4)));
}

#[tokio::test(start_paused = true)]
async fn leader_waits_for_quorum() {
    let mut bench = LeaderBench::new().await;
    bench.pass(500, &["v", "w"], 1).await;
    bench.consensus.set_leader(false);
    bench.pass(500, &["v"], 1).await;
    assert_eq!(bench.placed(), Some(("w".into(), 3)));
    bench.consensus.set_leader(true);
    bench.pass(200, &["v"], 1).await;
    assert_eq!(bench.placed(), Some(("v".into(), 4)));
}

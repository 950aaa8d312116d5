//! The demo's fault script: kills a worker, then the leader.

use super::report::Fault;
use super::stage::{CoordinatorCalls, DemoCluster, name};
use super::traffic::Traffic;
use crate::failure::Failure;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// When the worker and the leader are killed, as fractions of the total duration.
const DEATHS: [f64; 2] = [0.3, 0.65];
/// Timeout for detecting a failure and recovering from it.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The poll interval while waiting for recovery.
const POLL: Duration = Duration::from_millis(1);
/// The poll interval while waiting for the next fault.
const PAUSE: Duration = Duration::from_millis(10);
/// The pipeline whose worker dies.
const VICTIM_PIPELINE: usize = 1;

/// Runs the script until `time` has elapsed or `stop` is set.
pub fn play(
    stage: &mut DemoCluster,
    traffic: &Traffic,
    faults: &Mutex<Vec<Fault>>,
    time: Duration,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    let until = |at: Duration| {
        while traffic.elapsed() < at && !stop.load(Ordering::Acquire) {
            thread::sleep(PAUSE);
        }
        !stop.load(Ordering::Acquire)
    };
    let scene = FaultScript { traffic, faults };
    if until(time.mul_f64(DEATHS[0])) {
        scene.kill_worker(stage)?;
    }
    if until(time.mul_f64(DEATHS[1])) {
        scene.kill_leader(stage)?;
    }
    until(time);
    Ok(())
}

struct FaultScript<'a> {
    traffic: &'a Traffic,
    faults: &'a Mutex<Vec<Fault>>,
}

impl FaultScript<'_> {
    fn kill_worker(&self, stage: &mut DemoCluster) -> Result<(), Failure> {
        let calls = stage.calls(None)?;
        let victim = calls
            .placements()
            .remove(&name(VICTIM_PIPELINE))
            .unwrap_or_else(|| stage.workers[VICTIM_PIPELINE].name.clone());
        let runs = |(pipeline, worker): (String, String)| (worker == victim).then_some(pipeline);
        let orphans: Vec<String> = calls.placements().into_iter().filter_map(runs).collect();
        let member = stage.workers.iter_mut().find(|worker| worker.name == victim);
        let member = member.ok_or_else(|| Failure::failed(format!("{victim} is not a worker of this cluster")))?;
        let killed_at = self.record_kill(&victim, "a worker");
        member.kill();
        self.measure_until(
            killed_at,
            |calls| !calls.is_ready(&victim),
            &calls,
            |fault, ms| fault.seen_after_ms = Some(ms),
        )?;
        let is_healed = |calls: &CoordinatorCalls| {
            let places = calls.placements();
            orphans.iter().all(|orphan| places.get(orphan).is_some_and(|worker| *worker != victim))
        };
        self.measure_until(killed_at, is_healed, &calls, |fault, ms| fault.healed_after_ms = Some(ms))
    }

    fn kill_leader(&self, stage: &mut DemoCluster) -> Result<(), Failure> {
        let calls = stage.calls(None)?;
        let began = Instant::now();
        let leader = loop {
            match calls.leader() {
                Some(leader) => break leader,
                None if began.elapsed() > RECOVERY_TIMEOUT => return Err(Failure::failed("the cluster has no leader")),
                // An election is in progress.
                None => thread::sleep(POLL),
            }
        };
        let others = stage.calls(Some(leader))?;
        let victim = &mut stage.coordinators[leader];
        let killed_at = self.record_kill(&victim.name, "the leader");
        victim.kill();
        self.measure_until(
            killed_at,
            |calls| calls.leader().is_some(),
            &others,
            |fault, ms| {
                (fault.seen_after_ms, fault.healed_after_ms) = (Some(ms), Some(ms));
            },
        )
    }

    /// Records a kill and returns its time.
    fn record_kill(&self, victim: &str, role: &'static str) -> Instant {
        let at_ms = self.traffic.elapsed().as_millis() as u64;
        self.traffic.account().record_fault();
        self.faults.lock().push(Fault::new(victim, role, at_ms));
        Instant::now()
    }

    /// Waits for a condition and records the time elapsed since the last kill.
    fn measure_until(
        &self,
        killed_at: Instant,
        holds: impl Fn(&CoordinatorCalls) -> bool,
        calls: &CoordinatorCalls,
        write: impl Fn(&mut Fault, u64),
    ) -> Result<(), Failure> {
        while !holds(calls) {
            if killed_at.elapsed() > RECOVERY_TIMEOUT {
                return Err(Failure::failed(format!(
                    "the cluster did not recover within {} s",
                    RECOVERY_TIMEOUT.as_secs()
                )));
            }
            thread::sleep(POLL);
        }
        let ms = killed_at.elapsed().as_millis() as u64;
        let mut faults = self.faults.lock();
        if let Some(fault) = faults.last_mut() {
            write(fault, ms);
        }
        Ok(())
    }
}

//! Periodically checks a worker's pipelines for long-running steps, failing checkpoints and excessive memory use.

use super::memory::{MEASURE_THRESHOLD, MemoryUse, MemoryWatch, RESUME_THRESHOLD};
use super::supervisor::PipelineSupervisor;
use super::{ExecutorShared, aborts};
use rarog_dataflow::observe::thread_owner::ThreadOwner;
use rarog_model::ids::PipelineKey;
use rarog_model::state::Phase;
use rarog_runtime::pipeline::distributed::WorkerShare;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Checks skip the idle pipelines once for this many pipelines, unless the memory use changes.
const PIPELINES_PER_SKIP: usize = 100;
const MAX_SKIPS: usize = 9;
/// A change of the memory use by this fraction of the limit has all pipelines checked.
const NOTABLE_SHARE: f64 = 0.002;
/// The interval used while memory could run out between two regular checks.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// How long checks stay fast after a pipeline opens, because input that killed its previous worker is redelivered
/// first.
const ALERT: Duration = Duration::from_secs(3);
/// Checks are fast during a step that has allocated this fraction of the memory limit.
const SUSPICIOUS_SHARE: f64 = 0.02;
/// A step that has taken this share is a runaway, which pausing the input would not stop.
const RUNAWAY_SHARE: f64 = 0.25;
/// Above this share of the memory limit, retained input is dropped.
const RETENTION_SHARE: f64 = 0.7;
/// Backpressure bounds buffers, so they fail their pipeline only above this share of the memory limit.
const FULL_SHARE: f64 = 0.97;
const MEMORY_ADVICE: &str = "give the worker more memory (--max-memory sets its limit)";
/// An operator step that takes longer than this is reported.
pub const SLOW_STEP: Duration = Duration::from_secs(3);
/// A connected sink whose pending outputs get no response for this long is reported.
pub const STALLED_SINK: Duration = Duration::from_secs(10);
/// A checkpoint that cannot be stored for this long is reported.
pub const OVERDUE: Duration = Duration::from_secs(5);

/// Runs the checks until the executor is dropped. `alert` is notified when a pipeline starts to open.
pub(super) async fn watch(shared: Weak<ExecutorShared>, alert: Arc<Notify>) {
    let mut memory = MemoryMonitor::default();
    let mut schedule = Schedule::default();
    let mut last_check = Instant::now();
    let mut alert_until = Instant::now();
    loop {
        let is_quick = Instant::now() < alert_until || memory.runaway(SUSPICIOUS_SHARE).is_some();
        if timeout(if is_quick { FAST_CHECK_INTERVAL } else { CHECK_INTERVAL }, alert.notified()).await.is_ok() {
            alert_until = Instant::now() + ALERT;
        }
        let Some(shared) = shared.upgrade() else { return };
        if let Some(owner) = aborts::culprit() {
            // The thread that has aborted may hold locks that the other checks need.
            let supervisors = shared.held().all();
            memory.report_abort(&shared, &supervisors, owner);
            continue;
        }
        let used = shared.memory.used();
        let share = used.map_or(0.0, MemoryUse::share);
        let supervisors = schedule.due(is_quick, share, || shared.held().all());
        if let Some(used) = used {
            memory.follow_steps(&supervisors, used);
            memory.enforce_limit(&shared, &supervisors, used);
        }
        if last_check.elapsed() >= CHECK_INTERVAL {
            let lost = shared.peers.get().map(|peers| peers.checkpoints.lost());
            schedule.keep(&supervisors, |supervisor| {
                supervisor.check_health();
                supervisor.divide_input(&shared);
                let is_lost = lost.as_ref().map(|lost| lost.contains(&supervisor.pipeline));
                if let Some(is_lost) = is_lost {
                    supervisor.repair_checkpoints(&shared, is_lost);
                }
                is_lost == Some(true) || supervisor.is_active()
            });
            if let Some(retention) = &shared.retention {
                retention.expire(share > RETENTION_SHARE);
            }
            last_check = Instant::now();
        }
    }
}

/// Selects the pipelines to check, so that idle ones cost little.
struct Schedule<T> {
    active: Vec<Weak<T>>,
    /// How many more checks may skip the idle pipelines.
    skips: usize,
    /// The share of the memory limit that was in use when all pipelines were last checked.
    share: f64,
}

impl<T> Default for Schedule<T> {
    fn default() -> Schedule<T> {
        Schedule { active: Vec::new(), skips: 0, share: 0.0 }
    }
}

impl<T> Schedule<T> {
    fn due(&mut self, is_urgent: bool, share: f64, all: impl FnOnce() -> Vec<Arc<T>>) -> Vec<Arc<T>> {
        let is_calm = !is_urgent && share < MEASURE_THRESHOLD && (share - self.share).abs() < NOTABLE_SHARE;
        if is_calm && self.skips > 0 {
            self.skips -= 1;
            return self.active.iter().filter_map(Weak::upgrade).collect();
        }
        let all = all();
        self.skips = (all.len() / PIPELINES_PER_SKIP).min(MAX_SKIPS);
        self.share = share;
        all
    }

    /// Checks the pipelines, and keeps those for which `check` returns `true` as active.
    fn keep(&mut self, pipelines: &[Arc<T>], check: impl Fn(&T) -> bool) {
        self.active = pipelines.iter().filter(|pipeline| check(pipeline)).map(Arc::downgrade).collect();
    }
}

#[derive(Default)]
struct MemoryMonitor {
    watch: MemoryWatch,
    last: Option<(Instant, MemoryUse)>,
    /// For each pipeline that is in the middle of a step, by how much the process has grown during that step. State sizes do
    /// not show that memory yet.
    growth: BTreeMap<PipelineKey, u64>,
    /// The number of failed pipelines at the last check.
    failed: usize,
}

impl MemoryMonitor {
    fn follow_steps(&mut self, supervisors: &[Arc<PipelineSupervisor>], used: MemoryUse) {
        let Some((then, before)) = self.last.replace((Instant::now(), used)) else { return };
        let interval = then.elapsed();
        let grown = used.bytes as i64 - before.bytes as i64;
        let growth = |supervisor: &Arc<PipelineSupervisor>| {
            let age = supervisor.step_age()?;
            let bytes = if age < interval {
                (grown as f64 * age.div_duration_f64(interval)) as u64
            } else {
                self.growth_of(supervisor).saturating_add_signed(grown)
            };
            Some((supervisor.pipeline.clone(), bytes))
        };
        self.growth = supervisors.iter().filter_map(growth).collect();
    }

    fn growth_of(&self, supervisor: &PipelineSupervisor) -> u64 {
        self.growth.get(&supervisor.pipeline).copied().unwrap_or(0)
    }

    /// Returns the pipeline whose current step has taken the most memory, if that exceeds this share of the limit.
    fn runaway(&self, share: f64) -> Option<&PipelineKey> {
        let (pipeline, bytes) = self.growth.iter().max_by_key(|(_, bytes)| **bytes)?;
        (*bytes as f64 > self.last?.1.limit as f64 * share).then_some(pipeline)
    }

    /// Pauses or ends the pipeline that uses the most memory, if the worker is short of it.
    fn enforce_limit(&mut self, shared: &ExecutorShared, supervisors: &[Arc<PipelineSupervisor>], used: MemoryUse) {
        for supervisor in supervisors {
            supervisor.limit_views(used.view_step_bytes());
        }
        let used = used.share();
        let failed = supervisors.iter().filter(|supervisor| is_gone(supervisor)).count();
        if failed > std::mem::replace(&mut self.failed, failed) {
            self.watch.note_failure(used);
        }
        if used < RESUME_THRESHOLD {
            for supervisor in supervisors {
                supervisor.unbound_state();
            }
        }
        if used < MEASURE_THRESHOLD {
            self.watch.select_victim(used, &[]);
            return;
        }
        let states: Vec<WorkerShare> = supervisors.iter().map(|supervisor| own_share(supervisor)).collect();
        let buffers: Vec<u64> = supervisors.iter().map(|supervisor| buffered_bytes(supervisor)).collect();
        let size = |(index, of): (usize, &Arc<PipelineSupervisor>)| states[index].resident_bytes + self.growth_of(of);
        let sizes: Vec<u64> = supervisors.iter().enumerate().map(size).collect();
        let totals: Vec<u64> = sizes.iter().zip(&buffers).map(|(size, buffers)| size + buffers).collect();
        let Some(largest) = self.watch.select_victim(used, &totals) else { return };
        let supervisor = &supervisors[largest];
        let state = &states[largest];
        let is_in_buffers = buffers[largest] > sizes[largest];
        if is_in_buffers && used < FULL_SHARE {
            return;
        }
        let used = format!("the worker uses {} % of its memory limit", (used * 100.0).round());
        let cause = format!("{used}, and this pipeline has the largest state");
        let reason = if is_in_buffers {
            format!(
                "{used}, and {} MiB of this pipeline's messages wait for its sinks; {MEMORY_ADVICE}",
                buffers[largest] >> 20
            )
        } else if self.runaway(RUNAWAY_SHARE) == Some(&supervisor.pipeline) {
            let step = self.growth_of(supervisor) >> 20;
            format!(
                "{used}, and one step of this pipeline has taken {step} MiB; {MEMORY_ADVICE} or compute less per event"
            )
        } else if supervisor.bound_state(state.state_bytes.unwrap_or(0), cause.clone()) {
            return;
        } else {
            format!("{cause}, {} MiB; {MEMORY_ADVICE} or use shorter windows", state.resident_bytes >> 20)
        };
        supervisor.fail_for_worker(shared, format!("it ran out of memory: {reason}"));
    }

    /// Blames the owner of the thread that has aborted, unless another pipeline has taken the memory that it lacked.
    fn report_abort(&self, shared: &ExecutorShared, supervisors: &[Arc<PipelineSupervisor>], owner: ThreadOwner) {
        if supervisors.iter().any(|supervisor| supervisor.phase().danger().is_some()) {
            return;
        }
        let runaway = self.runaway(RUNAWAY_SHARE);
        let is_culprit =
            |of: &&Arc<PipelineSupervisor>| runaway.map_or_else(|| of.is(owner), |key| *key == of.pipeline);
        if let Some(supervisor) = supervisors.iter().find(is_culprit) {
            let reason = format!(
                "it aborted the process, probably by running out of memory (see the worker's log); {MEMORY_ADVICE} or compute \
                 less per event"
            );
            supervisor.fail_for_worker(shared, reason);
        }
    }
}

/// Returns whether the pipeline has failed and released its memory.
fn is_gone(supervisor: &PipelineSupervisor) -> bool {
    let phase = supervisor.phase();
    matches!(phase, Phase::Failed { .. }) && phase.danger().is_none()
}

fn buffered_bytes(supervisor: &PipelineSupervisor) -> u64 {
    if is_gone(supervisor) { 0 } else { supervisor.pipeline().map_or(0, |pipeline| pipeline.buffered_bytes()) }
}

/// Returns the last measured sizes of a pipeline's state on this worker, which are 0 if it has released its memory, and
/// requests a new measurement.
fn own_share(supervisor: &PipelineSupervisor) -> WorkerShare {
    let pipeline = supervisor.pipeline().filter(|_| !is_gone(supervisor));
    let counts = pipeline.as_ref().map(|pipeline| pipeline.gauges().read()).unwrap_or_default();
    let of_member = pipeline.and_then(|pipeline| pipeline.worker_shares().into_iter().next());
    of_member.unwrap_or_else(|| WorkerShare::of("", 0, &counts))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of these pipelines each check visits. The first pipeline is active.
    fn visits(pipelines: usize, shares: &[f64]) -> Vec<usize> {
        let all: Vec<Arc<usize>> = (0..pipelines).map(Arc::new).collect();
        let mut schedule = Schedule::default();
        let check = |share: &f64| {
            let due = schedule.due(false, *share, || all.clone());
            schedule.keep(&due, |number| *number == 0);
            due.len()
        };
        shares.iter().map(check).collect()
    }

    #[test]
    fn only_many_idle_pipelines_are_skipped() {
        assert_eq!(visits(50, &[0.1; 3]), [50; 3]);
        assert_eq!(visits(200, &[0.1; 5]), [200, 1, 1, 200, 1]);
        assert!(visits(100_000, &[0.1; 12])[1..].contains(&100_000));
    }

    #[test]
    fn no_pipeline_is_skipped_while_memory_changes_or_is_short() {
        assert_eq!(visits(1000, &[0.1, 0.1, 0.11, 0.11, 0.7, 0.7]), [1000, 1, 1000, 1, 1000, 1000]);
    }
}

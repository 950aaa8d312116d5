//! The scaling policy, which derives worker counts from load.
//!
//! Invariant: the thresholds have hysteresis, so a scaling step never triggers the opposite step.

use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::time::Duration;

/// Workers are added above `CPU_HIGH` utilization, and removed only if utilization stays below `CPU_LOW`.
const CPU_HIGH: f64 = 0.7;
const CPU_LOW: f64 = 0.4;
const LAG_MS: i64 = 30_000;
/// The number of cooldowns that removing a worker waits for.
const SHRINK_COOLDOWNS: u32 = 5;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScalingPolicy {
    pub min_workers: usize,
    pub max_workers: usize,
    /// In pipelines per worker.
    pub up_threshold: f64,
    pub down_threshold: f64,
    pub cooldown: Duration,
    pub webhook_url: Option<Secret>,
    /// The workers' StatefulSet, if the leader scales it.
    pub stateful_set: Option<String>,
    pub pipelines: Vec<ScaledPipeline>,
}

/// A pipeline whose `workers` the leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScaledPipeline {
    pub group: String,
    pub name: String,
    pub min_workers: u16,
    pub max_workers: u16,
}

impl Default for ScalingPolicy {
    fn default() -> ScalingPolicy {
        let (webhook_url, stateful_set, pipelines) = Default::default();
        let cooldown = Duration::from_secs(60);
        ScalingPolicy {
            min_workers: 1,
            max_workers: 100,
            up_threshold: 5.0,
            down_threshold: 1.0,
            cooldown,
            webhook_url,
            stateful_set,
            pipelines,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterLoad {
    pub workers: usize,
    pub pipelines: usize,
    /// Busy cores divided by the cores of a worker.
    pub busy_workers: f64,
    /// The most workers that one pipeline needs.
    pub widest: usize,
    /// Whether a busy pipeline lags, and whether it also shares its worker with others.
    pub is_lagging: bool,
    pub is_crowded: bool,
}

/// The load of one pipeline.
#[derive(Clone, Copy, Debug)]
pub struct PipelineDemand {
    pub workers: u16,
    /// Busy cores divided by its threads on one worker.
    pub busy_workers: f64,
    pub lag_ms: Option<i64>,
}

impl PipelineDemand {
    /// Requires CPU load too, because an idle input also lags and more workers would not help.
    pub fn is_lagging(&self) -> bool {
        self.lag_ms > Some(LAG_MS) && self.busy_workers >= CPU_LOW * f64::from(self.workers)
    }

    pub fn wanted(&self, min: u16, max: u16) -> u16 {
        let wanted = match f64::from(self.workers) {
            workers if self.is_lagging() || self.busy_workers > CPU_HIGH * workers => self.workers + 1,
            workers if self.busy_workers < CPU_LOW * (workers - 1.0) => self.workers - 1,
            _ => self.workers,
        };
        wanted.clamp(min, max)
    }
}

impl ScalingPolicy {
    pub fn pipeline(&self, group: &str, name: &str) -> Option<&ScaledPipeline> {
        self.pipelines.iter().find(|scaled| scaled.group == group && scaled.name == name)
    }

    /// Returns the number of workers for this load, and why.
    pub fn wanted(&self, load: &ClusterLoad) -> (usize, String) {
        let ClusterLoad { workers, pipelines, busy_workers, .. } = *load;
        let average = pipelines as f64 / workers.max(1) as f64;
        let up = self.up_threshold;
        let down = self.down_threshold;
        let for_pipelines = (pipelines as f64 / up).ceil() as usize;
        let floor = ((busy_workers / CPU_LOW).ceil() as usize).max(for_pipelines).max(load.widest);
        let (wanted, reason) = if workers == 0 {
            (1, "no worker is ready".into())
        } else if average > up {
            (for_pipelines, format!("{average:.1} pipelines per worker is above the threshold of {up}"))
        } else if busy_workers > CPU_HIGH * workers as f64 {
            (
                (busy_workers / CPU_HIGH).ceil() as usize,
                format!("the workers use {:.0} % of their cores", busy_workers / workers as f64 * 1e2),
            )
        } else if load.widest > workers {
            (load.widest, format!("a pipeline needs {} workers", load.widest))
        } else if load.is_crowded {
            (workers + 1, "a pipeline that shares its worker is busy and lags".into())
        } else if average < down && workers > floor.max(1) && !load.is_lagging {
            let wanted = ((pipelines as f64 / down) as usize).max(floor).max(1);
            (wanted, format!("{average:.1} pipelines per worker is below the threshold of {down}"))
        } else {
            (workers, "the number of workers matches the load".into())
        };
        match wanted.clamp(self.min_workers, self.max_workers) {
            bounded if bounded == wanted => (wanted, reason),
            bounded => {
                (bounded, format!("{reason}; the policy allows {} to {} workers", self.min_workers, self.max_workers))
            }
        }
    }
}

/// Debounces scaling: a change applies only after it has been recommended continuously.
#[derive(Debug, Default)]
pub struct ScalingStabilizer {
    streak: Option<(usize, Ordering)>,
    since_ms: u64,
    /// The lowest recommendation during the streak.
    least: usize,
}

impl ScalingStabilizer {
    pub fn target(&mut self, now_ms: u64, current: usize, wanted: usize, cooldown: Duration) -> usize {
        let streak = (current, wanted.cmp(&current));
        if self.streak.replace(streak) != Some(streak) {
            (self.since_ms, self.least) = (now_ms, wanted);
        }
        self.least = self.least.min(wanted);
        let lasted = Duration::from_millis(now_ms.saturating_sub(self.since_ms));
        match streak.1 {
            Ordering::Greater if lasted >= cooldown => self.least,
            // Workers hold each other's checkpoints, so they leave one at a time.
            Ordering::Less if lasted >= cooldown.saturating_mul(SHRINK_COOLDOWNS) => current - 1,
            _ => current,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_follow_pipelines_cpu_and_lag() {
        let policy = ScalingPolicy { max_workers: 8, ..ScalingPolicy::default() };
        let load = |workers, pipelines| ClusterLoad { workers, pipelines, ..ClusterLoad::default() };
        for (load, wanted) in [
            (load(0, 0), 1),
            (load(1, 0), 1),
            (load(2, 1), 1),
            (load(2, 10), 2),
            (load(2, 11), 3),
            (load(2, 100), 8),
            (ClusterLoad { busy_workers: 1.9, ..load(2, 1) }, 3),
            (ClusterLoad { busy_workers: 0.5, ..load(2, 1) }, 2),
            (ClusterLoad { widest: 4, ..load(2, 1) }, 4),
            (ClusterLoad { is_lagging: true, ..load(2, 1) }, 2),
            (ClusterLoad { is_lagging: true, is_crowded: true, ..load(2, 4) }, 3),
        ] {
            assert_eq!(policy.wanted(&load).0, wanted, "{load:?}");
        }
        let pipeline = |busy_workers, lag_ms| PipelineDemand { workers: 2, busy_workers, lag_ms }.wanted(1, 4);
        assert_eq!(
            [pipeline(1.5, None), pipeline(1.0, None), pipeline(1.0, Some(60_000)), pipeline(0.1, Some(60_000))],
            [3, 2, 3, 1]
        );
    }

    #[test]
    fn constant_load_does_not_oscillate() {
        let policy = ScalingPolicy::default();
        let is_monotonic = |steps: &[usize]| steps.is_sorted() || steps.iter().rev().is_sorted();
        for (start, pipelines, tenths) in
            (1..9).flat_map(|a| (0..45).flat_map(move |b| (0..60).map(move |c| (a, b, c))))
        {
            let busy_workers = f64::from(tenths) / 10.0;
            let cluster = |workers: &usize| {
                Some(policy.wanted(&ClusterLoad { workers: *workers, pipelines, busy_workers, ..Default::default() }).0)
            };
            let pipeline = |workers: &usize| {
                Some(PipelineDemand { workers: *workers as u16, busy_workers, lag_ms: None }.wanted(1, 16).into())
            };
            for step in [&cluster as &dyn Fn(&usize) -> Option<usize>, &pipeline] {
                let steps: Vec<usize> = std::iter::successors(Some(start), step).take(12).collect();
                assert!(is_monotonic(&steps), "{pipelines} pipelines, {busy_workers} busy: {steps:?}");
            }
        }
    }

    #[test]
    fn spikes_are_ignored() {
        let mut stabilizer = ScalingStabilizer::default();
        let mut target = |second: u64, wanted| stabilizer.target(second * 1000, 3, wanted, Duration::from_secs(60));
        assert!((0..1000).all(|second| target(second, if second % 100 < 59 { 9 } else { 1 }) == 3));
        assert_eq!([target(1000, 9), target(1030, 5), target(1060, 9)], [3, 3, 5]);
        assert_eq!([target(2000, 1), target(2299, 1), target(2300, 1)], [3, 3, 2]);
    }
}

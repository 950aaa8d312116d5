//! The time that a pipeline needs to restore its state after a failover, measured or estimated from its size.

use super::views::newest;
use crate::coordinator::liveness_report::ClusterHealth;
use rarog_api::types::{PlacementView, RestoreTime};
use rarog_api::wire::RestoredState;
use rarog_model::ids::PipelineKey;
use rarog_model::state::PipelineGroup;
use std::collections::BTreeMap;

/// The assumed restore throughput.
const BYTES_PER_SECOND: f64 = 100e6;

/// The minimum estimate, which accounts for connection setup.
const MIN_SECONDS: f64 = 0.1;

/// A measurement stays valid until the state has grown by this factor.
const GROWTH: u64 = 2;

fn restore_time(bytes: u64, restored: Option<RestoredState>) -> RestoreTime {
    let measured = restored.map_or(0.0, |restored| restored.took_ms as f64 / 1e3);
    let is_estimate = restored.is_none_or(|restored| bytes > restored.bytes.saturating_mul(GROWTH));
    let estimate = (bytes as f64 / BYTES_PER_SECOND).max(MIN_SECONDS);
    RestoreTime { seconds: if is_estimate { estimate.max(measured) } else { measured }, is_estimate }
}

/// The restore times of all pipelines that workers report.
pub struct RestoreTimes<'h>(BTreeMap<&'h PipelineKey, (u64, RestoreTime)>);

impl RestoreTimes<'_> {
    /// Uses the latest report for each pipeline, even from a worker that has failed.
    pub fn of(health: &ClusterHealth) -> RestoreTimes<'_> {
        let mut times: BTreeMap<&PipelineKey, (u64, RestoreTime)> = BTreeMap::new();
        for worker in health.workers.values() {
            for of in worker.metrics.pipelines.iter().filter(|of| of.checkpoint_bytes > 0) {
                if times.get(&of.pipeline).is_none_or(|(age_ms, _)| worker.age_ms < *age_ms) {
                    let time = restore_time(of.checkpoint_bytes, of.restored);
                    times.insert(&of.pipeline, (worker.age_ms, time));
                }
            }
        }
        RestoreTimes(times)
    }

    pub fn get(&self, pipeline: &PipelineKey) -> Option<RestoreTime> {
        self.0.get(pipeline).map(|(_, time)| *time)
    }

    /// Adds restore times to the checkpoints of a group's placements, which must be in the order of [`newest`].
    pub fn add(&self, group: &PipelineGroup, placements: &mut [PlacementView]) {
        for ((key, _), placement) in newest(group).zip(placements) {
            if let Some(checkpoint) = &mut placement.checkpoint {
                checkpoint.restore = self.get(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurement_is_used_until_state_outgrows_it() {
        let restored = |bytes, took_ms| Some(RestoredState { bytes, took_ms });
        for (bytes, restored, seconds, is_estimate) in [
            (1_000, None, 0.1, true),
            (500_000_000, None, 5.0, true),
            (500_000_000, restored(400_000_000, 2_500), 2.5, false),
            (500_000_000, restored(100_000_000, 2_500), 5.0, true),
            (500_000_000, restored(100_000_000, 7_500), 7.5, true),
        ] {
            assert_eq!(restore_time(bytes, restored), RestoreTime { seconds, is_estimate }, "{bytes} {restored:?}");
        }
    }
}

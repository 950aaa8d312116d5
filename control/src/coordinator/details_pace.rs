//! Decides which heartbeats carry per-pipeline metrics and which may be brief.

use rarog_api::wire::{DETAILS_INTERVAL, FEW_PIPELINES};
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct DetailsPace {
    /// The number of pipelines in the last detailed report.
    pub pipelines: usize,
    /// When details were last due.
    last: Option<Instant>,
}

impl DetailsPace {
    /// Returns whether this heartbeat may be brief. If not, restarts the interval.
    pub fn may_be_brief(&mut self, now: Instant) -> bool {
        // Allow for heartbeat jitter.
        let is_recent = self.last.is_some_and(|last| now.saturating_duration_since(last) < DETAILS_INTERVAL * 9 / 10);
        let is_brief = is_recent && self.pipelines > FEW_PIPELINES;
        self.last = if is_brief { self.last } else { Some(now) };
        is_brief
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_throttled_for_many_pipelines() {
        for (pipelines, expected) in
            [(FEW_PIPELINES, vec![0, 1, 2, 3, 4, 5, 6, 7, 8]), (FEW_PIPELINES + 1, vec![0, 4, 8])]
        {
            let mut pace = DetailsPace { pipelines, last: None };
            let began = Instant::now();
            let detailed: Vec<u32> =
                (0..9).filter(|ping| !pace.may_be_brief(began + DETAILS_INTERVAL * *ping / 4)).collect();
            assert_eq!(detailed, expected);
        }
    }
}

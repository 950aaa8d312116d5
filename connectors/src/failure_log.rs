//! Rate-limited reporting of request failures and recoveries.
//!
//! Invariant: there are at most two reports per [`REPORT_INTERVAL`], and failure reports count the suppressed failures.

use crate::io_threads::may_block;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The shortest time between two reports of failures.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A rate-limited report on failing requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TroubleReport<'r> {
    /// Requests are failing and being retried.
    Failing {
        /// The reason for the latest failure.
        reason: &'r str,
        /// The number of failures since the last report.
        attempts: u64,
    },
    /// Requests succeed again.
    Over,
}

/// Called when requests start to fail, periodically while they fail, and when they recover. May block.
pub type TroubleHook = Box<dyn Fn(TroubleReport<'_>) + Send + Sync>;

/// Failures since the last report.
pub(crate) struct FailureLog {
    state: Mutex<FailureCount>,
    hook: TroubleHook,
}

#[derive(Default)]
struct FailureCount {
    failed: u64,
    last_report: Option<Instant>,
    /// Whether the latest report was a failure report.
    open: bool,
}

impl FailureLog {
    pub(crate) fn new(hook: TroubleHook) -> FailureLog {
        FailureLog { state: Mutex::default(), hook }
    }

    /// Records a failed request that will be retried.
    pub(crate) fn record_failure(&self, reason: &str) {
        self.record_failure_at(reason, Instant::now());
    }

    fn record_failure_at(&self, reason: &str, now: Instant) {
        let mut state = self.state.lock();
        state.failed += 1;
        if state.last_report.is_some_and(|said| now.duration_since(said) < REPORT_INTERVAL) {
            return;
        }
        let attempts = std::mem::take(&mut state.failed);
        (state.last_report, state.open) = (Some(now), true);
        drop(state);
        may_block(|| (self.hook)(TroubleReport::Failing { reason, attempts }));
    }

    /// Records a successful request.
    pub(crate) fn record_success(&self) {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.open) {
            drop(state);
            may_block(|| (self.hook)(TroubleReport::Over));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn rate_limits_reports_and_counts_failures() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let of_hook = reports.clone();
        let hook = move |report: TroubleReport<'_>| of_hook.lock().push(format!("{report:?}"));
        let trouble = FailureLog::new(Box::new(hook));
        let start = Instant::now();
        for tenth in 0..=100 {
            trouble.record_failure_at("no", start + REPORT_INTERVAL / 100 * tenth);
            trouble.record_success();
        }
        let failing = |attempts: u64| format!("{:?}", TroubleReport::Failing { reason: "no", attempts });
        assert_eq!(*reports.lock(), [failing(1), "Over".into(), failing(100), "Over".into()]);
    }
}

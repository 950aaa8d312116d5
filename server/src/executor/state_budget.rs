//! Enforces a pipeline's state size limit.
//!
//! ```text
//!  too large ──> pauses its input ──┬── state expires without input ─────────> resumes below 90 % of the limit
//!                                   └── it needs events, or never expires ───> fails, and names the operator
//! ```
//! Window state and similar state expires without input only if events use arrival time. If they carry their own
//! timestamps, advancing time would make the paused events late.
//!
//! Pure: sizes and time are arguments.

use rarog_dataflow::observe::gauge::OperatorCounts;
use rarog_lang::plan::{Op, Plan};
use std::time::{Duration, Instant};

/// A paused pipeline resumes below this fraction of the limit.
const RESUME_THRESHOLD: f64 = 0.9;
/// The grace period before failing: in-flight work may free some state, and the size is an estimate until it is
/// measured again.
const SETTLING: Duration = Duration::from_secs(3);

/// The origin of the limit.
#[derive(Clone, Debug, PartialEq)]
pub enum LimitSource {
    /// The setting `max_state`.
    Setting,
    /// The worker is short of memory, as the message describes.
    Worker(String),
}

/// The action required by a pipeline's state size.
#[derive(Clone, Debug, PartialEq)]
pub enum BudgetVerdict {
    /// Keep running.
    Continue,
    /// Pause the input, for the given reason.
    Pause(String),
    /// Fail the pipeline, for the given reason.
    Fail(String),
}

/// A pipeline's serialized state size, plus the memory of its views.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateSizes {
    pub all: u64,
    /// The size of the state that never expires.
    kept: u64,
    /// The largest operator overall, and the largest with non-expiring state.
    largest: [Option<(u64, String)>; 2],
}

impl StateSizes {
    /// Computes the sizes from the operators' counters.
    pub fn new(plan: &Plan, counts: &[OperatorCounts]) -> StateSizes {
        let mut sizes = StateSizes::default();
        let has_ttl = plan.tables().any(|(.., table)| table.ttl.is_some());
        for ((id, node), count) in (0..).zip(&plan.nodes).zip(counts) {
            let Some(bytes) = count.state_bytes else { continue };
            let is_endless = matches!(&node.op, Op::Sequence(sequence) if sequence.longest_run().is_none());
            // A table keeps past versions only for its lookups.
            let has_past = || plan.nodes.iter().any(|of| matches!(of.op, Op::Lookup(_)) && of.inputs[1] == id);
            let is_kept = match node.op {
                Op::Table(_) | Op::View(_) => !has_ttl && !has_past(),
                _ => is_endless || !node.op.uses_watermark(),
            };
            sizes.all += bytes;
            sizes.kept += if is_kept { bytes } else { 0 };
            let stream = plan.streams.get(node.stream as usize).map_or("", |stream| &stream.name);
            let name = || format!("the {} of stream {stream}", node.op.properties().kind.name());
            for largest in sizes.largest.iter_mut().take(if is_kept { 2 } else { 1 }) {
                if largest.as_ref().is_none_or(|(most, _)| *most < bytes) {
                    *largest = Some((bytes, name()));
                }
            }
        }
        sizes
    }

    fn largest(&self, of_kept: bool) -> String {
        let largest = self.largest[usize::from(of_kept)].as_ref();
        largest.map_or_else(String::new, |(bytes, name)| format!("{name} has {}", megabytes(*bytes)))
    }
}

#[derive(Debug, Default)]
pub struct StateBudget {
    limit: Option<(u64, LimitSource)>,
    /// When the input was paused.
    paused_since: Option<Instant>,
}

impl StateBudget {
    /// Creates a budget with an optional limit.
    pub fn new(max_state: Option<u64>) -> StateBudget {
        StateBudget { limit: max_state.map(|bytes| (bytes, LimitSource::Setting)), paused_since: None }
    }

    pub fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// Returns whether the input is paused.
    pub fn is_paused(&self) -> bool {
        self.paused_since.is_some()
    }

    /// Returns whether the limit comes from the worker's memory pressure.
    pub fn is_bounded_by_worker(&self) -> bool {
        matches!(self.limit, Some((_, LimitSource::Worker(_))))
    }

    /// Sets or clears the worker's limit. When it is cleared, `max_state` applies again.
    pub fn bound(&mut self, by_worker: Option<(u64, String)>, max_state: Option<u64>) {
        let by_worker = by_worker.map(|(bytes, reason)| (bytes, LimitSource::Worker(reason)));
        self.limit = by_worker.or(max_state.map(|bytes| (bytes, LimitSource::Setting)));
    }

    /// Checks the state against the limit. `is_by_arrival` is whether the pipeline's clocks advance without events, or
    /// `None` before the first event.
    pub fn check(&mut self, sizes: &StateSizes, is_by_arrival: Option<bool>, now: Instant) -> BudgetVerdict {
        let Some((limit, source)) = self.limit.clone() else {
            self.paused_since = None;
            return BudgetVerdict::Continue;
        };
        let least = if self.paused_since.is_some() { (limit as f64 * RESUME_THRESHOLD) as u64 } else { limit };
        let is_kept = sizes.kept > least;
        if sizes.all <= least || (is_by_arrival.is_none() && !is_kept) {
            self.paused_since = None;
            return BudgetVerdict::Continue;
        }
        let paused_since = *self.paused_since.get_or_insert(now);
        let taken = match &source {
            LimitSource::Setting => {
                format!("its state uses {} and is limited to {} (max_state)", megabytes(sizes.all), megabytes(limit))
            }
            LimitSource::Worker(reason) => format!("{reason}; its state uses {}", megabytes(sizes.all)),
        };
        let is_settled = now.saturating_duration_since(paused_since) >= SETTLING;
        if is_settled && (is_kept || is_by_arrival != Some(true)) {
            let reason = if is_kept { ", which does not expire" } else { "" };
            let hint = match source {
                LimitSource::Setting => "raise its limit (max_state)",
                LimitSource::Worker(_) => "give the worker more memory (--max-memory sets its limit)",
            };
            return BudgetVerdict::Fail(format!(
                "it ran out of memory: {taken}; {}{reason}; {hint}, or use shorter windows or fewer keys",
                sizes.largest(is_kept)
            ));
        }
        BudgetVerdict::Pause(format!(
            "its input is paused until some of its state expires: {taken}; {}",
            sizes.largest(false)
        ))
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / (1 << 20) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_lang::compile::{CompileOptions, compile};

    const TEXT: &str = "event R:\n    k: str\nstream W = R.partition_by(k).window(1m).aggregate(k, n: count())\n\
                        stream C = R.partition_by(k).aggregate(k, n: count())\n";

    /// Sizes of the window and the running aggregate, MiB.
    fn sizes(window: u64, running: u64) -> StateSizes {
        let plan = compile(TEXT, &CompileOptions::default()).plan.expect("it compiles");
        let of = |op: &Op| match op {
            Op::Window { .. } => Some(window << 20),
            Op::AggregateRunning { .. } => Some(running << 20),
            _ => None,
        };
        let counts: Vec<OperatorCounts> =
            plan.nodes.iter().map(|node| OperatorCounts { state_bytes: of(&node.op), ..Default::default() }).collect();
        StateSizes::new(&plan, &counts)
    }

    #[test]
    fn pauses_until_state_expires() {
        let mut budget = StateBudget::new(Some(100 << 20));
        let start = Instant::now();
        let mut check = |window, running, after| {
            budget.check(&sizes(window, running), Some(true), start + Duration::from_secs(after))
        };
        assert_eq!(check(60, 40, 0), BudgetVerdict::Continue);
        let BudgetVerdict::Pause(reason) = check(70, 40, 1) else { panic!("it is too large") };
        assert!(
            reason.contains(
                "uses 110.0 MiB and is limited to 100.0 MiB (max_state); the window of stream W has 70.0 MiB"
            ),
            "{reason}"
        );
        assert!(matches!(check(55, 40, 100), BudgetVerdict::Pause(_)), "it would soon be too large again");
        assert_eq!(check(20, 40, 101), BudgetVerdict::Continue);
        assert_eq!(check(55, 40, 102), BudgetVerdict::Continue);
    }

    #[test]
    fn non_expiring_state_fails_with_operator_name() {
        let mut budget = StateBudget::new(Some(100 << 20));
        let start = Instant::now();
        assert!(
            matches!(budget.check(&sizes(1, 110), Some(true), start), BudgetVerdict::Pause(_)),
            "some may be under way"
        );
        let BudgetVerdict::Fail(reason) = budget.check(&sizes(1, 110), Some(true), start + SETTLING) else {
            panic!("it stays")
        };
        assert!(reason.contains("the aggregate of stream C has 110.0 MiB, which does not expire"), "{reason}");
        // Events with their own timestamps would be late if the window closed without them.
        let mut budget = StateBudget::new(Some(100 << 20));
        assert!(matches!(budget.check(&sizes(110, 1), Some(false), start), BudgetVerdict::Pause(_)));
        let BudgetVerdict::Fail(reason) = budget.check(&sizes(110, 1), Some(false), start + SETTLING) else {
            panic!("it stays")
        };
        assert!(reason.contains("the window of stream W has 110.0 MiB; raise its limit (max_state)"), "{reason}");
        assert_eq!(
            budget.check(&sizes(110, 1), None, start),
            BudgetVerdict::Continue,
            "nothing is known of its events"
        );
        assert!(
            matches!(budget.check(&sizes(1, 110), None, start), BudgetVerdict::Pause(_)),
            "whatever its events are"
        );
    }

    #[test]
    fn worker_limit_applies_until_cleared() {
        let mut budget = StateBudget::new(None);
        let start = Instant::now();
        assert_eq!(budget.check(&sizes(900, 1), Some(true), start), BudgetVerdict::Continue);
        budget.bound(Some((800 << 20, "the worker uses 86 % of what it may".into())), None);
        let BudgetVerdict::Pause(reason) = budget.check(&sizes(900, 1), Some(true), start) else {
            panic!("it is the largest")
        };
        assert!(reason.contains("the worker uses 86 % of what it may; its state uses 901.0 MiB"), "{reason}");
        budget.bound(None, None);
        assert!(!budget.is_limited());
        assert_eq!(budget.check(&sizes(900, 1), Some(true), start), BudgetVerdict::Continue);
    }
}

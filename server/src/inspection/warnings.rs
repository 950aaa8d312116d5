//! Finds what has recently gone wrong in a pipeline that keeps running.

use parking_lot::Mutex;
use rarog_api::types::{CertificateNotice, Check, ReportedWarning};
use rarog_api::wire::PipelineMetrics;
use rarog_connectors::connector::Incident;
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::incidents::RECENT;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);
/// Input that no stream reads is reported if it is all of the input, and at least this many records.
const MIN_UNREAD: u64 = 10;
/// Outputs that wait for this long are reported.
const MAX_OUTPUT_LAG: Duration = Duration::from_secs(30);
/// Warnings are sent with heartbeats.
const MAX_INCIDENTS: usize = 8;

#[derive(Clone, Copy, Default)]
struct FaultCounts {
    records: u64,
    late: u64,
    late_rows: u64,
    dead_letters: u64,
    undeliverable: u64,
    unread: u64,
    dropped_runs: u64,
    sequence_gaps: u64,
    voided: u64,
    split_keys: u64,
    lost_sessions: u64,
    maybe_repeated: u64,
}

/// Samples of a pipeline's counters.
#[derive(Default)]
pub struct RecentFaults(Mutex<FaultSamples>);

#[derive(Default)]
struct FaultSamples {
    /// The newest sample that is no longer recent.
    base: FaultCounts,
    recent: VecDeque<(Instant, FaultCounts)>,
}

impl RecentFaults {
    pub fn warnings(&self, pipeline: &LivePipeline, metrics: &PipelineMetrics) -> Vec<ReportedWarning> {
        let env = pipeline.env();
        let counts = FaultCounts {
            records: metrics.events_in,
            late: env.counters.late.load(Ordering::Relaxed),
            late_rows: env.counters.late_rows.load(Ordering::Relaxed),
            dead_letters: metrics.dead_letters,
            undeliverable: pipeline.undeliverable(),
            unread: env.counters.no_reader.load(Ordering::Relaxed),
            dropped_runs: env.counters.run_dropped.load(Ordering::Relaxed),
            sequence_gaps: env.counters.sequence_gaps.load(Ordering::Relaxed),
            voided: env.counters.voided.load(Ordering::Relaxed),
            split_keys: env.counters.split_keys.load(Ordering::Relaxed),
            lost_sessions: metrics.connectors.iter().map(|of| of.sessions_lost).sum(),
            maybe_repeated: metrics.connectors.iter().map(|of| of.messages_maybe_repeated).sum(),
        };
        let incidents = pipeline.incidents();
        let incidents = incidents.into_iter().filter_map(|(endpoint, incident)| {
            let (check, text) = match incident {
                Incident::InputGap(text) => (Check::InputGap, text),
                Incident::LostOutputs(text) => (Check::LostOutputs, text),
                Incident::Impaired(text) => (Check::Impaired, text),
                Incident::ClockJump(text) => (Check::ClockJump, text),
                Incident::LaggingKey(text) => (Check::LaggingKey, text),
                Incident::Refusing(text) => (Check::Undeliverable, text),
                Incident::Recovered | Incident::Accepting => return None,
            };
            Some(ReportedWarning {
                check,
                is_problem: check == Check::Undeliverable,
                detail: without_url_secrets(&pipeline.redact(&format!("{endpoint}: {text}"))),
            })
        });
        let mut of_counts = self.of_counts(counts, Instant::now());
        let unread = of_counts.iter_mut().find(|warning| warning.check == Check::UnreadInput);
        if let Some((warning, first)) = unread.zip(env.counters.unread.get()) {
            warning.detail += &format!(". The first: {}", pipeline.redact(first));
        }
        let histories = pipeline.history_progress.lines().into_iter();
        let histories = histories.map(|detail| ReportedWarning { check: Check::History, detail, is_problem: false });
        let lags = pipeline.lagging_sinks(MAX_OUTPUT_LAG).into_iter();
        let lags = lags.map(|detail| ReportedWarning { check: Check::OutputLag, detail, is_problem: false });
        let certificates = pipeline.certificates.iter().filter_map(|(connector, expiry)| {
            let CertificateNotice { text, is_expired } = CertificateNotice::of(expiry.seconds_left()?)?;
            let detail = format!("that of connector {connector} {text}");
            Some(ReportedWarning { check: Check::Certificates, detail, is_problem: is_expired })
        });
        histories.chain(incidents.take(MAX_INCIDENTS)).chain(of_counts).chain(lags).chain(certificates).collect()
    }

    fn of_counts(&self, counts: FaultCounts, now: Instant) -> Vec<ReportedWarning> {
        let FaultSamples { base, recent } = &mut *self.0.lock();
        while let Some((_, old)) = recent.front().filter(|(at, _)| now - *at >= RECENT) {
            *base = *old;
            recent.pop_front();
        }
        if recent.back().is_none_or(|(at, _)| now - *at >= SAMPLE_INTERVAL) {
            recent.push_back((now, counts));
        }
        let growth = |count: fn(&FaultCounts) -> u64| count(&counts).saturating_sub(count(base));
        let records = growth(|of| of.records);
        let late = growth(|of| of.late);
        let undeliverable = growth(|counts| counts.undeliverable);
        let unread = Some(growth(|of| of.unread)).filter(|unread| *unread >= records.max(MIN_UNREAD));
        let found = [
            (Check::InputGap, growth(|of| of.lost_sessions), "sessions that the broker does not have"),
            (Check::InputGap, growth(|of| of.sequence_gaps), "gaps in Sparkplug sequence numbers"),
            (Check::InputGap, growth(|of| of.voided), "absences, unmatched records and empty windows dropped in a gap"),
            (Check::SplitKeys, growth(|of| of.split_keys), "sampled records whose key was in another partition before"),
            (Check::DroppedRuns, growth(|of| of.dropped_runs), "partial matches dropped at a limit"),
            (Check::Duplicates, growth(|of| of.maybe_repeated), "exactly-once outputs that were sent again in doubt"),
            (Check::LateRecords, late, "late records"),
            (Check::LateRows, growth(|of| of.late_rows), "late table changes"),
            (Check::DeadLetters, growth(|of| of.dead_letters).saturating_sub(late + undeliverable), "dead letters"),
            (Check::Undeliverable, undeliverable, "undeliverable outputs"),
            (Check::UnreadInput, unread.unwrap_or(0), "records of a type that no stream reads"),
        ];
        let minutes = RECENT.as_secs() / 60;
        let warning = |(check, count, what)| ReportedWarning {
            check,
            is_problem: false,
            detail: format!("{what}: {count}, with {records} records read in the last {minutes} minutes"),
        };
        found.into_iter().filter(|(_, count, _)| *count > 0).map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_recent_dead_letter_is_reported() {
        let faults = RecentFaults::default();
        let start = Instant::now();
        let checks = |records, late, dead_letters, after| -> Vec<Check> {
            let counts = FaultCounts { records, late, dead_letters, ..FaultCounts::default() };
            faults.of_counts(counts, start + after).into_iter().map(|warning| warning.check).collect()
        };
        assert_eq!(checks(1000, 0, 0, Duration::ZERO), []);
        assert_eq!(checks(1000, 1, 1, Duration::ZERO), [Check::LateRecords]);
        assert_eq!(checks(1000, 50, 200, SAMPLE_INTERVAL), [Check::LateRecords, Check::DeadLetters]);
        assert_eq!(checks(1000, 50, 200, SAMPLE_INTERVAL + RECENT), []);
        assert_eq!(checks(9000, 50, 201, 2 * RECENT), [Check::DeadLetters]);
    }

    #[test]
    fn unread_input_is_reported_only_if_no_recent_record_is_read() {
        let faults = RecentFaults::default();
        let start = Instant::now();
        let is_reported = |records, unread, after| {
            !faults.of_counts(FaultCounts { records, unread, ..FaultCounts::default() }, start + after).is_empty()
        };
        assert!(!is_reported(9, 9, Duration::ZERO));
        assert!(is_reported(10, 10, Duration::ZERO));
        assert!(!is_reported(1000, 999, SAMPLE_INTERVAL));
        assert!(is_reported(1010, 1009, SAMPLE_INTERVAL + RECENT));
    }
}

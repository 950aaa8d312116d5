//! Exact accounting of numbered readings, per phase and pipeline.
//!
//! The collector is never cleared: a reading belongs to the phase that numbered it, regardless of when its output
//! arrives. The rows are a pure function of the published readings and the received outputs.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A killed broker may lose confirmed readings that it received this shortly before the kill.
pub const BROKER_LOSS_WINDOW: Duration = Duration::from_secs(1);

/// A published reading.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// The phase that numbered it.
    pub phase: usize,
    /// The target pipeline.
    pub input: usize,
    /// Whether the reading should produce an output.
    pub hot: bool,
    /// When it was published.
    pub at: Instant,
}

/// A received output.
#[derive(Debug, Clone)]
pub struct Output {
    /// The number of its reading.
    pub number: u64,
    /// Its `rarog-id`; empty without one.
    pub id: String,
    /// When it arrived.
    pub at: Instant,
}

/// The inputs of the accounting.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Indexed by reading number.
    pub readings: Vec<Reading>,
    /// Numbers of readings that the generator had to publish again.
    pub republished: BTreeSet<u64>,
    /// In order of arrival.
    pub outputs: Vec<Output>,
    /// The end time of each finished phase.
    pub ends: BTreeMap<usize, Instant>,
    /// When the broker was killed.
    pub broker_kills: Vec<Instant>,
}

/// The outcome of one phase's readings for one pipeline.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Row {
    /// Number of expected outputs.
    pub expected: usize,
    /// Expected outputs that arrived during the phase.
    pub received: usize,
    /// Expected outputs that never arrived.
    pub lost: usize,
    /// Expected outputs that arrived in a later phase.
    pub late: usize,
    /// Duplicate outputs with a new id.
    pub repeated: usize,
    /// Duplicate outputs with an id already delivered, which consumers can deduplicate.
    pub known: usize,
    /// Outputs that arrived after the output of a later reading.
    pub disordered: usize,
    /// Readings that a killed broker lost after confirming them, or received twice because it had not confirmed them.
    pub broker: usize,
    /// Outputs that no published reading explains.
    pub invented: usize,
    /// The longest wait for a due output, in ms.
    pub gap_ms: u64,
}

impl Row {
    /// Returns whether no output was lost, late, duplicated or spurious.
    pub fn is_exact(&self) -> bool {
        self.lost + self.late + self.repeated + self.invented == 0
    }

    /// Merges two rows.
    pub fn and(mut self, other: &Row) -> Row {
        self.expected += other.expected;
        self.received += other.received;
        self.lost += other.lost;
        self.late += other.late;
        self.repeated += other.repeated;
        self.known += other.known;
        self.disordered += other.disordered;
        self.broker += other.broker;
        self.invented += other.invented;
        self.gap_ms = self.gap_ms.max(other.gap_ms);
        self
    }
}

/// Per-pipeline state while scanning the outputs.
#[derive(Default)]
struct ScanState {
    highest: Option<u64>,
    last: Option<Instant>,
}

impl Ledger {
    /// Computes the rows, keyed by phase and pipeline.
    pub fn rows(&self) -> BTreeMap<(usize, usize), Row> {
        let mut rows: BTreeMap<(usize, usize), Row> = BTreeMap::new();
        for reading in self.readings.iter().filter(|reading| reading.hot) {
            rows.entry((reading.phase, reading.input)).or_default().expected += 1;
        }
        let mut ids: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
        let mut scan: BTreeMap<usize, ScanState> = BTreeMap::new();
        for output in &self.outputs {
            let Some(reading) = self.readings.get(output.number as usize) else {
                rows.entry((0, 0)).or_default().invented += 1;
                continue;
            };
            let row = rows.entry((reading.phase, reading.input)).or_default();
            if !reading.hot {
                row.invented += 1;
                continue;
            }
            let known = ids.entry(output.number).or_default();
            if !known.is_empty() {
                if !known.insert(&output.id) && !output.id.is_empty() {
                    row.known += 1;
                } else if self.republished.contains(&output.number) {
                    row.broker += 1;
                } else {
                    row.repeated += 1;
                }
                continue;
            }
            known.insert(&output.id);
            self.first(reading, output, scan.entry(reading.input).or_default(), row);
        }
        let missing =
            self.readings.iter().enumerate().filter(|(number, of)| of.hot && !ids.contains_key(&(*number as u64)));
        for (_, reading) in missing {
            let row = rows.entry((reading.phase, reading.input)).or_default();
            if self.is_in_broker_loss_window(reading) {
                row.broker += 1;
            } else {
                row.lost += 1;
            }
        }
        rows
    }

    /// Records the first output of a reading.
    fn first(&self, reading: &Reading, output: &Output, scan: &mut ScanState, row: &mut Row) {
        match self.ends.get(&reading.phase) {
            Some(end) if output.at > *end => row.late += 1,
            _ => row.received += 1,
        }
        row.disordered += usize::from(scan.highest.is_some_and(|highest| highest > output.number));
        scan.highest = scan.highest.max(Some(output.number));
        let due = scan.last.map_or(reading.at, |last| last.max(reading.at));
        row.gap_ms = row.gap_ms.max(output.at.saturating_duration_since(due).as_millis() as u64);
        scan.last = Some(output.at);
    }

    fn is_in_broker_loss_window(&self, reading: &Reading) -> bool {
        self.broker_kills.iter().any(|kill| reading.at <= *kill && *kill - reading.at <= BROKER_LOSS_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(readings: &[(usize, bool, u64)], outputs: &[(u64, &str, u64)]) -> Ledger {
        let base = Instant::now();
        let at = |ms: u64| base + Duration::from_millis(ms);
        Ledger {
            readings: readings
                .iter()
                .map(|(phase, hot, ms)| Reading { phase: *phase, input: 1, hot: *hot, at: at(*ms) })
                .collect(),
            outputs: outputs
                .iter()
                .map(|(number, id, ms)| Output { number: *number, id: (*id).into(), at: at(*ms) })
                .collect(),
            ends: BTreeMap::from([(0, at(1000))]),
            ..Ledger::default()
        }
    }

    #[test]
    fn readings_count_toward_publishing_phase() {
        let of_two = ledger(
            &[(0, true, 0), (0, true, 10), (0, false, 20), (1, true, 1100)],
            &[(0, "a", 5), (1, "b", 1200), (3, "c", 1210)],
        );
        let rows = of_two.rows();
        let first = Row { expected: 2, received: 1, late: 1, gap_ms: 1190, ..Row::default() };
        assert_eq!(rows[&(0, 1)], first);
        assert_eq!(rows[&(1, 1)], Row { expected: 1, received: 1, gap_ms: 10, ..Row::default() });
        assert!(!first.is_exact());
    }

    #[test]
    fn duplicates_are_classified_by_id() {
        let repeated = ledger(
            &[(0, true, 0), (0, true, 0)],
            &[(1, "b", 1), (0, "a", 2), (0, "a", 3), (0, "x", 4), (1, "", 5), (1, "", 6)],
        );
        let row = repeated.rows()[&(0, 1)];
        assert_eq!((row.known, row.repeated, row.disordered, row.lost), (1, 3, 1, 0));
    }

    #[test]
    fn broker_faults_are_counted_separately() {
        let mut of_broker =
            ledger(&[(0, true, 0), (0, true, 1500), (0, true, 3000)], &[(2, "a", 3001), (2, "b", 3002)]);
        of_broker.broker_kills.push(of_broker.readings[0].at + Duration::from_millis(2000));
        of_broker.republished.insert(2);
        let row = of_broker.rows()[&(0, 1)];
        assert_eq!((row.lost, row.broker, row.repeated), (1, 2, 0));
    }

    #[test]
    fn spurious_outputs_are_counted() {
        let rows = ledger(&[(0, false, 0)], &[(0, "a", 1), (7, "b", 1)]).rows();
        assert_eq!((rows[&(0, 1)].invented, rows[&(0, 0)].invented), (1, 1));
    }
}

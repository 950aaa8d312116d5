//! The layout and faults of a case, and the steps that a runner executes.

use super::input::{Record, RecordKind};
use super::{Case, FIRST_EVENT};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub workers: usize,
    pub threads: usize,
    pub chunk_rows: Option<usize>,
    pub checkpoint_seconds: u64,
    /// The in-flight window of an MQTT session.
    pub window: usize,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout { workers: 1, threads: 1, chunk_rows: None, checkpoint_seconds: 60, window: 1_000 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shutdown {
    /// A graceful stop with a final checkpoint.
    Stop,
    Crash,
    /// The pipeline stops, and then runs without sources.
    Pause,
}

/// Publishers are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkFault {
    /// All connectors are down.
    CommonOutage,
    Outage {
        connector: usize,
    },
    /// Only the connection that reads this partition is down.
    Disconnect {
        topic: usize,
        partition: usize,
    },
    /// Its unit stays connected, but delivers nothing.
    Stall {
        topic: usize,
        partition: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DisturbanceKind {
    Restart(Shutdown, Layout),
    Network(NetworkFault),
}

/// A restart or network fault. Only disturbances of different kinds overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disturbance {
    pub at: i64,
    pub duration: i64,
    pub kind: DisturbanceKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The pipeline processes all that it can, and then the wall clock advances to this time.
    Advance(i64),
    /// The pipeline processes all that it can, and then these records arrive together.
    Publish(Vec<Record>),
    Start(Layout),
    Shutdown(Shutdown),
    /// Begins or ends a fault.
    Network(Option<NetworkFault>),
    Record,
}

impl Case {
    pub fn layouts(&self) -> impl Iterator<Item = Layout> {
        let later = self.disturbances.iter().filter_map(|disturbance| match disturbance.kind {
            DisturbanceKind::Restart(_, layout) => Some(layout),
            DisturbanceKind::Network(_) => None,
        });
        std::iter::once(self.layout).chain(later)
    }

    pub fn change_layouts(&mut self, change: fn(&mut Layout)) {
        change(&mut self.layout);
        for disturbance in &mut self.disturbances {
            if let DisturbanceKind::Restart(_, layout) = &mut disturbance.kind {
                change(layout);
            }
        }
    }

    /// Returns the case as one thread runs it without a fault.
    pub fn undisturbed(&self) -> Case {
        Case { layout: Layout::default(), disturbances: Vec::new(), recorded_from: None, ..self.clone() }
    }

    pub fn is_distributed(&self) -> bool {
        self.layouts().any(|layout| layout.workers > 1)
    }

    /// After the last step, the pipeline is running and connected.
    pub fn steps(&self) -> Vec<Step> {
        let mut timed: Vec<(i64, Step)> = self.bursts().into_iter().map(|(at, of)| (at, Step::Publish(of))).collect();
        timed.push((self.start, Step::Start(self.layout)));
        for &Disturbance { at, duration, kind } in &self.disturbances {
            let steps = match kind {
                DisturbanceKind::Restart(shutdown, layout) => [Step::Shutdown(shutdown), Step::Start(layout)],
                DisturbanceKind::Network(fault) => [Step::Network(Some(fault)), Step::Network(None)],
            };
            timed.extend([at, at + duration].into_iter().zip(steps));
        }
        timed.extend(self.recorded_from.map(|at| (at, Step::Record)));
        timed.sort_by_key(|(at, _)| *at);
        let mut steps = Vec::new();
        for simultaneous in timed.chunk_by(|one, next| one.0 == next.0) {
            steps.push(Step::Advance(simultaneous[0].0));
            steps.extend(simultaneous.iter().map(|(_, step)| step.clone()));
        }
        steps
    }

    /// Groups the merged records by the time at which they are published.
    fn bursts(&self) -> Vec<(i64, Vec<Record>)> {
        let mut bursts: Vec<(i64, Vec<Record>)> = Vec::new();
        let mut last_times = BTreeMap::new();
        let mut clock = 0;
        let mut open_until = -1;
        for record in self.merged() {
            if self.has_gap && self.is_historical(&record) {
                continue;
            }
            if record.kind != RecordKind::InitialRow {
                clock = record.usable_time().unwrap_or(0).max(clock).max(FIRST_EVENT);
            }
            match bursts.last_mut().filter(|_| clock <= open_until) {
                Some((at, records)) => {
                    *at = clock;
                    records.push(record);
                }
                None => {
                    bursts.push((clock, vec![record]));
                    open_until = clock + self.burst;
                }
            }
            if record.kind == RecordKind::Valid {
                let last = last_times.insert(self.split_unit(&record), clock).unwrap_or(self.start);
                // Later records could overtake it on another worker while its unit still counts as idle.
                if clock + self.burst - last >= self.idle_of(record.topic) {
                    open_until = -1;
                }
            }
        }
        bursts
    }
}

//! What a host gives a run, and reads while it runs.

use super::route::is_broadcast;
use super::{CounterSample, Counters, EmissionPace, StreamCounts};
use crate::observe::alarms::AlarmUpdates;
use crate::observe::gauge::{Gauges, OperatorCounts};
use crate::observe::trace::{Retention, Tracer};
use crate::state::snapshot::SnapshotRequests;
use crate::state::spill::RunSpill;
use crate::table::Tables;
use crate::table::fetched::TableFetchers;
use rarog_plan::input_end::InputEnd;
use rarog_plan::plan::{NodeId, Plan};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

#[derive(Debug, Default)]
pub struct RunEnvironment {
    pub counters: Counters,
    pub warned: GivenWarnings,
    /// Per-node metrics.
    pub gauges: Gauges,
    /// Throttles the input if functions emit many records.
    pub pace: Arc<EmissionPace>,
    /// Overrides the size of [slices](crate::order::slice).
    pub slice_rows: Option<usize>,
    /// The rows of the run's tables and views.
    pub tables: Arc<Tables>,
    /// Set before the run starts, for the tables whose source is asked when a lookup misses.
    pub fetchers: OnceLock<TableFetchers>,
    /// Where keys go that exceed the memory budget.
    pub spill: Arc<RunSpill>,
    /// Set for a replay that explains results.
    pub tracer: Option<Tracer>,
    /// In a replay that is only about some keys: by node, their hashes. The other keys are not read from the disk.
    pub wanted_keys: BTreeMap<NodeId, Vec<u64>>,
    /// Set for a live run whose input is kept for such a replay.
    pub retention: Option<Arc<Retention>>,
    /// Whether outputs have ids, so that operators keep the [causes](crate::batch::RowCause) of rows.
    pub has_ids: bool,
    pub end: InputEnd,
    /// Set for a live run that lists its alarms.
    pub alarms: Option<Arc<AlarmUpdates>>,
    /// The snapshots with which recordings start.
    pub snapshots: SnapshotRequests,
    /// Setting it fails the run before its next chunk.
    pub abort_reason: OnceLock<String>,
}

/// The warnings that a run gives only once.
#[derive(Debug, Default)]
pub struct GivenWarnings {
    /// Whether a sum has warned about a null term.
    pub null_term: AtomicBool,
    /// Whether `.alarm` has warned about a record far behind the watermark.
    pub lagging_alarm: AtomicBool,
}

impl RunEnvironment {
    pub fn new(plan: &Plan) -> RunEnvironment {
        let streams = plan.streams.iter().map(|_| StreamCounts::default()).collect();
        RunEnvironment {
            counters: Counters { streams, ..Counters::default() },
            gauges: Gauges::new(plan),
            pace: Arc::new(EmissionPace::new(plan)),
            ..RunEnvironment::default()
        }
    }

    /// Returns the current values of a process other than the first.
    pub fn sample(&self, plan: &Plan) -> CounterSample {
        let mut operators = self.gauges.counts();
        for (counts, _) in operators.iter_mut().zip(&plan.nodes).filter(|(_, node)| is_broadcast(&node.op)) {
            *counts = OperatorCounts { busy_ns: counts.busy_ns, ..OperatorCounts::default() };
        }
        CounterSample { totals: self.counters.totals().map(|total| total.load(Ordering::Relaxed)).collect(), operators }
    }

    /// Adds what another process has counted between two samples.
    pub fn add(&self, before: &CounterSample, now: &CounterSample) {
        for (index, (total, value)) in self.counters.totals().zip(&now.totals).enumerate() {
            total.fetch_add(value.wrapping_sub(before.totals.get(index).copied().unwrap_or(0)), Ordering::Relaxed);
        }
        for (node, counts) in (0..).zip(&now.operators) {
            self.gauges.add(node, &before.operators.get(node as usize).copied().unwrap_or_default(), counts);
        }
    }
}

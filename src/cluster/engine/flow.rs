//! Lets people look into the pipelines of an engine.

use super::{LiveEngine, event_time, probe, recording};
use rarog_control::model::ids::PipelineKey;
use rarog_control::worker::{
    CallDurations, CheckpointPauses, FlowObserver, FoundRows, OperatorFlow, OutputWatch, PipelineFlow, RecordFilter,
    RowRequest,
};
use rarog_dataflow::rt::{Gauges, OperatorCounts};
use rarog_dataflow::table::QueryResult;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// What the clock of flows counts from.
static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);

impl LiveEngine {
    fn passed(&self, pipeline: &PipelineKey, read: fn(&Gauges) -> Vec<OperatorCounts>) -> Option<PipelineFlow> {
        let live = self.0.supervisor(pipeline)?.pipeline()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let pauses = live.checkpoint_pauses();
        let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let [lookup_misses, enrich_failures] = live.misses();
        Some(PipelineFlow {
            lookup_misses,
            enrich_failures,
            plan: live.plan().clone(),
            at_ns: ns(BEGAN.elapsed()),
            events_in: live.records(),
            events_out: live.outputs(),
            dead_letters: live.dead_letters(),
            checkpoint_pauses: CheckpointPauses {
                spent: CallDurations { times: pauses.times, ns: ns(pauses.sum) },
                median_ns: ns(pauses.median),
                p99_ns: ns(pauses.p99),
            },
            operators: read(live.gauges()).iter().map(operator).collect(),
            table_rows: live
                .plan()
                .tables()
                .filter_map(|(node, name, _)| Some((name.clone(), live.tables().count(node)?)))
                .collect(),
            event_times: event_time::of_streams(live.plan(), &live.intake().clock_statuses(), now),
        })
    }
}

impl FlowObserver for LiveEngine {
    fn flow(&self, pipeline: &PipelineKey) -> Option<PipelineFlow> {
        self.passed(pipeline, Gauges::read)
    }

    fn counts(&self, pipeline: &PipelineKey) -> Option<PipelineFlow> {
        self.passed(pipeline, Gauges::counts)
    }

    fn rows(&self, pipeline: &PipelineKey, request: &RowRequest) -> Option<Result<FoundRows, String>> {
        let live = self.0.supervisor(pipeline)?.pipeline()?;
        let (node, ..) = live.plan().tables().find(|(_, name, _)| **name == request.table)?;
        let is_loading = live.intake().is_loading();
        let found = live.tables().query(node, &request.key, request.offset, request.limit)?;
        Some(found.map(|QueryResult { rows, total }| FoundRows { rows, total, is_loading }))
    }

    fn look(&self, pipeline: &PipelineKey, glance: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>> {
        let live = self.0.supervisor(pipeline)?.pipeline()?;
        if glance.raw {
            return Some(Ok(recording::record(&live.intake())));
        }
        Some(probe::look(live.plan(), live.gauges(), glance))
    }
}

fn operator(passed: &OperatorCounts) -> OperatorFlow {
    OperatorFlow {
        events_received: passed.taken,
        events_emitted: passed.given,
        batches: passed.chunks,
        processing_time_ns: passed.busy_ns,
        queue_time_ns: passed.waited_ns,
        state_bytes: passed.state_bytes,
    }
}

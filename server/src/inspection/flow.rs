//! Reads a running pipeline's counters, table rows and live records.

use super::{alarms, event_time, probe, recording};
use rarog_api::types::{EndpointRole, EndpointState, Moment, PartitionLag, StreamClock};
use rarog_api::wire::PipelineLoad;
use rarog_connectors::connector::ConnectionState;
use rarog_control::worker::{
    CallDurations, CheckpointPauses, EndpointFlow, FoundRows, OperatorFlow, OutputWatch, PipelineFlow, RecordFilter,
    RowRequest,
};
use rarog_dataflow::observe::gauge::{Gauges, OperatorCounts};
use rarog_dataflow::table::QueryResult;
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::run::status::EndpointStatus;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The origin of the monotonic sample times.
static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);

fn unix_ns() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()).unwrap_or(i64::MAX)
}

/// Returns a pipeline's statistics, reading the operator counters with `counts`.
pub fn read(live: &LivePipeline, counts: fn(&Gauges) -> Vec<OperatorCounts>) -> PipelineFlow {
    let pauses = live.checkpoint_pauses();
    let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let [lookup_misses, enrich_failures] = live.misses();
    let [missing_cells, sequence_gaps] = live.input_gaps();
    let ends = live.ends();
    PipelineFlow {
        partitions: ends.iter().flat_map(partitions).collect(),
        connections: ends.iter().map(connection).collect(),
        spread: None,
        missing_cells,
        skipped_values: live.env().counters.skipped_values.load(std::sync::atomic::Ordering::Relaxed),
        trailing_disorder: live.env().counters.trailing_disorder.load(std::sync::atomic::Ordering::Relaxed),
        rounded_numbers: live.env().counters.rounded_numbers.load(std::sync::atomic::Ordering::Relaxed),
        unscored: live.env().counters.unscored.load(std::sync::atomic::Ordering::Relaxed),
        sequence_gaps,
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
        operators: counts(live.gauges()).iter().map(operator).collect(),
        table_rows: live
            .plan()
            .tables()
            .filter_map(|(node, name, _)| Some((name.clone(), live.tables().count(node)?)))
            .collect(),
        ignored_removals: live
            .plan()
            .tables()
            .filter(|(.., table)| !table.is_view)
            .map(|(node, name, _)| (name.clone(), live.tables().ignored_removals(node)))
            .collect(),
        event_times: stream_clocks(live),
    }
}

fn stream_clocks(live: &LivePipeline) -> Vec<StreamClock> {
    let watermark = |node| live.gauges().watermark(node);
    let mut clocks = event_time::stream_clocks(live.plan(), watermark, &live.intake().clock_statuses(), unix_ns());
    let mut tolerances = BTreeMap::new();
    for (id, node) in (0..).zip(&live.plan().nodes) {
        let known = tolerances.entry(&*live.plan().streams[node.stream as usize].name).or_insert(0);
        *known = live.gauges().tolerance(id).unsigned_abs().div_ceil(1_000_000).max(*known);
    }
    for clock in &mut clocks {
        clock.tolerance_ms = tolerances.get(&*clock.stream).copied().filter(|tolerance| *tolerance > 0);
        if live.is_backpressured() {
            clock.quiet_ms = None;
        }
    }
    clocks
}

fn connection(end: &EndpointStatus) -> EndpointFlow {
    let (state, error) = match &end.state {
        ConnectionState::Connected => (EndpointState::Connected, None),
        ConnectionState::Connecting => (EndpointState::Connecting, None),
        ConnectionState::Closed => (EndpointState::Closed, None),
        ConnectionState::Disconnected(reason) => (EndpointState::Disconnected, Some(reason.clone())),
        ConnectionState::Failed(error) => (EndpointState::Disconnected, Some(error.to_string())),
    };
    EndpointFlow {
        connector: end.name.connector.clone(),
        role: if end.name.is_source { EndpointRole::Source } else { EndpointRole::Sink },
        state,
        error: error.map(|error| without_url_secrets(&error)),
        pending_outputs: end.pending,
    }
}

fn partitions(end: &EndpointStatus) -> impl Iterator<Item = PartitionLag> {
    end.partitions.iter().map(|of| PartitionLag {
        connector: end.name.connector.to_string(),
        topic: of.id.topic.to_string(),
        partition: of.id.partition,
        offset: of.offset,
        lag: of.lag,
        skipped: of.skipped,
    })
}

/// Returns the totals reported to coordinators for the placement with this epoch. Does not measure the state size.
pub fn load(live: &LivePipeline, epoch: u64) -> PipelineLoad {
    let operators = live.gauges().counts();
    let total = |size: fn(OperatorFlow) -> Option<u64>| {
        operators.iter().map(operator).filter_map(size).reduce(u64::saturating_add)
    };
    let unix_ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let clocks = stream_clocks(live);
    let (lag_ms, quiet_ms) = event_time::lag(&clocks);
    PipelineLoad {
        at_ms: BEGAN.elapsed().as_millis() as u64 + 1,
        epoch,
        busy_us: operators.iter().map(|of| of.busy_ns).sum::<u64>() / 1000,
        lag_ms,
        quiet_ms,
        tolerance_ms: clocks.iter().filter_map(|clock| clock.tolerance_ms).max(),
        state_bytes: total(|of| of.state_bytes),
        resident_bytes: total(|of| of.resident_bytes),
        spilled_bytes: total(|of| of.spilled_bytes),
        checkpoint: live.last_checkpoint().map(|(at, bytes)| (unix_ms(at), bytes)),
        alarms: alarms::counts(live),
    }
}

/// Queries a table. Returns `None` if the table does not exist yet.
pub fn rows(live: &LivePipeline, request: &RowRequest) -> Option<Result<FoundRows, String>> {
    let (node, ..) = live.plan().tables().find(|(_, name, _)| **name == request.table)?;
    let is_loading = live.intake().is_loading();
    let found = live.tables().query(node, &request.key, request.offset, request.limit)?;
    Some(found.map(|QueryResult { rows, total }| FoundRows { rows, total, is_loading }))
}

/// Starts a tap or a recording.
pub fn open_tap(live: &LivePipeline, filter: &RecordFilter) -> Result<Box<dyn OutputWatch>, String> {
    if filter.raw || filter.recording.is_some() {
        return Ok(recording::record(live, filter));
    }
    probe::attach(live.plan(), live.gauges(), filter)
}

fn operator(passed: &OperatorCounts) -> OperatorFlow {
    OperatorFlow {
        events_received: passed.taken,
        events_emitted: passed.given,
        batches: passed.chunks,
        processing_time_ns: passed.busy_ns,
        queue_time_ns: passed.waited_ns,
        state_bytes: passed.state_bytes,
        resident_bytes: passed.state_bytes.map(|_| passed.footprint.resident),
        spilled_bytes: passed.state_bytes.map(|_| passed.footprint.spilled),
        last_emitted: passed.last_given.map(|ns| Moment(ns as u64 / 1_000_000)),
    }
}

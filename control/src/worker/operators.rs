//! Per-stream operator metrics.
//!
//! Operators are labeled by kind only, because their text is part of the program, and reading that requires an API key.

use super::{CheckpointPauses, OperatorFlow, PipelineFlow};
use rarog_api::exposition::{CallDurations, counter, gauge, labels, summary, summary_with_quantiles};
use rarog_api::types::PartitionLag;
use rarog_lang::plan::{Node, Op, Plan, Stream};

pub struct RunningPipeline<'a> {
    pub group: &'a str,
    pub name: &'a str,
    pub flow: PipelineFlow,
}

/// Renders the operator metrics.
pub fn text(pipelines: &[RunningPipeline]) -> String {
    [
        summary(
            "varpulis_processing_latency_seconds",
            "Age of a batch when the last operator of a stream has processed it.",
            pipelines.iter().flat_map(RunningPipeline::ages),
        ),
        summary(
            "varpulis_operator_latency_seconds",
            "Processing time per batch, by operator kind.",
            pipelines.iter().flat_map(RunningPipeline::work),
        ),
        counter(
            "varpulis_pattern_matches_total",
            "Pattern matches found by a stream.",
            pipelines.iter().flat_map(RunningPipeline::matches),
        ),
        counter(
            "rarog_lookup_misses_total",
            "Records dropped by lookups because no row matched.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.lookup_misses)),
        ),
        counter(
            "rarog_enrich_failures_total",
            "Records for which .enrich received no response.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.enrich_failures)),
        ),
        counter(
            "rarog_unscored_total",
            "Records that got null from .score, because an input was null or invalid.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.unscored)),
        ),
        counter(
            "rarog_skipped_values_total",
            "Non-null values that an aggregate function skipped, because they were not numbers.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.skipped_values)),
        ),
        counter(
            "rarog_trailing_out_of_order_total",
            "Records that were out of order for a trailing aggregate, or whose range may have expired.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.trailing_disorder)),
        ),
        counter(
            "rarog_csv_missing_cells_total",
            "CSV cells such as n/a that were read as null.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.missing_cells)),
        ),
        counter(
            "rarog_rounded_numbers_total",
            "Numbers that were read as floats and lost digits.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.rounded_numbers)),
        ),
        counter(
            "rarog_sparkplug_sequence_gaps_total",
            "Gaps in the sequence numbers of Sparkplug edge nodes.",
            pipelines.iter().map(|it| (it.labels(&[]), it.flow.sequence_gaps)),
        ),
        gauge(
            "rarog_table_rows",
            "Rows of a table or view.",
            usize::max,
            pipelines
                .iter()
                .flat_map(|it| it.flow.table_rows.iter().map(|(table, rows)| (it.labels(&[("table", table)]), *rows))),
        ),
        counter(
            "rarog_table_ignored_removals_total",
            "Removals that a table ignored because they were older than the row.",
            pipelines.iter().flat_map(|it| {
                it.flow.ignored_removals.iter().map(|(table, count)| (it.labels(&[("table", table)]), *count))
            }),
        ),
        gauge(
            "rarog_partition_lag",
            "Records of a partition that wait to be read.",
            u64::max,
            pipelines.iter().flat_map(|it| it.by_partition(|of| of.lag)),
        ),
        counter(
            "rarog_partition_records_skipped_total",
            "Records of a partition that the server deleted before they were read.",
            pipelines.iter().flat_map(|it| it.by_partition(|of| of.skipped)),
        ),
        summary_with_quantiles(
            "rarog_checkpoint_pause_seconds",
            "Time for which a checkpoint pauses a pipeline.",
            pipelines.iter().filter(|it| it.has_paused()).map(|it| (it.labels(&[]), it.flow.checkpoint_pauses.spent)),
            pipelines.iter().filter(|it| it.has_paused()).flat_map(RunningPipeline::pauses),
        ),
    ]
    .concat()
}

impl RunningPipeline<'_> {
    fn by_partition(&self, value: fn(&PartitionLag) -> u64) -> impl Iterator<Item = (String, u64)> {
        self.flow.partitions.iter().map(move |of| {
            let own = [("connector", &*of.connector), ("topic", &*of.topic), ("partition", &of.partition.to_string())];
            (self.labels(&own), value(of))
        })
    }

    fn labels(&self, own: &[(&str, &str)]) -> String {
        labels(own.iter().copied().chain([("group", self.group), ("pipeline", self.name)]))
    }

    fn ages(&self) -> Vec<(String, CallDurations)> {
        let plan = &self.flow.plan;
        let age = |stream: &Stream| {
            let last = plan.nodes.get(stream.node as usize)?;
            let of = self.flow.operators.get(stream.node as usize)?;
            let spent = CallDurations { times: of.batches, ns: of.queue_time_ns + of.processing_time_ns };
            // How long a batch waits to be decoded is not measured.
            let is_measured = is_timed(last) && !matches!(last.op, Op::Input(_));
            is_measured.then(|| (self.labels(&[("stream", &stream.name)]), spent))
        };
        plan.streams.iter().filter_map(age).collect()
    }

    fn work(&self) -> Vec<(String, CallDurations)> {
        let work = |(node, of): (&Node, &OperatorFlow)| {
            let own = [("stream", stream(&self.flow.plan, node)?), ("operator", node.op.properties().kind.name())];
            let spent = CallDurations { times: of.batches, ns: of.processing_time_ns };
            is_timed(node).then(|| (self.labels(&own), spent))
        };
        self.flow.plan.nodes.iter().zip(&self.flow.operators).filter_map(work).collect()
    }

    fn has_paused(&self) -> bool {
        self.flow.checkpoint_pauses.spent.times > 0
    }

    fn pauses(&self) -> [(String, f64); 2] {
        let CheckpointPauses { median_ns, p99_ns, .. } = self.flow.checkpoint_pauses;
        [("0.5", median_ns), ("0.99", p99_ns)]
            .map(|(quantile, ns)| (self.labels(&[("quantile", quantile)]), ns as f64 / 1e9))
    }

    fn matches(&self) -> Vec<(String, u64)> {
        let found = |(node, of): (&Node, &OperatorFlow)| {
            let is_pattern = matches!(node.op, Op::Sequence(_));
            let own = [("stream", stream(&self.flow.plan, node).filter(|_| is_pattern)?)];
            Some((self.labels(&own), of.events_emitted))
        };
        self.flow.plan.nodes.iter().zip(&self.flow.operators).filter_map(found).collect()
    }
}

/// Late-record operators only forward records and are not timed.
fn is_timed(node: &Node) -> bool {
    !matches!(node.op, Op::Late { .. })
}

/// Returns the name of an operator's stream, or the event type for an input.
fn stream<'p>(plan: &'p Plan, node: &Node) -> Option<&'p str> {
    match node.op {
        Op::Input(input) => plan.inputs.get(input as usize).map(|input| &*input.event),
        _ => plan.streams.get(node.stream as usize).map(|stream| &*stream.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn metrics_match_operator_counters() {
        let text = "stream Pair = A as a -> B as b\n    .within(1m)\n    .emit(x: a.x)\nstream Big = A\n    .where(x > 1)\n    .where(y > 1)\n";
        let plan = rarog_lang::compile::compile(text, &Default::default()).plan.expect("it compiles");
        let of = OperatorFlow {
            events_emitted: 7,
            batches: 2,
            processing_time_ns: 500_000_000,
            queue_time_ns: 1_000_000_000,
            ..OperatorFlow::default()
        };
        let spent = CallDurations { times: 3, ns: 12_000_000 };
        let flow = PipelineFlow {
            operators: vec![of; plan.nodes.len()],
            plan: Arc::new(plan),
            checkpoint_pauses: CheckpointPauses { spent, median_ns: 4_000_000, p99_ns: 5_000_000 },
            ..PipelineFlow::default()
        };
        // Two replicas.
        let page = super::text(&[0, 1].map(|_| RunningPipeline { group: "g", name: "p", flow: flow.clone() }));
        let of_pipeline = r#"group="g",pipeline="p""#;
        for line in [
            format!("varpulis_processing_latency_seconds_sum{{stream=\"Pair\",{of_pipeline}}} 3"),
            format!("varpulis_processing_latency_seconds_count{{stream=\"Pair\",{of_pipeline}}} 4"),
            format!("varpulis_operator_latency_seconds_sum{{stream=\"A\",operator=\"source\",{of_pipeline}}} 1"),
            format!("varpulis_operator_latency_seconds_sum{{stream=\"Pair\",operator=\"pattern\",{of_pipeline}}} 1"),
            format!("varpulis_pattern_matches_total{{stream=\"Pair\",{of_pipeline}}} 14"),
            format!("rarog_checkpoint_pause_seconds_count{{{of_pipeline}}} 6"),
            format!("rarog_checkpoint_pause_seconds{{quantile=\"0.99\",{of_pipeline}}} 0.005"),
        ] {
            assert_eq!(page.lines().filter(|it| *it == line).count(), 1, "{line}\n{page}");
        }
        assert!(!page.contains("varpulis_pattern_matches_total{stream=\"Big\""), "{page}");
    }
}

//! A worker's Prometheus metrics.

use super::PlacedPipeline;
use rarog_api::exposition::{counter, gauge, labels};
use rarog_api::types::{AlarmCounts, ConnectorHealth};
use rarog_api::wire::{PipelineLoad, PipelineMetrics, WorkerMetrics};
use rarog_model::ids::PipelineKey;

/// Renders the pipeline and worker metrics for `/metrics`.
pub fn text(metrics: &WorkerMetrics, placed: &[PlacedPipeline], connected: bool, pressure: f64) -> String {
    let mut text = of_pipelines(metrics, &|pipeline| group(placed, pipeline));
    let loses = |placed: &&PlacedPipeline| placed.plan.remembers_records();
    // Checkpointed state is replicated to other workers, so only in-memory state is at risk.
    let at_risk = placed.iter().filter(loses).map(|it| (&*it.group_name, &*it.pipeline.name, it.is_in_memory));
    text += &lost_at_kill(at_risk);
    let help = "1 if the worker is connected to a coordinator.";
    text += &gauge("rarog_coordinator_connected", help, u64::min, unlabeled(connected.into()));
    let help = "Fill level of the fullest queue of injected events.";
    text + &gauge("varpulis_queue_pressure_ratio", help, f64::max, unlabeled(pressure))
}

/// Returns a pipeline's group name, which is empty for standalone pipelines.
pub fn group<'p>(placed: &'p [PlacedPipeline], pipeline: &PipelineKey) -> &'p str {
    let found = placed.iter().find(|placed| placed.pipeline == *pipeline);
    found.map_or("", |placed| &*placed.group_name)
}

/// Renders the pipeline and connector metrics. `group` maps a pipeline to its group name.
pub fn of_pipelines<'g>(metrics: &WorkerMetrics, group: &dyn Fn(&PipelineKey) -> &'g str) -> String {
    let labels = |own: &[(&str, &str)], of: &PipelineMetrics| {
        labels(own.iter().copied().chain([("group", group(&of.pipeline)), ("pipeline", &*of.pipeline.name)]))
    };
    let by_pipeline = |value: fn(&PipelineMetrics) -> u64| {
        let sample = |of: &PipelineMetrics| (labels(&[("stream", &of.pipeline.name)], of), value(of));
        metrics.pipelines.iter().map(sample).collect::<Vec<_>>()
    };
    let by_connector = |value: fn(&ConnectorHealth) -> u64| {
        let of_pipeline = |of: &PipelineMetrics| {
            let sample = |connector: &ConnectorHealth| {
                let own = [("connector", &*connector.connector_name), ("type", &*connector.connector_type)];
                (labels(&own, of), value(connector))
            };
            of.connectors.iter().map(sample).collect::<Vec<_>>()
        };
        metrics.pipelines.iter().flat_map(of_pipeline).collect::<Vec<_>>()
    };
    let of_load = |value: fn(&PipelineLoad) -> Option<f64>| {
        let samples = metrics.pipelines.iter().filter_map(|of| Some((labels(&[], of), value(&of.load)?)));
        samples.collect::<Vec<_>>()
    };
    let lag = of_load(|of| Some(of.lag_ms? as f64 / 1e3));
    let state = of_load(|of| Some(of.state_bytes? as f64));
    let resident = of_load(|of| Some(of.resident_bytes? as f64));
    let spilled = of_load(|of| Some(of.spilled_bytes? as f64));
    let sum = |one: f64, other: f64| one + other;
    let alarms = metrics.pipelines.iter().filter_map(|of| Some((of, of.load.alarms?))).flat_map(|(of, counts)| {
        let AlarmCounts { raised, acknowledged, cleared, shelved } = counts;
        [("raised", raised), ("acknowledged", acknowledged), ("cleared", cleared), ("shelved", shelved)]
            .map(|(state, count)| (labels(&[("state", state)], of), count))
    });
    let running = unlabeled(u64::from(metrics.pipelines_running));
    let letters = "Dead letters: events that were unreadable, late or rejected.";
    let connected = by_connector(|of| of.connected.into());
    let of_lost = "Input sessions that the broker has lost, with the messages that waited in them.";
    let of_refused = "Outputs that Prometheus has refused after a restart or retry, because it has later samples.";
    let sent = by_connector(|of| of.messages_sent);
    let repeated = by_connector(|of| of.messages_maybe_repeated);
    let of_repeated = "Exactly-once outputs that may have been delivered twice because the broker lost its session.";
    [
        counter("varpulis_events_total", "Records received.", unlabeled(metrics.events_processed)),
        gauge("varpulis_active_streams", "Running pipelines.", u64::max, running),
        counter("varpulis_events_processed", "Records received by a pipeline.", by_pipeline(|of| of.events_in)),
        counter("varpulis_output_events_total", "Records output by a pipeline.", by_pipeline(|of| of.events_out)),
        counter("varpulis_dlq_events_total", letters, by_pipeline(|of| of.dead_letters)),
        // Use the minimum, so that a single disconnected replica is visible.
        gauge("varpulis_connector_health", "1: connected.", u64::min, connected),
        counter("rarog_connector_sessions_lost_total", of_lost, by_connector(|of| of.sessions_lost)),
        counter("varpulis_connector_events_sent", "Messages sent and confirmed.", sent),
        counter("rarog_connector_events_maybe_repeated_total", of_repeated, repeated),
        counter("rarog_connector_refused_repeats_total", of_refused, by_connector(|of| of.refused_repeats)),
        gauge("rarog_pipeline_lag_seconds", "How far the event time is behind the wall clock.", f64::max, lag),
        gauge("rarog_pipeline_state_bytes", "Serialized size of the operator state.", sum, state),
        gauge("rarog_pipeline_resident_bytes", "Estimated memory of the operator state.", sum, resident),
        gauge("rarog_pipeline_spilled_bytes", "Disk space of the spilled operator state.", sum, spilled),
        gauge("rarog_alarms", "Listed alarms by state.", u64::saturating_add, alarms),
    ]
    .concat()
}

/// Renders, for each stateful pipeline, whether killing the process would lose its state.
pub fn lost_at_kill<'n>(pipelines: impl Iterator<Item = (&'n str, &'n str, bool)>) -> String {
    let sample = |(group, pipeline, is_lost)| (labels([("group", group), ("pipeline", pipeline)]), u64::from(is_lost));
    let help = "1 if the pipeline keeps state in memory, which is lost if this process is killed.";
    gauge("rarog_state_lost_at_kill", help, u64::max, pipelines.map(sample))
}

/// A value without labels.
fn unlabeled<V>(value: V) -> [(String, V); 1] {
    [(String::new(), value)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    fn replica(number: u16, connected: bool) -> PipelineMetrics {
        let connector = ConnectorHealth {
            connector_name: "a\"b".into(),
            connector_type: "mqtt".into(),
            connected,
            last_error: None,
            messages_received: 1,
            messages_sent: 4,
            messages_maybe_repeated: 5,
            refused_repeats: 7,
            sessions_lost: 2,
            seconds_since_last_message: 0,
        };
        PipelineMetrics {
            events_in: 2,
            events_out: 1,
            dead_letters: 3,
            connectors: vec![connector],
            ..PipelineMetrics::new(PipelineKey::new(Uuid::nil(), "p", number))
        }
    }

    #[test]
    fn labels_are_escaped_and_all_families_have_a_type() {
        let metrics = WorkerMetrics {
            events_processed: 2,
            pipelines_running: 1,
            pipelines: [replica(0, true)].into(),
            ..WorkerMetrics::default()
        };
        let text = text(&metrics, &[], true, 0.5);
        assert!(
            text.contains("varpulis_connector_health{connector=\"a\\\"b\",type=\"mqtt\",group=\"\",pipeline=\"p\"} 1")
        );
        assert!(text.contains("varpulis_events_total 2\n"));
        let families = text.lines().filter(|line| line.starts_with("# TYPE")).count();
        assert!(text.contains("varpulis_queue_pressure_ratio 0.5\n"));
        assert_eq!(families, 20, "{text}");
    }

    #[test]
    fn replicas_sum_counters_and_report_worst_health() {
        let pipelines = [replica(0, true), replica(1, false), replica(2, true)].into();
        let text = of_pipelines(
            &WorkerMetrics { events_processed: 6, pipelines_running: 3, pipelines, ..WorkerMetrics::default() },
            &|_| "g",
        );
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let of_pipeline = r#"{stream="p",group="g",pipeline="p"}"#;
        let of_connector = r#"{connector="a\"b",type="mqtt",group="g",pipeline="p"}"#;
        let expected = [
            "varpulis_events_total 6".to_owned(),
            "varpulis_active_streams 3".to_owned(),
            format!("varpulis_events_processed{of_pipeline} 6"),
            format!("varpulis_events_processed_total{of_pipeline} 6"),
            format!("varpulis_output_events_total{of_pipeline} 3"),
            format!("varpulis_dlq_events_total{of_pipeline} 9"),
            format!("varpulis_connector_health{of_connector} 0"),
            format!("rarog_connector_sessions_lost_total{of_connector} 6"),
            format!("varpulis_connector_events_sent{of_connector} 12"),
            format!("varpulis_connector_events_sent_total{of_connector} 12"),
            format!("rarog_connector_events_maybe_repeated_total{of_connector} 15"),
            format!("rarog_connector_refused_repeats_total{of_connector} 21"),
        ];
        assert_eq!(samples, expected);
    }
}

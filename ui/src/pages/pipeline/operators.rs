//! Computes operator load from two samples of a pipeline's counters.

use rarog_api::types::{GraphOperator, OperatorFlow, PipelineGraph};

/// A zero rate is reported only after this long, because windows emit in bursts.
const QUIET_NS: u64 = 3_000_000_000;

/// An operator's current load. Fields are `None` if unknown or not applicable.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OperatorLoad {
    /// Records emitted per second.
    pub per_second: Option<f64>,
    /// Fraction of time spent processing.
    pub busy: Option<f64>,
    /// Average time that input waits before it is processed.
    pub queued_ms: Option<f64>,
    pub state_bytes: Option<u64>,
    /// How far its watermark is behind the clock.
    pub lag_ms: Option<i64>,
    pub quiet_ms: Option<u64>,
}

/// Compares samples of a graph.
pub trait GraphReading {
    /// Returns whether this is a later sample of the same placement.
    fn follows(&self, before: &PipelineGraph) -> bool;

    /// Returns whether events have arrived since `before` but no source has emitted any.
    fn has_read_nothing(&self, before: &PipelineGraph) -> bool;

    /// Returns an operator's load. Rates require an earlier sample of the same placement.
    fn load(&self, id: usize, before: Option<&PipelineGraph>) -> OperatorLoad;
}

impl GraphReading for PipelineGraph {
    fn follows(&self, before: &PipelineGraph) -> bool {
        let batches = |of: &GraphOperator| of.metrics.map(|metrics| metrics.batches);
        let continues = |(now, before): (&GraphOperator, &GraphOperator)| {
            now.operation == before.operation && batches(now) >= batches(before)
        };
        self.at_ns > before.at_ns
            && before.at_ns.is_some()
            && self.operators.len() == before.operators.len()
            && self.operators.iter().zip(&before.operators).all(continues)
    }

    fn has_read_nothing(&self, before: &PipelineGraph) -> bool {
        let mut sources = (0..self.operators.len()).filter(|id| self.operators[*id].stream.is_none());
        self.events_in > before.events_in && sources.all(|id| self.load(id, Some(before)).per_second == Some(0.0))
    }

    fn load(&self, id: usize, before: Option<&PipelineGraph>) -> OperatorLoad {
        let operator = &self.operators[id];
        let mut times = self.event_times.iter().flatten().filter(|_| operator.waits_for_watermark);
        let clock = times.find(|time| Some(&time.stream) == operator.stream.as_ref());
        let load = OperatorLoad {
            lag_ms: clock.and_then(|clock| clock.lag_ms),
            quiet_ms: clock.and_then(|clock| clock.quiet_ms),
            state_bytes: operator.metrics.and_then(|of| of.state_bytes),
            ..OperatorLoad::default()
        };
        let both = before
            .and_then(|before| Some((self.at_ns? - before.at_ns?, operator.metrics?, before.operators[id].metrics?)));
        let Some((passed_ns, now, before)) = both else { return load };
        let delta = |counter: fn(OperatorFlow) -> u64| counter(now).saturating_sub(counter(before)) as f64;
        let batches = delta(|of| of.batches);
        OperatorLoad {
            per_second: Some(delta(|of| of.events_emitted) * 1e9 / passed_ns as f64)
                .filter(|rate| *rate > 0.0 || passed_ns >= QUIET_NS),
            busy: Some(delta(|of| of.processing_time_ns) / passed_ns as f64),
            queued_ms: (batches > 0.0 && operator.stream.is_some())
                .then(|| delta(|of| of.queue_time_ns) / batches / 1e6),
            ..load
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_api::types::StreamClock;
    use serde_json::json;

    fn reading(seconds: u64, batches: u64) -> PipelineGraph {
        let metrics = json!({
            "events_received": 0, "events_emitted": 50 * batches, "batches": batches, "processing_time_ns": 25_000_000 * batches,
            "queue_time_ns": 3_000_000 * batches, "state_bytes": 7,
        });
        let operator = |waits| json!({"id": 0, "stream": "S", "kind": "k", "operation": "o", "inputs": [], "waits_for_watermark": waits, "metrics": metrics});
        let clock = |stream: &str, lag_ms| StreamClock {
            stream: stream.into(),
            lag_ms: Some(lag_ms),
            ..StreamClock::default()
        };
        let reading = json!({
            "nodes": [], "edges": [], "sources": [], "sinks": [], "operators": [operator(true), operator(false)],
            "at_ns": seconds * 1_000_000_000, "event_times": [clock("Other", 1), clock("S", 900)],
        });
        serde_json::from_value(reading).expect("the shape is right")
    }

    #[test]
    fn detects_input_that_no_source_emits() {
        let of = |seconds, batches, events_in| {
            let mut reading = PipelineGraph { events_in: Some(events_in), ..reading(seconds, batches) };
            reading.operators[0].stream = None;
            reading
        };
        assert_eq!(
            [of(5, 5, 9), of(5, 5, 1), of(5, 6, 9), of(2, 5, 9)].map(|now| now.has_read_nothing(&of(1, 5, 1))),
            [true, false, false, false]
        );
    }

    #[test]
    fn load_needs_two_samples_of_same_placement() {
        let before = reading(1, 10);
        let now = reading(3, 30);
        let alone = OperatorLoad { state_bytes: Some(7), lag_ms: Some(900), ..OperatorLoad::default() };
        assert_eq!(now.load(0, None), alone);
        let both = OperatorLoad { per_second: Some(500.0), busy: Some(0.25), queued_ms: Some(3.0), ..alone };
        assert_eq!((now.load(0, Some(&before)), now.load(1, Some(&before)).lag_ms), (both, None));
        assert!(now.follows(&before) && !before.follows(&now) && !reading(4, 2).follows(&now) && !now.follows(&now));
    }
}

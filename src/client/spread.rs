//! The load of each worker of a pipeline, for `top`, `graph --live`, `get` and `status`.

use super::rates::growth;
use super::wording::shown;
use crate::terminal::table;
use rarog_api::types::{HotKey, PipelineSpread, WorkerLoad};
use rarog_api::units::{percent, short, size};
use serde::Serialize;

/// A [`PipelineSpread`] with rates instead of counters.
#[derive(Clone, Serialize)]
pub struct SpreadRates {
    threads: u16,
    workers: Vec<WorkerRates>,
    shortage: Option<String>,
    hot_key: Option<HotKey>,
}

#[derive(Clone, Serialize)]
struct WorkerRates {
    worker: String,
    events_in_per_second: f64,
    /// CPU usage in cores.
    cpu: f64,
    state_bytes: Option<u64>,
}

impl SpreadRates {
    pub fn between(before: Option<&PipelineSpread>, now: &PipelineSpread, passed_ns: f64) -> SpreadRates {
        let rates = |now: &WorkerLoad| {
            let before =
                before.iter().flat_map(|of| &of.workers).find(|of| of.worker_id == now.worker_id).unwrap_or(now);
            WorkerRates {
                worker: now.worker_id.clone(),
                events_in_per_second: growth(before.events_in, now.events_in) / passed_ns * 1e9,
                cpu: growth(before.processing_time_ns, now.processing_time_ns) / passed_ns,
                state_bytes: now.state_bytes,
            }
        };
        let PipelineSpread { threads, workers, shortage, hot_key } = now.clone();
        SpreadRates { threads, workers: workers.iter().map(rates).collect(), shortage, hot_key }
    }
}

/// Renders a table of the workers of these pipelines, and their remarks. It is empty if there are none.
pub fn text<'s>(pipelines: impl IntoIterator<Item = (&'s str, &'s SpreadRates)>) -> String {
    let mut rows = Vec::new();
    let mut remarks = String::new();
    for (pipeline, SpreadRates { threads, workers, shortage, hot_key }) in pipelines {
        rows.extend(workers.iter().map(|of| {
            let taken = short(of.events_in_per_second);
            let state = size(of.state_bytes);
            [pipeline.to_owned(), shown(&of.worker), threads.to_string(), taken, percent(of.cpu), state]
        }));
        remarks.extend(shortage.iter().map(|reason| format!("{pipeline} lacks workers: {}\n", shown(reason))));
        remarks.extend(hot_key.iter().map(|hot| format!("{pipeline} has a hot key: {hot}\n")));
    }
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}{remarks}", table(["PIPELINE", "WORKER", "THREADS", "IN/s", "CPU", "STATE"], &rows))
}

/// Describes in one line each worker's share of the work so far, and its state.
pub fn summary(spread: &PipelineSpread) -> String {
    let total_ns: u64 = spread.workers.iter().map(|of| of.processing_time_ns).sum();
    let worker = |of: &WorkerLoad| {
        let state = of.state_bytes.map(|bytes| format!(", {}", size(Some(bytes)))).unwrap_or_default();
        let share = percent(of.processing_time_ns as f64 / total_ns.max(1) as f64);
        format!("{} ({share} of the work{state})", shown(&of.worker_id))
    };
    let hot_key = spread.hot_key.as_ref().map(|hot| format!("; {hot}")).unwrap_or_default();
    format!("{}{hot_key}", spread.workers.iter().map(worker).collect::<Vec<_>>().join(", "))
}

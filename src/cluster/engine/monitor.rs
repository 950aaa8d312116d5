//! Looks at all pipelines of a worker now and then: whether one of them keeps its thread busy with one part of its input,
//! whether checkpoints cannot be stored, and whether they outgrow the memory.

use super::EngineShared;
use super::memory::{MemoryLimit, MemoryWatch, RELIEF_SHARE, WEIGHING_SHARE};
use super::supervisor::PipelineSupervisor;
use rarog_control::model::state::Phase;
use std::sync::{Arc, Weak};
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(250);
/// An operator that takes longer for a part of the input is said.
pub const LONG_TURN: Duration = Duration::from_secs(3);
/// A checkpoint that could not be stored for longer is said.
pub const OVERDUE: Duration = Duration::from_secs(5);

/// Looks until the engine is gone.
pub(super) async fn watch(shared: Weak<EngineShared>, limit: MemoryLimit) {
    let (mut memory, mut tick) = (MemoryWatch::default(), tokio::time::interval(LOOK));
    loop {
        tick.tick().await;
        let Some(shared) = shared.upgrade() else { return };
        let supervisors: Vec<Arc<PipelineSupervisor>> = shared.held().supervisors.values().cloned().collect();
        supervisors.iter().for_each(|supervisor| supervisor.look_for_trouble());
        let used = limit.used().unwrap_or_default();
        if used < WEIGHING_SHARE {
            memory.judge(used, &[]);
            supervisors.iter().for_each(|supervisor| supervisor.unbound_state());
            continue;
        }
        if used < RELIEF_SHARE {
            supervisors.iter().for_each(|supervisor| supervisor.unbound_state());
        }
        let states: Vec<u64> = supervisors.iter().map(|supervisor| state_bytes(supervisor)).collect();
        if let Some(largest) = memory.judge(used, &states) {
            let used = (used * 100.0).round();
            let why = format!("the worker uses {used} % of its memory limit, and this pipeline has the largest state");
            if supervisors[largest].bound_state(states[largest], why.clone()) {
                continue;
            }
            let reason = format!(
                "it ran out of memory: {why}, {} MiB when serialized; give the worker more memory (--max-memory \
                 sets its limit) or use shorter windows",
                states[largest] >> 20
            );
            supervisors[largest].fail(reason);
        }
    }
}

/// How large the state of a pipeline was when it was last weighed; asks for it to be weighed again. One that has failed has none.
fn state_bytes(supervisor: &PipelineSupervisor) -> u64 {
    if matches!(supervisor.phase(), Phase::Failed { .. }) {
        return 0;
    }
    let open = supervisor.open();
    open.map_or(0, |open| open.pipeline.gauges().read().iter().filter_map(|of| of.state_bytes).sum())
}

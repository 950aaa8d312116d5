//! Stops the pipeline with the largest state before a run exhausts its memory.

use crate::executor::memory::{MEASURE_THRESHOLD, MemoryLimit, MemoryUse};
use rarog_dataflow::run::RunEnvironment;
use rarog_dataflow::state::spill::SpillPool;
use rarog_lang::plan::Plan;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval above [`MEASURE_THRESHOLD`].
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A run needs no reserve for other pipelines or a control plane, so this is higher than for a worker.
const STOP_THRESHOLD: f64 = 0.95;
/// The number of checks for which a stopped pipeline may keep its memory before the next one is stopped.
const RELEASE_CHECKS: u32 = 200;

/// A state below this fraction of the memory is not the cause.
const MINOR_SHARE: u64 = 8;

/// The memory settings of a run, in bytes. `None` selects the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunMemory {
    pub max_memory: Option<u64>,
    pub state_memory: Option<u64>,
}

pub struct GuardedPipeline {
    pub plan: Arc<Plan>,
    pub env: Arc<RunEnvironment>,
}

/// The checks end when it is dropped.
pub struct MemoryGuard {
    _stop: Sender<()>,
}

/// Returns the directory for spilled state without checkpoints. `/tmp` is often in memory.
fn temporary_directory() -> PathBuf {
    let on_disk = Path::new("/var/tmp");
    let is_usable =
        std::env::var_os("TMPDIR").is_none() && rarog_dataflow::state::files::temporary_file_in(on_disk).is_ok();
    if is_usable { on_disk.into() } else { std::env::temp_dir() }
}

impl RunMemory {
    pub fn spill_pool(self, checkpoint_dir: Option<&Path>) -> Arc<SpillPool> {
        let budget = self.state_memory.unwrap_or_else(|| MemoryLimit::of_process(self.max_memory).state_budget());
        SpillPool::new(budget, checkpoint_dir.map_or_else(temporary_directory, Path::to_path_buf))
    }

    pub fn budget_warning(self) -> Option<String> {
        MemoryLimit::of_process(self.max_memory).budget_warning(self.state_memory?)
    }

    /// Returns `None` if this system does not report memory use.
    pub fn guard(self, pipelines: Vec<GuardedPipeline>) -> Option<MemoryGuard> {
        let limit = MemoryLimit::of_process(self.max_memory);
        limit.limit_buffers();
        limit.used()?;
        let (stop, stopped) = channel();
        let watch = move || {
            let mut waiting_checks = 0_u32;
            while let Some(used) = limit.used() {
                let is_high = used.share() >= MEASURE_THRESHOLD;
                for pipeline in pipelines.iter().filter(|_| is_high) {
                    pipeline.env.gauges.read();
                }
                waiting_checks = waiting_checks.saturating_sub(1);
                if used.share() >= STOP_THRESHOLD && waiting_checks == 0 && stop_largest(&pipelines, used) {
                    waiting_checks = RELEASE_CHECKS;
                }
                let interval = if is_high { FAST_CHECK_INTERVAL } else { CHECK_INTERVAL };
                if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        thread::Builder::new().name("memory-guard".into()).spawn(watch).ok()?;
        Some(MemoryGuard { _stop: stop })
    }
}

/// Returns false if no state has been measured.
fn stop_largest(pipelines: &[GuardedPipeline], used: MemoryUse) -> bool {
    let running = pipelines.iter().filter(|pipeline| pipeline.env.abort_reason.get().is_none());
    let operators = running.flat_map(|pipeline| {
        let counts = pipeline.env.gauges.counts().into_iter().zip(&pipeline.plan.nodes);
        counts.map(move |(counts, node)| (counts.footprint.resident, node, pipeline))
    });
    let Some((bytes, node, pipeline)) = operators.filter(|(bytes, ..)| *bytes > 0).max_by_key(|(bytes, ..)| *bytes)
    else {
        return false;
    };
    let (cause, hint) = if bytes < used.bytes / MINOR_SHARE {
        ("the last measured state is a small part of that".to_owned(), "use smaller state or fewer threads")
    } else {
        let operator = node.op.properties().kind.name();
        let stream = &pipeline.plan.streams[node.stream as usize].name;
        (
            format!("the {operator} of stream {stream} has the largest state, at least {} MiB", bytes >> 20),
            if pipeline.plan.can_spill(node) { "lower --state-memory" } else { "use shorter windows or fewer keys" },
        )
    };
    let reason = format!(
        "it ran out of memory: the process uses {} of its {} MiB, and {cause}; give it more memory (--max-memory sets its \
         limit), or {hint}",
        used.bytes >> 20,
        used.limit >> 20,
    );
    pipeline.env.abort_reason.set(reason).is_ok()
}

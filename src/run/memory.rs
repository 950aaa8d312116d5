//! Enforces the memory limit of a run.

use rarog_runtime::support::reporter::Reporter;
use rarog_server::run::{GuardedPipeline, MemoryGuard, RunMemory};

pub fn guard_memory(memory: RunMemory, pipelines: Vec<GuardedPipeline>, reporter: &Reporter) -> Option<MemoryGuard> {
    if let Some(warning) = memory.budget_warning() {
        reporter.report(&format!("warning: {warning}"));
    }
    let guard = memory.guard(pipelines);
    if guard.is_none() && memory.max_memory.is_some() {
        reporter.report("warning: --max-memory is not enforced, because this system does not report memory use");
    }
    guard
}

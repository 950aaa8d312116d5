//! A live run: programs under the supervisor of a worker, without coordinators or a state directory.

mod api;
pub mod host_registry;
mod listener;
mod memory_guard;
pub mod metrics;
mod pipelines;
mod recent_letters;
pub mod session_guard;
mod ui;

pub use listener::{RunListener, RunServer};
pub use memory_guard::{GuardedPipeline, MemoryGuard, RunMemory};
pub use pipelines::{LiveRun, NamedPlan, RunSettings};
pub use ui::UiListener;

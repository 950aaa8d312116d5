//! A live run: programs under the supervisor of a worker, without coordinators.

mod api;
mod folder;
pub mod host_registry;
mod listener;
mod memory_guard;
pub mod metrics;
mod pipelines;
mod replay_socket;
pub mod session_guard;
mod ui;

pub use folder::{Durability, RunFolder, RunStorage};
pub use listener::{RunListener, RunServer};
pub use memory_guard::{GuardedPipeline, MemoryGuard, RunMemory};
pub use pipelines::{LiveRun, NamedPlan, RunSettings};
pub use replay_socket::ReplayServer;
pub use ui::UiListener;

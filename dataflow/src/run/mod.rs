//! What the peers of one run share with each other and with their host.

mod counters;
mod emission_pace;
mod environment;
mod host;
pub(crate) mod layout;
pub mod route;
mod state;
mod unsent;

pub use counters::{CounterSample, Counters, StreamCounts};
pub use emission_pace::EmissionPace;
pub use environment::RunEnvironment;
pub use host::{CompletedChunk, Host, OutputRows, SnapshotPause};
pub use layout::PeerLayout;
pub(crate) use state::{ReceivedCauses, RunStart, SliceCredit};
pub use state::{RunError, RunState};

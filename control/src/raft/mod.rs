//! Replicates the cluster state among coordinators with Raft.
//!
//! ```text
//!   submit ──> submit ──(leader here or there)──> openraft ──> log ──> journal ──> Disk
//!   read   ──> submit ──(ReadIndex)──────────────────┘  │
//!   state, watch <── PublishedState <─ machine <─ apply ┘
//!   peers  <──> routes, net        formation: how a node without a log gets into a cluster
//!                                  leadership: leader tracking and membership reconciliation
//!                                  failure_detector: fast detection of a leader's exit
//! ```
//! openraft is private to this module, and its exact version is pinned.
//!
//! **Simulation.** All nondeterminism comes from [`Seams`](rarog_api::seams::Seams): sockets, disk, wall clock and
//! randomness. [`Flush::Inline`] writes to disk without a thread. Election timeouts come from an RNG that
//! [`Consensus::start`] seeds from `seams.entropy` and that openraft's tasks inherit, so the same entropy produces the
//! same elections. Monotonic time comes from tokio.
//!
//! Invariants: a command returns after it is durable on a majority and applied locally; a read returns after a majority
//! has confirmed the leader (no lease reads); a node that may have lost its stored vote does not vote (`formation.rs`).

mod consensus;
mod failure_detector;
mod formation;
mod identity;
mod journal;
mod leadership;
mod log;
mod machine;
mod members;
mod message;
#[cfg(test)]
mod migration_tests;
mod net;
mod recovery;
mod removal;
mod routes;
mod snapshot;
mod submit;
mod types;

pub use consensus::{Consensus, Leadership, PeerLag, RaftConfig, RaftMetrics, RaftStartError, Timings};
pub use identity::IdentityError;
pub use journal::{Flush, JournalError};
pub use members::MembershipError;
pub use recovery::Recovery;
pub use routes::admin_operations;
pub use submit::{COMMAND_LIMIT_BYTES, DEFAULT_LEADER_TIMEOUT_MS, ReadError, SubmitError};

//! Replicates checkpoints to several workers, so that a pipeline can resume elsewhere when its worker dies.
//!
//! ```text
//!   engine ── keep ──> CheckpointReplicator ──> CopyStore here ─┐
//!                        │              └─ HTTP ─> CopyStore there ─┴─ a majority has it
//!                        └─ Checkpoints ──> coordinator ──> Raft ──> the engine acknowledges its input
//!
//!   next placement ──> newest_checkpoint: queries the workers with copies ──> engine
//! ```
//! An object store can replace the workers' disks. It is then the only holder, and no majority is needed.
//!
//! A checkpoint's content may be split into *segments*: content-addressed blocks that checkpoints share. Each member
//! of a pipeline on several workers stores a *part* of it with holders of its own, before the rest is stored.
//!
//! Invariants: input is acknowledged only when a majority of a checkpoint's holders have it on disk. A worker that was
//! queried for a pipeline's newest checkpoint rejects checkpoints of older placements. Querying a majority therefore
//! finds a checkpoint that covers all acknowledged input.

mod audit;
mod checkpoint_copy;
mod copy_client;
mod copy_routes;
mod copy_store;
mod object_stores;
mod objects;
mod parts;
mod replicator;
mod restore;
mod silent_holders;
mod spilled_segments;
mod store_lanes;
mod zones;

pub use checkpoint_copy::{CheckpointCopy, CheckpointRole, SEGMENT_BYTES, Segment, SegmentId};
pub use copy_client::ReadFailure;
pub use copy_routes::routes;
pub use copy_store::{CopyStore, CopyVerdict};
pub use object_stores::ObjectStores;
pub use objects::ObjectCopies;
pub use replicator::{CheckpointReplicator, ReplicatorParts, Verification};
pub use restore::{FoundCheckpoint, RestoreSources, newest_checkpoint};
pub use spilled_segments::{SegmentSource, SpilledSegments};

/// The replication factor, including the worker that runs the pipeline. Smaller clusters keep fewer copies.
pub(crate) const COPIES: usize = 3;

/// Returns the quorum size for `copies` holders.
fn majority(copies: usize) -> usize {
    copies / 2 + 1
}

pub use audit::CopyWatch;
pub use restore::CheckpointQuery;
pub use restore::FALLBACK_NOTE;
pub use silent_holders::SilentHolders;

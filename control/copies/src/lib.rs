//! Replicates checkpoints to several workers, so that a pipeline can resume elsewhere when its worker dies.
//!
//! ```text
//!   executor ── keep ──> CheckpointReplicator ──> CopyStore here ─┐
//!                        │              └─ HTTP ─> CopyStore there ─┴─ a majority has it
//!                        └─ Checkpoints ──> coordinator ──> Raft ──> the executor acknowledges its input
//!
//!   next placement ──> newest_checkpoint: queries the workers with copies ──> executor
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
pub mod cloud;
mod copy_client;
mod copy_routes;
mod copy_store;
mod keeper;
mod migrate;
mod object_stores;
mod objects;
mod parts;
mod quorum;
mod replicator;
mod restore;
mod sealed;
mod segment;
mod silent_holders;
mod sources;
mod spilled_segments;
mod store_lanes;
mod zones;

pub use audit::CopyWatch;
pub use checkpoint_copy::{CheckpointContent, CheckpointCopy, CheckpointRole};
pub use copy_routes::routes;
pub use copy_store::{CopyStore, CopyVerdict};
pub use keeper::{CheckpointKeeper, CheckpointOutcome};
pub use object_stores::ObjectStores;
pub use objects::ObjectCopies;
pub use quorum::COPIES;
pub use replicator::{CheckpointReplicator, ReplicatorParts, Verification};
pub use restore::{CheckpointQuery, FALLBACK_NOTE, FoundCheckpoint, PreparedPlacement, newest_checkpoint};
pub use segment::{ReadFailure, SEGMENT_BYTES, Segment, SegmentId, SegmentSource, SpilledSegments};
pub use silent_holders::SilentHolders;
pub use sources::RestoreSources;

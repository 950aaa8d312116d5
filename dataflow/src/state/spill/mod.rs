//! Keyed state on disk: immutable sorted runs, which checkpoints share (ADR 46).
//!
//! ```text
//!   operator ── changed keys ──> KeyStore: run, run, run      newest last; merged in steps
//!            <── missing keys ──            └ block, block    sorted pages, an index and a Bloom filter
//!                                               └ segment     up to 4 MiB, identified by its hash
//! ```
//! An entry has the same bytes as in a snapshot. Invariant: results never depend on which keys are on disk.

mod block;
mod deadlines;
mod directory;
mod filter;
mod overflow;
mod pool;
mod run;
mod segment;
mod state;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use block::sort_key;
pub(crate) use deadlines::DeadlineOrder;
pub use directory::SpillDirectory;
pub(crate) use overflow::BinOverflow;
pub(crate) use pool::BudgetShare;
pub use pool::{RunSpill, SpillPool};
pub(crate) use run::{BinSet, SortedRun, for_each_entry};
pub use segment::{
    NO_COPY, ReadError, SEGMENT_BYTES, Segment, SegmentHash, SegmentRange, SegmentSet, SegmentSource, SegmentSpool,
};
pub use state::SpilledState;
pub(crate) use state::{BinContent, HashedKeys, KeyFacts, SpilledPart, StoredKey};
pub(crate) use store::{EntryBatch, KeyStore, StoreSizes};

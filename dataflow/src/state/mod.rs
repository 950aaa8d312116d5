//! What operators hold between chunks: key tables, their snapshots, and the keys that are on disk.

pub(crate) mod arrival;
pub(crate) mod changed_batches;
pub(crate) mod changed_keys;
pub(crate) mod changed_queue;
mod entry_id;
pub(crate) mod expiring_keys;
pub mod files;
pub mod gaps;
pub(crate) mod heap_size;
pub mod key;
pub(crate) mod large_rows;
pub(crate) mod outages;
pub(crate) mod rewrite_round;
pub mod snapshot;
pub(crate) mod sparse;
pub mod spill;
pub mod time;

pub use entry_id::EntryId;

//! The keyed state that operators share: key tables, expiry, spilling, and the tracking of changes for snapshots.

pub(super) mod changed_batches;
pub(crate) mod changed_keys;
pub(super) mod changed_queue;
pub(super) mod cold_keys;
pub(super) mod expiring_keys;
pub(super) mod key;
pub(super) mod key_cache;
pub(super) mod keyed;
mod large_rows;
mod rewrite_round;
pub(super) mod sparse;
pub(super) mod spilling;

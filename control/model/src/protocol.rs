//! The version of what servers send to each other.
//!
//! Invariants: a cluster has servers of at most two releases, this one and the previous one. Workers of this release
//! join once all coordinators run it, so that no coordinator moves a pipeline back to an earlier worker.

/// The protocol of this release.
pub const PROTOCOL: u16 = 9;

/// That of the previous release, which the `migrate` modules convert to.
pub const PREVIOUS_PROTOCOL: u16 = 8;

/// The protocol that is registered for a worker that only sends heartbeats, and gets no pipelines.
pub const MONITORED: u16 = 0;

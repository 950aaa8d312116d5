//! The versions of the protocol between coordinators and workers.

/// The protocol version. A coordinator rejects any other with an error that names both versions.
pub const PROTOCOL: u16 = 2;

/// The minimum version registered for a worker whose hello announces checkpoint storage. Checkpoint frames are sent
/// only to such workers.
pub const CHECKPOINT_PROTOCOL: u16 = 3;

/// The minimum version for a worker that supports rescaling.
pub const RESCALING_PROTOCOL: u16 = 4;

/// The same for a worker that supports [`InstallOrder::routes_records`].
pub const RECORD_ROUTING_PROTOCOL: u16 = 5;

/// The same for a worker that supports [`InstallOrder::parallelism`] and [`InstallOrder::is_paused`].
pub const PARALLELISM_PROTOCOL: u16 = 6;

/// The same for a worker that checks the progress of its sources and sinks, and reports warnings.
pub const HEALTH_PROTOCOL: u16 = 7;

/// The same for a worker that stores and restores checkpoints with spilled segments.
pub const SPILL_PROTOCOL: u16 = 8;

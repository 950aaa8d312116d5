//! How many holders must have a checkpoint.

use std::time::Duration;

/// The replication factor, including the worker that runs the pipeline. Smaller clusters keep fewer copies.
pub const COPIES: usize = 3;

/// Returns the quorum size for `copies` holders.
pub(crate) fn majority(copies: usize) -> usize {
    copies / 2 + 1
}

/// How long to wait for coordinators before the workers proceed without them.
pub(crate) const ALONE_AFTER: Duration = Duration::from_secs(1);

/// How long all holders must store a checkpoint during a coordinator outage, before a majority suffices. In a network
/// partition, a successor starts on the other side within this time, and may have reached only one holder.
pub(crate) const MAJORITY_AFTER: Duration = Duration::from_secs(10);

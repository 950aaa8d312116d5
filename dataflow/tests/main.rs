//! Randomized tests of kernels and snapshots.

mod kernel;
mod snapshot;

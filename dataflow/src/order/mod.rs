//! The order of the rows of one chunk, which is the same on any number of peers.

pub(crate) mod arrival_order;
pub(crate) mod numbering;
pub mod packed;
pub mod slice;

//! Infers VPL declarations from sample messages, for `rarog look`.

mod notation;
pub mod program;
pub mod seen;
mod shape;
mod topics;

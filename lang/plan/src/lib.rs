//! The checked [`plan::Plan`] of a VPL program, its values, and the evaluation of its expressions.
//!
//! The crates that run plans depend on this one and not on `rarog-lang`, so a change to the parser or the checker does
//! not rebuild them. Tests that need the compiler are in `rarog-lang`.

mod alarm_checks;
pub mod codec;
pub mod describe;
pub mod diagnostic;
pub mod edit;
pub mod edit_distance;
pub mod eval;
pub mod evt;
pub mod field_name;
pub mod hash;
pub mod identity;
pub mod input_end;
pub mod limits;
mod locals;
pub mod model;
pub mod path_pattern;
pub mod plan;
mod rewrite;
pub mod span;
pub mod suggestion;
pub mod time_zone;
pub mod topic;
pub mod types;
pub mod value;
pub mod variables;

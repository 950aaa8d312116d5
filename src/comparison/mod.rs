//! Runs two versions of a program side by side on the same input, and compares their results.
//!
//! ```text
//!  rarog diff --input ─────────────────────────────────────────────> on_files ──┐
//!  rarog diff --since ──> coordinator ──> worker ──> rarog compare ──> on_past ──┴──> ResultPairs
//! ```

mod process;
mod results;
mod runs;

pub use process::{ComparisonProcess, main};
pub use runs::{ComparedVersions, ComparisonContext, on_files};

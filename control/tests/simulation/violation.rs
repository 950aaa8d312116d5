//! Aborts a run on a safety or liveness violation.
//!
//! A violation is distinct from a harness bug, which is an ordinary panic. Only a violation counts as detecting a
//! planted defect.

use std::panic::resume_unwind;

/// The description of a violation.
pub struct Violation(pub String);

impl Violation {
    /// Ends the run.
    pub fn raise(reason: String) -> ! {
        resume_unwind(Box::new(Violation(reason)))
    }
}

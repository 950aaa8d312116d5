//! An intake that ends on a stop request.
//!
//! A stop is not the end of the input: no end chunk is emitted, and open windows do not fire.

use crate::support::stop::Stop;
use rarog_dataflow::rt::{Intake, PullResult};
use std::sync::Arc;

pub struct StoppableIntake {
    intake: Arc<dyn Intake>,
    stop: Arc<Stop>,
    last: FinalPull,
}

/// Yields the remaining input and a final chunk after a stop request.
pub type FinalPull = Box<dyn Fn() -> Option<PullResult> + Send + Sync>;

impl StoppableIntake {
    /// Wraps an intake, which is read until `stop` is requested; after that `last` is read.
    pub fn new(intake: Arc<dyn Intake>, stop: Arc<Stop>, last: FinalPull) -> StoppableIntake {
        StoppableIntake { intake, stop, last }
    }
}

impl Intake for StoppableIntake {
    fn pull(&self) -> PullResult {
        if self.stop.is_requested() { (self.last)().unwrap_or(PullResult::End) } else { self.intake.pull() }
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        let wake = Arc::new(wake);
        let of_stop = wake.clone();
        self.stop.on_request(move || of_stop());
        self.intake.on_data(Box::new(move || wake()));
    }
}

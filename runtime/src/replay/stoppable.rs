//! An intake that ends when the run is asked to stop.
//!
//! Ending this way is not the end of the input: no chunk says so, and windows that are open stay undecided.

use super::Replay;
use crate::stop::Stop;
use rarog_dataflow::rt::{Intake, PullResult};
use std::sync::Arc;

pub struct StoppableIntake {
    pub replay: Arc<Replay>,
    pub stop: Arc<Stop>,
}

impl Intake for StoppableIntake {
    fn pull(&self) -> PullResult {
        if self.stop.is_requested() { self.replay.last().unwrap_or(PullResult::End) } else { self.replay.pull() }
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        let wake = Arc::new(wake);
        let of_stop = wake.clone();
        self.stop.on_request(move || of_stop());
        self.replay.on_data(Box::new(move || wake()));
    }
}

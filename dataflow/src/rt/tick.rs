//! The timestamp of every dataflow: its watermark.
//!
//! Order and firing are decided by the positions and clocks that travel with the data; the watermark in here is only a
//! lower bound for progress tracking.

use serde::{Deserialize, Serialize};
use timely::PartialOrder;
use timely::order::TotalOrder;
use timely::progress::timestamp::Refines;
use timely::progress::{PathSummary, Timestamp};

/// Lower bound of event times that can still come, in ns, biased so that it starts at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tick(u64);

impl Tick {
    /// Converts an event time in ns since the Unix epoch.
    pub fn at(time: i64) -> Tick {
        Tick((time as u64) ^ (1 << 63))
    }
}

impl PartialOrder for Tick {
    fn less_equal(&self, other: &Self) -> bool {
        self.0 <= other.0
    }
}

impl TotalOrder for Tick {}

impl Timestamp for Tick {
    type Summary = ();
    fn minimum() -> Self {
        Tick(0)
    }
}

impl PathSummary<Tick> for () {
    fn results_in(&self, tick: &Tick) -> Option<Tick> {
        Some(*tick)
    }
    fn followed_by(&self, _: &()) -> Option<()> {
        Some(())
    }
}

impl Refines<()> for Tick {
    fn to_inner(_: ()) -> Self {
        Tick::minimum()
    }
    fn to_outer(self) {}
    fn summarize(_: ()) {}
}

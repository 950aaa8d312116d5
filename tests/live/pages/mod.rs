//! The pages of coordinators, workers and runs: in a real browser, and at their doors.

mod alone;
mod audit;
mod doors;
mod editor;
mod life;
mod many;
mod plant;

use std::time::Duration;

/// Nothing takes so long, except on a machine that is busy with other things.
const PATIENCE: Duration = Duration::from_secs(60);

//! The UI of coordinators, workers and runs, tested in a real browser and over plain HTTP.

mod access;
mod alarms;
mod alone;
mod audit;
mod editor;
mod life;
mod many;
mod plant;

use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

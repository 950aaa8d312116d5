//! Limits how long the pipelines of a stopped run may drain.

use crate::support::error::PipelineError;
use crate::support::reporter::Reporter;
use crate::support::stop::Stop;
use rarog_dataflow::rt::RunOutcome;
use rarog_dataflow::run::RunError;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// How long a stopped run may drain.
const GRACE: Duration = Duration::from_secs(6);
/// Extra time for pipelines to exit after they stop waiting for their connections.
const LAST: Duration = Duration::from_secs(1);

/// Ensures that a stopped run exits, even if its pipelines are busy or blocked.
pub fn limit_stopping(
    stop: &Stop,
    runs: Vec<Arc<RunOutcome>>,
    stop_waiting: impl Fn() + Clone + Send + Sync + 'static,
) {
    stop.on_request(move || {
        let runs = runs.clone();
        let stop_waiting = stop_waiting.clone();
        // If the thread cannot start, the run drains without a time limit. A second signal still exits.
        _ = thread::Builder::new().name("grace".into()).spawn(move || {
            thread::sleep(GRACE);
            stop_waiting();
            thread::sleep(LAST);
            for run in &runs {
                run.cancel();
            }
        });
    });
}

/// Maps a pipeline's result. Being abandoned during shutdown is reported, but is not a failure.
pub fn ended(name: &str, ended: Result<(), RunError>, stop: &Stop, reporter: &Reporter) -> Result<(), PipelineError> {
    match ended {
        Err(RunError::Dropped) if stop.is_requested() => {
            let seconds = (GRACE + LAST).as_secs();
            reporter.report(&format!("{name}: still busy after {seconds} s; input in progress produced no results"));
            Ok(())
        }
        ended => ended.map_err(|error| PipelineError::Failed(format!("{name}: {error}"))),
    }
}

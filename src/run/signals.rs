//! Ctrl-C and SIGTERM end the intake of a run; what is under way is finished, if that does not take too long.

use crate::failure::Failure;
use crate::signals;
use rarog_dataflow::rt::{RunError, RunOutcome};
use rarog_runtime::reporter::Reporter;
use rarog_runtime::stop::Stop;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// How long a run that is stopped may take to finish what is under way.
const GRACE: Duration = Duration::from_secs(6);
/// How long what no longer waits for anybody may take to end by itself.
const LAST: Duration = Duration::from_secs(1);

/// Sees to it that a run that is stopped ends, whatever its pipelines evaluate or wait for.
pub fn limit_stopping(
    stop: &Stop,
    runs: Vec<Arc<RunOutcome>>,
    stop_waiting: impl Fn() + Clone + Send + Sync + 'static,
) {
    stop.on_request(move || {
        let runs = runs.clone();
        let stop_waiting = stop_waiting.clone();
        // Without the thread the run finishes what is under way, which a second signal ends.
        _ = thread::Builder::new().name("grace".into()).spawn(move || {
            thread::sleep(GRACE);
            stop_waiting();
            thread::sleep(LAST);
            for run in &runs {
                run.give_up();
            }
        });
    });
}

/// How a pipeline ended. One that was given up because the run was stopped has not failed, and it is said what that means.
pub fn ended(name: &str, ended: Result<(), RunError>, stop: &Stop, reporter: &Reporter) -> Result<(), Failure> {
    match ended {
        Err(RunError::Dropped) if stop.is_requested() => {
            let seconds = (GRACE + LAST).as_secs();
            reporter.report(&format!("{name}: still busy after {seconds} s; input in progress produced no results"));
            Ok(())
        }
        ended => ended.map_err(|error| Failure::failed(format!("{name}: {error}"))),
    }
}

/// Lets signals ask a run to stop, and says that they were heard.
pub fn stop_by(stop: &Arc<Stop>, reporter: &Reporter) -> Result<(), Failure> {
    let stop = stop.clone();
    let reporter = reporter.clone();
    let ask = move || {
        reporter.report("stopping: finishing work in progress; a second signal exits immediately");
        stop.request();
    };
    signals::on_first(ask).map_err(Failure::failed)
}

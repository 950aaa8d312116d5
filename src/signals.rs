//! Graceful shutdown on Ctrl-C and SIGTERM: the first signal requests a stop, and a later one exits immediately.
//!
//! `timeout` signals both the command and its process group, so one request can arrive as two signals.

use crate::failure::Failure;
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::stop::Stop;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, process, thread};

/// Signals within this time of the first are duplicates: a user could not have read the first one's notice yet.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// The exit code after a second signal: 128 + SIGINT, by shell convention.
const ENDED_BY_SIGNAL: i32 = 130;

/// Calls `on_signal` on a dedicated thread when the first signal arrives.
pub fn on_first(on_signal: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let failed = |error: io::Error| format!("cannot listen to signals: {error}");
    let mut signals = Signals::new([SIGINT, SIGTERM]).map_err(failed)?;
    let listen = move || {
        let mut signals = signals.forever();
        if signals.next().is_none() {
            return;
        }
        on_signal();
        let first_at = Instant::now();
        for _ in signals {
            if first_at.elapsed() >= DEBOUNCE {
                process::exit(ENDED_BY_SIGNAL);
            }
        }
    };
    thread::Builder::new().name("signals".into()).spawn(listen).map(drop).map_err(failed)
}

/// Requests a stop on the first signal and prints a notice.
pub fn stop_on_signal(stop: &Arc<Stop>, reporter: &Reporter) -> Result<(), Failure> {
    let stop = stop.clone();
    let reporter = reporter.clone();
    let request_stop = move || {
        reporter.report("stopping: finishing work in progress; a second signal exits immediately");
        stop.request();
    };
    on_first(request_stop).map_err(Failure::failed)
}

//! Delays an abort that a pipeline has caused, such as a failed allocation, until the worker has reported that pipeline.
//!
//! The signal arrives on the thread that aborts, which stays in the handler while the other threads continue.

#![allow(unsafe_code)]

use rarog_dataflow::observe::thread_owner::ThreadOwner;
use signal_hook::consts::SIGABRT;
use signal_hook::low_level;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{io, thread};

/// How long the abort is delayed.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// The owner of the first thread that has aborted, or 0.
static CULPRIT: AtomicUsize = AtomicUsize::new(0);

/// Installs the handler. Call it once per process.
pub fn delay_aborts() -> io::Result<()> {
    let handler = || {
        if let Some(ThreadOwner(owner)) = ThreadOwner::current() {
            _ = CULPRIT.compare_exchange(0, owner, Ordering::AcqRel, Ordering::Acquire);
        }
        if culprit().is_some() {
            thread::sleep(REPORT_TIME);
        }
        _ = low_level::emulate_default_handler(SIGABRT);
    };
    // SAFETY: the handler is async-signal-safe. It reads a thread-local with a constant initializer and no destructor, uses
    // atomics, sleeps, and raises the signal again.
    unsafe { low_level::register(SIGABRT, handler) }.map(drop)
}

/// Returns the owner of the thread that aborted, if the process is about to exit.
pub(super) fn culprit() -> Option<ThreadOwner> {
    Some(ThreadOwner(CULPRIT.load(Ordering::Acquire))).filter(|owner| owner.0 != 0)
}

//! Polls for conditions.

use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Polls until `done` returns `Some`, and returns the value and the elapsed time. Panics with `what` on timeout.
pub fn wait_until<T>(what: &str, timeout: Duration, done: impl FnMut() -> Option<T>) -> (T, Duration) {
    wait_until_with(timeout, done, || what.to_owned())
}

/// Like `wait_until`, with a lazily built panic message.
pub fn wait_until_with<T>(
    timeout: Duration,
    mut done: impl FnMut() -> Option<T>,
    what: impl Fn() -> String,
) -> (T, Duration) {
    let began = Instant::now();
    loop {
        if let Some(found) = done() {
            return (found, began.elapsed());
        }
        assert!(began.elapsed() < timeout, "not within {timeout:?}: {}", what());
        thread::sleep(POLL_INTERVAL);
    }
}

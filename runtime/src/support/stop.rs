//! The stop signal for a pipeline or a whole run.
//!
//! Stopping ends only the intake; in-flight chunks are completed.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

type StopHook = Arc<dyn Fn() + Send + Sync>;

/// A stop signal.
#[derive(Default)]
pub struct Stop {
    requested: AtomicBool,
    reader_gone: AtomicBool,
    wakers: Mutex<Vec<StopHook>>,
}

impl Stop {
    pub fn is_requested(&self) -> bool {
        self.requested.load(Ordering::Acquire)
    }

    /// Requests the stop and calls the registered callbacks.
    pub fn request(&self) {
        self.requested.store(true, Ordering::Release);
        // Called without the lock: a waker may add another one.
        let wakers = self.wakers.lock().clone();
        for wake in &wakers {
            wake();
        }
    }

    /// Requests the stop because the reader of the results has closed the pipe. No summary is printed then.
    pub fn reader_has_gone(&self) {
        self.reader_gone.store(true, Ordering::Release);
        self.request();
    }

    /// Returns whether the reader of the results has closed the pipe.
    pub fn reader_is_gone(&self) -> bool {
        self.reader_gone.load(Ordering::Acquire)
    }

    /// Registers a callback for the stop request. It is called immediately if the stop was already requested.
    pub fn on_request(&self, wake: impl Fn() + Send + Sync + 'static) {
        let wake: StopHook = Arc::new(wake);
        self.wakers.lock().push(wake.clone());
        // A concurrent request either finds the waker in the list or is seen here. If both happen, it is woken twice.
        if self.is_requested() {
            wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU32;

    #[test]
    fn late_waker_is_woken_immediately() {
        let stop = Stop::default();
        let woken = Arc::new(AtomicU32::new(0));
        let wake = || {
            let woken = woken.clone();
            move || _ = woken.fetch_add(1, Ordering::Relaxed)
        };
        stop.on_request(wake());
        assert!(!stop.is_requested() && woken.load(Ordering::Relaxed) == 0);
        stop.request();
        stop.on_request(wake());
        assert!(stop.is_requested() && woken.load(Ordering::Relaxed) == 2);
    }

    #[test]
    fn waker_can_register_another() {
        let stop = Arc::new(Stop::default());
        let woken = Arc::new(AtomicU32::new(0));
        let of_waker = stop.clone();
        let counted = woken.clone();
        stop.on_request(move || {
            let counted = counted.clone();
            of_waker.on_request(move || _ = counted.fetch_add(1, Ordering::Relaxed));
        });
        stop.request();
        assert_eq!(woken.load(Ordering::Relaxed), 1);
    }
}

//! Wakes the dataflow threads that wait for input. A wake-up costs as much as several messages, so needless ones are avoided.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub struct Wakers {
    callbacks: Mutex<Vec<Box<dyn Fn() + Send + Sync>>>,
    /// Whether a thread is about to pull by itself.
    has_timer: AtomicBool,
    /// Whether a thread has found a sink without room.
    awaits_room: AtomicBool,
}

impl Wakers {
    pub fn wake(&self) {
        if !self.has_timer.load(Ordering::SeqCst) {
            for wake in self.callbacks.lock().iter() {
                wake();
            }
        }
    }

    /// Called after a sink has made room.
    pub fn wake_if_full(&self) {
        if self.awaits_room.swap(false, Ordering::SeqCst) {
            self.wake();
        }
    }

    /// Returns whether the sinks have room. If not, the next [`Wakers::wake_if_full`] wakes.
    pub(crate) fn check_room(&self, has_room: impl Fn() -> bool) -> bool {
        has_room() || {
            self.awaits_room.store(true, Ordering::SeqCst);
            has_room()
        }
    }

    /// Each pull must clear this before it looks for input.
    pub(crate) fn set_timer(&self, has_timer: bool) {
        self.has_timer.store(has_timer, Ordering::SeqCst);
    }

    pub(crate) fn add(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.callbacks.lock().push(wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn wakes_only_after_sink_was_full() {
        let wakers = Wakers::default();
        let count = Arc::new(AtomicUsize::new(0));
        let of_callback = count.clone();
        wakers.add(Box::new(move || _ = of_callback.fetch_add(1, Ordering::Relaxed)));
        for (has_room, woken) in [(true, 0), (false, 1), (true, 1)] {
            assert_eq!(wakers.check_room(|| has_room), has_room);
            wakers.wake_if_full();
            assert_eq!(count.load(Ordering::Relaxed), woken);
        }
    }
}

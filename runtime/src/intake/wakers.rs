//! Wakes the dataflow threads that wait for input. A wake-up costs as much as several messages, so needless ones are avoided.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// At a high rate, messages are collected for this long.
const LINGER: Duration = Duration::from_micros(200);
/// A chunk with this many messages gains nothing from more.
const MANY_MESSAGES: usize = 256;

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
    pub(super) fn check_room(&self, has_room: impl Fn() -> bool) -> bool {
        has_room() || {
            self.awaits_room.store(true, Ordering::SeqCst);
            has_room()
        }
    }

    /// Each pull must clear this before it looks for input.
    pub(super) fn set_timer(&self, has_timer: bool) {
        self.has_timer.store(has_timer, Ordering::SeqCst);
    }

    pub(super) fn add(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.callbacks.lock().push(wake);
    }
}

/// Delays the next chunk while small ones follow each other closely. A client that waits for each answer is not delayed.
#[derive(Default)]
pub(super) struct Linger {
    last_cut: Option<Instant>,
    until: Option<Instant>,
}

impl Linger {
    pub fn cut(&mut self, messages: usize, now: Instant) {
        let is_close = self.last_cut.replace(now).is_some_and(|last| now.saturating_duration_since(last) < 3 * LINGER);
        self.until = (is_close && (2..MANY_MESSAGES).contains(&messages)).then(|| now + LINGER);
    }

    pub fn remaining(&self, now: Instant) -> Option<Duration> {
        self.until?.checked_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn only_small_chunks_at_a_high_rate_linger() {
        for (gap, messages, lingers) in [(1, 2, true), (1, 1, false), (1, MANY_MESSAGES, false), (5, 2, false)] {
            let mut linger = Linger::default();
            let start = Instant::now();
            linger.cut(2, start);
            assert_eq!(linger.remaining(start), None);
            linger.cut(messages, start + gap * LINGER);
            assert_eq!(linger.remaining(start + gap * LINGER), lingers.then_some(LINGER));
            assert_eq!(linger.remaining(start + (gap + 2) * LINGER), None);
        }
    }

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

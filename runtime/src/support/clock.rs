//! The time that a live pipeline sees: that of the system, or a virtual one in simulations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

#[derive(Clone, Debug, Default)]
pub enum Clock {
    #[default]
    System,
    Virtual(Arc<VirtualClock>),
}

/// A manually advanced clock.
#[derive(Debug)]
pub struct VirtualClock {
    origin: Instant,
    wall_at_origin: i64,
    elapsed_ns: AtomicU64,
}

impl VirtualClock {
    /// Starts at `wall`, in ns since the Unix epoch.
    pub fn new(wall: i64) -> VirtualClock {
        VirtualClock { origin: Instant::now(), wall_at_origin: wall, elapsed_ns: AtomicU64::new(0) }
    }

    pub fn advance(&self, by: Duration) {
        self.elapsed_ns.fetch_add(by.as_nanos() as u64, Ordering::SeqCst);
    }
}

impl Clock {
    /// Returns a clock that stays at the current time.
    pub fn stopped() -> Clock {
        Clock::Virtual(Arc::new(VirtualClock::new(Clock::System.wall())))
    }

    /// Returns whether time passes while a thread waits.
    pub fn is_real(&self) -> bool {
        matches!(self, Clock::System)
    }

    pub fn now(&self) -> Instant {
        match self {
            Clock::System => Instant::now(),
            Clock::Virtual(clock) => clock.origin + Duration::from_nanos(clock.elapsed_ns.load(Ordering::SeqCst)),
        }
    }

    /// Returns the ns since the Unix epoch.
    pub fn wall(&self) -> i64 {
        match self {
            Clock::System => {
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
            }
            Clock::Virtual(clock) => clock.wall_at_origin + clock.elapsed_ns.load(Ordering::SeqCst) as i64,
        }
    }
}

/// Formats the time between two wall-clock times in ns: `850 ms`, `12 s`, `3 h`.
pub(crate) fn format_age(now: i64, since: i64) -> String {
    let age = Duration::from_nanos(now.saturating_sub(since).max(0).unsigned_abs());
    match age.as_secs() {
        0 => format!("{} ms", age.as_millis()),
        s if s < 600 => format!("{s} s"),
        s if s < 36_000 => format!("{} min", s / 60),
        s => format!("{} h", s / 3600),
    }
}

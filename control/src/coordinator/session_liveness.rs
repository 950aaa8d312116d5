//! Tracks a worker's liveness on one socket, or from its REST heartbeats.
//!
//! Time is an argument. Invariants: a worker is silent if nothing was received for a full deadline during which this
//! process was not paused. Only a new message ends the silence.

use std::time::Duration;
use tokio::time::Instant;

/// The time of a worker's last message, and whether it counts as silent.
#[derive(Clone, Debug)]
pub struct SessionLiveness {
    deadline: Duration,
    last_seen: Instant,
    ticked: Instant,
    silent: bool,
}

impl SessionLiveness {
    /// Starts tracking at the first message.
    pub fn new(deadline: Duration, now: Instant) -> SessionLiveness {
        SessionLiveness { deadline, last_seen: now, ticked: now, silent: false }
    }

    /// Records a message. Returns whether it ended a silence.
    pub fn record_activity(&mut self, now: Instant) -> bool {
        self.last_seen = now;
        std::mem::take(&mut self.silent)
    }

    /// Returns whether the worker became silent in this call. Must be called much more often than every half deadline.
    /// A longer gap means that this process was paused and may have unread messages, so the deadline restarts.
    pub fn tick(&mut self, now: Instant) -> bool {
        let gap = now.saturating_duration_since(self.ticked);
        self.ticked = now;
        if self.silent {
            return false;
        }
        if gap > self.deadline / 2 {
            self.last_seen = now;
        }
        self.silent = now.saturating_duration_since(self.last_seen) > self.deadline;
        self.silent
    }

    /// Returns when a tick will find the session silent, unless it is silent already.
    pub fn expiry(&self) -> Option<Instant> {
        (!self.silent).then(|| self.last_seen + self.deadline + Duration::from_millis(1))
    }

    /// Returns whether the worker has missed its deadline.
    pub fn is_silent(&self) -> bool {
        self.silent
    }

    /// Returns the time since the last message.
    pub fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(1);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Ticks every 50 ms and returns the times at which a silence began.
    fn ticks(liveness: &mut SessionLiveness, start: Instant, range: std::ops::Range<u64>) -> Vec<u64> {
        range.step_by(50).filter(|at| liveness.tick(start + ms(*at))).collect()
    }

    #[test]
    fn tick_at_expiry_detects_silence() {
        let start = Instant::now();
        let mut liveness = SessionLiveness::new(DEADLINE, start);
        assert!((1..=4).all(|quarter| !liveness.tick(start + DEADLINE * quarter / 4)));
        assert!(liveness.tick(liveness.expiry().expect("it is not silent")));
        assert_eq!(liveness.expiry(), None);
    }

    #[test]
    fn silence_is_reported_once_after_deadline() {
        let start = Instant::now();
        let mut liveness = SessionLiveness::new(DEADLINE, start);
        assert_eq!(ticks(&mut liveness, start, 0..3000), [1050]);
        assert!(liveness.is_silent());
    }

    #[test]
    fn activity_resets_deadline() {
        let start = Instant::now();
        let mut liveness = SessionLiveness::new(DEADLINE, start);
        assert_eq!(ticks(&mut liveness, start, 0..700), [0u64; 0]);
        assert!(!liveness.record_activity(start + ms(700)));
        assert_eq!(ticks(&mut liveness, start, 700..2500), [1750]);
        assert!(liveness.record_activity(start + ms(2500)));
        assert!(!liveness.is_silent());
        assert_eq!(ticks(&mut liveness, start, 2500..5000), [3550]);
    }

    #[test]
    fn local_pause_is_not_worker_silence() {
        let start = Instant::now();
        let mut liveness = SessionLiveness::new(DEADLINE, start);
        assert_eq!(ticks(&mut liveness, start, 0..500), [0u64; 0]);
        assert!(!liveness.tick(start + ms(10_000)), "held for 9.5 s");
        assert_eq!(ticks(&mut liveness, start, 10_050..13_000), [11_050], "one deadline after resuming");
    }
}

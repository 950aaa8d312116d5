//! Schedules the removal of broker sessions.
//!
//! Invariants: each session has at most one attempt in progress, and none starts while a local placement may use the
//! session. The coordinator repeats its order until it succeeds, so giving up here loses nothing.

use rarog_model::state::Tombstone;
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of pending removals. The coordinator requests the others again.
pub const MAX_CLEANUPS: usize = 4096;

/// Attempts per order.
pub const ATTEMPTS: u32 = 12;

/// The backoff after the first failure. It doubles with each failure, up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);

const MAX_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct SessionCleanups {
    open: BTreeMap<String, SessionCleanup>,
}

#[derive(Debug)]
struct SessionCleanup {
    tombstone: Tombstone,
    failures: u32,
    /// The time of the next attempt, or `None` while one is in progress.
    at: Option<Duration>,
}

impl SessionCleanups {
    /// Queues a removal, unless it is already pending.
    pub fn add(&mut self, now: Duration, session: String, tombstone: Tombstone) {
        if self.open.len() >= MAX_CLEANUPS && !self.open.contains_key(&session) {
            return;
        }
        self.open.entry(session).or_insert(SessionCleanup { tombstone, failures: 0, at: Some(now) });
    }

    /// Starts and returns the attempts that are due.
    pub fn begin(&mut self, now: Duration, in_use: bool) -> Vec<(String, Tombstone)> {
        let mut begun = Vec::new();
        for (session, cleanup) in &mut self.open {
            if cleanup.at.is_some_and(|at| at <= now) {
                if in_use {
                    cleanup.at = Some(now + INITIAL_BACKOFF);
                } else {
                    cleanup.at = None;
                    begun.push((session.clone(), cleanup.tombstone.clone()));
                }
            }
        }
        begun
    }

    /// Records the result of an attempt. Returns whether the session was removed.
    pub fn ended(&mut self, now: Duration, session: &str, result: &Result<(), String>) -> bool {
        let Some(cleanup) = self.open.get_mut(session) else {
            return false;
        };
        if result.is_ok() {
            self.open.remove(session);
            return true;
        }
        cleanup.failures += 1;
        if cleanup.failures >= ATTEMPTS {
            self.open.remove(session);
        } else {
            let pause = INITIAL_BACKOFF * (1 << (cleanup.failures - 1).min(6));
            cleanup.at = Some(now + pause.min(MAX_BACKOFF));
        }
        false
    }

    /// When the next attempt begins.
    #[cfg(test)]
    fn due(&self) -> Option<Duration> {
        self.open.values().filter_map(|cleanup| cleanup.at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::spec::ConnectorSpec;

    fn tombstone() -> Tombstone {
        let params = BTreeMap::new();
        let connector = ConnectorSpec { name: "m".into(), connector_type: "mqtt".into(), params, description: None };
        Tombstone { connector, moved: vec![], pipeline: "g/p#0".into(), since_ms: 0 }
    }

    #[test]
    fn retries_with_backoff_then_gives_up() {
        let mut cleanups = SessionCleanups::default();
        let mut now = Duration::ZERO;
        cleanups.add(now, "a".into(), tombstone());
        let mut pauses = Vec::new();
        for _ in 0..ATTEMPTS {
            assert_eq!(cleanups.begin(now, false).len(), 1);
            assert!(cleanups.begin(now, false).is_empty(), "one attempt at a time");
            cleanups.add(now, "a".into(), tombstone());
            assert!(cleanups.begin(now, false).is_empty(), "an order that comes twice changes nothing");
            assert!(!cleanups.ended(now, "a", &Err("no broker".into())));
            if let Some(at) = cleanups.due() {
                pauses.push(at - now);
                now = at;
            }
        }
        assert!(pauses.windows(2).all(|pair| pair[0] <= pair[1]), "{pauses:?}");
        assert_eq!(pauses.last(), Some(&MAX_BACKOFF));
        assert_eq!(cleanups.due(), None, "it was given up");
    }

    #[test]
    fn session_in_use_is_deferred() {
        let mut cleanups = SessionCleanups::default();
        let now = Duration::ZERO;
        cleanups.add(now, "a".into(), tombstone());
        assert!(cleanups.begin(now, true).is_empty());
        let later = cleanups.due().expect("a retry is scheduled");
        assert_eq!(cleanups.begin(later, false).len(), 1);
        assert!(cleanups.ended(later, "a", &Ok(())));
        assert!(!cleanups.ended(later, "a", &Ok(())), "the removal had already completed");
    }
}

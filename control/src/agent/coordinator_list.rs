//! Selects the next coordinator to connect to.
//!
//! This module is pure. The first configured coordinator is *home*. While it is down, the worker tries the others,
//! including those listed in a welcome frame. When home has been ready for [`READY`], the worker returns to it.
//!
//! Invariants: coordinators are tried round-robin. One that has rejected this worker is skipped for [`REFUSED`], and
//! does not delay the others.

use std::collections::BTreeMap;
use std::time::Duration;

/// How long home has to be ready before the worker goes back to it.
pub const READY: Duration = Duration::from_secs(5);

/// How long a coordinator is skipped after it has rejected this worker.
pub const REFUSED: Duration = Duration::from_secs(30);

/// Known coordinators.
#[derive(Debug)]
pub struct CoordinatorList {
    /// The configured coordinators in order, followed by the discovered ones.
    urls: Vec<String>,
    configured: usize,
    /// The index of the coordinator to use next.
    next: usize,
    /// The index of the alternative that was tried last.
    tried: usize,
    ready_since: Option<Duration>,
    /// The coordinators that have rejected this worker, and when their cooldown ends.
    refused: BTreeMap<String, Duration>,
}

impl CoordinatorList {
    /// The first configured coordinator is home.
    pub fn new(configured: Vec<String>) -> CoordinatorList {
        let count = configured.len();
        CoordinatorList {
            urls: configured,
            configured: count,
            next: 0,
            tried: 0,
            ready_since: None,
            refused: BTreeMap::new(),
        }
    }

    /// Returns the coordinator to connect to.
    pub fn current(&self) -> Option<&str> {
        self.urls.get(self.next).map(String::as_str)
    }

    /// Advances to the next eligible coordinator, or else to the one whose cooldown ends first.
    pub fn advance(&mut self, now: Duration) {
        let count = self.urls.len();
        let turns = (1..=count).map(|step| (self.next + step) % count);
        self.next = turns.min_by_key(|at| self.cooldown(*at, now)).unwrap_or(0);
        self.ready_since = None;
    }

    /// Records that a coordinator has rejected this worker.
    pub fn refuse(&mut self, url: &str, now: Duration) {
        self.refused.retain(|_, until| *until > now);
        self.refused.insert(url.into(), now + REFUSED);
    }

    /// Returns whether all coordinators have recently rejected this worker.
    pub fn have_all_refused(&self, now: Duration) -> bool {
        (0..self.urls.len()).all(|at| !self.cooldown(at, now).is_zero())
    }

    /// Returns the remaining cooldown of the current coordinator.
    pub fn wait(&self, now: Duration) -> Duration {
        self.cooldown(self.next, now)
    }

    fn cooldown(&self, at: usize, now: Duration) -> Duration {
        let until = self.urls.get(at).and_then(|url| self.refused.get(url));
        until.map_or(Duration::ZERO, |until| until.saturating_sub(now))
    }

    /// Returns an alternative to the current coordinator, in round-robin order.
    pub fn another(&mut self, now: Duration) -> Option<String> {
        for _ in 0..self.urls.len() {
            self.tried = (self.tried + 1) % self.urls.len();
            if self.tried != self.next && self.cooldown(self.tried, now).is_zero() {
                return self.urls.get(self.tried).cloned();
            }
        }
        None
    }

    /// Returns the coordinator to try when the current one is unresponsive. That is the same one if no other is
    /// eligible.
    pub fn fallback(&mut self, now: Duration) -> Option<String> {
        self.another(now).or_else(|| self.current().map(String::from))
    }

    /// Replaces the discovered coordinators with those that a coordinator lists.
    pub fn learn(&mut self, all: &[String]) {
        let current = self.current().map(String::from);
        self.urls.truncate(self.configured);
        let new = all.iter().map(|url| url.trim_end_matches('/').to_owned());
        for url in new {
            // A standalone coordinator may not know its own URL.
            if !url.is_empty() && !self.urls.contains(&url) {
                self.urls.push(url);
            }
        }
        self.next = current.and_then(|url| self.urls.iter().position(|other| *other == url)).unwrap_or(0);
    }

    pub fn discovered(&self) -> &[String] {
        &self.urls[self.configured..]
    }

    /// Returns the home coordinator if the worker is using another one.
    pub fn away_from(&self) -> Option<&str> {
        (self.next != 0).then(|| self.urls.first().map(String::as_str)).flatten()
    }

    /// Records the result of a readiness probe. Returns whether to switch back to home.
    pub fn home_is_ready(&mut self, ready: bool, now: Duration) -> bool {
        if !ready || !self.cooldown(0, now).is_zero() {
            self.ready_since = None;
            return false;
        }
        let since = *self.ready_since.get_or_insert(now);
        now.saturating_sub(since) >= READY
    }

    /// Records that the worker has switched to `url`.
    pub fn set_current(&mut self, url: &str) {
        self.next = self.urls.iter().position(|known| known == url).unwrap_or(0);
        self.ready_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coordinators() -> CoordinatorList {
        CoordinatorList::new(vec!["http://a".into(), "http://b".into()])
    }

    #[test]
    fn coordinators_are_tried_round_robin() {
        let mut coordinators = coordinators();
        coordinators.learn(&["http://b/".into(), "http://c".into(), "http://a".into(), String::new()]);
        let mut called = Vec::new();
        for _ in 0..4 {
            called.push(coordinators.current().expect("the list is not empty").to_owned());
            coordinators.advance(Duration::ZERO);
        }
        assert_eq!(called, ["http://a", "http://b", "http://c", "http://a"]);
    }

    #[test]
    fn returns_home_after_stable_readiness() {
        let mut coordinators = coordinators();
        assert_eq!(coordinators.away_from(), None);
        coordinators.advance(Duration::ZERO);
        assert_eq!(coordinators.away_from(), Some("http://a"));
        let s = Duration::from_secs;
        assert!(!coordinators.home_is_ready(true, s(1)));
        assert!(!coordinators.home_is_ready(true, s(5)));
        assert!(!coordinators.home_is_ready(false, s(6)));
        assert!(!coordinators.home_is_ready(true, s(7)));
        assert!(coordinators.home_is_ready(true, s(12)));
        coordinators.set_current("http://a");
        assert_eq!((coordinators.away_from(), coordinators.current()), (None, Some("http://a")));
    }

    #[test]
    fn rejecting_coordinator_is_skipped() {
        let mut coordinators = coordinators();
        let s = Duration::from_secs;
        coordinators.refuse("http://b", s(1));
        for now in 1..31 {
            coordinators.advance(s(now));
            assert_eq!((coordinators.current(), coordinators.wait(s(now))), (Some("http://a"), s(0)));
            assert_eq!(coordinators.another(s(now)), None);
        }
        coordinators.refuse("http://a", s(20));
        coordinators.advance(s(20));
        assert_eq!(
            (coordinators.current(), coordinators.wait(s(20))),
            (Some("http://b"), s(11)),
            "the first that may be called"
        );
        assert!(!coordinators.home_is_ready(true, s(20)) && !coordinators.home_is_ready(true, s(49)));
        assert!(!coordinators.home_is_ready(true, s(50)) && coordinators.home_is_ready(true, s(55)));
    }

    #[test]
    fn alternatives_rotate_and_exclude_current() {
        let mut coordinators = coordinators();
        coordinators.learn(&["http://c".into()]);
        coordinators.set_current("http://b");
        let tried: Vec<_> = (0..4).filter_map(|_| coordinators.another(Duration::ZERO)).collect();
        assert_eq!(tried, ["http://c", "http://a", "http://c", "http://a"]);
        let mut alone = CoordinatorList::new(vec!["http://a".into()]);
        assert_eq!(alone.another(Duration::ZERO), None);
        assert_eq!(alone.fallback(Duration::ZERO).as_deref(), Some("http://a"));
    }

    #[test]
    fn removed_coordinators_are_forgotten() {
        let mut coordinators = coordinators();
        coordinators.learn(&["http://c".into()]);
        coordinators.advance(Duration::ZERO);
        coordinators.advance(Duration::ZERO);
        assert_eq!(coordinators.current(), Some("http://c"));
        coordinators.learn(&["http://d".into()]);
        assert_eq!(coordinators.current(), Some("http://a"));
    }
}

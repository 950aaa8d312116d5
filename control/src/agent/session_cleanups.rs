//! Sessions at brokers that are to be removed.
//!
//! Invariants: of each session at most one attempt is under way; none begins while a placement here may use it. A coordinator
//! repeats its order until it is done, so what is given up here is not forgotten.

use crate::model::state::Tombstone;
use std::collections::BTreeMap;
use std::time::Duration;

/// Sessions under way at the most; a coordinator asks for the others again.
pub const BURIALS: usize = 4096;

/// Attempts per order.
pub const ATTEMPTS: u32 = 12;

/// How long a broker is left in peace after the first failure; doubled with each, up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(500);

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct SessionCleanups {
    open: BTreeMap<String, SessionCleanup>,
}

#[derive(Debug)]
struct SessionCleanup {
    tombstone: Tombstone,
    failures: u32,
    /// When it is tried; `None`: it is being tried.
    at: Option<Duration>,
}

impl SessionCleanups {
    /// Takes an order; one that is open already goes on.
    pub fn add(&mut self, now: Duration, session: String, tombstone: Tombstone) {
        if self.open.len() >= BURIALS && !self.open.contains_key(&session) {
            return;
        }
        self.open.entry(session).or_insert(SessionCleanup { tombstone, failures: 0, at: Some(now) });
    }

    /// The attempts that begin now.
    pub fn begin(&mut self, now: Duration, in_use: bool) -> Vec<(String, Tombstone)> {
        let mut begun = Vec::new();
        for (session, cleanup) in &mut self.open {
            if cleanup.at.is_some_and(|at| at <= now) {
                if in_use {
                    cleanup.at = Some(now + PAUSE);
                } else {
                    cleanup.at = None;
                    begun.push((session.clone(), cleanup.tombstone.clone()));
                }
            }
        }
        begun
    }

    /// An attempt has ended. Was the session removed?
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
            let pause = PAUSE * (1 << (cleanup.failures - 1).min(6));
            cleanup.at = Some(now + pause.min(PAUSE_MAX));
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
    use crate::model::spec::ConnectorSpec;

    fn tombstone() -> Tombstone {
        let params = BTreeMap::new();
        let connector = ConnectorSpec { name: "m".into(), connector_type: "mqtt".into(), params, description: None };
        Tombstone { connector, moved: vec![], pipeline: "g/p#0".into(), since_ms: 0 }
    }

    #[test]
    fn it_is_tried_again_with_longer_pauses_and_given_up_in_the_end() {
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
        assert_eq!(pauses.last(), Some(&PAUSE_MAX));
        assert_eq!(cleanups.due(), None, "it was given up");
    }

    #[test]
    fn an_id_in_use_is_left_alone() {
        let mut cleanups = SessionCleanups::default();
        let now = Duration::ZERO;
        cleanups.add(now, "a".into(), tombstone());
        assert!(cleanups.begin(now, true).is_empty());
        let later = cleanups.due().expect("it is to be tried later");
        assert_eq!(cleanups.begin(later, false).len(), 1);
        assert!(cleanups.ended(later, "a", &Ok(())));
        assert!(!cleanups.ended(later, "a", &Ok(())), "it was over already");
    }
}

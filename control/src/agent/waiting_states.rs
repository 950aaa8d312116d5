//! Holds the states of stopped placements for their successors.
//!
//! ```text
//!   a placement here has ended ───┐                      ┌──> the next one here begins with it
//!   another worker sends one ─────┴─> (pipeline, epoch) ─┴──> discarded once that one is running
//! ```
//! Invariants:
//! - A state is stored under the placement that has left it, so that the newest of several is found.
//! - A state that is needed here is never dropped to make room for others.
//! - States from other workers are limited in number, bytes and time. A state over a limit is rejected.

use rarog_model::ids::{EpochNumber, PipelineKey};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of states that wait for an install order.
pub const WAITING_STATES: usize = 64;

/// The maximum total size of the waiting states.
pub const WAITING_BYTES: usize = 2 << 30;

/// How long a state waits for its order.
pub const STATE_TTL: Duration = Duration::from_mins(2);

#[derive(Debug)]
pub struct WaitingStates {
    left: BTreeMap<(PipelineKey, EpochNumber), WaitingState>,
    /// The maximum total size of the waiting states, in bytes.
    limit: usize,
}

impl Default for WaitingStates {
    fn default() -> WaitingStates {
        WaitingStates { left: BTreeMap::new(), limit: WAITING_BYTES }
    }
}

#[derive(Debug)]
struct WaitingState {
    state: Arc<[u8]>,
    /// The expiry time, or `None` if a local placement needs the state.
    until: Option<Duration>,
}

impl WaitingStates {
    /// Accepts a state from another worker. A resent state replaces the earlier copy.
    pub fn accept(
        &mut self,
        now: Duration,
        key: PipelineKey,
        epoch: EpochNumber,
        state: Arc<[u8]>,
    ) -> Result<(), &'static str> {
        self.left.remove(&(key.clone(), epoch));
        let waiting = || self.left.values().filter(|left| left.until.is_some());
        if waiting().count() >= WAITING_STATES {
            return Err("too many state handovers are pending on this worker");
        }
        let bytes: usize = waiting().map(|left| left.state.len()).sum();
        if bytes + state.len() > self.limit {
            return Err("the pending state handovers on this worker exceed the size limit");
        }
        self.left.insert((key, epoch), WaitingState { state, until: Some(now + STATE_TTL) });
        Ok(())
    }

    /// Stores the state of a stopped local placement.
    pub fn keep(&mut self, key: PipelineKey, epoch: EpochNumber, state: Arc<[u8]>) {
        self.left.insert((key, epoch), WaitingState { state, until: None });
    }

    /// Returns the newest state with an epoch in `since..epoch`, and pins it until [`WaitingStates::forget_before`].
    pub fn newest(&mut self, key: &PipelineKey, since: EpochNumber, epoch: EpochNumber) -> Option<Arc<[u8]>> {
        let mut of_pipeline = self.left.range_mut((key.clone(), since)..(key.clone(), epoch.max(since)));
        let (_, left) = of_pipeline.next_back()?;
        left.until = None;
        Some(left.state.clone())
    }

    /// Discards the states older than `epoch`, once that placement is running.
    pub fn forget_before(&mut self, key: &PipelineKey, epoch: EpochNumber) {
        self.left.retain(|(of, left), _| of != key || *left >= epoch);
    }

    /// Discards expired states.
    pub fn tick(&mut self, now: Duration) {
        self.left.retain(|_, left| left.until.is_none_or(|until| until > now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;
    use rarog_testkit::assert_fails;

    const NOW: Duration = Duration::ZERO;

    fn key(name: &str) -> PipelineKey {
        PipelineKey::new(Uuid::nil(), name, 0)
    }

    fn state(byte: u8) -> Arc<[u8]> {
        [byte].as_slice().into()
    }

    #[test]
    fn newest_returns_and_pins_latest_valid_state() {
        let mut states = WaitingStates::default();
        states.keep(key("a"), 1, state(1));
        states.accept(NOW, key("a"), 3, state(3)).expect("there is room");
        states.keep(key("b"), 4, state(4));
        assert_eq!(states.newest(&key("a"), 0, 3), Some(state(1)), "a state of its own is not its predecessor's");
        assert_eq!(states.newest(&key("a"), 4, 5), None, "another placement has taken records since");
        assert_eq!(states.newest(&key("a"), 1, 5), Some(state(3)));
        states.tick(STATE_TTL * 2);
        assert_eq!(states.newest(&key("a"), 1, 5), Some(state(3)), "it is needed");
        states.forget_before(&key("a"), 5);
        assert_eq!((states.newest(&key("a"), 0, 9), states.newest(&key("b"), 0, 9)), (None, Some(state(4))));
    }

    #[test]
    fn received_states_are_bounded() {
        let mut states = WaitingStates { limit: 1000, ..WaitingStates::default() };
        let large: Arc<[u8]> = vec![0; 1000].into();
        states.accept(NOW, key("large"), 1, Arc::clone(&large)).expect("it just fits");
        states.accept(NOW, key("large"), 1, large).expect("it replaces itself");
        assert_fails(states.accept(NOW, key("one more"), 1, state(0)), "exceed the size limit");
        states.tick(STATE_TTL);
        for index in 0..WAITING_STATES {
            states.accept(NOW, key(&index.to_string()), 1, state(0)).expect("there is room");
        }
        assert_fails(states.accept(NOW, key("one more"), 1, state(0)), "too many state handovers");
        states.keep(key("of here"), 1, state(0));
    }
}

//! Publishes the marker message at which the sessions of a [handover](super::handover) stop.
//!
//! A marker reaches all of their connections. The first is published only after all have subscribed, so that they stop at
//! the same message. If the broker loses a session, its marker is lost too, so the marker is repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Time between two markers.
const MARKER_INTERVAL: Duration = Duration::from_secs(5);

/// The marker that a connection publishes once all connections of its handover have subscribed.
#[derive(Debug, Clone)]
pub struct Marking {
    /// The topic of the marker.
    pub topic: String,
    /// The index of this connection in the handover.
    connection: usize,
    all: usize,
    state: Arc<watch::Sender<MarkingState>>,
}

#[derive(Debug, Default)]
struct MarkingState {
    /// Connections that have subscribed.
    subscribed: BTreeSet<usize>,
    /// Whether a session was lost. Other connections may have lost theirs, too.
    is_lost: bool,
}

impl MarkingState {
    fn is_due(&self, connections: usize) -> bool {
        self.subscribed.len() == connections
    }
}

impl Marking {
    /// Creates the markings of `all` connections.
    pub fn of_connections(topic: &str, all: usize) -> impl Iterator<Item = Marking> {
        let topic = topic.to_owned();
        let state = Arc::new(watch::Sender::new(MarkingState::default()));
        (0..all).map(move |connection| Marking { topic: topic.clone(), connection, all, state: state.clone() })
    }

    /// Records that the broker confirmed this connection's subscriptions.
    pub(super) fn subscribed(&self) {
        self.state.send_if_modified(|state| state.subscribed.insert(self.connection));
    }

    /// Records that this connection started a new session.
    pub(super) fn on_new_session(&self) {
        self.state.send_if_modified(|state| {
            let is_lost = state.subscribed.remove(&self.connection);
            state.is_lost |= is_lost;
            is_lost
        });
    }

    /// Waits until a marker should be published. The first is due immediately. Later ones (`before` is true) are
    /// delayed so that all connections can resubscribe.
    pub(super) async fn wait_until_due(&self, before: bool) {
        loop {
            let mut state = self.state.subscribe();
            // This cannot fail, because `self` holds the sender.
            let due = state.wait_for(|state| state.is_due(self.all)).await;
            if due.is_ok_and(|state| !state.is_lost) && !before {
                return;
            }
            sleep(MARKER_INTERVAL).await;
            if self.state.borrow().is_due(self.all) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[tokio::test]
    async fn marker_waits_for_all_subscriptions() {
        let [first, second]: [Marking; 2] =
            Marking::of_connections("m", 2).collect::<Vec<_>>().try_into().expect("there are two");
        let is_due =
            |before| pin!(second.wait_until_due(before)).poll(&mut Context::from_waker(Waker::noop())).is_ready();
        first.subscribed();
        assert!(!is_due(false));
        second.subscribed();
        assert!(is_due(false) && !is_due(true));
        first.on_new_session();
        assert!(!is_due(false), "the new session has not subscribed yet");
        first.subscribed();
        assert!(!is_due(false), "others get the time to subscribe again");
    }
}

//! Publishes the marker message at which new replicas take over from old ones.
//!
//! A pipeline may have several connections to one broker, and a marker reaches all of them. The first marker is
//! published only after all have subscribed, so that they start at the same message.
//!
//! ```text
//!   broker   … a b [marker] c d …  [marker] …      the first one in a session counts
//!            old replicas ─┘└─ new ones
//! ```
//! If the broker loses a session during the handover, the marker is lost too, and its reader would wait forever. The
//! marker is therefore republished until the new replicas start: by the first replica, and by any whose session was
//! lost. A started replica that lacks the marker also publishes it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Time between two markers.
const MARKER_INTERVAL: Duration = Duration::from_secs(5);

/// The marker that a connection of a standby pipeline publishes once all its connections have subscribed.
#[derive(Debug, Clone)]
pub struct Marking {
    /// The topic of the marker.
    pub topic: String,
    /// The index of this connection in the pipeline.
    connection: usize,
    all: usize,
    state: Arc<watch::Sender<MarkingState>>,
}

#[derive(Debug, Default)]
struct MarkingState {
    /// Connections that have subscribed.
    subscribed: BTreeSet<usize>,
    /// Whether this replica publishes markers. Otherwise another one does, unless a session is lost.
    marks: bool,
    /// Whether a marker has arrived, which implies that all replicas had subscribed.
    is_marked: bool,
    /// Whether only this replica waits for the marker.
    is_own: bool,
    /// Whether a session was lost. Other replicas may have lost theirs, too.
    is_lost: bool,
}

impl MarkingState {
    fn is_due(&self, connections: usize) -> bool {
        self.marks && self.subscribed.len() == connections && !(self.is_own && self.is_marked)
    }
}

impl Marking {
    /// Creates the markings of `all` connections. `marks` is true for the replica that publishes the start marker.
    pub fn of_connections(topic: &str, all: usize, marks: bool) -> impl Iterator<Item = Marking> {
        let state = MarkingState { marks, ..MarkingState::default() };
        let topic = topic.to_owned();
        let state = Arc::new(watch::Sender::new(state));
        (0..all).map(move |connection| Marking { topic: topic.clone(), connection, all, state: state.clone() })
    }

    /// Creates the marking of a started replica's single connection, used if its session lacks the marker.
    pub fn for_started_replica(topic: &str) -> Marking {
        let state = MarkingState { marks: true, is_own: true, ..MarkingState::default() };
        Marking { topic: topic.to_owned(), connection: 0, all: 1, state: Arc::new(watch::Sender::new(state)) }
    }

    /// Records that the broker confirmed this connection's subscriptions.
    pub(super) fn subscribed(&self) {
        self.state.send_if_modified(|state| state.subscribed.insert(self.connection));
    }

    /// Records a received message if it is the marker.
    pub(super) fn arrived(&self, topic: &[u8]) {
        if topic == self.topic.as_bytes() {
            self.state.send_if_modified(|state| !std::mem::replace(&mut state.is_marked, true));
        }
    }

    /// Records that this connection started a new session.
    pub(super) fn on_new_session(&self) {
        self.state.send_if_modified(|state| {
            let is_lost = state.subscribed.remove(&self.connection);
            state.is_lost |= is_lost;
            state.marks |= is_lost && state.is_marked;
            is_lost
        });
    }

    /// Waits until a marker should be published. The first is due immediately. Later ones (`before` is true) are
    /// delayed so that all replicas can resubscribe.
    pub(super) async fn wait_until_due(&self, before: bool) {
        loop {
            let mut state = self.state.subscribe();
            // This cannot fail, because `self` holds the sender.
            let due = state.wait_for(|state| state.is_due(self.all)).await;
            if due.is_ok_and(|state| !state.is_lost || state.is_own) && !before {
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
    use tokio::time::timeout;

    #[tokio::test]
    async fn marker_waits_for_all_subscriptions() {
        let [first, second]: [Marking; 2] =
            Marking::of_connections("m", 2, true).collect::<Vec<_>>().try_into().expect("there are two");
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

    #[tokio::test(start_paused = true)]
    async fn session_loss_triggers_republish() {
        let only = Marking::of_connections("m", 1, false).next().expect("it is there");
        let is_due = async || timeout(MARKER_INTERVAL * 3, only.wait_until_due(false)).await.is_ok();
        for _ in 0..2 {
            only.on_new_session();
            only.subscribed();
            assert!(!is_due().await, "the first replica does, when all have subscribed");
        }
        only.arrived(b"other");
        only.arrived(b"m");
        assert!(!is_due().await);
        only.on_new_session();
        only.subscribed();
        assert!(is_due().await, "the first one may have begun, and publishes no other marker");
    }

    #[tokio::test(start_paused = true)]
    async fn started_replica_publishes_until_marker_arrives() {
        let begun = Marking::for_started_replica("m");
        let is_due = async |before| timeout(MARKER_INTERVAL * 3, begun.wait_until_due(before)).await.is_ok();
        begun.subscribed();
        assert!(is_due(false).await && is_due(true).await);
        begun.arrived(b"m");
        assert!(!is_due(false).await && !is_due(true).await);
    }
}

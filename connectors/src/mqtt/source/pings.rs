//! The pings with which a caller learns that the broker has nothing to send.

use super::MqttSource;
use super::inbox::SharedInbox;
use crate::connector::Pings;
use crate::mqtt::client::Requests;

/// The state of the latest ping.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ping {
    Wanted,
    Sent,
    /// With the number of messages that the source had received by then.
    Answered(u64),
}

impl Default for Ping {
    fn default() -> Ping {
        Ping::Answered(0)
    }
}

impl Pings for MqttSource {
    fn ping(&self) {
        self.shared.inner.lock().ping = Ping::Wanted;
        self.shared.ping_wanted.notify_one();
    }

    fn is_answered(&self) -> bool {
        let inner = self.shared.inner.lock();
        matches!(inner.ping, Ping::Answered(received) if inner.has_returned(received))
    }

    fn begin_backlog(&self) {
        {
            let mut inner = self.shared.inner.lock();
            inner.backlog.begin();
            inner.backlog.is_link_stalled = true;
        }
        self.shared.backlog_begun.notify_one();
        self.ping();
    }
}

/// Sends the wanted pings, beginning with one that an earlier connection has left unanswered.
pub(super) async fn send_pings(shared: &SharedInbox, client: &Requests) {
    loop {
        let is_open = {
            let mut inner = shared.inner.lock();
            let is_open = matches!(inner.ping, Ping::Wanted | Ping::Sent);
            if is_open {
                inner.ping = Ping::Sent;
            }
            is_open
        };
        if is_open {
            // Fails only if the connection is gone, which ends this task as well.
            drop(client.ping().await);
        }
        shared.ping_wanted.notified().await;
    }
}

impl SharedInbox {
    /// Handles a PINGRESP. Answers are not counted, because mosquitto drops them while its queue is full.
    pub(super) fn answered(&self) {
        let mut inner = self.inner.lock();
        if inner.ping == Ping::Sent {
            inner.ping = Ping::Answered(inner.counters.received);
            inner.backlog.is_link_stalled = false;
            inner.is_unannounced = true;
        }
    }
}

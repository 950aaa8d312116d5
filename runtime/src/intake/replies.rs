//! Publishes decoder requests to senders, such as a Sparkplug rebirth.

use parking_lot::Mutex;
use rarog_connectors::connector::MessageSource;
use rarog_dataflow::decode::DecodedChunk;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// The minimum interval between replies on a topic, which gives the sender time to act.
const REPLY_INTERVAL: Duration = Duration::from_secs(5);

/// The topics that had a reply within the interval.
#[derive(Default)]
pub(super) struct Replies(Mutex<RecentReplies>);

#[derive(Default)]
struct RecentReplies {
    topics: HashSet<String>,
    /// The same topics with their send times, oldest first.
    sent: std::collections::VecDeque<(Instant, String)>,
}

impl Replies {
    /// Injected messages have no `source`, and get no reply.
    pub fn send(&self, decoded: &mut DecodedChunk, source: Option<&dyn MessageSource>) {
        let Some(source) = source.filter(|_| !decoded.notes.replies.is_empty()) else { return };
        let recent = &mut *self.0.lock();
        let expired = recent.sent.partition_point(|(at, _)| at.elapsed() >= REPLY_INTERVAL);
        for (_, topic) in recent.sent.drain(..expired) {
            recent.topics.remove(&topic);
        }
        for reply in decoded.notes.replies.drain(..).filter(|reply| recent.topics.insert(reply.topic.clone())) {
            if !source.reply(&reply.topic, reply.payload) {
                decoded.advice.push(format!("cannot publish to {}: rebirth: needs an MQTT connector", reply.topic));
            }
            recent.sent.push_back((Instant::now(), reply.topic));
        }
    }
}

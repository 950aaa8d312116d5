//! Broadcasts pipeline outputs to subscribers.
//!
//! Subscribers exert no backpressure: a slow one misses entries and is notified of how many. Invariant: entries are not
//! encoded while there are no subscribers.

use parking_lot::Mutex;
use rarog_control::model::ids::PipelineKey;
use rarog_control::seams::Pending;
use rarog_control::worker::{LogItem, OutputWatch};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::broadcast::{self, error::RecvError};

/// Maximum number of entries by which a subscriber may lag.
const BEHIND_LIMIT: usize = 256;

/// One pipeline's broadcast channel, allocated on the first subscription.
#[derive(Clone, Debug, Default)]
pub struct LogSender(Arc<OnceLock<broadcast::Sender<Arc<str>>>>);

impl LogSender {
    /// Returns whether there are subscribers.
    pub fn is_watched(&self) -> bool {
        self.0.get().is_some_and(|sender| sender.receiver_count() > 0)
    }

    /// Broadcasts a JSON line. It is dropped if the last subscriber has left.
    pub fn send(&self, entry: &str) {
        _ = self.0.get().map(|sender| sender.send(entry.into()));
    }

    /// Subscribes to future entries.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<str>> {
        self.0.get_or_init(|| broadcast::channel(BEHIND_LIMIT).0).subscribe()
    }
}

/// The output channels of all pipelines.
#[derive(Default)]
pub struct Logs(Mutex<BTreeMap<PipelineKey, LogSender>>);

impl Logs {
    /// Returns a pipeline's channel, creating it if needed.
    pub fn sender(&self, pipeline: &PipelineKey) -> LogSender {
        self.0.lock().entry(pipeline.clone()).or_default().clone()
    }

    /// Subscribes to a pipeline's future entries.
    pub fn subscribe(&self, pipeline: &PipelineKey) -> broadcast::Receiver<Arc<str>> {
        self.sender(pipeline).subscribe()
    }

    /// Removes a stopped pipeline's channel.
    pub fn forget(&self, pipeline: &PipelineKey) {
        self.0.lock().remove(pipeline);
    }
}

/// Adapts a subscription for the REST API.
pub fn watch(entries: broadcast::Receiver<Arc<str>>) -> Box<dyn OutputWatch> {
    Box::new(LogSubscriber(entries))
}

struct LogSubscriber(broadcast::Receiver<Arc<str>>);

impl OutputWatch for LogSubscriber {
    fn next(&mut self) -> Pending<'_, Option<LogItem>> {
        Box::pin(async {
            match self.0.recv().await {
                Ok(line) => Some(LogItem::Line(line)),
                Err(RecvError::Lagged(missed)) => Some(LogItem::Missed(missed)),
                Err(RecvError::Closed) => None,
            }
        })
    }
}

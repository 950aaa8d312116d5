//! What pipelines put out, for those who want to watch.
//!
//! Nobody is waited for: a reader that does not keep up misses entries and is told how many. Invariant: without readers an
//! entry is not even made.

use parking_lot::Mutex;
use rarog_control::model::ids::PipelineKey;
use rarog_control::seams::Pending;
use rarog_control::worker::{LogItem, OutputWatch};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::broadcast::{self, error::RecvError};

/// Entries that a reader may be behind.
const BEHIND_LIMIT: usize = 256;

/// Where the entries of one pipeline go. The room for them is made for its first reader.
#[derive(Clone, Debug, Default)]
pub struct LogSender(Arc<OnceLock<broadcast::Sender<Arc<str>>>>);

impl LogSender {
    /// Does anybody read them?
    pub fn is_watched(&self) -> bool {
        self.0.get().is_some_and(|sender| sender.receiver_count() > 0)
    }

    /// Shows an entry, a line of JSON Lines, to those who read; the last of them may have gone.
    pub fn send(&self, entry: &str) {
        _ = self.0.get().map(|sender| sender.send(entry.into()));
    }

    /// Entries from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<str>> {
        self.0.get_or_init(|| broadcast::channel(BEHIND_LIMIT).0).subscribe()
    }
}

/// By pipeline, where its entries go.
#[derive(Default)]
pub struct Logs(Mutex<BTreeMap<PipelineKey, LogSender>>);

impl Logs {
    /// Where the entries of a pipeline go.
    pub fn sender(&self, pipeline: &PipelineKey) -> LogSender {
        self.0.lock().entry(pipeline.clone()).or_default().clone()
    }

    /// Entries from now on.
    pub fn subscribe(&self, pipeline: &PipelineKey) -> broadcast::Receiver<Arc<str>> {
        self.sender(pipeline).subscribe()
    }

    /// The pipeline is gone.
    pub fn forget(&self, pipeline: &PipelineKey) {
        self.0.lock().remove(pipeline);
    }
}

/// Entries as the REST interface takes them.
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

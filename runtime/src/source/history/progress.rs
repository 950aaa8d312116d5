//! The progress of a pipeline's histories, for its log and its status.

use crate::support::clock::format_age;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub struct HistoryProgress {
    log: Box<dyn Fn(&str) + Send + Sync>,
    /// The histories that have not ended, by connector.
    unread: Mutex<BTreeMap<Arc<str>, UnreadHistory>>,
}

struct UnreadHistory {
    records: u64,
    /// `None` during the scan.
    total: Option<u64>,
    /// When this run read its first records, and their number then.
    first: Option<(Instant, u64)>,
    logged: Instant,
}

impl UnreadHistory {
    fn describe(&self, connector: &str) -> String {
        let records = self.records;
        let Some(total) = self.total else {
            return format!("history {connector}: looking for its end, {records} records so far");
        };
        let left = self.first.filter(|(_, before)| records > *before).map(|(since, before)| {
            let ns =
                since.elapsed().as_nanos() * u128::from(total.saturating_sub(records)) / u128::from(records - before);
            format!(", about {} left", format_age(ns as i64, 0))
        });
        let percent = 100 * records / total.max(1);
        format!("history {connector}: {records} of {total} records read ({percent} %){}", left.unwrap_or_default())
    }
}

impl HistoryProgress {
    pub fn new(log: Box<dyn Fn(&str) + Send + Sync>) -> HistoryProgress {
        HistoryProgress { log, unread: Mutex::default() }
    }

    pub(crate) fn log(&self, connector: &str, line: &str) {
        (self.log)(&format!("history {connector}: {line}"));
    }

    /// Starts the scan, or with a total the reading.
    pub(crate) fn begin(&self, connector: &Arc<str>, records: u64, total: Option<u64>) {
        self.unread
            .lock()
            .insert(connector.clone(), UnreadHistory { records, total, first: None, logged: Instant::now() });
    }

    pub(crate) fn update(&self, connector: &str, records: u64) {
        let mut unread = self.unread.lock();
        let Some(history) = unread.get_mut(connector) else { return };
        let now = Instant::now();
        history.records = records;
        history.first.get_or_insert((now, records));
        if now - history.logged >= LOG_INTERVAL {
            history.logged = now;
            (self.log)(&history.describe(connector));
        }
    }

    pub(crate) fn end(&self, connector: &str) {
        self.unread.lock().remove(connector);
    }

    /// Describes each history that has not ended.
    pub fn lines(&self) -> Vec<String> {
        self.unread.lock().iter().map(|(connector, history)| history.describe(connector)).collect()
    }
}

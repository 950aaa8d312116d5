//! Subscriptions that feed tables: their rows are retained messages, which each new source needs again.
//!
//! ```text
//!   SUBSCRIBE tables ──> SUBACK, rows …   SUBSCRIBE others ──> SUBACK: subscribed
//! ```
//! MQTT does not mark the end of retained messages. A broker that handles requests in order sends as many as its window
//! allows before it acknowledges the next request. Invariant: table filters are subscribed first, in separate requests.

use super::config::{Protocol, SourceConfig};
use super::filter_tree::FilterTree;
use super::packets::Retained;
use super::subscriptions::Subscriptions;
use std::collections::BTreeSet;

/// The advice shown when a broker may have dropped rows.
pub(super) const QUEUE_ADVICE: &str =
    "a table will miss rows unless the broker can queue all retained messages (mosquitto: max_queued_messages)";

/// Returns the subscribed filters that equal or cover the given table filters.
pub(super) fn feeding<'f>(config: &SourceConfig, of_tables: impl Iterator<Item = &'f str>) -> BTreeSet<String> {
    let mut tree = FilterTree::default();
    for (number, (filter, _)) in config.topics.iter().enumerate() {
        tree.insert(number, filter);
    }
    let covering = of_tables.filter_map(|filter| tree.covering(filter).into_iter().min());
    covering.map(|number| config.topics[number].0.clone()).collect()
}

/// Returns a connection's subscription requests. `has_rows` is whether this source already received the retained
/// messages in the current session.
pub(super) fn subscriptions(config: &SourceConfig, has_rows: bool) -> Subscriptions {
    let (tables, mut others): (Vec<_>, Vec<_>) =
        config.topics.iter().cloned().partition(|(filter, _)| config.table_filters.contains(filter));
    if others.is_empty() && config.mqtt.protocol == Protocol::V5 {
        // A no-op request whose SUBACK follows the rows. With 3.1.1 it would redeliver them.
        others.extend(tables.last().cloned());
    }
    let rows = if has_rows { Retained::Wanted } else { Retained::Again };
    Subscriptions::new(&tables, rows).then(&others, Retained::Wanted).with_optional(&config.markers)
}

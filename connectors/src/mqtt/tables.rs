//! Subscriptions that feed tables: their rows are retained messages, which each new source needs again.
//!
//! ```text
//!   SUBSCRIBE tables ──> SUBACK, rows …   SUBSCRIBE others ──> SUBACK: subscribed
//! ```
//! MQTT does not say where retained messages end. A broker that works off requests in turn has sent as many as it may before it
//! answers the next one. Invariant: filters of tables are asked for before all others, in requests of their own.

use super::config::{Protocol, SourceConfig};
use super::filter_tree::FilterTree;
use super::packets::Retained;
use super::subscriptions::Subscriptions;
use std::collections::BTreeSet;

/// What is said where a broker may have dropped rows.
pub(super) const QUEUE_ADVICE: &str =
    "a table will miss rows unless the broker can queue all retained messages (mosquitto: max_queued_messages)";

/// Of the filters that are subscribed, those by which the messages of these come: they themselves, or what covers them.
pub(super) fn feeding<'f>(config: &SourceConfig, of_tables: impl Iterator<Item = &'f str>) -> BTreeSet<String> {
    let mut tree = FilterTree::default();
    for (number, (filter, _)) in config.topics.iter().enumerate() {
        tree.insert(number, filter);
    }
    let covering = of_tables.filter_map(|filter| tree.covering(filter).into_iter().min());
    covering.map(|number| config.topics[number].0.clone()).collect()
}

/// What a connection asks for. `has_rows`: this source has had the retained messages, in a session that was kept since.
pub(super) fn subscriptions(config: &SourceConfig, has_rows: bool) -> Subscriptions {
    let (tables, mut others): (Vec<_>, Vec<_>) =
        config.topics.iter().cloned().partition(|(filter, _)| config.table_filters.contains(filter));
    if others.is_empty() && config.mqtt.protocol == Protocol::V5 {
        // It changes nothing, and is answered behind the rows. With 3.1.1 it would bring them again.
        others.extend(tables.last().cloned());
    }
    let rows = if has_rows { Retained::Wanted } else { Retained::Again };
    Subscriptions::new(&tables, rows).then(&others, Retained::Wanted).with_optional(&config.markers)
}

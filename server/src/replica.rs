//! Partitions a pipeline's input among its replicas.
//!
//! With a partition key, each replica has its own session, receives all messages and keeps its share. Without one, the
//! broker distributes them. Keyed replicas route each record after decoding. Replicas deployed by earlier versions
//! route whole messages, in one of two ways that must not change, because their state is partitioned accordingly.
//! Invariant: exactly one replica owns each record, whatever its content.

use rarog_api::wire::InstallOrder;
use rarog_connectors::client_identity::{MarkerTopics, PayloadFilter, ReplicaShare};
use rarog_dataflow::decode::{RecordKey, ReplicaPartition, replica_of_key};
use rarog_lang::plan::Plan;
use rarog_model::names::replica_of;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

/// Returns the replica's partition, if it routes records after decoding.
pub fn partition(order: &InstallOrder) -> Option<ReplicaPartition> {
    let field = order.partition_key.as_deref().filter(|_| order.routes_records)?;
    Some(ReplicaPartition { field: field.into(), replica: order.pipeline.replica, replicas: order.replicas })
}

/// Returns the replica's share of the messages, or `None` if it decodes all of them.
pub fn share(order: &InstallOrder) -> Option<ReplicaShare> {
    if order.replicas <= 1 || order.routes_records {
        return None;
    }
    let pipeline = &order.pipeline;
    let Some(field) = order.partition_key.clone() else {
        let group = format!("rarog-{}-{}-{}", pipeline.group, pipeline.name, pipeline.incarnation);
        // A share name cannot contain topic separators or wildcards.
        return Some(ReplicaShare::Group(group.replace(['/', '+', '#'], "-")));
    };
    let replica = pipeline.replica;
    let replicas = order.replicas;
    if order.divides_by_bins {
        let key = RecordKey::of_plan(&order.plan, &field);
        let of_topic = key.clone();
        let payloads = PayloadFilter::new(move |payload| replica_of_key(key.of_message(payload), replicas) == replica);
        let is_owned = move |value: &str| replica_of_key(of_topic.of_topic(value), replicas) == replica;
        return Some(ReplicaShare::Payloads(payloads.with_topics(&field, is_owned)));
    }
    let is_owned = move |payload: &[u8]| replica_of(&key_of(payload, &field), replicas) == replica;
    Some(ReplicaShare::Payloads(PayloadFilter::new(is_owned)))
}

/// See [`rarog_control::compile::ConnectorRules::replica`].
pub fn replica_of_record(
    plan: &Plan,
    field: &str,
    event: Option<&str>,
    fields: &Map<String, Value>,
    replicas: u16,
) -> u16 {
    let key = event.map_or_else(|| RecordKey::of_plan(plan, field), |event| RecordKey::of_event(plan, event, field));
    replica_of_key(key.of_message(&serde_json::to_vec(fields).expect("JSON values can be serialized")), replicas)
}

/// Returns the markers that separate this replica's records from those of its predecessors and successors.
pub fn markers(order: &InstallOrder) -> MarkerTopics {
    let takeover = order.takes_over.as_ref();
    MarkerTopics {
        starts_after: takeover.map(|takeover| takeover.marker.clone()),
        ends_at: order.ends_at.clone(),
        stands_by: order.stands_by(),
        marks: order.stands_by() && takeover.is_some_and(|takeover| takeover.marks),
    }
}

/// Returns a message field, which may be nested in `data`, or null if it is missing. The first deployments of 0.1.0 and
/// 0.2.0 are partitioned by this function, so it must not change.
fn key_of(payload: &[u8], field: &str) -> Value {
    let mut json = serde_json::Deserializer::from_slice(payload);
    let found = json.deserialize_map(KeySearch { field, within: true });
    found.ok().flatten().unwrap_or(Value::Null)
}

/// A visitor that extracts one field and skips the rest.
struct KeySearch<'f> {
    field: &'f str,
    /// Whether to also search inside `data`.
    within: bool,
}

impl<'de> Visitor<'de> for KeySearch<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Option<Value>, A::Error> {
        let mut found = None;
        let mut inner = None;
        while let Some(name) = map.next_key::<String>()? {
            if name == self.field {
                found = Some(map.next_value()?);
            } else if self.within && name == "data" {
                inner = map.next_value::<Value>()?.get_mut(self.field).map(Value::take);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found.or(inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn finds_key_at_top_level_or_in_data() {
        for (payload, key) in [
            (r#"{"event_type":"A","k":"x"}"#, json!("x")),
            (r#"{"event_type":"A","data":{"k":7,"l":[1]}}"#, json!(7)),
            (r#"{"data":{"k":7},"k":8}"#, json!(8)),
            (r#"{"data":[1],"l":{"k":1}}"#, Value::Null),
            ("[1]", Value::Null),
            ("no JSON", Value::Null),
            (r#"{"k":1"#, Value::Null),
        ] {
            assert_eq!(key_of(payload.as_bytes(), "k"), key, "{payload}");
        }
    }

    #[test]
    fn key_hash_is_uniform_and_stable() {
        let mut counts = [0; 4];
        for key in 0..1000 {
            counts[usize::from(replica_of(&json!(format!("s{key}")), 4))] += 1;
        }
        assert!(counts.iter().all(|count| (150..350).contains(count)), "{counts:?}");
        // Different results would move keys between replicas when rarog is upgraded.
        assert_eq!([json!("s1"), json!(1), json!("1"), Value::Null].map(|key| replica_of(&key, 64)), [16, 49, 49, 52]);
    }
}

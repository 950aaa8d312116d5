//! Admin requests on an existing client. The `rdkafka` crate needs a separate one, and cannot describe topics.
#![allow(unsafe_code, reason = "calls of a C library")]

use super::client::KafkaContext;
use rdkafka::bindings as sys;
use rdkafka::client::Client;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use std::collections::HashMap;
use std::ffi::{CStr, CString, c_char};
use std::ptr::null_mut;
use std::sync::Arc;
use std::time::Duration;

/// Sends a request about a topic to one of its leaders, and passes the successful result to `read`.
///
/// # Safety
/// `send` must submit one admin request with the given options and queue.
unsafe fn request<T>(
    client: &Client<KafkaContext>,
    topic: &str,
    limit: Duration,
    send: impl FnOnce(*const sys::rd_kafka_AdminOptions_t, *mut sys::rd_kafka_queue_t),
    read: impl FnOnce(*mut sys::rd_kafka_event_t) -> T,
) -> KafkaResult<T> {
    let limit_ms = i32::try_from(limit.as_millis()).unwrap_or(i32::MAX);
    // The default is the controller, which may be unreachable while the topic can be read.
    let metadata = client.fetch_metadata(Some(topic), limit)?;
    let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let leader = partitions.map(|partition| partition.leader()).find(|leader| *leader >= 0);
    // SAFETY: the client is alive, the request copies its options, and each object is destroyed once.
    unsafe {
        let queue = sys::rd_kafka_queue_new(client.native_ptr());
        let options =
            sys::rd_kafka_AdminOptions_new(client.native_ptr(), sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY);
        sys::rd_kafka_AdminOptions_set_request_timeout(options, limit_ms, null_mut(), 0);
        if let Some(leader) = leader {
            sys::rd_kafka_AdminOptions_set_broker(options, leader, null_mut(), 0);
        }
        send(options, queue);
        sys::rd_kafka_AdminOptions_destroy(options);
        let event = sys::rd_kafka_queue_poll(queue, limit_ms.saturating_mul(2));
        let code =
            if event.is_null() { RDKafkaErrorCode::OperationTimedOut } else { sys::rd_kafka_event_error(event).into() };
        let result = if code == RDKafkaErrorCode::NoError { Ok(read(event)) } else { Err(KafkaError::AdminOp(code)) };
        sys::rd_kafka_event_destroy(event);
        sys::rd_kafka_queue_destroy(queue);
        result
    }
}

/// # Safety
/// `get` must return null, or as many pointers as it writes to its argument, which live for `'a`.
unsafe fn list<'a, T>(get: impl FnOnce(*mut usize) -> *mut *const T) -> &'a [*const T] {
    let mut count = 0;
    let first = get(&raw mut count);
    // SAFETY: as required of the caller.
    if first.is_null() { &[] } else { unsafe { std::slice::from_raw_parts(first, count) } }
}

/// # Safety
/// `text` must be null or a C string.
unsafe fn string(text: *const c_char) -> Option<String> {
    // SAFETY: as required of the caller.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_string_lossy().into())
}

/// Returns the ids of those of these distinct topics that have one. Brokers before 2.8 have none.
pub(super) fn topic_ids(
    client: &Client<KafkaContext>,
    topics: &[Arc<str>],
    limit: Duration,
) -> KafkaResult<HashMap<String, Arc<str>>> {
    let Some(first) = topics.first() else { return Ok(HashMap::new()) };
    let names = topics.iter().map(|topic| CString::new(&**topic)).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<*const c_char> = names.iter().map(|name| name.as_ptr()).collect();
    // SAFETY: the request copies the names, and the event owns everything that is read from it.
    unsafe {
        let send = |options, queue| {
            let collection = sys::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
            sys::rd_kafka_DescribeTopics(client.native_ptr(), collection, options, queue);
            sys::rd_kafka_TopicCollection_destroy(collection);
        };
        let id = |topic: &*const sys::rd_kafka_TopicDescription_t| {
            let id = sys::rd_kafka_TopicDescription_topic_id(*topic);
            let halves = [sys::rd_kafka_Uuid_most_significant_bits(id), sys::rd_kafka_Uuid_least_significant_bits(id)];
            let name = string(sys::rd_kafka_TopicDescription_name(*topic)).filter(|_| halves != [0, 0])?;
            Some((name, format!("{:016x}{:016x}", halves[0], halves[1]).into()))
        };
        request(client, first, limit, send, |event| {
            let result = sys::rd_kafka_event_DescribeTopics_result(event);
            list(|count| sys::rd_kafka_DescribeTopics_result_topics(result, count)).iter().filter_map(id).collect()
        })
    }
}

/// The settings of a topic. Each is `None` if the user may not read it.
#[derive(Debug, Default)]
pub(super) struct TopicSettings {
    pub is_compacted: Option<bool>,
    /// The limit of a record batch, after compression.
    pub batch_bytes: Option<usize>,
    pub tombstone_retention: Option<Duration>,
}

pub(super) fn topic_settings(
    client: &Client<KafkaContext>,
    topic: &str,
    limit: Duration,
) -> KafkaResult<TopicSettings> {
    let name = CString::new(topic)?;
    // SAFETY: the request copies the resource, and the event owns everything that is read from it.
    let settings: HashMap<String, String> = unsafe {
        let mut resource =
            sys::rd_kafka_ConfigResource_new(sys::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC, name.as_ptr());
        if resource.is_null() {
            return Ok(TopicSettings::default());
        }
        let send = |options, queue| {
            sys::rd_kafka_DescribeConfigs(client.native_ptr(), &raw mut resource, 1, options, queue);
            sys::rd_kafka_ConfigResource_destroy(resource);
        };
        let setting = |entry: &*const sys::rd_kafka_ConfigEntry_t| {
            string(sys::rd_kafka_ConfigEntry_name(*entry)).zip(string(sys::rd_kafka_ConfigEntry_value(*entry)))
        };
        request(client, topic, limit, send, |event| {
            let result = sys::rd_kafka_event_DescribeConfigs_result(event);
            let resources = list(|count| sys::rd_kafka_DescribeConfigs_result_resources(result, count)).iter();
            let entries =
                resources.flat_map(|resource| list(|count| sys::rd_kafka_ConfigResource_configs(*resource, count)));
            entries.filter_map(setting).collect()
        })?
    };
    Ok(TopicSettings {
        is_compacted: settings.get("cleanup.policy").map(|policy| policy.contains("compact")),
        batch_bytes: settings.get("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
        tombstone_retention: settings
            .get("delete.retention.ms")
            .and_then(|ms| ms.parse().ok())
            .map(Duration::from_millis),
    })
}

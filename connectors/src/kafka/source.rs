//! Reads partitions. The consumer never joins its group: it only stores offsets there.

use super::admin;
use super::client::{KafkaClient, KafkaConsumer, KafkaRole, REQUEST_LIMIT};
use super::config::{ClientSettings, KafkaConfig, pairs};
use super::ffi::{EventQueue, FetchedRecord};
use crate::access::Resource;
use crate::error::OpenError;
use crate::message::{Message, RecordPlace};
use crate::partitioned::{
    Assignment, Listing, LogServer, PartitionLog, PartitionReader, ReadProgress, ReaderConfig, RetainedStart,
    StartPosition, Wake,
};
use crate::partitions::PartitionId;
use crate::probe::{ProbeStep, StepFailure};
use crate::registry::SCHEMA_HEADERS;
use bytes::BytesMut;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ffi::CString;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

/// The maximum number of records per read from a partition.
const READ_RECORDS: usize = 1024;
/// The total prefetch budget. Per-partition minimums can exceed it if there are many partitions.
const PREFETCH_KIB: usize = 64 << 10;
const PREFETCH_RECORDS: usize = 200_000;
/// The default of `delete.retention.ms`.
const TOMBSTONE_RETENTION: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub(super) struct KafkaServer {
    pub config: KafkaConfig,
    pub isolation: String,
}

impl fmt::Display for KafkaServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

/// Returns whether a topic matches a pattern in which `*` stands for any text. Only `__…` matches internal topics.
fn matches(pattern: &str, topic: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| topic.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    parts.all(|part| rest.split_once(part).map(|(_, after)| rest = after).is_some())
        && rest.ends_with(last)
        && (pattern.starts_with("__") || !topic.starts_with("__"))
}

pub(super) fn group_settings(group: &str) -> ClientSettings {
    pairs([("group.id", &group), ("enable.auto.commit", &false), ("enable.auto.offset.store", &false)])
}

impl LogServer for KafkaServer {
    type Log = KafkaLog;

    fn overlaps(filter: &str, other: &str) -> bool {
        matches(filter, other) || matches(other, filter)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.resources()
    }

    fn check_files(&self) -> Result<(), OpenError> {
        self.config.check_files()
    }

    async fn connect(&self, reader: &ReaderConfig, wake: Wake) -> Result<KafkaLog, StepFailure> {
        let mut log = KafkaLog {
            consumer: KafkaClient::create(&self.config, &[]).await?,
            config: self.config.clone(),
            filters: reader.filters.iter().map(|filter| filter.text.clone()).collect(),
            group: reader.group.clone(),
            headers: match (reader.reads_headers, reader.has_registry) {
                (true, _) => WantedHeaders::All,
                (false, true) => WantedHeaders::SchemaIds,
                (false, false) => WantedHeaders::None,
            },
            lacks_topic_ids: false,
            ends: Vec::new(),
            wake,
        };
        // The limits apply to the queue of each partition, so their number has to be known first.
        let partitions = log.list(&[]).await?.partitions.len().max(4);
        let queue_kib = (PREFETCH_KIB / partitions).max(256);
        let mut settings = group_settings(&reader.group);
        settings.extend(pairs([
            ("isolation.level", &self.isolation),
            ("auto.offset.reset", &"error"),
            ("enable.partition.eof", &true),
            ("queued.max.messages.kbytes", &queue_kib),
            ("queued.min.messages", &(PREFETCH_RECORDS / partitions).max(1000)),
            ("max.partition.fetch.bytes", &(queue_kib.min(1024) << 10)),
            ("fetch.max.bytes", &(50 << 20)),
            // Both settings delay refilling a partition's queue.
            ("fetch.queue.backoff.ms", &10),
            ("fetch.wait.max.ms", &100),
        ]));
        log.consumer = KafkaClient::create(&self.config, &settings).await?;
        Ok(log)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WantedHeaders {
    None,
    SchemaIds,
    All,
}

pub(super) struct KafkaLog {
    consumer: KafkaConsumer,
    config: KafkaConfig,
    filters: Vec<String>,
    group: String,
    headers: WantedHeaders,
    /// Whether the cluster has failed to describe its topics, and never described one before.
    lacks_topic_ids: bool,
    /// The assigned partitions, with the end offsets that their readers see.
    ends: Vec<(PartitionId, Arc<AtomicU64>)>,
    wake: Wake,
}

pub(super) fn partition_list(
    offsets: impl IntoIterator<Item = (PartitionId, Offset)>,
) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (id, offset) in offsets {
        list.add_partition(&id.topic, id.partition.cast_signed()).set_offset(offset)?;
    }
    Ok(list)
}

/// Returns the offsets in a response, in the order of `partitions`.
fn offsets_of(list: &TopicPartitionList, partitions: &[PartitionId]) -> KafkaResult<Vec<Option<u64>>> {
    let elements = list.elements();
    let mut found = HashMap::new();
    for element in &elements {
        element.error()?;
        if let Offset::Offset(offset) = element.offset() {
            found.insert((element.topic(), element.partition().cast_unsigned()), offset.cast_unsigned());
        }
    }
    Ok(partitions.iter().map(|id| found.get(&(&*id.topic, id.partition)).copied()).collect())
}

impl KafkaLog {
    async fn query(&self, partitions: &[PartitionId], at: Offset) -> Result<Vec<Option<u64>>, StepFailure> {
        let partitions = partitions.to_vec();
        let query = self.consumer.call("fetch the offsets of the partitions", move |consumer| {
            let wanted = partition_list(partitions.iter().map(|id| (id.clone(), at)))?;
            let answer = consumer.offsets_for_times(wanted, REQUEST_LIMIT);
            consumer.serve_events();
            offsets_of(&answer?, &partitions)
        });
        query.await
    }

    async fn consumer_of(&self, group: &str) -> Result<KafkaConsumer, StepFailure> {
        if group == self.group {
            Ok(self.consumer.clone())
        } else {
            KafkaClient::create(&self.config, &group_settings(group)).await
        }
    }
}

impl PartitionLog for KafkaLog {
    const RECOVERS: bool = true;
    const GROWS: bool = true;
    const FIRST_OFFSET: u64 = 0;

    async fn list(&self, known: &[PartitionId]) -> Result<Listing, StepFailure> {
        let mut counts: Vec<(Arc<str>, usize)> = Vec::new();
        let mut missing = None;
        let (patterns, topics): (Vec<_>, Vec<_>) = self.filters.iter().partition(|filter| filter.contains('*'));
        if !patterns.is_empty() {
            let metadata = self.consumer.metadata(None).await?;
            let matching =
                metadata.topics().iter().filter(|of| patterns.iter().any(|pattern| matches(pattern, of.name())));
            counts.extend(matching.map(|topic| (topic.name().into(), topic.partitions().len())));
        }
        for topic in topics {
            match self.consumer.partition_count(topic).await {
                Ok(_) if counts.iter().any(|(known, _)| **known == **topic) => {}
                Ok(count) => counts.push((topic.as_str().into(), count)),
                Err(failure) if failure.step == ProbeStep::Topic => missing = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        // The list of all topics omits those that the user may no longer read.
        let is_listed = |topic: &Arc<str>| counts.iter().any(|(listed, count)| listed == topic && *count > 0);
        let known: BTreeSet<&Arc<str>> = known.iter().map(|id| &id.topic).collect();
        for topic in known.into_iter().filter(|topic| !patterns.is_empty() && !is_listed(topic)) {
            let failure = self.consumer.partition_count(topic).await.err();
            missing = missing.or(failure.filter(|failure| failure.step == ProbeStep::Rights));
        }
        let ids = |(topic, count): (Arc<str>, usize)| {
            (0..count as u32).map(move |partition| PartitionId { topic: topic.clone(), partition })
        };
        Ok(Listing { partitions: counts.into_iter().flat_map(ids).collect(), missing })
    }

    async fn offsets(&self, partitions: &[PartitionId], at: StartPosition) -> Result<Vec<u64>, StepFailure> {
        let mut offsets =
            self.query(partitions, if at == StartPosition::Earliest { Offset::Beginning } else { Offset::End }).await?;
        if let StartPosition::Time(time) = at {
            let ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
            // A partition without a later record starts at its end.
            let found = self.query(partitions, Offset::Offset(ms)).await?;
            offsets = found.into_iter().zip(offsets).map(|(found, end)| found.or(end)).collect();
        }
        let unknown = |id| ProbeStep::Connection.fails(format_args!("the cluster has not told the offsets of {id}"));
        offsets.into_iter().zip(partitions).map(|(offset, id)| offset.ok_or_else(|| unknown(id))).collect()
    }

    async fn retained_from(&self, partitions: &[PartitionId]) -> Result<Vec<RetainedStart>, StepFailure> {
        let offsets = self.offsets(partitions, StartPosition::Earliest).await?;
        Ok(offsets.into_iter().map(|offset| RetainedStart { offset, is_loss_certain: true }).collect())
    }

    async fn origins(
        &mut self,
        known: &[(PartitionId, Option<Arc<str>>)],
    ) -> Result<Vec<Option<Arc<str>>>, StepFailure> {
        let topics = Vec::from_iter(known.iter().map(|(id, _)| id.topic.clone()).collect::<BTreeSet<_>>());
        let mut ids = HashMap::new();
        if !self.lacks_topic_ids {
            let describe =
                move |consumer: &BaseConsumer<_>| admin::topic_ids(consumer.client(), &topics, REQUEST_LIMIT);
            match self.consumer.call("describe the topics", describe).await {
                Ok(found) => ids = found,
                Err(failure) if known.iter().any(|(_, origin)| origin.is_some()) => return Err(failure),
                Err(_) => self.lacks_topic_ids = true,
            }
        }
        Ok(known.iter().map(|(id, _)| ids.get(&*id.topic).cloned()).collect())
    }

    async fn tombstone_retention(&self, topic: &str) -> Option<Duration> {
        let settings = self.consumer.topic_settings(topic).await;
        (settings.is_compacted != Some(false)).then(|| settings.tombstone_retention.unwrap_or(TOMBSTONE_RETENTION))
    }

    async fn committed(&self, group: &str, partitions: &[PartitionId]) -> Result<Vec<Option<u64>>, StepFailure> {
        let consumer = self.consumer_of(group).await?;
        let partitions = partitions.to_vec();
        let action = format!("fetch the offsets of group {group}");
        let fetch = consumer.call(&action, move |consumer| {
            let wanted = partition_list(partitions.iter().map(|id| (id.clone(), Offset::Invalid)))?;
            offsets_of(&consumer.committed_offsets(wanted, REQUEST_LIMIT)?, &partitions)
        });
        fetch.await
    }

    async fn commit(&mut self, group: &str, offsets: &[(PartitionId, u64)]) -> Result<(), StepFailure> {
        let offsets: Vec<_> =
            offsets.iter().map(|(id, offset)| (id.clone(), Offset::Offset(offset.cast_signed()))).collect();
        let consumer = self.consumer_of(group).await?;
        let action = format!("commit offsets to group {group}");
        consumer.call(&action, move |consumer| consumer.commit(&partition_list(offsets)?, CommitMode::Sync)).await
    }

    async fn assign(
        &mut self,
        Assignment { id, next, end, .. }: Assignment,
    ) -> Result<Box<dyn PartitionReader>, StepFailure> {
        let invalid = || ProbeStep::Topic.fails(format_args!("cannot read {id}"));
        let topic = CString::new(&*id.topic).map_err(|_| invalid())?;
        let queue = EventQueue::of_partition(&self.consumer, &topic, id.partition.cast_signed(), self.wake.clone());
        let queue = queue.ok_or_else(invalid)?;
        let start = (id.clone(), Offset::Offset(next.cast_signed()));
        self.consumer
            .call(&format!("read {id}"), move |consumer| consumer.incremental_assign(&partition_list([start])?))
            .await?;
        let end = Arc::new(AtomicU64::new(end));
        self.ends.push((id.clone(), end.clone()));
        Ok(Box::new(KafkaReader { id, topic, queue, next, end, is_at_end: false, headers: self.headers }))
    }

    async fn refresh(&mut self) -> Result<Vec<(PartitionId, Range<u64>)>, StepFailure> {
        let partitions: Vec<PartitionId> = self.ends.iter().map(|(id, _)| id.clone()).collect();
        if !partitions.is_empty() {
            let ends = self.offsets(&partitions, StartPosition::Latest).await?;
            for ((_, shared), end) in self.ends.iter().zip(ends) {
                shared.store(end, Ordering::Relaxed);
            }
        }
        Ok(Vec::new())
    }
}

struct KafkaReader {
    id: PartitionId,
    topic: CString,
    queue: EventQueue,
    next: u64,
    /// The end of the records that can be read: with `read_committed`, the start of the first open transaction.
    end: Arc<AtomicU64>,
    /// Whether no record has followed the last end-of-partition event.
    is_at_end: bool,
    headers: WantedHeaders,
}

impl KafkaReader {
    /// `buffer` holds the bytes of a whole batch, to save an allocation for each record.
    fn message(&self, record: &FetchedRecord<'_>, buffer: &mut BytesMut) -> Message {
        let mut copy = |bytes: &[u8]| {
            buffer.extend_from_slice(bytes);
            buffer.split().freeze()
        };
        let place = RecordPlace { partition: self.id.partition, offset: record.offset() };
        let mut message = Message::of_partition(self.id.topic.clone(), copy(record.value().unwrap_or_default()), place);
        message.is_tombstone = record.value().is_none();
        message.key = record.key().map(&mut copy);
        message.timestamp = record.timestamp().and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
        if self.headers != WantedHeaders::None {
            let names_schema = |name: &[u8]| SCHEMA_HEADERS.iter().any(|known| known.as_bytes() == name);
            let headers = record.headers().into_iter();
            let headers =
                headers.filter(|(name, _)| self.headers == WantedHeaders::All || names_schema(name.to_bytes()));
            message.headers = headers.map(|(name, value)| (name.to_string_lossy().into(), copy(value))).collect();
        }
        message
    }
}

impl PartitionReader for KafkaReader {
    fn read(&mut self, out: &mut VecDeque<Message>) -> Result<(), String> {
        let records = self.queue.consume(READ_RECORDS);
        let size = |record: &FetchedRecord<'_>| {
            [record.key(), record.value()].iter().flatten().map(|of| of.len()).sum::<usize>()
        };
        let mut buffer = BytesMut::with_capacity(records.iter().map(size).sum());
        for record in records {
            match record.error() {
                RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR => {
                    out.push_back(self.message(&record, &mut buffer));
                    (self.next, self.is_at_end) = (record.offset() + 1, false);
                }
                // Control records and aborted ones take offsets, too.
                RDKafkaRespErr::RD_KAFKA_RESP_ERR__PARTITION_EOF => {
                    (self.next, self.is_at_end) = (self.next.max(record.offset()), true);
                }
                // librdkafka would skip a batch that it cannot decode.
                _ => return Err(String::from_utf8_lossy(record.value().unwrap_or_default()).into()),
            }
        }
        Ok(())
    }

    fn progress(&self) -> ReadProgress {
        let end = self.end.load(Ordering::Relaxed);
        let high = self.queue.high_watermark(&self.topic, self.id.partition.cast_signed()).unwrap_or(0);
        // One further offset is usually the marker of a transaction, which would be waited for until the next fetch.
        let is_behind = self.next < end || !self.is_at_end && self.next + 1 < high;
        ReadProgress { next: self.next, lag: end.max(high).saturating_sub(self.next), is_behind }
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns_match_whole_names_and_skip_internal_topics() {
        let topics = ["orders", "orders-eu", "eu-orders", "o", "__consumer_offsets"];
        let matching = |pattern| topics.into_iter().filter(|topic| matches(pattern, topic)).collect::<Vec<_>>();
        assert_eq!(matching("orders"), ["orders"]);
        assert_eq!(matching("orders*"), ["orders", "orders-eu"]);
        assert_eq!(matching("o*d*s"), ["orders"]);
        assert_eq!(matching("o*o"), [""; 0]);
        assert_eq!(matching("*"), topics[..4]);
        assert_eq!(matching("__*"), ["__consumer_offsets"]);
    }
}

//! JetStream as a partitioned source: each subject filter is a partition, and stream sequences are its offsets.
//!
//! A consumer cannot be moved, so each connection creates a new one at its position and then deletes the earlier ones.
//! A consumer is named `GROUP-FILTER-RANDOM`, and its acknowledgements are the committed offset.

use super::config::{NatsConfig, NatsConnection, REQUEST_LIMIT};
use super::puller::{PullReader, PullSource, Puller};
use super::subject::{Converter, overlaps};
use crate::access::Resource;
use crate::client_id::fingerprint;
use crate::error::OpenError;
use crate::partitioned::{
    Assignment, Listing, LogServer, PartitionLog, PartitionReader, ReaderConfig, RetainedStart, StartPosition, Wake,
};
use crate::partitions::PartitionId;
use crate::probe::{ProbeStep, StepFailure};
use crate::random::SplitMix64;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, PullConsumer, pull};
use async_nats::jetstream::context::{GetStreamByNameErrorKind, GetStreamErrorKind};
use async_nats::jetstream::stream::{ConsumerErrorKind, RawMessageErrorKind, RetentionPolicy, Stream};
use async_nats::jetstream::{self, Context, ErrorCode};
use futures_util::TryStreamExt;
use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Display};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long the server keeps an inactive consumer.
const DURABLE_EXPIRY: Duration = Duration::from_hours(7 * 24);
const TEMPORARY_EXPIRY: Duration = Duration::from_secs(60);
/// Messages are read again from a position, so redelivery would only repeat them.
const ACK_WAIT: Duration = Duration::from_hours(24);

/// By name prefix, the names of the consumers that a source has tried to create since its last success.
pub(super) type OwnConsumers = Arc<parking_lot::Mutex<HashMap<String, Vec<String>>>>;

#[derive(Debug)]
pub(super) struct JetStreamServer {
    pub config: NatsConfig,
    /// By filter, the stream that the program names.
    pub streams: BTreeMap<String, Option<String>>,
    pub consumers: OwnConsumers,
}

impl Display for JetStreamServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

pub(super) fn context(connection: &NatsConnection) -> Context {
    let client = connection.client.clone();
    let mut context = match &connection.domain {
        Some(domain) => jetstream::with_domain(client, domain),
        None => jetstream::new(client),
    };
    context.set_timeout(REQUEST_LIMIT);
    context
}

fn failed<E: Display>(action: &str) -> impl Fn(E) -> StepFailure {
    move |error| ProbeStep::Connection.fails(format_args!("cannot {action}: {error}"))
}

/// Fetches the named stream, or else the one that stores a subject.
pub(super) async fn stream_of(
    connection: &NatsConnection,
    subject: &str,
    name: Option<&str>,
) -> Result<Stream, StepFailure> {
    let context = context(connection);
    let silent = |error: &dyn Display| {
        let remedy = if connection.domain.is_some() { "check domain" } else { "is it enabled for this account?" };
        ProbeStep::Connection.fails(format_args!("JetStream does not answer ({error}); {remedy}"))
    };
    let find = async {
        let name = match name {
            Some(name) => name.to_owned(),
            None => context.stream_by_subject(subject).await.map_err(|error| match error.kind() {
                GetStreamByNameErrorKind::NotFound => ProbeStep::Topic.fails(format_args!(
                    "no stream stores {subject}; check the subject, create a stream for it, or name a mirror with stream"
                )),
                _ => silent(&error),
            })?,
        };
        context.get_stream(&name).await.map_err(|error| match error.kind() {
            GetStreamErrorKind::JetStream(error) if error.error_code() == ErrorCode::STREAM_NOT_FOUND => {
                ProbeStep::Topic.fails(format_args!("stream {name} does not exist; check its name, or create it"))
            }
            _ => silent(&error),
        })
    };
    connection.guard(find).await
}

impl LogServer for JetStreamServer {
    type Log = JetStreamLog;

    fn overlaps(filter: &str, other: &str) -> bool {
        overlaps(filter, other)
    }

    fn covers(filter: &str, inner: &str) -> bool {
        covers(filter, inner)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.resources()
    }

    fn check_files(&self) -> Result<(), OpenError> {
        self.config.check_files()
    }

    async fn connect(&self, config: &ReaderConfig, wake: Wake) -> Result<JetStreamLog, StepFailure> {
        Ok(JetStreamLog {
            connection: self.config.connect().await?,
            filters: config.filters.iter().map(|filter| filter.text.clone()).collect(),
            streams: self.streams.clone(),
            group: config.commits.then(|| config.group.clone()),
            reads_headers: config.reads_headers,
            pullers: HashMap::new(),
            consumers: self.consumers.clone(),
            wake,
        })
    }
}

pub(super) struct JetStreamLog {
    connection: NatsConnection,
    filters: Vec<String>,
    streams: BTreeMap<String, Option<String>>,
    /// The group of its consumers, if they are durable.
    group: Option<String>,
    reads_headers: bool,
    consumers: OwnConsumers,
    pullers: HashMap<Arc<str>, (PullConsumer, Stream, Arc<Puller>)>,
    wake: Wake,
}

/// Returns the name prefix of a group's consumers for a filter.
fn consumer_prefix(group: &str, filter: &str) -> String {
    let plain = group.chars().take(100).map(|char| if char.is_ascii_alphanumeric() { char } else { '-' });
    format!("{}-{}-", plain.collect::<String>(), fingerprint(&format!("{group} {filter}")))
}

/// What it means if a stream no longer has the messages at a position.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deletion {
    /// They were lost.
    Loss,
    /// They were lost, superseded on their subject, or of no interest.
    PossibleLoss,
    Harmless,
}

impl JetStreamLog {
    async fn stream(&self, filter: &str) -> Result<Stream, StepFailure> {
        // A filter that an edit has removed is in the stream of its successor.
        let of_successor = || Some(self.streams.iter().find(|(own, _)| overlaps(own, filter))?.1);
        let name = self.streams.get(filter).or_else(of_successor);
        stream_of(&self.connection, filter, name.and_then(Option::as_deref)).await
    }

    fn deletion(&self, stream: &Stream) -> Deletion {
        let config = &stream.cached_info().config;
        let supersedes = config.max_messages_per_subject > 0;
        let expires = config.max_messages > 0 || config.max_bytes > 0 || !config.max_age.is_zero();
        match config.retention {
            RetentionPolicy::Limits if !supersedes => Deletion::Loss,
            // A table, which has no group, needs only the last message of each subject.
            _ if expires || supersedes && self.group.is_some() => Deletion::PossibleLoss,
            _ => Deletion::Harmless,
        }
    }

    async fn consumer_names(&self, stream: &Stream, prefix: &str) -> Result<Vec<String>, StepFailure> {
        let names =
            async { stream.consumer_names().try_collect::<Vec<_>>().await.map_err(failed("list the consumers")) };
        Ok(self.connection.guard(names).await?.into_iter().filter(|name| name.starts_with(prefix)).collect())
    }

    /// Fails while another reader, which has replaced this source's consumer, is active.
    async fn check_rivals(&self, stream: &Stream, prefix: &str, names: &[String]) -> Result<(), StepFailure> {
        if self.consumers.lock().get(prefix).is_none_or(|own| own.iter().any(|own| names.contains(own))) {
            return Ok(());
        }
        for name in names {
            let Ok(info) = stream.consumer_info(name).await else { continue };
            let is_new = std::time::SystemTime::from(info.created).elapsed().is_ok_and(|age| age < REQUEST_LIMIT);
            if is_new || info.num_waiting > 0 {
                return Err(ProbeStep::Topic
                    .fails("another pipeline reads this subject with the same group_id; give each its own"));
            }
        }
        Ok(())
    }

    /// Creates a consumer. With a group it is durable, and replaces the group's earlier ones.
    async fn create(
        &self,
        stream: &Stream,
        filter: &str,
        group: Option<&str>,
        from: DeliverPolicy,
    ) -> Result<PullConsumer, StepFailure> {
        let prefix = group.map(|group| consumer_prefix(group, filter));
        let mut earlier =
            if let Some(prefix) = &prefix { self.consumer_names(stream, prefix).await? } else { Vec::new() };
        let durable_name =
            prefix.as_ref().map(|prefix| format!("{prefix}{:08x}", SplitMix64::from_process().next_u64() as u32));
        if let Some((prefix, name)) = prefix.zip(durable_name.clone()) {
            self.check_rivals(stream, &prefix, &earlier).await?;
            let mut consumers = self.consumers.lock();
            let own = consumers.entry(prefix).or_default();
            own.retain(|own| earlier.contains(own));
            own.push(name);
        }
        let stored = &stream.cached_info().config;
        // Messages that are copied from other streams keep their subjects.
        let is_copy = stored.mirror.is_some() || stored.sources.as_ref().is_some_and(|sources| !sources.is_empty());
        let takes_all = filter == ">" || !is_copy && stored.subjects.iter().all(|subject| covers(filter, subject));
        let mut config = pull::Config {
            durable_name,
            // A filter that is wider than the stream is refused.
            filter_subject: if takes_all { String::new() } else { filter.into() },
            deliver_policy: from,
            ack_policy: AckPolicy::All,
            ack_wait: ACK_WAIT,
            max_ack_pending: -1,
            inactive_threshold: if group.is_some() { DURABLE_EXPIRY } else { TEMPORARY_EXPIRY },
            ..pull::Config::default()
        };
        let create = async {
            loop {
                let created = stream.create_consumer(config.clone()).await;
                let refusal = created.as_ref().err().and_then(|error| match error.kind() {
                    ConsumerErrorKind::JetStream(error) => Some(error.error_code()),
                    _ => None,
                });
                // In place of zero, the server uses its limit.
                match refusal {
                    Some(ErrorCode::CONSUMER_INACTIVE_THRESHOLD_EXCESS) if !config.inactive_threshold.is_zero() => {
                        config.inactive_threshold = Duration::ZERO;
                    }
                    Some(ErrorCode::CONSUMER_MAX_PENDING_ACK_EXCESS) if config.max_ack_pending != 0 => {
                        config.max_ack_pending = 0
                    }
                    Some(ErrorCode::MAXIMUM_CONSUMERS_LIMIT) if !earlier.is_empty() => {
                        delete(stream, std::mem::take(&mut earlier)).await?
                    }
                    _ => {
                        let consumer = created.map_err(failed("create a consumer"))?;
                        return delete(stream, earlier).await.map(|()| consumer);
                    }
                }
            }
        };
        self.connection.guard(create).await
    }

    async fn offset(&self, filter: &str, at: StartPosition) -> Result<u64, StepFailure> {
        let stream = self.stream(filter).await?;
        let first = stream.cached_info().state.first_sequence.max(1);
        let end = stream.cached_info().state.last_sequence + 1;
        Ok(match at {
            StartPosition::Earliest => first,
            StartPosition::Latest => end,
            StartPosition::Time(time) => {
                let consumer =
                    self.create(&stream, filter, None, DeliverPolicy::ByStartTime { start_time: time.into() }).await?;
                // The stream may allow few consumers. One that cannot be deleted expires.
                _ = self.connection.guard(delete(&stream, vec![consumer.cached_info().name.clone()])).await;
                (consumer.cached_info().delivered.stream_sequence + 1).max(first)
            }
        })
    }
}

async fn delete(stream: &Stream, consumers: Vec<String>) -> Result<(), StepFailure> {
    for name in consumers {
        stream.delete_consumer(&name).await.map_err(failed("delete an earlier consumer"))?;
    }
    Ok(())
}

/// Returns whether every subject of `inner` matches `filter`.
fn covers(filter: &str, inner: &str) -> bool {
    let mut tokens = inner.split('.');
    let fits = |own: &str| tokens.next().is_some_and(|token| own == ">" || own == token || own == "*" && token != ">");
    filter.split('.').all(fits) && (filter.ends_with('>') || tokens.next().is_none())
}

impl PartitionLog for JetStreamLog {
    const RECOVERS: bool = false;
    const FIRST_OFFSET: u64 = 1;
    const GROWS: bool = false;

    async fn list(&self, _known: &[PartitionId]) -> Result<Listing, StepFailure> {
        let mut listing = Listing { partitions: Vec::new(), missing: None };
        for filter in &self.filters {
            match self.stream(filter).await {
                Ok(stream) => {
                    let is_named = self.streams.get(filter).is_some_and(Option::is_some);
                    check_only_stream(&self.connection, &stream, if is_named { None } else { Some(filter) }).await?;
                    listing.partitions.push(PartitionId { topic: filter.as_str().into(), partition: 0 });
                }
                Err(failure) if failure.step == ProbeStep::Topic => listing.missing = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        Ok(listing)
    }

    async fn offsets(&self, partitions: &[PartitionId], at: StartPosition) -> Result<Vec<u64>, StepFailure> {
        let mut offsets = Vec::new();
        for id in partitions {
            offsets.push(self.offset(&id.topic, at).await?);
        }
        Ok(offsets)
    }

    async fn retained_from(&self, partitions: &[PartitionId]) -> Result<Vec<RetainedStart>, StepFailure> {
        let mut starts = Vec::new();
        for id in partitions {
            let stream = self.stream(&id.topic).await?;
            let deletion = self.deletion(&stream);
            let offset =
                if deletion == Deletion::Harmless { 1 } else { stream.cached_info().state.first_sequence.max(1) };
            starts.push(RetainedStart { offset, is_loss_certain: deletion == Deletion::Loss });
        }
        Ok(starts)
    }

    /// An origin is a stream's name and creation time.
    async fn origins(
        &mut self,
        known: &[(PartitionId, Option<Arc<str>>)],
    ) -> Result<Vec<Option<Arc<str>>>, StepFailure> {
        let mut origins = Vec::new();
        for (id, known) in known {
            let stream = self.stream(&id.topic).await?;
            let info = stream.cached_info();
            let name = format!("{} ", info.config.name);
            let origin: Arc<str> = format!("{name}{}", info.created.unix_timestamp_nanos()).into();
            // Some servers report the time of a restart for a stream that was updated after it. A message or a consumer
            // that is older shows that.
            let mut is_same = false;
            if known.as_ref().is_some_and(|known| *known != origin && known.starts_with(&name)) {
                let is_copy = info.mirror.is_some() || !info.sources.is_empty();
                is_same = !is_copy && info.state.messages > 0 && info.state.first_timestamp < info.created;
                let prefix = self.group.as_ref().map(|group| consumer_prefix(group, &id.topic));
                for name in
                    if let Some(prefix) = prefix { self.consumer_names(&stream, &prefix).await? } else { Vec::new() }
                {
                    is_same |= stream.consumer_info(&name).await.is_ok_and(|consumer| consumer.created < info.created);
                }
            }
            origins.push(if is_same { known.clone() } else { Some(origin) });
        }
        Ok(origins)
    }

    async fn committed(&self, group: &str, partitions: &[PartitionId]) -> Result<Vec<Option<u64>>, StepFailure> {
        let mut offsets = Vec::new();
        for id in partitions {
            let stream = self.stream(&id.topic).await?;
            let mut own = Vec::new();
            for name in self.consumer_names(&stream, &consumer_prefix(group, &id.topic)).await? {
                let info = self
                    .connection
                    .guard(async { stream.consumer_info(&name).await.map_err(failed("fetch a consumer")) })
                    .await?;
                let start = if let DeliverPolicy::ByStartSequence { start_sequence } = info.config.deliver_policy {
                    start_sequence
                } else {
                    1
                };
                let done = if info.num_ack_pending == 0 { info.delivered } else { info.ack_floor };
                // The server moves a consumer past expired messages, which must not hide their loss.
                let has_moved = done.consumer_sequence > 0 || info.num_pending == 0 && info.num_ack_pending == 0;
                own.push(if has_moved { start.max(done.stream_sequence + 1) } else { start });
            }
            offsets.push(own.into_iter().min());
        }
        Ok(offsets)
    }

    async fn commit(&mut self, group: &str, offsets: &[(PartitionId, u64)]) -> Result<(), StepFailure> {
        for (id, offset) in offsets {
            match self.pullers.get(&id.topic).filter(|_| self.group.as_deref() == Some(group)) {
                Some((.., puller)) => {
                    let Some(reply) = puller.acknowledgement(*offset) else { continue };
                    let request = async {
                        self.connection.client.request(reply, "".into()).await.map_err(failed("acknowledge messages"))
                    };
                    self.connection.guard(request).await?;
                }
                None => {
                    let stream = self.stream(&id.topic).await?;
                    self.create(
                        &stream,
                        &id.topic,
                        Some(group),
                        DeliverPolicy::ByStartSequence { start_sequence: *offset },
                    )
                    .await?;
                }
            }
        }
        Ok(())
    }

    async fn assign(
        &mut self,
        Assignment { id, committed, next, unread, floors, end }: Assignment,
    ) -> Result<Box<dyn PartitionReader>, StepFailure> {
        let stream = self.stream(&id.topic).await?;
        let from =
            DeliverPolicy::ByStartSequence { start_sequence: if self.group.is_some() { committed } else { next } };
        let consumer = self.create(&stream, &id.topic, self.group.as_deref(), from).await?;
        let index = self.filters.iter().position(|filter| **filter == *id.topic).unwrap_or(0);
        let converter = Converter::new(&self.filters[..index], self.reads_headers);
        let reader = PullReader::start(
            PullSource {
                consumer: consumer.clone(),
                deletion: self.deletion(&stream),
                stream: stream.clone(),
                converter,
                floors,
            },
            next,
            self.wake.clone(),
        );
        // A purge of one subject leaves the start of the stream in place, but takes the last message that was read.
        let has_holes = stream.cached_info().state.deleted_count.is_some_and(|count| count > 0);
        if has_holes
            && next < unread
            && unread < end
            && self.deletion(&stream) == Deletion::Loss
            && stream
                .get_raw_message(next)
                .await
                .is_err_and(|error| error.kind() == RawMessageErrorKind::NoMessageFound)
        {
            reader.puller.add_possible_gap(unread..end);
        }
        self.pullers.insert(id.topic, (consumer, stream, reader.puller.clone()));
        Ok(Box::new(reader))
    }

    async fn refresh(&mut self) -> Result<Vec<(PartitionId, Range<u64>)>, StepFailure> {
        let mut gaps = Vec::new();
        for (filter, (consumer, stream, puller)) in &self.pullers {
            let stored =
                self.connection.guard(async { stream.get_info().await.map_err(failed("fetch the stream")) }).await?;
            let info = self
                .connection
                .guard(async { consumer.get_info().await.map_err(failed("fetch the consumer")) })
                .await?;
            puller.refresh(&info, stored.state.last_sequence + 1)?;
            gaps.extend(
                puller.take_possible_gap().map(|gap| (PartitionId { topic: filter.clone(), partition: 0 }, gap)),
            );
            // Without a group nothing is committed, but the server would remember every message.
            if let Some(reply) = self.group.is_none().then(|| puller.acknowledgement(u64::MAX)).flatten() {
                self.connection.client.publish(reply, "".into()).await.map_err(failed("acknowledge messages"))?;
            }
        }
        Ok(gaps)
    }

    async fn close(&mut self) -> Result<(), StepFailure> {
        if self.group.is_none() {
            for (consumer, stream, _) in self.pullers.values() {
                self.connection.guard(delete(stream, vec![consumer.cached_info().name.clone()])).await?;
            }
        }
        Ok(())
    }
}

/// A consumer reads one stream, and needs to choose its position in it. `filter` is set if it has selected the stream.
async fn check_only_stream(
    connection: &NatsConnection,
    stream: &Stream,
    filter: Option<&String>,
) -> Result<(), StepFailure> {
    #[derive(serde::Deserialize)]
    struct StreamNames {
        streams: Option<Vec<String>>,
    }
    let context = context(connection);
    let config = &stream.cached_info().config;
    let query = serde_json::json!({ "subject": filter });
    let names = async {
        context.request::<_, _, StreamNames>("STREAM.NAMES", &query).await.map_err(failed("list the streams"))
    };
    let names = if filter.is_some() { connection.guard(names).await?.streams.unwrap_or_default() } else { Vec::new() };
    let why = match (filter, config.retention) {
        (Some(filter), _) if names.len() > 1 => {
            format!("{filter} spans the streams {}; use a .from for each", names.join(", "))
        }
        (_, RetentionPolicy::WorkQueue) => {
            format!(
                "stream {} is a work queue, which cannot be read from a position; use limits or interest retention",
                config.name
            )
        }
        _ => return Ok(()),
    };
    Err(ProbeStep::Topic.fails(why))
}

//! JetStream as a partitioned source: each subject filter is a partition, and stream sequences are its offsets.
//!
//! A consumer cannot be moved, so each connection creates a new one at its position and then deletes the earlier ones.
//! A consumer is named `GROUP-FILTER-RANDOM`, and its acknowledgements are the committed offset.

use super::config::{NatsConfig, NatsConnection, REQUEST_LIMIT};
use super::puller::{PullReader, Puller};
use super::subject::{Converter, overlaps};
use crate::access::Resource;
use crate::client_id::fingerprint;
use crate::partitioned::{
    Assignment, Listing, LogServer, PartitionId, PartitionLog, PartitionReader, ReaderConfig, StartPosition, Wake,
};
use crate::probe::{ProbeStep, StepFailure};
use crate::random::SplitMix64;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, PullConsumer, pull};
use async_nats::jetstream::context::GetStreamByNameErrorKind;
use async_nats::jetstream::stream::{RetentionPolicy, Stream};
use async_nats::jetstream::{self, Context};
use futures_util::TryStreamExt;
use std::collections::HashMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

/// How long the server keeps an inactive consumer.
const DURABLE_EXPIRY: Duration = Duration::from_secs(7 * 86_400);
const TEMPORARY_EXPIRY: Duration = Duration::from_secs(60);
/// Messages are read again from a position, so redelivery would only repeat them.
const ACK_WAIT: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
pub(super) struct JetStreamServer(pub NatsConfig);

impl Display for JetStreamServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

pub(super) fn context(connection: &NatsConnection) -> Context {
    let mut context = jetstream::new(connection.client.clone());
    context.set_timeout(REQUEST_LIMIT);
    context
}

fn failed<E: Display>(action: &str) -> impl Fn(E) -> StepFailure {
    move |error| ProbeStep::Connection.fails(format_args!("cannot {action}: {error}"))
}

/// Finds the stream that stores a subject.
pub(super) async fn stream_of(connection: &NatsConnection, subject: &str) -> Result<Stream, StepFailure> {
    let context = context(connection);
    let find = async {
        let name = context.stream_by_subject(subject).await.map_err(|error| match error.kind() {
            GetStreamByNameErrorKind::NotFound => ProbeStep::Topic
                .fails(format_args!("no stream stores {subject}; check the subject, or create a stream for it")),
            _ => ProbeStep::Connection
                .fails(format_args!("JetStream does not answer ({error}); is it enabled for this account?")),
        })?;
        context.get_stream(&name).await.map_err(failed("fetch the stream"))
    };
    connection.guard(find).await
}

impl LogServer for JetStreamServer {
    type Log = JetStreamLog;

    fn overlaps(filter: &str, other: &str) -> bool {
        overlaps(filter, other)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.0.resources()
    }

    async fn connect(&self, config: &ReaderConfig, wake: Wake) -> Result<JetStreamLog, StepFailure> {
        Ok(JetStreamLog {
            connection: self.0.connect().await?,
            filters: config.filters.iter().map(|filter| filter.text.clone()).collect(),
            group: config.commits.then(|| config.group.clone()),
            reads_headers: config.reads_headers,
            pullers: HashMap::new(),
            wake,
        })
    }
}

pub(super) struct JetStreamLog {
    connection: NatsConnection,
    filters: Vec<String>,
    /// The group of its consumers, if they are durable.
    group: Option<String>,
    reads_headers: bool,
    pullers: HashMap<Arc<str>, (PullConsumer, Arc<Puller>)>,
    wake: Wake,
}

/// Returns the name prefix of a group's consumers for a filter.
fn consumer_prefix(group: &str, filter: &str) -> String {
    let plain = group.chars().take(100).map(|char| if char.is_ascii_alphanumeric() { char } else { '-' });
    format!("{}-{}-", plain.collect::<String>(), fingerprint(&format!("{group} {filter}")))
}

/// Returns whether a stream deletes only its oldest messages, so that a missing one was lost.
pub(super) fn only_expires(stream: &Stream) -> bool {
    let config = &stream.cached_info().config;
    config.retention == RetentionPolicy::Limits && config.max_messages_per_subject <= 0
}

impl JetStreamLog {
    async fn consumer_names(&self, stream: &Stream, prefix: &str) -> Result<Vec<String>, StepFailure> {
        let names =
            async { stream.consumer_names().try_collect::<Vec<_>>().await.map_err(failed("list the consumers")) };
        Ok(self.connection.guard(names).await?.into_iter().filter(|name| name.starts_with(prefix)).collect())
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
        let earlier = if let Some(prefix) = &prefix { self.consumer_names(stream, prefix).await? } else { Vec::new() };
        let takes_all = stream.cached_info().config.subjects.iter().all(|subject| covers(filter, subject));
        let config = pull::Config {
            durable_name: prefix.map(|prefix| format!("{prefix}{:08x}", SplitMix64::from_process().next_u64() as u32)),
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
            let consumer = stream.create_consumer(config).await.map_err(failed("create a consumer"))?;
            for name in earlier {
                stream.delete_consumer(&name).await.map_err(failed("delete an earlier consumer"))?;
            }
            Ok(consumer)
        };
        self.connection.guard(create).await
    }

    async fn offset(&self, filter: &str, at: StartPosition) -> Result<u64, StepFailure> {
        let stream = stream_of(&self.connection, filter).await?;
        let first = stream.cached_info().state.first_sequence.max(1);
        let end = stream.cached_info().state.last_sequence + 1;
        Ok(match at {
            StartPosition::Earliest => first,
            StartPosition::Latest => end,
            StartPosition::Time(time) => {
                let consumer =
                    self.create(&stream, filter, None, DeliverPolicy::ByStartTime { start_time: time.into() }).await?;
                (consumer.cached_info().delivered.stream_sequence + 1).max(first)
            }
        })
    }
}

/// Returns whether every subject of `inner` matches `filter`.
fn covers(filter: &str, inner: &str) -> bool {
    let mut tokens = inner.split('.');
    let fits = |own: &str| tokens.next().is_some_and(|token| own == ">" || own == token || own == "*" && token != ">");
    filter.split('.').all(fits) && (filter.ends_with('>') || tokens.next().is_none())
}

impl PartitionLog for JetStreamLog {
    const RECOVERS: bool = false;
    const GROWS: bool = false;

    async fn list(&self) -> Result<Listing, StepFailure> {
        let mut listing = Listing { partitions: Vec::new(), missing: None };
        for filter in &self.filters {
            match stream_of(&self.connection, filter).await {
                Ok(stream) => {
                    check_only_stream(&self.connection, &stream, filter).await?;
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

    async fn retained_from(&self, partitions: &[PartitionId]) -> Result<Vec<u64>, StepFailure> {
        let mut offsets = Vec::new();
        for id in partitions {
            let stream = stream_of(&self.connection, &id.topic).await?;
            offsets.push(if only_expires(&stream) { stream.cached_info().state.first_sequence.max(1) } else { 1 });
        }
        Ok(offsets)
    }

    async fn committed(&self, group: &str, partitions: &[PartitionId]) -> Result<Vec<Option<u64>>, StepFailure> {
        let mut offsets = Vec::new();
        for id in partitions {
            let stream = stream_of(&self.connection, &id.topic).await?;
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
                Some((_, puller)) => {
                    let Some(reply) = puller.acknowledgement(*offset) else { continue };
                    let request = async {
                        self.connection.client.request(reply, "".into()).await.map_err(failed("acknowledge messages"))
                    };
                    self.connection.guard(request).await?;
                }
                None => {
                    let stream = stream_of(&self.connection, &id.topic).await?;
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
        Assignment { id, committed, next, .. }: Assignment,
    ) -> Result<Box<dyn PartitionReader>, StepFailure> {
        let stream = stream_of(&self.connection, &id.topic).await?;
        let from =
            DeliverPolicy::ByStartSequence { start_sequence: if self.group.is_some() { committed } else { next } };
        let consumer = self.create(&stream, &id.topic, self.group.as_deref(), from).await?;
        let index = self.filters.iter().position(|filter| **filter == *id.topic).unwrap_or(0);
        let converter = Converter::new(&self.filters[..index], self.reads_headers);
        let reader = PullReader::start(consumer.clone(), stream, converter, next, self.wake.clone());
        self.pullers.insert(id.topic, (consumer, reader.puller.clone()));
        Ok(Box::new(reader))
    }

    async fn refresh(&mut self) -> Result<(), StepFailure> {
        for (consumer, puller) in self.pullers.values() {
            let info = self
                .connection
                .guard(async { consumer.get_info().await.map_err(failed("fetch the consumer")) })
                .await?;
            puller.refresh(&info)?;
            // Without a group nothing is committed, but the server would remember every message.
            if let Some(reply) = self.group.is_none().then(|| puller.acknowledgement(u64::MAX)).flatten() {
                self.connection.client.publish(reply, "".into()).await.map_err(failed("acknowledge messages"))?;
            }
        }
        Ok(())
    }
}

/// A consumer reads one stream, and needs to choose its position in it.
async fn check_only_stream(connection: &NatsConnection, stream: &Stream, filter: &str) -> Result<(), StepFailure> {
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
    let names = connection.guard(names).await?.streams.unwrap_or_default();
    let why = match config.retention {
        _ if names.len() > 1 => format!("{filter} spans the streams {}; use a .from for each", names.join(", ")),
        RetentionPolicy::WorkQueue => {
            format!(
                "stream {} is a work queue, which cannot be read from a position; use limits or interest retention",
                config.name
            )
        }
        _ => return Ok(()),
    };
    Err(ProbeStep::Topic.fails(why))
}

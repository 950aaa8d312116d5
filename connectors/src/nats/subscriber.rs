//! Reads core subjects. The server neither keeps nor repeats messages, so what exceeds the buffer is dropped and counted.

use super::config::{NatsConfig, NatsConnection};
use super::subject::{Converter, overlaps};
use crate::access::Resource;
use crate::buffer_budget::BufferedBytes;
use crate::connector::{
    Backlog, ConnectionState, LostMessages, MessageCounts, MessageSource, OpenConnectorSource, Pings, SourceHooks,
    SourceSetup, SourceUnits,
};
use crate::error::OpenError;
use crate::io_threads::{ConnectionTask, may_block};
use crate::link_pings::LinkPings;
use crate::message::{Message, Receipt};
use crate::partitioned::Wake;
use crate::probe::{ProbeStep, StepFailure};
use crate::reconnect::{Attempts, CONNECT_LIMIT, StateCell};
use async_nats::Subscriber;
use futures_util::StreamExt;
use futures_util::stream::select_all;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const BUFFER_LIMIT: usize = 200_000;
const BUFFER_LIMIT_BYTES: usize = 64 << 20;
const READ_MESSAGES: usize = 1024;
/// A stalled connection is kept for a minute, because its messages are lost with it.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// Losses are reported at most this often.
const LOSS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct SubscriberSetup {
    pub config: NatsConfig,
    pub filters: Vec<String>,
    pub queue_group: Option<String>,
    pub reads_headers: bool,
    pub connect_timeout: Option<Duration>,
}

pub(super) struct SubjectSubscribers {
    /// One for each filter.
    open: Vec<Subscriber>,
    /// Draining it sends a PING and nothing else. The library has no other round trip that needs no permission.
    ended: Option<Subscriber>,
}

#[derive(Default)]
struct SubscriberBuffer {
    messages: VecDeque<Message>,
    bytes: BufferedBytes,
    counts: MessageCounts,
    is_stopped: bool,
}

struct SharedSubscriber {
    buffer: Mutex<SubscriberBuffer>,
    state: StateCell,
    pings: LinkPings,
    wake: Wake,
    lost: Box<dyn Fn(LostMessages) + Send + Sync>,
}

struct NatsSubscriber {
    shared: Arc<SharedSubscriber>,
    task: ConnectionTask,
}

impl SourceSetup for SubscriberSetup {
    fn is_continued(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        self.config.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.resources()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.connect_timeout = timeout;
    }

    fn overlaps(&self, filter: &str, other: &str) -> bool {
        overlaps(filter, other)
    }

    fn is_divisible(&self) -> bool {
        true
    }

    fn units(&self) -> SourceUnits<'_> {
        SourceUnits::Whole
    }

    fn open(mut self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.config.check_files()?;
        self.config.ping_interval = PING_INTERVAL;
        let SourceHooks { wake, state, lost, .. } = hooks;
        let pings = LinkPings::new(Duration::ZERO, wake.clone());
        let shared =
            Arc::new(SharedSubscriber { buffer: Mutex::default(), state: StateCell::new(state), pings, wake, lost });
        let of_task = shared.clone();
        let task = ConnectionTask::spawn(|_| async move {
            let mut attempts = Attempts::new(&self.config, self.connect_timeout);
            loop {
                let interruption = match attempts.within(CONNECT_LIMIT, async { Ok(self.subscribe().await?) }).await {
                    Ok((connection, subscriptions)) => {
                        attempts.connected();
                        of_task.state.set(ConnectionState::Connected);
                        self.read(&connection, subscriptions, &of_task).await.into()
                    }
                    Err(interruption) => interruption,
                };
                if !of_task.state.retry(&mut attempts, interruption).await {
                    return;
                }
            }
        });
        Ok(OpenConnectorSource::Messages(Arc::new(NatsSubscriber { shared, task: task.map_err(OpenError::Spawn)? })))
    }
}

impl SubscriberSetup {
    pub async fn subscribe(&self) -> Result<(NatsConnection, SubjectSubscribers), StepFailure> {
        let connection = self.config.connect().await?;
        let mut ended = None;
        if let Some(filter) = self.filters.first() {
            let subscription = ended.insert(self.subscribe_to(filter, &connection).await?);
            subscription.unsubscribe().await.map_err(|error| ProbeStep::Topic.fails(error))?;
        }
        let mut open = Vec::new();
        for filter in &self.filters {
            open.push(self.subscribe_to(filter, &connection).await?);
        }
        connection.settle().await?;
        Ok((connection, SubjectSubscribers { open, ended }))
    }

    async fn subscribe_to(&self, filter: &str, connection: &NatsConnection) -> Result<Subscriber, StepFailure> {
        let subscription = match self.queue_group.clone() {
            Some(group) => connection.client.queue_subscribe(filter.to_owned(), group).await,
            None => connection.client.subscribe(filter.to_owned()).await,
        };
        subscription.map_err(|error| ProbeStep::Topic.fails(error))
    }

    async fn read(
        &self,
        connection: &NatsConnection,
        SubjectSubscribers { open, ended }: SubjectSubscribers,
        shared: &SharedSubscriber,
    ) -> StepFailure {
        // A queue group gets a message once, whichever of its subscriptions match.
        let earlier = |index| if self.queue_group.is_some() { &[] } else { &self.filters[..index] };
        let mut converters: Vec<_> =
            (0..open.len()).map(|index| Converter::new(earlier(index), self.reads_headers)).collect();
        let batches = open
            .into_iter()
            .enumerate()
            .map(|(index, subscription)| subscription.ready_chunks(READ_MESSAGES).map(move |batch| (index, batch)));
        let mut batches = select_all(batches);
        let statistics = connection.client.statistics();
        let mut pinging = pin!(async {
            let Some(mut ended) = ended else { return pending().await };
            loop {
                shared.pings.due().await;
                let traffic = || statistics.in_bytes.load(Ordering::Relaxed);
                let received = || shared.buffer.lock().counts.received;
                if let Err(error) = shared.pings.exchange(ended.drain(), traffic, received).await {
                    return ProbeStep::Connection.fails(error);
                }
            }
        });
        let mut reported = None;
        loop {
            let (index, batch) = tokio::select! {
                biased;
                Some(batch) = batches.next() => batch,
                failure = connection.ended() => return failure,
                failure = &mut pinging => return failure,
            };
            let messages = batch.into_iter().filter_map(|message| converters[index].convert(message));
            let lost = shared.push(messages, connection.dropped.swap(0, Ordering::Relaxed));
            if let Some(lost) = lost.filter(|_| reported.is_none_or(|at: Instant| at.elapsed() >= LOSS_INTERVAL)) {
                reported = Some(Instant::now());
                may_block(|| (shared.lost)(lost));
            }
        }
    }
}

impl SharedSubscriber {
    /// Buffers messages. Returns the total of lost messages if it has grown.
    fn push(&self, messages: impl Iterator<Item = Message>, mut lost: u64) -> Option<LostMessages> {
        let mut buffer = self.buffer.lock();
        let was_empty = buffer.messages.is_empty();
        let is_stopped = buffer.is_stopped;
        for message in messages.filter(|_| !is_stopped) {
            if buffer.messages.len() >= BUFFER_LIMIT || !buffer.bytes.has_room(BUFFER_LIMIT_BYTES) {
                lost += 1;
                continue;
            }
            buffer.bytes += message.payload.len();
            buffer.counts.received += 1;
            buffer.messages.push_back(message);
        }
        buffer.counts.lost.count += lost;
        let total = (lost > 0).then_some(buffer.counts.lost);
        drop(buffer);
        if was_empty {
            (self.wake)();
        }
        total
    }
}

impl MessageSource for NatsSubscriber {
    fn receive(&self, limit: usize) -> Vec<Message> {
        let mut buffer = self.shared.buffer.lock();
        let count = limit.min(buffer.messages.len());
        let messages: Vec<Message> = if count == buffer.messages.len() {
            std::mem::replace(&mut buffer.messages, VecDeque::with_capacity(count)).into()
        } else {
            buffer.messages.drain(..count).collect()
        };
        buffer.bytes -= messages.iter().map(|message| message.payload.len()).sum::<usize>();
        self.shared.pings.note_taken(messages.len());
        messages
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn backlog(&self) -> Backlog {
        self.shared.pings.backlog()
    }

    fn pings(&self) -> Option<&dyn Pings> {
        Some(&self.shared.pings)
    }

    fn has_missed_messages(&self) -> bool {
        true
    }

    fn best_effort_row_warning(&self, topic: &str) -> Option<String> {
        Some(format!("rows on {topic} are not kept while the pipeline is down; use jetstream: true for tables"))
    }

    fn stop(&self) {
        self.shared.buffer.lock().is_stopped = true;
    }

    fn close(&self, _timeout: Duration) {
        self.task.abort();
        self.shared.state.set(ConnectionState::Closed);
    }

    fn matches(&self, filter: &str, topic: &str) -> bool {
        overlaps(filter, topic)
    }

    fn state(&self) -> ConnectionState {
        self.shared.state.get()
    }

    fn counts(&self) -> MessageCounts {
        let buffer = self.shared.buffer.lock();
        MessageCounts { buffered_bytes: buffer.bytes.get(), ..buffer.counts }
    }
}

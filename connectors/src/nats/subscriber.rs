//! Reads core subjects. The server neither keeps nor repeats messages, so what exceeds the buffer is dropped and counted.

use super::config::{NatsConfig, NatsConnection};
use super::subject::{Converter, overlaps};
use crate::access::Resource;
use crate::buffer_budget::BufferedBytes;
use crate::connector::{
    ConnectionState, LostMessages, MessageCounts, MessageSource, OpenConnectorSource, SourceHooks, SourceSetup,
    SourceUnits,
};
use crate::error::OpenError;
use crate::io_threads::{ConnectionTask, may_block};
use crate::message::{Message, Receipt};
use crate::partitioned::Wake;
use crate::probe::{ProbeStep, StepFailure};
use crate::reconnect::{Attempts, CONNECT_LIMIT, StateCell};
use futures_util::StreamExt;
use futures_util::stream::select_all;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const BUFFER_LIMIT: usize = 200_000;
const BUFFER_LIMIT_BYTES: usize = 64 << 20;
const READ_MESSAGES: usize = 1024;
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

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.config.check_files()?;
        let SourceHooks { wake, state, lost, .. } = hooks;
        let shared = Arc::new(SharedSubscriber { buffer: Mutex::default(), state: StateCell::new(state), wake, lost });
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
    pub async fn subscribe(&self) -> Result<(NatsConnection, Vec<async_nats::Subscriber>), StepFailure> {
        let connection = self.config.connect().await?;
        let mut subscriptions = Vec::new();
        for filter in self.filters.iter().cloned() {
            let subscription = match self.queue_group.clone() {
                Some(group) => connection.client.queue_subscribe(filter, group).await,
                None => connection.client.subscribe(filter).await,
            };
            subscriptions.push(subscription.map_err(|error| ProbeStep::Topic.fails(error))?);
        }
        connection.settle().await?;
        Ok((connection, subscriptions))
    }

    async fn read(
        &self,
        connection: &NatsConnection,
        subscriptions: Vec<async_nats::Subscriber>,
        shared: &SharedSubscriber,
    ) -> StepFailure {
        // A queue group gets a message once, whichever of its subscriptions match.
        let earlier = |index| if self.queue_group.is_some() { &[] } else { &self.filters[..index] };
        let mut converters: Vec<_> =
            (0..subscriptions.len()).map(|index| Converter::new(earlier(index), self.reads_headers)).collect();
        let batches = subscriptions
            .into_iter()
            .enumerate()
            .map(|(index, subscription)| subscription.ready_chunks(READ_MESSAGES).map(move |batch| (index, batch)));
        let mut batches = select_all(batches);
        let mut reported = None;
        loop {
            let (index, batch) = tokio::select! {
                biased;
                Some(batch) = batches.next() => batch,
                failure = connection.ended() => return failure,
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
        messages
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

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

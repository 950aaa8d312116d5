//! Pulls the messages of one JetStream consumer into a bounded buffer.
//!
//! Invariant: the position passes a sequence only if its message was buffered, or the consumer has no message there.

use super::jetstream::Deletion;
use super::subject::Converter;
use super::subject::overlaps;
use crate::buffer_budget::BufferedBytes;
use crate::message::{Message, RecordPlace};
use crate::partitioned::{PartitionReader, ReadProgress, Wake};
use crate::probe::{ProbeStep, StepFailure};
use async_nats::Subject;
use async_nats::jetstream::consumer::{Info, PullConsumer};
use async_nats::jetstream::stream::Stream;
use futures_util::StreamExt;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

const BUFFER_LIMIT: usize = 16_384;
const BUFFER_LIMIT_BYTES: usize = 8 << 20;
const PULL_MESSAGES: usize = 4096;
/// More than the largest payload that a server should be configured for.
const PULL_BYTES: usize = 16 << 20;
/// A pull request that was lost in a leader change is repeated after this time.
const PULL_EXPIRY: Duration = Duration::from_secs(2);
/// How long messages may be pending without arriving.
const STALL_LIMIT: Duration = Duration::from_secs(10);
/// How often a jump in the sequence is checked for expired messages. A filter causes jumps, too.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

struct PullState {
    messages: VecDeque<Message>,
    bytes: BufferedBytes,
    /// The sequence after the buffered messages.
    next: u64,
    /// The sequence before which the stream had no further message for the consumer.
    passed: u64,
    /// The end of the stream at the last refresh.
    last_end: u64,
    /// Sequences that were deleted while messages were pending, and may have been among them.
    possible_gap: Option<Range<u64>>,
    /// The number of deliveries so far.
    delivered: u64,
    /// The number of messages that the server has yet to deliver.
    pending: u64,
    /// The sequences and reply subjects of the messages that are not acknowledged.
    unacknowledged: VecDeque<(u64, Subject)>,
    /// When it last made progress or had nothing pending.
    progressed: Instant,
    fault: Option<String>,
}

pub(super) struct Puller {
    state: Mutex<PullState>,
    room: Notify,
    wake: Wake,
}

pub(super) struct PullSource {
    pub consumer: PullConsumer,
    pub stream: Stream,
    pub deletion: Deletion,
    pub converter: Converter,
    pub floors: Vec<(Arc<str>, u64)>,
}

/// The metadata in a message's reply subject:
/// `$JS.ACK.[domain.account.]stream.consumer.count.sequence.delivery.time.pending`.
struct DeliveryInfo {
    sequence: u64,
    delivery: u64,
    time_ns: u64,
    pending: u64,
}

impl DeliveryInfo {
    fn of(message: &async_nats::Message) -> Option<(DeliveryInfo, Subject)> {
        let reply = message.reply.clone()?;
        let count = reply.bytes().filter(|byte| *byte == b'.').count() + 1;
        let mut numbers = reply.split('.').skip(if count == 9 { 5 } else { 7 }).map(|token| token.parse().ok());
        let [sequence, delivery, time_ns, pending] = std::array::from_fn(|_| numbers.next().flatten());
        Some((DeliveryInfo { sequence: sequence?, delivery: delivery?, time_ns: time_ns?, pending: pending? }, reply))
    }
}

impl PullState {
    fn is_full(&self) -> bool {
        self.messages.len() >= BUFFER_LIMIT || !self.bytes.has_room(BUFFER_LIMIT_BYTES)
    }
}

impl Puller {
    /// Returns the subject at which all messages before `offset` are acknowledged, unless they are already.
    pub fn acknowledgement(&self, offset: u64) -> Option<Subject> {
        let unacknowledged = &mut self.state.lock().unacknowledged;
        let count = unacknowledged.partition_point(|(sequence, _)| *sequence < offset);
        unacknowledged.drain(..count).next_back().map(|(_, reply)| reply)
    }

    pub fn add_possible_gap(&self, gap: Range<u64>) {
        let end = gap.end;
        self.state.lock().possible_gap.get_or_insert(gap).end = end;
    }

    pub fn take_possible_gap(&self) -> Option<Range<u64>> {
        self.state.lock().possible_gap.take()
    }

    /// Updates the state from the server's consumer info, and from the end of the stream before that was fetched.
    pub fn refresh(&self, info: &Info, end: u64) -> Result<(), StepFailure> {
        let mut state = self.state.lock();
        // The server counts a message as pending a moment after it has stored it, so the end applies one refresh later.
        let end = std::mem::replace(&mut state.last_end, end);
        if let Some(in_transit) = info.delivered.consumer_sequence.checked_sub(state.delivered) {
            if in_transit == 0 && info.num_pending == 0 && state.pending == 0 {
                // The messages in between have other subjects.
                state.passed = state.passed.max(end).max(info.delivered.stream_sequence + 1);
            } else if in_transit == 0 && info.num_pending == 0 && !state.is_full() {
                return Err(ProbeStep::Connection.fails("pending messages have been deleted"));
            }
            state.pending = in_transit + info.num_pending;
        }
        if state.pending == 0 || state.is_full() {
            state.progressed = Instant::now();
        }
        if state.progressed.elapsed() > STALL_LIMIT {
            Err(ProbeStep::Connection.fails("the server does not deliver its pending messages"))
        } else {
            Ok(())
        }
    }

    async fn pull(
        &self,
        PullSource { consumer, stream, deletion, mut converter, mut floors }: PullSource,
    ) -> Result<(), String> {
        // The server puts its limits into the configuration of the consumer. Zero means none.
        let limits = &consumer.cached_info().config;
        let within = |own: usize, limit: i64| {
            usize::try_from(limit).ok().filter(|limit| *limit > 0).map_or(own, |limit| own.min(limit))
        };
        let pulls = consumer
            .stream()
            .max_messages_per_batch(within(PULL_MESSAGES, limits.max_batch))
            .max_bytes_per_batch(within(PULL_BYTES, limits.max_bytes))
            .expires(PULL_EXPIRY);
        let mut batches = pulls.messages().await.map_err(|error| error.to_string())?.ready_chunks(PULL_MESSAGES / 4);
        let mut checked: Option<Instant> = None;
        while let Some(batch) = batches.next().await {
            let mut deliveries = Vec::with_capacity(batch.len());
            for message in batch {
                let message = message.map_err(|error| error.to_string())?.message;
                deliveries.push((DeliveryInfo::of(&message).ok_or("a message has no sequence")?, message));
            }
            let infos = deliveries.iter().map(|((info, _), _)| info);
            let jump = self.first_jump(infos, checked.is_none_or(|at| at.elapsed() >= EXPIRY_INTERVAL));
            if let Some(from) = jump.filter(|_| deletion != Deletion::Harmless) {
                checked = Some(Instant::now());
                let first = stream.get_info().await.map_err(|error| error.to_string())?.state.first_sequence;
                if first > from && deletion == Deletion::Loss {
                    return Err("messages have expired before they were read".into());
                } else if first > from {
                    self.add_possible_gap(from..first);
                }
            }
            self.push(deliveries, &mut converter, &floors)?;
            if floors.iter().all(|(_, floor)| *floor <= self.state.lock().next) {
                floors.clear();
            }
            while self.state.lock().is_full() {
                self.room.notified().await;
            }
        }
        Err("the consumer has ended".into())
    }

    /// Returns the first sequence that was skipped while messages were pending, if the pending count dropped
    /// unexpectedly or `is_due` is set.
    fn first_jump<'i>(&self, mut infos: impl Iterator<Item = &'i DeliveryInfo>, is_due: bool) -> Option<u64> {
        let state = self.state.lock();
        let mut next = state.next.max(state.passed);
        let mut pending = state.pending;
        infos.find_map(|info| {
            let is_suspect = info.sequence > next && pending > 0 && (is_due || info.pending + 1 < pending);
            let from = next;
            (next, pending) = (next.max(info.sequence + 1), info.pending);
            is_suspect.then_some(from)
        })
    }

    fn push(
        &self,
        deliveries: Vec<((DeliveryInfo, Subject), async_nats::Message)>,
        converter: &mut Converter,
        floors: &[(Arc<str>, u64)],
    ) -> Result<(), String> {
        let mut state = self.state.lock();
        let was_empty = state.messages.is_empty();
        for ((info, reply), message) in deliveries {
            if info.delivery != state.delivered + 1 {
                return Err("a delivery is missing".into());
            }
            (state.delivered, state.pending) = (info.delivery, info.pending);
            if state.unacknowledged.back().is_none_or(|(last, _)| *last < info.sequence) {
                state.unacknowledged.push_back((info.sequence, reply));
            }
            // A new consumer starts at the committed offset, and so repeats messages that are being processed.
            if info.sequence < state.next {
                continue;
            }
            state.next = info.sequence + 1;
            let floor = floors.iter().find(|(filter, _)| overlaps(filter, &message.subject));
            if floor.is_some_and(|(_, floor)| info.sequence < *floor) {
                continue;
            }
            let Some(message) = converter.convert(message) else { continue };
            let place = RecordPlace { partition: 0, offset: info.sequence };
            state.bytes += message.payload.len();
            state.messages.push_back(Message {
                timestamp: Some(UNIX_EPOCH + Duration::from_nanos(info.time_ns)),
                headers: message.headers,
                ..Message::of_partition(message.topic, message.payload, place)
            });
        }
        state.progressed = Instant::now();
        drop(state);
        if was_empty {
            (self.wake)();
        }
        Ok(())
    }
}

pub(super) struct PullReader {
    pub puller: Arc<Puller>,
    task: AbortHandle,
}

impl PullReader {
    /// Must be called on the runtime of the connections.
    pub fn start(source: PullSource, next: u64, wake: Wake) -> PullReader {
        let state = PullState {
            messages: VecDeque::new(),
            bytes: BufferedBytes::default(),
            next,
            passed: 0,
            last_end: 0,
            possible_gap: None,
            delivered: 0,
            pending: source.consumer.cached_info().num_pending,
            unacknowledged: VecDeque::new(),
            progressed: Instant::now(),
            fault: None,
        };
        let puller = Arc::new(Puller { state: Mutex::new(state), room: Notify::new(), wake });
        let of_task = puller.clone();
        let task = tokio::spawn(async move {
            let fault = of_task.pull(source).await.err();
            of_task.state.lock().fault = fault;
            (of_task.wake)();
        });
        PullReader { puller, task: task.abort_handle() }
    }
}

impl Drop for PullReader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PartitionReader for PullReader {
    fn read(&mut self, out: &mut VecDeque<Message>) -> Result<(), String> {
        let mut state = self.puller.state.lock();
        if state.is_full() {
            state.progressed = Instant::now();
            self.puller.room.notify_one();
        }
        out.append(&mut state.messages);
        state.bytes.set(0);
        state.fault.take().map_or(Ok(()), Err)
    }

    fn progress(&self) -> ReadProgress {
        let state = self.puller.state.lock();
        let first = state.messages.front().and_then(|message| message.place);
        let next = first.map_or(state.next.max(state.passed), |place| place.offset);
        let lag = state.pending + state.messages.len() as u64;
        ReadProgress { next, lag, is_behind: lag > 0 }
    }
}

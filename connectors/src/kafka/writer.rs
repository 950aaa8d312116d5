//! Writes outputs to topics, a batch at a time.
//!
//! For exactly once, a batch is a transaction. It also commits the tag of its last output, as the offset of partition 0
//! of that output's topic in the group named like the transactional id. A new producer fences the previous one, reads
//! that offset and skips what it covers.

use super::client::{KafkaClient, KafkaConsumer, KafkaContext, code};
use super::config::pairs;
use super::ffi::EventQueue;
use super::record_form::{KeyForm, RecordForm, ValueForm};
use super::sink::KafkaSinkSetup;
use super::source::{group_settings, partition_list};
use super::topic_rules::{RecordContent, TopicRules};
use crate::connector::{ConnectionError, Incident, NoticeHook};
use crate::io_threads::may_block;
use crate::message::{EVENT_TIME_HEADER, ID_PROPERTY, Output};
use crate::once::{WrittenPosition, position};
use crate::partitions::PartitionId;
use crate::permit::{Permission, WAITING_FOR_OWNER};
use crate::probe::ProbeStep;
use crate::queued_sink::{OutputWriter, SinkQueue};
use crate::reconnect::Interruption;
use crate::registry::{Freshness, OutputFraming, RecordPart, SubjectSchemas};
use crate::schema::OutputShape;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

const BATCH_RECORDS: usize = 10_000;
const BATCH_BYTES: usize = 8 << 20;
/// How long a transaction's requests may take. Fencing waits until the predecessor's transaction is aborted.
const TRANSACTION_LIMIT: Duration = Duration::from_secs(20);
/// A sink that is idle or waits for confirmations checks its connection at this interval.
const HEALTH_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct TopicWriter {
    setup: KafkaSinkSetup,
    position: Option<WrittenPosition>,
    /// The topics at which the position may be stored, since the last transaction that is known to be committed.
    anchors: BTreeSet<Arc<str>>,
    schemas: Option<SubjectSchemas>,
    /// The maximum number of records in the next batch.
    limit: usize,
    /// The topics that have recently refused a record.
    rules: HashMap<Arc<str>, TopicRules>,
    /// When the last transaction began.
    began: Instant,
    /// Whether the registry's outage has been reported.
    is_impaired: bool,
    notice: NoticeHook,
}

pub(super) struct ProducerSession {
    producer: Arc<KafkaClient<BaseProducer<KafkaContext>>>,
    events: EventQueue,
    has_events: Arc<Notify>,
    /// A consumer of the group that holds the position.
    group: Option<KafkaConsumer>,
    /// Whether a refusal has left the producer with gaps in its sequence numbers, or with too large batches.
    is_spent: bool,
}

/// The key and the value of a record, where they differ from those of its output.
struct EncodedRecord {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

impl EncodedRecord {
    const VERBATIM: &EncodedRecord = &EncodedRecord { key: None, value: None };

    fn content<'r>(&'r self, output: &'r Output, is_compressed: bool) -> RecordContent<'r> {
        let key = self.key.as_deref().or(output.metadata().key.as_deref());
        RecordContent { key, value: self.value.as_deref().unwrap_or(&output.payload), is_compressed }
    }
}

/// The outputs of a batch that were not written, by index.
type Undelivered = Vec<(usize, Code)>;

impl fmt::Display for TopicWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.setup.config.fmt(f)
    }
}

impl OutputWriter for TopicWriter {
    type Connection = ProducerSession;

    fn connect_limit(&self) -> Duration {
        2 * TRANSACTION_LIMIT
    }

    async fn connect(&mut self) -> Result<ProducerSession, Interruption> {
        let settings = [self.setup.producer.clone(), pairs([("batch.size", &self.setup.batch_bytes)])].concat();
        let producer = KafkaClient::create(&self.setup.config, &settings).await?;
        let id = self.setup.transactions.as_ref().map(|(id, _)| id.clone());
        // Unlike a producer, a consumer does not ask for missing topics to be created.
        let consumer: KafkaConsumer =
            KafkaClient::create(&self.setup.config, &id.as_deref().map(group_settings).unwrap_or_default()).await?;
        for (topic, framing) in &self.setup.targets {
            let Some(topic) = topic else { continue };
            match consumer.partition_count(topic).await {
                Err(failure) if failure.step == ProbeStep::Topic => {
                    producer.partition_count(topic).await?;
                    may_block(|| {
                        (self.notice)(&format!("warning: topic {topic} did not exist, and the broker has created it"))
                    });
                }
                found => _ = found?,
            }
            if let Some((schemas, framing)) = self.schemas.as_mut().zip(framing.as_ref()) {
                schemas.version(topic, RecordPart::Value, framing, Freshness::Preferred(Duration::ZERO)).await?;
            }
        }
        if self.fixed_topic().is_none() {
            producer.metadata(None).await?;
        }
        let has_events = Arc::new(Notify::new());
        let notify = has_events.clone();
        let events = EventQueue::main(&producer, Arc::new(move || notify.notify_one()));
        let mut session = ProducerSession { producer, events, has_events, group: None, is_spent: false };
        if let Some(id) = id {
            self.check_ownership(&id).await?;
            let action = format!("start transactions as {id}");
            session.producer.call(&action, |producer| producer.init_transactions(TRANSACTION_LIMIT)).await?;
            self.load_position(&consumer, &id).await?;
            session.group = Some(consumer);
        }
        Ok(session)
    }

    async fn write(&mut self, mut session: ProducerSession, queue: &SinkQueue) -> Interruption {
        loop {
            let Ok(mut batch) = timeout(HEALTH_INTERVAL, queue.take(self.limit, BATCH_BYTES)).await else {
                session.serve_events();
                match session.producer.metadata(self.fixed_topic()).await {
                    Ok(_) => continue,
                    Err(failure) => return failure.into(),
                }
            };
            queue.put_back(batch.split_off(self.undoubted(&batch)));
            let size = batch.len();
            let result = self.write_batch(&mut session, &mut batch, queue).await;
            // A broker rejects a record together with its batch, so batches shrink until that record is alone.
            self.limit = if batch.is_empty() { (self.limit * 2).min(BATCH_RECORDS) } else { size.div_ceil(2) };
            queue.put_back(batch);
            self.report_registry(queue);
            if let Err(interruption) = result {
                return interruption;
            }
            if session.is_spent {
                drop(session);
                session = match self.connect().await {
                    Ok(session) => session,
                    Err(interruption) => return interruption,
                };
            }
        }
    }
}

impl TopicWriter {
    pub fn new(setup: KafkaSinkSetup, taken_over: &[Output], notice: NoticeHook) -> TopicWriter {
        TopicWriter {
            position: setup.transactions.as_ref().map(|(_, writer)| WrittenPosition::new(writer.clone(), taken_over)),
            anchors: taken_over.iter().map(|output| output.topic.clone()).collect(),
            schemas: setup.registry.clone().map(SubjectSchemas::new),
            limit: BATCH_RECORDS,
            rules: HashMap::new(),
            began: Instant::now(),
            is_impaired: false,
            notice,
            setup,
        }
    }

    fn fixed_topic(&self) -> Option<&str> {
        self.setup.targets.iter().find_map(|(topic, _)| topic.as_deref())
    }

    fn report_registry(&mut self, queue: &SinkQueue) {
        let outage = self.schemas.as_ref().and_then(|schemas| schemas.outage.clone());
        if std::mem::replace(&mut self.is_impaired, outage.is_some()) != outage.is_some() {
            queue.report(outage.map_or(Incident::Recovered, Incident::Impaired));
        }
    }

    /// Returns how many of the first outputs to send together, so that one which may be too large is alone.
    fn undoubted(&mut self, batch: &[Output]) -> usize {
        self.rules.retain(|_, rules| rules.is_current());
        let is_doubtful = |output: &Output| {
            let record = EncodedRecord::VERBATIM.content(output, self.setup.compresses);
            self.rules
                .get(&output.topic)
                .is_some_and(|rules| rules.is_doubtful(&record) && rules.refusal(&record).is_none())
        };
        batch.iter().position(is_doubtful).map_or(batch.len(), |index| index.max(1))
    }

    /// Fetches the rules of the topics that have refused records.
    async fn learn(
        &mut self,
        session: &mut ProducerSession,
        batch: &[Output],
        framed: &[EncodedRecord],
        undelivered: &Undelivered,
    ) {
        for (index, code) in undelivered.iter().filter(|(_, code)| is_record_error(*code)) {
            let output = &batch[*index];
            if !self.rules.contains_key(&output.topic) {
                let settings = session.producer.topic_settings(&output.topic).await;
                self.rules.insert(output.topic.clone(), TopicRules::new(&settings));
            }
            let rules = self.rules.get_mut(&output.topic).expect("it was just inserted");
            if batch.len() == 1 && *code == Code::MessageSizeTooLarge {
                rules.note_too_large(
                    &framed.first().unwrap_or(EncodedRecord::VERBATIM).content(output, self.setup.compresses),
                );
            }
            let limit = rules.batch_bytes.unwrap_or(usize::MAX).clamp(1, self.setup.batch_bytes);
            session.is_spent |= session.group.is_some() || limit < self.setup.batch_bytes;
            self.setup.batch_bytes = limit;
        }
    }

    /// A former owner must not start a producer, which would fence its successor.
    async fn check_ownership(&self, id: &str) -> Result<(), Interruption> {
        match self.setup.permit.ask().await {
            Permission::Granted => Ok(()),
            Permission::Unknown => Err(Interruption::Retry(WAITING_FOR_OWNER.into())),
            Permission::Denied => {
                Err(Interruption::Permanent(ConnectionError::Superseded(format!("another worker writes as {id} now"))))
            }
        }
    }

    async fn load_position(&mut self, group: &KafkaConsumer, id: &str) -> Result<(), Interruption> {
        let Some(position) = &mut self.position else { return Ok(()) };
        let fixed = self.setup.targets.iter().filter_map(|(topic, _)| topic.as_ref());
        let topics: BTreeSet<Arc<str>> = self.anchors.iter().chain(fixed).cloned().collect();
        if topics.is_empty() {
            return Ok(());
        }
        let writer = position.writer.clone();
        let action = format!("fetch the offsets of group {id}");
        let stored = group.call(&action, move |consumer| {
            let wanted =
                partition_list(topics.into_iter().map(|topic| (PartitionId { topic, partition: 0 }, Offset::Invalid)))?;
            let found = consumer.committed_offsets(wanted, TRANSACTION_LIMIT)?;
            let mut stored = 0;
            for element in found.elements() {
                match (element.error(), element.offset()) {
                    (Err(error), _) if code(&error) != Code::UnknownTopicOrPartition => return Err(error),
                    (_, Offset::Offset(offset)) if element.metadata() == writer.as_str() => stored = stored.max(offset),
                    _ => {}
                }
            }
            Ok(stored)
        });
        position.stored = position.stored.max(stored.await?);
        Ok(())
    }

    /// Writes a batch. Outputs that remain in it must be retried.
    async fn write_batch(
        &mut self,
        session: &mut ProducerSession,
        batch: &mut Vec<Output>,
        queue: &SinkQueue,
    ) -> Result<(), Interruption> {
        let written = self.position.as_ref().map_or(Ok(0), |position| position.written(batch))?;
        queue.confirm(batch.drain(..written).as_slice());
        let framed = self.frame(batch, queue).await?;
        let Some(last) = batch.last().cloned() else { return Ok(()) };
        let undelivered = match &session.group {
            None => session.produce(batch, &framed, queue).await,
            Some(group) => {
                self.began = Instant::now();
                let result = tokio::select! {
                    biased;
                    result = self.transact(session, group, batch, &last, &framed, queue) => result,
                    () = session.broken() => Err(KafkaError::Global(Code::BrokerTransportFailure)),
                };
                result.map_err(|error| self.interruption(session, "commit a transaction", &error))?
            }
        };
        if undelivered.is_empty() {
            queue.confirm(&std::mem::take(batch));
            return Ok(());
        }
        self.learn(session, batch, &framed, &undelivered).await;
        self.settle_failures(session, batch, undelivered, queue)
    }

    /// Returns the key and the value to send. The inner error makes the output a dead letter.
    async fn encode(&mut self, output: &Output) -> Result<Result<EncodedRecord, String>, Interruption> {
        let form = RecordForm::of(output.options);
        let framing = self.setup.framing(output);
        let key = match (&output.metadata().key, &mut self.schemas) {
            (Some(key), Some(schemas)) if form.key == KeyForm::Registry => {
                let shape = OutputShape { fields: Vec::new(), time_zone: framing.shape.time_zone.clone() };
                schemas.frame(&output.topic, RecordPart::Key, &OutputFraming { format: None, shape }, key).await?
            }
            (Some(key), _) => form.key.encode(key),
            (None, _) => Ok(None),
        };
        let value = match self.schemas.as_mut().filter(|_| form.value == ValueForm::Json) {
            Some(schemas) => schemas.frame(&output.topic, RecordPart::Value, framing, &output.payload).await?,
            None => Ok(None),
        };
        Ok(key.and_then(|key| {
            let record = EncodedRecord { key, value: value? };
            let rules = self.rules.get(&output.topic);
            rules
                .and_then(|rules| rules.refusal(&record.content(output, self.setup.compresses)))
                .map_or(Ok(record), Err)
        }))
    }

    /// Encodes the outputs, unless all are sent as they are. Those that do not fit their schema or topic leave the batch.
    async fn frame(&mut self, batch: &mut Vec<Output>, queue: &SinkQueue) -> Result<Vec<EncodedRecord>, Interruption> {
        if self.schemas.is_none()
            && self.rules.is_empty()
            && batch.iter().all(|output| RecordForm::of(output.options).key == KeyForm::Text)
        {
            return Ok(Vec::new());
        }
        let mut results = Vec::new();
        let mut framed = Vec::new();
        for output in &*batch {
            results.push(self.encode(output).await?);
        }
        for (output, result) in std::mem::take(batch).into_iter().zip(results) {
            match result {
                Ok(payload) => {
                    batch.push(output);
                    framed.push(payload);
                }
                Err(why) => queue.refuse(output, why),
            }
        }
        Ok(framed)
    }

    /// Commits all outputs, or aborts and returns those that have failed.
    async fn transact(
        &mut self,
        session: &ProducerSession,
        group: &KafkaConsumer,
        batch: &[Output],
        last: &Output,
        framed: &[EncodedRecord],
        queue: &SinkQueue,
    ) -> Result<Undelivered, KafkaError> {
        let written = self.position.as_mut().expect("a session has a group only with a position");
        session.producer.role().begin_transaction()?;
        let undelivered = session.produce(batch, framed, queue).await;
        if !undelivered.is_empty() {
            if undelivered.iter().all(|(_, code)| is_purge(*code)) {
                // This fails with the error that has caused the purge.
                session.producer.role().begin_transaction()?;
            }
            // The next producer aborts it otherwise, after a wait for brokers that may be gone.
            if undelivered.iter().any(|(_, code)| is_record_error(*code) || is_topic_error(*code)) {
                let abort = session.producer.call_raw(|producer| producer.abort_transaction(TRANSACTION_LIMIT));
                session.end_transaction(abort, queue).await?;
            }
            return Ok(undelivered);
        }
        written.attempt(last);
        self.anchors.insert(last.topic.clone());
        let group = group.clone();
        let writer = written.writer.clone();
        let topic = last.topic.clone();
        let offset = position(last);
        let commit = session.producer.call_raw(move |producer| {
            let mut offsets = TopicPartitionList::new();
            let mut element = offsets.add_partition(&topic, 0);
            element.set_metadata(writer.as_str());
            element.set_offset(Offset::Offset(offset))?;
            let group = group.role().group_metadata().ok_or(KafkaError::Global(Code::UnknownGroup))?;
            producer.send_offsets_to_transaction(&offsets, &group, TRANSACTION_LIMIT)?;
            producer.commit_transaction(TRANSACTION_LIMIT)
        });
        session.end_transaction(commit, queue).await?;
        written.committed(last);
        self.anchors.retain(|_| written.is_behind_attempts());
        Ok(Vec::new())
    }

    /// Confirms the written outputs, and rejects those that failed permanently.
    fn settle_failures(
        &self,
        session: &ProducerSession,
        batch: &mut Vec<Output>,
        undelivered: Undelivered,
        queue: &SinkQueue,
    ) -> Result<(), Interruption> {
        let mut codes = vec![None; batch.len()];
        let is_alone = batch.len() == 1;
        for (index, code) in &undelivered {
            codes[*index] = Some(*code);
        }
        let fixed: HashSet<&str> = self.setup.targets.iter().filter_map(|(topic, _)| topic.as_deref()).collect();
        let mut confirmed = Vec::new();
        let mut trouble = None;
        let mut is_explained = false;
        for (output, code) in std::mem::take(batch).into_iter().zip(codes) {
            let is_of_own_topic = code.is_some_and(is_topic_error) && !fixed.contains(&*output.topic);
            is_explained |= is_of_own_topic || code.is_some_and(is_record_error);
            match code {
                None if session.group.is_none() => confirmed.push(output),
                Some(Code::InvalidRecord) if is_alone && output.metadata().key.is_none() => {
                    queue.refuse(output, format!("{}; if the topic is compacted, set key in .to", Code::InvalidRecord));
                }
                Some(code) if is_of_own_topic || is_alone && is_record_error(code) => {
                    queue.refuse(output, code.to_string())
                }
                Some(code) if !is_record_error(code) => {
                    // The others are purged from a transaction once one has failed.
                    if trouble.as_ref().is_none_or(|(_, first)| is_purge(*first)) {
                        trouble = Some((output.topic.clone(), code));
                    }
                    batch.push(output);
                }
                _ => batch.push(output),
            }
        }
        queue.confirm(&confirmed);
        match trouble.filter(|(_, code)| !(is_explained && is_purge(*code))) {
            Some((topic, code)) => {
                Err(self.interruption(session, &format!("write to {topic}"), &KafkaError::MessageProduction(code)))
            }
            None => Ok(()),
        }
    }

    fn interruption(&self, session: &ProducerSession, action: &str, error: &KafkaError) -> Interruption {
        let fatal = session.producer.base().fatal_error().map(|(code, _)| code);
        let is_fenced = [Some(code(error)), fatal]
            .iter()
            .any(|code| matches!(code, Some(Code::Fenced | Code::ProducerFenced | Code::InvalidProducerEpoch)));
        match &self.setup.transactions {
            // The broker aborts an expired transaction by fencing its producer.
            Some(_) if is_fenced && self.began.elapsed() >= self.setup.transaction_timeout => {
                Interruption::Retry("the transaction has timed out".into())
            }
            // On a cluster, the ownership check of the next connection decides which worker continues.
            Some((id, _)) if is_fenced && !self.setup.permit.has_permit() => {
                Interruption::Permanent(ConnectionError::TakenOver(format!(
                    "another producer has taken over the transactional id {id}; give each pipeline its own name or transactional_id"
                )))
            }
            _ => session.producer.context().explain(action, error).into(),
        }
    }
}

/// Returns whether an error is caused by a record of the batch that was sent.
fn is_record_error(code: Code) -> bool {
    matches!(
        code,
        Code::MessageSizeTooLarge
            | Code::InvalidRecord
            | Code::InvalidMessage
            | Code::MessageBatchTooLarge
            | Code::InvalidTimestamp
            | Code::PolicyViolation
    )
}

fn is_topic_error(code: Code) -> bool {
    matches!(
        code,
        Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::InvalidTopic | Code::TopicAuthorizationFailed
    )
}

fn is_purge(code: Code) -> bool {
    matches!(code, Code::PurgeQueue | Code::PurgeInflight | Code::State)
}

impl ProducerSession {
    fn serve_events(&self) {
        while !self.events.is_empty() {
            self.producer.role().poll(Duration::ZERO);
        }
    }

    /// Waits for a broker response, and reports a stall while it is overdue.
    async fn watch<T>(&self, answer: impl Future<Output = T>, queue: &SinkQueue) -> T {
        let mut answer = std::pin::pin!(answer);
        loop {
            if let Ok(answer) = timeout(HEALTH_INTERVAL, &mut answer).await {
                return answer;
            }
            let late = || format!("the brokers have not confirmed outputs for {} s", HEALTH_INTERVAL.as_secs());
            queue.stall(self.producer.context().failure().map_or_else(late, |(failure, _)| failure.reason));
        }
    }

    /// Returns if a transaction that starts now is overdue and a broker has failed. A new producer recovers sooner than
    /// librdkafka's retries.
    async fn broken(&self) {
        let began = Instant::now();
        loop {
            tokio::time::sleep(2 * HEALTH_INTERVAL).await;
            self.serve_events();
            if self.producer.context().has_failed_since(began) {
                return;
            }
        }
    }

    /// Enforces a timeout, because librdkafka can overrun its own indefinitely after a broker restart.
    async fn end_transaction(&self, end: impl Future<Output = KafkaResult<()>>, queue: &SinkQueue) -> KafkaResult<()> {
        let ended = timeout(TRANSACTION_LIMIT, self.watch(end, queue)).await;
        ended.unwrap_or(Err(KafkaError::Global(Code::OperationTimedOut)))
    }

    /// Sends outputs and waits for all delivery reports.
    async fn produce(&self, batch: &[Output], framed: &[EncodedRecord], queue: &SinkQueue) -> Undelivered {
        let context = self.producer.context();
        let mut undelivered = Vec::new();
        for (index, output) in batch.iter().enumerate() {
            let content = framed.get(index).unwrap_or(EncodedRecord::VERBATIM).content(output, false);
            let id = Some((ID_PROPERTY, &*output.rarog_id)).filter(|(_, id)| !id.is_empty());
            let headers = output.metadata().headers.iter().map(|(name, value)| (&**name, &**value));
            let event_time = headers.clone().find(|(name, _)| *name == EVENT_TIME_HEADER);
            let headers = headers.filter(|(name, _)| *name != EVENT_TIME_HEADER).chain(id);
            let headers = headers.fold(OwnedHeaders::new_with_capacity(1), |all, (key, value)| {
                all.insert(Header { key, value: Some(value) })
            });
            let mut record = BaseRecord::with_opaque_to(&output.topic, index).headers(headers);
            record.payload = (RecordForm::of(output.options).value != ValueForm::Tombstone).then_some(content.value);
            record.key = content.key;
            // librdkafka takes 0 for the current time, and brokers refuse negative times.
            record.timestamp = event_time.and_then(|(_, ms)| ms.parse().ok()).map(|ms: i64| ms.max(1));
            if let Err((error, _)) = self.producer.role().send::<[u8], [u8]>(record) {
                undelivered.push((index, code(&error)));
            }
        }
        loop {
            self.serve_events();
            if context.reports.load(Ordering::Acquire) + undelivered.len() >= batch.len() {
                break;
            }
            self.watch(self.has_events.notified(), queue).await;
        }
        context.reports.store(0, Ordering::Release);
        undelivered.append(&mut context.undelivered.lock());
        undelivered
    }
}

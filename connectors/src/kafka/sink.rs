//! The setup of a Kafka sink.

use super::config::{ClientSettings, KafkaConfig, pairs};
use super::record_form::{KEY_FORMS, KeyForm, RecordForm, ValueForm};
use super::writer::TopicWriter;
use crate::access::Resource;
use crate::client_id::ConnectionEnd;
use crate::client_identity::ClientIdentity;
use crate::connector::{Destination, EarlierSender, Sink, SinkHooks, SinkSetup};
use crate::error::{ConfigError, OpenError};
use crate::message::{Output, SendOptions};
use crate::once::{WriterName, client_id, worker_id};
use crate::output_topic::{TemplateKind, check_kafka_topic};
use crate::permit::PermitCheck;
use crate::queued_sink::QueuedSink;
use crate::registry::{OutputFraming, RegistryConfig};
use crate::schema::{OutputShape, SchemaCompiler, SchemaFormat};
use crate::settings::{ConnectorSettings, FIELDS, LOCAL_ZONE, PATH_PER_OUTPUT, SettingValue};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const TRANSACTION_LIMIT_MS: i64 = 60_000;

#[derive(Clone)]
pub(super) struct KafkaSinkSetup {
    pub config: KafkaConfig,
    pub producer: ClientSettings,
    /// The transactional id, and the name under which its position is stored.
    pub transactions: Option<(String, WriterName)>,
    /// After this time, the broker aborts a transaction and fences its producer.
    pub transaction_timeout: Duration,
    /// The size of a record batch before compression.
    pub batch_bytes: usize,
    pub compresses: bool,
    /// The `.to` whose records have their event time as timestamp.
    with_event_time: Vec<u8>,
    pub permit: PermitCheck,
    pub registry: Option<RegistryConfig>,
    /// For each `.to`: its topic if that is fixed, and its framing if it uses a registry format.
    pub targets: Vec<(Option<Arc<str>>, Option<OutputFraming>)>,
    pub taken_over: Vec<Output>,
    connect_timeout: Option<Duration>,
}

/// Returns whether a `.to` writes in transactions.
pub(super) fn is_transactional(settings: &ConnectorSettings) -> Result<bool, ConfigError> {
    let is_implied = settings.flag("exactly_once")? || settings.get("transactional_id").is_some();
    match (settings.text_of_use("delivery")?, settings.text("delivery")?.as_deref()) {
        (None, Some("at_least_once")) if is_implied => {
            Err(settings.invalid("delivery at_least_once contradicts exactly_once and transactional_id; remove one"))
        }
        (_, Some(delivery)) => Ok(delivery == "exactly_once"),
        (_, None) => Ok(is_implied),
    }
}

impl KafkaSinkSetup {
    pub fn new(settings: &ConnectorSettings, client: &ClientIdentity) -> Result<KafkaSinkSetup, ConfigError> {
        let is_once = is_transactional(settings)?;
        let end = if is_once { ConnectionEnd::OnceSink } else { ConnectionEnd::Sink };
        let client_id = (client.client_id)(&settings.text("client_id")?.unwrap_or_default(), &settings.connector, end);
        let timeout = settings.integer("message_timeout_ms")?.filter(|ms| *ms > 0).unwrap_or(30_000);
        let transaction_ms = settings.integer("transaction_timeout_ms")?.unwrap_or(TRANSACTION_LIMIT_MS);
        let transaction_timeout = Duration::from_millis(timeout.max(transaction_ms).unsigned_abs());
        let batch_bytes = settings.integer("batch_size")?.unwrap_or(65_536).max(1) as usize;
        let compression = settings.text("compression_type")?.unwrap_or_else(|| "lz4".into());
        let mut producer = pairs([
            ("enable.idempotence", &true),
            // Java's partitioner.
            ("partitioner", &"murmur2_random"),
            ("batch.size", &batch_bytes),
            ("linger.ms", &settings.integer("linger_ms")?.unwrap_or(0)),
            ("compression.type", &compression),
            ("message.timeout.ms", &timeout),
            ("topic.metadata.propagation.max.ms", &3000),
        ]);
        let id = match (settings.text("transactional_id")?, client.replica) {
            (None, _) => client_id.clone(),
            (Some(id), (0, _)) => id,
            (Some(id), (replica, _)) => format!("{id}-{replica}"),
        };
        if is_once {
            producer.extend(pairs([
                ("transactional.id", &id),
                ("transaction.timeout.ms", &transaction_timeout.as_millis()),
            ]));
        }
        let config = KafkaConfig::new(settings, &client_id)?;
        config.check(settings, &producer)?;
        Ok(KafkaSinkSetup {
            config,
            producer,
            transactions: is_once.then(|| (id.clone(), WriterName::new(&id))),
            transaction_timeout,
            batch_bytes,
            compresses: compression != "none",
            with_event_time: Vec::new(),
            permit: PermitCheck::new(client.permit.clone()),
            registry: RegistryConfig::of(settings)?,
            targets: Vec::new(),
            taken_over: Vec::new(),
            connect_timeout: None,
        })
    }

    /// Returns a copy that uses another transactional id, if it uses one.
    fn with_id(&self, id: &str) -> Box<dyn SinkSetup> {
        let mut setup = KafkaSinkSetup { taken_over: Vec::new(), ..self.clone() };
        if let Some(transactions) = &mut setup.transactions {
            *transactions = (id.into(), WriterName::new(id));
            setup.producer.extend(pairs([("transactional.id", &id)]));
        }
        Box::new(setup)
    }

    /// Adds a `.to`.
    pub fn add_target(&mut self, settings: &ConnectorSettings) -> Result<Destination, ConfigError> {
        let topic = settings.text("topic")?.or_else(|| self.config.topic.clone());
        let topic: Arc<str> = topic.ok_or_else(|| settings.invalid("specify the topic to write"))?.into();
        let is_fixed = !settings.flag(PATH_PER_OUTPUT)?;
        if is_fixed {
            check_kafka_topic(&topic).map_err(|error| settings.invalid(format_args!("topic {topic}: {error}")))?;
        }
        let format = match settings.text("format")?.as_deref() {
            None => Some(None),
            Some("avro") => Some(Some(SchemaFormat::Avro)),
            Some("protobuf") => Some(Some(SchemaFormat::Protobuf)),
            Some("json") => Some(Some(SchemaFormat::Json)),
            Some(_) => None,
        };
        let fields =
            if let Some(SettingValue::Fields(fields)) = settings.get(FIELDS) { fields.clone() } else { Vec::new() };
        let shape = OutputShape { fields, time_zone: settings.text(LOCAL_ZONE)? };
        let framing = format.filter(|_| self.registry.is_some()).map(|format| OutputFraming { format, shape });
        let name = settings.text("key_format")?;
        let key =
            KEY_FORMS.iter().find(|(known, _)| name.as_deref().unwrap_or("text") == *known).map(|(_, form)| *form);
        let key = key.ok_or_else(|| settings.invalid("key_format must be text, registry, hex, int32 or int64"))?;
        if key == KeyForm::Registry && self.registry.is_none() {
            return Err(settings.invalid("key_format registry needs registry"));
        }
        let value = if framing.is_some() { ValueForm::Json } else { ValueForm::Verbatim };
        let options = RecordForm { value, key, target: u8::try_from(self.targets.len()).unwrap_or(u8::MAX) }.options();
        if settings.text("record_time")?.as_deref() == Some("event") {
            self.with_event_time.push(RecordForm::of(options).target);
        }
        self.targets.push((is_fixed.then(|| topic.clone()), framing));
        Ok(Destination { topic, options })
    }

    /// Returns how an output is framed. An output of an earlier program version may no longer have a `.to`.
    pub fn framing(&self, output: &Output) -> &OutputFraming {
        static BY_SUBJECT: OutputFraming =
            OutputFraming { format: None, shape: OutputShape { fields: Vec::new(), time_zone: None } };
        let target = self.targets.get(usize::from(RecordForm::of(output.options).target));
        let own = target.filter(|(topic, _)| topic.as_ref().is_none_or(|topic| *topic == output.topic));
        own.and_then(|(_, framing)| framing.as_ref()).unwrap_or(&BY_SUBJECT)
    }
}

impl fmt::Debug for KafkaSinkSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.config, f)
    }
}

impl SinkSetup for KafkaSinkSetup {
    fn sends_messages(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        self.config.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        let of_registry = self.registry.iter_mut().flat_map(RegistryConfig::resources);
        self.config.resources().into_iter().chain(of_registry).collect()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.connect_timeout = timeout;
    }

    fn set_schema_compiler(&mut self, compiler: SchemaCompiler) {
        if let Some(registry) = &mut self.registry {
            registry.compiler = compiler;
        }
    }

    fn sender_id(&self) -> String {
        self.transactions.as_ref().map(|(_, writer)| writer.as_str().to_owned()).unwrap_or_default()
    }

    fn delivers_once(&self) -> bool {
        self.transactions.is_some()
    }

    fn for_worker(&self, worker: u32) -> Option<Box<dyn SinkSetup>> {
        let id = self.transactions.as_ref().map(|(id, _)| worker_id(id, worker));
        Some(self.with_id(&id.unwrap_or_default()))
    }

    fn earlier_sender(&self, sender: &str) -> EarlierSender {
        let earlier = client_id(sender);
        match self.transactions.as_ref().map(|(id, _)| earlier.strip_prefix(id)) {
            None => EarlierSender::Unknown,
            Some(_) if earlier.is_empty() => EarlierSender::Unknown,
            Some(Some(rest)) if rest.is_empty() || rest.starts_with("-w") => EarlierSender::Own,
            Some(_) => EarlierSender::Separate(self.with_id(earlier)),
        }
    }

    fn can_take_over(&self, _output: &Output) -> bool {
        true
    }

    fn take_over(&mut self, outputs: Vec<Output>, sender: &str) -> Vec<Output> {
        if let Some((_, writer)) = &mut self.transactions {
            writer.inherit(sender);
        }
        self.taken_over.extend(outputs);
        self.taken_over.sort_by_key(|output| output.tag);
        Vec::new()
    }

    fn null_options(&self, options: SendOptions) -> SendOptions {
        RecordForm { value: ValueForm::Tombstone, ..RecordForm::of(options) }.options()
    }

    fn sends_event_time(&self, options: SendOptions) -> bool {
        self.with_event_time.contains(&RecordForm::of(options).target)
    }

    fn template_kind(&self) -> TemplateKind {
        TemplateKind::KafkaTopic
    }

    fn open(mut self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        self.config.check_files()?;
        let taken_over = std::mem::take(&mut self.taken_over);
        let connect_timeout = self.connect_timeout;
        if let Some((id, _)) = &self.transactions {
            (hooks.notice)(&format!("its transactional id is {id}"));
        }
        let writer = TopicWriter::new(*self, &taken_over, hooks.notice.clone());
        Ok(Box::new(QueuedSink::start(writer, &taken_over, connect_timeout, hooks)?))
    }
}

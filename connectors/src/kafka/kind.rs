//! The `kafka` connector kind.

use super::client::{KafkaClient, KafkaConsumer};
use super::config::{DISCOVERY_OPTION, KafkaConfig};
use super::sink::{KafkaSinkSetup, is_transactional};
use super::source::KafkaServer;
use crate::access::Resource;
use crate::client_id::ConnectionEnd;
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, PlannedSink, PlannedSource, Warnings};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError};
use crate::output_topic::check_kafka_topic;
use crate::partitioned::{LogServer, PartitionLog, ReaderConfig, StartPosition, TopicFilter, plan_sources};
use crate::probe::{Probe, ProbeRun, ProbeStep};
use crate::registry::RegistryConfig;
use crate::server_url::ServerUrl;
use crate::settings::{ConnectorSettings, NamedSettings, SettingValue};
use rarog_connector_kinds::kafka::KAFKA;
use std::sync::Arc;
use std::time::Duration;

pub struct KafkaKind;

/// The parameters of `.from` and `.to` that only other kinds have.
const UNUSED_PARAMETERS: [&str; 4] = ["qos", "retain", "path", "method"];

impl ConnectorKind for KafkaKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &KAFKA
    }

    fn is_checked_leniently(&self) -> bool {
        true
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &["kafka", "kafkas"]
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        let mut parameters = crate::server_url::parameters_of_url(scheme, rest)?;
        for (name, _) in parameters.iter_mut().filter(|(name, _)| &**name != "url") {
            *name = format!("sasl_{name}").into();
        }
        let topic = ServerUrl::parse(rest.rsplit([',', '@']).next().unwrap_or(rest).trim_start_matches('/'))?.path;
        parameters.extend((!topic.is_empty()).then(|| ("topic".into(), SettingValue::Text(topic))));
        Ok(parameters)
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["brokers", "url"]
    }

    fn sources(
        &self,
        uses: &[ConnectorSettings],
        client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let mut filters = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            settings.warn_of_unused(&UNUSED_PARAMETERS, warnings);
            let topic = settings.text("topic")?.or(KafkaConfig::new(settings, "")?.topic);
            let topic = topic.ok_or_else(|| settings.invalid("specify the topic to read"))?;
            if let Err(error) = check_kafka_topic(&topic.replace('*', "_")) {
                return Err(settings.invalid(format_args!("topic {topic}: {error}; in a pattern, * matches any text")));
            }
            filters.push((number, settings, topic));
        }
        plan_sources(filters, client, |settings, reader| server(settings, client, reader))
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let mut sinks: Vec<(&ConnectorSettings, KafkaSinkSetup, Vec<_>)> = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            settings.warn_of_unused(&UNUSED_PARAMETERS, warnings);
            let is_once = is_transactional(settings)?;
            let is_same = |(first, setup, _): &(&ConnectorSettings, KafkaSinkSetup, _)| {
                first.connector == settings.connector && setup.transactions.is_some() == is_once
            };
            let place = sinks.iter().position(is_same).unwrap_or(sinks.len());
            if place == sinks.len() {
                sinks.push((settings, KafkaSinkSetup::new(settings, client)?, Vec::new()));
            }
            let (_, setup, destinations) = &mut sinks[place];
            destinations.push((number, setup.add_target(settings)?));
        }
        let planned = sinks.into_iter().map(|(settings, setup, destinations)| PlannedSink {
            connector: settings.connector.clone(),
            setup: Box::new(setup),
            destinations,
        });
        Ok(planned.collect())
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        let client = ClientIdentity::of_observer();
        let mut reader = ReaderConfig::new(settings, &client)?;
        let server = server(settings, &client, &mut reader)?;
        let topic =
            settings.text("topic")?.or_else(|| server.config.topic.clone()).filter(|topic| !topic.contains('{'));
        reader.filters.extend(topic.map(|topic| TopicFilter::new(topic, StartPosition::Latest)));
        let has_group = settings.get("group_id").is_some();
        Ok(Box::new(KafkaProbe { server, reader, has_group, registry: RegistryConfig::of(settings)? }))
    }
}

fn server(
    settings: &ConnectorSettings,
    client: &ClientIdentity,
    reader: &mut ReaderConfig,
) -> Result<KafkaServer, ConfigError> {
    let prefix = settings.text("client_id")?.unwrap_or_default();
    let config = KafkaConfig::new(settings, &(client.client_id)(&prefix, &settings.connector, ConnectionEnd::Source))?;
    let interval = config.options.iter().find(|(name, _)| name == DISCOVERY_OPTION).and_then(|(_, ms)| ms.parse().ok());
    reader.discovery = interval.map_or(reader.discovery, Duration::from_millis);
    Ok(KafkaServer { config, isolation: settings.text("isolation")?.unwrap_or_else(|| "read_committed".into()) })
}

struct KafkaProbe {
    server: KafkaServer,
    reader: ReaderConfig,
    has_group: bool,
    registry: Option<RegistryConfig>,
}

impl Probe for KafkaProbe {
    fn resources(&mut self) -> Vec<Resource<'_>> {
        let of_registry = self.registry.iter_mut().flat_map(RegistryConfig::resources);
        self.server.resources().into_iter().chain(of_registry).collect()
    }

    fn steps(&self) -> Vec<ProbeStep> {
        let config = &self.server.config;
        let has_topic = !self.reader.filters.is_empty();
        ProbeStep::applicable([config.tls.is_some(), config.has_login, has_topic, has_topic])
    }

    fn attempt(&self) -> ProbeRun<'_> {
        Box::pin(async {
            let consumer: KafkaConsumer = KafkaClient::create(&self.server.config, &[]).await?;
            consumer.metadata(None).await?;
            let log = self.server.connect(&self.reader, Arc::new(|| ())).await?;
            let listing = log.list(&[]).await?;
            listing.missing.map_or(Ok(()), Err)?;
            if let (Some(filter), []) = (self.reader.filters.first(), &listing.partitions[..]) {
                return Err(ProbeStep::Topic.fails(format_args!("no topic matches {}", filter.text)));
            }
            if !listing.partitions.is_empty() {
                // This checks that the leaders are reachable at their advertised addresses.
                log.offsets(&listing.partitions, StartPosition::Latest).await?;
            }
            if self.has_group && !listing.partitions.is_empty() {
                log.committed(&self.reader.group, &listing.partitions).await?;
            }
            match &self.registry {
                Some(registry) => registry.probe().await,
                None => Ok(()),
            }
        })
    }
}

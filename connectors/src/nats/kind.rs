//! The `nats` connector kind.

use super::config::{NatsConfig, name_in_subject};
use super::jetstream::{JetStreamServer, stream_of};
use super::sink::NatsSinkSetup;
use super::subject::{check_filter, overlaps};
use super::subscriber::SubscriberSetup;
use crate::client_id::ConnectionEnd;
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, Destination, PlannedSink, PlannedSource, Route, Warnings};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError};
use crate::input_units::input_units;
use crate::partitioned::plan_sources;
use crate::probe::{ConnectProbe, Probe, ProbeStep};
use crate::server_url::{ServerUrl, parameters_of_url};
use crate::settings::{ConnectorSettings, FOR_TABLE, NamedSettings, PATH_PER_OUTPUT, READS_HEADERS, SettingValue};
use rarog_connector_kinds::nats::NATS;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct NatsKind;

/// The parameters of `.from` and `.to` that only other kinds have.
const UNUSED_PARAMETERS: [&str; 4] = ["qos", "retain", "path", "method"];

fn config(
    settings: &ConnectorSettings,
    client: &ClientIdentity,
    end: ConnectionEnd,
) -> Result<NatsConfig, ConfigError> {
    if settings.of_connector.iter().any(|(name, _)| &**name == "headers") {
        return Err(settings.invalid("headers depends on the record; set it in .to"));
    }
    let is_jetstream = settings.flag("jetstream")?;
    let is_given = |name: &&str| settings.get(name).is_some();
    if let Some(name) = ["group_id", "start", "out_of_range", "delivery", "stream", "domain"]
        .into_iter()
        .filter(|_| !is_jetstream)
        .find(is_given)
    {
        return Err(settings.invalid(format_args!("{name} needs jetstream: true")));
    }
    if is_jetstream && is_given(&"queue_group") {
        return Err(settings.invalid("queue_group does not apply to JetStream; remove it"));
    }
    NatsConfig::new(
        settings,
        (client.client_id)(&settings.text("client_id")?.unwrap_or_default(), &settings.connector, end),
    )
}

fn subject(settings: &ConnectorSettings, verb: &str) -> Result<String, ConfigError> {
    let subject = settings.text("topic")?.or(NatsConfig::new(settings, String::new())?.subject);
    let subject = subject.or_else(|| settings.get("stream").filter(|_| verb == "read").map(|_| ">".into()));
    let subject = subject.ok_or_else(|| settings.invalid(format_args!("specify the subject to {verb} as topic")))?;
    if !settings.flag(PATH_PER_OUTPUT)? {
        check_filter(&subject).map_err(|reason| settings.invalid(format_args!("subject {subject}: {reason}")))?;
    }
    Ok(subject)
}

fn subscriber(settings: &ConnectorSettings, client: &ClientIdentity) -> Result<SubscriberSetup, ConfigError> {
    let queue_group = match (settings.text("queue_group")?, &client.share_group) {
        // A table needs all rows, and an observer must not take messages from others.
        _ if settings.flag(FOR_TABLE)? || client.is_observer => None,
        (own, Some(group)) => Some(own.unwrap_or_else(|| group.replace(char::is_whitespace, "-"))),
        (own, None) => own,
    };
    if queue_group.as_ref().is_some_and(|group| group.is_empty() || group.contains(char::is_whitespace)) {
        return Err(settings.invalid("queue_group must not be empty or contain whitespace"));
    }
    Ok(SubscriberSetup {
        config: config(settings, client, ConnectionEnd::Source)?,
        filters: Vec::new(),
        queue_group,
        reads_headers: settings.flag(READS_HEADERS)?,
        connect_timeout: None,
    })
}

/// Plans one source for the streams of each connector, or of each input unit, and one for its tables.
fn subscribers(
    uses: Vec<(usize, &ConnectorSettings, String)>,
    client: &ClientIdentity,
) -> Result<Vec<PlannedSource>, ConfigError> {
    let mut planned: Vec<(_, SubscriberSetup, Vec<Route>)> = Vec::new();
    let filters: Vec<_> = uses.iter().map(|(_, settings, filter)| (*settings, &**filter)).collect();
    let units = if client.splits_input { input_units(&filters, overlaps) } else { vec![0; uses.len()] };
    for ((number, settings, filter), unit) in uses.into_iter().zip(units) {
        let key = (settings.connector.clone(), settings.flag(FOR_TABLE)?, unit);
        let place = planned.iter().position(|(known, ..)| *known == key).unwrap_or(planned.len());
        if place == planned.len() {
            planned.push((key, subscriber(settings, client)?, Vec::new()));
        }
        let ((connector, is_for_table, _), setup, routes) = &mut planned[place];
        let route = setup.filters.iter().position(|known| *known == filter).unwrap_or(routes.len());
        if route == routes.len() {
            let position_name = Some(format!("{connector}{} {filter}", if *is_for_table { " tables" } else { "" }));
            setup.filters.push(filter.clone());
            routes.push(Route { filter, position_name, subscriptions: Vec::new() });
        }
        routes[route].subscriptions.push(number);
    }
    Ok(planned
        .into_iter()
        .map(|((connector, ..), setup, routes)| PlannedSource { connector, setup: Box::new(setup), routes })
        .collect())
}

impl ConnectorKind for NatsKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &NATS
    }

    fn is_checked_leniently(&self) -> bool {
        true
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &["nats", "jetstream"]
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        let mut parameters = parameters_of_url("nats", rest)?;
        if let [_, (name, _)] = &mut parameters[..]
            && &**name == "username"
        {
            *name = "token".into();
        }
        let subject = ServerUrl::parse(rest.rsplit([',', '@']).next().unwrap_or(rest).trim_start_matches('/'))?.path;
        parameters.extend((!subject.is_empty()).then(|| ("topic".into(), SettingValue::Text(subject))));
        parameters.extend((scheme == "jetstream").then(|| ("jetstream".into(), SettingValue::Flag(true))));
        Ok(parameters)
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["servers", "url"]
    }

    fn sources(
        &self,
        uses: &[ConnectorSettings],
        client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let mut core = Vec::new();
        let mut stored = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            settings.warn_of_unused(&UNUSED_PARAMETERS, warnings);
            let list = if settings.flag("jetstream")? { &mut stored } else { &mut core };
            list.push((number, settings, subject(settings, "read")?));
        }
        let mut streams: BTreeMap<Arc<str>, BTreeMap<String, Option<String>>> = BTreeMap::new();
        for (_, settings, filter) in &stored {
            let stream = name_in_subject(settings, "stream")?;
            let named = streams.entry(settings.connector.clone()).or_default();
            // Messages are routed by their subjects alone.
            if let Some((other, _)) = named.iter().find(|(other, of)| overlaps(other, filter) && **of != stream) {
                return Err(
                    settings.invalid(format_args!("{other} is read from different streams; use a connector for each"))
                );
            }
            named.insert(filter.clone(), stream);
        }
        let mut planned = plan_sources(stored, client, |settings, reader| match reader.share {
            (_, 1) => Ok(JetStreamServer {
                config: config(settings, client, ConnectionEnd::Source)?,
                streams: streams[&settings.connector].clone(),
                consumers: Arc::default(),
            }),
            _ => Err(settings.invalid("a stream has no partitions for replicas to divide; use workers instead")),
        })?;
        planned.extend(subscribers(core, client)?);
        Ok(planned)
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let mut sinks: Vec<(Arc<str>, NatsSinkSetup, Vec<_>)> = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            settings.warn_of_unused(&UNUSED_PARAMETERS, warnings);
            if settings.text_of_use("stream")?.is_some() {
                return Err(
                    settings.invalid("stream applies only to .from; an output goes to the stream of its subject")
                );
            }
            let is_once = settings.text("delivery")?.as_deref() == Some("exactly_once");
            let config = config(settings, client, ConnectionEnd::Sink)?;
            let place = sinks
                .iter()
                .position(|(name, setup, _)| *name == settings.connector && setup.is_once == is_once)
                .unwrap_or(sinks.len());
            if place == sinks.len() {
                let is_jetstream = settings.flag("jetstream")?;
                let subjects = Vec::new();
                let taken_over = Vec::new();
                let setup =
                    NatsSinkSetup { config, is_jetstream, is_once, subjects, taken_over, connect_timeout: None };
                sinks.push((settings.connector.clone(), setup, Vec::new()));
            }
            let subject: Arc<str> = subject(settings, "write")?.into();
            if subject.split('.').any(|token| matches!(token, "*" | ">")) {
                return Err(settings
                    .invalid(format_args!("cannot publish to {subject}, which has a wildcard; set topic in .to")));
            }
            let (_, setup, destinations) = &mut sinks[place];
            setup.subjects.extend((!settings.flag(PATH_PER_OUTPUT)?).then(|| subject.clone()));
            destinations.push((number, Destination::new(subject)));
        }
        Ok(sinks
            .into_iter()
            .map(|(connector, setup, destinations)| PlannedSink { connector, setup: Box::new(setup), destinations })
            .collect())
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        let mut setup = subscriber(settings, &ClientIdentity::of_observer())?;
        setup.filters.extend(subject(settings, "read").ok());
        let is_jetstream = settings.flag("jetstream")?;
        let has_subject = !setup.filters.is_empty();
        Ok(Box::new(ConnectProbe {
            steps: ProbeStep::applicable([
                setup.config.requires_tls,
                setup.config.has_login(),
                has_subject,
                has_subject && is_jetstream,
            ]),
            target: (setup, is_jetstream, name_in_subject(settings, "stream")?),
            resources: |(setup, ..)| setup.config.resources(),
            attempt: |(setup, is_jetstream, stream)| {
                Box::pin(async move {
                    match setup.filters.first().filter(|_| *is_jetstream) {
                        Some(subject) => {
                            stream_of(&setup.config.connect().await?, subject, stream.as_deref()).await.map(drop)
                        }
                        None => setup.subscribe().await.map(drop),
                    }
                })
            },
        }))
    }
}

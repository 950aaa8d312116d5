//! The `mqtt` connector kind: plans connections, subscriptions and topics from a program's parameters.
//!
//! ```text
//!  .from(C, topic: "a")  ─┐                    connection rarog-NAME-C-src: a, b
//!  .from(C, topic: "b")  ─┴─> one source ─────>
//!  .to(C) … .to(C)       ───> one sink, connection rarog-NAME-C-out
//! ```
//! Invariants: no filter of a connection covers another, because a broker may deliver a message once per matching
//! filter; and stale filters of the session are unsubscribed.

use super::encoding::{PublishOptions, Qos};
use super::filter_tree::FilterTree;
use super::session::{MqttSinkSetup, MqttSourceSetup};
use super::split::{self, SessionPlan, SessionUse};
use super::{Address, EchoConfig, MqttConfig, Protocol, SinkConfig, SourceConfig, is_filter, tables, topic};
use super::{filter_edit, handover};
use crate::client_id::ConnectionEnd;
use crate::client_identity::ClientIdentity;
use crate::connector::{
    ConnectionError, ConnectorKind, Destination, LeftSession, PlannedSink, PlannedSource, Route, Warnings,
};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError, SessionError};
use crate::probe::{ConnectProbe, Probe, ProbeStep};
use crate::secret_file::SecretFile;
use crate::settings::{ConnectorSettings, FOR_TABLE, NamedSettings, SettingValue};
use crate::tls::TlsFiles;
use rarog_connector_kinds::mqtt::{AT_LEAST_ONCE, DEFAULT_TOPIC, EXACTLY_ONCE, MQTT};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The `mqtt` kind.
pub struct MqttKind;

/// The maximum number of overlap warnings per connection.
const MAX_OVERLAP_WARNINGS: usize = 100;

/// The step limit of the overlap search. It suffices for any 1 MiB program whose filters have no wildcards.
const OVERLAP_VISITS: usize = 4 << 20;

impl ConnectorKind for MqttKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &MQTT
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &["mqtt", "mqtts", "mqtt+ws", "mqtt+wss"]
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        let rest = rest.trim_start_matches('/');
        let (user, address) = rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
        let text = |name: &str, value: &str| (Arc::from(name), SettingValue::Text(value.into()));
        let mut parameters = Vec::new();
        if let Some(transport) = scheme.strip_prefix("mqtt+") {
            let url = format!("{transport}://{address}");
            Address::parse(&url, None, false)?;
            parameters.push(text("url", &url));
        } else {
            let address = Address::parse(address, None, scheme == "mqtts")?;
            parameters.push(text("host", &address.host));
            parameters.push(("port".into(), SettingValue::Integer(address.port.into())));
            parameters.extend(address.secure.then(|| ("tls".into(), SettingValue::Flag(true))));
        }
        if let Some(user) = user {
            let (name, password) = user.split_once(':').map_or((user, None), |(name, word)| (name, Some(word)));
            parameters.push(text("username", name));
            parameters.extend(password.map(|password| text("password", password)));
        }
        Ok(parameters)
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["host", "url", "brokers", "servers", "port"]
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let planned = |SubscribedConnection { settings, config, routes }: SubscribedConnection<'_>| PlannedSource {
            connector: settings.connector.clone(),
            setup: Box::new(MqttSourceSetup(config)),
            routes,
        };
        Ok(subscribed_connections(subscriptions, client, warnings)?.into_iter().map(planned).collect())
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let mut connections: Vec<PublishingConnection> = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            let cost = "in-flight outputs are lost when a connection breaks";
            let qos = qos(settings, warnings, cost)?;
            let destination = destination(settings, qos)?;
            let echo = echo(client, settings, &destination)?;
            let end = if echo.is_some() { ConnectionEnd::OnceSink } else { ConnectionEnd::Sink };
            let mqtt = connection(client, settings, end)?;
            let place = connections.iter().position(|known| known.config.mqtt.client_id == mqtt.client_id);
            let place = place.unwrap_or_else(|| {
                let connector = settings.connector.clone();
                let config = SinkConfig::new(mqtt);
                connections.push(PublishingConnection { connector, config, destinations: Vec::new() });
                connections.len() - 1
            });
            let PublishingConnection { config, destinations, .. } = &mut connections[place];
            destinations.push((number, destination));
            match (&mut config.echo, echo) {
                (Some(known), Some(more)) => {
                    known.session_expiry = known.session_expiry.max(more.session_expiry);
                    known.filters.extend(more.filters);
                }
                (known, more) => *known = more,
            }
        }
        let planned = |PublishingConnection { connector, mut config, destinations }: PublishingConnection| {
            if let Some(echo) = &mut config.echo {
                echo.filters = uncovered(std::mem::take(&mut echo.filters));
            }
            PlannedSink { connector, setup: Box::new(MqttSinkSetup(config)), destinations }
        };
        Ok(connections.into_iter().map(planned).collect())
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        let target = connection(&ClientIdentity::of_observer(), settings, ConnectionEnd::Source)?;
        Ok(Box::new(ConnectProbe {
            steps: ProbeStep::applicable([target.addresses.iter().any(|address| address.secure), true, false, false]),
            target,
            resources: MqttConfig::resources,
            attempt: |config| Box::pin(super::forget::probe(config)),
        }))
    }

    fn remove_session(&self, connector: &ConnectorSettings, session: &LeftSession<'_>) -> Result<bool, SessionError> {
        let mut config = connection(&ClientIdentity::of_run(""), connector, ConnectionEnd::Source)?;
        config.client_id = session.client_id.to_owned();
        let mut resources = config.resources().into_iter();
        resources
            .try_for_each(|resource| session.policy.check(resource))
            .map_err(|error| SessionError::NotAllowed { connector: connector.connector.clone(), error })?;
        Ok(super::session::remove(&config, session).map_err(ConnectionError::from)?)
    }
}

/// A broker connection with its destinations.
struct PublishingConnection {
    connector: Arc<str>,
    config: SinkConfig,
    /// See [`PlannedSink::destinations`].
    destinations: Vec<(usize, Destination)>,
}

/// One connection to a broker with its subscriptions.
#[derive(Debug)]
pub(super) struct SubscribedConnection<'s> {
    /// The settings of the first `.from` that uses the connection.
    pub settings: &'s ConnectorSettings,
    pub config: SourceConfig,
    pub routes: Vec<Route>,
}

/// Groups `.from` uses into connections. Uses with the same filter share a route, because they see the same records.
fn subscribed_connections<'s>(
    subscriptions: &'s [ConnectorSettings],
    client: &ClientIdentity,
    warnings: &mut Warnings,
) -> Result<Vec<SubscribedConnection<'s>>, ConfigError> {
    let mut connections: Vec<SubscribedConnection<'s>> = Vec::new();
    // Connection indices by client id, and route indices by connection and filter.
    let mut known = HashMap::new();
    let mut known_routes = HashMap::new();
    let session_use = |settings| {
        Ok(SessionUse {
            settings,
            filter: filter(client, settings)?,
            prefix: prefix(settings)?,
            client_id: session(client, settings)?,
        })
    };
    let uses = subscriptions.iter().map(session_use).collect::<Result<Vec<_>, ConfigError>>()?;
    let plans = split::plan_sessions(&uses, client);
    let plan_of: BTreeMap<usize, &SessionPlan> =
        plans.iter().flat_map(|plan| plan.targets.keys().map(move |number| (*number, plan))).collect();
    for (number, SessionUse { settings, filter, .. }) in uses.into_iter().enumerate() {
        let client_id = plan_of[&number].targets[&number].clone();
        let cost = "in-flight messages are lost when a connection breaks";
        let qos = qos(settings, warnings, cost)?;
        let mqtt = MqttConfig { client_id, ..connection(client, settings, ConnectionEnd::Source)? };
        let expiry = settings.duration("session_expiry")?;
        if expiry.is_some() && mqtt.protocol == Protocol::V311 {
            let text =
                "with protocol 3.1.1 session_expiry has no effect: the broker decides how long it keeps sessions";
            warnings.add(settings.warning(text));
        }
        let route = Route {
            position_name: position_name(&mqtt.client_id, &filter),
            filter: filter.clone(),
            subscriptions: vec![number],
        };
        let place = *known.entry(mqtt.client_id.clone()).or_insert(connections.len());
        let Some(SubscribedConnection { config, routes, .. }) = connections.get_mut(place) else {
            known_routes.insert((place, filter.clone()), 0);
            let mut config = SourceConfig::new(mqtt, []);
            config.topics.push((filter, qos));
            config.session_expiry = expiry.unwrap_or(client.session_expiry);
            config.clean_start = client.is_observer;
            config.filter_folder.clone_from(&client.filter_folder);
            config.siblings = plan_of[&number].client_ids.clone();
            connections.push(SubscribedConnection { settings, config, routes: vec![route] });
            continue;
        };
        config.session_expiry = expiry.map_or(config.session_expiry, |expiry| expiry.max(config.session_expiry));
        let index = *known_routes.entry((place, filter.clone())).or_insert(routes.len());
        if let Some(route) = routes.get_mut(index) {
            // A filter has a single QoS at the broker, so use the higher one.
            let of_filter = &mut config.topics[index].1;
            *of_filter = qos.max(*of_filter);
            route.subscriptions.push(number);
            continue;
        }
        config.topics.push((filter, qos));
        routes.push(route);
    }
    for SubscribedConnection { config, routes, .. } in &mut connections {
        remove_covered(config, routes, warnings);
        mark_tables(config, routes, subscriptions, warnings);
    }
    continue_sessions(&mut connections, &plans, client);
    Ok(connections)
}

pub(super) fn position_name(client_id: &str, filter: &str) -> Option<String> {
    Some(format!("{client_id} {filter}"))
}

/// Adds what is needed to take over from earlier runs.
fn continue_sessions(connections: &mut Vec<SubscribedConnection<'_>>, plans: &[SessionPlan], client: &ClientIdentity) {
    // A run stops at only one marker. Otherwise, sessions that have stopped could hold back those that have not.
    let mut has_marker = false;
    for plan in plans {
        let members = handover::add_retiring(connections, plan);
        if !members.is_empty() && !has_marker {
            handover::set_marker(connections, &members, plan);
            has_marker = true;
        }
    }
    for SubscribedConnection { config, .. } in connections {
        config.is_unconfirmed = client.unconfirmed.contains(&config.mqtt.client_id);
        if let Some(former) = client.subscribed.get(&config.mqtt.client_id) {
            filter_edit::remove_former(config, former);
        }
    }
}

fn is_for_table(settings: &ConnectorSettings) -> bool {
    settings.flag(FOR_TABLE) == Ok(true)
}

/// Notes which filters of a connection feed tables.
fn mark_tables(config: &mut SourceConfig, routes: &[Route], uses: &[ConnectorSettings], warnings: &mut Warnings) {
    let feeds_table = |route: &&Route| route.subscriptions.iter().any(|number| is_for_table(&uses[*number]));
    config.table_filters = tables::feeding(config, routes.iter().filter(feeds_table).map(|route| &*route.filter));
    if config.mqtt.protocol == Protocol::V311
        && let Some(route) = routes.iter().find(feeds_table)
    {
        warnings
            .add(uses[route.subscriptions[0]].warning(format_args!("with protocol 3.1.1 {}", tables::QUEUE_ADVICE)));
    }
}

/// Returns the topic filter of a `.from`.
fn filter(client: &ClientIdentity, settings: &ConnectorSettings) -> Result<String, ConfigError> {
    let filter = settings.text("topic")?.unwrap_or_else(|| DEFAULT_TOPIC.into());
    if !is_filter(&filter) {
        return Err(settings.invalid(format_args!("`{filter}` is not a valid topic filter")));
    }
    if is_for_table(settings) && filter.starts_with(topic::SHARED) {
        return Err(
            settings.invalid("a table needs all rows, but a shared subscription receives only some: remove $share/…")
        );
    }
    Ok(match &client.share_group {
        _ if is_for_table(settings) => filter,
        Some(group) if !filter.starts_with("$share/") => format!("$share/{group}/{filter}"),
        _ => filter,
    })
}

/// Returns the destination of a `.to`.
fn destination(settings: &ConnectorSettings, qos: Qos) -> Result<Destination, ConfigError> {
    let topic = settings.text("topic")?.unwrap_or_else(|| format!("{}-output", settings.connector));
    if !is_filter(&topic) || topic.contains(['+', '#']) {
        let reason = if topic.is_empty() { "it is empty" } else { "wildcards are allowed only in subscriptions" };
        return Err(settings.invalid(format_args!("records cannot be sent to topic `{topic}`: {reason}")));
    }
    let options = PublishOptions { qos, retain: settings.flag("retain")? };
    Ok(Destination { topic: topic.into(), options: options.into() })
}

/// Returns the echo client's configuration if the `.to` delivers exactly once.
fn echo(
    client: &ClientIdentity,
    settings: &ConnectorSettings,
    Destination { topic, options }: &Destination,
) -> Result<Option<EchoConfig>, ConfigError> {
    match settings.text("delivery")?.as_deref() {
        None | Some(AT_LEAST_ONCE) => return Ok(None),
        Some(EXACTLY_ONCE) => {}
        Some(other) => {
            let known = format_args!("delivery {other} is unknown; use {AT_LEAST_ONCE} or {EXACTLY_ONCE}");
            return Err(settings.invalid(known));
        }
    }
    let wrong = |reason: &str| Err(settings.invalid(format_args!("delivery {EXACTLY_ONCE} {reason}")));
    if PublishOptions::from(*options).qos == Qos::AtMostOnce {
        return wrong("needs qos 1: remove the qos parameter");
    }
    let MqttConfig { client_id, protocol, .. } = connection(client, settings, ConnectionEnd::Echo)?;
    if protocol == Protocol::V311 {
        return wrong("needs protocol 5, because 3.1.1 cannot carry output ids");
    }
    let filter = topic::covering(topic);
    if filter == "#" {
        return wrong(
            "subscribes to the topics that it writes, which here could be all topics: start the topic with a fixed prefix",
        );
    }
    let unwanted = client.subscribed.get(&client_id).cloned().unwrap_or_default();
    let session_expiry = settings.duration("session_expiry")?.unwrap_or(client.session_expiry);
    Ok(Some(EchoConfig { client_id, filters: vec![filter], unwanted, session_expiry }))
}

/// Returns the filters that no other filter covers.
pub(super) fn uncovered(mut filters: Vec<String>) -> Vec<String> {
    filters.sort();
    filters.dedup();
    let mut tree = FilterTree::default();
    for (number, filter) in filters.iter().enumerate() {
        tree.insert(number, filter);
    }
    filters.iter().filter(|filter| tree.covering(filter).len() <= 1).cloned().collect()
}

/// Removes filters that another one covers, because a broker may deliver a message once per matching filter.
fn remove_covered(config: &mut SourceConfig, routes: &[Route], warnings: &mut Warnings) {
    let mut tree = FilterTree::default();
    for (number, route) in routes.iter().enumerate() {
        tree.insert(number, &route.filter);
    }
    let mut covered = vec![false; routes.len()];
    for (number, route) in routes.iter().enumerate() {
        for wide in tree.covering(&route.filter).into_iter().filter(|wide| *wide != number) {
            covered[number] = true;
            config.topics[wide].1 = config.topics[wide].1.max(config.topics[number].1);
        }
    }
    let (unwanted, wanted): (Vec<_>, Vec<_>) =
        std::mem::take(&mut config.topics).into_iter().zip(covered).partition(|(_, covered)| *covered);
    config.unwanted = unwanted.into_iter().map(|((filter, _), _)| filter).collect();
    config.topics = wanted.into_iter().map(|(topic, _)| topic).collect();
    warn_of_overlaps(&config.topics, warnings);
}

fn warn_of_overlaps(topics: &[(String, Qos)], warnings: &mut Warnings) {
    let mut earlier = FilterTree::default();
    let mut visits = OVERLAP_VISITS;
    let mut reported = 0;
    for (number, (filter, _)) in topics.iter().enumerate() {
        for other in earlier.overlapping(filter, &mut visits) {
            if reported == MAX_OVERLAP_WARNINGS {
                return warnings.add(format!("more than {MAX_OVERLAP_WARNINGS} pairs of topics overlap"));
            }
            let other = &topics[other].0;
            warnings.add(format!(
                "topics {other} and {filter} overlap: brokers may deliver a message that matches both twice"
            ));
            reported += 1;
        }
        earlier.insert(number, filter);
    }
}

/// Returns the configured QoS. For QoS 0, warns with `cost`.
fn qos(settings: &ConnectorSettings, warnings: &mut Warnings, cost: &str) -> Result<Qos, ConfigError> {
    Ok(match settings.integer("qos")? {
        Some(0) => {
            warnings.add(settings.warning(format_args!("with qos 0 {cost}")));
            Qos::AtMostOnce
        }
        Some(2) => {
            let repeats = match protocol(settings)? {
                Protocol::V5 => "duplicates carry the same rarog-id",
                Protocol::V311 => "duplicates cannot be detected, because protocol 3.1.1 cannot carry a rarog-id",
            };
            warnings.add(settings.warning(format_args!("qos 2 is treated as qos 1; {repeats}")));
            Qos::AtLeastOnce
        }
        _ => Qos::AtLeastOnce,
    })
}

/// Builds the connection settings for one role of a connector.
fn connection(
    client: &ClientIdentity,
    settings: &ConnectorSettings,
    end: ConnectionEnd,
) -> Result<MqttConfig, ConfigError> {
    let addresses = addresses(settings)?;
    let prefix = prefix(settings)?;
    let first = addresses.first().cloned().ok_or_else(|| settings.invalid("no address"))?;
    let mut config = MqttConfig::new(first, (client.client_id)(&prefix, &settings.connector, end));
    config.addresses = addresses;
    config.protocol = protocol(settings)?;
    config.tls = TlsFiles::from_settings(settings)?.into();
    config.username = settings.text("username")?;
    config.password = settings.text("password")?;
    config.password_file = SecretFile::of(settings, "password");
    config.keep_alive = settings.duration("keep_alive")?.unwrap_or(config.keep_alive);
    config.permit = client.permit.clone();
    config.successor = client.successor.clone();
    Ok(config)
}

/// An observer must not take the session over.
fn session(client: &ClientIdentity, settings: &ConnectorSettings) -> Result<Option<String>, ConfigError> {
    match settings.text("session")? {
        Some(id) if id.is_empty() || id.contains(|c: char| c == '@' || !c.is_ascii_graphic()) => {
            Err(settings.invalid("session must be a client id of ASCII characters, without spaces or @"))
        }
        Some(_) if client.replica.1 > 1 => {
            Err(settings.invalid("replicas cannot share a session; remove session, or use workers"))
        }
        Some(id) if !client.is_observer => Ok(Some(id)),
        _ => Ok(None),
    }
}

fn prefix(settings: &ConnectorSettings) -> Result<String, ConfigError> {
    let prefix = settings.text("client_id")?.unwrap_or_default();
    Ok(if prefix.is_empty() { prefix } else { format!("{prefix}-") })
}

/// Returns the broker addresses. TLS applies to `mqtts://` and `wss://` addresses, or to all if `tls` or certificates are set.
fn addresses(settings: &ConnectorSettings) -> Result<Vec<Address>, ConfigError> {
    let port = settings.integer("port")?.and_then(|port| u16::try_from(port).ok());
    let given = MQTT.one_of.iter().map(|name| settings.list(name)).collect::<Result<Vec<_>, _>>()?;
    let given = given
        .into_iter()
        .flatten()
        .next()
        .ok_or_else(|| settings.invalid("specify the broker with host, url, brokers or servers"))?;
    let explicit_tls = settings.get("tls").is_some().then(|| settings.flag("tls")).transpose()?;
    let certified = ["ca_file", "cert_file", "key_file"].into_iter().find(|name| settings.get(name).is_some());
    let addresses = Address::parse_list(&given, port, explicit_tls.unwrap_or(certified.is_some()));
    let addresses = addresses.map_err(|error| settings.invalid(error))?;
    if explicit_tls == Some(false) {
        let scheme = |address: &Address| if address.websocket.is_some() { "wss" } else { "mqtts" };
        let secure =
            addresses.iter().find(|of| of.secure).map(|address| format!("{}:// of {address}", scheme(address)));
        if let Some(contrary) = secure.or(certified.map(str::to_owned)) {
            return Err(settings.invalid(format_args!("tls is false, but {contrary} requires TLS; remove one of them")));
        }
    }
    Ok(addresses)
}

fn protocol(settings: &ConnectorSettings) -> Result<Protocol, ConfigError> {
    match settings.text("protocol")?.as_deref() {
        None | Some("5" | "5.0") => Ok(Protocol::V5),
        Some("3.1.1") => Ok(Protocol::V311),
        Some(other) => Err(settings.invalid(format_args!("protocol {other} is unknown; use 5 or 3.1.1"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SettingValue;
    use crate::settings::tests::{named, text};
    use crate::tls::TlsIdentity;
    use rarog_testkit::assert_fails;
    use std::time::Duration;

    fn settings(own: &[(&str, &str)], call: &[(&str, &str)]) -> ConnectorSettings {
        let texts = |list: &[(&str, &str)]| {
            named(&list.iter().map(|(name, value)| (*name, text(value))).collect::<Vec<(&str, SettingValue)>>())
        };
        ConnectorSettings {
            connector: "broker".into(),
            declaration: &MQTT,
            of_use: texts(call),
            of_connector: texts(own),
        }
    }

    const BROKER: &[(&str, &str)] = &[("host", "h"), ("port", "1999")];

    fn connections<'s>(uses: &'s [ConnectorSettings]) -> (Vec<SubscribedConnection<'s>>, Vec<String>) {
        let mut warnings = Warnings::default();
        let connections = subscribed_connections(uses, &ClientIdentity::of_run("run"), &mut warnings);
        (connections.expect("they can be planned"), warnings.into_vec())
    }

    #[test]
    fn uses_share_connections_and_routes() {
        let uses = [
            settings(BROKER, &[("topic", "a"), ("qos", "0")]),
            settings(BROKER, &[("topic", "a")]),
            settings(BROKER, &[("topic", "c/#")]),
            settings(BROKER, &[("client_id", "mine")]),
        ];
        let (connections, warnings) = connections(&uses);
        let [shared, own] = &connections[..] else { panic!("{connections:?}") };
        assert_eq!(shared.config.mqtt.client_id, "rarog-run-broker-src");
        assert_eq!(shared.config.mqtt.addresses, [Address::new("h", 1999)]);
        assert_eq!(shared.config.topics, [("a".into(), Qos::AtLeastOnce), ("c/#".into(), Qos::AtLeastOnce)]);
        assert_eq!(shared.config.session_expiry, Duration::from_hours(1));
        let subscriptions: Vec<_> = shared.routes.iter().map(|route| route.subscriptions.clone()).collect();
        assert_eq!(subscriptions, [vec![0, 1], vec![2]]);
        assert_eq!(shared.routes[0].position_name.as_deref(), Some("rarog-run-broker-src a"));
        assert_eq!(own.config.mqtt.client_id, "mine-rarog-run-broker-src");
        assert_eq!((own.config.topics[0].0.as_str(), warnings.len()), ("varpulis/events/#", 1));
    }

    #[test]
    fn tables_are_never_shared() {
        let table = |topic| settings(BROKER, &[("topic", topic), (FOR_TABLE, "true")]);
        let subscribed = [("rarog-run-broker-src".into(), vec!["$share/g/rows/+".into()])].into();
        let share_group = Some("g".into());
        let client = ClientIdentity { share_group, subscribed, ..ClientIdentity::of_run("run") };
        let uses = [settings(BROKER, &[("topic", "events")]), table("rows/+")];
        let planned = subscribed_connections(&uses, &client, &mut Warnings::default()).expect("they can be planned");
        assert_eq!(planned[0].config.edit.old, ["$share/g/rows/+".into()].into());
        let sources = MqttKind.sources(&uses, &client, &mut Warnings::default()).expect("they can be planned");
        assert_eq!(sources[0].setup.session().expect("it has one").filters, ["$share/g/events", "rows/+"]);
        assert_fails(filter(&client, &table("$share/g/rows")), "a table needs all rows");
    }

    #[test]
    fn covering_filter_feeds_table() {
        let stream = |topic| settings(BROKER, &[("topic", topic)]);
        let uses = [stream("b"), stream("a/#"), settings(BROKER, &[("topic", "a/rows/+"), (FOR_TABLE, "true")])];
        assert_eq!(connections(&uses).0[0].config.table_filters, ["a/#".into()].into());
    }

    fn sinks(uses: &[ConnectorSettings]) -> Result<Vec<PlannedSink>, ConfigError> {
        MqttKind.sinks(uses, &ClientIdentity::of_run("run"), &mut Warnings::default())
    }

    #[test]
    fn exactly_once_uses_separate_clients() {
        let once = |topic: &str| settings(BROKER, &[("topic", topic), ("delivery", EXACTLY_ONCE)]);
        let plain = settings(BROKER, &[("delivery", AT_LEAST_ONCE)]);
        let planned = sinks(&[once("a/{x}"), plain, once("a/b"), once("c/{path...}")]).expect("they can be planned");
        let [of_once, of_plain] = &planned[..] else { panic!("{planned:?}") };
        let ids = |sink: &PlannedSink| -> Vec<_> { sink.setup.sessions().into_iter().map(|of| of.client_id).collect() };
        assert_eq!(ids(of_once), ["rarog-run-broker-once", "rarog-run-broker-echo"]);
        assert_eq!(ids(of_plain), ["rarog-run-broker-out"]);
        assert_eq!((of_once.setup.delivers_once(), of_plain.setup.delivers_once()), (true, false));
        assert_eq!(of_once.setup.sessions()[1].filters, ["a/+", "c/#"]);
        assert_eq!(of_once.destinations.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [0, 2, 3]);
    }

    #[test]
    fn invalid_exactly_once_settings_are_rejected() {
        for (more, reason) in [
            (("qos", "0"), "needs qos 1"),
            (("protocol", "3.1.1"), "needs protocol 5"),
            (("topic", "{path...}"), "start the topic with a fixed prefix"),
            (("topic", "{path...}/x"), "start the topic with a fixed prefix"),
        ] {
            let refused =
                sinks(&[settings(BROKER, &[("delivery", EXACTLY_ONCE), more])]).expect_err(reason).to_string();
            assert!(
                refused.contains("connector broker: delivery exactly_once") && refused.contains(reason),
                "{refused}"
            );
        }
        let refused =
            sinks(&[settings(BROKER, &[("delivery", "twice")])]).expect_err("unknown delivery mode").to_string();
        assert!(refused.contains("use at_least_once or exactly_once"), "{refused}");
    }

    #[test]
    fn scheme_flag_or_certificates_enable_tls() {
        let config = |own: &[(&str, &str)]| {
            let uses = [settings(own, &[])];
            let (connections, warnings) = connections(&uses);
            (connections[0].config.mqtt.clone(), warnings)
        };
        let address = |port: u16, secure: bool| [Address { secure, ..Address::new("h", port) }];
        for (own, port, secure) in [
            (&[("host", "h")][..], 1883, false),
            (&[("host", "h"), ("tls", "false")], 1883, false),
            (&[("host", "h"), ("tls", "true")], 8883, true),
            (&[("host", "h"), ("tls", "true"), ("port", "1")], 1, true),
            (&[("url", "mqtts://h")], 8883, true),
            (&[("url", "mqtt://h:1883"), ("ca_file", "ca.pem")], 1883, true),
        ] {
            assert_eq!(config(own).0.addresses, address(port, secure), "{own:?}");
        }
        let files = [("host", "h"), ("ca_file", "ca"), ("cert_file", "cert"), ("key_file", "key")];
        let identity = TlsIdentity { certificates: "cert".into(), key: "key".into() };
        assert_eq!(*config(&files).0.tls, TlsFiles { ca: Some("ca".into()), identity: Some(identity) });
        let (old, warnings) = config(&[("host", "h"), ("protocol", "3.1.1"), ("session_expiry", "1h")]);
        assert_eq!((old.protocol, warnings.len()), (Protocol::V311, 1));
    }

    #[test]
    fn covered_filters_are_not_subscribed() {
        let topics = |list: &[&str]| {
            let mut uses: Vec<ConnectorSettings> =
                list.iter().map(|topic| settings(BROKER, &[("topic", topic)])).collect();
            uses[0].of_use.push(("qos".into(), SettingValue::Integer(0)));
            uses
        };
        let uses = topics(&["a/#", "a/b", "c", "a/+/x"]);
        let (all, _) = connections(&uses);
        let SubscribedConnection { config, routes, .. } = &all[0];
        assert_eq!(config.topics, [("a/#".into(), Qos::AtLeastOnce), ("c".into(), Qos::AtLeastOnce)]);
        assert_eq!((&config.unwanted[..], routes.len()), (&["a/b".to_owned(), "a/+/x".into()][..], 4));
        let uses = topics(&["a/+", "+/b"]);
        let (all, warnings) = connections(&uses);
        assert_eq!(all[0].config.topics.len(), 2);
        assert!(warnings.iter().any(|warning| warning.contains("a/+ and +/b")), "{warnings:?}");
    }

    #[test]
    fn overlap_check_is_not_quadratic() {
        let uses = |filter: &dyn Fn(usize) -> String, count| -> Vec<ConnectorSettings> {
            (0..count).map(|n| settings(BROKER, &[("topic", &filter(n))])).collect()
        };
        // Pairwise comparison would take minutes.
        let many = uses(&|n| format!("hall/{n}/x"), 50_000);
        let (all, warnings) = connections(&many);
        assert_eq!((all[0].config.topics.len(), warnings.len()), (many.len(), 0));
        let crossing = uses(&|n| if n % 2 == 0 { format!("+/{n}") } else { format!("{n}/+") }, 100);
        let (_, warnings) = connections(&crossing);
        assert_eq!(warnings.len(), MAX_OVERLAP_WARNINGS + 1, "includes the truncation notice");
    }
}

//! The `websocket` connector kind. All `.from` of a connector share one connection, and all its `.to` another.

use super::client::{Heartbeat, WebSocketClient};
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, Destination, PlannedSink, PlannedSource, Route, Warnings};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError};
use crate::http::{HttpTarget, TargetError, Url, with_request_options};
use crate::probe::{ConnectProbe, Probe, ProbeStep};
use crate::settings::{ConnectorSettings, NamedSettings, SettingValue, name_in_braces};
use hyper::header::HeaderValue;
use rarog_connector_kinds::websocket::WEBSOCKET;
use std::time::Duration;

const DEFAULT_KEEP_ALIVE: Duration = Duration::from_secs(30);
const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
const MIN_KEEP_ALIVE: Duration = Duration::from_millis(100);
const MAX_KEEP_ALIVE: Duration = Duration::from_hours(24);
/// The parameters of `.from` and `.to` that are for other kinds.
const UNUSED: [&str; 6] = ["topic", "qos", "client_id", "retain", "path", "method"];

/// The `websocket` kind.
pub struct WebSocketKind;

impl ConnectorKind for WebSocketKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &WEBSOCKET
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &["ws", "wss"]
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        Ok(vec![("url".into(), SettingValue::Text(format!("{scheme}:{rest}")))])
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["url"]
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let source = |numbers: Vec<usize>| {
            let settings = &subscriptions[numbers[0]];
            let client = client(settings)?;
            let connector = settings.connector.clone();
            let position_name = Some(format!("websocket {connector}"));
            let route = Route { filter: client.to_string(), position_name, subscriptions: numbers };
            Ok(PlannedSource { connector, setup: Box::new(client), routes: vec![route] })
        };
        by_connector(subscriptions, warnings).into_iter().map(source).collect()
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let sink = |numbers: Vec<usize>| {
            let settings = &uses[numbers[0]];
            let client = client(settings)?;
            let destination = Destination::new(client.to_string().into());
            let destinations = numbers.into_iter().map(|number| (number, destination.clone())).collect();
            Ok(PlannedSink { connector: settings.connector.clone(), setup: Box::new(client), destinations })
        };
        by_connector(uses, warnings).into_iter().map(sink).collect()
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        let target = client(settings)?;
        Ok(Box::new(ConnectProbe {
            steps: ProbeStep::applicable([target.target.url.is_secure(), true, false, false]),
            target,
            resources: |client| client.target.resources(),
            attempt: |client| Box::pin(async { Ok(client.open_socket().await.map(drop)?) }),
        }))
    }
}

/// Groups the indices of uses by their connector, and warns about parameters without effect.
fn by_connector(uses: &[ConnectorSettings], warnings: &mut Warnings) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for (number, settings) in uses.iter().enumerate() {
        settings.warn_of_unused(&UNUSED, warnings);
        match groups.iter_mut().find(|group| uses[group[0]].connector == settings.connector) {
            Some(group) => group.push(number),
            None => groups.push(vec![number]),
        }
    }
    groups
}

fn client(settings: &ConnectorSettings) -> Result<WebSocketClient, ConfigError> {
    let target = HttpTarget { method: "GET".into(), is_upgraded: true, ..HttpTarget::new(handshake_url(settings)?) };
    let target = with_request_options(settings, target)?;
    for name in target.headers.iter().map(|(name, _)| name.as_str()) {
        if name == "sec-websocket-protocol" {
            return Err(settings.invalid(format_args!("set subprotocol instead of the header {name}")));
        } else if name == "upgrade" || name.starts_with("sec-websocket-") {
            return Err(settings.invalid(TargetError::ReservedHeader(name.into())));
        }
    }
    let subprotocol = settings.text("subprotocol")?.map(|name| {
        let value = HeaderValue::from_str(&name).ok().filter(|_| !name.is_empty() && name.is_ascii());
        value.ok_or_else(|| settings.invalid("subprotocol must be a name such as \"graphql-transport-ws\""))
    });
    let keep_alive = Some(settings.duration("keep_alive")?.unwrap_or(DEFAULT_KEEP_ALIVE)).filter(|of| !of.is_zero());
    if keep_alive.is_some_and(|interval| !(MIN_KEEP_ALIVE..=MAX_KEEP_ALIVE).contains(&interval)) {
        return Err(settings.invalid("keep_alive must be from 100ms to 1d, or 0s for no pings"));
    }
    let subscribe = settings.texts("subscribe")?;
    let heartbeat = heartbeat(settings)?;
    let subprotocol = subprotocol.transpose()?;
    Ok(WebSocketClient { target, subprotocol, subscribe, keep_alive, heartbeat, connect_timeout: None })
}

fn heartbeat(settings: &ConnectorSettings) -> Result<Option<Heartbeat>, ConfigError> {
    match (settings.text("heartbeat")?, settings.duration("heartbeat_interval")?) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(settings.invalid("heartbeat_interval needs heartbeat, the message to send")),
        (_, Some(interval)) if !(MIN_KEEP_ALIVE..=MAX_KEEP_ALIVE).contains(&interval) => {
            Err(settings.invalid("heartbeat_interval must be from 100ms to 1d"))
        }
        (Some(text), interval) => {
            Ok(Some(Heartbeat { text, interval: interval.unwrap_or(DEFAULT_HEARTBEAT_INTERVAL) }))
        }
    }
}

/// Returns the HTTP URL that the handshake requests.
fn handshake_url(settings: &ConnectorSettings) -> Result<Url, ConfigError> {
    let given = settings.text("url")?.unwrap_or_default();
    let url = match given.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("ws") => Url::parse(&format!("http://{rest}")),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("wss") => Url::parse(&format!("https://{rest}")),
        _ => return Err(settings.invalid("the url must begin with ws:// or wss://")),
    };
    let url = url.map_err(|error| settings.invalid(format_args!("the url cannot be used: {}", error.why)))?;
    if let Some(name) = name_in_braces(&given) {
        return Err(
            settings.invalid(format_args!("{{{name}}} is not substituted; write literal braces as %7B{name}%7D"))
        );
    }
    Ok(url)
}

//! The `tcp` connector kind.

use super::source::TcpSource;
use crate::access::{AddressLimit, Resource};
use crate::client_identity::ClientIdentity;
use crate::connector::{
    ConnectorKind, Destination, OpenConnectorSource, PlannedSink, PlannedSource, Route, Sink, SinkHooks, SinkSetup,
    SourceHooks, SourceSetup, Warnings,
};
use crate::declaration::KindDeclaration;
use crate::dial::dial;
use crate::error::{ConfigError, ConnectorUrlError, OpenError};
use crate::host_port::UrlHost;
use crate::probe::{ConnectProbe, Probe};
use crate::queued_sink::QueuedSink;
use crate::settings::{ConnectorSettings, NamedSettings, SettingValue};
use rarog_connector_kinds::tcp::{DEFAULT_HOST, TCP};
use std::sync::Arc;
use std::time::Duration;

/// The `tcp` kind: JSON lines over TCP.
pub struct TcpKind;

impl ConnectorKind for TcpKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &TCP
    }

    fn parameters_of_url(&self, _scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        let address = rest.trim_start_matches('/').rsplit_once(':');
        let address = address.and_then(|(host, port)| Some((host, port.parse().ok().filter(|port: &u16| *port > 0)?)));
        let (host, port) = address.ok_or(ConnectorUrlError::MissingPort)?;
        let mut parameters = vec![("port".into(), SettingValue::Integer(port.into()))];
        let host = host.trim_start_matches('[').trim_end_matches(']');
        parameters.extend((!host.is_empty()).then(|| ("host".into(), SettingValue::Text(host.into()))));
        Ok(parameters)
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["host", "port"]
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let mut sources: Vec<PlannedSource> = Vec::new();
        for (number, settings) in subscriptions.iter().enumerate() {
            let address = address(settings)?;
            let filter = address.to_string();
            if let Some(same) = sources.iter_mut().find(|source| source.routes[0].filter == filter) {
                same.routes[0].subscriptions.push(number);
                continue;
            }
            let position_name = Some(format!("tcp {filter}"));
            let route = Route { filter, position_name, subscriptions: vec![number] };
            let connector = settings.connector.clone();
            sources.push(PlannedSource { connector, setup: Box::new(address), routes: vec![route] });
        }
        Ok(sources)
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        Ok(Box::new(ConnectProbe {
            steps: Vec::new(),
            target: TcpServer { address: address(settings)?, connect_timeout: None },
            resources: TcpServer::resources,
            attempt: |TcpServer { address, .. }| {
                Box::pin(async { Ok(dial(&address.host, address.port, &address.limit).await.map(drop)?) })
            },
        }))
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let mut sinks: Vec<(Arc<str>, PlannedSink)> = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            let address = address(settings)?;
            let topic: Arc<str> = address.to_string().into();
            let destination = (number, Destination::new(topic.clone()));
            match sinks.iter_mut().find(|(other, _)| *other == topic) {
                Some((_, sink)) => sink.destinations.push(destination),
                None => {
                    let connector = settings.connector.clone();
                    let sink = PlannedSink {
                        connector,
                        setup: Box::new(TcpServer { address, connect_timeout: None }),
                        destinations: vec![destination],
                    };
                    sinks.push((topic, sink));
                }
            }
        }
        Ok(sinks.into_iter().map(|(_, sink)| sink).collect())
    }
}

/// Host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TcpAddress {
    pub(super) host: String,
    pub(super) port: u16,
    /// The addresses that the host may resolve to.
    pub(super) limit: AddressLimit,
}

impl std::fmt::Display for TcpAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", UrlHost(&self.host), self.port)
    }
}

fn address(settings: &ConnectorSettings) -> Result<TcpAddress, ConfigError> {
    let host = settings.text("host")?.unwrap_or_else(|| DEFAULT_HOST.into());
    let port = settings.integer("port")?.and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or_else(|| settings.invalid("specify the port"))?;
    Ok(TcpAddress { host, port, limit: AddressLimit::default() })
}

impl SourceSetup for TcpAddress {
    fn is_continued(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        self.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        vec![Resource::Port(self.port)]
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        Ok(OpenConnectorSource::Messages(Arc::new(TcpSource::listen(&self, hooks.wake, hooks.notice)?)))
    }
}

/// A server that outputs are sent to.
#[derive(Debug)]
struct TcpServer {
    address: TcpAddress,
    connect_timeout: Option<Duration>,
}

impl SinkSetup for TcpServer {
    fn describe(&self) -> String {
        self.address.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        let TcpAddress { host, port, limit } = &mut self.address;
        vec![Resource::Server { host, port: *port, limit }]
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.connect_timeout = timeout;
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        Ok(Box::new(QueuedSink::start(self.address, &[], self.connect_timeout, hooks)?))
    }
}

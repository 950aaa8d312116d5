//! MQTT source and sink configuration: broker addresses, identity and limits.
//!
//! Plain data with the documented defaults; nothing here opens a connection.

use super::encoding::Qos;
use super::filter_edit::FilterEdit;
use super::handover::{Handover, HandoverMarker};
use crate::access::{AddressLimit, Resource};
use crate::client_identity::SuccessorCheck;
pub use crate::error::AddressError;
use crate::error::ServerUrlError;
use crate::hooks::NoticeHook;
use crate::host_port::UrlHost;
use crate::message::Output;
use crate::output_ledger::{PENDING_LIMIT, PENDING_LIMIT_BYTES};
use crate::permit::Permit;
use crate::secret_file::SecretFile;
use crate::server_url::{host_of, parse_address};
use crate::tls::TlsFiles;
use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use url::Position;

/// The port of plain MQTT, and of MQTT over TLS.
const PLAIN_PORT: u16 = 1883;
const SECURE_PORT: u16 = 8883;
/// The same for WebSocket.
const PLAIN_WEBSOCKET_PORT: u16 = 80;
const SECURE_WEBSOCKET_PORT: u16 = 443;
/// The path of a WebSocket URL without one. Most brokers expect it, and mosquitto accepts any.
const WEBSOCKET_PATH: &str = "/mqtt";

/// Host and port of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Name or IP address, IPv6 without brackets.
    pub host: String,
    pub port: u16,
    /// Whether to use TLS.
    pub secure: bool,
    /// The path and query of the WebSocket that carries the packets; `None` for TCP.
    pub websocket: Option<String>,
    /// The IP addresses that the host may resolve to.
    pub limit: AddressLimit,
}

impl Address {
    /// Creates an address without TLS.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port, secure: false, websocket: None, limit: AddressLimit::default() }
    }

    /// Returns the resource to check against the access policy.
    fn resource(&mut self) -> Resource<'_> {
        Resource::Server { host: &self.host, port: self.port, limit: &mut self.limit }
    }

    /// Parses a comma-separated list of addresses; see [`Address::parse`].
    pub fn parse_list(text: &str, port: Option<u16>, secure: bool) -> Result<Vec<Address>, AddressError> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let addresses: Vec<_> = items.map(|item| Self::parse(item, port, secure)).collect::<Result<_, _>>()?;
        if addresses.is_empty() {
            return Err(AddressError::new(text, "it contains no address"));
        }
        Ok(addresses)
    }

    /// Parses `host`, `host:port` or `[v6]:port`, with an optional `mqtt://`, `tcp://`, `mqtts://` or `ssl://`. After
    /// `ws://` or `wss://`, a path may follow.
    ///
    /// TLS is used if the scheme or `secure` asks for it. The port defaults to `port`, or else to that of the protocol.
    pub fn parse(text: &str, port: Option<u16>, secure: bool) -> Result<Address, AddressError> {
        let fail = |why: &'static str| Err(AddressError::new(text, why));
        let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
        let (secure, is_websocket) = match scheme {
            Some("mqtt" | "tcp") | None => (secure, false),
            Some("mqtts" | "ssl" | "tls") => (true, false),
            Some("ws" | "mqtt+ws") => (secure, true),
            Some("wss" | "mqtt+wss") => (true, true),
            Some(_) => return fail("unknown scheme; use mqtt://host:port, mqtts://, ws:// or wss://"),
        };
        // A password can contain a slash.
        let login = if is_websocket { rest.split(['/', '?']).next().unwrap_or_default() } else { rest };
        if login.contains(['@', ' ']) {
            return fail("expected host:port; pass the user and password as parameters");
        }
        if is_websocket && !rest.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
            return fail("the path has characters that must be written as %XX");
        }
        let port = port.unwrap_or(match (is_websocket, secure) {
            (false, false) => PLAIN_PORT,
            (false, true) => SECURE_PORT,
            (true, false) => PLAIN_WEBSOCKET_PORT,
            (true, true) => SECURE_WEBSOCKET_PORT,
        });
        if !is_websocket && rest.parse::<Ipv6Addr>().is_ok() {
            return Ok(Address { secure, ..Address::new(rest, port) });
        }
        let url = match parse_address(rest) {
            Ok(url) => url,
            Err(ServerUrlError::Port) => return fail("the port is not a number from 1 to 65535"),
            Err(_) => return fail("the host is missing, or is neither a name nor an IP address"),
        };
        let target = &url[Position::BeforePath..];
        if !is_websocket && !target.trim_end_matches('/').is_empty() {
            return fail("expected host:port without a path; pass the topic separately");
        }
        let path = if target.starts_with('/') { "" } else { WEBSOCKET_PATH };
        let websocket = is_websocket.then(|| format!("{path}{target}"));
        match url.port().unwrap_or(port) {
            0 => fail("the port is not a number from 1 to 65535"),
            port => Ok(Address { secure, websocket, ..Address::new(host_of(&url), port) }),
        }
    }

    /// Returns the URL of the WebSocket, if there is one. It omits a default port, as a signed `Host` header requires.
    pub(super) fn websocket_url(&self) -> Option<String> {
        let target = self.websocket.as_ref()?;
        let (scheme, default) = if self.secure { ("wss", SECURE_WEBSOCKET_PORT) } else { ("ws", PLAIN_WEBSOCKET_PORT) };
        let authority = if self.port == default { UrlHost(&self.host).to_string() } else { self.to_string() };
        Some(format!("{scheme}://{authority}{target}"))
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        Self::parse(text, None, false)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", UrlHost(&self.host), self.port)
    }
}

/// The MQTT version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// MQTT 3.1.1: outputs carry no id, and the broker alone sets the session expiry and the in-flight window.
    V311,
    /// MQTT 5.
    #[default]
    V5,
}

/// The connection settings common to sources and sinks.
#[derive(Clone)]
pub struct MqttConfig {
    /// Brokers that share one set of sessions; tried in turn. Must not be empty.
    pub addresses: Vec<Address>,
    pub protocol: Protocol,
    /// The trusted authorities and the client certificate for TLS.
    pub tls: Arc<TlsFiles>,
    /// Client id, unique at the broker (see [`crate::client_id`]).
    pub client_id: String,
    pub username: Option<String>,
    pub password: Option<String>,
    pub password_file: SecretFile,
    /// Time between pings; at least 5 s.
    pub keep_alive: Duration,
    /// The timeout for the first connection; `None` retries indefinitely.
    pub connect_timeout: Option<Duration>,
    /// Consulted before each connection is made and before it is used. `None` if the client id is not shared.
    pub permit: Option<Arc<dyn Permit>>,
    /// Consulted when the broker closes the connection, if there is no permit.
    pub successor: Option<SuccessorCheck>,
    pub notice: Option<NoticeHook>,
}

impl MqttConfig {
    /// Returns the defaults: MQTT 5, a keep-alive of 30 s and no connect timeout.
    pub fn new(address: Address, client_id: impl Into<String>) -> Self {
        Self {
            addresses: vec![address],
            protocol: Protocol::default(),
            tls: Arc::default(),
            client_id: client_id.into(),
            username: None,
            password: None,
            password_file: SecretFile::default(),
            keep_alive: Duration::from_secs(30),
            connect_timeout: None,
            permit: None,
            successor: None,
            notice: None,
        }
    }

    /// Returns the resources to check against the access policy.
    pub(super) fn resources(&mut self) -> Vec<Resource<'_>> {
        self.addresses.iter_mut().map(Address::resource).chain(self.tls.resources()).collect()
    }
}

impl fmt::Debug for MqttConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MqttConfig")
            .field("addresses", &self.addresses)
            .field("protocol", &self.protocol)
            .field("tls", &self.tls)
            .field("client_id", &self.client_id)
            .field("username", &self.username)
            .field("password", &self.password.as_ref().map(|_| "***"))
            .field("keep_alive", &self.keep_alive)
            .field("connect_timeout", &self.connect_timeout)
            .field("permit", &self.permit.is_some())
            .finish()
    }
}

#[derive(Debug, Clone)]
pub struct SourceConfig {
    pub mqtt: MqttConfig,
    /// The topic filters to subscribe to, with the requested QoS.
    pub topics: Vec<(String, Qos)>,
    /// The filters that feed tables. They are subscribed first and request retained messages even if the session has
    /// them already.
    pub table_filters: BTreeSet<String>,
    /// Topic filters of earlier connections to unsubscribe from.
    pub unwanted: Vec<String>,
    /// How long the broker keeps the session without a connection. Ignored with MQTT 3.1.1.
    pub session_expiry: Duration,
    /// Whether each connection starts a new session. With MQTT 3.1.1 the session also ends with the connection.
    pub clean_start: bool,
    /// Whether an earlier process has left a session, so that its absence is a loss.
    pub expects_session: bool,
    /// The maximum number of unacknowledged messages in flight. Ignored with MQTT 3.1.1.
    pub receive_maximum: u16,
    /// The maximum size of the messages buffered for [`super::MqttSource::receive`]. At the limit, the connection is
    /// read only as far as keep-alive requires.
    pub inbox_limit_bytes: usize,
    /// The messages that an earlier process consumed ([`super::MqttSource::seen`]). Their redeliveries are acknowledged
    /// and dropped.
    pub seen: Vec<(u16, u64)>,
    /// The marker topics to subscribe to.
    pub markers: Vec<String>,
    pub edit: FilterEdit,
    /// Where the session's filters are recorded, unless the caller does that.
    pub filter_folder: Option<PathBuf>,
    /// Whether earlier runs may have ended before they created the session.
    pub is_unconfirmed: bool,
    pub handover: Option<Handover>,
    /// The client ids that sessions of the same connector can have.
    pub siblings: Arc<[String]>,
}

impl SourceConfig {
    /// Returns the defaults: QoS 1, a session expiry of 1 h, a receive maximum of 65,535 and a 64 MiB buffer.
    pub fn new(mqtt: MqttConfig, topics: impl IntoIterator<Item = String>) -> Self {
        Self {
            mqtt,
            topics: topics.into_iter().map(|topic| (topic, Qos::AtLeastOnce)).collect(),
            table_filters: BTreeSet::new(),
            unwanted: Vec::new(),
            session_expiry: Duration::from_hours(1),
            clean_start: false,
            expects_session: false,
            receive_maximum: u16::MAX,
            inbox_limit_bytes: 64 * 1024 * 1024,
            seen: Vec::new(),
            markers: Vec::new(),
            edit: FilterEdit::default(),
            filter_folder: None,
            is_unconfirmed: false,
            handover: None,
            siblings: Arc::default(),
        }
    }

    pub(super) fn handover_marker(&self) -> Option<&HandoverMarker> {
        self.handover.as_ref()?.marker.as_ref()
    }

    /// Returns whether this run drains the session, so that it can be removed.
    pub(super) fn is_retiring(&self) -> bool {
        self.handover.as_ref().is_some_and(|handover| handover.is_retiring && handover.marker.is_some())
    }
}

#[derive(Debug, Clone)]
pub struct SinkConfig {
    pub mqtt: MqttConfig,
    /// How many outputs may be unconfirmed before [`super::MqttSink::send`] blocks.
    pub unconfirmed_limit: usize,
    /// Bytes of unconfirmed outputs before [`super::MqttSink::send`] blocks.
    pub unconfirmed_limit_bytes: usize,
    /// The maximum number of attempts for an output that the broker rejects.
    pub attempts: u32,
    /// Enables exactly-once delivery. `None`: unconfirmed outputs are sent again after a reconnect.
    pub echo: Option<EchoConfig>,
    /// The pending outputs of an earlier process, each with whether it may have been sent. They are sent first.
    pub taken_over: Vec<(Output, bool)>,
}

/// The settings of the second client that subscribes to a sink's outputs to learn which ones the broker has.
#[derive(Debug, Clone)]
pub struct EchoConfig {
    pub client_id: String,
    /// Topic filters that match all outputs.
    pub filters: Vec<String>,
    /// Topic filters of earlier connections to unsubscribe from.
    pub unwanted: Vec<String>,
    /// How long the broker keeps the session without a connection.
    pub session_expiry: Duration,
}

impl SinkConfig {
    /// Returns the defaults: 20,000 outputs or 64 MiB unconfirmed, and three attempts.
    pub fn new(mqtt: MqttConfig) -> Self {
        Self {
            mqtt,
            unconfirmed_limit: PENDING_LIMIT,
            unconfirmed_limit_bytes: PENDING_LIMIT_BYTES,
            attempts: 3,
            echo: None,
            taken_over: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn parses_addresses() {
        for (text, host, port, secure) in [
            ("broker", "broker", 1883, false),
            ("broker:1884", "broker", 1884, false),
            ("mqtt://10.0.0.1:1999/", "10.0.0.1", 1999, false),
            ("tcp://broker", "broker", 1883, false),
            ("[::1]:1885", "::1", 1885, false),
            ("::1", "::1", 1883, false),
            ("mqtts://broker", "broker", 8883, true),
            ("ssl://[::1]:1885", "::1", 1885, true),
        ] {
            assert_eq!(text.parse(), Ok(Address { secure, ..Address::new(host, port) }), "{text}");
        }
        let secure = |host: &str, port: u16| Address { secure: true, ..Address::new(host, port) };
        assert_eq!(Address::parse_list("a, mqtt://b:1", None, true), Ok(vec![secure("a", 8883), secure("b", 1)]));
        assert_eq!(Address::parse_list("a,mqtts://b", Some(9), false), Ok(vec![Address::new("a", 9), secure("b", 9)]));
    }

    #[test]
    fn parses_websocket_urls() {
        for (text, port, url) in [
            ("ws://h", 80, "ws://h/mqtt"),
            ("wss://h?token=t", 443, "wss://h/mqtt?token=t"),
            ("mqtt+wss://[::1]:8084/", 8084, "wss://[::1]:8084/"),
            ("ws://h:9001/a/b?c=d", 9001, "ws://h:9001/a/b?c=d"),
        ] {
            let address: Address = text.parse().expect(text);
            assert_eq!((address.port, address.websocket_url().as_deref()), (port, Some(url)));
        }
    }

    #[test]
    fn rejects_invalid_addresses() {
        for (text, reason) in [
            ("", "the host is missing"),
            ("mqtts://", "the host is missing"),
            ("http://b", "unknown scheme"),
            ("ws://b/a b", "%XX"),
            ("b:0", "the port is not a number"),
            ("b:x", "the port is not a number"),
            ("b:70000", "the port is not a number"),
            ("u@b", "pass the user and password as parameters"),
            ("mqtt://b/t", "pass the topic separately"),
            ("[::1]x", "neither a name nor an IP address"),
            (":1883", "the host is missing"),
        ] {
            assert_fails(text.parse::<Address>(), reason);
        }
        assert_fails(Address::parse_list(" , ", None, false), "it contains no address");
    }
}

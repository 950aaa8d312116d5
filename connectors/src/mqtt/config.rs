//! What a source or a sink needs to know: broker addresses, identity, limits.
//!
//! Plain data with the documented defaults; nothing here opens a connection.

use super::encoding::Qos;
use super::marking::Marking;
use super::permit::Permit;
use crate::access::{AddressLimit, Resource};
use crate::client_identity::SuccessorCheck;
use crate::connector::NoticeHook;
use crate::host_port::{self, UrlHost};
use crate::message::Output;
use crate::tls::TlsFiles;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The port of plain MQTT, and of MQTT over TLS.
const PLAIN_PORT: u16 = 1883;
const SECURE_PORT: u16 = 8883;

/// Host and port of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Name or IP address, IPv6 without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether TLS is spoken there.
    pub secure: bool,
    /// The IP addresses that its name may stand for.
    pub limit: AddressLimit,
}

impl Address {
    /// An address without TLS, from its parts.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port, secure: false, limit: AddressLimit::default() }
    }

    /// What a connection to it uses.
    fn resource(&mut self) -> Resource<'_> {
        Resource::Server { host: &self.host, port: self.port, limit: &mut self.limit }
    }

    /// Parses a comma-separated list of addresses; see [`Address::parse`].
    pub fn parse_list(text: &str, port: Option<u16>, secure: bool) -> Result<Vec<Address>, AddressError> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let addresses: Vec<_> = items.map(|item| Self::parse(item, port, secure)).collect::<Result<_, _>>()?;
        if addresses.is_empty() {
            return Err(AddressError::new(text, "no address in it"));
        }
        Ok(addresses)
    }

    /// Parses `host`, `host:port`, `[v6]:port`, each with an optional `mqtt://`, `tcp://`, `mqtts://` or `ssl://`. An address
    /// is secure if it says so or if `secure` does. One without a port has the one given here, else 1883, or 8883 with TLS.
    pub fn parse(text: &str, port: Option<u16>, secure: bool) -> Result<Address, AddressError> {
        let fail = |why: &'static str| Err(AddressError::new(text, why));
        let (secure, rest) = match text.split_once("://") {
            Some(("mqtt" | "tcp", rest)) => (secure, rest),
            Some(("mqtts" | "ssl" | "tls", rest)) => (true, rest),
            Some(_) => return fail("unknown scheme; use mqtt://host:port or mqtts://host:port"),
            None => (secure, text),
        };
        let rest = rest.trim_end_matches('/');
        if rest.contains(['/', '@', ' ']) {
            return fail("expected host:port; give user and password as parameters");
        }
        let (host, rest) = host_port::split_or_bare_ipv6(rest);
        if !rest.is_empty() && !rest.starts_with(':') {
            return fail("expected a colon and a port after the bracket");
        }
        if host.is_empty() {
            return fail("the host is missing");
        }
        let port = port.unwrap_or(if secure { SECURE_PORT } else { PLAIN_PORT });
        match host_port::port_text(rest).map(u16::from_str).unwrap_or(Ok(port)) {
            Ok(port) if port > 0 => Ok(Address { secure, ..Address::new(host, port) }),
            _ => fail("the port is not a number from 1 to 65535"),
        }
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

/// A broker address that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("broker address `{text}`: {why}")]
pub struct AddressError {
    text: String,
    why: &'static str,
}

impl AddressError {
    fn new(text: &str, why: &'static str) -> Self {
        Self { text: text.to_owned(), why }
    }
}

/// The version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// 3.1.1: outputs have no id, the broker alone decides how long it keeps sessions and how much it sends at a time.
    V311,
    /// 5.
    #[default]
    V5,
}

/// What both ends need.
#[derive(Clone)]
pub struct MqttConfig {
    /// Brokers that share one set of sessions; tried in turn. Must not be empty.
    pub addresses: Vec<Address>,
    /// The version of the protocol that they speak.
    pub protocol: Protocol,
    /// Whom to trust at addresses where TLS is spoken, and who we are there.
    pub tls: Arc<TlsFiles>,
    /// Client id, unique at the broker (see [`crate::client_id`]).
    pub client_id: String,
    /// User name, if the broker asks for one.
    pub username: Option<String>,
    /// Password that goes with the user name.
    pub password: Option<String>,
    /// Time between pings; at least 5 s.
    pub keep_alive: Duration,
    /// How long the first connection may take; `None` tries for ever.
    pub connect_timeout: Option<Duration>,
    /// Asked before each connection is made, and before it is used; `None`: the client id is nobody else's.
    pub permit: Option<Arc<dyn Permit>>,
    /// Asked when a broker closes the connection, if there is no permit.
    pub successor: Option<SuccessorCheck>,
    /// Told what the broker does not do although it was asked to.
    pub notice: Option<NoticeHook>,
}

impl MqttConfig {
    /// A configuration with the defaults: protocol 5, keep-alive 30 s, first connection tried for ever.
    pub fn new(address: Address, client_id: impl Into<String>) -> Self {
        Self {
            addresses: vec![address],
            protocol: Protocol::default(),
            tls: Arc::default(),
            client_id: client_id.into(),
            username: None,
            password: None,
            keep_alive: Duration::from_secs(30),
            connect_timeout: None,
            permit: None,
            successor: None,
            notice: None,
        }
    }

    /// All that connections to the broker use.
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

/// What a source needs.
#[derive(Debug, Clone)]
pub struct SourceConfig {
    /// The connection.
    pub mqtt: MqttConfig,
    /// Topic filters to subscribe, with the quality of service asked for.
    pub topics: Vec<(String, Qos)>,
    /// Those of them that feed tables: they are subscribed first, and get retained messages even if the session had them.
    pub table_filters: BTreeSet<String>,
    /// Topic filters that the session may have from an earlier connection and is to lose.
    pub unwanted: Vec<String>,
    /// How long the broker keeps the session while nobody is connected; with protocol 3.1.1 it decides that itself.
    pub session_expiry: Duration,
    /// Each connection begins with an empty session. With protocol 3.1.1 that also ends with it.
    pub clean_start: bool,
    /// How many un-acknowledged messages the broker may send; with protocol 3.1.1 it decides that itself.
    pub receive_maximum: u16,
    /// Bytes of received messages that may wait for [`super::MqttSource::receive`]; when they are
    /// reached the connection is read no further than pings need.
    pub inbox_limit_bytes: usize,
    /// Messages that an earlier process has taken in ([`super::MqttSource::seen`]): when the session sends them again they
    /// are acknowledged and not received.
    pub seen: Vec<(u16, u64)>,
    /// Topics of markers.
    pub markers: Vec<String>,
    /// Can the source do without these if the broker refuses them?
    pub are_markers_optional: bool,
    /// The topic of the marker behind which a new session is: of what came before it the broker has lost all.
    pub begins_behind: Option<String>,
    /// What it publishes when the subscriptions are made, while it waits for other replicas or for a marker.
    pub marks: Option<Marking>,
}

impl SourceConfig {
    /// A source with the defaults: QoS 1, session expiry 1 h, receive maximum 65 535, 64 MiB inbox.
    pub fn new(mqtt: MqttConfig, topics: impl IntoIterator<Item = String>) -> Self {
        Self {
            mqtt,
            topics: topics.into_iter().map(|topic| (topic, Qos::AtLeastOnce)).collect(),
            table_filters: BTreeSet::new(),
            unwanted: Vec::new(),
            session_expiry: Duration::from_secs(3600),
            clean_start: false,
            receive_maximum: u16::MAX,
            inbox_limit_bytes: 64 * 1024 * 1024,
            seen: Vec::new(),
            markers: Vec::new(),
            are_markers_optional: true,
            begins_behind: None,
            marks: None,
        }
    }
}

/// What a sink needs.
#[derive(Debug, Clone)]
pub struct SinkConfig {
    /// The connection.
    pub mqtt: MqttConfig,
    /// How many outputs may be unconfirmed before [`super::MqttSink::send`] blocks.
    pub unconfirmed_limit: usize,
    /// Bytes of unconfirmed outputs before [`super::MqttSink::send`] blocks.
    pub unconfirmed_limit_bytes: usize,
    /// How often an output that the broker refuses is published before it counts as failed.
    pub attempts: u32,
    /// How it learns after a break which outputs the broker has; `None`: it sends again what is not confirmed.
    pub echo: Option<EchoConfig>,
    /// Outputs of an earlier process, and whether it may have sent them; they go first.
    pub taken_over: Vec<(Output, bool)>,
}

/// What a second client needs that subscribes to the outputs of a sink.
#[derive(Debug, Clone)]
pub struct EchoConfig {
    pub client_id: String,
    /// Topic filters that match all outputs.
    pub filters: Vec<String>,
    /// Topic filters that the session may have from an earlier connection and is to lose.
    pub unwanted: Vec<String>,
    /// How long the broker keeps the session while nobody is connected.
    pub session_expiry: Duration,
}

impl SinkConfig {
    /// A sink with the defaults: 20 000 outputs or 64 MiB unconfirmed, three attempts.
    pub fn new(mqtt: MqttConfig) -> Self {
        Self {
            mqtt,
            unconfirmed_limit: 20_000,
            unconfirmed_limit_bytes: 64 * 1024 * 1024,
            attempts: 3,
            echo: None,
            taken_over: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_parse_in_their_usual_forms() {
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
    fn bad_addresses_are_refused_with_a_reason() {
        for text in ["", "mqtts://", "http://b", "b:0", "b:x", "b:70000", "u@b", "[::1]x", ":1883"] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
        assert!(Address::parse_list(" , ", None, false).is_err());
    }
}

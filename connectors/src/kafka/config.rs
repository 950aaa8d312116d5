//! Translates connector parameters into librdkafka settings. Performs no I/O.

use super::oauth::OAuthLogin;
use crate::access::{AccessPolicy, AddressLimit, Resource, inline_pem};
use crate::error::{ConfigError, OpenError, ReadError};
use crate::host_port::UrlHost;
use crate::secret_file::SecretFile;
use crate::server_url::ServerUrl;
use crate::settings::{ConnectorSettings, SettingValue};
use crate::tls::TlsFiles;
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use std::fmt;

const DEFAULT_PORT: u16 = 9092;
pub(super) const DISCOVERY_OPTION: &str = "topic.metadata.refresh.interval.ms";

/// The settings that `options` may have. None names a file, library or command, or affects commits, isolation or order.
const OPTIONS: [&str; 27] = [
    "batch.num.messages",
    "broker.address.family",
    "check.crcs",
    "client.id",
    "client.rack",
    "compression.level",
    "connections.max.idle.ms",
    "fetch.max.bytes",
    "fetch.min.bytes",
    "fetch.wait.max.ms",
    "max.in.flight.requests.per.connection",
    "max.partition.fetch.bytes",
    "message.max.bytes",
    "metadata.max.age.ms",
    "queued.max.messages.kbytes",
    "queued.min.messages",
    "receive.message.max.bytes",
    "reconnect.backoff.max.ms",
    "reconnect.backoff.ms",
    "request.timeout.ms",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "socket.keepalive.enable",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "socket.timeout.ms",
    DISCOVERY_OPTION,
];

pub(super) type ClientSettings = Vec<(String, String)>;

#[derive(Clone)]
pub(super) struct KafkaConfig {
    brokers: Vec<(String, u16, AddressLimit)>,
    /// Checked for every connection, because brokers advertise further addresses.
    pub policy: AccessPolicy,
    pub tls: Option<TlsFiles>,
    pub has_login: bool,
    pub oauth: Option<OAuthLogin>,
    password_file: SecretFile,
    /// The topic in the URL.
    pub topic: Option<String>,
    common: ClientSettings,
    /// User options, which override the defaults of a source or sink.
    pub options: ClientSettings,
}

pub(super) fn pairs<const N: usize>(settings: [(&str, &dyn ToString); N]) -> ClientSettings {
    settings.into_iter().map(|(name, value)| (name.to_owned(), value.to_string())).collect()
}

impl KafkaConfig {
    /// Fails if the certificates cannot be loaded.
    pub fn check_files(&self) -> Result<(), OpenError> {
        let Some(files) = &self.tls else { return Ok(()) };
        if files.ca.is_some() {
            files.client()?;
        }
        for resource in files.resources() {
            if let Resource::File(path) | Resource::Certificates(path) = resource
                && inline_pem(path).is_none()
            {
                std::fs::File::open(path).map_err(|error| ReadError { path: path.into(), error })?;
            }
        }
        Ok(())
    }

    pub fn new(settings: &ConnectorSettings, client_id: &str) -> Result<KafkaConfig, ConfigError> {
        if let Some((name, _)) = settings.of_connector.iter().find(|(name, _)| matches!(&**name, "key" | "headers")) {
            return Err(settings.invalid(format_args!("{name} depends on the record; set it in .to")));
        }
        let addresses =
            [settings.list("brokers")?, settings.text("url")?].into_iter().flatten().collect::<Vec<_>>().join(",");
        let parse = |text: &str| ServerUrl::parse(text.trim()).map_err(|error| settings.invalid(error));
        let urls = addresses.split(',').map(parse).collect::<Result<Vec<_>, _>>()?;
        if urls
            .iter()
            .any(|url| !matches!(&*url.scheme, "" | "kafka" | "kafkas" | "plaintext") || !url.options.is_empty())
        {
            return Err(settings.invalid("write brokers as host:port, kafka://host:port or kafkas://host:port"));
        }
        let of_url = |part: fn(&ServerUrl) -> Option<String>| urls.iter().find_map(part);
        let username = settings.text("sasl_username")?.or_else(|| of_url(|url| url.username.clone()));
        let password = settings.text("sasl_password")?.or(settings.text("password")?);
        let password = password.or_else(|| of_url(|url| url.password.clone()));
        let oauth = OAuthLogin::of(settings)?;
        let has_login = username.is_some() || oauth.is_some();
        let files = TlsFiles::from_settings(settings)?;
        let needs_tls = files != TlsFiles::default() || urls.iter().any(|url| url.scheme == "kafkas");
        let protocol = protocol(settings, needs_tls, has_login)?;
        let mut common =
            pairs([("security.protocol", &protocol), ("client.id", &client_id), ("socket.keepalive.enable", &true)]);
        common.extend(login_settings(settings, username, password, oauth.is_some())?);
        let tls = protocol.ends_with("SSL").then_some(files);
        common.extend(tls.iter().flat_map(tls_settings));
        let config = KafkaConfig {
            brokers: urls
                .iter()
                .map(|url| (url.host.clone(), url.port.unwrap_or(DEFAULT_PORT), AddressLimit::default()))
                .collect(),
            policy: AccessPolicy::default(),
            tls,
            has_login,
            oauth,
            password_file: if settings.get("sasl_password").is_some() {
                SecretFile::default()
            } else {
                SecretFile::of(settings, "password")
            },
            topic: of_url(|url| Some(url.path.clone()).filter(|path| !path.is_empty())),
            common,
            options: options(settings)?,
        };
        config.check(settings, &[])?;
        Ok(config)
    }

    /// Returns the user name and the file of the password, if it has one.
    pub fn rotating_login(&self) -> Option<(String, SecretFile)> {
        self.password_file.path.as_ref()?;
        let (_, user) = self.common.iter().find(|(name, _)| name == "sasl.username")?;
        Some((user.clone(), self.password_file.clone()))
    }

    /// Returns the configuration of a client. It lacks the brokers, which are added after the client is created.
    pub fn client(&self, own: &[(String, String)]) -> ClientConfig {
        let rotated = self.password_file.read().map(|password| ("sasl.password".to_owned(), password));
        self.common.iter().chain(&rotated).chain(own).chain(&self.options).cloned().collect()
    }

    /// Lets librdkafka validate the values.
    pub fn check(&self, settings: &ConnectorSettings, own: &[(String, String)]) -> Result<(), ConfigError> {
        self.client(own).create_native_config().map(drop).map_err(|error| match error {
            // The full error would repeat the value.
            KafkaError::ClientConfig(_, reason, ..) => settings.invalid(reason),
            _ => settings.invalid("a parameter contains a NUL character"),
        })
    }

    pub fn bootstrap(&self) -> Vec<String> {
        self.brokers.iter().map(|(host, port, _)| format!("{}:{port}", UrlHost(host))).collect()
    }

    pub fn resources(&mut self) -> Vec<Resource<'_>> {
        let brokers = self.brokers.iter_mut().map(|(host, port, limit)| Resource::Server { host, port: *port, limit });
        let files = self.tls.iter().flat_map(TlsFiles::resources);
        brokers
            .chain(files)
            .chain(self.oauth.iter_mut().flat_map(OAuthLogin::resources))
            .chain([Resource::AdvertisedServers(&mut self.policy)])
            .collect()
    }
}

impl fmt::Display for KafkaConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.bootstrap().join(","))
    }
}

impl fmt::Debug for KafkaConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn protocol(settings: &ConnectorSettings, needs_tls: bool, has_login: bool) -> Result<String, ConfigError> {
    let implied = match (has_login, needs_tls) {
        (true, _) => "SASL_SSL",
        (false, true) => "SSL",
        (false, false) => "PLAINTEXT",
    };
    let protocol = settings.text("security_protocol")?.map_or(implied.into(), |given| given.to_ascii_uppercase());
    let reason = match &*protocol {
        "PLAINTEXT" | "SASL_PLAINTEXT" if needs_tls => {
            "has no TLS, but certificates or kafkas:// are given; use SSL or SASL_SSL"
        }
        "PLAINTEXT" | "SSL" if has_login => "has no login, but a user is given; use SASL_SSL or SASL_PLAINTEXT",
        "SASL_PLAINTEXT" | "SASL_SSL" if !has_login => {
            "needs sasl_username and sasl_password, oauth_token_url or oauth_token_file"
        }
        "PLAINTEXT" | "SSL" | "SASL_PLAINTEXT" | "SASL_SSL" => return Ok(protocol),
        _ => "is unknown; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
    };
    Err(settings.invalid(format_args!("security_protocol {protocol} {reason}")))
}

fn login_settings(
    settings: &ConnectorSettings,
    username: Option<String>,
    password: Option<String>,
    has_token: bool,
) -> Result<ClientSettings, ConfigError> {
    let mechanism = settings.text("sasl_mechanism")?.map(|given| given.to_ascii_uppercase());
    match (username, password, mechanism.as_deref()) {
        (None, None, None | Some("OAUTHBEARER")) if has_token => Ok(pairs([("sasl.mechanism", &"OAUTHBEARER")])),
        _ if has_token => Err(settings.invalid(
            "an OAuth token replaces sasl_username, sasl_password and other values of sasl_mechanism; remove them",
        )),
        (_, _, Some("OAUTHBEARER")) => Err(settings.invalid("OAUTHBEARER needs oauth_token_url or oauth_token_file")),
        (None, None, None) => Ok(Vec::new()),
        (Some(user), Some(password), None | Some("PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512")) => {
            let mechanism = mechanism.as_deref().unwrap_or("PLAIN");
            Ok(pairs([("sasl.mechanism", &mechanism), ("sasl.username", &user), ("sasl.password", &password)]))
        }
        (Some(_), Some(_), Some(other)) => Err(settings.invalid(format_args!(
            "sasl_mechanism {other} is not supported; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
        ))),
        _ => Err(settings.invalid("a login needs both sasl_username and sasl_password")),
    }
}

fn tls_settings(files: &TlsFiles) -> ClientSettings {
    let pem = |what: &str, path: &std::path::Path| {
        let form = if crate::access::inline_pem(path).is_some() { "pem" } else { "location" };
        pairs([(&*format!("ssl.{what}.{form}"), &path.display())])
    };
    let mut settings = match &files.ca {
        Some(ca) => pem("ca", ca),
        // OpenSSL reads these variables itself.
        None if ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|name| std::env::var_os(name).is_some()) => Vec::new(),
        None => pairs([("ssl.ca.location", &"probe")]),
    };
    if let Some(identity) = &files.identity {
        settings.extend([pem("certificate", &identity.certificates), pem("key", &identity.key)].concat());
    }
    settings
}

/// Parses a parameter that is a map or, for registered connectors, comma-separated `name=value` pairs.
pub(super) fn string_map(
    settings: &ConnectorSettings,
    name: &str,
    example: &str,
) -> Result<ClientSettings, ConfigError> {
    let pair = |text: &str| text.split_once('=').map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()));
    let pairs = match settings.get(name) {
        None => Some(Vec::new()),
        Some(SettingValue::Map(map)) => Some(map.clone()),
        Some(SettingValue::Text(text)) => text.split(',').map(pair).collect(),
        Some(_) => None,
    };
    pairs.ok_or_else(|| settings.invalid(format_args!("{name} must be a map: {example}")))
}

fn options(settings: &ConnectorSettings) -> Result<ClientSettings, ConfigError> {
    let options = string_map(settings, "options", "{ \"fetch.min.bytes\": 1024 }")?;
    match options.iter().find(|(name, _)| !OPTIONS.contains(&&**name)) {
        Some((name, _)) => {
            Err(settings.invalid(format_args!("option {name} is not allowed; the options are {}", OPTIONS.join(", "))))
        }
        None => Ok(options),
    }
}

//! The servers and login of a connector, and connections to them.
//!
//! The library is given addresses that the access policy has allowed, and a connection ends with its first failure:
//! sources and sinks reconnect by themselves.

use crate::access::{AccessPolicy, AddressLimit, Resource, inline_pem};
use crate::error::{ConfigError, ConnectionError, OpenError, TransportError};
use crate::host_port::UrlHost;
use crate::name_lookup::addresses;
use crate::probe::{ProbeStep, StepFailure};
use crate::secret_file::SecretFile;
use crate::server_login::TLS_NAMES;
use crate::server_url::ServerUrl;
use crate::settings::ConnectorSettings;
use crate::tls::{self, TlsFiles, shown};
use async_nats::{Client, ConnectError, ConnectErrorKind, ConnectOptions, Event, ServerError};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

const DEFAULT_PORT: u16 = 4222;
pub(super) const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// The connect timeout per server.
const SERVER_LIMIT: Duration = Duration::from_secs(3);
/// The capacity of a subscription's queue. It is drained immediately, so it holds only the messages of one read.
const SUBSCRIPTION_CAPACITY: usize = 65_536;

#[derive(Clone)]
enum NatsLogin {
    None,
    Token(String, SecretFile),
    Password(String, String, SecretFile),
    Credentials(PathBuf),
}

#[derive(Clone)]
pub(super) struct NatsConfig {
    servers: Vec<(String, u16, AddressLimit)>,
    /// The other servers of the cluster, as the last one has advertised them.
    advertised: Arc<Mutex<Vec<String>>>,
    policy: AccessPolicy,
    login: NatsLogin,
    tls: TlsFiles,
    pub requires_tls: bool,
    /// A connection is replaced after three of these without an answer.
    pub ping_interval: Duration,
    name: String,
    /// The subject in the URL.
    pub subject: Option<String>,
    domain: Option<String>,
}

pub(super) struct NatsConnection {
    pub client: Client,
    /// The failure that ended the connection.
    ended: watch::Receiver<Option<StepFailure>>,
    /// The subjects outside of JetStream's API to which the user may not publish. The server does not answer them.
    pub denied: watch::Sender<BTreeSet<String>>,
    pub domain: Option<String>,
    /// The messages that the library has dropped.
    pub dropped: Arc<AtomicU64>,
}

/// Reads a parameter that becomes a token of API subjects.
pub(super) fn name_in_subject(settings: &ConnectorSettings, parameter: &str) -> Result<Option<String>, ConfigError> {
    let name = settings.text(parameter)?;
    let is_reserved = |char: char| char.is_whitespace() || char.is_control() || ".*>".contains(char);
    if name.as_ref().is_some_and(|name| name.is_empty() || name.contains(is_reserved)) {
        return Err(settings.invalid(format_args!("{parameter} must be a name without spaces, `.`, `*` or `>`")));
    }
    Ok(name)
}

impl NatsConfig {
    pub fn new(settings: &ConnectorSettings, name: String) -> Result<NatsConfig, ConfigError> {
        let texts =
            [settings.list("servers")?, settings.text("url")?].into_iter().flatten().collect::<Vec<_>>().join(",");
        let parse = |text: &str| ServerUrl::parse(text.trim()).map_err(|error| settings.invalid(error));
        let urls = texts.split(',').map(parse).collect::<Result<Vec<_>, _>>()?;
        if urls.iter().any(|url| !matches!(&*url.scheme, "" | "nats" | "tls" | "jetstream") || !url.options.is_empty())
        {
            return Err(settings.invalid("write servers as nats://host:port, or tls://host:port to require TLS"));
        }
        let of_url = |part: fn(&ServerUrl) -> Option<String>| urls.iter().find_map(part);
        let username = settings.text("username")?.or_else(|| of_url(|url| url.username.clone()));
        let password = settings.text("password")?.or_else(|| of_url(|url| url.password.clone()));
        let login = match (username, password, settings.text("token")?, settings.text("credentials_file")?) {
            (None, None, None, None) => NatsLogin::None,
            (Some(user), Some(password), None, None) => {
                NatsLogin::Password(user, password, SecretFile::of(settings, "password"))
            }
            // In a URL, a user without a password is a token.
            (Some(token), None, None, None) if settings.get("username").is_none() => {
                NatsLogin::Token(token, SecretFile::of(settings, "token"))
            }
            (None, None, Some(token), None) => NatsLogin::Token(token, SecretFile::of(settings, "token")),
            (None, None, None, Some(path)) => NatsLogin::Credentials(path.into()),
            _ => return Err(settings.invalid("use one login: username with password, token, or credentials_file")),
        };
        let tls = TlsFiles::from_settings(settings)?;
        Ok(NatsConfig {
            servers: urls
                .iter()
                .map(|url| (url.host.clone(), url.port.unwrap_or(DEFAULT_PORT), AddressLimit::default()))
                .collect(),
            advertised: Arc::default(),
            policy: AccessPolicy::default(),
            login,
            requires_tls: settings.flag("tls")?
                || tls != TlsFiles::default()
                || urls.iter().any(|url| url.scheme == "tls"),
            tls,
            ping_interval: REQUEST_LIMIT,
            name,
            subject: of_url(|url| Some(url.path.clone()).filter(|path| !path.is_empty())),
            domain: name_in_subject(settings, "domain")?,
        })
    }

    /// Fails if the certificates or the credentials cannot be loaded.
    pub fn check_files(&self) -> Result<(), OpenError> {
        if self.requires_tls {
            self.tls.pinning_client(true)?;
        }
        let NatsLogin::Credentials(path) = &self.login else { return Ok(()) };
        let text = inline_pem(path).map_or_else(|| std::fs::read_to_string(path), |text| Ok(text.to_owned()));
        if let Err(error) = text.and_then(|text| ConnectOptions::with_credentials(&text)) {
            let reason = format!("cannot use credentials_file {}: {error}", shown(path).display());
            return Err(ConnectionError::Unusable(reason).into());
        }
        Ok(())
    }

    pub fn has_login(&self) -> bool {
        !matches!(self.login, NatsLogin::None)
    }

    pub fn resources(&mut self) -> Vec<Resource<'_>> {
        let servers = self.servers.iter_mut().map(|(host, port, limit)| Resource::Server { host, port: *port, limit });
        let credentials = if let NatsLogin::Credentials(path) = &self.login
            && inline_pem(path).is_none()
        {
            Some(Resource::File(path))
        } else {
            None
        };
        servers
            .chain(self.tls.resources())
            .chain(credentials)
            .chain([Resource::AdvertisedServers(&mut self.policy)])
            .collect()
    }

    /// Connects to the first server that accepts. If all fail, returns the error of the configured server that reached
    /// the latest step.
    pub async fn connect(&self) -> Result<NatsConnection, StepFailure> {
        let mut failures = Vec::new();
        for (host, port, limit) in &self.servers {
            let attempt = async {
                let found = addresses(host, *port)
                    .await
                    .map_err(|error| ProbeStep::Name.fails(format_args!("{error}; check the host name")))?;
                self.connect_to(host, limit.filter(host, found).map_err(TransportError::from)?).await
            };
            match attempt.await {
                Ok(connection) => return Ok(connection),
                Err(StepFailure { step, reason }) => {
                    failures.push(step.fails(format_args!("{}:{port}: {reason}", UrlHost(host))))
                }
            }
        }
        let advertised = self.advertised.lock().clone();
        for address in advertised.iter().filter_map(|address| address.parse::<SocketAddr>().ok()) {
            // Servers are advertised by address, so verify their certificates against the cluster's name.
            if self.policy.check_address(&address.ip().to_string(), address).is_ok()
                && let Ok(connection) = self.connect_to(&self.servers[0].0, vec![address]).await
            {
                return Ok(connection);
            }
        }
        Err(failures.into_iter().max_by_key(|failure| failure.step).expect("there is at least one server"))
    }

    async fn connect_to(&self, host: &str, addresses: Vec<SocketAddr>) -> Result<NatsConnection, StepFailure> {
        let (end, ended) = watch::channel(None);
        let dropped = Arc::new(AtomicU64::new(0));
        let count = dropped.clone();
        let denied = watch::Sender::new(BTreeSet::new());
        let denials = denied.clone();
        let on_event = move |event| {
            count.fetch_add(matches!(event, Event::SlowConsumer(_)).into(), Ordering::Relaxed);
            if let Some(subject) = denied_subject(&event) {
                denials.send_modify(|denied| _ = denied.insert(subject));
            } else if let Some(failure) = failure_of(event) {
                end.send_modify(|first| _ = first.get_or_insert(failure));
            }
            std::future::ready(())
        };
        let mut options = self.login_options().await?.name(&self.name).event_callback(on_event);
        options = options.ignore_discovered_servers().retain_servers_order().max_reconnects(addresses.len());
        options = options
            .connection_timeout(SERVER_LIMIT)
            .request_timeout(Some(REQUEST_LIMIT))
            .ping_interval(self.ping_interval);
        options = options.subscription_capacity(SUBSCRIPTION_CAPACITY).tls_server_name(host);
        options = if self.requires_tls { options.require_tls(true) } else { options.tls_optional() };
        match self.tls.pinning_client(true) {
            Ok(config) => options = options.tls_client_config(config),
            Err(error) if self.requires_tls => return Err(TransportError::from(error).into()),
            // A host without trusted certificates can still connect without TLS.
            Err(_) => {}
        }
        let urls: Vec<String> = addresses.iter().map(|address| format!("nats://{address}")).collect();
        let client = options.connect(urls).await.map_err(|error| self.explain(&error))?;
        *self.advertised.lock() = client.server_info().connect_urls;
        Ok(NatsConnection { client, ended, denied, domain: self.domain.clone(), dropped })
    }

    async fn login_options(&self) -> Result<ConnectOptions, StepFailure> {
        Ok(match &self.login {
            NatsLogin::None => ConnectOptions::new(),
            NatsLogin::Token(token, file) => ConnectOptions::with_token(file.read().unwrap_or_else(|| token.clone())),
            NatsLogin::Password(user, password, file) => {
                ConnectOptions::with_user_and_password(user.clone(), file.read().unwrap_or_else(|| password.clone()))
            }
            NatsLogin::Credentials(path) => {
                let options = match inline_pem(path) {
                    Some(text) => ConnectOptions::with_credentials(text),
                    None => ConnectOptions::with_credentials_file(path).await,
                };
                let path = shown(path);
                options.map_err(|error| {
                    ProbeStep::Login.fails(format_args!("cannot use credentials_file {}: {error}", path.display()))
                })?
            }
        })
    }

    fn explain(&self, error: &ConnectError) -> StepFailure {
        if let Some(why) = tls::failure(error, TLS_NAMES) {
            return ProbeStep::Tls.fails(why);
        }
        let cause = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        match (error.kind(), &self.login) {
            (ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation, login) => ProbeStep::Login
                .fails(match login {
                    NatsLogin::None => "it requires a login; set username and password, token, or credentials_file",
                    NatsLogin::Token(..) => "it has rejected the login; check token",
                    NatsLogin::Password(..) => "it has rejected the login; check username and password",
                    NatsLogin::Credentials(_) => "it has rejected the login; check credentials_file",
                }),
            (ConnectErrorKind::Tls, _) if cause.contains("does not offer") => ProbeStep::Tls
                .fails("it does not offer TLS; remove tls://, tls and the certificates to connect without it"),
            (ConnectErrorKind::Tls, _) => ProbeStep::Tls.fails(format_args!("TLS: {cause}")),
            (ConnectErrorKind::TimedOut, _) => {
                ProbeStep::Connection.fails("no NATS server answers; check the host and port")
            }
            _ => ProbeStep::Connection.fails(format_args!("{cause}; check the host and port")),
        }
    }
}

fn denied_subject(event: &Event) -> Option<String> {
    const PREFIX: &str = "permissions violation for publish to \"";
    let Event::ServerError(ServerError::Other(why)) = event else { return None };
    let start = why.to_ascii_lowercase().find(PREFIX)? + PREFIX.len();
    let (subject, _) = why[start..].rsplit_once('"')?;
    (!subject.starts_with("$JS.")).then(|| subject.replace("\\\"", "\"").replace("\\\\", "\\"))
}

fn failure_of(event: Event) -> Option<StepFailure> {
    Some(match event {
        Event::Disconnected => {
            ProbeStep::Connection.fails("the connection has ended, or the server has answered no ping")
        }
        Event::Closed => TransportError::Closed.into(),
        Event::ServerError(ServerError::AuthorizationViolation) => {
            ProbeStep::Login.fails("the login is no longer valid")
        }
        Event::ServerError(ServerError::Other(why)) if why.to_ascii_lowercase().contains("permissions violation") => {
            ProbeStep::Rights.fails(format_args!("{why}; grant it to the user"))
        }
        Event::ServerError(ServerError::Other(why)) => ProbeStep::Connection.fails(why),
        _ => return None,
    })
}

impl NatsConnection {
    /// Waits until the connection has broken, or the server has denied something. Cancel safe.
    pub async fn ended(&self) -> StepFailure {
        let mut ended = self.ended.clone();
        let failure = ended.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        failure.unwrap_or_else(|| TransportError::Closed.into())
    }

    /// Waits until the server has denied publishing to a subject that `is_wanted` accepts. Cancel safe.
    pub async fn denial(&self, is_wanted: impl Fn(&BTreeSet<String>) -> Option<&String>) -> StepFailure {
        let mut denied = self.denied.subscribe();
        let denied = denied.wait_for(|denied| is_wanted(denied).is_some()).await.expect("the sender is alive");
        let subject = is_wanted(&denied).expect("it was just found");
        ProbeStep::Rights
            .fails(format_args!("Permissions Violation for Publish to \"{subject}\"; grant it to the user"))
    }

    /// Runs a request until the connection ends. The server does not answer requests that it denies.
    pub async fn guard<T>(&self, request: impl Future<Output = Result<T, StepFailure>>) -> Result<T, StepFailure> {
        tokio::select! {
            biased;
            failure = self.ended() => Err(failure),
            result = request => result,
        }
    }

    /// Waits until the server has processed everything sent, and returns any permission error.
    pub async fn settle(&self) -> Result<(), StepFailure> {
        // The library does not report the answer to a ping, so wait briefly for a denial.
        const DENIAL_WAIT: Duration = Duration::from_millis(100);
        self.guard(async { self.client.flush().await.map_err(|error| ProbeStep::Connection.fails(error)) }).await?;
        tokio::time::timeout(DENIAL_WAIT, self.ended()).await.map_or(Ok(()), Err)
    }
}

impl fmt::Display for NatsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = self.servers.iter().map(|(host, port, _)| format!("{}:{port}", UrlHost(host)));
        f.write_str(&servers.collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for NatsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

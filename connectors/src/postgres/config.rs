//! PostgreSQL connection settings.

use crate::error::{ConfigError, ServerUrlError};
use crate::server_login::ServerLogin;
use crate::server_url::ServerUrl;
use crate::settings::ConnectorSettings;
use crate::tls::TlsError;
use std::fmt;
use std::time::Duration;

const DEFAULT_PORT: u16 = 5432;
const DEFAULT_USER: &str = "postgres";
const KNOWN_OPTIONS: &str = "the url supports only the query parameters sslmode, sslrootcert, application_name, options, connect_timeout, \
     target_session_attrs and channel_binding";

/// Whether to use TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SslMode {
    Disable,
    /// Use TLS if the server offers it, even with a certificate that is not trusted.
    Prefer,
    /// Use TLS, and verify the certificate.
    Require,
}

#[derive(Clone, Debug)]
pub(super) struct PostgresConfig {
    pub(super) login: ServerLogin,
    pub(super) ssl_mode: SslMode,
    pub(super) requires_channel_binding: bool,
    pub(super) connect_timeout: Option<Duration>,
    /// The SQL condition for `target_session_attrs`.
    pub(super) session_condition: Option<&'static str>,
    /// If empty, the server defaults to the user name.
    database: String,
    application_name: String,
    /// Settings of the server for this connection, as `-c name=value`.
    options: String,
}

impl PostgresConfig {
    pub(super) fn new(settings: &ConnectorSettings) -> Result<PostgresConfig, ConfigError> {
        let url = postgres_url(&settings.text("url")?.unwrap_or_default()).map_err(|why| settings.invalid(why))?;
        let mut login = ServerLogin::new(settings, &url, DEFAULT_PORT)?;
        let mut mode = None;
        let mut application_name = "rarog".to_owned();
        let mut options = String::new();
        let mut requires_channel_binding = false;
        let mut connect_timeout = None;
        let mut session_condition = None;
        for (name, value) in url.options {
            match &*name {
                "sslmode" => mode = Some(value),
                "sslrootcert" if value == "system" => _ = mode.get_or_insert("require".into()),
                "sslrootcert" => _ = login.tls.ca.get_or_insert(value.into()),
                "application_name" => application_name = value,
                "options" => options = value,
                "channel_binding" if matches!(&*value, "disable" | "prefer" | "require") => {
                    requires_channel_binding = value == "require";
                }
                "channel_binding" => return Err(settings.invalid("channel_binding must be disable, prefer or require")),
                "connect_timeout" => {
                    let seconds = value.parse().map_err(|_| settings.invalid("connect_timeout must be in seconds"))?;
                    connect_timeout = (seconds > 0).then(|| Duration::from_secs(seconds));
                }
                "target_session_attrs" => session_condition = condition(&value).map_err(|why| settings.invalid(why))?,
                _ => return Err(settings.invalid(KNOWN_OPTIONS)),
            }
        }
        login.checks_name = mode.as_deref() != Some("verify-ca");
        let ssl_mode = match mode.as_deref() {
            None | Some("allow" | "prefer") if requires_channel_binding => SslMode::Require,
            None if login.names_certificates() => SslMode::Require,
            None | Some("allow" | "prefer") => SslMode::Prefer,
            Some("disable") => SslMode::Disable,
            Some("require" | "verify-ca" | "verify-full") => SslMode::Require,
            Some(_) => {
                return Err(settings.invalid("sslmode must be disable, prefer, require, verify-ca or verify-full"));
            }
        };
        Ok(PostgresConfig {
            login,
            ssl_mode,
            requires_channel_binding,
            connect_timeout,
            session_condition,
            database: url.path,
            application_name,
            options,
        })
    }

    /// Checks that the certificates can be loaded, if TLS is required.
    pub(super) fn check(&self) -> Result<(), TlsError> {
        if self.ssl_mode == SslMode::Require { self.login.tls_client().map(drop) } else { Ok(()) }
    }

    pub(super) fn user(&self) -> &str {
        self.login.username.as_deref().unwrap_or(DEFAULT_USER)
    }

    /// Returns the startup parameters. The last three select the value formats that [`super::json`] parses.
    pub(super) fn startup(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [
            ("user", self.user()),
            ("database", &self.database),
            ("application_name", &self.application_name),
            ("options", &self.options),
            ("client_encoding", "UTF8"),
            ("DateStyle", "ISO"),
            ("TimeZone", "UTC"),
        ];
        all.into_iter().filter(|(_, value)| !value.is_empty())
    }
}

impl fmt::Display for PostgresConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "postgres://{}/{}", self.login, self.database)
    }
}

/// The URL has one host, so a mere preference for a standby changes nothing.
fn condition(session_attributes: &str) -> Result<Option<&'static str>, &'static str> {
    match session_attributes {
        "any" | "prefer-standby" => Ok(None),
        "read-write" => Ok(Some("current_setting('transaction_read_only') = 'off'")),
        "read-only" => Ok(Some("current_setting('transaction_read_only') = 'on'")),
        "primary" => Ok(Some("NOT pg_is_in_recovery()")),
        "standby" => Ok(Some("pg_is_in_recovery()")),
        _ => Err("target_session_attrs must be any, read-write, read-only, primary, standby or prefer-standby"),
    }
}

fn postgres_url(text: &str) -> Result<ServerUrl, ServerUrlError> {
    // Report SQLite URLs as unsupported, rather than as missing a host.
    if text.starts_with("sqlite:") {
        return Err(ServerUrlError::UnsupportedDatabase);
    }
    let url = ServerUrl::parse(text)?;
    if matches!(&*url.scheme, "" | "postgres" | "postgresql") {
        Ok(url)
    } else {
        Err(ServerUrlError::UnsupportedDatabase)
    }
}

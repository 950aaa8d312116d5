//! The kind `postgres`, which Varpulis calls `database`.

use super::config::PostgresConfig;
use super::queries::{KeyQuery, TableQuery};
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, PlannedSource, Warnings};
use crate::declaration::{KindDeclaration, Parameter, SettingType};
use crate::error::{ConfigError, ConnectorUrlError};
use crate::poll::PollSetup;
use crate::poll::repeat::FETCH_TIMEOUT;
use crate::request::{RequestSetup, concurrency, concurrency_parameter};
use crate::server_login::{CA_FILE, CERT_FILE, KEY_FILE, PASSWORD, PASSWORD_FILE};
use crate::server_url::parameters_of_url;
use crate::settings::{ConnectorSettings, NamedSettings};
use postgres_protocol::escape::escape_identifier;

/// The `postgres` kind, or its alias `database`.
pub struct PostgresKind(pub &'static KindDeclaration);

pub static POSTGRES: KindDeclaration = KindDeclaration {
    name: "postgres",
    summary: "Queries PostgreSQL for the row of a key, or for all rows of a table. Supports TLS.",
    parameters: &[
        Parameter::text(
            "url",
            "",
            "`postgres://user:password@host:5432/database?sslmode=require`; only the host is needed.",
        ),
        Parameter::text("query", "", "`.enrich`: SQL with `$1` for the key. Tables: SQL that returns all rows."),
        Parameter::text("table", "", "Tables: `name` or `schema.name`, instead of `query`. Case-sensitive."),
        concurrency_parameter("8"),
        Parameter {
            name: "timeout",
            takes: SettingType::Duration,
            default: "1m",
            description: "Tables: fetch timeout, including the time to connect.",
        },
        Parameter::text("username", "postgres", "User name. Overrides the one in the URL."),
        PASSWORD,
        PASSWORD_FILE,
        CA_FILE,
        CERT_FILE,
        KEY_FILE,
    ],
    one_of: &["url"],
    pair: Some(["cert_file", "key_file"]),
    shown: None,
    topic: None,
    has_wildcards: false,
    source: &[],
    sink: &[],
};

/// Varpulis's name for `postgres`.
pub static DATABASE: KindDeclaration = KindDeclaration { name: "database", ..POSTGRES };

impl ConnectorKind for PostgresKind {
    fn declaration(&self) -> &'static KindDeclaration {
        self.0
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        if self.0.name == POSTGRES.name { &["postgres", "postgresql"] } else { &[] }
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        parameters_of_url(scheme, rest)
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["url"]
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let why = "a database is for tables and .enrich, not for streams: write `table NAME = EVENT .from(…) .key(…)`";
        subscriptions.first().map_or(Ok(Vec::new()), |settings| Err(settings.unsupported(why)))
    }

    fn requests(&self, settings: &ConnectorSettings) -> Result<Box<dyn RequestSetup>, ConfigError> {
        let config = PostgresConfig::new(settings)?;
        let why = ".enrich needs a query with $1 for the key: query: \"SELECT * FROM users WHERE id = $1\"";
        let sql = settings.text("query")?.filter(|sql| takes_key(sql)).ok_or_else(|| settings.invalid(why))?;
        Ok(Box::new(KeyQuery { config, sql, concurrency: concurrency(settings)? }))
    }

    fn polled(&self, settings: &ConnectorSettings) -> Option<Result<Box<dyn PollSetup>, ConfigError>> {
        Some(table_query(settings))
    }
}

fn takes_key(sql: &str) -> bool {
    sql.contains("$1")
}

fn table_query(settings: &ConnectorSettings) -> Result<Box<dyn PollSetup>, ConfigError> {
    let config = PostgresConfig::new(settings)?;
    let given = match (settings.text_of_use("query")?, settings.text_of_use("table")?) {
        // The query of the connector may be the one for `.enrich`.
        (None, None) => (settings.text("query")?.filter(|sql| !takes_key(sql)), settings.text("table")?),
        own => own,
    };
    let sql = match given {
        (Some(sql), None) => sql,
        (None, Some(table)) => {
            format!("SELECT * FROM {}", table.split('.').map(escape_identifier).collect::<Vec<_>>().join("."))
        }
        (Some(_), Some(_)) => return Err(settings.invalid("both query and table are set; remove one of them")),
        (None, None) => {
            return Err(settings.invalid(".from needs table: \"devices\", or a query without $1"));
        }
    };
    Ok(Box::new(TableQuery { config, sql, time_limit: settings.duration("timeout")?.unwrap_or(FETCH_TIMEOUT) }))
}

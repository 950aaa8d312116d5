//! The `redis` connector kind.

use super::keys::RedisKeys;
use crate::connector::ConnectorKind;
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError};
use crate::probe::{ConnectProbe, Probe, ProbeStep};
use crate::request::attempt::KeyServer;
use crate::request::{RequestSetup, concurrency};
use crate::server_login::ServerLogin;
use crate::server_url::{ServerUrl, parameters_of_url};
use crate::settings::{ConnectorSettings, NamedSettings};
use rarog_connector_kinds::redis::REDIS;

const DEFAULT_PORT: u16 = 6379;

pub struct RedisKind;

impl ConnectorKind for RedisKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &REDIS
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &["redis", "rediss"]
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        parameters_of_url(scheme, rest)
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["url"]
    }

    fn requests(&self, settings: &ConnectorSettings) -> Result<Box<dyn RequestSetup>, ConfigError> {
        Ok(Box::new(keys(settings)?))
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        let target = keys(settings)?;
        Ok(Box::new(ConnectProbe {
            steps: ProbeStep::applicable([target.is_secure, true, false, false]),
            target,
            resources: |keys| keys.login.resources(),
            attempt: |keys| Box::pin(async { Ok(keys.connect().await.map(drop)?) }),
        }))
    }
}

fn keys(settings: &ConnectorSettings) -> Result<RedisKeys, ConfigError> {
    let url =
        ServerUrl::parse(&settings.text("url")?.unwrap_or_default()).map_err(|reason| settings.invalid(reason))?;
    let database = if url.path.is_empty() { Ok(0) } else { url.path.parse() };
    let ("" | "redis" | "rediss", Ok(database), []) = (&*url.scheme, database, &url.options[..]) else {
        return Err(settings.invalid("write the url as redis://host:port/NUMBER, or with rediss:// for TLS"));
    };
    let login = ServerLogin::new(settings, &url, DEFAULT_PORT)?;
    Ok(RedisKeys {
        is_secure: url.scheme == "rediss" || login.names_certificates(),
        login,
        database,
        prefix: settings.text("key_prefix")?.unwrap_or_default(),
        concurrency: concurrency(settings)?,
    })
}

//! The settings of one connection.

use super::config::{Address, MqttConfig};
use super::link::SessionTerms;
use super::loss::ConnectionLoss;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::TlsConnector;

/// The minimum keep-alive. With less, a busy host would be mistaken for a dead broker.
const MIN_KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The maximum keep-alive that the protocol can encode.
const MAX_KEEP_ALIVE: Duration = Duration::from_secs(u16::MAX as u64);

/// The options for connecting to one broker.
pub(crate) struct ClientOptions {
    pub(super) config: MqttConfig,
    pub(super) address: Address,
    pub(super) terms: SessionTerms,
    pub(super) tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl ClientOptions {
    /// Creates the options for one broker. Fails if the TLS configuration is invalid.
    pub(crate) fn new(
        config: &MqttConfig,
        address: &Address,
        terms: SessionTerms,
    ) -> Result<ClientOptions, ConnectionLoss> {
        let tls = address.secure.then(|| {
            let client = config.tls.client().map_err(|error| ConnectionLoss::other(error.to_string()))?;
            let name = ServerName::try_from(address.host.clone());
            let name = name.map_err(|error| ConnectionLoss::other(format!("TLS: host {}: {error}", address.host)))?;
            Ok((TlsConnector::from(Arc::new(client)), name))
        });
        Ok(ClientOptions { config: config.clone(), address: address.clone(), terms, tls: tls.transpose()? })
    }

    /// Returns a copy for another client of the same broker.
    pub(super) fn for_client(&self, client_id: &str, terms: SessionTerms) -> ClientOptions {
        let config = MqttConfig { client_id: client_id.to_owned(), ..self.config.clone() };
        ClientOptions { config, address: self.address.clone(), terms, tls: self.tls.clone() }
    }

    /// Returns the keep-alive interval to request.
    pub(super) fn keep_alive(&self) -> Duration {
        self.config.keep_alive.clamp(MIN_KEEP_ALIVE, MAX_KEEP_ALIVE)
    }
}

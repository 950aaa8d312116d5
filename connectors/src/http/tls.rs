//! TLS for HTTP requests. Servers are verified against the system's root certificates.

use crate::error::TransportError;
use crate::tls::{TlsError, TlsFiles, TlsSettingNames};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The setting names for TLS error messages. Client certificates are not supported.
pub(super) const NAMES: TlsSettingNames =
    TlsSettingNames { ca: "SSL_CERT_FILE", identity: "a client certificate, which HTTP requests do not support" };

/// Returns the TLS configuration shared by all connections.
fn config() -> Result<Arc<ClientConfig>, TlsError> {
    static CONFIG: OnceLock<Result<Arc<ClientConfig>, TlsError>> = OnceLock::new();
    let load = || {
        let mut config = TlsFiles::default().client()?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    };
    CONFIG.get_or_init(load).clone()
}

/// Checks that the TLS configuration can be loaded.
pub(crate) fn check() -> Result<(), TlsError> {
    config().map(drop)
}

/// Performs the TLS handshake with `host`.
pub(crate) async fn connect(host: &str, stream: TcpStream) -> Result<TlsStream<TcpStream>, TransportError> {
    connect_with(config()?, NAMES, host, stream).await
}

/// Like [`connect`], with a custom configuration.
pub(super) async fn connect_with(
    config: Arc<ClientConfig>,
    names: TlsSettingNames,
    host: &str,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>, TransportError> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| TransportError::Handshake(format!("host {host}: {error}")))?;
    let connected = TlsConnector::from(config).connect(name, stream).await;
    connected.map_err(|error| TransportError::from_io(error, names))
}

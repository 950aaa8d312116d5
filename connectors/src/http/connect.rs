//! Opens the connections of an HTTP client: address checks, proxy tunnel and TLS.
//!
//! Invariant: a name whose addresses are restricted is resolved only here, and never by a proxy.

use super::config::HttpTarget;
use super::proxy::Proxy;
use crate::access::AddressLimit;
use crate::dial::dial;
use crate::error::{TlsError, TransportError};
use crate::host_port::UrlHost;
use crate::name_lookup::addresses;
use crate::server_login::ServerStream;
use crate::tls::{self, TlsFiles};
use hyper::Request;
use hyper::client::conn::http1::handshake;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::sync::{Arc, OnceLock};

impl HttpTarget {
    /// Checks that the certificates can be loaded.
    pub(crate) fn check_tls(&self) -> Result<(), TlsError> {
        if self.uses_tls() { tls_config(&self.tls).map(drop) } else { Ok(()) }
    }

    /// Returns the proxy if it receives the requests themselves, rather than a tunnel.
    pub(super) fn forwarding_proxy(&self) -> Option<&Proxy> {
        self.proxy
            .as_ref()
            .filter(|_| !self.url.is_secure() && !self.is_upgraded && self.limit == AddressLimit::default())
    }

    pub(crate) async fn connect(&self) -> Result<Box<dyn ServerStream>, TransportError> {
        let (host, port) = self.url.address();
        let stream: Box<dyn ServerStream> = match &self.proxy {
            Some(proxy) => self.connect_through(proxy).await.map_err(|error| proxy.failure(error))?,
            None => Box::new(dial(host, port, &self.limit).await?),
        };
        if !self.url.is_secure() {
            return Ok(stream);
        }
        let explain = |error: io::Error| self.explain_close(&error).unwrap_or_else(|| self.tls_names.explain(error));
        Ok(tls::encrypt(tls_config(&self.tls)?.into(), host, stream, explain).await?)
    }

    /// Explains a TLS connection that ends without an alert, which is how some servers reject a client certificate.
    pub(super) fn explain_close(&self, error: &(dyn Error + 'static)) -> Option<TransportError> {
        let kind = successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>())?
            .kind();
        let is_closed = matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe);
        let identity = self.tls_names.identity;
        let message =
            format!("the server closed the connection; if it requires a client certificate, check {identity}");
        (is_closed && self.url.is_secure()).then(|| TransportError::Io(io::Error::other(message)))
    }

    async fn connect_through(&self, proxy: &Proxy) -> Result<Box<dyn ServerStream>, TransportError> {
        let (host, port) = self.url.address();
        if self.forwarding_proxy().is_some() {
            return self.connect_to(proxy).await;
        }
        if self.limit == AddressLimit::default() {
            return self.tunnel(proxy, &format!("{}:{port}", UrlHost(host))).await;
        }
        let unlisted = |error| TransportError::UnlistedName { host: host.into(), error: Box::new(error) };
        let found = addresses(host, port).await.map_err(|error| unlisted(error.into()))?;
        let mut last = TransportError::Closed;
        for address in self.limit.filter(host, found)? {
            match self.tunnel(proxy, &address.to_string()).await {
                Err(error @ TransportError::TunnelRefused { .. }) => last = error,
                result => return result,
            }
        }
        Err(unlisted(last))
    }

    async fn connect_to(&self, proxy: &Proxy) -> Result<Box<dyn ServerStream>, TransportError> {
        let (host, port) = proxy.url.address();
        let stream = dial(host, port, &proxy.limit).await?;
        if !proxy.url.is_secure() {
            return Ok(Box::new(stream));
        }
        let config = tls_config(&TlsFiles { identity: None, ..self.tls.clone() })?;
        Ok(tls::encrypt(config.into(), host, stream, |error| self.tls_names.explain(error)).await?)
    }

    /// Unlike hyper-util's `Tunnel`, this reports the status of a refusal.
    async fn tunnel(&self, proxy: &Proxy, to: &str) -> Result<Box<dyn ServerStream>, TransportError> {
        let (mut sender, connection) = handshake(TokioIo::new(self.connect_to(proxy).await?)).await?;
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::connect(to).header(HOST, to).body(String::new())?;
        proxy.authorize(request.headers_mut());
        let response = sender.send_request(request).await?;
        Proxy::check_login(response.status())?;
        if !response.status().is_success() {
            return Err(TransportError::TunnelRefused { to: to.into(), status: response.status() });
        }
        Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
    }
}

/// Files are read for each connection, so that renewed certificates apply. Clients without files share TLS sessions.
fn tls_config(files: &TlsFiles) -> Result<Arc<ClientConfig>, TlsError> {
    static DEFAULT: OnceLock<Result<Arc<ClientConfig>, TlsError>> = OnceLock::new();
    let load = || {
        let mut config = files.client()?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    };
    if *files == TlsFiles::default() { DEFAULT.get_or_init(load).clone() } else { load() }
}

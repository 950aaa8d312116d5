//! TLS over TCP, for servers with certificates and their clients.
//!
//! ```text
//!   client:  connect ── handshake ──> stream
//!   server:  accept ──> a stream that performs its handshake on first use
//! ```
//! Clients wait for the handshake. Servers defer it, so that a stalled handshake cannot block the accept loop.
//! Invariant: a server with a certificate responds to plaintext requests only with a hint to use TLS.

use crate::seams::real::{TcpNet, accept, connect};
use crate::seams::{BoxStream, Listener, Net, Pending};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;

/// The response to a plain HTTP request on a TLS port.
const USE_TLS_RESPONSE: &str = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: 87\r\nconnection: close\r\n\r\n\
    {\"error\":\"this port speaks TLS: call it with https:// instead of http://\",\"code\":\"400\"}";

/// Provides the TLS identity and trust roots. Queried for every connection, so that they can be rotated.
pub trait Certificates: Send + Sync {
    /// The configuration for outbound connections.
    fn client(&self) -> io::Result<Arc<ClientConfig>>;
    /// The configuration for inbound connections. Called only if [`Certificates::serves_tls`].
    fn server(&self) -> io::Result<Arc<ServerConfig>>;
    /// Returns whether listeners use TLS.
    fn serves_tls(&self) -> bool;
    /// See [`Net::certificate_seconds_left`].
    fn seconds_left(&self) -> Option<i64> {
        None
    }
    /// Adds a suggested fix to an error on the connection to `with`, if it is a TLS error.
    fn explain(&self, with: &str, error: io::Error) -> io::Error;
}

pub struct TlsNet(Arc<dyn Certificates>);

impl TlsNet {
    /// TCP and TLS with these certificates.
    pub fn new(certificates: Arc<dyn Certificates>) -> TlsNet {
        TlsNet(certificates)
    }
}

impl Net for TlsNet {
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        TcpNet.connect(address)
    }

    fn connect_secure<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let name = ServerName::try_from(host).map_err(io::Error::other)?;
            let connector = TlsConnector::from(self.0.client()?);
            let connected = connector.connect(name, connect(address).await?).await;
            let stream = connected.map_err(|error| self.0.explain(address, error))?.into();
            let state = HandshakeState::Open(Box::new(stream));
            let with = address.to_owned();
            Ok(Box::new(Secured { state, with, certificates: self.0.clone() }) as BoxStream)
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        if !self.0.serves_tls() {
            return TcpNet.listen(address);
        }
        Box::pin(async move {
            let acceptor = Acceptor { listener: TcpListener::bind(address).await?, certificates: self.0.clone() };
            Ok(Box::new(acceptor) as Box<dyn Listener>)
        })
    }

    fn certificate_seconds_left(&self) -> Option<i64> {
        self.0.seconds_left()
    }

    fn scheme(&self) -> &'static str {
        if self.0.serves_tls() { "https" } else { "http" }
    }
}

/// A TLS listener.
struct Acceptor {
    listener: TcpListener,
    certificates: Arc<dyn Certificates>,
}

impl Listener for Acceptor {
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>> {
        Box::pin(async move {
            let (stream, peer) = accept(&self.listener).await?;
            let handshake = Box::pin(server_handshake(stream, TlsAcceptor::from(self.certificates.server()?)));
            let state = HandshakeState::Opening(handshake);
            let with = peer.to_string();
            let stream = Secured { state, with, certificates: self.certificates.clone() };
            Ok((Box::new(stream) as BoxStream, peer.to_string()))
        })
    }

    fn address(&self) -> io::Result<String> {
        Ok(self.listener.local_addr()?.to_string())
    }
}

async fn server_handshake(mut stream: TcpStream, acceptor: TlsAcceptor) -> io::Result<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
        stream.write_all(USE_TLS_RESPONSE.as_bytes()).await?;
        stream.shutdown().await?;
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"));
    }
    Ok(acceptor.accept(stream).await?.into())
}

/// A handshake in progress.
type Opening = Pin<Box<dyn Future<Output = io::Result<TlsStream<TcpStream>>> + Send>>;

enum HandshakeState {
    Opening(Opening),
    Open(Box<TlsStream<TcpStream>>),
    Failed,
}

/// A TLS stream whose handshake may be deferred until first use.
struct Secured {
    state: HandshakeState,
    /// The peer's address.
    with: String,
    certificates: Arc<dyn Certificates>,
}

impl Secured {
    /// Drives the handshake to completion and returns the stream.
    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<TcpStream>>>> {
        if let HandshakeState::Opening(handshake) = &mut self.state {
            match ready!(handshake.as_mut().poll(context)) {
                Ok(stream) => self.state = HandshakeState::Open(Box::new(stream)),
                Err(error) => {
                    self.state = HandshakeState::Failed;
                    return Poll::Ready(Err(self.certificates.explain(&self.with, error)));
                }
            }
        }
        Poll::Ready(match &mut self.state {
            HandshakeState::Open(stream) => Ok(Pin::new(&mut **stream)),
            HandshakeState::Opening(_) | HandshakeState::Failed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl Secured {
    /// A server's rejection of the client certificate surfaces on the first I/O after the handshake.
    fn explained<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| self.certificates.explain(&self.with, error))
    }
}

impl AsyncRead for Secured {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match ready!(ready!(this.poll_handshake(context))?.poll_read(context, buffer)) {
            // A killed process sends no `close_notify`. HTTP and WebSocket framing detect truncation anyway.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(this.explained(read)),
        }
    }
}

impl AsyncWrite for Secured {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(ready!(this.poll_handshake(context))?.poll_write(context, bytes));
        Poll::Ready(this.explained(written))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = ready!(ready!(this.poll_handshake(context))?.poll_flush(context));
        Poll::Ready(this.explained(flushed))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().state {
            HandshakeState::Open(stream) => Pin::new(&mut **stream).poll_shutdown(context),
            // No application data has been sent yet.
            HandshakeState::Opening(_) | HandshakeState::Failed => Poll::Ready(Ok(())),
        }
    }
}

//! TCP with TLS on top, for processes that have certificates or call others that do.
//!
//! ```text
//!   call:    connect ── handshake ──> bytes both ways
//!   answer:  accept ──> a stream that makes its handshake when it is read first
//! ```
//! Who calls waits for the handshake, who answers does not: one that never ends must not keep others from being accepted.
//! Invariant: with a certificate of its own a process answers nothing that was not encrypted, but for the advice to encrypt.

use super::real::{TcpNet, accept, connect};
use super::{BoxStream, Listener, Net, Pending};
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

/// What somebody hears who speaks plain HTTP to a port where TLS is spoken.
const ADVICE: &str = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: 87\r\nconnection: close\r\n\r\n\
    {\"error\":\"this port speaks TLS: call it with https:// instead of http://\",\"code\":\"400\"}";

/// Who we are and whom we trust; asked for every connection, so that it may change.
pub trait Certificates: Send + Sync {
    /// For calls.
    fn client(&self) -> io::Result<Arc<ClientConfig>>;
    /// For answers; only asked if [`Certificates::are_shown`].
    fn server(&self) -> io::Result<Arc<ServerConfig>>;
    /// Whether TLS is spoken where we listen.
    fn are_shown(&self) -> bool;
    /// An error of a connection with somebody; with its way out, if it is one of TLS.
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
        if !self.0.are_shown() {
            return TcpNet.listen(address);
        }
        Box::pin(async move {
            let acceptor = Acceptor { listener: TcpListener::bind(address).await?, certificates: self.0.clone() };
            Ok(Box::new(acceptor) as Box<dyn Listener>)
        })
    }

    fn scheme(&self) -> &'static str {
        if self.0.are_shown() { "https" } else { "http" }
    }
}

/// A listening socket where TLS is spoken.
struct Acceptor {
    listener: TcpListener,
    certificates: Arc<dyn Certificates>,
}

impl Listener for Acceptor {
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>> {
        Box::pin(async move {
            let (stream, peer) = accept(&self.listener).await?;
            let handshake = Box::pin(answer(stream, TlsAcceptor::from(self.certificates.server()?)));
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

async fn answer(mut stream: TcpStream, acceptor: TlsAcceptor) -> io::Result<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
        stream.write_all(ADVICE.as_bytes()).await?;
        stream.shutdown().await?;
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"));
    }
    Ok(acceptor.accept(stream).await?.into())
}

/// A handshake under way.
type Opening = Pin<Box<dyn Future<Output = io::Result<TlsStream<TcpStream>>> + Send>>;

enum HandshakeState {
    Opening(Opening),
    Open(Box<TlsStream<TcpStream>>),
    Failed,
}

/// A stream that is encrypted, or will be once it is used.
struct Secured {
    state: HandshakeState,
    /// The other side's address.
    with: String,
    certificates: Arc<dyn Certificates>,
}

impl Secured {
    /// The stream, after its handshake.
    fn opened(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<TcpStream>>>> {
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
    /// What a server thinks of our certificate is heard after the handshake, by whatever is done first.
    fn explained<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| self.certificates.explain(&self.with, error))
    }
}

impl AsyncRead for Secured {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match ready!(ready!(this.opened(context))?.poll_read(context, buffer)) {
            // A process that is killed takes no leave. HTTP and WebSockets know by themselves whether something is missing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(this.explained(read)),
        }
    }
}

impl AsyncWrite for Secured {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(ready!(this.opened(context))?.poll_write(context, bytes));
        Poll::Ready(this.explained(written))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = ready!(ready!(this.opened(context))?.poll_flush(context));
        Poll::Ready(this.explained(flushed))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().state {
            HandshakeState::Open(stream) => Pin::new(&mut **stream).poll_shutdown(context),
            // Nobody was told anything so far.
            HandshakeState::Opening(_) | HandshakeState::Failed => Poll::Ready(Ok(())),
        }
    }
}

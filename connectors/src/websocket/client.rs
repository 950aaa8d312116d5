//! What the source and the sink share: connecting and subscribing, pings, and reading.
//!
//! A connection is read and written concurrently, so that a server that answers outputs cannot block them.

use super::handshake::{Handshake, explain};
use crate::error::TransportError;
use crate::http::HttpTarget;
use crate::inbox::PayloadInbox;
use crate::reconnect::Attempts;
use crate::server_login::{ServerStream, TLS_NAMES};
use crate::tls;
use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{FutureExt, SinkExt, StreamExt};
use hyper::Request;
use hyper::header::HeaderValue;
use std::fmt;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

/// A larger message ends the connection, because it cannot be skipped.
const INCOMING_LIMIT_BYTES: usize = 16 << 20;
/// The longest delay between attempts to connect. Public servers ban clients that try more often.
const LONGEST_DELAY: Duration = crate::backoff::Backoff::LONGEST_AFTER_REFUSAL;
/// The number of bytes after which a ping is sent early. A slow server then answers pings while it reads a backlog.
const PING_AFTER_BYTES: usize = 16 * 1024;

type Socket = WebSocketStream<Box<dyn ServerStream>>;

/// A server, and how to talk to it. Displayed without the path, which may be a secret.
#[derive(Clone)]
pub(super) struct WebSocketClient {
    /// The address, headers, proxy and certificates of the handshake.
    pub target: HttpTarget,
    pub subprotocol: Option<HeaderValue>,
    pub subscribe: Vec<String>,
    /// The interval between pings, if there are any.
    pub keep_alive: Option<Duration>,
    pub heartbeat: Option<Heartbeat>,
    pub connect_timeout: Option<Duration>,
}

/// A text message that keeps a connection open.
#[derive(Clone)]
pub(super) struct Heartbeat {
    pub text: String,
    pub interval: Duration,
}

impl fmt::Display for WebSocketClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = &self.target.url;
        write!(f, "{}://{}", if url.is_secure() { "wss" } else { "ws" }, url.authority())
    }
}

impl fmt::Debug for WebSocketClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl WebSocketClient {
    pub fn schedule(&self) -> Attempts {
        Attempts::new(self, self.connect_timeout).paced(LONGEST_DELAY)
    }

    /// Connects without sending a message.
    pub async fn open_socket(&self) -> Result<Socket, TransportError> {
        let request = self.target.request("/", Request::builder(), Bytes::new())?;
        let handshake = Handshake {
            url: format!("{self}{}", self.target.url.target()),
            headers: request.into_parts().0.headers,
            subprotocol: self.subprotocol.clone(),
            message_limit_bytes: INCOMING_LIMIT_BYTES,
        };
        handshake.perform(self.target.connect().await?).await.map_err(failure)
    }

    /// Connects and subscribes.
    pub async fn start_session(&self) -> Result<(FrameReader, FrameWriter), TransportError> {
        let (sink, stream) = self.open_socket().await?.split();
        let keep_alive = self.keep_alive;
        let now = Instant::now();
        let heartbeat = self.heartbeat.clone();
        let mut writer =
            FrameWriter { sink, keep_alive, last_ping: now, bytes_since_ping: 0, heartbeat, last_heartbeat: now };
        for text in &self.subscribe {
            writer.send(Message::text(text.clone())).await?;
        }
        Ok((FrameReader { stream, silence_limit: keep_alive.map(|interval| 2 * interval) }, writer))
    }
}

fn failure(error: io::Error) -> TransportError {
    match (tls::failure(&error, TLS_NAMES), error.kind()) {
        (Some(reason), _) => TransportError::Handshake(reason),
        (_, ErrorKind::PermissionDenied) => TransportError::Rejected(error.to_string()),
        (_, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => TransportError::Closed,
        _ => error.downcast().unwrap_or_else(TransportError::Io),
    }
}

pub(super) struct FrameReader {
    stream: SplitStream<Socket>,
    silence_limit: Option<Duration>,
}

impl FrameReader {
    /// Reads until the connection ends, and returns why. Without an inbox, messages are discarded.
    pub async fn read(&mut self, inbox: Option<&PayloadInbox>, on_pong: impl Fn()) -> TransportError {
        loop {
            if let Some(inbox) = inbox {
                inbox.wait_for_room().await;
            }
            let payload = match self.next().await {
                Ok(Message::Close(frame)) => {
                    // Polling once more sends the answer.
                    _ = self.stream.next().now_or_never();
                    return frame.map_or(TransportError::Closed, closed_with);
                }
                Ok(message @ (Message::Text(_) | Message::Binary(_))) => message.into_data(),
                Ok(Message::Pong(_)) => {
                    on_pong();
                    continue;
                }
                Ok(_) => continue,
                Err(error) => return error,
            };
            if let Some(inbox) = inbox.filter(|_| !payload.is_empty()) {
                // The copy releases the read buffer.
                inbox.add([Bytes::copy_from_slice(&payload)]);
            }
        }
    }

    async fn next(&mut self) -> Result<Message, TransportError> {
        let silent = |limit| TransportError::Timeout { awaited: "answer to a ping", limit };
        let next = match self.silence_limit {
            Some(limit) => timeout(limit, self.stream.next()).await.map_err(|_| silent(limit))?,
            None => self.stream.next().await,
        };
        next.ok_or(TransportError::Closed)?.map_err(|error| failure(explain(error)))
    }
}

fn closed_with(CloseFrame { code, reason }: CloseFrame) -> TransportError {
    let reason = if reason.is_empty() { String::new() } else { format!(": {:?}", reason.as_str()) };
    TransportError::Rejected(format!("{} with code {code}{reason}", TransportError::Closed))
}

pub(super) struct FrameWriter {
    sink: SplitSink<Socket, Message>,
    keep_alive: Option<Duration>,
    last_ping: Instant,
    bytes_since_ping: usize,
    heartbeat: Option<Heartbeat>,
    last_heartbeat: Instant,
}

impl FrameWriter {
    /// Returns when the operating system has taken the whole message.
    pub async fn send(&mut self, message: Message) -> Result<(), TransportError> {
        self.bytes_since_ping += message.len();
        self.sink.send(message).await.map_err(|error| failure(explain(error)))
    }

    /// Waits until a ping is due. Cancel safe.
    pub fn ping_due(&self) -> impl Future<Output = ()> + use<> {
        let is_early = self.bytes_since_ping >= PING_AFTER_BYTES;
        let due = self.keep_alive.map(|interval| self.last_ping + interval);
        async move {
            match due {
                Some(_) if is_early => {}
                Some(due) => sleep_until(due).await,
                None => pending().await,
            }
        }
    }

    pub async fn ping(&mut self) -> Result<(), TransportError> {
        self.last_ping = Instant::now();
        self.bytes_since_ping = 0;
        self.send(Message::Ping(Bytes::new())).await
    }

    /// Waits until a heartbeat is due, and returns it. Cancel safe.
    pub fn heartbeat_due(&self) -> impl Future<Output = Message> + use<> {
        let next =
            self.heartbeat.as_ref().map(|of| (self.last_heartbeat + of.interval, Message::text(of.text.clone())));
        async move {
            let Some((due, message)) = next else { return pending().await };
            sleep_until(due).await;
            message
        }
    }

    pub async fn send_heartbeat(&mut self, message: Message) -> Result<(), TransportError> {
        self.last_heartbeat = Instant::now();
        self.send(message).await
    }

    /// Begins the closing handshake, which the reader completes.
    pub async fn close(&mut self) -> Result<(), TransportError> {
        self.send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))).await
    }
}

/// Runs both halves of a connection, and returns why it has ended.
pub(super) async fn until_ended(
    reading: impl Future<Output = TransportError>,
    writing: impl Future<Output = Result<(), TransportError>>,
) -> TransportError {
    let failed_write = async {
        match writing.await {
            // The reader gets the last messages, and the reason of the server.
            Ok(()) | Err(TransportError::Closed) => pending().await,
            Err(error) => error,
        }
    };
    tokio::select! {
        // Read first, so that nothing is written to a connection that is known to be closed.
        biased;
        error = reading => error,
        error = failed_write => error,
    }
}

//! The WebSocket to a coordinator: connection, handshake, and frames in both directions.

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use rarog_api::auth::KEY_HEADER;
use rarog_api::http_client::ServerUrl;
use rarog_api::seams::{BoxStream, Net};
use rarog_api::wire::{AGENT_PATH, FRAME_LIMIT_BYTES, HeldPlacement, Hello, ToAgent, ToCoordinator};
use rarog_model::secret::Secret;
use std::time::Duration;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

/// The connect timeout. It is ample for a healthy coordinator, but short compared with the time until a worker is
/// declared dead.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);
/// The handshake timeout. The coordinator may have to wait for a leader.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for writing a frame.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Status codes that indicate a permanent lack of WebSocket support.
const NO_WEBSOCKET: [StatusCode; 5] = [
    StatusCode::BAD_REQUEST,
    StatusCode::NOT_FOUND,
    StatusCode::METHOD_NOT_ALLOWED,
    StatusCode::UPGRADE_REQUIRED,
    StatusCode::NOT_IMPLEMENTED,
];

/// An error connecting to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentConnectError {
    /// The coordinator rejected this worker.
    #[error("{message} ({code})")]
    Refused {
        /// See [`ToAgent::Refused`].
        code: String,
        message: String,
    },
    /// The server was unreachable or did not respond like a coordinator.
    #[error("{0}")]
    Unreachable(String),
    /// The coordinator, or a proxy, serves HTTP but refuses the WebSocket upgrade.
    #[error("{0}")]
    NoWebSocket(String),
}

/// The writing half.
pub struct SocketWriter(SplitSink<WebSocketStream<BoxStream>, Message>);

/// The reading half.
pub struct SocketReader(SplitStream<WebSocketStream<BoxStream>>);

/// A socket on which the worker is registered.
pub struct Socket {
    /// The first frame.
    pub welcome: ToAgent,
    pub writer: SocketWriter,
    pub reader: SocketReader,
    /// The placements listed in the hello frame.
    pub reported: Vec<HeldPlacement>,
    /// The key that the worker is registered with.
    pub key: Option<Secret>,
}

/// Connects to a coordinator (`http[s]://host:port`) and performs the handshake with the first key that it accepts.
pub async fn connect(net: &dyn Net, url: &str, hello: Hello, keys: Vec<Secret>) -> Result<Socket, AgentConnectError> {
    let mut keys = keys.into_iter().peekable();
    loop {
        match connect_once(net, url, Hello { api_key: keys.next(), ..hello.clone() }).await {
            Err(AgentConnectError::Refused { code, .. }) if code == "unauthorized" && keys.peek().is_some() => {}
            result => return result,
        }
    }
}

async fn connect_once(net: &dyn Net, url: &str, hello: Hello) -> Result<Socket, AgentConnectError> {
    let late = |_| Err(AgentConnectError::Unreachable("no response in time".into()));
    let opened = timeout(CONNECT_TIMEOUT, open(net, url, hello.api_key.as_ref())).await.unwrap_or_else(late);
    let handshake = match opened {
        Ok(socket) => timeout(HANDSHAKE_TIMEOUT, handshake(socket, hello)).await.unwrap_or_else(|_| {
            Err(AgentConnectError::Unreachable("the coordinator did not admit this worker in time".into()))
        }),
        Err(error) => Err(error),
    };
    handshake.map_err(|error| match error {
        AgentConnectError::Unreachable(reason) => AgentConnectError::Unreachable(format!("{url}: {reason}")),
        AgentConnectError::NoWebSocket(reason) => AgentConnectError::NoWebSocket(format!("{url}: {reason}")),
        refused => refused,
    })
}

/// Opens the WebSocket. The key is sent in the upgrade request, so that the coordinator can reject unauthenticated
/// clients early.
async fn open(net: &dyn Net, url: &str, key: Option<&Secret>) -> Result<WebSocketStream<BoxStream>, AgentConnectError> {
    let unreachable = AgentConnectError::Unreachable;
    let target = ServerUrl::parse(url).map_err(unreachable)?;
    let stream = target.connect(net).await.map_err(|error| unreachable(error.to_string()))?;
    // The scheme is irrelevant, because the connection is already established.
    let request = format!("ws://{}{AGENT_PATH}", target.authority).into_client_request();
    let mut request = request.map_err(|error| unreachable(error.to_string()))?;
    // A key that is not a valid header value is still sent in the hello frame.
    if let Some(Ok(key)) = key.map(|key| HeaderValue::from_str(key.expose())) {
        request.headers_mut().insert(KEY_HEADER, key);
    }
    let config =
        WebSocketConfig::default().max_message_size(Some(FRAME_LIMIT_BYTES)).max_frame_size(Some(FRAME_LIMIT_BYTES));
    match client_async_with_config(request, stream, Some(config)).await {
        Ok((socket, _)) => Ok(socket),
        Err(Error::Http(response)) if NO_WEBSOCKET.contains(&response.status()) => Err(AgentConnectError::NoWebSocket(
            format!("it responded to the WebSocket upgrade with {}", response.status()),
        )),
        Err(Error::Http(response)) if response.status() == StatusCode::UNAUTHORIZED => {
            let message = "the API key is not authorized to register workers".into();
            Err(AgentConnectError::Refused { code: "unauthorized".into(), message })
        }
        Err(error) => Err(unreachable(error.to_string())),
    }
}

async fn handshake(socket: WebSocketStream<BoxStream>, hello: Hello) -> Result<Socket, AgentConnectError> {
    let unreachable = AgentConnectError::Unreachable;
    let reported = hello.held.clone();
    let key = hello.api_key.clone();
    let (writer, reader) = socket.split();
    let mut writer = SocketWriter(writer);
    let mut reader = SocketReader(reader);
    writer.send(&ToCoordinator::Hello(hello)).await.map_err(unreachable)?;
    match reader.next().await.map_err(unreachable)? {
        ToAgent::Refused { code, message } => Err(AgentConnectError::Refused { code, message }),
        welcome @ ToAgent::Welcome { .. } => Ok(Socket { welcome, writer, reader, reported, key }),
        other => Err(unreachable(format!("expected a welcome, got {other:?}"))),
    }
}

impl SocketWriter {
    pub async fn send(&mut self, frame: &ToCoordinator) -> Result<(), String> {
        let text = serde_json::to_string(frame).map_err(|error| error.to_string())?;
        let sent = timeout(WRITE_TIMEOUT, self.0.send(Message::text(text))).await;
        sent.map_err(|_| "sending to the coordinator timed out".to_owned())?.map_err(|error| error.to_string())
    }

    /// Sends a farewell frame and closes the socket, on a best-effort basis.
    pub async fn leave(mut self, reason: String) {
        _ = self.send(&ToCoordinator::Farewell { reason }).await;
        // The socket is dropped either way.
        _ = timeout(WRITE_TIMEOUT, self.0.close()).await;
    }
}

impl SocketReader {
    /// Returns the next frame. Skips control frames, and logs and skips undecodable ones.
    pub async fn next(&mut self) -> Result<ToAgent, String> {
        loop {
            match self.0.next().await {
                None | Some(Err(Error::ConnectionClosed)) => return Err("the coordinator closed the socket".into()),
                Some(Err(error)) => return Err(error.to_string()),
                Some(Ok(Message::Text(text))) => match serde_json::from_str(&text) {
                    Ok(frame) => return Ok(frame),
                    Err(error) => tracing::warn!(%error, "cannot decode a frame from the coordinator"),
                },
                Some(Ok(_)) => {}
            }
        }
    }
}

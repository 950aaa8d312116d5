//! A byte stream that travels in binary WebSocket messages, as MQTT does. Message boundaries mean nothing.

use super::handshake::{Handshake, explain};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use hyper::header::{HeaderMap, HeaderValue};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

/// The maximum size of an outgoing message.
const WRITE_BYTES: usize = 64 * 1024;
/// The maximum size of an incoming message, which can hold the largest MQTT packet.
const MESSAGE_LIMIT_BYTES: usize = 257 << 20;

pub(crate) struct BinaryFrames<S> {
    socket: WebSocketStream<S>,
    unread: Bytes,
    /// Reported after the bytes before it.
    failure: Option<io::Error>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> BinaryFrames<S> {
    pub(crate) async fn open(stream: S, url: String, subprotocol: &'static str) -> io::Result<BinaryFrames<S>> {
        let subprotocol = Some(HeaderValue::from_static(subprotocol));
        let handshake =
            Handshake { url, headers: HeaderMap::new(), subprotocol, message_limit_bytes: MESSAGE_LIMIT_BYTES };
        Ok(BinaryFrames { socket: handshake.perform(stream).await?, unread: Bytes::new(), failure: None })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for BinaryFrames<S> {
    /// Reads all messages that have arrived, so that the caller gets batches as from a socket.
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let frames = self.get_mut();
        let before = buffer.filled().len();
        while buffer.remaining() > 0 && frames.failure.is_none() {
            if !frames.unread.is_empty() {
                buffer.put_slice(&frames.unread.split_to(frames.unread.len().min(buffer.remaining())));
                continue;
            }
            let Poll::Ready(next) = frames.socket.poll_next_unpin(context) else { break };
            match next {
                Some(Ok(Message::Binary(bytes))) => frames.unread = bytes,
                Some(Ok(Message::Text(_))) => {
                    frames.failure =
                        Some(io::Error::other("the server sent a text message; check the path of the URL"));
                }
                None | Some(Ok(Message::Close(_))) => frames.failure = Some(ErrorKind::UnexpectedEof.into()),
                Some(Ok(_)) => {}
                Some(Err(error)) => frames.failure = Some(explain(error)),
            }
        }
        if buffer.filled().len() > before || buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        frames.failure.take().map_or(Poll::Pending, |failure| Poll::Ready(Err(failure)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for BinaryFrames<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.socket.poll_ready_unpin(context)).map_err(write_error)?;
        let bytes = &bytes[..bytes.len().min(WRITE_BYTES)];
        self.socket.start_send_unpin(Message::Binary(Bytes::copy_from_slice(bytes))).map_err(write_error)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(context).map_err(write_error)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(context).map_err(write_error)
    }
}

/// Reports a write after the end of the connection as a socket does.
fn write_error(error: tokio_tungstenite::tungstenite::Error) -> io::Error {
    let error = explain(error);
    if error.kind() == ErrorKind::UnexpectedEof { ErrorKind::BrokenPipe.into() } else { error }
}

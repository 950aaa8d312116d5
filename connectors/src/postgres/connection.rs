//! A connection: messages in both directions, and a query in one round trip.
//!
//! No statement is kept at the server, so columns may change between two queries. Invariant: a query that nobody waits for any more
//! is cancelled; otherwise each timeout behind a lock would leave a process there, until the server takes no more connections.

use super::json::RowWriter;
use crate::error::TransportError;
use crate::server_login::ServerStream;
use bytes::{Bytes, BytesMut};
use fallible_iterator::FallibleIterator;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::{ErrorResponseBody, Header, Message};
use postgres_protocol::message::frontend;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// Room for one read.
const READ_BYTES: usize = 16 * 1024;
/// How long it is tried to cancel a query.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// The server's reason for rejecting a query. The connection remains usable.
pub(super) struct QueryRejected(pub(super) String);

pub(super) struct PostgresConnection {
    stream: Box<dyn ServerStream>,
    address: SocketAddr,
    received: BytesMut,
    /// Of a message, and of all rows of an answer.
    limit_bytes: usize,
    /// The process at the server, and its secret.
    pub(super) cancel_key: Option<(i32, i32)>,
    is_busy: bool,
}

impl PostgresConnection {
    pub(super) fn new(stream: Box<dyn ServerStream>, address: SocketAddr, limit_bytes: usize) -> PostgresConnection {
        PostgresConnection { stream, address, received: BytesMut::new(), limit_bytes, cancel_key: None, is_busy: false }
    }

    pub(super) async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut messages = BytesMut::new();
        write(&mut messages)?;
        self.stream.write_all(&messages).await?;
        self.stream.flush().await
    }

    /// The next message that answers something.
    pub(super) async fn receive(&mut self) -> io::Result<Message> {
        loop {
            if Header::parse(&self.received)?.is_some_and(|header| header.len() as usize > self.limit_bytes) {
                return Err(io::Error::other(TransportError::TooLarge { limit_bytes: self.limit_bytes }));
            }
            match Message::parse(&mut self.received)? {
                Some(Message::NoticeResponse(_) | Message::ParameterStatus(_) | Message::NotificationResponse(_)) => {}
                Some(message) => return Ok(message),
                None => {
                    self.received.reserve(READ_BYTES);
                    if self.stream.read_buf(&mut self.received).await? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
            }
        }
    }

    /// All rows as JSON lines, with a key only the first; or why the server refuses, after which the connection goes on.
    pub(super) async fn query(&mut self, sql: &str, key: Option<&str>) -> io::Result<Result<Bytes, QueryRejected>> {
        self.is_busy = true;
        self.send(|out| write_query(sql, key, out)).await?;
        let (mut writer, mut lines, mut refused) = (RowWriter::default(), Vec::new(), None);
        loop {
            match self.receive().await {
                Ok(Message::RowDescription(columns)) => writer = RowWriter::new(&columns, key.is_none())?,
                Ok(Message::DataRow(row)) => writer.write(&row, &mut lines)?,
                Ok(Message::NoData) => refused = Some("the query does not return rows; use a SELECT".to_owned()),
                Ok(Message::ErrorResponse(error)) => refused = Some(refusal(&error)),
                Ok(Message::ReadyForQuery(_)) => break,
                Ok(_) => {}
                Err(error) => return Err(refused.map_or(error, io::Error::other)),
            }
            if lines.len() > self.limit_bytes {
                return Err(io::Error::other(TransportError::TooLarge { limit_bytes: self.limit_bytes }));
            }
        }
        self.is_busy = false;
        Ok(refused.map_or(Ok(lines.into()), |why| Err(QueryRejected(why))))
    }

    /// Leaves in the way that the server does not log as a fault.
    pub(super) async fn close(mut self) {
        let terminate = |out: &mut BytesMut| {
            frontend::terminate(out);
            Ok(())
        };
        _ = self.send(terminate).await;
    }
}

impl Drop for PostgresConnection {
    fn drop(&mut self) {
        if let (true, Some((process, secret)), Ok(runtime)) = (self.is_busy, self.cancel_key, Handle::try_current()) {
            let (address, mut request) = (self.address, BytesMut::new());
            frontend::cancel_request(process, secret, &mut request);
            let cancel = async move { TcpStream::connect(address).await?.write_all(&request).await };
            runtime.spawn(tokio::time::timeout(CANCEL_TIMEOUT, cancel));
        }
    }
}

/// Without types and formats the server infers the type of the key, and everything is text.
fn write_query(sql: &str, key: Option<&str>, out: &mut BytesMut) -> io::Result<()> {
    let write_key = |key: &str, out: &mut BytesMut| {
        out.extend_from_slice(key.as_bytes());
        Ok(IsNull::No)
    };
    frontend::parse("", sql, [], out)?;
    frontend::bind("", "", [], key, write_key, [], out).map_err(|_| io::Error::other("the key is too long"))?;
    frontend::describe(b'P', "", out)?;
    // At most so many rows; 0: all.
    frontend::execute("", key.map_or(0, |_| 1), out)?;
    frontend::sync(out);
    Ok(())
}

/// The message of an error.
pub(super) fn refusal(error: &ErrorResponseBody) -> String {
    let message = error.fields().find(|field| Ok(field.type_() == b'M')).ok().flatten();
    let text = message.as_ref().map_or("an error".into(), |field| String::from_utf8_lossy(field.value_bytes()));
    format!("the server answered: {text}")
}

pub(super) fn not_postgres() -> io::Error {
    io::Error::other("the server does not speak the PostgreSQL protocol; check the port")
}

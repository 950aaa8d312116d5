//! A PostgreSQL wire protocol connection that runs each query in one round trip.
//!
//! Statements are not cached on the server, so columns may change between queries. Invariant: an abandoned query is
//! cancelled. Otherwise each timeout on a lock would leak a backend process, until the server ran out of connections.

use super::json::{OUTPUT_SETTINGS, RowUse, RowWriter};
use crate::error::TransportError;
use crate::server_login::ServerStream;
use bytes::{Bytes, BytesMut};
use fallible_iterator::FallibleIterator;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::{ErrorResponseBody, Header, Message};
use postgres_protocol::message::frontend;
use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// The buffer space reserved per read.
const READ_BYTES: usize = 16 * 1024;
/// The data in one message of a `COPY`.
const COPY_BYTES: usize = 64 * 1024;
/// The timeout of a cancel request.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// The server's reason for rejecting a query. The connection remains usable.
pub(super) struct QueryRejected {
    pub(super) message: String,
    pub(super) sqlstate: String,
    /// The server's function that has raised the error. Unlike the message, it is not translated.
    pub(super) routine: String,
    /// How many statements of the transaction had completed.
    pub(super) statement: usize,
}

impl QueryRejected {
    /// Returns whether the cause is the connection, a conflict, a lack of resources or an operator, and not the statement.
    fn is_transient(&self) -> bool {
        ["08", "40", "53", "57"].iter().any(|class| self.sqlstate.starts_with(class))
    }
}

/// Statements that are pipelined in one round trip and commit together.
#[derive(Default)]
pub(super) struct Transaction(BytesMut);

impl Transaction {
    /// Replaces the statement that [`Self::execute`] and [`Self::copy`] run.
    pub(super) fn prepare(&mut self, sql: &str) -> io::Result<()> {
        frontend::parse("", sql, [], &mut self.0)
    }

    pub(super) fn execute<'v>(&mut self, values: impl IntoIterator<Item = Option<Cow<'v, str>>>) -> io::Result<()> {
        self.bind(values)?;
        frontend::execute("", 0, &mut self.0)
    }

    /// Without types and formats, the server infers the types and everything is text.
    fn bind<'v>(&mut self, values: impl IntoIterator<Item = Option<Cow<'v, str>>>) -> io::Result<()> {
        let write = |value: Option<Cow<'_, str>>, out: &mut BytesMut| {
            out.extend_from_slice(value.as_deref().unwrap_or_default().as_bytes());
            Ok(if value.is_some() { IsNull::No } else { IsNull::Yes })
        };
        frontend::bind("", "", [], values, write, [], &mut self.0).map_err(|_| io::Error::other("a value is too long"))
    }

    pub(super) fn copy(&mut self, data: &[u8]) -> io::Result<()> {
        self.execute([])?;
        for part in data.chunks(COPY_BYTES) {
            frontend::CopyData::new(part)?.write(&mut self.0);
        }
        frontend::copy_done(&mut self.0);
        Ok(())
    }
}

pub(super) struct PostgresConnection {
    stream: Box<dyn ServerStream>,
    address: SocketAddr,
    received: BytesMut,
    /// The maximum size of a message, and of all rows of a result.
    limit_bytes: usize,
    /// The backend's process id and secret key.
    pub(super) cancel_key: Option<(i32, i32)>,
    is_busy: bool,
    /// Whether the server accepts [`OUTPUT_SETTINGS`]. One that only speaks PostgreSQL's protocol may not.
    has_output_settings: bool,
}

impl PostgresConnection {
    pub(super) fn new(stream: Box<dyn ServerStream>, address: SocketAddr, limit_bytes: usize) -> PostgresConnection {
        PostgresConnection {
            stream,
            address,
            received: BytesMut::new(),
            limit_bytes,
            cancel_key: None,
            is_busy: false,
            has_output_settings: true,
        }
    }

    pub(super) async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut messages = BytesMut::new();
        write(&mut messages)?;
        self.send_bytes(&messages).await
    }

    /// Reads while it writes, because the server stops reading when its own writes block.
    async fn send_bytes(&mut self, messages: &[u8]) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let mut writing = std::pin::pin!(async {
            writer.write_all(messages).await?;
            writer.flush().await
        });
        while self.received.len() <= self.limit_bytes {
            self.received.reserve(READ_BYTES);
            tokio::select! {
                biased;
                written = &mut writing => return written,
                read = reader.read_buf(&mut self.received) => if read? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, TransportError::TooLarge { limit_bytes: self.limit_bytes }))
    }

    /// Waits until the server ends an idle connection. Cancel safe.
    pub(super) async fn ended(&mut self) -> io::Error {
        match self.receive().await {
            Ok(Message::ErrorResponse(error)) => io::Error::other(refusal(&error)),
            Ok(_) => not_postgres(),
            Err(error) => error,
        }
    }

    pub(super) async fn commit(&mut self, transaction: Transaction) -> io::Result<Result<(), QueryRejected>> {
        self.run(transaction, |_| Ok(())).await
    }

    /// Sends a transaction and passes the server's responses to the callback.
    async fn run(
        &mut self,
        Transaction(mut messages): Transaction,
        mut answer: impl FnMut(Message) -> io::Result<()>,
    ) -> io::Result<Result<(), QueryRejected>> {
        frontend::sync(&mut messages);
        self.is_busy = true;
        self.send_bytes(&messages).await?;
        let mut statement = 0;
        let mut rejected = None;
        loop {
            match self.receive().await {
                Ok(Message::CommandComplete(_)) => statement += 1,
                Ok(Message::ErrorResponse(error)) => {
                    let sqlstate = field(&error, b'C').unwrap_or_default();
                    let routine = field(&error, b'R').unwrap_or_default();
                    rejected = Some(QueryRejected { message: refusal(&error), sqlstate, routine, statement });
                }
                Ok(Message::ReadyForQuery(_)) => break,
                Ok(other) => answer(other)?,
                Err(error) => return Err(rejected.map_or(error, |rejected| io::Error::other(rejected.message))),
            }
        }
        self.is_busy = false;
        Ok(rejected.map_or(Ok(()), Err))
    }

    /// Returns the next message, skipping asynchronous ones.
    pub(super) async fn receive(&mut self) -> io::Result<Message> {
        loop {
            if Header::parse(&self.received)?.is_some_and(|header| header.len() as usize > self.limit_bytes) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    TransportError::TooLarge { limit_bytes: self.limit_bytes },
                ));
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

    /// Returns all rows as JSON lines, or only the first for a lookup. The connection remains usable after a
    /// rejected query.
    pub(super) async fn query(&mut self, sql: &str, row_use: RowUse<'_>) -> io::Result<Result<Bytes, QueryRejected>> {
        // The transaction of a cursor has the settings already.
        if self.has_output_settings && row_use != RowUse::Stream {
            let calls = OUTPUT_SETTINGS.map(|(name, value)| format!("set_config('{name}', '{value}', true)"));
            let mut transaction = Transaction::default();
            transaction.prepare(&format!("SELECT {}", calls.join(", ")))?;
            transaction.execute([])?;
            match self.query_in(transaction, sql, row_use).await? {
                Err(rejected) if rejected.statement == 0 && !rejected.is_transient() => {
                    self.has_output_settings = false;
                }
                answer => return Ok(answer),
            }
        }
        self.query_in(Transaction::default(), sql, row_use).await
    }

    async fn query_in(
        &mut self,
        mut transaction: Transaction,
        sql: &str,
        row_use: RowUse<'_>,
    ) -> io::Result<Result<Bytes, QueryRejected>> {
        let key = if let RowUse::Lookup(key) = row_use { Some(key) } else { None };
        transaction.prepare(sql)?;
        transaction.bind(key.map(|key| Some(key.into())))?;
        frontend::describe(b'P', "", &mut transaction.0)?;
        // The row limit, where 0 means unlimited.
        frontend::execute("", key.map_or(0, |_| 1), &mut transaction.0)?;
        // Earlier statements are not described, so their rows are skipped.
        let mut writer: Option<RowWriter> = None;
        let mut lines = Vec::new();
        let mut has_rows = true;
        let limit_bytes = self.limit_bytes;
        let answer = |message| {
            match (message, &writer) {
                (Message::RowDescription(columns), _) => writer = Some(RowWriter::new(&columns, row_use)?),
                (Message::DataRow(row), Some(writer)) => writer.write(&row, &mut lines)?,
                (Message::NoData, _) => has_rows = false,
                _ => {}
            }
            if lines.len() > limit_bytes {
                Err(io::Error::new(io::ErrorKind::InvalidData, TransportError::TooLarge { limit_bytes }))
            } else {
                Ok(())
            }
        };
        let result = self.run(transaction, answer).await?;
        let message = "the query does not return rows; use a SELECT".into();
        let no_rows = QueryRejected { message, sqlstate: String::new(), routine: String::new(), statement: 1 };
        Ok(result.and(has_rows.then(|| lines.into()).ok_or(no_rows)))
    }

    /// Sends Terminate, so that the server does not log an unexpected disconnect.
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
            let address = self.address;
            let mut request = BytesMut::new();
            frontend::cancel_request(process, secret, &mut request);
            let stream = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
            // PgBouncer cancels only for a client that is still connected, and only while the request's connection is open.
            let cancel = async move {
                let _until_cancelled = stream;
                let mut connection = TcpStream::connect(address).await?;
                connection.write_all(&request).await?;
                connection.read(&mut [0]).await
            };
            runtime.spawn(tokio::time::timeout(CANCEL_TIMEOUT, cancel));
        }
    }
}

fn field(error: &ErrorResponseBody, kind: u8) -> Option<String> {
    let found = error.fields().find(|field| Ok(field.type_() == kind)).ok()??;
    Some(String::from_utf8_lossy(found.value_bytes()).into_owned())
}

/// The message of an error.
pub(super) fn refusal(error: &ErrorResponseBody) -> String {
    format!("the server answered: {}", field(error, b'M').unwrap_or_else(|| "an error".into()))
}

pub(super) fn not_postgres() -> io::Error {
    io::Error::other("the server does not speak the PostgreSQL protocol; check the port")
}

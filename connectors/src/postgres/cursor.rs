//! A source that reads the rows of a query once, through a cursor. Its text is their JSON lines.

use super::config::PostgresConfig;
use super::connection::{PostgresConnection, Transaction};
use super::json::RowUse;
use super::login::connect;
use crate::access::Resource;
use crate::connector::{OpenConnectorSource, SourceHooks, SourceSetup, SourceUnits};
use crate::error::{OpenError, ReadError};
use crate::file::{ByteBlock, NextBlock};
use crate::io_threads::block_on;
use crate::poll::TEXT_LIMIT_BYTES;
use crate::text::{LineFormat, TextSource, TextUnit};
use std::io;
use std::time::Duration;

/// Each fetch takes as many rows as have had this size.
const FETCH_BYTES: usize = 1 << 20;
const FIRST_ROWS: usize = 16;

#[derive(Debug)]
pub(super) struct StreamQuery {
    pub(super) config: PostgresConfig,
    pub(super) sql: String,
    pub(super) connect_timeout: Duration,
}

struct QueryCursor {
    query: StreamQuery,
    connection: Option<PostgresConnection>,
    rows: usize,
    offset: u64,
    /// The bytes that an earlier run has read.
    start: u64,
}

impl SourceSetup for StreamQuery {
    fn describe(&self) -> String {
        self.config.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.login.resources()
    }

    fn units(&self) -> SourceUnits<'_> {
        SourceUnits::Whole
    }

    fn open(self: Box<Self>, position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.config.check()?;
        let words: Vec<String> = self.sql.split_whitespace().map(str::to_lowercase).collect();
        let is_unordered = !words.windows(2).any(|pair| pair == ["order", "by"]);
        if position > 0 && is_unordered {
            (hooks.notice)(
                "warning: the query runs again, and the rows that were read before are skipped by their position; \
                 without ORDER BY, rows may be repeated or missed",
            );
        }
        let path = self.describe().into();
        let mut cursor = QueryCursor { query: *self, connection: None, rows: FIRST_ROWS, offset: 0, start: position };
        let read =
            move || block_on(cursor.next()).flatten().map_err(|error| ReadError { path: Clone::clone(&path), error });
        let text = TextSource::start(TextUnit::Bytes(Some(LineFormat::Jsonl)), hooks, read);
        let mut text = text.map_err(OpenError::Spawn)?;
        text.is_unordered = is_unordered;
        Ok(OpenConnectorSource::Text(text))
    }
}

impl StreamQuery {
    async fn declare(&self) -> io::Result<PostgresConnection> {
        let connecting = tokio::time::timeout(self.connect_timeout, connect(&self.config, TEXT_LIMIT_BYTES));
        let mut connection = connecting.await?.map_err(io::Error::other)?;
        let mut transaction = Transaction::default();
        // By default, the server optimizes a cursor for its first rows.
        let declaration = format!("DECLARE rarog NO SCROLL CURSOR FOR {}", self.sql);
        for sql in ["BEGIN READ ONLY", "SET LOCAL cursor_tuple_fraction = 1", &declaration] {
            transaction.prepare(sql)?;
            transaction.execute([])?;
        }
        connection.commit(transaction).await?.map_err(|rejected| io::Error::other(rejected.message))?;
        Ok(connection)
    }
}

impl QueryCursor {
    async fn next(&mut self) -> io::Result<NextBlock> {
        let changed =
            || io::Error::other("the query returns other rows than before the checkpoint; start without state");
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.query.declare().await?,
        };
        loop {
            let lines = connection.query(&format!("FETCH {} FROM rarog", self.rows), RowUse::Stream).await?;
            let lines = lines.map_err(|rejected| io::Error::other(rejected.message))?;
            if lines.is_empty() {
                connection.close().await;
                return if self.offset < self.start { Err(changed()) } else { Ok(NextBlock::End) };
            }
            self.rows = (self.rows * FETCH_BYTES / lines.len()).clamp(1, 4 * self.rows);
            let offset = self.offset.max(self.start);
            let known = (offset - self.offset) as usize;
            self.offset += lines.len() as u64;
            if known.checked_sub(1).and_then(|last| lines.get(last)).is_some_and(|byte| *byte != b'\n') {
                return Err(changed());
            }
            if known < lines.len() {
                self.connection = Some(connection);
                return Ok(NextBlock::Block(ByteBlock { offset, bytes: lines[known..].to_vec() }));
            }
        }
    }
}

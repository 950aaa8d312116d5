//! A source that reads the rows of a query once, through a cursor. Its text is their JSON lines.
//!
//! After a restart or a lost connection, the query runs again, and continues after the rows that were read last.

use super::config::PostgresConfig;
use super::connection::{PostgresConnection, QueryRejected, Transaction};
use super::json::{OUTPUT_SETTINGS, RowUse};
use super::login::connect;
use crate::access::Resource;
use crate::connector::{
    ConnectionError, ConnectionState, Incident, IncidentHook, OpenConnectorSource, SourceHooks, SourceSetup,
    SourceUnits,
};
use crate::error::{OpenError, ReadError, TransportError};
use crate::io_threads::block_on;
use crate::poll::TEXT_LIMIT_BYTES;
use crate::reconnect::{Attempts, Interruption, StateCell};
use crate::text::{ByteBlock, LastRows, LineFormat, NextBlock, TextSource, TextUnit};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Each fetch takes as many rows as have had this size.
const FETCH_BYTES: usize = 1 << 20;
const FIRST_ROWS: usize = 16;
const SEARCH_PASSES: usize = 4;

#[derive(Debug)]
pub(super) struct StreamQuery {
    config: PostgresConfig,
    sql: String,
    /// The limit of one attempt to connect.
    timeout: Duration,
    connect_timeout: Option<Duration>,
    /// Empty at the start, and for a position of 0.4.0.
    last_rows: LastRows,
}

struct QueryCursor {
    query: StreamQuery,
    connection: Option<PostgresConnection>,
    attempts: Attempts,
    state: Arc<StateCell>,
    incident: IncidentHook,
    rows: usize,
    /// The bytes of the result that were read.
    offset: u64,
}

impl SourceSetup for StreamQuery {
    fn describe(&self) -> String {
        self.config.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.login.resources()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.connect_timeout = timeout;
    }

    fn resume_after(&mut self, rows: &LastRows) {
        self.last_rows = rows.clone();
    }

    fn units(&self) -> SourceUnits<'_> {
        SourceUnits::Whole
    }

    fn open(self: Box<Self>, position: u64, mut hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.config.check()?;
        let is_unordered = self.is_unordered();
        let path = self.describe().into();
        let state = Arc::new(StateCell::new(std::mem::replace(&mut hooks.state, Box::new(|_| ()))));
        let mut cursor = QueryCursor {
            attempts: Attempts::new(&self.config, self.connect_timeout),
            query: *self,
            connection: None,
            state: state.clone(),
            incident: hooks.incident.clone(),
            rows: FIRST_ROWS,
            offset: position,
        };
        let read =
            move || block_on(cursor.next()).flatten().map_err(|error| ReadError { path: Clone::clone(&path), error });
        let text = TextSource::start(TextUnit::Bytes(Some(LineFormat::Jsonl)), hooks, read);
        let mut text = text.map_err(OpenError::Spawn)?;
        text.is_unordered = is_unordered;
        text.connection = Some(state);
        Ok(OpenConnectorSource::Text(text))
    }
}

fn unusable(reason: impl ToString) -> Interruption {
    Interruption::Permanent(ConnectionError::Unusable(reason.to_string()))
}

fn answered<T>(answer: io::Result<Result<T, QueryRejected>>) -> Result<T, Interruption> {
    // Connection errors, conflicts with recovery, and a shutdown or restart.
    let is_temporary = |sqlstate: &str| ["08", "40", "57P"].iter().any(|class| sqlstate.starts_with(class));
    match answer {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(rejected)) if is_temporary(&rejected.sqlstate) => Err(Interruption::Retry(rejected.message)),
        Ok(Err(rejected)) => Err(unusable(rejected.message)),
        Err(error) if error.get_ref().is_some_and(|cause| cause.is::<TransportError>()) => Err(unusable(error)),
        Err(error) => Err(Interruption::Retry(error.to_string())),
    }
}

impl StreamQuery {
    pub(super) fn new(config: PostgresConfig, sql: String, timeout: Duration) -> StreamQuery {
        StreamQuery { config, sql, timeout, connect_timeout: None, last_rows: LastRows::from_offset(0) }
    }

    fn is_unordered(&self) -> bool {
        let words: Vec<String> = self.sql.split_whitespace().map(str::to_lowercase).collect();
        !words.windows(2).any(|pair| pair == ["order", "by"])
    }
}

impl QueryCursor {
    /// Returns [`NextBlock::Idle`] after a failed attempt, so that the thread ends with its reader.
    async fn next(&mut self) -> io::Result<NextBlock> {
        match self.read().await {
            Ok(lines) if lines.is_empty() => Ok(NextBlock::End),
            Ok(lines) => {
                let offset = self.offset;
                self.offset += lines.len() as u64;
                self.query.last_rows.advance(&lines);
                Ok(NextBlock::Block(ByteBlock { offset, bytes: lines.into() }))
            }
            Err(Interruption::Permanent(error)) => Err(io::Error::other(error)),
            Err(interruption) => {
                let retries = self.state.retry(&mut self.attempts, interruption).await;
                if retries { Ok(NextBlock::Idle) } else { Err(io::Error::other("the server cannot be reached")) }
            }
        }
    }

    async fn read(&mut self) -> Result<Bytes, Interruption> {
        let (mut connection, mut lines) = match self.connection.take() {
            Some(connection) => (connection, Bytes::new()),
            None => self.resume().await?,
        };
        self.state.set(ConnectionState::Connected);
        if lines.is_empty() {
            lines = self.fetch(&mut connection).await?;
        }
        if lines.is_empty() {
            connection.close().await;
        } else {
            self.connection = Some(connection);
        }
        Ok(lines)
    }

    async fn declare(&mut self) -> Result<PostgresConnection, Interruption> {
        let connecting = async { Ok(connect(&self.query.config, TEXT_LIMIT_BYTES).await?) };
        let mut connection = self.attempts.within(self.query.timeout, connecting).await?;
        self.attempts.connected();
        let mut transaction = Transaction::default();
        let settings = [
            // By default, the server optimizes a cursor for its first rows.
            ("cursor_tuple_fraction", "1"),
            // The transaction is idle under backpressure.
            ("idle_in_transaction_session_timeout", "0"),
        ];
        let mut statements = vec!["BEGIN READ ONLY".to_owned()];
        statements
            .extend(settings.iter().chain(&OUTPUT_SETTINGS).map(|(name, value)| format!("SET LOCAL {name} = {value}")));
        statements.push(format!("DECLARE rarog NO SCROLL CURSOR FOR {}", self.query.sql));
        for sql in &statements {
            transaction.prepare(sql).map_err(unusable)?;
            transaction.execute([]).map_err(unusable)?;
        }
        answered(connection.commit(transaction).await)?;
        Ok(connection)
    }

    async fn fetch(&mut self, connection: &mut PostgresConnection) -> Result<Bytes, Interruption> {
        let lines = answered(connection.query(&format!("FETCH {} FROM rarog", self.rows), RowUse::Stream).await)?;
        if !lines.is_empty() {
            self.rows = (self.rows * FETCH_BYTES / lines.len()).clamp(1, 4 * self.rows);
        }
        Ok(lines)
    }

    /// Runs the query up to the rows that were read last, and returns the fetched lines after them.
    async fn resume(&mut self) -> Result<(PostgresConnection, Bytes), Interruption> {
        if self.offset == 0 {
            return Ok((self.declare().await?, Bytes::new()));
        }
        let incident = self.incident.clone();
        let warn = |text: &str| incident(Incident::InputGap(format!("the query runs again{text}")));
        let is_searchable = !self.query.is_unordered() && !self.query.last_rows.is_empty();
        let mut checksum = if is_searchable { self.query.last_rows.checksum } else { None };
        // Earlier rows may be deleted between two passes.
        for pass in 0..SEARCH_PASSES {
            let mut connection = self.declare().await?;
            let mut elsewhere = Vec::new();
            if let Some(rest) = self.skip(&mut connection, checksum, &mut elsewhere).await? {
                if self.query.is_unordered() {
                    warn(" and skips as many rows as were read; without ORDER BY, rows may be repeated or missed");
                } else if is_searchable && !elsewhere.is_empty() {
                    warn(", and its rows are not unique, so a deletion may have skipped some; select a unique column");
                }
                return Ok((connection, rest));
            }
            connection.close().await;
            let [offset] = elsewhere[..] else { break };
            if !is_searchable {
                break;
            }
            checksum = None;
            if pass == 0 {
                warn(
                    ", and continues after the rows that were read last; earlier rows have changed, and rows that were \
                     added before them are not read",
                );
            }
            self.offset = offset;
        }
        Err(unusable("the query returns other rows than before, so it cannot continue; start without state"))
    }

    /// Returns `None` unless the last rows end at the offset, and all rows up to there have the `checksum`. `elsewhere` gets
    /// up to two offsets at which the last rows end otherwise.
    async fn skip(
        &mut self,
        connection: &mut PostgresConnection,
        checksum: Option<u64>,
        elsewhere: &mut Vec<u64>,
    ) -> Result<Option<Bytes>, Interruption> {
        let mut seen = LastRows::from_offset(0);
        let mut offset = 0;
        loop {
            let mut lines = self.fetch(connection).await?;
            if lines.is_empty() {
                return Ok(None);
            }
            while let Some(end) = lines.iter().position(|byte| *byte == b'\n') {
                seen.advance(&lines.split_to(end + 1));
                offset += end as u64 + 1;
                if !seen.ends_like(&self.query.last_rows) {
                    continue;
                }
                if offset == self.offset && (checksum.is_none() || checksum == seen.checksum) {
                    self.query.last_rows = seen;
                    return Ok(Some(lines));
                }
                if elsewhere.len() < 2 {
                    elsewhere.push(offset);
                }
            }
        }
    }
}

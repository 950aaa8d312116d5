//! Read queries: key lookups on pooled connections, and full table fetches on a new connection each time.

use super::config::PostgresConfig;
use super::connection::PostgresConnection;
use super::json::RowUse;
use super::login::connect;
use crate::access::Resource;
use crate::connector::SourceHooks;
use crate::error::{OpenError, TransportError};
use crate::failure_log::TroubleHook;
use crate::poll::repeat::{self, SERVER_REFRESH, TableOrigin};
use crate::poll::{PollSetup, PolledSource, PolledText, TEXT_LIMIT_BYTES};
use crate::request::attempt::{KeyAnswer, KeyServer, json_object};
use crate::request::{OnOutage, RESPONSE_LIMIT_BYTES, RequestClient, RequestError, RequestSetup, queue};
use crate::server_login::transport_error;
use crate::text::LineFormat;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct KeyQuery {
    pub(super) config: PostgresConfig,
    pub(super) sql: String,
    pub(super) concurrency: usize,
}

impl RequestSetup for KeyQuery {
    fn describe(&self) -> String {
        self.config.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.login.resources()
    }

    fn open(
        self: Box<Self>,
        timeout: Duration,
        on_outage: OnOutage,
        trouble: TroubleHook,
    ) -> Result<Box<dyn RequestClient>, OpenError> {
        self.config.check()?;
        let concurrency = self.concurrency;
        queue::start(*self, concurrency, timeout, on_outage, trouble)
    }
}

impl KeyServer for KeyQuery {
    type Connection = PostgresConnection;

    async fn connect(&self) -> Result<PostgresConnection, TransportError> {
        connect(&self.config, RESPONSE_LIMIT_BYTES).await
    }

    async fn look_up(&self, connection: &mut PostgresConnection, key: &str) -> Result<KeyAnswer, TransportError> {
        Ok(match connection.query(&self.sql, RowUse::Lookup(key)).await.map_err(transport_error)? {
            Ok(line) if line.is_empty() => Err(RequestError::NotFound),
            Ok(line) => json_object(&line),
            // The classes of connection errors, rollbacks, lacking resources, and shutdowns.
            Err(rejected) if ["08", "40", "53", "57"].iter().any(|class| rejected.sqlstate.starts_with(class)) => {
                Err(RequestError::unavailable(rejected.message))
            }
            Err(rejected) => Err(RequestError::Failed(rejected.message)),
        })
    }
}

#[derive(Debug)]
pub(super) struct TableQuery {
    pub(super) config: PostgresConfig,
    pub(super) sql: String,
    pub(super) time_limit: Duration,
}

impl PollSetup for TableQuery {
    fn describe(&self) -> String {
        self.config.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.config.login.resources()
    }

    fn open(
        self: Box<Self>,
        refresh: Option<Duration>,
        hooks: SourceHooks,
    ) -> Result<Box<dyn PolledSource>, OpenError> {
        self.config.check()?;
        let time_limit = self.time_limit;
        repeat::start(*self, refresh.unwrap_or(SERVER_REFRESH), time_limit, hooks)
    }
}

impl TableOrigin for TableQuery {
    async fn fetch(&mut self) -> Result<Option<PolledText>, TransportError> {
        let mut connection = connect(&self.config, TEXT_LIMIT_BYTES).await?;
        let rows = connection.query(&self.sql, RowUse::Table).await.map_err(transport_error)?;
        connection.close().await;
        let bytes = rows.map_err(|rejected| TransportError::Rejected(rejected.message))?;
        let text = PolledText { bytes, format: Some(LineFormat::Jsonl) };
        Ok(Some(if text.bytes.is_empty() { PolledText::no_rows() } else { text }))
    }
}

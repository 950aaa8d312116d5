//! Exactly once: each transaction also records the tag of its last output (docs/adr/0022-postgres-outputs.md).
//!
//! Invariant: a transaction commits only if the stored position is the one that its writer knows.

use super::connection::{PostgresConnection, Transaction};
use super::target::{columns_of, execute, select};
use crate::message::Output;
use crate::once::{WrittenPosition, position};
use crate::reconnect::Interruption;
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;
use std::io;

const TABLE: &str = "rarog_positions";
const DEFINITION: &str = "CREATE TABLE IF NOT EXISTS rarog_positions \
    (writer text PRIMARY KEY, position bigint NOT NULL, updated_at timestamptz NOT NULL DEFAULT now())";
/// Violates `NOT NULL`, and so aborts the transaction, if the stored position is not `$3`.
const ADVANCE: &str = "INSERT INTO rarog_positions AS p (writer, position) VALUES ($1, $2) ON CONFLICT (writer) \
    DO UPDATE SET position = CASE p.position WHEN $3 THEN excluded.position END, updated_at = now()";

/// Reads the position. Terminates any transaction that a predecessor left open, which would hold the row lock forever.
///
/// Returns whether the server has lost a transaction that it had confirmed.
pub(super) async fn load(
    written: &mut WrittenPosition,
    connection: &mut PostgresConnection,
) -> Result<bool, Interruption> {
    #[derive(Deserialize)]
    struct Stored {
        position: i64,
    }
    if columns_of(connection, TABLE).await?.is_empty() {
        execute(connection, DEFINITION).await?.map_err(|rejected| {
            let remedy = "grant CREATE on the schema, or set delivery: \"at_least_once\"";
            Interruption::Retry(format!("cannot create {TABLE}: {}; {remedy}", rejected.message))
        })?;
    }
    let own_row = format!("FROM {TABLE} WHERE writer = {}", escape_literal(written.writer.as_str()));
    let holder =
        format!("FROM pg_stat_activity WHERE usename = current_user AND backend_xid = (SELECT xmax {own_row})");
    // The previous writer is fenced even if it cannot be terminated.
    _ = execute(connection, &format!("SELECT pg_terminate_backend(pid) {holder}")).await?;
    let stored: Vec<Stored> = select(connection, &format!("SELECT position {own_row}")).await?;
    let position = stored.first().map_or(0, |stored| stored.position);
    if stored.is_empty() {
        let row = format!(
            "INSERT INTO {TABLE} VALUES ({}, 0) ON CONFLICT DO NOTHING",
            escape_literal(written.writer.as_str())
        );
        execute(connection, &row).await??;
    }
    Ok(std::mem::replace(&mut written.stored, position) > position)
}

/// Adds the first statement of the transaction that ends with `last`.
pub(super) fn advance(written: &mut WrittenPosition, last: &Output, transaction: &mut Transaction) -> io::Result<()> {
    written.attempt(last);
    transaction.prepare(ADVANCE)?;
    let values = [written.writer.as_str().into(), position(last).to_string(), written.stored.to_string()];
    transaction.execute(values.map(|text| Some(text.into())))
}

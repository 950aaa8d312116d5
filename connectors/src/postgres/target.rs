//! The target table of a `.to`: its configuration, and its columns in the database.

use super::connection::{PostgresConnection, QueryRejected, Transaction};
use super::json::RowUse;
use crate::connector::ConnectionError;
use crate::error::ConfigError;
use crate::reconnect::Interruption;
use crate::server_login::transport_error;
use crate::settings::{CHANGES, ConnectorSettings, FIELDS, FieldType, SettingValue};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The members that the engine adds to outputs, which need no column.
pub(super) const ENVELOPE: [&str; 4] = ["event_type", "timestamp", "_partition", "_revision"];
/// The SQLSTATE of an `ON CONFLICT` without a matching index.
const NO_UNIQUE_INDEX: &str = "42P10";

#[derive(Debug)]
pub(super) struct TableTarget {
    /// Identifies the target in outputs, which checkpoints store.
    pub(super) topic: Arc<str>,
    pub(super) name: String,
    pub(super) key: Vec<String>,
    /// The fields that every record has, even if it omits them as null.
    fields: Vec<(String, FieldType)>,
    /// Whether records are `{key, before, after}` changes. `fields` then describes the rows.
    pub(super) is_changes: bool,
    creates: bool,
}

/// How JSON values are written to a column.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum ColumnKind {
    Json,
    Integer,
    Array,
    Bytes,
    Timestamp,
    Date,
    Interval,
    Other,
}

#[derive(Debug, Deserialize)]
pub(super) struct TableColumn {
    pub(super) name: String,
    pub(super) kind: ColumnKind,
    has_default: bool,
    /// False for views, and for tables with rules or row security.
    copies: bool,
    /// Whether a record without this field sets it to null, instead of leaving it alone.
    #[serde(skip)]
    pub(super) is_always_written: bool,
}

/// A target with its columns as of this connection.
pub(super) struct OpenTable {
    pub(super) target: Arc<TableTarget>,
    pub(super) columns: Vec<TableColumn>,
    /// The columns of the key.
    pub(super) key: Vec<usize>,
}

pub(super) fn quoted_table(name: &str) -> String {
    name.split('.').map(escape_identifier).collect::<Vec<_>>().join(".")
}

fn quoted_list<'n>(names: impl Iterator<Item = &'n String>) -> String {
    names.map(|name| escape_identifier(name)).collect::<Vec<_>>().join(", ")
}

fn sql_type(ty: &FieldType) -> &'static str {
    match ty {
        FieldType::Bool => "boolean",
        FieldType::Int => "bigint",
        FieldType::Float => "double precision",
        FieldType::Text => "text",
        FieldType::Timestamp => "timestamptz",
        FieldType::Duration => "interval",
        FieldType::Array(_) | FieldType::Map(_) | FieldType::Struct(_) | FieldType::Other => "jsonb",
    }
}

impl TableTarget {
    pub(super) fn new(settings: &ConnectorSettings) -> Result<TableTarget, ConfigError> {
        let name = settings.text("table")?.ok_or_else(|| settings.invalid(".to needs a table: table: \"readings\""))?;
        let key: Vec<String> =
            settings.list("key")?.iter().flat_map(|key| key.split(',')).map(|name| name.trim().into()).collect();
        let fields =
            if let Some(SettingValue::Fields(fields)) = settings.get(FIELDS) { fields.clone() } else { Vec::new() };
        let is_changes = settings.flag(CHANGES)?;
        let creates = settings.flag("create")?;
        if is_changes && key.is_empty() {
            return Err(settings.invalid("changes need the columns that identify a row: key: [id]"));
        }
        if creates && fields.is_empty() {
            return Err(settings.invalid("create needs known fields: declare the event, or add a .select"));
        }
        let topic = match (is_changes, key.join(", ")) {
            (true, key) => format!("{name} (changes by {key})"),
            (false, key) if key.is_empty() => name.clone(),
            (false, key) => format!("{name} (by {key})"),
        };
        Ok(TableTarget { topic: topic.into(), name, key, fields, is_changes, creates })
    }

    /// Reads the columns, creating the table first if configured. A schema mismatch is a permanent failure.
    pub(super) async fn open(self: &Arc<Self>, connection: &mut PostgresConnection) -> Result<OpenTable, Interruption> {
        let unfit =
            |why: String| Interruption::Permanent(ConnectionError::Unusable(format!("table {}: {why}", self.name)));
        let mut columns = columns_of(connection, &self.name).await?;
        if columns.is_empty() && self.creates {
            execute(connection, &self.definition()).await??;
            columns = columns_of(connection, &self.name).await?;
        }
        if columns.is_empty() {
            return Err(unfit("it does not exist; names are case-sensitive, and create: true creates it".into()));
        }
        let mut table = OpenTable { target: self.clone(), columns, key: Vec::new() };
        for (name, _) in &self.fields {
            match table.column(name) {
                Some(column) => table.columns[column].is_always_written = true,
                None if ENVELOPE.contains(&&**name) => {}
                None => return Err(unfit(table.missing(name))),
            }
        }
        let key = self.key.iter().map(|name| table.column(name).ok_or_else(|| unfit(table.missing(name))));
        table.key = key.collect::<Result<_, _>>()?;
        if table.key.is_empty() {
            // Null is their default anyway, and rows with the same columns share a statement.
            for column in &mut table.columns {
                column.is_always_written |= !column.has_default;
            }
            return Ok(table);
        }
        let name = quoted_table(&self.name);
        let key = table.names(&table.key);
        let probe = format!("EXPLAIN INSERT INTO {name} DEFAULT VALUES ON CONFLICT ({key}) DO NOTHING");
        match execute(connection, &probe).await? {
            Err(rejected) if rejected.sqlstate == NO_UNIQUE_INDEX => {
                Err(unfit(format!("the key needs a unique index: CREATE UNIQUE INDEX ON {name} ({key})")))
            }
            _ => Ok(table),
        }
    }

    fn definition(&self) -> String {
        let is_added = |name: &str| {
            let is_wanted = self.key.iter().any(|key| key == name) || name == "timestamp" && !self.is_changes;
            is_wanted && self.fields.iter().all(|(field, _)| field != name)
        };
        let envelope = [("event_type", &FieldType::Text), ("timestamp", &FieldType::Timestamp)];
        let fields = self.fields.iter().map(|(name, ty)| (&**name, ty));
        let columns = envelope.into_iter().filter(|(name, _)| is_added(name)).chain(fields);
        let mut parts: Vec<_> =
            columns.map(|(name, ty)| format!("{} {}", escape_identifier(name), sql_type(ty))).collect();
        parts.extend((!self.key.is_empty()).then(|| format!("PRIMARY KEY ({})", quoted_list(self.key.iter()))));
        format!("CREATE TABLE IF NOT EXISTS {} ({})", quoted_table(&self.name), parts.join(", "))
    }
}

impl OpenTable {
    /// Finds the column of a field. PostgreSQL folds names to lower case unless they are quoted.
    pub(super) fn column(&self, field: &str) -> Option<usize> {
        let exact = self.columns.iter().position(|column| column.name == field);
        exact.or_else(|| self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(field)))
    }

    pub(super) fn missing(&self, field: &str) -> String {
        let known: Vec<&str> = self.columns.iter().map(|column| &*column.name).collect();
        format!(
            "there is no column {}; its columns are {}; add it, or rename or drop the field with .select",
            field.escape_debug(),
            known.join(", ")
        )
    }

    pub(super) async fn has_changed(&self, connection: &mut PostgresConnection) -> Result<bool, Interruption> {
        let now = columns_of(connection, &self.target.name).await?;
        Ok(now.iter().map(|column| &column.name).ne(self.columns.iter().map(|column| &column.name)))
    }

    /// Returns whether rows are sent by `COPY` instead of as parameters.
    pub(super) fn copies(&self) -> bool {
        self.key.is_empty() && self.columns.iter().all(|column| column.copies)
    }

    fn names(&self, columns: &[usize]) -> String {
        quoted_list(columns.iter().map(|column| &self.columns[*column].name))
    }

    /// Returns the statement that inserts or upserts these columns.
    pub(super) fn write_statement(&self, columns: &[usize]) -> String {
        let table = quoted_table(&self.target.name);
        let names = self.names(columns);
        if self.copies() {
            return format!("COPY {table} ({names}) FROM STDIN");
        }
        let values: Vec<String> = (1..=columns.len()).map(|number| format!("${number}")).collect();
        let insert = format!("INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE VALUES ({})", values.join(", "));
        let others = columns.iter().filter(|column| !self.key.contains(column));
        let updates: Vec<String> = others.map(|of| format!("{0} = excluded.{0}", self.names(&[*of]))).collect();
        match (self.names(&self.key), updates.join(", ")) {
            (key, _) if key.is_empty() => insert,
            (key, updates) if updates.is_empty() => format!("{insert} ON CONFLICT ({key}) DO NOTHING"),
            (key, updates) => format!("{insert} ON CONFLICT ({key}) DO UPDATE SET {updates}"),
        }
    }

    /// Returns the statement that deletes the row with a key.
    pub(super) fn delete_statement(&self) -> String {
        let conditions = self.key.iter().zip(1..).map(|(of, number)| format!("{} = ${number}", self.names(&[*of])));
        format!(
            "DELETE FROM {} WHERE {}",
            quoted_table(&self.target.name),
            conditions.collect::<Vec<_>>().join(" AND ")
        )
    }
}

/// Returns the writable columns of a table, or none if it does not exist.
pub(super) async fn columns_of(
    connection: &mut PostgresConnection,
    table: &str,
) -> Result<Vec<TableColumn>, Interruption> {
    let sql = format!(
        "SELECT attname AS name, atthasdef OR attidentity <> '' OR typdefault IS NOT NULL AS has_default,
            relkind IN ('r', 'p') AND NOT relrowsecurity AND NOT relhasrules AS copies,
            CASE WHEN typoutput IN ('json_out'::regproc, 'jsonb_out'::regproc) THEN 'json'
                WHEN typoutput IN ('int2out'::regproc, 'int4out'::regproc, 'int8out'::regproc) THEN 'integer'
                WHEN typoutput = 'byteaout'::regproc THEN 'bytes'
                WHEN typoutput IN ('timestamp_out'::regproc, 'timestamptz_out'::regproc) THEN 'timestamp'
                WHEN typoutput = 'date_out'::regproc THEN 'date'
                WHEN typoutput = 'interval_out'::regproc THEN 'interval'
                WHEN typcategory = 'A' THEN 'array' ELSE 'other' END AS kind
        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid JOIN pg_class c ON c.oid = attrelid
        WHERE attrelid = to_regclass({}) AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum",
        escape_literal(&quoted_table(table))
    );
    select(connection, &sql).await
}

pub(super) async fn select<T: DeserializeOwned>(
    connection: &mut PostgresConnection,
    sql: &str,
) -> Result<Vec<T>, Interruption> {
    let lines = connection.query(sql, RowUse::Table).await.map_err(transport_error)??;
    let rows = serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>();
    rows.map_err(|error| Interruption::Retry(format!("the server's answer is not that of PostgreSQL: {error}")))
}

pub(super) async fn execute(
    connection: &mut PostgresConnection,
    sql: &str,
) -> Result<Result<(), QueryRejected>, Interruption> {
    let mut transaction = Transaction::default();
    transaction.prepare(sql).and_then(|()| transaction.execute([])).map_err(transport_error)?;
    Ok(connection.commit(transaction).await.map_err(transport_error)?)
}

impl From<QueryRejected> for Interruption {
    fn from(rejected: QueryRejected) -> Interruption {
        Interruption::Retry(rejected.message)
    }
}

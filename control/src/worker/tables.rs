//! The tables and views of a pipeline, and their rows.

use super::LocalPipelines;
use super::inspection::LocalState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::types::{DeclaredTables, MAX_ROWS, RowPage, RowQuery, TableView};
use rarog_lang::check::suggestion::did_you_mean;
use rarog_lang::value::text::write_json;
use serde_json::{Map, Value};
use std::sync::Arc;

/// Rows per response if the query gives no limit.
const DEFAULT_ROWS: usize = 100;

/// A query for a table's rows.
#[derive(Clone, Debug)]
pub struct RowRequest {
    /// The table or view.
    pub table: Arc<str>,
    /// A key prefix, with each part as text.
    pub key: Vec<String>,
    /// The number of rows to skip, in key order.
    pub offset: usize,
    pub limit: usize,
}

/// The result of a query on a table snapshot.
#[derive(Clone, Debug)]
pub struct FoundRows {
    /// Each row is a map.
    pub rows: Vec<rarog_lang::value::Value>,
    /// The number of matches before limit and offset.
    pub total: usize,
    /// Whether the pipeline is still waiting for a table's initial load.
    pub is_loading: bool,
}

/// Returns a 404 error that suggests existing tables.
pub fn no_table(name: &str, known: &[TableView]) -> ApiError {
    let mut names: Vec<&str> = known.iter().map(|known| &*known.table).collect();
    names.sort_unstable();
    names.dedup();
    let all = || format!("available tables: {}", if names.is_empty() { "none".into() } else { names.join(", ") });
    let hint = did_you_mean(name, names.iter().copied()).unwrap_or_else(all);
    ApiError::new(StatusCode::NOT_FOUND, "table_not_found", format!("there is no table {name}; {hint}"))
}

fn tables(local: &dyn LocalPipelines, id: &str) -> Result<Vec<TableView>, ApiError> {
    let flow = local.observer().counts(&local.key(id)?).ok_or_else(ApiError::not_running)?;
    Ok(TableView::all(&flow.plan, None))
}

pub(super) async fn list(
    State(local): LocalState,
    PathParams(id): PathParams<String>,
) -> Result<Json<DeclaredTables>, ApiError> {
    Ok(Json(DeclaredTables { tables: tables(&*local, &id)? }))
}

pub(super) async fn rows(
    State(local): LocalState,
    PathParams((id, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<RowQuery>,
) -> Result<Json<RowPage>, ApiError> {
    let pipeline = local.key(&id)?;
    let known = tables(&*local, &id)?;
    let table = known.iter().find(|known| *known.table == name).ok_or_else(|| no_table(&name, &known))?;
    let limit = ApiError::check_limit(query.limit.unwrap_or(DEFAULT_ROWS), MAX_ROWS)?;
    let key = query.key.map(|key| key_parts(key, table.key.len())).unwrap_or_default();
    let request = RowRequest { table: table.table.clone(), key, offset: query.offset.unwrap_or(0), limit };
    let table = table.clone();
    let fetch = move || {
        let found = local.observer().rows(&pipeline, &request).ok_or_else(ApiError::not_running)?;
        let found = found.map_err(|reason| ApiError::bad_request(format!("table {name}: {reason}")))?;
        let rows = found.rows.iter().map(as_json).collect();
        Ok(Json(RowPage { table, loading: found.is_loading, total: found.total, rows }))
    };
    tokio::task::spawn_blocking(fetch).await.map_err(|_| ApiError::not_running())?
}

/// Parses the `key` parameter, which may be a JSON array if the table's key has several `parts`.
fn key_parts(key: String, parts: usize) -> Vec<String> {
    let text = |part: Value| part.as_str().map_or_else(|| part.to_string(), String::from);
    match serde_json::from_str::<Vec<Value>>(&key) {
        Ok(given) if parts > 1 => given.into_iter().map(text).collect(),
        _ => vec![key],
    }
}

/// Converts a row to JSON in the same way as outputs.
fn as_json(row: &rarog_lang::value::Value) -> Map<String, Value> {
    let mut text = String::new();
    write_json(&mut text, row);
    serde_json::from_str(&text).unwrap_or_else(|error| Map::from_iter([("@error".into(), error.to_string().into())]))
}

//! Tables and views.

use rarog_lang::plan::{Plan, TableField};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::sync::Arc;

/// The maximum number of rows in one response.
pub const MAX_ROWS: usize = 10_000;

/// The tables and views of a pipeline or group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tables")]
pub struct DeclaredTables {
    pub tables: Vec<TableView>,
}

/// The declaration of a table or view.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Table")]
pub struct TableView {
    pub table: Arc<str>,
    pub kind: TableViewKind,
    /// The fields of its key.
    pub key: Vec<Arc<str>>,
    pub fields: Vec<Arc<str>>,
    /// Coordinators only: the pipeline that declares it, or the replica that served the rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<Arc<str>>,
}

/// Whether rows are stored from events (`table`) or computed from tables (`view`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "TableKind")]
pub enum TableViewKind {
    Table,
    View,
}

impl fmt::Display for TableViewKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Query parameters that select rows.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct RowQuery {
    /// The key. For a composite key, its first part or a JSON array of its leading parts.
    pub key: Option<String>,
    /// Maximum number of rows; 100 by default.
    #[schemars(range(min = 1, max = MAX_ROWS))]
    pub limit: Option<usize>,
    /// Number of rows to skip, in key order.
    pub offset: Option<usize>,
    /// Coordinators only: the pipeline to query. By default, the first running one that has the table.
    pub pipeline: Option<String>,
}

/// Rows from a consistent snapshot of a table or view.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rows")]
pub struct RowPage {
    #[serde(flatten)]
    pub table: TableView,
    /// Whether the pipeline is still waiting for the initial rows of one of its tables.
    pub loading: bool,
    /// Number of matching rows, ignoring `limit` and `offset`.
    pub total: usize,
    pub rows: Vec<Map<String, Value>>,
}

impl TableView {
    /// Lists a plan's tables and views.
    pub fn all(plan: &Plan, pipeline: Option<&Arc<str>>) -> Vec<TableView> {
        let names = |fields: &[TableField]| fields.iter().map(|field| field.name.clone()).collect();
        let views = plan.tables().map(|(_, name, table)| TableView {
            table: name.clone(),
            kind: if table.is_view { TableViewKind::View } else { TableViewKind::Table },
            key: names(&table.key),
            fields: names(&table.fields),
            pipeline: pipeline.cloned(),
        });
        views.collect()
    }
}

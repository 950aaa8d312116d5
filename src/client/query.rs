//! `rarog query`: lists tables and views, and shows their rows.

use super::call::{ClusterClient, PIPELINES, segment};
use super::names;
use crate::args::QueryArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, aligned, print, table};
use rarog_api::types::{DeclaredTables, GroupView, LocalPipeline, RowPage, TableView};
use rarog_runtime::support::reporter::printable;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A table or a view.
#[derive(Serialize)]
struct ListedTable {
    group: String,
    table: String,
    kind: String,
    key: Vec<String>,
    fields: Vec<String>,
    pipeline: Option<String>,
    /// The REST path of its rows.
    #[serde(skip)]
    path: String,
}

impl ListedTable {
    fn new(view: TableView, group: String, path: String) -> ListedTable {
        let names = |names: &[Arc<str>]| names.iter().map(ToString::to_string).collect();
        ListedTable {
            group,
            table: view.table.to_string(),
            kind: view.kind.to_string(),
            key: names(&view.key),
            fields: names(&view.fields),
            pipeline: view.pipeline.as_deref().map(String::from),
            path,
        }
    }
}

#[derive(Serialize)]
struct ListedTables {
    tables: Vec<ListedTable>,
}

impl Document for ListedTables {
    const SCHEMA: &'static str = "rarog.tables/1";

    fn text(&self, _: Style) -> String {
        if self.tables.is_empty() {
            return "No tables or views. A program declares one: table Devices = DeviceInfo.key(device_id)\n".into();
        }
        let row = |of: &ListedTable| {
            [&of.group, &of.table, &of.kind, &of.key.join(", "), of.pipeline.as_ref().unwrap_or(&of.group)]
                .map(|cell| printable(cell).into_owned())
        };
        table(["GROUP", "NAME", "KIND", "KEY", "PIPELINE"], &self.tables.iter().map(row).collect::<Vec<_>>())
    }
}

#[derive(Serialize)]
struct ListedRows {
    #[serde(flatten)]
    of: ListedTable,
    loading: bool,
    total: usize,
    rows: Vec<Map<String, Value>>,
}

impl Document for ListedRows {
    const SCHEMA: &'static str = "rarog.query/1";

    fn text(&self, _: Style) -> String {
        // Rows of an undeclared event type can have additional fields.
        let others: BTreeSet<_> =
            self.rows.iter().flat_map(Map::keys).filter(|name| !self.of.fields.contains(name)).collect();
        let fields = || self.of.fields.iter().chain(others.iter().copied());
        let cell = |value: Option<&Value>| match value {
            None | Some(Value::Null) => "-".into(),
            Some(Value::String(text)) => printable(text).into_owned(),
            Some(other) => printable(&other.to_string()).into_owned(),
        };
        let rows: Vec<Vec<_>> =
            self.rows.iter().map(|row| fields().map(|name| cell(row.get(name))).collect()).collect();
        let head: Vec<_> = fields().map(|name| printable(name).into_owned()).collect();
        let more = format!("{} of {} rows; --limit and --offset show others\n", rows.len(), self.total);
        let notes = [
            (rows.len() < self.total, more.as_str()),
            (self.total == 0, "no rows\n"),
            (self.loading, "tables are still being loaded\n"),
        ];
        notes.iter().filter(|(holds, _)| *holds).fold(aligned(&head, &rows), |text, (_, note)| text + note)
    }
}

/// Runs the command. Returns `false` if a key was given and no row matches.
pub fn query(args: &QueryArgs) -> Result<bool, Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    if args.table.is_empty() {
        print(&ListedTables { tables: tables(&client, None)? }, args.json);
        return Ok(true);
    }
    let ListedTable { group, path, .. } = resolve_table(&client, &args.table.join("/"), args.pipeline.as_deref())?;
    let key = match args.key.as_slice() {
        [] => None,
        [only] => Some(only.clone()),
        parts => Some(json!(parts).to_string()),
    };
    let params = [
        ("key", key),
        ("pipeline", args.pipeline.clone()),
        ("limit", Some(args.limit.to_string())),
        ("offset", Some(args.offset.to_string())),
    ];
    let params: Vec<_> =
        params.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", segment(&value?)))).collect();
    let RowPage { table, loading, total, rows } = client.get(&format!("{path}?{}", params.join("&")))?;
    let answer = ListedRows { of: ListedTable::new(table, group, path), loading, total, rows };
    print(&answer, args.json);
    Ok(args.key.is_empty() || answer.total > 0)
}

/// Resolves `NAME` or `GROUP/NAME` to a table.
fn resolve_table(client: &ClusterClient, text: &str, pipeline: Option<&str>) -> Result<ListedTable, Failure> {
    let (group, name) = text.rsplit_once('/').map_or((None, text), |(group, name)| (Some(group), name));
    let group = group.or(pipeline.filter(|_| client.targets_worker()).map(names::base));
    let (mut found, others): (Vec<_>, Vec<_>) = tables(client, group)?.into_iter().partition(|of| of.table == name);
    found.dedup_by(|a, b| a.path == b.path);
    if found.len() > 1 {
        let names: Vec<_> = found.iter().map(|of| format!("{}/{name}", of.group)).collect();
        return Err(Failure::usage(format!("there are several tables {name}: specify one of {}", names.join(", "))));
    }
    found.pop().ok_or_else(|| {
        names::unknown("table or view", name, others.iter().map(|of| of.table.as_str()).collect::<BTreeSet<_>>())
    })
}

/// Lists the tables of one group, or of all groups.
fn tables(client: &ClusterClient, group: Option<&str>) -> Result<Vec<ListedTable>, Failure> {
    let of_group = |group: GroupView| (group.name, format!("/api/v1/groups/{}", group.id));
    let of_pipeline = |of: LocalPipeline| (of.name, format!("{PIPELINES}/{}", of.id));
    let owners: Vec<(String, String)> = match (group, client.targets_worker()) {
        (Some(name), true) => vec![(name.into(), names::resolve_one(client, name)?.path)],
        (Some(name), false) => vec![of_group(names::group(client, name)?)],
        (None, true) => client.pipelines()?.into_iter().map(of_pipeline).collect(),
        (None, false) => client.groups()?.into_iter().map(of_group).collect(),
    };
    let mut tables = Vec::new();
    for (group, path) in owners {
        let listed = client.find::<DeclaredTables>(&format!("{path}/tables"))?.into_iter().flat_map(|list| list.tables);
        tables.extend(listed.map(|view| {
            let path = format!("{path}/tables/{}", segment(&view.table));
            ListedTable::new(view, group.clone(), path)
        }));
    }
    Ok(tables)
}

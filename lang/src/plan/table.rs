//! Tables, views, and the operators that read them or ask servers.
//!
//! ```text
//! Input ──► Table ──┬──► View ──► Table ──► Changes ──► …
//!                   └──────────────────┐
//! Input ───────────────────────────► Lookup ──► Enrich ──► …
//! ```
//! Readers take rows out of a table itself: the columns of its node are for those who look into a pipeline.

use super::{Aggregate, Expr, InputId, JoinKind, Key, LayoutId, Node, NodeId, Op, Plan, Subscription};
use crate::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The member of an event that is for tables alone: the name of one, or `""` for all that read it.
pub const TABLE_MEMBER: &str = "@table";
/// The member of an event that is no row, but a [`TableCommand`].
pub const CHANGE_MEMBER: &str = "@change";
/// What `.enrich` adds beside the fields that it is asked for.
pub const ENRICH_FIELDS: [&str; 2] = ["enrich_status", "enrich_latency_ms"];

/// What a record asks of a table, if it is no plain row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableCommand {
    /// Take it as a row that has not always been there, even if it is the first of its key.
    Update,
    /// Remove the row of its key.
    Delete,
    /// All rows follow that the table is to have.
    Begin,
    /// Take those that have come since, and remove all others.
    End,
    /// Take those that have come since; some may be missing.
    Merge,
}

impl TableCommand {
    /// As [`CHANGE_MEMBER`] says it.
    pub fn name(self) -> &'static str {
        match self {
            TableCommand::Update => "update",
            TableCommand::Delete => "delete",
            TableCommand::Begin => "begin",
            TableCommand::End => "end",
            TableCommand::Merge => "merge",
        }
    }

    /// The one of this name.
    pub fn named(name: &str) -> Option<TableCommand> {
        [TableCommand::Update, TableCommand::Delete, TableCommand::Begin, TableCommand::End, TableCommand::Merge]
            .into_iter()
            .find(|of| of.name() == name)
    }
}

/// Rows by key, with versions by event time. Expressions are over the input's layout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Table {
    /// What tells rows apart.
    pub key: Vec<TableField>,
    /// The fields that are known.
    pub fields: Vec<TableField>,
    /// A map with fields that are not known, if there may be some.
    pub others: Option<Expr>,
    /// Those of them that the program reads. They belong to rows even if records have them beside `data`.
    pub read_others: Vec<TableField>,
    /// See [`TABLE_MEMBER`].
    pub addressee: Option<Expr>,
    /// The name of a [`TableCommand`], or null.
    pub command: Option<Expr>,
    /// Records for which it is not true are ignored.
    pub condition: Option<Expr>,
    /// True if a record removes the row of its key.
    pub deletes: Option<Expr>,
    /// How long a row lasts, ns.
    pub ttl: Option<i64>,
    /// How far behind the watermark versions are kept, ns; `None`: the default.
    pub history: Option<i64>,
    /// Does it hold the result of a view? Then changes count in the order in which they come, and null is a key.
    pub is_view: bool,
}

/// A field of a row, or a part of its key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableField {
    pub name: Arc<str>,
    /// Static type.
    pub ty: Type,
    pub value: Expr,
}

/// What a `.from` has that stands in a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableSubscription {
    pub table: Arc<str>,
    /// How long lookups wait for its first rows at the most, ns.
    pub load: i64,
    /// How often all rows are fetched, ns; `None`: as the kind of connector has it.
    pub refresh: Option<i64>,
}

/// Where a column comes from. Numbers of rows: the inputs of a view; of changes 0 is `after` and 1 `before`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ColumnSource {
    /// This column of the first input.
    Input(u32),
    /// A field of a row.
    Field(u32, Arc<str>),
    /// A row as a map.
    Row(u32),
    /// A part of the key of a row.
    KeyPart(u32, u32),
    /// The key of a change: its only part, or a map of several.
    Key,
    /// One of [`Enrich::fields`], and behind them of [`ENRICH_FIELDS`].
    Answer(u32),
}

impl ColumnSource {
    /// The number of the row that it is taken of.
    pub fn row(&self) -> Option<u32> {
        match self {
            ColumnSource::Field(row, _) | ColumnSource::Row(row) | ColumnSource::KeyPart(row, _) => Some(*row),
            ColumnSource::Input(_) | ColumnSource::Key | ColumnSource::Answer(_) => None,
        }
    }
}

/// The columns of a node that adds fields to records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ColumnSources {
    /// One per column of its layout.
    pub sources: Vec<ColumnSource>,
    /// If records are needed whole: the columns that are added to them.
    pub whole: Option<Vec<u32>>,
}

/// `.lookup`: the records of its first input, each with a row of the table that is its second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lookup {
    /// For each part of the table's key its value, over the first input's layout.
    pub key: Vec<Expr>,
    /// What else `on:` asks, over the node's own layout.
    pub residual: Option<Expr>,
    /// Do records without a row go on?
    pub outer: bool,
    /// What records wait for.
    pub wait: LookupWait,
    pub columns: ColumnSources,
}

/// What records wait for before they are looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LookupWait {
    /// Nothing: they go on to clocks for each key, which would not wait with them.
    Nothing,
    /// That tables are loaded.
    Load,
    /// That the watermark has passed them, too.
    Watermark,
}

/// A view over the tables that are its inputs. Its records are upserts and deletes for the table behind it: the columns of the
/// last step, and a [`TableCommand`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// Which unmatched rows are kept.
    pub kind: JoinKind,
    /// Of rows that are joined.
    pub joined: LayoutId,
    /// The columns of that.
    pub columns: ColumnSources,
    /// Own condition of each input.
    pub conditions: Vec<Option<Expr>>,
    /// Values that are equal, each with the input that it is made of.
    pub equalities: Vec<[(u32, Expr); 2]>,
    /// What becomes of joined rows; each with the layout behind it.
    pub steps: Vec<(ViewStep, LayoutId)>,
    /// The columns of the last step that tell its rows apart.
    pub key: Vec<u32>,
}

/// An operator of a view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ViewStep {
    /// `where`, `having`
    Filter(Expr),
    /// `select`
    Project(Vec<Expr>),
    /// `group_by` with `aggregate`; `distinct`. With each key its static type.
    Aggregate(Vec<(Key, Type)>, Aggregate),
}

/// The table that is its input, as a stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Changes {
    /// `.every`, ns: what has changed in such an interval comes together at its end.
    pub every: Option<i64>,
    /// Are the records all rows, and not the changes?
    pub snapshots: bool,
    pub columns: ColumnSources,
}

/// `.enrich`: records with what a server answers for their keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Enrich {
    /// Index into [`Plan::connectors`].
    pub connector: u32,
    /// Over the input's layout.
    pub key: Expr,
    /// What is taken of an answer.
    pub fields: Vec<Arc<str>>,
    /// How long an answer is used again, ns; 0: not at all.
    pub cache_ttl: i64,
    /// ns
    pub timeout: i64,
    /// The value of all fields without an answer; `None`: the record is a dead letter.
    pub fallback: Option<Expr>,
    pub columns: ColumnSources,
}

impl Op {
    /// Where the columns come from, if it adds fields to records or makes them of rows.
    pub fn column_sources(&self) -> Option<&ColumnSources> {
        match self {
            Op::Lookup(Lookup { columns, .. })
            | Op::Changes(Changes { columns, .. })
            | Op::Enrich(Enrich { columns, .. }) => Some(columns),
            _ => None,
        }
    }

    /// The column of its first input that such an operator passes on as one of its own.
    pub fn passed_column(&self, column: u32) -> Option<u32> {
        match self.column_sources()?.sources.get(column as usize)? {
            ColumnSource::Input(column) => Some(*column),
            _ => None,
        }
    }
}

impl Plan {
    /// Its tables and views: node, name, and what it holds.
    pub fn tables(&self) -> impl Iterator<Item = (NodeId, &Arc<str>, &Table)> {
        (0..).zip(&self.nodes).filter_map(|(id, node)| match &node.op {
            Op::Table(table) => Some((id, &self.streams[node.stream as usize].name, table)),
            _ => None,
        })
    }

    /// The `.from` of a table, with their numbers.
    pub fn subscriptions_of_table(&self, table: NodeId) -> impl Iterator<Item = (u32, &Subscription)> {
        let name = &self.streams[self.nodes[table as usize].stream as usize].name;
        (0..).zip(&self.subscriptions).filter(move |(_, of)| of.table.as_ref().is_some_and(|of| of.table == *name))
    }

    /// The event type whose records are the rows of a table, unless a stream or a view makes them.
    pub fn input_of_table(&self, table: NodeId) -> Option<InputId> {
        let mut node = &self.nodes[table as usize];
        loop {
            node = &self.nodes[*node.inputs.first()? as usize];
            match node.op {
                Op::Input(input) => return Some(input),
                Op::Filter(_) => {}
                _ => return None,
            }
        }
    }

    /// In a live run with so many sources, those whose clocks count for an input (`None`: for timers); empty: all of them.
    pub fn sources_of(&self, input: Option<InputId>, sources: usize) -> Vec<u32> {
        let named = input.map_or(&[][..], |input| &self.inputs[input as usize].subscriptions);
        if !named.is_empty() || self.table_sources.is_empty() {
            return named.to_vec();
        }
        (0..).take(sources).filter(|source| !self.table_sources.contains(source)).collect()
    }

    /// Is it the filter that keeps from streams what is for tables alone?
    pub fn leaves_out_table_records(&self, node: &Node) -> bool {
        let Op::Filter(Expr::IsNull(value)) = &node.op else { return false };
        let Expr::Column(column) = **value else { return false };
        let column = &self.layouts[node.layout as usize].columns[column as usize];
        column.hidden && *column.name == *TABLE_MEMBER
    }

    /// Why several replicas cannot run it because of its tables, and the way out. Each has to have all rows.
    pub fn why_tables_need_one_replica(&self) -> Option<String> {
        if let Some(node) = self.nodes.iter().find(|node| matches!(node.op, Op::Changes(_))) {
            let stream = &self.streams[node.stream as usize].name;
            return Some(format!("each replica would put out all changes of stream {stream}; give one replica"));
        }
        let mut tables = self.tables().filter(|(.., table)| !table.is_view);
        tables.find_map(|(node, name, _)| {
            let Some((_, own)) = self.subscriptions_of_table(node).next() else {
                return Some(format!(
                    "each replica would have a part of table {name}; give the table a .from, or give one replica"
                ));
            };
            let is_read = self.inputs.iter().any(|input| input.event == own.event && !input.tables_only);
            is_read.then(|| {
                format!(
                    "each replica gets all of {} for table {name}, and a stream reads these events, too; give one replica",
                    own.event
                )
            })
        })
    }
}

impl Table {
    /// A key as `.changes()` and queries show it: its only part, or a map of all.
    pub fn shown_key(&self, mut parts: Vec<Value>) -> Value {
        match parts.len() {
            1 => parts.swap_remove(0),
            _ => Value::Map(Arc::new(self.key.iter().map(|part| part.name.clone()).zip(parts).collect())),
        }
    }
}

//! Tables, views, and the operators that read them or query external servers.
//!
//! ```text
//! Input ──► Table ──┬──► View ──► Table ──► Changes ──► …
//!                   └──────────────────┐
//! Input ───────────────────────────► Lookup ──► Enrich ──► …
//! ```
//! Readers access the rows of a table directly. The columns of its node exist only for pipeline inspection.

use super::{Aggregate, Expr, InputId, JoinKind, Key, LayoutId, Node, NodeId, Op, Plan, Remember, Subscription};
use crate::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The event member that addresses an event to tables only. It holds a table name, or `""` for all tables that read the
/// event.
pub const TABLE_MEMBER: &str = "@table";
/// The event member that holds a [`TableCommand`].
pub const CHANGE_MEMBER: &str = "@change";
/// The event member that marks `data` as a complete row: its members are exactly the fields, whatever their names.
pub const ROW_MEMBER: &str = "@row";
/// The fields that `.enrich` adds to the requested ones.
pub const ENRICH_FIELDS: [&str; 2] = ["enrich_status", "enrich_latency_ms"];

/// An operation on a table other than a plain upsert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableCommand {
    /// Upserts a row that is not valid retroactively, even if it is the first row of its key.
    Update,
    /// Deletes the row with the record's key.
    Delete,
    /// Deletes all rows.
    Clear,
    /// Begins a full refresh: the complete contents of the table follow.
    Begin,
    /// Ends a refresh: applies the rows received since `Begin` and deletes all others.
    End,
    /// Ends a possibly incomplete refresh: applies the rows received since `Begin` and keeps the others.
    Merge,
}

impl TableCommand {
    /// Returns the command's name in [`CHANGE_MEMBER`].
    pub fn name(self) -> &'static str {
        match self {
            TableCommand::Update => "update",
            TableCommand::Delete => "delete",
            TableCommand::Clear => "clear",
            TableCommand::Begin => "begin",
            TableCommand::End => "end",
            TableCommand::Merge => "merge",
        }
    }

    /// Parses a command name.
    pub fn named(name: &str) -> Option<TableCommand> {
        use TableCommand::{Begin, Clear, Delete, End, Merge, Update};
        [Update, Delete, Clear, Begin, End, Merge].into_iter().find(|of| of.name() == name)
    }
}

/// Keyed rows, versioned by event time. Expressions are evaluated on the input layout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Table {
    /// The primary key.
    pub key: Vec<TableField>,
    /// The statically known fields.
    pub fields: Vec<TableField>,
    /// A map of the remaining fields, if records can have any.
    pub others: Option<Expr>,
    /// The remaining fields that the program reads. They belong to the row even if a record has them outside `data`.
    pub read_others: Vec<TableField>,
    /// See [`TABLE_MEMBER`].
    pub addressee: Option<Expr>,
    /// The name of a [`TableCommand`], or null.
    pub command: Option<Expr>,
    /// Records that do not satisfy this condition are ignored.
    pub condition: Option<Expr>,
    /// Evaluates to true if a record deletes the row with its key.
    pub deletes: Option<Expr>,
    /// Evaluates to true if a record deletes all rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clears: Option<Expr>,
    /// Time to live of a row in ns.
    pub ttl: Option<i64>,
    /// How far behind the watermark versions are retained, in ns. `None` selects the default.
    pub history: Option<i64>,
    /// Whether the table holds the result of a view. If so, changes apply in arrival order and null is a valid key.
    pub is_view: bool,
}

/// A field of a row, or a part of its key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableField {
    pub name: Arc<str>,
    pub ty: Type,
    pub value: Expr,
}

/// The settings of a `.from` in a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableSubscription {
    pub table: Arc<str>,
    /// Maximum time in ns that lookups wait for the initial load. `None` waits until it has ended.
    pub load: Option<i64>,
    /// Interval between full refreshes in ns. `None` selects the default of the connector kind.
    pub refresh: Option<i64>,
}

/// The source of a column. Row numbers are input indices in a view; in a change, 0 is `after` and 1 is `before`.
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
    /// The key of a change: its only part, or a map of its parts.
    Key,
    /// An index into [`Enrich::fields`] followed by [`ENRICH_FIELDS`].
    Answer(u32),
    /// An index into [`Remember::items`] or [`Alarm::FIELDS`](super::Alarm::FIELDS).
    Item(u32),
}

impl ColumnSource {
    /// Returns the number of the row that the column is taken from.
    pub fn row(&self) -> Option<u32> {
        match self {
            ColumnSource::Field(row, _) | ColumnSource::Row(row) | ColumnSource::KeyPart(row, _) => Some(*row),
            ColumnSource::Input(_) | ColumnSource::Key | ColumnSource::Answer(_) | ColumnSource::Item(_) => None,
        }
    }
}

/// The columns of a node that adds fields to records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ColumnSources {
    /// One per column of its layout.
    pub sources: Vec<ColumnSource>,
    /// The columns to add to whole records, if those are needed.
    pub whole: Option<Vec<u32>>,
}

/// `.lookup`: extends each record of the first input with a row of the second input, a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lookup {
    /// An expression for each part of the table's key, evaluated on the first input's layout.
    pub key: Vec<Expr>,
    /// Set if any number of rows can match. `key` then has the values of these row fields instead, which may be none, and
    /// `residual` is the whole condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<Vec<Arc<str>>>,
    /// The rest of the `on:` condition, evaluated on the node's own layout.
    pub residual: Option<Expr>,
    /// Whether records without a matching row are kept.
    pub outer: bool,
    pub wait: LookupWait,
    pub columns: ColumnSources,
}

/// What records wait for before they are looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LookupWait {
    /// Nothing. The records feed per-key clocks, which would keep advancing while they wait.
    Nothing,
    /// The initial load of the tables.
    Load,
    /// The initial load, and the watermark passing the record.
    Watermark,
}

/// A view over its input tables. It emits upserts and deletes for the downstream table: the columns of the last step,
/// plus a [`TableCommand`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// Which unmatched rows are kept.
    pub kind: JoinKind,
    /// Layout of the joined rows.
    pub joined: LayoutId,
    /// The sources of the columns in `joined`.
    pub columns: ColumnSources,
    /// Filter condition of each input.
    pub conditions: Vec<Option<Expr>>,
    /// Equi-join conditions, as pairs of (input, expression).
    pub equalities: Vec<[(u32, Expr); 2]>,
    /// The operators applied to the joined rows, each with its output layout.
    pub steps: Vec<(ViewStep, LayoutId)>,
    /// The columns of the last step that form the primary key.
    pub key: Vec<u32>,
}

/// An operator of a view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ViewStep {
    /// `where`, `having`
    Filter(Expr),
    /// `select`
    Project(Vec<Expr>),
    /// `group_by` with `aggregate`, or `distinct`. Each key has its static type.
    Aggregate(Vec<(Key, Type)>, Aggregate),
}

/// Converts the input table into a stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Changes {
    /// The interval of `.every` in ns. The changes within an interval are emitted together at its end.
    pub every: Option<i64>,
    /// Whether to emit all rows instead of the changes.
    pub snapshots: bool,
    pub columns: ColumnSources,
}

/// `.enrich`: extends records with a server's response for their key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Enrich {
    /// Index into [`Plan::connectors`].
    pub connector: u32,
    /// The request key, evaluated on the input layout.
    pub key: Expr,
    /// The fields to take from a response.
    pub fields: Vec<Arc<str>>,
    /// How long a response is cached, in ns. 0 disables the cache.
    pub cache_ttl: i64,
    /// Request timeout in ns.
    pub timeout: i64,
    /// The value of all fields if there is no response. With `None`, the record becomes a dead letter.
    pub fallback: Option<Expr>,
    pub columns: ColumnSources,
}

/// `.score`: extends records with the outputs of a model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Score {
    /// The ONNX file as a `data:` URL.
    pub model: Arc<str>,
    /// Evaluated on the input layout.
    pub inputs: Vec<Expr>,
    /// The names of the outputs for `classes`, or else of the model's last outputs. [`ColumnSource::Answer`] indexes
    /// all its outputs, named or not.
    pub outputs: Vec<Arc<str>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<String>,
    /// Whether null inputs are passed to the model as missing values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing: bool,
    pub columns: ColumnSources,
}

impl Op {
    /// Returns the column sources of an operator that adds fields to records or builds records from rows.
    pub fn column_sources(&self) -> Option<&ColumnSources> {
        match self {
            Op::Lookup(Lookup { columns, .. })
            | Op::Changes(Changes { columns, .. })
            | Op::Remember(Remember { columns, .. })
            | Op::Score(Score { columns, .. })
            | Op::Enrich(Enrich { columns, .. }) => Some(columns),
            Op::Alarm(alarm) => Some(&alarm.columns),
            _ => None,
        }
    }

    pub(crate) fn column_sources_mut(&mut self) -> Option<&mut ColumnSources> {
        match self {
            Op::Lookup(Lookup { columns, .. })
            | Op::Changes(Changes { columns, .. })
            | Op::Remember(Remember { columns, .. })
            | Op::Score(Score { columns, .. })
            | Op::Enrich(Enrich { columns, .. }) => Some(columns),
            Op::Alarm(alarm) => Some(&mut alarm.columns),
            _ => None,
        }
    }

    /// Returns the column of the first input that such an operator passes through as `column`.
    pub fn passed_column(&self, column: u32) -> Option<u32> {
        match self.column_sources()?.sources.get(column as usize)? {
            ColumnSource::Input(column) => Some(*column),
            _ => None,
        }
    }
}

impl Plan {
    /// Returns the node, name and definition of each table and view.
    pub fn tables(&self) -> impl Iterator<Item = (NodeId, &Arc<str>, &Table)> {
        (0..).zip(&self.nodes).filter_map(|(id, node)| match &node.op {
            Op::Table(table) => Some((id, &self.streams[node.stream as usize].name, &**table)),
            _ => None,
        })
    }

    /// Returns the `.from` subscriptions of a table with their indices.
    pub fn subscriptions_of_table(&self, table: NodeId) -> impl Iterator<Item = (u32, &Subscription)> {
        let name = &self.streams[self.nodes[table as usize].stream as usize].name;
        (0..).zip(&self.subscriptions).filter(move |(_, of)| of.table.as_ref().is_some_and(|of| of.table == *name))
    }

    /// Returns the input that feeds a table directly, or `None` if a stream or a view feeds it.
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

    /// Returns whether a table receives the records of `input`, directly or through streams.
    pub fn feeds_table(&self, input: InputId) -> bool {
        self.ops_up_to_tables(input).any(|op| matches!(op, Op::Table(_)))
    }

    /// Returns whether tables are the only operators that use the event time of `input`. That time may then be a
    /// business date in the future.
    pub fn is_time_only_a_version(&self, input: InputId) -> bool {
        let mut timed = self.ops_up_to_tables(input).filter(|op| op.uses_watermark());
        self.feeds_table(input) && timed.all(|op| matches!(op, Op::Table(_)))
    }

    /// The operators downstream of an input, without the readers of its tables.
    fn ops_up_to_tables(&self, input: InputId) -> impl Iterator<Item = &Op> {
        let mut reached = BTreeSet::new();
        for (id, node) in (0..).zip(&self.nodes) {
            let passes =
                |from: &NodeId| reached.contains(from) && !matches!(self.nodes[*from as usize].op, Op::Table(_));
            if matches!(node.op, Op::Input(of) if of == input) || node.inputs.iter().any(passes) {
                reached.insert(id);
            }
        }
        reached.into_iter().map(|node| &self.nodes[node as usize].op)
    }

    /// Returns the sources whose clocks apply to `input` (`None` for timers) in a live run with `sources` sources. An
    /// empty list means all of them.
    pub fn sources_of(&self, input: Option<InputId>, sources: usize) -> Vec<u32> {
        let named = input.map_or(&[][..], |input| &self.inputs[input as usize].subscriptions);
        let has_commands = || self.inputs.iter().any(|input| input.commands_only);
        if !named.is_empty() || self.table_sources.is_empty() && !has_commands() {
            return named.to_vec();
        }
        let has_only_commands = |source: &u32| {
            let mut readers = self.inputs.iter().filter(|input| input.subscriptions.contains(source)).peekable();
            readers.peek().is_some() && readers.all(|input| input.commands_only)
        };
        (0..)
            .take(sources)
            .filter(|source| !self.table_sources.contains(source) && !has_only_commands(source))
            .collect()
    }

    /// Returns whether `node` is the filter that hides table-only events from streams.
    pub fn filters_table_records(&self, node: &Node) -> bool {
        let Op::Filter(Expr::IsNull(value)) = &node.op else { return false };
        let Expr::Column(column) = **value else { return false };
        let column = &self.layouts[node.layout as usize].columns[column as usize];
        column.hidden && *column.name == *TABLE_MEMBER
    }
}

impl Table {
    /// Returns a key as `.changes()` and queries show it: its only part, or a map of its parts.
    pub fn shown_key(&self, mut parts: Vec<Value>) -> Value {
        match parts.len() {
            1 => parts.swap_remove(0),
            _ => Value::Map(Arc::new(self.key.iter().map(|part| part.name.clone()).zip(parts).collect())),
        }
    }
}

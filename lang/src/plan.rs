//! The plan: a checked program as an owned, serialisable graph that knows nothing of the engine that will run it.
//!
//! ```text
//! Input(SensorReading) ──► Filter ──► Window ──► Project ──► Emit
//!        layout 0            0           1          2          2
//! ```
//! Nodes stand in topological order (inputs before readers; within that, in the order of the text). Each node has an
//! output *layout*: the columns that something downstream reads, found by the checker while it resolved names. Filters
//! share their input's layout. Nothing in here has to be rediscovered later: keys, bounds, delays and the fields that
//! are read are all said.

mod aggregate_function;
mod division;
mod emission;
mod join_key;
mod key_clock;
mod operator;
mod subscription;
mod table;
mod window;

pub use aggregate_function::{
    AggregateFn, AggregateMemory, AggregateName, AggregateParameter, AggregateProperties, ParameterKind,
};
pub use division::{ReplicaDivision, StateDivision};
pub use join_key::{EquivalenceClass, equivalence_classes, join_key};
pub use key_clock::{KeyClock, KeyClockOperator};
pub use operator::{
    Distribution, EventName, Op, OperatorKind, OperatorProperties, PartitionKey, ResultOrder, StateKind,
    TimeDependence, TopicPart,
};
pub use subscription::{Input, MessageForm, MessageFormat, MessageProperty, Subscription, UntypedMessage};
pub use table::{
    CHANGE_MEMBER, Changes, ColumnSource, ColumnSources, ENRICH_FIELDS, Enrich, Lookup, LookupWait, TABLE_MEMBER,
    Table, TableCommand, TableField, TableSubscription, View, ViewStep,
};
pub use window::{Calendar, DAY, Period, Window};

pub use crate::ast::{BinOp, JoinKind, UnOp};
pub use crate::eval::written_time::{TimeNotation, TimeUnit};
use crate::span::Span;
use crate::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Version of this data structure; a reader refuses others.
pub const PLAN_VERSION: u32 = 1;

/// The parameter of an output that says how often it may arrive after a crash, and its values.
pub const DELIVERY: &str = "delivery";
/// See [`DELIVERY`].
pub const AT_LEAST_ONCE: &str = "at_least_once";
/// See [`DELIVERY`].
pub const EXACTLY_ONCE: &str = "exactly_once";

/// Index into [`Plan::nodes`].
pub type NodeId = u32;
/// Index into [`Plan::layouts`].
pub type LayoutId = u32;
/// Index into [`Plan::streams`].
pub type StreamId = u32;
/// Index into [`Plan::inputs`].
pub type InputId = u32;

/// A whole program.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// [`PLAN_VERSION`].
    pub version: u32,
    /// Declared connectors (and those of the cluster that are used).
    pub connectors: Vec<Connector>,
    /// One per `.from`.
    pub subscriptions: Vec<Subscription>,
    /// Event types that come from outside: those that are read (each has an [`Op::Input`] node), and declared ones that
    /// are not (none, with an empty layout): their records are checked, too, and move the clock.
    pub inputs: Vec<Input>,
    /// Record layouts.
    pub layouts: Vec<Layout>,
    /// Operators.
    pub nodes: Vec<Node>,
    /// Streams, tables and views in the order of the text.
    pub streams: Vec<Stream>,
    /// User functions that are called.
    pub functions: Vec<Function>,
    /// What a record is if neither itself nor a topic says it: the only event type that is read.
    #[serde(default)]
    pub untyped_event: Option<Arc<str>>,
    /// Clocks for the values of keys; operators that none of them names go by the watermark of their stream.
    #[serde(default)]
    pub key_clocks: Vec<KeyClock>,
    /// The group of the pipeline that runs it. Tables of one name and group share their memory within a process.
    #[serde(skip)]
    pub group: Option<Arc<str>>,
    /// In a live run, the sources that only tables read. They do not move the clocks of events that have no `.from`.
    #[serde(skip)]
    pub table_sources: Vec<u32>,
}

impl Plan {
    /// Does a kill without a checkpoint lose something of earlier records that later results need?
    pub fn remembers_records(&self) -> bool {
        self.nodes.iter().any(|node| node.op.remembers_records())
    }

    /// Does it hold outputs in checkpoints until they have arrived, so that they arrive once?
    pub fn delivers_once(&self) -> bool {
        self.nodes.iter().any(|node| {
            let Op::Send { connector, params, .. } = &node.op else { return false };
            let of_connector = self.connectors.get(*connector as usize).map_or(&[][..], |connector| &connector.params);
            let delivery = params.iter().chain(of_connector).find(|(name, _)| **name == *DELIVERY);
            delivery.is_some_and(|(_, value)| matches!(value, Value::Str(text) if **text == *EXACTLY_ONCE))
        })
    }

    /// Does somebody have to store its checkpoints?
    pub fn needs_checkpoints(&self) -> bool {
        self.remembers_records() || self.delivers_once()
    }

    /// Does anything go by the clocks of single sources?
    pub fn needs_source_clocks(&self) -> bool {
        self.nodes.iter().any(|node| node.op.properties().time != TimeDependence::Timeless)
    }

    /// Does anything that the records of an input reach go by event time?
    pub fn needs_event_time(&self, input: InputId) -> bool {
        let mut reached = vec![false; self.nodes.len()];
        self.nodes.iter().enumerate().any(|(id, node)| {
            let begins = matches!(node.op, Op::Input(of) if of == input);
            reached[id] = begins || node.inputs.iter().any(|source| reached[*source as usize]);
            reached[id] && node.op.properties().time != TimeDependence::Timeless
        })
    }

    /// The event type that the records of a node have, if all have one and the plan says it.
    pub fn event_of(&self, node: NodeId) -> Option<&Arc<str>> {
        let mut node = &self.nodes[node as usize];
        loop {
            match node.op.properties().event {
                EventName::OfSource(input) => return Some(&self.inputs[input as usize].event),
                EventName::OfInput => node = &self.nodes[*node.inputs.first()? as usize],
                EventName::Given(event) => return Some(event),
                EventName::OfRecord => return None,
            }
        }
    }
}

/// `connector C = kind(…)`; a cluster's connector has the same form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Connector {
    pub name: Arc<str>,
    /// `mqtt`, `file`, `console`, …
    pub kind: Arc<str>,
    /// Constant parameters.
    pub params: Vec<(Arc<str>, Value)>,
}

/// What a record carries between two nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Layout {
    /// Columns in order. For a closed record these are all its fields.
    pub columns: Vec<ColumnDef>,
    /// An open record has more fields than the columns that are read (it came from outside unchanged).
    pub open: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnDef {
    /// Field name.
    pub name: Arc<str>,
    /// Static type; `Any` is decided batch by batch.
    pub ty: Type,
    /// Is a null kept in outputs (the item is the literal `null`)?
    pub keep_null: bool,
    /// Is it readable but not a field of the record (`window_start`, `window_end`, `match_*`, an item hidden from outputs)?
    pub hidden: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stream {
    pub name: Arc<str>,
    /// Its last node: what readers of the stream read.
    pub node: NodeId,
    /// Its watermark w = min over these of (clock of the input type's sources - delay).
    pub clock: Vec<ClockTerm>,
    /// Does it have an output (`emit`, `to`, `process`) or a reader?
    pub used: bool,
    /// Place of its name.
    pub span: Span,
}

/// A term of a stream's watermark. A timer counts like a source that follows all the others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClockTerm {
    /// The input; `None`: all sources (timers).
    pub input: Option<InputId>,
    /// Sum of `out_of_order` on the (longest) way from there to this stream, its own included, ns ≥ 0.
    pub delay: i64,
}

/// A node of the graph.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub op: Op,
    /// Nodes it reads; `Merge`, `Join` and `Sequence` have several.
    pub inputs: Vec<NodeId>,
    /// Layout of its records.
    pub layout: LayoutId,
    /// The stream in whose text it stands (for `Input`: the first reader).
    pub stream: StreamId,
    /// Where its operator stands in the text.
    pub span: Span,
}

/// An input of a merge.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Branch {
    /// Index into the node's `inputs`.
    pub input: u32,
    /// Over the input's layout.
    pub condition: Option<Expr>,
    /// For each column of the merge's layout the column of the input, if it has it.
    pub columns: Vec<Option<u32>>,
}

/// A part of an alert's message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AlertPart {
    /// Literal text.
    Text(Arc<str>),
    /// `{f}`
    Field(Expr),
}

/// A key of `partition_by`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Key {
    /// Its name in results.
    pub name: Arc<str>,
    /// Value over the input layout.
    pub value: Expr,
}

/// What `.aggregate` computes. Its layout: columns of the output in order (keys, items, `_partition`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aggregate {
    /// Every call of an aggregate function.
    pub calls: Vec<AggregateCall>,
    /// One expression per column of the node's layout, over [`Expr::Aggregate`], [`Expr::Key`], [`Expr::Partition`],
    /// [`Expr::WindowStart`], [`Expr::WindowEnd`], [`Expr::Revision`], [`Expr::EventTime`].
    pub items: Vec<Expr>,
}

/// A call of an aggregate function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AggregateCall {
    pub function: AggregateFn,
    /// Its argument over the input layout; `count()` has none.
    pub argument: Option<Expr>,
}

/// A join (section 11).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// Which unmatched records are kept.
    pub kind: JoinKind,
    /// Name of each input, by which its fields are prefixed in the record as a whole.
    pub names: Vec<Arc<str>>,
    /// Own condition of each input, over its layout.
    pub conditions: Vec<Option<Expr>>,
    /// Equalities between inputs that all rows obey: for each, the inputs that it is between and the value over each one's
    /// layout ([`Expr::Column`]). Hash keys; an equality with null holds for nobody.
    pub equalities: Vec<Vec<(u32, Expr)>>,
    /// What else `.on` asks, over [`Expr::Of`] (input, column of its layout); [`Expr::EventTime`] is the row's, and
    /// [`Capture::Record`] of an input its record as a map.
    pub residual: Option<Expr>,
    /// ns
    pub window: i64,
    /// One per column of the node's layout, over the same; the columns of an input without a record are null.
    pub items: Vec<Expr>,
    /// Does anything need the rows as whole records (all `input_f`, in order)? An input's fields are those of its whole record
    /// if its layout is open, else its visible columns. If no input is open, the fields are columns instead.
    pub whole: bool,
}

/// A sequence or pattern (section 10).
///
/// Captured records lie in *slots*, which all alternatives share: members of the same name have one slot. A record that is
/// being tried is read by [`Expr::Column`] over the layout of its input, captured ones by [`Expr::Of`] (slot, column of the
/// slot: the last record, null if there is none) and [`Expr::Captured`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sequence {
    /// Alternatives of a top-level OR, each a list of elements.
    pub alternatives: Vec<Vec<Element>>,
    /// `.not(N where …)`
    pub nots: Vec<SequenceEvent>,
    /// What is kept of captured records.
    pub slots: Vec<Slot>,
    /// Keys in the order of the text.
    pub key: Vec<SequenceKey>,
    /// ns
    pub within: Option<i64>,
    pub mode: SelectionStrategy,
    /// `.each()`
    pub each: bool,
    /// `.max_runs`
    pub max_runs: u64,
    /// `.after_match`; `None`: a match uses up nothing.
    #[serde(default)]
    pub skip: Option<MatchSkip>,
    /// One per column of the node's layout, evaluated at a match: over [`Expr::Of`], [`Expr::Captured`], [`Expr::Key`],
    /// [`Expr::Partition`], [`Expr::MatchStart`] and [`Expr::EventTime`], which is the match's end.
    pub items: Vec<Expr>,
    /// Does anything need the matches as whole records (`alias_f` of all slots that are whole, `_count_alias`, keys,
    /// `_partition`)? If no input is open, the fields are columns instead.
    pub whole: bool,
}

impl Sequence {
    /// The events of all steps that capture.
    pub fn captures(&self) -> impl Iterator<Item = &SequenceEvent> {
        self.alternatives.iter().flatten().flat_map(|element| match element {
            Element::Event(event) => std::slice::from_ref(event),
            Element::And(events) | Element::Or(events) => events.as_slice(),
            Element::Absence(_) => &[],
        })
    }

    /// The slots whose records are parts of the match as a whole.
    pub fn parts(&self) -> &[Slot] {
        let members = self.captures().filter_map(|event| event.member.as_ref());
        let first = members.map(|member| member.slot as usize).min();
        &self.slots[..first.unwrap_or(self.slots.len())]
    }
}

/// Where captured records of one name lie.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Slot {
    /// Alias, or type: what its fields are prefixed with in the record as a whole.
    pub name: Arc<str>,
    /// Its columns: those that conditions and items read.
    pub columns: Vec<ColumnDef>,
    /// Is each record kept as a map, too ([`Capture::Record`], [`Capture::Records`], [`Sequence::whole`])?
    pub whole: bool,
    /// Does it hold several records?
    pub many: bool,
}

/// A key of a sequence, evaluated on every record that takes part.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SequenceKey {
    /// Its name in results.
    pub name: Arc<str>,
    /// Its value, for each input of the node over that input's layout.
    pub values: Vec<Expr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SelectionStrategy {
    /// Skip till next match.
    Next,
    /// `.strict()`
    Strict,
    /// `.skip_till_any()`
    Any,
}

/// Where the next match may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MatchSkip {
    /// Behind the last event of the match.
    PastLast,
    /// Behind its first event.
    ToNext,
    /// At the first event of a slot.
    ToFirst(u32),
    /// At the last one.
    ToLast(u32),
}

/// An element of a sequence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Element {
    /// One event, or a Kleene run of it.
    Event(SequenceEvent),
    /// `not X`
    Absence(SequenceEvent),
    /// `A AND B` in any order.
    And(Vec<SequenceEvent>),
    /// `A OR B`
    Or(Vec<SequenceEvent>),
}

/// What takes one record in a sequence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SequenceEvent {
    /// Index into the node's `inputs`.
    pub input: u32,
    /// Where the record goes; of an absence: nowhere, and this says nothing.
    pub slot: u32,
    /// For each column of the slot the column of the input, if it has it.
    pub columns: Vec<Option<u32>>,
    /// Where the record goes, too: of a member of an OR that has a name of its own beside that of the whole.
    #[serde(default)]
    pub member: Option<MemberSlot>,
    /// Least number of records: 0 or 1.
    pub min: u32,
    /// Are more taken?
    pub many: bool,
    /// The part of the condition that reads the record alone, over [`Expr::Column`].
    pub filter: Option<Expr>,
    /// Parts of the condition that compare a value of the record ([`Expr::Column`]) for equality with one of what was
    /// captured before ([`Expr::Of`], [`Expr::Captured`]).
    pub equalities: Vec<(Expr, Expr)>,
    /// What is left of the condition, over both.
    pub condition: Option<Expr>,
    /// Step limit, ns.
    pub within: Option<i64>,
    /// `.increasing(f)` (true), `.decreasing(f)`: the column of the slot.
    pub monotone: Vec<(bool, u32)>,
    /// `print` and `log` behind the step, for each record that it captures; expressions as in `condition`.
    pub notes: Vec<Note>,
}

/// The slot of a member of an OR, behind those of all steps. Its fields are none of the match as a whole.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberSlot {
    /// Its number.
    pub slot: u32,
    /// As in [`SequenceEvent`].
    pub columns: Vec<Option<u32>>,
}

/// What is said of a captured record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Note {
    /// `print(e…)`; empty: the record.
    Print(Vec<Expr>),
    /// `log(level:, message:, data:)`
    Log {
        /// `error warn info debug trace`
        level: Arc<str>,
        /// Text.
        message: Option<Expr>,
        data: Option<Expr>,
    },
}

/// A user function. Locals live in numbered slots of its frame; parameters come first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Function {
    pub name: Arc<str>,
    /// Name and declared type of each parameter; arguments are converted as event fields are, a misfit is null.
    pub params: Vec<(Arc<str>, Type)>,
    /// Declared result type, converted likewise.
    pub ret: Type,
    /// Frame size.
    pub slots: u32,
    /// Statements. The value is `return`'s, or the last statement's.
    pub body: Vec<Stmt>,
}

/// A statement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Stmt {
    /// `let`/`var`, `:=`: store in a slot after conversion to the type.
    Set(u32, Type, Expr),
    /// Arms in order, then `else`.
    If(Vec<(Expr, Vec<Stmt>)>, Vec<Stmt>),
    /// `for slot in e`
    For(u32, Expr, Vec<Stmt>),
    /// `while e`
    While(Expr, Vec<Stmt>),
    /// `return`
    Return(Option<Expr>),
    /// `break`
    Break,
    /// `continue`
    Continue,
    /// `emit X(items)`: null items are left out unless they are the literal null.
    Emit(Arc<str>, Vec<(Arc<str>, Expr)>),
    /// Value of the last statement, or evaluated for nothing.
    Expr(Expr),
}

/// An expression: names resolved, constants folded, named arguments in order, declared conversions explicit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Expr {
    /// A constant.
    Const(Value),
    /// A column of the layout.
    Column(u32),
    /// A column of the record of an input (join) or of the last captured record of a slot (sequence).
    Of(u32, u32),
    /// A slot of the frame (parameter, local, lambda parameter). An expression outside a function has a frame, too.
    Local(u32),
    /// The record as a map.
    Record,
    EventTime,
    EventType,
    /// Start of the window that is being reported.
    WindowStart,
    WindowEnd,
    /// How often the window had fired before this result, null if it is the first.
    Revision,
    /// Result of call i of the aggregate.
    Aggregate(u32),
    /// Key i of the aggregate.
    Key(u32),
    /// The keys' texts joined by `|`, null as `default`.
    Partition,
    /// Unary operator.
    Unary(UnOp, Box<Expr>),
    /// Binary operator.
    Binary(BinOp, Box<Expr>, Box<Expr>),
    /// `and`
    And(Box<Expr>, Box<Expr>),
    /// `or`
    Or(Box<Expr>, Box<Expr>),
    /// `??`
    Coalesce(Box<Expr>, Box<Expr>),
    /// `in`; `not in` is `Not(In)`.
    In(Box<Expr>, Box<Expr>),
    /// `is null`, `== null`.
    IsNull(Box<Expr>),
    /// `a..b`; true: b included.
    Range(bool, Box<Expr>, Box<Expr>),
    /// `if c then a else b`
    If(Box<Expr>, Box<Expr>, Box<Expr>),
    /// `[a, b]`
    Array(Vec<Expr>),
    /// `{k: v}`
    Map(Vec<(Arc<str>, Expr)>),
    /// `a[i]`
    Index(Box<Expr>, Box<Expr>),
    /// `a[i:j]`
    Slice(Box<Expr>, Option<Box<Expr>>, Option<Box<Expr>>),
    /// `m.k` of a value
    Member(Box<Expr>, Arc<str>),
    /// A built-in function; higher-order ones have a [`Expr::Lambda`] as last argument.
    Call(Builtin, Vec<Expr>),
    /// A user function, all arguments in the order of its parameters.
    CallFn(u32, Vec<Expr>),
    /// Parameters' slots and body; only as an argument of `map filter any all`, or called by [`Expr::Apply`].
    Lambda(Vec<u32>, Box<Body>),
    /// A lambda bound by `let` and called: its parameters' slots and body, and the arguments.
    Apply(Vec<u32>, Box<Body>, Vec<Expr>),
    /// Conversion to a declared type; a misfit is null.
    Convert(Type, Box<Expr>),
    /// Something of the captured records of a slot (sequence), or of the record of an input (join: [`Capture::Record`] only).
    Captured(u32, Capture),
    /// Sequences only: time of the first captured record of a match.
    MatchStart,
}

/// What is read of the captured records of a slot; columns are the slot's.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Capture {
    /// `b.len`, `b.count`, `count(b)`
    Count,
    /// All records as an array of maps.
    Records,
    /// Column of the first record.
    First(u32),
    /// Column of the last record.
    Last(u32),
    /// Column of the record before the one that is tried, or null: `prev(b).f`
    Previous(u32),
    /// Column of record i, counted as in `a[i]`: negative from the end, null beyond it.
    At(u32, Box<Expr>),
    /// Time of the last record.
    Time,
    /// The only or last record as a map, or null.
    Record,
    /// An aggregate over the records; [`Expr::Of`] (this slot, column) inside reads the record.
    Aggregate(Box<AggregateCall>),
}

/// Body of a lambda.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    /// An expression.
    Expr(Expr),
    /// Statements; the value is as a function's.
    Block(Vec<Stmt>),
}

/// Built-in functions (docs/language.md), one variant per name that has a meaning of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Builtin {
    Abs,
    Sqrt,
    Ln,
    Log10,
    Exp,
    Sin,
    Cos,
    Tan,
    Floor,
    Ceil,
    Round,
    Pow,
    Min,
    Max,
    Clamp,
    Len,
    Reverse,
    First,
    Last,
    Push,
    Pop,
    Sort,
    Unique,
    Sum,
    Avg,
    Contains,
    Get,
    Set,
    Keys,
    Values,
    RangeFn,
    MapFn,
    FilterFn,
    AnyFn,
    AllFn,
    Trim,
    Lower,
    Upper,
    StartsWith,
    EndsWith,
    Split,
    Replace,
    Substring,
    Join,
    Concat,
    ToString,
    ToInt,
    ToFloat,
    ToTimestamp,
    Seconds,
    Millis,
    TypeOf,
    IsNull,
    IsInt,
    IsFloat,
    IsString,
    IsBool,
    IsArray,
    IsMap,
    Coalesce,
    IfNull,
}

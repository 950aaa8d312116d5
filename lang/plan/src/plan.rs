//! The plan: a checked program as an owned, serializable graph that is independent of the engine that runs it.
//!
//! ```text
//! Input(SensorReading) ──► Filter ──► Window ──► Project ──► Emit
//!        layout 0            0           1          2          2
//! ```
//! Nodes are in topological order, with ties broken by source order. Each node has an output *layout*: the columns that
//! are read downstream, as determined by the checker during name resolution. A filter shares the layout of its input.
//! Keys, bounds, delays and accessed fields are all explicit, so later stages never have to infer them.

mod absence;
mod aggregate;
mod aggregate_function;
mod alarm;
mod definitions;
mod disorder;
mod division;
mod emission;
mod expr;
mod expr_operator;
mod held;
mod join_key;
mod key_clock;
mod operator;
mod payload;
mod placing;
mod remember;
mod sequence;
mod signal;
mod step_graph;
mod step_rules;
mod subscription;
mod summary;
mod table;
mod window;

pub use aggregate::{Aggregate, AggregateCall};
pub use aggregate_function::{
    AccumulatorKind, AggregateFn, AggregateMemory, AggregateName, AggregateParameter, AggregateProperties,
    ParameterKind,
};
pub use alarm::{Alarm, AlarmChecks, AlarmCommandFields, AlarmRecord, command_inputs};
pub use definitions::definitions;
pub use disorder::{OrderKey, RecordOrder};
pub use expr::{Body, Builtin, Capture, Expr, Function, Stmt};
pub use expr_operator::{BinOp, UnOp};
pub use held::{HELD_PREFIX, held_operands};
pub use join_key::{EquivalenceClass, equivalence_classes, join_key};
pub use key_clock::{IDLE_NS, KeyClock, KeyClockOperator};
pub use operator::{
    Distribution, EventName, Op, OperatorKind, OperatorProperties, PartitionKey, ResultOrder, StateKind,
    TimeDependence, TopicPart,
};
pub use payload::{Payload, PayloadFormat, RowShape, Series, emit_before};
pub use placing::{Placement, derives_from_results, result_producers};
pub use remember::{Reach, Remember, Trailing, TrailingRange};
pub use sequence::{Element, MatchSkip, MemberSlot, SelectionStrategy, Sequence, SequenceEvent, SequenceKey, Slot};
pub use signal::{AlarmSignal, SIGNAL_OPERANDS, SignalChart, SignalLimit, charted};
pub use step_graph::{StateTrigger, StepCandidate, StepGraph, StepState, StepSwitch, StepWait};
pub use step_rules::{Ending, StepGroup, StepRules};
pub use subscription::{
    ComputedTime, Input, MessageForm, MessageFormat, MessageProperty, RepeatedHour, Subscription, UntypedMessage,
};
pub use summary::{Forecast, SequenceSummary, TrendArgument, TrendFn, Trends};
pub use table::{
    CHANGE_MEMBER, Changes, ColumnSource, ColumnSources, ENRICH_FIELDS, Enrich, Lookup, LookupWait, ROW_MEMBER, Score,
    TABLE_MEMBER, Table, TableCommand, TableField, TableSubscription, View, ViewStep,
};
pub use window::{Calendar, DAY, Period, Window};

use crate::span::Span;
pub use crate::value::written_time::{TimeNotation, TimeUnit};
use crate::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Version of this data structure. Readers reject any other version.
pub const PLAN_VERSION: u32 = 1;

/// Name of the sink parameter that selects the delivery guarantee.
pub const DELIVERY: &str = "delivery";
/// Value of [`DELIVERY`]: outputs may be duplicated after a crash.
pub const AT_LEAST_ONCE: &str = "at_least_once";
/// Value of [`DELIVERY`]: outputs are not duplicated after a crash.
pub const EXACTLY_ONCE: &str = "exactly_once";

/// Index into [`Plan::nodes`].
pub type NodeId = u32;
/// Index into [`Plan::layouts`].
pub type LayoutId = u32;
/// Index into [`Plan::streams`].
pub type StreamId = u32;
/// Index into [`Plan::inputs`].
pub type InputId = u32;

/// A compiled program.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The [`PLAN_VERSION`] that produced this plan.
    pub version: u32,
    /// Declared connectors, plus the cluster connectors that the program uses.
    pub connectors: Vec<Connector>,
    /// One per `.from`.
    pub subscriptions: Vec<Subscription>,
    /// External event types. Each type that is read has an [`Op::Input`] node. A declared type that is not read has no
    /// node and an empty layout, but its records are still validated and advance the clock.
    pub inputs: Vec<Input>,
    pub layouts: Vec<Layout>,
    /// Operators, in topological order.
    pub nodes: Vec<Node>,
    /// Streams, tables and views in source order.
    pub streams: Vec<Stream>,
    /// User functions that are called.
    pub functions: Vec<Function>,
    /// Default event type for records whose payload and topic specify none. Set if the program reads exactly one type.
    #[serde(default)]
    pub untyped_event: Option<Arc<str>>,
    /// Whether the user has set `untyped_event`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_event_given: bool,
    /// Per-key clocks. Operators that are not listed here use the watermark of their stream.
    #[serde(default)]
    pub key_clocks: Vec<KeyClock>,
    /// The source text of each node. Empty in plans from 0.2.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<Option<WrittenOperator>>,
    /// The same program by the rules of 0.5.0, if they differ for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Plan>,
    /// The pipeline's group. Within a process, tables with the same name and group share memory.
    #[serde(skip)]
    pub group: Option<Arc<str>>,
    /// In a live run, the sources that only tables read. They do not advance the clocks of event types without a
    /// `.from`.
    #[serde(skip)]
    pub table_sources: Vec<u32>,
}

impl Plan {
    /// Returns whether later results depend on state from earlier records, which a crash without a checkpoint would
    /// lose.
    pub fn remembers_records(&self) -> bool {
        self.nodes.iter().any(|node| node.op.remembers_records())
            || self.stateful_format().is_some()
            || self.follows_files()
            || self.has_history()
    }

    /// Returns whether a source has `follow: true`. Only checkpoints store how far it has read.
    pub fn follows_files(&self) -> bool {
        self.subscriptions.iter().any(|subscription| self.is_followed(subscription))
    }

    fn is_followed(&self, subscription: &Subscription) -> bool {
        let connector_params = self.connectors.get(subscription.connector as usize).map_or(&[][..], |of| &of.params);
        let follow = subscription.params.iter().chain(connector_params).find(|(name, _)| &**name == "follow");
        follow.is_some_and(|(_, value)| crate::value::text::to_text(value) == "true")
    }

    /// Returns the name of an input format whose messages depend on earlier ones, if the program has one.
    pub fn stateful_format(&self) -> Option<&str> {
        self.subscriptions.iter().find_map(|subscription| match &subscription.form.format {
            MessageFormat::Codec(codec) if codec.is_stateful => Some(&*codec.name),
            _ => None,
        })
    }

    /// Returns whether any sink is exactly-once, so that checkpoints hold its outputs until they are delivered.
    pub fn delivers_once(&self) -> bool {
        self.nodes.iter().any(|node| {
            let Op::Send { connector, params, .. } = &node.op else { return false };
            let connector_params =
                self.connectors.get(*connector as usize).map_or(&[][..], |connector| &connector.params);
            let delivery = params.iter().chain(connector_params).find(|(name, _)| **name == *DELIVERY);
            // Varpulis's Kafka parameters also imply exactly-once delivery.
            let implies = |(name, value): &(Arc<str>, Value)| {
                &**name == "transactional_id" || &**name == "exactly_once" && *value == Value::Bool(true)
            };
            delivery.map_or_else(
                || connector_params.iter().any(implies),
                |(_, value)| matches!(value, Value::Str(text) if **text == *EXACTLY_ONCE),
            )
        })
    }

    /// Returns whether the pipeline requires checkpoint storage.
    pub fn needs_checkpoints(&self) -> bool {
        self.remembers_records() || self.delivers_once()
    }

    /// Returns whether anything in the plan depends on per-source clocks.
    pub fn needs_source_clocks(&self) -> bool {
        self.nodes.iter().any(|node| node.op.properties().time != TimeDependence::Timeless)
            || self.subscriptions.iter().any(|subscription| subscription.partitioned_by.is_some())
    }

    /// Returns whether any operator downstream of `input` depends on event time.
    pub fn needs_event_time(&self, input: InputId) -> bool {
        self.reaches(input, |op| op.properties().time != TimeDependence::Timeless)
    }

    /// Returns whether any operator downstream of `input` has a length of time.
    pub fn measures_event_time(&self, input: InputId) -> bool {
        self.reaches(input, |op| {
            op.is_time_window() || op.durations().iter().any(|(_, ns)| ns.is_some_and(|ns| ns > 0))
        })
    }

    fn reaches(&self, input: InputId, is_wanted: impl Fn(&Op) -> bool) -> bool {
        let mut reached = vec![false; self.nodes.len()];
        self.nodes.iter().enumerate().any(|(id, node)| {
            let begins = matches!(node.op, Op::Input(of) if of == input);
            reached[id] = begins || node.inputs.iter().any(|source| reached[*source as usize]);
            reached[id] && is_wanted(&node.op)
        })
    }

    /// Returns the event type of a node's records, if it is the same for all of them and statically known.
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

/// A connector declaration, `connector C = kind(…)`. Cluster connectors use the same representation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Connector {
    pub name: Arc<str>,
    /// `mqtt`, `file`, `console`, …
    pub kind: Arc<str>,
    /// Constant parameters.
    pub params: Vec<(Arc<str>, Value)>,
}

/// The schema of the records on an edge between two nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Layout {
    /// Columns in order. For a closed record these are all its fields.
    pub columns: Vec<ColumnDef>,
    /// Whether records can have fields other than these columns, as unmodified input records do.
    pub open: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnDef {
    /// Field name.
    pub name: Arc<str>,
    /// Static type. For `Any`, the physical type is chosen per batch.
    pub ty: Type,
    /// Whether outputs keep a null in this column, which is the case if the item is the literal `null`.
    pub keep_null: bool,
    /// Whether the column is readable without being a field of the record (`window_start`, `window_end`, `match_*`, or
    /// an item hidden from outputs).
    pub hidden: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stream {
    pub name: Arc<str>,
    /// The stream's last node, whose output downstream streams read.
    pub node: NodeId,
    /// The watermark is the minimum of `clock - delay` over these terms, where `clock` is that of the input's sources.
    pub clock: Vec<ClockTerm>,
    /// Whether the stream has an output (`emit`, `to`, `process`, `alert`) or a reader.
    pub used: bool,
    /// Source location of the name.
    pub span: Span,
}

/// One term of a stream's watermark. A timer acts like a source that follows all other sources.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClockTerm {
    /// The input, or `None` for all sources (timers).
    pub input: Option<InputId>,
    /// Sum of `out_of_order` along the longest path from the input to this stream, inclusive, in ns. Never negative.
    pub delay: i64,
    /// Whether a stream on one of these paths sets `out_of_order`, even to zero.
    #[serde(default)]
    pub is_explicit: bool,
}

impl ClockTerm {
    /// Returns whether it has no `out_of_order`. Plans of 0.5.0 have only the delay.
    pub fn is_default(&self) -> bool {
        !self.is_explicit && self.delay == 0
    }

    /// Returns the term of a stream that reads an input and sets no `out_of_order`.
    pub fn of(input: Option<InputId>) -> ClockTerm {
        ClockTerm { input, delay: 0, is_explicit: false }
    }
}

/// A node of the graph.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub op: Op,
    /// Upstream nodes. `Merge`, `Join` and `Sequence` have several.
    pub inputs: Vec<NodeId>,
    /// Layout of the output records.
    pub layout: LayoutId,
    /// The stream that defines this node. For `Input`, the first stream that reads it.
    pub stream: StreamId,
    /// Source location of the operator.
    pub span: Span,
}

/// The source text of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenOperator {
    pub line: u32,
    /// The imported file that contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// On one line, without comments.
    pub text: String,
}

/// An input of a merge.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Branch {
    /// Index into the node's `inputs`.
    pub input: u32,
    /// Filter condition, evaluated on the input's layout.
    pub condition: Option<Expr>,
    /// For each column of the merge's layout, the corresponding input column, if any.
    pub columns: Vec<Option<u32>>,
    /// The columns of the merge's layout that are true for the records that this branch passes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<u32>,
}

/// A part of an alert's message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AlertPart {
    /// Literal text.
    Text(Arc<str>),
    /// An interpolated field, `{f}`.
    Field(Expr),
}

/// A key of `partition_by`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Key {
    /// Name of the key in results.
    pub name: Arc<str>,
    /// Key expression, evaluated on the input layout.
    pub value: Expr,
}

/// A windowed join of streams.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// Which unmatched records are kept.
    pub kind: JoinKind,
    /// Name of each input, used as the prefix of its fields in the whole joined record.
    pub names: Vec<Arc<str>>,
    /// Filter condition of each input, evaluated on that input's layout.
    pub conditions: Vec<Option<Expr>>,
    /// Equi-join conditions, used as hash keys. Each lists the inputs that it compares, with an expression on each
    /// input's layout ([`Expr::Column`]). Null never equals anything.
    pub equalities: Vec<Vec<(u32, Expr)>>,
    /// The rest of the `.on` condition, in terms of [`Expr::Of`] (input, column). [`Expr::EventTime`] is the time of
    /// the joined row, and [`Capture::Record`] of an input is its record as a map.
    pub residual: Option<Expr>,
    /// Join window in ns.
    pub window: i64,
    /// One expression per output column, in the same terms as `residual`. The columns of an unmatched input are null.
    pub items: Vec<Expr>,
    /// Whether joined rows are needed as whole records (every `input_f`, in order). An input contributes its whole
    /// record if its layout is open, and its visible columns otherwise. If no input is open, the fields are columns
    /// instead.
    pub whole: bool,
}

/// Which unmatched records a join keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JoinKind {
    /// `join`, `inner_join`
    Inner,
    /// `left_join`
    Left,
    /// `right_join`
    Right,
    /// `full_join`
    Full,
}

impl JoinKind {
    /// Returns whether the unmatched records of `input` are kept.
    pub fn keeps(self, input: u32) -> bool {
        matches!((self, input), (JoinKind::Full, _) | (JoinKind::Left, 0) | (JoinKind::Right, 1))
    }
}

/// Diagnostic output for a captured record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Note {
    /// `print(e…)`. Without arguments it prints the record.
    Print(Vec<Expr>),
    /// `log(level:, message:, data:)`
    Log {
        /// `error warn info debug trace`
        level: Arc<str>,
        message: Option<Expr>,
        data: Option<Expr>,
    },
}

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
mod aggregate_function;
mod alarm;
mod definitions;
mod disorder;
mod division;
mod emission;
mod expr_operator;
mod join_key;
mod key_clock;
mod operator;
mod payload;
mod placing;
mod remember;
mod signal;
mod step_graph;
mod step_rules;
mod subscription;
mod summary;
mod table;
mod window;

pub use aggregate_function::{
    AccumulatorKind, AggregateFn, AggregateMemory, AggregateName, AggregateParameter, AggregateProperties,
    ParameterKind,
};
pub use alarm::{Alarm, AlarmChecks, AlarmCommandFields, AlarmRecord, command_inputs};
pub use definitions::definitions;
pub use disorder::{OrderKey, RecordOrder};
pub use expr_operator::{BinOp, UnOp};
pub use join_key::{EquivalenceClass, equivalence_classes, join_key};
pub use key_clock::{KeyClock, KeyClockOperator};
pub use operator::{
    Distribution, EventName, Op, OperatorKind, OperatorProperties, PartitionKey, ResultOrder, StateKind,
    TimeDependence, TopicPart,
};
pub use payload::{Payload, PayloadFormat, RowShape, Series, emit_before};
pub use placing::{Placement, derives_from_results, result_producers};
pub use remember::{Reach, Remember, Trailing, TrailingRange};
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
        self.subscriptions.iter().any(|subscription| {
            let connector_params =
                self.connectors.get(subscription.connector as usize).map_or(&[][..], |of| &of.params);
            let follow = subscription.params.iter().chain(connector_params).find(|(name, _)| &**name == "follow");
            follow.is_some_and(|(_, value)| crate::value::text::to_text(value) == "true")
        })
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

/// The computation of an `.aggregate`. Its layout has the output columns in order: keys, items, `_partition`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aggregate {
    /// All calls of aggregate functions.
    pub calls: Vec<AggregateCall>,
    /// One expression per column of the node's layout, over [`Expr::Aggregate`], [`Expr::Key`], [`Expr::Partition`],
    /// [`Expr::WindowStart`], [`Expr::WindowEnd`], [`Expr::Revision`], [`Expr::EventTime`].
    pub items: Vec<Expr>,
}

impl Aggregate {
    /// Returns one call for each accumulator, and the accumulator of each call. Calls such as `sum(x)` and `avg(x)` share
    /// one. Checkpoints store accumulators in this order.
    pub fn accumulators(&self) -> (Vec<&AggregateCall>, Vec<usize>) {
        let mut first: Vec<&AggregateCall> = Vec::new();
        let mut indices = Vec::new();
        for call in &self.calls {
            let shares = |other: &&AggregateCall| {
                other.function.accumulator() == call.function.accumulator() && other.argument == call.argument
            };
            indices.push(first.iter().position(shares).unwrap_or_else(|| {
                first.push(call);
                first.len() - 1
            }));
        }
        (first, indices)
    }

    /// Returns whether a value carries over into later windows, as for `time_avg`.
    pub fn holds_values(&self) -> bool {
        self.holding_function().is_some()
    }

    /// Returns the name of the first function whose values carry over.
    pub fn holding_function(&self) -> Option<&'static str> {
        let call = self.calls.iter().find(|call| call.function.holds_values())?;
        Some(call.function.properties().names[0])
    }
}

/// A call of an aggregate function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AggregateCall {
    pub function: AggregateFn,
    /// The argument, evaluated on the input layout. `None` for `count()`. It is null for records that fail `where:`.
    pub argument: Option<Expr>,
}

impl AggregateCall {
    /// The call that tracks a key's last activity in a window with `empty:`.
    pub const LATEST_TIME: AggregateCall =
        AggregateCall { function: AggregateFn::Max, argument: Some(Expr::EventTime) };

    /// Returns the `where:`, the value and the `gaps:` of a function that holds values.
    ///
    /// Its argument is `[time, value, ends]`. If the value is not one that it takes, `ends` says whether the one before
    /// ends. A `where:` is a condition around the value, or with `gaps: false` around the array.
    pub fn held_parts(&self) -> Option<(Option<&Expr>, &Expr, Option<bool>)> {
        fn unfiltered(expr: &Expr) -> (Option<&Expr>, &Expr) {
            match expr {
                Expr::If(filter, value, otherwise) if **otherwise == Expr::Const(Value::Null) => (Some(filter), value),
                _ => (None, expr),
            }
        }
        let (outer, Expr::Array(parts)) = unfiltered(self.argument.as_ref()?) else { return None };
        let (filter, value) = if outer.is_some() { (outer, parts.get(1)?) } else { unfiltered(parts.get(1)?) };
        let gaps = if let Some(Expr::Const(Value::Bool(gaps))) = parts.get(2) { Some(*gaps) } else { None };
        self.function.holds_values().then_some((filter, value, gaps))
    }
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

/// A sequence or pattern.
///
/// Captured records are stored in *slots*, which all alternatives share: members with the same name use the same slot.
/// [`Expr::Column`] reads the candidate record in the layout of its input. [`Expr::Of`] (slot, column) reads the last
/// record of a slot, or null if it is empty, and [`Expr::Captured`] reads the slot's other properties.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sequence {
    /// Alternatives of a top-level OR, each a list of elements.
    pub alternatives: Vec<Vec<Element>>,
    /// Negated events, `.not(N where …)`.
    pub nots: Vec<SequenceEvent>,
    /// Elements that repeat or are skipped as a whole. A group precedes those that it contains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<StepGroup>,
    /// The events of all `.until` clauses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untils: Vec<SequenceEvent>,
    /// Storage for captured records.
    pub slots: Vec<Slot>,
    /// Partition keys in source order.
    pub key: Vec<SequenceKey>,
    /// Time limit of a match in ns.
    pub within: Option<i64>,
    pub mode: SelectionStrategy,
    /// `.each()`
    pub each: bool,
    /// `.max_runs`. See [`Sequence::run_limit`].
    pub max_runs: Option<u64>,
    /// The `.after_match` skip strategy. With `None`, a match consumes no events.
    #[serde(default)]
    pub skip: Option<MatchSkip>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<SequenceSummary>,
    /// One expression per output column, evaluated for each match in terms of [`Expr::Of`], [`Expr::Captured`],
    /// [`Expr::Key`], [`Expr::Partition`], [`Expr::MatchStart`] and [`Expr::EventTime`] (the end of the match).
    pub items: Vec<Expr>,
    /// Whether matches are needed as whole records (`alias_f` of every whole slot, `_count_alias`, keys, `_partition`).
    /// If no input is open, the fields are columns instead.
    pub whole: bool,
}

impl Sequence {
    /// Returns the events of all capturing steps.
    pub fn captures(&self) -> impl Iterator<Item = &SequenceEvent> {
        self.alternatives.iter().flatten().flat_map(|element| match element {
            Element::Event(event) => std::slice::from_ref(event),
            Element::And(events) | Element::Or(events) => events.as_slice(),
            Element::Absence(_) => &[],
        })
    }

    /// Returns all events: those of the steps, of `.not` and of `.until`.
    pub fn events(&self) -> impl Iterator<Item = &SequenceEvent> {
        self.alternatives.iter().flatten().flat_map(Element::events).chain(&self.nots).chain(&self.untils)
    }

    /// Returns the values of a run that its conditions read.
    pub fn captured_reads(&self) -> Vec<Expr> {
        let found = std::cell::RefCell::new(Vec::new());
        for condition in self.events().flat_map(SequenceEvent::conditions) {
            condition.map(&|part| {
                let is_read = matches!(part, Expr::Of(..) | Expr::Captured(..) | Expr::MatchStart);
                if is_read && !part.captures_by_local() && !found.borrow().contains(part) {
                    found.borrow_mut().push(part.clone());
                }
                None
            });
        }
        found.into_inner()
    }

    /// Returns the slots that contribute fields to the whole match record.
    pub fn parts(&self) -> &[Slot] {
        let members = self.captures().filter_map(|event| event.member.as_ref());
        let first = members.map(|member| member.slot as usize).min();
        &self.slots[..first.unwrap_or(self.slots.len())]
    }
}

/// Storage for the records captured under one name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Slot {
    /// The alias or event type, used as the prefix of the slot's fields in the whole match record.
    pub name: Arc<str>,
    /// The columns that conditions and items read.
    pub columns: Vec<ColumnDef>,
    /// Whether each record is also stored as a map, for [`Capture::Record`], [`Capture::Records`] or
    /// [`Sequence::whole`].
    pub whole: bool,
    /// Whether the slot can hold several records.
    pub many: bool,
}

/// A partition key of a sequence, evaluated on every input record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SequenceKey {
    /// Name of the key in results.
    pub name: Arc<str>,
    /// Key expression for each input of the node, evaluated on that input's layout.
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

/// After-match skip strategy: where the next match may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MatchSkip {
    /// After the last event of the match.
    PastLast,
    /// After the first event of the match.
    ToNext,
    /// At the first event of a slot.
    ToFirst(u32),
    /// At the last event of a slot.
    ToLast(u32),
}

/// An element of a sequence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Element {
    /// A single event, or a Kleene repetition of it.
    Event(SequenceEvent),
    /// `not X`
    Absence(SequenceEvent),
    /// `A AND B` in any order.
    And(Vec<SequenceEvent>),
    /// `A OR B`
    Or(Vec<SequenceEvent>),
}

/// A step or group member that matches records of one input.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SequenceEvent {
    /// Index into the node's `inputs`.
    pub input: u32,
    /// The slot that captures the record. Unused for an absence.
    pub slot: u32,
    /// For each column of the slot, the corresponding input column, if any.
    pub columns: Vec<Option<u32>>,
    /// A second slot for the record, if this is an OR member with its own alias in addition to the group's.
    #[serde(default)]
    pub member: Option<MemberSlot>,
    /// Minimum number of records.
    pub min: u32,
    /// Whether this is a Kleene step.
    pub many: bool,
    #[serde(default, skip_serializing_if = "StepRules::is_default")]
    pub rules: StepRules,
    /// The part of the condition that reads only the candidate record ([`Expr::Column`]).
    pub filter: Option<Expr>,
    /// Equalities between a value of the candidate record ([`Expr::Column`]) and a previously captured value
    /// ([`Expr::Of`], [`Expr::Captured`]).
    pub equalities: Vec<(Expr, Expr)>,
    /// The rest of the condition, which can read both the candidate and the captured records.
    pub condition: Option<Expr>,
    /// Time limit of the step in ns.
    pub within: Option<i64>,
    /// `.during`: for how long an absence must hold before the run continues, in ns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub during: Option<i64>,
    /// Monotonicity constraints on slot columns: `true` for `.increasing(f)`, `false` for `.decreasing(f)`.
    pub monotone: Vec<(bool, u32)>,
    /// `print` and `log` operators after the step, run for each captured record. Expressions are as in `condition`.
    pub notes: Vec<Note>,
}

impl SequenceEvent {
    /// Returns where it captures a record: its input, a slot, and the input column of each column of that slot.
    pub fn targets(&self) -> impl Iterator<Item = (u32, u32, &[Option<u32>])> {
        let member = self.member.iter().map(|member| (self.input, member.slot, &member.columns[..]));
        std::iter::once((self.input, self.slot, &self.columns[..])).chain(member)
    }

    /// Returns all conditions that a record must satisfy.
    pub fn conditions(&self) -> Vec<Expr> {
        let compare = |op, a: &Expr, b: &Expr| Expr::Binary(op, Box::new(a.clone()), Box::new(b.clone()));
        let equal = self.equalities.iter().map(|(own, captured)| compare(BinOp::Eq, own, captured));
        let monotone = self.monotone.iter().filter_map(|&(rises, column)| {
            let own = Expr::Column((*self.columns.get(column as usize)?)?);
            let last = Expr::Of(self.slot, column);
            let beyond = compare(if rises { BinOp::Gt } else { BinOp::Lt }, &own, &last);
            Some(Expr::If(
                Box::new(Expr::IsNull(Box::new(last))),
                Box::new(Expr::Const(Value::Bool(true))),
                Box::new(beyond),
            ))
        });
        self.filter.iter().cloned().chain(equal).chain(self.condition.clone()).chain(monotone).collect()
    }
}

/// The slot of an OR member. It is numbered after the slots of all steps and adds no fields to the whole match record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberSlot {
    pub slot: u32,
    /// See [`SequenceEvent::columns`].
    pub columns: Vec<Option<u32>>,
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

/// A user-defined function. Locals occupy numbered slots of its frame, starting with the parameters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Function {
    pub name: Arc<str>,
    /// Name and declared type of each parameter. Arguments are converted like event fields, and become null if that
    /// fails.
    pub params: Vec<(Arc<str>, Type)>,
    /// Declared return type. The result is converted like an argument.
    pub ret: Type,
    /// Number of slots in the frame.
    pub slots: u32,
    /// The function's value is that of `return`, or of the last statement.
    pub body: Vec<Stmt>,
}

/// A statement in a function or lambda body.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Stmt {
    /// `let`, `var` or `:=`: converts the value to the type and stores it in a slot.
    Set(u32, Type, Expr),
    /// Arms in order, then `else`.
    If(Vec<(Expr, Vec<Stmt>)>, Vec<Stmt>),
    /// `for slot in e`
    For(u32, Expr, Vec<Stmt>),
    /// `while e`
    While(Expr, Vec<Stmt>),
    Return(Option<Expr>),
    Break,
    Continue,
    /// `emit X(items)`. Null items are omitted unless they are the literal `null`.
    Emit(Arc<str>, Vec<(Arc<str>, Expr)>),
    /// An expression statement. Its value is discarded unless it is the last statement.
    Expr(Expr),
}

/// An expression with names resolved, constants folded, named arguments ordered and conversions made explicit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Expr {
    Const(Value),
    /// A column of the layout.
    Column(u32),
    /// A column of the record of an input (join) or of the last captured record of a slot (sequence), or a value of a
    /// [`Remember`].
    Of(u32, u32),
    /// A slot of the frame (parameter, local, lambda parameter). An expression outside a function has a frame, too.
    Local(u32),
    /// The record as a map.
    Record,
    EventTime,
    EventType,
    /// Start of the window that is firing.
    WindowStart,
    WindowEnd,
    /// Number of times the window has fired before, or null on its first firing.
    Revision,
    /// Result of call i of the aggregate.
    Aggregate(u32),
    /// Key i of the aggregate.
    Key(u32),
    /// The keys as strings, joined by `|`. A null key is written as `default`.
    Partition,
    Unary(UnOp, Box<Expr>),
    Binary(BinOp, Box<Expr>, Box<Expr>),
    And(Box<Expr>, Box<Expr>),
    Or(Box<Expr>, Box<Expr>),
    /// `??`
    Coalesce(Box<Expr>, Box<Expr>),
    /// `in`; `not in` is `Not(In)`.
    In(Box<Expr>, Box<Expr>),
    /// `is null`, `== null`.
    IsNull(Box<Expr>),
    /// `a..b`. The flag is true if `b` is included.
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
    /// Member access on a value, `m.k`.
    Member(Box<Expr>, Arc<str>),
    /// A call of a built-in function. Higher-order functions take an [`Expr::Lambda`] as their last argument.
    Call(Builtin, Vec<Expr>),
    /// A call of a user-defined function, with all arguments in parameter order.
    CallFn(u32, Vec<Expr>),
    /// Parameter slots and body of a lambda. Occurs only as an argument of `map`, `filter`, `any` or `all`; see also
    /// [`Expr::Apply`].
    Lambda(Vec<u32>, Box<Body>),
    /// A call of a lambda bound by `let`: parameter slots, body and arguments.
    Apply(Vec<u32>, Box<Body>, Vec<Expr>),
    /// Conversion to a declared type. Evaluates to null if it fails.
    Convert(Type, Box<Expr>),
    /// A property of the records captured in a slot (sequence), or an input's record (join, [`Capture::Record`] only).
    Captured(u32, Capture),
    /// Sequences only: time of the first captured record of a match.
    MatchStart,
}

/// A property of the records captured in a slot. Column numbers refer to the slot.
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
    /// Column of the record before the candidate, or null: `prev(b).f`.
    Previous(u32),
    /// Column of record `i`, or null if out of range. As in `a[i]`, negative indices count from the end.
    At(u32, Box<Expr>),
    /// Time of the last record.
    Time,
    /// The only or last record as a map, or null.
    Record,
    /// An aggregate over the records. Its argument reads each record through [`Expr::Of`] on this slot.
    Aggregate(Box<AggregateCall>),
}

/// Body of a lambda.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    Expr(Expr),
    /// A block, whose value is determined like that of a function body.
    Block(Vec<Stmt>),
}

/// Built-in functions (docs/language/functions.md). Synonyms share a variant.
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
    Year,
    Month,
    Day,
    Weekday,
    Hour,
    Minute,
    Second,
    FormatTime,
    ParseTime,
    StartOf,
    Matches,
    Extract,
    ExtractAll,
    ReplaceMatches,
    Like,
    IndexOf,
    PadLeft,
    PadRight,
    Sha256,
    ParseJson,
    ToJson,
    FromBase64,
    FromHex,
    ToBase64,
    ToHex,
    Unpack,
    MinOf,
    MaxOf,
    Asin,
    Acos,
    Atan,
    Atan2,
    Distance,
    InPolygon,
    InNetwork,
    Captures,
    AddTime,
    /// A duration as an int, by which aggregate functions take it. Programs cannot call it.
    Nanos,
}

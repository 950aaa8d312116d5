//! The operators of a plan and their properties.
//!
//! [`Op::properties`] is the single source of these properties. Checkpointing, routing between threads, metrics, graphs
//! and warnings all read it, and a new operator does not compile until it defines them all.

use super::Payload;
use super::{
    Aggregate, Alarm, AlertPart, Branch, Changes, Enrich, Expr, InputId, Join, Key, Lookup, LookupWait, Reach,
    Remember, Score, Sequence, SequenceKey, StreamId, Table, View, Window, join_key,
};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The operator of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// External records of one event type.
    Input(InputId),
    /// `timer(interval, initial_delay:)`. Has the columns `timestamp` (int, epoch ms) and `tick` (int) if they are
    /// read.
    Timer {
        /// In ns, positive.
        interval: i64,
        /// In ns, not negative.
        initial_delay: i64,
        /// `Timer_<stream>`
        event: Arc<str>,
    },
    /// `merge(…)`. A record passes if it satisfies the condition of any branch on its input.
    Merge(Vec<Branch>),
    /// `where`, `filter`, `having`.
    Filter(Expr),
    /// `select` or `emit`: builds a new record. `emit` also sets the event type, to the stream's name or the given
    /// type.
    Project {
        /// One per column of the layout.
        items: Vec<Expr>,
        /// New event type.
        event: Option<Arc<str>>,
    },
    /// Sets the event type to the stream's name, which is how downstream streams see its records.
    Retype(Arc<str>),
    /// A window whose aggregate, if any, is computed in the same node.
    Window {
        window: Window,
        /// Key of the preceding `partition_by`, evaluated on the input layout.
        key: Vec<Key>,
        /// Fused aggregate. With `None` the window releases its records; `window_start` and `window_end`, if read, are
        /// the last two (hidden) columns of its layout.
        aggregate: Option<Aggregate>,
        /// `.allowed_lateness`, ns.
        allowed_lateness: i64,
        /// Whether a late record releases the whole window again, so that a downstream aggregate can recompute it.
        /// Otherwise a window without a fused aggregate releases only the late record.
        releases_again: bool,
        /// `empty:`: for how long after its last record a key gets results for empty windows, in ns.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        empty: Option<i64>,
        /// `from_start:`: whether empty windows begin with the watermark instead of the first record.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        from_start: bool,
    },
    /// An aggregate that is not fused with its window, because other operators lie between them or its key differs.
    /// Emits one record per released window and key.
    AggregateReleased {
        /// Key of the last `partition_by`.
        key: Vec<Key>,
        aggregate: Aggregate,
    },
    /// `pattern`: keeps the records released by a window if a lambda over the list of them returns true. Each record is
    /// passed as a map with its event type in `event_type`.
    ReleasedFilter(Expr),
    /// An aggregate without a window. Emits the running result for each record.
    AggregateRunning {
        /// Key of the last `partition_by`.
        key: Vec<Key>,
        aggregate: Aggregate,
    },
    /// `distinct`: removes duplicate records.
    Distinct {
        /// The values to compare. If empty, whole records are compared.
        by: Vec<Expr>,
        /// How long a value is remembered, in ns.
        within: Option<i64>,
        /// Whether to deduplicate within each release of a preceding window that has no aggregate.
        per_window: bool,
        /// The allowed lateness in ns, if the preceding window releases late records individually. The compared values
        /// then identify the window.
        #[serde(default)]
        corrected: Option<i64>,
        /// Whether to evict the oldest value at the size limit instead of failing the pipeline.
        #[serde(default)]
        forgets: bool,
        /// How many of the last values are the keys of a `.partition_by`.
        #[serde(default)]
        keys: usize,
    },
    /// `limit(n)`, `first()`.
    Limit(u64),
    /// `process(f(args))`.
    Process {
        /// Index into [`Plan::functions`].
        function: u32,
        /// Arguments over the input layout.
        args: Vec<Expr>,
        /// Values passed through to the emitted records, evaluated on the input layout. They are the first, hidden
        /// output columns.
        carried: Vec<Expr>,
    },
    /// `print(e…)` to stderr. Without arguments it prints the record.
    Print(Vec<Expr>),
    /// `log(level:, message:, data:)`.
    Log {
        /// `error warn info debug trace`
        level: Arc<str>,
        message: Option<Expr>,
        data: Option<Expr>,
    },
    /// `alert(webhook:, message:)`.
    Alert {
        /// URL of the webhook.
        webhook: Option<Arc<str>>,
        /// The proxy and certificates, as parameters of an `http` connector.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        params: Vec<(Arc<str>, Value)>,
        /// Message template.
        message: Vec<AlertPart>,
        /// A body replaces the message.
        #[serde(default, skip_serializing_if = "Payload::is_default")]
        payload: Box<Payload>,
    },
    /// `to(C, …)`.
    Send {
        /// Index into [`Plan::connectors`].
        connector: u32,
        /// Constant parameters other than the connector.
        params: Vec<(Arc<str>, Value)>,
        /// The template of the topic, URL path or file path, if it depends on the record. Evaluated on the node's layout.
        #[serde(default)]
        topic: Vec<TopicPart>,
        #[serde(default, skip_serializing_if = "Payload::is_default")]
        payload: Box<Payload>,
        /// Whether the records are also results of the run, as in a stream without `emit`.
        output: bool,
    },
    /// A result of the run. Follows each `emit`, and `process` in a stream without `emit` or `to`.
    Emit,
    Join(Join),
    /// A sequence or pattern.
    Sequence(Box<Sequence>),
    /// `late(S)`: the records that were late at the event-time operator of `S`, which is this node's only input. They
    /// have the form in which they reached that operator.
    Late {
        /// The stream whose late records these are.
        of: StreamId,
        /// For each input of that operator and each column of this node's layout, the corresponding input column, if
        /// any.
        columns: Vec<Vec<Option<u32>>>,
    },
    /// A `table`, or the rows of a `view`.
    Table(Box<Table>),
    /// The computation of a `view`.
    View(View),
    Lookup(Lookup),
    /// `changes`, `every`
    Changes(Changes),
    Enrich(Enrich),
    Remember(Remember),
    /// Holds each record until the watermark reaches its time, so that the next operator gets them in order of time.
    Reorder {
        /// The key of the next operator.
        key: Vec<Key>,
    },
    /// Follows the per-key clocks of an input, for the operators that combine its keys. It has no results.
    Clocks(Key),
    Score(Score),
    Alarm(Box<Alarm>),
    /// `limit(n)` or `first()` after a `.partition_by`.
    KeyedLimit {
        n: u64,
        key: Vec<Key>,
    },
}

/// A part of the topic template of a sink.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TopicPart {
    /// Literal text.
    Text(Arc<str>),
    /// `{f}`, `{f...}`
    Field {
        /// The field name as written.
        name: Arc<str>,
        value: Expr,
        /// Whether the value may contain slashes.
        takes_rest: bool,
    },
}

/// The static properties of an operator.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OperatorProperties<'p> {
    /// Its label in metrics, graphs and API responses.
    pub kind: OperatorKind,
    /// The state that it keeps between records.
    pub state: StateKind,
    /// How its records may be distributed across threads.
    pub distribution: Distribution<'p>,
    /// How it depends on event time.
    pub time: TimeDependence,
    /// How its results are ordered when several streams are merged.
    pub order: ResultOrder,
    /// The event type of its results.
    pub event: EventName<'p>,
}

/// The user-visible kind of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum OperatorKind {
    Source,
    Timer,
    Merge,
    Filter,
    Select,
    Window,
    Aggregate,
    Distinct,
    Limit,
    Process,
    Log,
    Sink,
    Join,
    Pattern,
    Late,
    Table,
    View,
    Lookup,
    Changes,
    Enrich,
    Remember,
    Reorder,
    Score,
    Alarm,
}

/// The kind of state that an operator keeps between records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKind {
    Stateless,
    /// Only its progress in time. Checkpoints include it; without one the operator restarts, but no record data is
    /// lost.
    Position,
    /// Data from earlier records that later results depend on. A crash without a checkpoint loses it.
    Records,
}

/// How the input of an operator may be distributed across threads.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Distribution<'p> {
    /// Any record on any thread, chunks in any order.
    Anywhere,
    /// Any thread, but each chunk as a whole, because the operator orders the records of several inputs.
    WholeChunks,
    /// All records with one key on one thread, chunks in order.
    ByKey(PartitionKey<'p>),
    /// All records on one thread, chunks in order.
    Single,
}

/// The key by which an operator partitions its records.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PartitionKey<'p> {
    /// The key of `.partition_by`.
    Fields(&'p [Key]),
    /// The key of a sequence, defined for each of its inputs.
    Sequence(&'p [SequenceKey]),
    /// The values that are equal across all inputs of a join.
    Join(&'p Join),
    /// The key of an alarm, defined for its records and its commands.
    Alarm(&'p Alarm),
    /// The values that `distinct` compares. Without any, the key is the whole record.
    Values(&'p [Expr]),
}

/// How an operator depends on event time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeDependence {
    /// Not at all: its results depend only on the records and their order.
    Timeless,
    /// It expires state as its stream's watermark advances. Records are never late.
    Expires,
    /// It emits results when its stream's watermark passes them. Records that arrive afterwards are late.
    Fires,
    /// It retains row versions or waiting records according to its stream's watermark, never a per-key clock. Records
    /// are never late.
    Versions,
    /// It generates records as the clock advances.
    Ticks,
}

/// How many results an operator produces per record. This determines their order when several streams are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultOrder {
    /// At most one.
    Direct,
    /// Several, which the operator numbers.
    Numbered,
    /// Results are triggered by the watermark rather than by a record.
    Fired,
}

/// The event type of an operator's results.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum EventName<'p> {
    /// The type of an input of the plan.
    OfSource(InputId),
    /// The type of the operator's input records.
    OfInput,
    /// A fixed type.
    Given(&'p Arc<str>),
    /// Each result carries its own type.
    OfRecord,
}

impl Op {
    pub fn properties(&self) -> OperatorProperties<'_> {
        use Distribution::{Anywhere, Single, WholeChunks};
        use EventName::{Given, OfInput, OfRecord, OfSource};
        use OperatorKind as Kind;
        use ResultOrder::{Direct, Fired, Numbered};
        use StateKind::{Position, Records, Stateless};
        use TimeDependence::{Expires, Fires, Ticks, Timeless, Versions};
        let (kind, state, distribution, time, order, event) = match self {
            Op::Input(input) => (Kind::Source, Stateless, Anywhere, Timeless, Direct, OfSource(*input)),
            Op::Timer { .. } => (Kind::Timer, Position, Single, Ticks, Direct, OfRecord),
            Op::Merge(_) => (Kind::Merge, Stateless, WholeChunks, Timeless, Direct, OfRecord),
            Op::Filter(_) => (Kind::Filter, Stateless, Anywhere, Timeless, Direct, OfInput),
            Op::Project { event, .. } => {
                let event = event.as_ref().map_or(OfInput, Given);
                (Kind::Select, Stateless, Anywhere, Timeless, Direct, event)
            }
            Op::Retype(event) => (Kind::Select, Stateless, Anywhere, Timeless, Direct, Given(event)),
            Op::Window { window, key, aggregate, allowed_lateness, .. } => {
                let is_count = matches!(window, Window::Count { .. });
                let time = if is_count { Timeless } else { Fires };
                let releases = aggregate.is_none();
                let order = if *allowed_lateness > 0 || (is_count && releases) { Numbered } else { Direct };
                let event = if releases { OfInput } else { OfRecord };
                (Kind::Window, Records, PartitionKey::Fields(key).distribution(), time, order, event)
            }
            // A window releases all its records together.
            Op::AggregateReleased { .. } => (Kind::Aggregate, Stateless, Anywhere, Timeless, Direct, OfRecord),
            Op::ReleasedFilter(_) => (Kind::Filter, Stateless, Anywhere, Timeless, Direct, OfInput),
            Op::AggregateRunning { key, .. } => {
                (Kind::Aggregate, Records, PartitionKey::Fields(key).distribution(), Timeless, Direct, OfRecord)
            }
            Op::Distinct { by, within, per_window, corrected, forgets, .. } => {
                let time = if within.or(*corrected).is_some() { Expires } else { Timeless };
                let (state, distribution) = if *per_window {
                    // It only compares records that are released together.
                    (Stateless, Anywhere)
                } else if *forgets || corrected.is_some() {
                    // Forgetting needs the order of all values, and a window's records must stay together.
                    (Records, Single)
                } else {
                    (Records, PartitionKey::Values(by).distribution())
                };
                (Kind::Distinct, state, distribution, time, Direct, OfInput)
            }
            Op::Limit(_) => (Kind::Limit, Records, Single, Timeless, Direct, OfInput),
            Op::KeyedLimit { key, .. } => {
                (Kind::Limit, Records, PartitionKey::Fields(key).distribution(), Timeless, Direct, OfInput)
            }
            Op::Process { .. } => (Kind::Process, Stateless, Anywhere, Timeless, Numbered, OfRecord),
            Op::Print(_) | Op::Log { .. } => (Kind::Log, Stateless, Anywhere, Timeless, Direct, OfInput),
            Op::Alert { .. } | Op::Send { .. } | Op::Emit => {
                (Kind::Sink, Stateless, Anywhere, Timeless, Direct, OfInput)
            }
            Op::Join(join) => (Kind::Join, Records, PartitionKey::Join(join).distribution(), Fires, Fired, OfRecord),
            // All keys train the same model.
            Op::Sequence(sequence) if sequence.forecast().is_some() => {
                (Kind::Pattern, Records, Single, Fires, Fired, OfRecord)
            }
            Op::Sequence(sequence) => {
                let key = PartitionKey::Sequence(&sequence.key);
                (Kind::Pattern, Records, key.distribution(), Fires, Fired, OfRecord)
            }
            Op::Late { .. } => (Kind::Late, Stateless, Anywhere, Timeless, Direct, OfRecord),
            Op::Table(_) => (Kind::Table, Records, Single, Versions, Direct, OfRecord),
            // A view's state is recomputed from its tables.
            Op::View(_) => (Kind::View, Stateless, Single, Timeless, Direct, OfRecord),
            Op::Lookup(lookup) => {
                let order =
                    if lookup.wait == LookupWait::Watermark || lookup.search.is_some() { Numbered } else { Direct };
                (Kind::Lookup, Records, Single, Versions, order, OfInput)
            }
            Op::Changes(Changes { every: None, .. }) => {
                (Kind::Changes, Stateless, Single, Timeless, Numbered, OfRecord)
            }
            Op::Changes(_) => (Kind::Changes, Records, Single, Versions, Fired, OfRecord),
            Op::Score(_) => (Kind::Score, Stateless, Anywhere, Timeless, Direct, OfInput),
            Op::Enrich(_) => (Kind::Enrich, Stateless, Single, Timeless, Direct, OfInput),
            Op::Remember(Remember { key, ttl, trailing, .. }) => {
                let time = if ttl.is_some() || Reach::of(trailing).duration > 0 { Expires } else { Timeless };
                (Kind::Remember, Records, PartitionKey::Fields(key).distribution(), time, Direct, OfInput)
            }
            Op::Reorder { key } => {
                (Kind::Reorder, Records, PartitionKey::Fields(key).distribution(), Fires, Fired, OfInput)
            }
            Op::Clocks(key) => {
                let key = PartitionKey::Fields(std::slice::from_ref(key));
                (Kind::Reorder, Position, key.distribution(), Expires, Direct, OfInput)
            }
            Op::Alarm(alarm) => {
                (Kind::Alarm, Records, PartitionKey::Alarm(alarm).distribution(), Fires, Fired, OfInput)
            }
        };
        OperatorProperties { kind, state, distribution, time, order, event }
    }

    /// Returns the durations that an edit can change for the state that the operator holds, in ns, with their names. The
    /// one after which state expires comes first.
    pub fn durations(&self) -> Vec<(&'static str, Option<i64>)> {
        match self {
            Op::Sequence(sequence) => {
                let steps =
                    sequence.events().flat_map(|step| [("a step's .within", step.within), (".during", step.during)]);
                std::iter::once((".within", sequence.within)).chain(steps).collect()
            }
            Op::Join(join) => vec![(".window", Some(join.window))],
            Op::Window { window: Window::Session { gap }, .. } => vec![("session:", Some(*gap))],
            Op::Window { window: Window::LimitedSession { gap, max }, .. } => {
                vec![("session:", Some(*gap)), ("max:", Some(*max))]
            }
            Op::Window { window: Window::WhileSame { max, .. }, .. } => vec![("max:", *max)],
            Op::Distinct { within, .. } => vec![("within:", *within)],
            Op::Remember(remember) => vec![(".ttl", remember.ttl)],
            Op::Table(table) => vec![(".ttl", table.ttl)],
            Op::Alarm(alarm) => {
                vec![
                    (".ttl", alarm.ttl),
                    ("delay:", Some(alarm.delay)),
                    ("repeat:", alarm.repeat),
                    ("silent:", alarm.silent),
                ]
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether the operator contributes to checkpoints.
    pub fn has_state(&self) -> bool {
        self.properties().state != StateKind::Stateless
    }

    /// Returns whether later results depend on state from earlier records, which a crash without a checkpoint would
    /// lose.
    pub fn remembers_records(&self) -> bool {
        self.properties().state == StateKind::Records
    }

    /// Returns whether records can be late at this operator.
    pub fn has_late_records(&self) -> bool {
        self.properties().time == TimeDependence::Fires
    }

    /// Returns whether the operator holds back results until the watermark passes them.
    pub fn waits_for_watermark(&self) -> bool {
        self.has_late_records()
            || matches!(
                self,
                Op::Lookup(Lookup { wait: LookupWait::Watermark, .. }) | Op::Changes(Changes { every: Some(_), .. })
            )
    }

    /// Returns whether the operator's state depends on its stream's watermark.
    pub fn uses_watermark(&self) -> bool {
        matches!(self.properties().time, TimeDependence::Fires | TimeDependence::Expires | TimeDependence::Versions)
    }

    /// Returns whether the operator sends records out of the pipeline.
    pub fn is_sink(&self) -> bool {
        self.properties().kind == OperatorKind::Sink
    }

    /// Returns whether the operator's records are results of the run, which `rarog run` prints.
    pub fn emits_results(&self) -> bool {
        matches!(self, Op::Emit | Op::Send { output: true, .. })
    }
}

impl OperatorKind {
    /// Returns the name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            OperatorKind::Source => "source",
            OperatorKind::Timer => "timer",
            OperatorKind::Merge => "merge",
            OperatorKind::Filter => "filter",
            OperatorKind::Select => "select",
            OperatorKind::Window => "window",
            OperatorKind::Aggregate => "aggregate",
            OperatorKind::Distinct => "distinct",
            OperatorKind::Limit => "limit",
            OperatorKind::Process => "process",
            OperatorKind::Log => "log",
            OperatorKind::Sink => "sink",
            OperatorKind::Join => "join",
            OperatorKind::Pattern => "pattern",
            OperatorKind::Late => "late",
            OperatorKind::Table => "table",
            OperatorKind::View => "view",
            OperatorKind::Lookup => "lookup",
            OperatorKind::Changes => "changes",
            OperatorKind::Enrich => "enrich",
            OperatorKind::Score => "score",
            OperatorKind::Remember => "remember",
            OperatorKind::Reorder => "reorder",
            OperatorKind::Alarm => "alarm",
        }
    }

    /// Returns whether the operator passes some records and drops the others.
    pub fn is_selective(self) -> bool {
        match self {
            OperatorKind::Merge | OperatorKind::Filter | OperatorKind::Distinct | OperatorKind::Limit => true,
            OperatorKind::Lookup | OperatorKind::Enrich => true,
            OperatorKind::Table | OperatorKind::View | OperatorKind::Changes => false,
            OperatorKind::Source | OperatorKind::Timer | OperatorKind::Select | OperatorKind::Window => false,
            OperatorKind::Aggregate | OperatorKind::Process | OperatorKind::Log | OperatorKind::Sink => false,
            OperatorKind::Join | OperatorKind::Pattern | OperatorKind::Late => false,
            OperatorKind::Remember | OperatorKind::Reorder | OperatorKind::Score | OperatorKind::Alarm => false,
        }
    }
}

impl<'p> PartitionKey<'p> {
    /// Returns the distribution that a stateful operator with this key requires.
    fn distribution(self) -> Distribution<'p> {
        let is_empty = match self {
            PartitionKey::Fields(key) => key.is_empty(),
            PartitionKey::Sequence(key) => key.is_empty(),
            PartitionKey::Join(join) => join_key(join, 0).is_empty(),
            PartitionKey::Alarm(alarm) => alarm.key.is_empty(),
            PartitionKey::Values(_) => false,
        };
        if is_empty { Distribution::Single } else { Distribution::ByKey(self) }
    }

    /// Returns the key expressions for one input. Equal values are the same key, whichever input they come from.
    pub fn of_input(self, input: usize) -> Vec<Expr> {
        match self {
            PartitionKey::Fields(key) => key.iter().map(|key| key.value.clone()).collect(),
            PartitionKey::Sequence(key) => key.iter().filter_map(|key| key.values.get(input).cloned()).collect(),
            PartitionKey::Join(join) => join_key(join, input),
            PartitionKey::Values(values) => values.to_vec(),
            PartitionKey::Alarm(alarm) => match &alarm.commands {
                Some(commands) if input == 1 => commands.key.clone(),
                _ => PartitionKey::Fields(&alarm.key).of_input(0),
            },
        }
    }
}

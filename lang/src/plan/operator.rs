//! The operators of a plan, and what each of them is.
//!
//! Invariant: [`Op::properties`] is the only place that says it. Checkpoints, routing between threads, metrics, graphs and
//! warnings read it there, and a new operator does not compile before it has all its properties.

use super::{
    Aggregate, AlertPart, Branch, Changes, Enrich, Expr, InputId, Join, Key, Lookup, LookupWait, Sequence, SequenceKey,
    StreamId, Table, View, Window, join_key,
};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What a node does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// Records of an event type from outside.
    Input(InputId),
    /// `timer(interval, initial_delay:)`: columns `timestamp` (int, epoch ms) and `tick` (int), as far as they are read.
    Timer {
        /// ns > 0.
        interval: i64,
        /// ns ≥ 0.
        initial_delay: i64,
        /// `Timer_<stream>`
        event: Arc<str>,
    },
    /// `merge(…)`: a record of input node i enters if any condition of a branch on it holds.
    Merge(Vec<Branch>),
    /// `where`, `filter`, `having`.
    Filter(Expr),
    /// `select`, `emit`: a new record. The event type becomes `event` if that is given (`emit`: the stream's name or T).
    Project {
        /// One per column of the layout.
        items: Vec<Expr>,
        /// New event type.
        event: Option<Arc<str>>,
    },
    /// Readers of a stream see its name as the event type.
    Retype(Arc<str>),
    /// A window whose aggregate, if any, is computed in the same node.
    Window {
        /// Bounds.
        window: Window,
        /// Key of the `partition_by` before it (columns by expression over the input layout).
        key: Vec<Key>,
        /// Fused aggregate; `None`: the window releases its records, with `window_start` and `window_end` as the last
        /// two (hidden) columns of its layout as far as they are read.
        aggregate: Option<Aggregate>,
        /// `.allowed_lateness`, ns.
        allowed_lateness: i64,
        /// Does a correction release the whole content again, because an aggregate behind the window computes it anew?
        /// Otherwise, without a fused aggregate, it releases the late record alone.
        releases_again: bool,
    },
    /// An aggregate over what a window released (there are operators between them, or it groups otherwise): one record
    /// per released window and key.
    AggregateReleased {
        /// Key of the last `partition_by`.
        key: Vec<Key>,
        aggregate: Aggregate,
    },
    /// `pattern`: keeps the records that a window has released together if the condition is true, a lambda over the list of them.
    /// As a map each has its event type in `event_type`.
    ReleasedFilter(Expr),
    /// An aggregate without a window: the running result per record.
    AggregateRunning {
        /// Key of the last `partition_by`.
        key: Vec<Key>,
        aggregate: Aggregate,
    },
    /// `distinct`: by these values; empty: the whole record.
    Distinct {
        /// Values.
        by: Vec<Expr>,
        /// ns.
        within: Option<i64>,
        /// Behind a window without aggregate: among what it releases together.
        per_window: bool,
        /// Behind one that releases late records one by one: the lateness that is allowed, ns. The values say the window.
        #[serde(default)]
        corrected: Option<i64>,
        /// Does the oldest value go when there are too many, instead of the pipeline?
        #[serde(default)]
        forgets: bool,
    },
    /// `limit(n)`, `first()`.
    Limit(u64),
    /// `process(f(args))`.
    Process {
        /// Index into [`Plan::functions`].
        function: u32,
        /// Arguments over the input layout.
        args: Vec<Expr>,
        /// What goes along with the records, over the input layout: the first, hidden columns of the node's own.
        carried: Vec<Expr>,
    },
    /// `print(e…)` to stderr; empty: the record.
    Print(Vec<Expr>),
    /// `log(level:, message:, data:)`.
    Log {
        /// `error warn info debug trace`
        level: Arc<str>,
        /// Text.
        message: Option<Expr>,
        data: Option<Expr>,
    },
    /// `alert(webhook:, message:)`.
    Alert {
        /// URL.
        webhook: Option<Arc<str>>,
        /// Text around fields.
        message: Vec<AlertPart>,
    },
    /// `to(C, …)`.
    Send {
        /// Index into [`Plan::connectors`].
        connector: u32,
        /// Constant parameters other than the connector.
        params: Vec<(Arc<str>, Value)>,
        /// The parts of `topic`, if records have topics of their own; over the layout.
        #[serde(default)]
        topic: Vec<TopicPart>,
        /// Is it an output of the run (a stream without emit)?
        output: bool,
    },
    /// An output of the run (behind each emit; behind process in a stream without emit and to).
    Emit,
    /// A join (section 11).
    Join(Join),
    /// A sequence or pattern (section 10).
    Sequence(Box<Sequence>),
    /// `late(S)`: the late records of its one input, the event-time operator of S, as they stand in front of it.
    Late {
        /// The stream whose late records these are.
        of: StreamId,
        /// For each input of that operator, and each column of this node's layout, the column of the input, if it has it.
        columns: Vec<Vec<Option<u32>>>,
    },
    /// A `table`, or the rows of a `view`.
    Table(Table),
    /// What computes a `view`.
    View(View),
    /// `lookup`
    Lookup(Lookup),
    /// `changes`, `every`
    Changes(Changes),
    /// `enrich`
    Enrich(Enrich),
}

/// A part of the topic of an output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TopicPart {
    /// Literal text.
    Text(Arc<str>),
    /// `{f}`, `{f...}`
    Field {
        /// As it is written.
        name: Arc<str>,
        value: Expr,
        /// May it have slashes?
        takes_rest: bool,
    },
}

/// What everybody has to know of an operator.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OperatorProperties<'p> {
    /// The word for it in metrics, graphs and answers.
    pub kind: OperatorKind,
    /// What it keeps between records.
    pub state: StateKind,
    /// On which threads it may run.
    pub distribution: Distribution<'p>,
    /// What event time and clocks mean to it.
    pub time: TimeDependence,
    /// In which order its results arrive where several streams are read.
    pub order: ResultOrder,
    /// The event type of its results.
    pub event: EventName<'p>,
}

/// The kind of an operator, for people.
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
}

/// What an operator keeps between records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKind {
    Stateless,
    /// How far it has come in time. A checkpoint has that; without one it begins anew, and nothing of any record is lost.
    Position,
    /// What earlier records have left and later results need. Without a checkpoint a kill loses it.
    Records,
}

/// On which threads the records of an operator may be.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Distribution<'p> {
    /// On any: each record where it is, chunks in any order.
    Anywhere,
    /// On any where whole chunks are: it puts the records of several inputs in order.
    WholeChunks,
    /// All records with one key on one thread, chunks in order.
    ByKey(PartitionKey<'p>),
    /// All records on one thread, chunks in order.
    Single,
}

/// The key by which an operator keeps records apart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PartitionKey<'p> {
    /// That of `.partition_by`.
    Fields(&'p [Key]),
    /// That of a sequence, which each of its inputs has.
    Sequence(&'p [SequenceKey]),
    /// What is equal in all inputs of a join.
    Join(&'p Join),
}

/// What event time and clocks mean to an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeDependence {
    /// Nothing: its results depend on the records and their order.
    Timeless,
    /// It forgets what lies behind its stream's watermark. No record is too late for it.
    Forgets,
    /// It gives results when its stream's watermark has passed them. Records behind that are late.
    Fires,
    /// It keeps versions of rows, or records that wait, by its stream's watermark and never by a clock for each key. No record is
    /// too late for it.
    Versions,
    /// It makes records by the clock.
    Ticks,
}

/// How many results an operator makes of one record, which decides their order where several streams are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultOrder {
    /// At most one.
    Direct,
    /// Several, which it numbers.
    Numbered,
    /// All results come when the watermark reaches them, and not with a record.
    Fired,
}

/// The event type of an operator's results.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum EventName<'p> {
    /// That of the input of the plan.
    OfSource(InputId),
    /// That of the records that it reads.
    OfInput,
    /// This one.
    Given(&'p Arc<str>),
    /// Each result says it.
    OfRecord,
}

impl Op {
    pub fn properties(&self) -> OperatorProperties<'_> {
        use Distribution::{Anywhere, Single, WholeChunks};
        use EventName::{Given, OfInput, OfRecord, OfSource};
        use OperatorKind as Kind;
        use ResultOrder::{Direct, Fired, Numbered};
        use StateKind::{Position, Records, Stateless};
        use TimeDependence::{Fires, Forgets, Ticks, Timeless, Versions};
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
            // The records of a released window come together.
            Op::AggregateReleased { .. } => (Kind::Aggregate, Stateless, Anywhere, Timeless, Direct, OfRecord),
            Op::ReleasedFilter(_) => (Kind::Filter, Stateless, Anywhere, Timeless, Direct, OfInput),
            Op::AggregateRunning { key, .. } => {
                (Kind::Aggregate, Records, PartitionKey::Fields(key).distribution(), Timeless, Direct, OfRecord)
            }
            Op::Distinct { within, per_window, corrected, .. } => {
                let time = if within.or(*corrected).is_some() { Forgets } else { Timeless };
                // What a window has released comes together, and only that is compared.
                let (state, distribution) = if *per_window { (Stateless, Anywhere) } else { (Records, Single) };
                (Kind::Distinct, state, distribution, time, Direct, OfInput)
            }
            Op::Limit(_) => (Kind::Limit, Records, Single, Timeless, Direct, OfInput),
            Op::Process { .. } => (Kind::Process, Stateless, Anywhere, Timeless, Numbered, OfRecord),
            Op::Print(_) | Op::Log { .. } => (Kind::Log, Stateless, Anywhere, Timeless, Direct, OfInput),
            Op::Alert { .. } | Op::Send { .. } | Op::Emit => {
                (Kind::Sink, Stateless, Anywhere, Timeless, Direct, OfInput)
            }
            Op::Join(join) => (Kind::Join, Records, PartitionKey::Join(join).distribution(), Fires, Fired, OfRecord),
            Op::Sequence(sequence) => {
                let key = PartitionKey::Sequence(&sequence.key);
                (Kind::Pattern, Records, key.distribution(), Fires, Fired, OfRecord)
            }
            Op::Late { .. } => (Kind::Late, Stateless, Anywhere, Timeless, Direct, OfRecord),
            Op::Table(_) => (Kind::Table, Records, Single, Versions, Direct, OfRecord),
            // What it holds is computed anew from its tables.
            Op::View(_) => (Kind::View, Stateless, Single, Timeless, Direct, OfRecord),
            Op::Lookup(lookup) => {
                let order = if lookup.wait == LookupWait::Watermark { Numbered } else { Direct };
                (Kind::Lookup, Records, Single, Versions, order, OfInput)
            }
            Op::Changes(Changes { every: None, .. }) => {
                (Kind::Changes, Stateless, Single, Timeless, Numbered, OfRecord)
            }
            Op::Changes(_) => (Kind::Changes, Records, Single, Versions, Fired, OfRecord),
            Op::Enrich(_) => (Kind::Enrich, Stateless, Single, Timeless, Direct, OfInput),
        };
        OperatorProperties { kind, state, distribution, time, order, event }
    }

    /// Is there anything of it in a checkpoint?
    pub fn has_state(&self) -> bool {
        self.properties().state != StateKind::Stateless
    }

    /// Does a kill without a checkpoint lose something of earlier records that later results need?
    pub fn remembers_records(&self) -> bool {
        self.properties().state == StateKind::Records
    }

    /// Can records come too late for it?
    pub fn has_late_records(&self) -> bool {
        self.properties().time == TimeDependence::Fires
    }

    /// Does it hold results back until the watermark has come?
    pub fn waits_for_watermark(&self) -> bool {
        self.has_late_records()
            || matches!(
                self,
                Op::Lookup(Lookup { wait: LookupWait::Watermark, .. }) | Op::Changes(Changes { every: Some(_), .. })
            )
    }

    /// Does its state depend on its stream's watermark?
    pub fn goes_by_watermark(&self) -> bool {
        matches!(self.properties().time, TimeDependence::Fires | TimeDependence::Forgets | TimeDependence::Versions)
    }

    /// Does it put records out of the pipeline?
    pub fn is_sink(&self) -> bool {
        self.properties().kind == OperatorKind::Sink
    }

    /// Are its records results of the run, which `rarog run` prints?
    pub fn gives_results(&self) -> bool {
        matches!(self, Op::Emit | Op::Send { output: true, .. })
    }
}

impl OperatorKind {
    /// In lower case.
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
        }
    }

    /// Does it let some records pass and drop the others?
    pub fn is_selective(self) -> bool {
        match self {
            OperatorKind::Merge | OperatorKind::Filter | OperatorKind::Distinct | OperatorKind::Limit => true,
            OperatorKind::Lookup | OperatorKind::Enrich => true,
            OperatorKind::Table | OperatorKind::View | OperatorKind::Changes => false,
            OperatorKind::Source | OperatorKind::Timer | OperatorKind::Select | OperatorKind::Window => false,
            OperatorKind::Aggregate | OperatorKind::Process | OperatorKind::Log | OperatorKind::Sink => false,
            OperatorKind::Join | OperatorKind::Pattern | OperatorKind::Late => false,
        }
    }
}

impl<'p> PartitionKey<'p> {
    /// What an operator with state asks for that keeps records apart by this key.
    fn distribution(self) -> Distribution<'p> {
        let is_empty = match self {
            PartitionKey::Fields(key) => key.is_empty(),
            PartitionKey::Sequence(key) => key.is_empty(),
            PartitionKey::Join(join) => join_key(join, 0).is_empty(),
        };
        if is_empty { Distribution::Single } else { Distribution::ByKey(self) }
    }

    /// Its values over the records of an input: equal ones, of whatever inputs, are one key.
    pub fn of_input(self, input: usize) -> Vec<Expr> {
        match self {
            PartitionKey::Fields(key) => key.iter().map(|key| key.value.clone()).collect(),
            PartitionKey::Sequence(key) => key.iter().filter_map(|key| key.values.get(input).cloned()).collect(),
            PartitionKey::Join(join) => join_key(join, input),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::compile::{CompileOptions, compile};
    use crate::plan::Plan;

    fn plan(text: &str) -> Plan {
        let compiled = compile(text, &CompileOptions::default());
        compiled.plan.unwrap_or_else(|| panic!("{text}: {:?}", compiled.diagnostics))
    }

    /// Whether it is in checkpoints, and whether a kill without one loses what records have left.
    fn state(stream: &str) -> (bool, bool) {
        let plan = plan(&format!("event A:\n    v: int\nstream S = {stream}\n"));
        (plan.nodes.iter().any(|node| node.op.has_state()), plan.remembers_records())
    }

    #[test]
    fn a_timer_goes_on_from_a_checkpoint_and_loses_no_record_without_one() {
        assert_eq!(state("timer(2s)\n    .emit(tick)"), (true, false));
        assert_eq!(state("timer(2s)\n    .limit(3)\n    .emit(tick)"), (true, true));
    }

    #[test]
    fn what_depends_on_earlier_records_remembers_them() {
        for stream in
            ["A.limit(3)", "A.distinct(v)", "A.window(3).aggregate(n: count())", "A as a -> A as b .within(1m)"]
        {
            assert_eq!(state(stream), (true, true), "{stream}");
        }
        for stream in ["A.where(v > 1)", "A.print(v)", "A.select(v).emit(v)"] {
            assert_eq!(state(stream), (false, false), "{stream}");
        }
    }
}

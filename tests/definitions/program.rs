//! Programs as data: built by the generator, run by the reference model, and printed as VPL for the engine.
//!
//! Covers the part of the language that computes results: sources, windows, aggregates, joins and sequences.

use crate::definitions::expr::Ex;
use crate::definitions::zones::Zone;
use std::ops::Range;

#[derive(Clone, Debug, Default)]
pub struct Program {
    /// Declared event types and the types of their fields.
    pub events: Vec<(String, Vec<(String, FieldType)>)>,
    pub streams: Vec<Stream>,
}

/// The declared field types that the tests use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldType {
    Any,
    /// Ints are converted.
    Float,
    Int,
    Str,
}

/// `stream NAME = source ops`
#[derive(Clone, Debug)]
pub struct Stream {
    pub name: String,
    pub source: Source,
    /// Operators in order.
    pub ops: Vec<Op>,
}

/// The source of a stream.
#[derive(Clone, Debug)]
pub enum Source {
    /// A type or stream.
    One(String),
    /// `merge(…)`
    Merge(Vec<Input>),
    /// `late(S)`
    Late(String),
    /// `join(…)`
    Join(Join),
    /// A sequence or pattern.
    Sequence(Sequence),
}

/// An input of a merge or join.
#[derive(Clone, Debug)]
pub struct Input {
    /// Type or stream.
    pub of: String,
    /// The name by which expressions refer to the input.
    pub name: String,
    /// A filter on this input.
    pub condition: Option<Ex>,
}

/// Which records a join keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Kept {
    Inner,
    Left,
    Right,
    Full,
}

#[derive(Clone, Debug)]
pub struct Join {
    pub kept: Kept,
    pub inputs: Vec<Input>,
    /// The conditions of all `.on` clauses.
    pub on: Vec<Ex>,
    /// `.window(d)`, ns.
    pub window: i64,
}

/// A sequence or pattern.
#[derive(Clone, Debug, Default)]
pub struct Sequence {
    /// Alternatives of a top-level OR.
    pub alternatives: Vec<Vec<Element>>,
    /// Groups do not nest.
    pub groups: Vec<Group>,
    /// `.not(N where …)`
    pub nots: Vec<Step>,
    /// `partition by`
    pub keys: Vec<String>,
    /// ns
    pub within: Option<i64>,
    pub mode: Mode,
    /// `.each()`
    pub each: bool,
    /// `.max_runs(n)`
    pub max_runs: Option<usize>,
    /// `.after_match(…)`
    pub skip: Option<Skip>,
}

/// `(A -> B)+`: consecutive elements of an alternative.
#[derive(Clone, Debug)]
pub struct Group {
    pub alternative: usize,
    pub elements: Range<usize>,
    pub times: Times,
    pub clauses: Clauses,
}

/// `.follows`, `.greedy`, `.until` and `.during`
#[derive(Clone, Debug, Default)]
pub struct Clauses {
    pub follows: Option<Mode>,
    pub repeats: Option<Mode>,
    pub greedy: bool,
    pub until: Option<Box<Step>>,
    pub during: Option<i64>,
}

/// Where the next match may begin.
#[derive(Clone, Debug)]
pub enum Skip {
    /// `skip_past_last`
    PastLast,
    /// `skip_to_next`
    ToNext,
    /// `skip_to_first`
    ToFirst(String),
    /// `skip_to_last`
    ToLast(String),
}

/// Selection strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Skip till next match.
    #[default]
    Next,
    /// `.strict()`
    Strict,
    /// `.skip_till_any()`
    Any,
}

/// An element of a sequence.
#[derive(Clone, Debug)]
pub enum Element {
    /// One event, or several.
    Event(Step),
    /// `not X`
    Absence(Step),
    /// `(A AND B)`
    And(Vec<Step>),
    /// `(A OR B)`, with an optional alias for the group.
    Or(Vec<Step>, Option<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Times {
    Once,
    Optional,
    Plus,
    Star,
    /// `.times(min: a, max: b)`
    Counted(usize, Option<usize>),
}

impl Times {
    pub fn min(self) -> usize {
        match self {
            Times::Once | Times::Plus => 1,
            Times::Optional | Times::Star => 0,
            Times::Counted(min, _) => min,
        }
    }

    pub fn max(self) -> usize {
        match self {
            Times::Once | Times::Optional => 1,
            Times::Plus | Times::Star => usize::MAX,
            Times::Counted(_, max) => max.unwrap_or(usize::MAX),
        }
    }

    pub fn repeats(self) -> bool {
        !matches!(self, Times::Once | Times::Optional)
    }
}

/// A step that matches one record at a time.
#[derive(Clone, Debug)]
pub struct Step {
    /// Type or stream.
    pub of: String,
    pub alias: Option<String>,
    /// Quantifier.
    pub times: Times,
    /// `where`
    pub condition: Option<Ex>,
    /// Time since the last captured record, ns.
    pub within: Option<i64>,
    /// `.increasing(f)` (true), `.decreasing(f)`
    pub monotone: Option<(bool, String)>,
    pub clauses: Clauses,
}

impl Step {
    /// Returns the name of the step's captures: its alias, or else its type.
    pub fn slot(&self) -> &str {
        self.alias.as_deref().unwrap_or(&self.of)
    }

    /// Returns whether the step can capture several records.
    pub fn many(&self) -> bool {
        self.times.repeats()
    }
}

/// `name: e`, or an expression with an implicit name.
#[derive(Clone, Debug)]
pub struct Item {
    /// Name of the field.
    pub name: String,
    pub value: Ex,
}

/// Bounds of a window; times in ns.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub enum Window {
    Time { size: i64, slide: Option<i64> },
    Calendar(Calendar),
    Session { gap: i64 },
    Count { size: usize, slide: Option<usize> },
}

/// Parameters of a time window with `calendar:`, `time_zone:` or `offset:`.
#[derive(Clone, Copy, Debug)]
pub struct Calendar {
    pub period: Period,
    /// ns
    pub offset: i64,
    /// `None`: UTC.
    pub zone: Option<&'static Zone>,
}

/// Length of a calendar window; times in ns.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub enum Period {
    Time { size: i64, slide: Option<i64> },
    Week,
    Month,
    Year,
}

/// An operator.
#[derive(Clone, Debug)]
pub enum Op {
    /// `.where(e)`; true: `.having(e)`
    Where(Ex, bool),
    /// `.select(items)`
    Select(Vec<Item>),
    /// `.emit [as T] (items)`
    Emit(Option<String>, Vec<Item>),
    /// `.partition_by(keys)`
    PartitionBy(Vec<Item>),
    /// `.window(…)`
    Window(Window),
    /// `.aggregate(items)`
    Aggregate(Vec<Item>),
    /// `.process(f(…))` with a function that emits a record for each of these lists of items, over the fields of the record.
    Process(Vec<Vec<Item>>),
    /// `.distinct(e…, within: d)`
    Distinct(Vec<Ex>, Option<i64>),
    /// `.remember(items)`, with `.ttl(d)`
    Remember(Vec<Item>, Option<i64>),
    /// `.limit(n)`
    Limit(usize),
    /// `.watermark(out_of_order: d)`
    OutOfOrder(i64),
    /// `.allowed_lateness(d)`
    AllowedLateness(i64),
}

impl Program {
    /// Returns the stream indexes in topological order.
    pub fn in_order(&self) -> Vec<usize> {
        let mut order: Vec<usize> = Vec::new();
        while order.len() < self.streams.len() {
            let waits = |name: &str| {
                let producer = self.streams.iter().position(|stream| stream.name == name);
                producer.is_some_and(|producer| !order.contains(&producer))
            };
            let ready = |index: &usize| !order.contains(index) && !self.streams[*index].reads().into_iter().any(waits);
            let next = (0..self.streams.len()).find(ready).expect("no stream reads itself");
            order.push(next);
        }
        order
    }
}

impl Stream {
    /// Returns the distinct input names, in order.
    pub fn reads(&self) -> Vec<&str> {
        let names: Vec<&str> = match &self.source {
            Source::One(of) | Source::Late(of) => vec![of],
            Source::Merge(inputs) => inputs.iter().map(|input| input.of.as_str()).collect(),
            Source::Join(join) => join.inputs.iter().map(|input| input.of.as_str()).collect(),
            Source::Sequence(sequence) => sequence.steps().map(|step| step.of.as_str()).collect(),
        };
        let mut reads = Vec::new();
        for name in names {
            if !reads.contains(&name) {
                reads.push(name);
            }
        }
        reads
    }

    /// Returns whether it is a sequence or a join, which may take a record that is in order for its key.
    pub fn is_keyed_by_time(&self) -> bool {
        matches!(self.source, Source::Join(_) | Source::Sequence(_))
    }

    /// Returns the out-of-order tolerance in ns.
    pub fn out_of_order(&self) -> i64 {
        self.ops.iter().find_map(|op| if let Op::OutOfOrder(d) = op { Some(*d) } else { None }).unwrap_or(0)
    }

    /// Returns the allowed lateness in ns.
    pub fn allowed_lateness(&self) -> i64 {
        self.ops.iter().find_map(|op| if let Op::AllowedLateness(d) = op { Some(*d) } else { None }).unwrap_or(0)
    }
}

impl Sequence {
    /// All steps, those of `.not` and `.until` included.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        let untils = self.clauses().filter_map(|clauses| clauses.until.as_deref());
        self.alternatives.iter().flatten().flat_map(Element::steps).chain(&self.nots).chain(untils)
    }

    pub fn clauses(&self) -> impl Iterator<Item = &Clauses> {
        let of_steps = self.alternatives.iter().flatten().flat_map(Element::steps).map(|step| &step.clauses);
        of_steps.chain(self.groups.iter().map(|group| &group.clauses))
    }

    /// Returns the group that an element is part of.
    pub fn group(&self, alternative: usize, element: usize) -> Option<&Group> {
        self.groups.iter().find(|group| group.alternative == alternative && group.elements.contains(&element))
    }
}

impl Element {
    pub fn steps(&self) -> &[Step] {
        match self {
            Element::Event(step) | Element::Absence(step) => std::slice::from_ref(step),
            Element::And(steps) | Element::Or(steps, _) => steps,
        }
    }

    pub fn steps_mut(&mut self) -> &mut [Step] {
        match self {
            Element::Event(step) | Element::Absence(step) => std::slice::from_mut(step),
            Element::And(steps) | Element::Or(steps, _) => steps,
        }
    }

    /// Removes a member from an AND or OR group.
    pub fn remove(&mut self, member: usize) {
        if let Element::And(steps) | Element::Or(steps, _) = self {
            steps.remove(member);
        }
    }
}

//! A sequence, its steps and the records that it captures.

use super::{BinOp, ColumnDef, Expr, Note, SequenceSummary, StepGroup, StepRules};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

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

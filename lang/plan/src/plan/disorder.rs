//! How each operator treats input that is out of order, if its stream sets neither `out_of_order` nor `per:` (ADR 56).

use super::{
    ClockTerm, Distribution, Element, JoinKind, NodeId, Op, Plan, SelectionStrategy, Sequence, TimeDependence,
};
use std::collections::BTreeSet;

/// When a sequence or join takes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOrder {
    /// When the watermark reaches it. One that is behind the watermark is late.
    Sorted,
    /// Likewise, but one that is behind is taken at once if its key allows it.
    SortedOrByKey,
    /// Like `SortedOrByKey`, without waiting for the tolerance.
    ByKey,
}

/// What separates the runs of a sequence that a record cannot affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderKey {
    /// Its `.partition_by`.
    Partition,
    /// Each step after the first has an equality with an earlier one, and runs do not end each other.
    Equalities,
}

impl Sequence {
    /// Returns `None` if any record may matter to any run.
    pub fn order_key(&self) -> Option<OrderKey> {
        if self.summary.is_some() {
            // A forecast learns from all keys.
            return (self.trends().is_some() && !self.key.is_empty()).then_some(OrderKey::Partition);
        }
        let is_linked = |elements: &Vec<Element>| {
            let opens_only = match elements.first() {
                Some(Element::Event(event)) => event.min > 0 && !event.many,
                first => matches!(first, Some(Element::Or(_))),
            };
            let mut later = elements.iter().skip(1).flat_map(Element::events).chain(&self.nots).chain(&self.untils);
            opens_only && later.all(|event| !event.equalities.is_empty())
        };
        if self.alternatives.iter().all(is_linked)
            && self.groups.iter().all(|group| group.elements.start > 0)
            && self.skip.is_none()
            && !self.uses(SelectionStrategy::Strict)
        {
            Some(OrderKey::Equalities)
        } else if self.key.is_empty() {
            None
        } else {
            Some(OrderKey::Partition)
        }
    }

    /// Returns whether a match can depend on a time without events.
    fn waits_for_time(&self) -> bool {
        let ends_run = |step: &Element| match step {
            Element::Event(event) => event.min > 0 && (!event.many || event.rules.max == Some(event.min)),
            Element::And(_) | Element::Or(_) => true,
            Element::Absence(_) => false,
        };
        let ends_with_record =
            self.groups.is_empty() && self.alternatives.iter().flat_map(|steps| steps.last()).all(ends_run);
        self.summary.is_some()
            || self.starts_with_absence()
            || self.has_timed_absence()
            || self.within.is_some() && !ends_with_record
    }
}

impl Plan {
    /// Returns whether the watermark of a node stays behind by the disorder that its sources have shown.
    pub fn has_tolerance(&self, node: NodeId) -> bool {
        let time = self.nodes[node as usize].op.properties().time;
        matches!(time, TimeDependence::Fires | TimeDependence::Expires) && self.has_default_clock(node)
            || self.reads_delayed_results(node)
    }

    /// Returns whether finite input has to be read in time order. A program that deals with disorder itself gets it as it is.
    pub fn needs_time_order(&self) -> bool {
        self.nodes.iter().any(|node| node.op.remembers_records())
            && !self.nodes.iter().any(|node| matches!(node.op, Op::Late { .. }))
            && self.streams.iter().flat_map(|stream| &stream.clock).all(ClockTerm::is_default)
            && self.key_clocks.iter().all(|clock| clock.columns.is_empty())
            && !self.subscriptions.iter().any(|of| of.needs_file_order() || of.by_arrival && of.table.is_some())
    }

    pub fn record_order(&self, node: NodeId) -> RecordOrder {
        match self.own_record_order(node) {
            RecordOrder::ByKey if self.reads_delayed_results(node) => RecordOrder::SortedOrByKey,
            order => order,
        }
    }

    fn has_default_clock(&self, node: NodeId) -> bool {
        let terms = &self.streams[self.nodes[node as usize].stream as usize].clock;
        terms.iter().all(ClockTerm::is_default) && self.key_clock(node).is_none()
    }

    /// Returns whether the records of a key can be in several units of a node's input. A straggler of one unit can then
    /// come after a later record of another, although it was sent first.
    fn merges_units(&self, node: NodeId) -> bool {
        let terms = &self.streams[self.nodes[node as usize].stream as usize].clock;
        let events: BTreeSet<_> =
            terms.iter().filter_map(|term| Some(&self.inputs[term.input? as usize].event)).collect();
        let mut read = self.subscriptions.iter().filter(|of| events.contains(&of.event) && of.history_of.is_none());
        let Some(first) = read.next() else { return false };
        let kind = &*self.connectors[first.connector as usize].kind;
        kind == "kafka" && first.partitioned_by.is_none()
            || read.any(|other| other.connector != first.connector || other.topic != first.topic && kind != "mqtt")
    }

    fn own_record_order(&self, node: NodeId) -> RecordOrder {
        match &self.nodes[node as usize].op {
            _ if !self.has_default_clock(node) => RecordOrder::Sorted,
            Op::Sequence(sequence) if sequence.order_key().is_none() => RecordOrder::Sorted,
            Op::Sequence(sequence) if sequence.waits_for_time() || self.merges_units(node) => {
                RecordOrder::SortedOrByKey
            }
            Op::Sequence(_) => RecordOrder::ByKey,
            op @ Op::Join(_) if matches!(op.properties().distribution, Distribution::ByKey(_)) => RecordOrder::ByKey,
            _ => RecordOrder::Sorted,
        }
    }

    /// Returns whether results of an operator upstream wait for its tolerance.
    fn reads_delayed_results(&self, node: NodeId) -> bool {
        let delays = |id: NodeId| {
            let op = &self.nodes[id as usize].op;
            let is_outer = matches!(op, Op::Join(join) if join.kind != JoinKind::Inner);
            op.has_late_records()
                && self.has_default_clock(id)
                && (is_outer || self.own_record_order(id) != RecordOrder::ByKey)
        };
        let mut open = vec![node];
        let mut upstream = BTreeSet::new();
        while let Some(id) = open.pop() {
            open.extend(self.nodes[id as usize].inputs.iter().filter(|input| upstream.insert(**input)));
        }
        upstream.into_iter().any(delays)
    }
}

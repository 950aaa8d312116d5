//! Finds the operators that detect the absence of events, which must wait for backlogs in a live run.

use super::{Element, Node, NodeId, Op, Plan};

impl Op {
    /// Returns whether the operator emits a result because an event has not occurred.
    fn detects_absence(&self) -> bool {
        let sequence = match self {
            Op::Sequence(sequence) => sequence,
            Op::Alarm(alarm) => return alarm.silent.is_some() || alarm.delay > 0,
            _ => return false,
        };
        let can_be_open_at_deadline = |element: &&Element| match element {
            Element::Absence(_) => true,
            Element::Event(event) => event.min == 0 || event.many,
            Element::And(_) | Element::Or(_) => false,
        };
        if sequence.starts_with_absence() || sequence.has_timed_absence() {
            return true;
        }
        let mut last_steps =
            sequence.alternatives.iter().flat_map(|steps| steps.iter().rev().take_while(can_be_open_at_deadline));
        let has_guards = || {
            let is_absence = |element: &Element| matches!(element, Element::Absence(_));
            !sequence.nots.is_empty() || sequence.alternatives.iter().flatten().any(is_absence)
        };
        sequence.within.is_some()
            && (last_steps.any(|step| matches!(step, Element::Absence(_)) || !sequence.nots.is_empty())
                || !sequence.groups.is_empty() && has_guards())
    }
}

impl Plan {
    /// Returns whether an absence depends on the clock of `source` in a live run with `sources` sources.
    pub fn feeds_absence(&self, source: u32, sources: usize) -> bool {
        let absences = self.nodes.iter().filter(|node| node.op.detects_absence());
        let terms = absences.flat_map(|node| &self.streams[node.stream as usize].clock);
        terms.map(|term| self.sources_of(term.input, sources)).any(|named| named.is_empty() || named.contains(&source))
    }

    /// Returns for how long after the end of a backlog the watermark of `node` stays held, in ns: the time for which
    /// upstream operators buffer the backlog's records. `None` unless the node detects an absence or depends on one.
    pub fn backlog_delay(&self, node: NodeId) -> Option<i64> {
        let out_of_order = |node: &Node| self.streams[node.stream as usize].clock.iter().map(|term| term.delay).max();
        let mut buffered = Vec::<i64>::new();
        let mut held = Vec::<Option<i64>>::new();
        for node in &self.nodes[..=node as usize] {
            let inputs = || node.inputs.iter().map(|input| *input as usize);
            let upstream = inputs().filter_map(|input| buffered.get(input).copied()).max().unwrap_or(0);
            let inherited = inputs().filter_map(|input| *held.get(input)?).max();
            held.push(inherited.max(node.op.detects_absence().then_some(upstream)));
            let own = node.op.waits_for_watermark().then(|| out_of_order(node)).flatten();
            buffered.push(upstream.max(own.unwrap_or(0)));
        }
        held.pop().flatten()
    }
}

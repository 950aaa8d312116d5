//! Tracks which records are results of time or session windows. A downstream time window assigns them by their last
//! instant instead of their timestamp (docs/language/windows.md, "Windows over windows").

use super::{Lookup, LookupWait, Node, NodeId, Op, Window};
use std::collections::BTreeSet;

impl Op {
    /// Returns whether this is a tumbling, sliding or calendar window.
    pub fn is_time_window(&self) -> bool {
        matches!(self, Op::Window { window: Window::Time { .. } | Window::Calendar(_), .. })
    }

    /// Returns whether this is a time or session window, or aggregates the trends of a window.
    pub fn produces_window_results(&self) -> bool {
        match self {
            Op::Window { window, .. } => self.is_time_window() || window.is_session(),
            Op::Sequence(sequence) => sequence.trends().is_some(),
            _ => false,
        }
    }

    /// Returns whether the operator assigns new event times, or produces records that no time window may read.
    pub fn assigns_times(&self) -> bool {
        matches!(self, Op::Late { .. }) || matches!(self, Op::Changes(changes) if changes.every.is_some())
    }

    /// Returns whether the operator emits a record only when the watermark is past its timestamp, rather than at it.
    pub fn emits_after_watermark(&self) -> bool {
        matches!(self, Op::Window { window, .. } if window.is_session())
            || matches!(self, Op::Lookup(Lookup { wait: LookupWait::Watermark, .. }))
    }
}

impl Node {
    /// Returns all inputs except the table of a lookup and the commands of an alarm.
    pub fn record_inputs(&self) -> &[NodeId] {
        if matches!(self.op, Op::Lookup(_) | Op::Alarm(_)) { &self.inputs[..1] } else { &self.inputs }
    }

    /// Returns the inputs whose window results are still window results in this node's output.
    pub fn placing_inputs(&self) -> &[NodeId] {
        match &self.op {
            Op::Window { .. } if self.op.is_time_window() => &self.inputs,
            Op::Merge(_) | Op::Filter(_) | Op::Project { .. } | Op::Retype(_) | Op::Enrich(_) | Op::Score(_) => {
                &self.inputs
            }
            Op::AggregateReleased { .. } | Op::ReleasedFilter(_) | Op::Distinct { .. } => &self.inputs,
            Op::Limit(_) | Op::KeyedLimit { .. } => &self.inputs,
            Op::Process { .. } | Op::Print(_) | Op::Log { .. } | Op::Alert { .. } | Op::Send { .. } => &self.inputs,
            Op::Emit | Op::Lookup(_) | Op::Remember(_) | Op::Reorder { .. } => self.record_inputs(),
            Op::Window { .. } | Op::AggregateRunning { .. } | Op::Join(_) | Op::Sequence(_) | Op::Alarm(_) => &[],
            Op::Clocks(_) => &[],
            Op::Input(_) | Op::Timer { .. } | Op::Late { .. } | Op::Table(_) | Op::View(_) | Op::Changes(_) => &[],
        }
    }
}

/// Returns the operators that buffer the window results in the output of `node`: the windows that produced them,
/// directly or through other time windows, and any waiting lookups. Empty if there are no such results.
pub fn result_producers(nodes: &[Node], node: NodeId) -> Vec<NodeId> {
    let mut open = vec![node];
    let mut upstream = BTreeSet::from([node]);
    while let Some(id) = open.pop() {
        open.extend(nodes[id as usize].placing_inputs().iter().filter(|input| upstream.insert(**input)));
    }
    let mut with_results = BTreeSet::new();
    for id in upstream {
        let node = &nodes[id as usize];
        if node.op.produces_window_results() || node.placing_inputs().iter().any(|input| with_results.contains(input)) {
            with_results.insert(id);
        }
    }
    with_results.into_iter().filter(|id| nodes[*id as usize].op.waits_for_watermark()).collect()
}

/// Returns whether the records of `node` derive from window results alone, and some have lost their window on the way, as
/// in a join.
pub fn derives_from_results(nodes: &[Node], node: NodeId) -> bool {
    let mut open = vec![node];
    let mut upstream = BTreeSet::from([node]);
    let mut has_lost_windows = false;
    while let Some(id) = open.pop() {
        let node = &nodes[id as usize];
        if node.op.produces_window_results() {
            continue;
        }
        if node.op.assigns_times() || node.record_inputs().is_empty() {
            return false;
        }
        has_lost_windows |= node.placing_inputs().is_empty();
        open.extend(node.record_inputs().iter().filter(|input| upstream.insert(**input)));
    }
    has_lost_windows
}

/// The records that a time window places by the instant before their timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Placement {
    #[default]
    None,
    /// Those that carry the bounds of a window.
    Results,
    All,
}

impl Placement {
    /// Returns the placement of the output of `node`.
    pub fn of(nodes: &[Node], node: NodeId) -> Placement {
        if derives_from_results(nodes, node) {
            Placement::All
        } else if result_producers(nodes, node).is_empty() {
            Placement::None
        } else {
            Placement::Results
        }
    }

    pub fn instant(self, time: i64, has_window: bool) -> i64 {
        time.saturating_sub((self == Placement::All || self == Placement::Results && has_window).into())
    }
}

//! The upstream operators whose results a reader's watermark waits for.
//!
//! A time window places the results of other windows by their last instant, one nanosecond before their timestamp.
//! Invariant: its watermark does not reach the end of a result before the result has arrived.

use crate::batch::{Released, Rows};
use rarog_plan::plan::{Element, JoinKind, Node, NodeId, Op, Placement, Plan, derives_from_results, result_producers};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Default)]
pub struct Producers {
    /// For a time window, see [`result_producers`].
    windows: Vec<NodeId>,
    placement: Placement,
    /// How far a time window's watermark trails that of its stream, in ns: 1 if a result can arrive when the watermark is
    /// already at its timestamp, otherwise 0.
    pub lag: i64,
    /// The same for an alarm and the results with the time at which its history ends.
    pub(super) history_lag: i64,
}

impl Producers {
    pub fn of(plan: &Plan, node: NodeId) -> Producers {
        let own = &plan.nodes[node as usize];
        if let Op::Alarm(_) = own.op {
            return Producers { history_lag: emit_after_watermark(plan, node).into(), ..Producers::default() };
        }
        let before = &plan.nodes[..node as usize];
        let window = match own.op {
            // It must remember values for as long as its window accepts late records.
            Op::Distinct { corrected: Some(_), .. } => {
                before.iter().rfind(|other| other.stream == own.stream && other.op.is_time_window())
            }
            _ => Some(own).filter(|own| own.op.is_time_window()),
        };
        let Some(input) = window.and_then(|window| window.inputs.first()) else { return Producers::default() };
        let windows = result_producers(&plan.nodes, *input);
        let placement = Placement::of(&plan.nodes, *input);
        let lags = |id: &NodeId| {
            let Node { op, inputs, .. } = &plan.nodes[*id as usize];
            op.emits_after_watermark() || op.is_time_window() && derives_from_results(&plan.nodes, inputs[0])
        };
        let lag = (placement == Placement::All || windows.iter().any(lags)).into();
        Producers { windows, placement, lag, history_lag: 0 }
    }

    pub fn has_windows(&self) -> bool {
        !self.windows.is_empty()
    }

    /// Returns the instant by which each row is placed.
    pub fn instants(&self, rows: &Rows) -> Arc<Vec<i64>> {
        if self.placement == Placement::None {
            return rows.time.clone();
        }
        let has_window = |row: usize| rows.released.as_ref().is_some_and(|windows| windows[row] != Released::NONE);
        Arc::new(
            rows.time.iter().enumerate().map(|(row, time)| self.placement.instant(*time, has_window(row))).collect(),
        )
    }

    /// Returns the producers of `node` that can emit without input.
    pub(super) fn all(&self, plan: &Plan, node: NodeId) -> BTreeSet<NodeId> {
        let mut all = plan.upstream(node);
        all.retain(|id| emits_without_input(plan, &plan.nodes[*id as usize]));
        all.extend(&self.windows);
        all
    }
}

/// Returns whether a result can reach `node` when its watermark is already at the result's time.
fn emit_after_watermark(plan: &Plan, node: NodeId) -> bool {
    let emits_after = |node: &Node| match &node.op {
        Op::Sequence(_) | Op::Join(_) | Op::Alarm(_) => emits_without_input(plan, node),
        op => op.emits_after_watermark(),
    };
    plan.upstream(node).into_iter().any(|id| emits_after(&plan.nodes[id as usize]))
}

pub(super) fn emits_without_input(plan: &Plan, node: &Node) -> bool {
    let reorders = plan.streams[node.stream as usize].clock.iter().any(|term| term.delay > 0);
    let is_single_event = |step: &Element| matches!(step, Element::Event(event) if event.min > 0 && !event.many);
    match &node.op {
        Op::Table(table) => table.ttl.is_some(),
        op if reorders || op.produces_window_results() => op.waits_for_watermark(),
        Op::Join(join) => join.kind != JoinKind::Inner,
        Op::Sequence(sequence) => {
            !sequence.groups.is_empty()
                || !sequence.alternatives.iter().flat_map(|steps| steps.last()).all(is_single_event)
        }
        op => op.waits_for_watermark(),
    }
}

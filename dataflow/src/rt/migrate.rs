//! Merges the state of the keyed replicas of 0.5.0 or earlier, so that one pipeline can resume from all of it.
//!
//! Each replica processed different records, so their watermarks differ:
//!
//! ```text
//!   replica 0   fired until 10:01   ──┐
//!   replica 1   fired until 10:00   ──┴──> resumes at 10:00, and is at 10:01 after its first chunk, which has no records: the
//!                                          windows between fire then, for the keys of replica 1 alone
//! ```

use super::prepared::PreparedOperators;
use crate::clock::{ClockMode, WatermarkSpan};
use crate::migrate;
use crate::rt::StartPoint;
use crate::state::snapshot::{OperatorStates, SnapshotError};
use crate::state::time::FOREVER;
use rarog_plan::plan::{NodeId, Plan};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The final operator states of one replica.
#[derive(Default)]
pub struct ReplicaStates {
    pub states: OperatorStates,
    /// See [`StartPoint::sources`].
    pub sources: Option<Arc<Vec<Option<u32>>>>,
}

/// Aligns the watermarks of these replicas so that their bins can be merged.
pub fn join_watermarks(
    plan: &Arc<Plan>,
    clock_mode: ClockMode,
    mut replicas: Vec<ReplicaStates>,
) -> Result<Vec<OperatorStates>, String> {
    let uses_watermark = |id: &NodeId| plan.nodes[*id as usize].op.uses_watermark() && plan.key_clock(*id).is_none();
    let mut spans: BTreeMap<NodeId, WatermarkSpan> = BTreeMap::new();
    // The most advanced replica, with its watermark. Its common part has the clocks from which all replicas resume.
    let mut farthest: BTreeMap<NodeId, (i64, usize)> = BTreeMap::new();
    for (replica, of) in replicas.iter().enumerate() {
        // A replica without keyed state need not hold back the watermark. All operators count, because one's state can
        // become another's input.
        let holds = of.states.values().any(|state| !state.bins.is_empty());
        for (id, state) in of.states.iter().filter(|(id, _)| uses_watermark(id)) {
            let now = migrate::watermark(state).ok_or_else(|| SnapshotError::Damaged.to_string())?.now();
            let lowest = if holds { now } else { FOREVER };
            let span = spans.entry(*id).or_insert(WatermarkSpan { lowest, highest: now });
            *span = WatermarkSpan { lowest: span.lowest.min(lowest), highest: span.highest.max(now) };
            let known = farthest.entry(*id).or_insert((now, replica));
            *known = (*known).max((now, replica));
        }
    }
    for span in spans.values_mut() {
        span.lowest = span.lowest.min(span.highest);
    }
    for of in &mut replicas {
        let timed = spans.keys().filter_map(|id| of.states.remove_entry(id)).collect();
        let start = StartPoint { states: Arc::new(timed), sources: of.sources.clone(), ..StartPoint::default() };
        let operators = PreparedOperators::new(plan, clock_mode, &start)?;
        let of_replica = start.states.keys().filter_map(|id| Some((*id, *spans.get(id)?))).collect();
        of.states.extend(operators.states_within(&of_replica)?);
    }
    for (id, (_, replica)) in farthest {
        let Some(common) = replicas[replica].states.get(&id).map(|state| state.common.clone()) else { continue };
        let states = replicas.iter_mut().filter_map(|of| of.states.get_mut(&id));
        for state in states {
            state.common.clone_from(&common);
        }
    }
    Ok(replicas.into_iter().map(|of| of.states).collect())
}

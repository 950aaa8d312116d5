//! Operators that are built and restored on any thread before their pipeline starts, so that deserializing a large
//! state does not block other pipelines on the same dataflow thread.
//!
//! Invariant: the operators reflect exactly one snapshot. A later snapshot is applied completely, or they become
//! unusable.

use crate::clock::{ClockMode, WatermarkSpan};
use crate::decode::DeadRecord;
use crate::interface::OperatorContext;
use crate::migrate;
use crate::operators::ClockedOperator;
use crate::rt::StartPoint;
use crate::run::{CompletedChunk, Host, RunEnvironment, RunStart, RunState};
use crate::state::snapshot::{LaterState, OperatorState, OperatorStates, SnapshotReader, SnapshotWriter};
use crate::state::spill::RunSpill;
use parking_lot::Mutex;
use rarog_plan::plan::{NodeId, Op, Plan};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

type OperatorsByNode = BTreeMap<NodeId, ClockedOperator>;

/// The restored operators of a single-threaded pipeline.
pub struct PreparedOperators {
    shared: Arc<RunState>,
    clock_mode: ClockMode,
    operators: Mutex<OperatorsByNode>,
    /// The nodes whose state was restored.
    restored: Vec<NodeId>,
    /// The serialized size of those states.
    pub(crate) state_bytes: usize,
}

/// A no-op host for operators that are not running yet.
struct NoHost;

impl Host for NoHost {
    fn completed(&self, _: CompletedChunk) {}
    fn dead(&self, _: DeadRecord) {}
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

impl fmt::Debug for PreparedOperators {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedOperators").finish_non_exhaustive()
    }
}

impl PreparedOperators {
    /// Builds the operators of a plan and restores the states in `start`. Fails if a state cannot be restored.
    pub fn new(plan: &Arc<Plan>, clock_mode: ClockMode, start: &StartPoint) -> Result<PreparedOperators, String> {
        PreparedOperators::spilling(plan, clock_mode, start, Arc::default())
    }

    /// Like [`PreparedOperators::new`], within the memory budget of the run that gets them.
    pub(super) fn spilling(
        plan: &Arc<Plan>,
        clock_mode: ClockMode,
        start: &StartPoint,
        spill: Arc<RunSpill>,
    ) -> Result<PreparedOperators, String> {
        let begins = RunStart { states: Arc::default(), ..start.for_operators() };
        let env = Arc::new(RunEnvironment { spill, ..RunEnvironment::new(plan) });
        let shared = RunState::new(plan.clone(), Arc::new(NoHost), env, begins, Arc::default(), Arc::default());
        // Nothing can stop a preparation, so it must not wait for spilled state. The run then does.
        shared.env.spill.set_halted(None);
        let shared = Arc::new(shared);
        let nodes =
            (0..).zip(&plan.nodes).filter(|(_, node)| !matches!(node.op, Op::Input(_) | Op::Late { .. } | Op::View(_)));
        let prepare = || {
            let built = nodes.map(|(id, _)| Ok((id, build_restored(&shared, id, clock_mode, &start.states)?)));
            built.collect::<Result<OperatorsByNode, String>>()
        };
        let operators = shared.guard(|| "restoring state".into(), prepare);
        let operators = operators.unwrap_or_else(|| Err("its state cannot be restored".into()))?;
        Ok(PreparedOperators {
            shared,
            clock_mode,
            operators: Mutex::new(operators),
            restored: start.states.keys().copied().collect(),
            state_bytes: start.states.values().map(OperatorState::restored_len).sum(),
        })
    }

    /// Applies a later snapshot. `later` has the changes or the full state of each stateful operator.
    pub fn follow(&self, later: &BTreeMap<NodeId, LaterState>) -> Result<(), String> {
        let mut operators = self.operators.lock();
        let follow = || {
            for (id, state) in later {
                let context = OperatorContext::new(self.shared.clone(), *id, self.clock_mode);
                let Some(operator) = operators.get_mut(id) else { continue };
                match state {
                    LaterState::Changes(changes) => {
                        restore(operator, &SnapshotReader::of_changes(changes), &context)?;
                    }
                    LaterState::Whole(state) => {
                        let states = [(*id, state.clone())].into();
                        *operator = build_restored(&self.shared, *id, self.clock_mode, &states)?;
                    }
                }
            }
            Ok(())
        };
        let followed = self.shared.guard(|| "restoring state".into(), follow);
        followed.unwrap_or_else(|| Err("its state cannot be restored".into()))
    }

    /// Serializes these operators again, with each watermark moved back to the start of its span.
    pub(super) fn states_within(&self, spans: &BTreeMap<NodeId, WatermarkSpan>) -> Result<OperatorStates, String> {
        let mut operators = self.operators.lock();
        let written = |(id, span): (&NodeId, &WatermarkSpan)| {
            let operator = operators.get_mut(id).filter(|clocked| clocked.operator.has_state())?;
            let context = OperatorContext::new(self.shared.clone(), *id, self.clock_mode);
            operator.step_back(*span, &context);
            let mut state = SnapshotWriter::default();
            operator.snapshot(&mut state, &context);
            Some((*id, OperatorState::of(vec![state])))
        };
        let states = self.shared.guard(|| "serializing state".into(), || spans.iter().filter_map(written).collect());
        states.ok_or_else(|| "its state cannot be serialized".into())
    }

    /// Returns whether an operator can apply incremental changes to its state.
    pub fn takes_changes(&self, id: NodeId) -> bool {
        let operators = self.operators.lock();
        operators.get(&id).is_some_and(|clocked| clocked.operator.takes_changes())
    }

    /// Returns whether an operator's state was restored.
    pub(crate) fn has_state(&self, id: NodeId) -> bool {
        self.restored.contains(&id)
    }

    /// Returns the cancellation flag for the operators' evaluations.
    pub(super) fn halted(&self) -> Arc<AtomicBool> {
        self.shared.halted()
    }

    /// Removes and returns the operator of a node.
    pub(super) fn take(&self, id: NodeId) -> Option<ClockedOperator> {
        self.operators.lock().remove(&id)
    }
}

/// Builds the operator of a node for a single peer, and restores its state if there is one.
fn build_restored(
    shared: &Arc<RunState>,
    id: NodeId,
    clock_mode: ClockMode,
    states: &OperatorStates,
) -> Result<ClockedOperator, String> {
    let context = OperatorContext::new(shared.clone(), id, clock_mode);
    let mut operator = ClockedOperator::build(&context)?;
    if let Some(state) = states.get(&id) {
        restore(&mut operator, &SnapshotReader::new(state, 0, 1), &context)?;
    }
    Ok(operator)
}

/// Restores an operator's initial state, which may be of an earlier release.
pub(super) fn restore(
    operator: &mut ClockedOperator,
    from: &SnapshotReader<'_>,
    context: &OperatorContext,
) -> Result<(), String> {
    let restored = migrate::read(from, context, |from| operator.restore(from, context));
    restored.map_err(|error| format!("stream {}: its state cannot be restored: {error}", context.stream()))
}

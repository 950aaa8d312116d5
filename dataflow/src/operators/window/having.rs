//! The filters after a sliding window, evaluated inside the window. A key whose result fails them is skipped until its
//! window gains or loses a pane, so a long window with a short slide costs no time per key and slide.

use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::kernel::{Kernel, Traits, normalized};
use rarog_plan::plan::{Aggregate, Expr, Node, NodeId, Op, Plan};

/// Each projection can multiply the size of the condition.
const MAX_PROJECTIONS: u32 = 2;
const MAX_READERS: usize = 64;

pub struct Having(Kernel);

/// Returns whether an expression can differ between two windows with the same records.
fn reads_bounds(expr: &Expr) -> bool {
    let is_bound = |part: &Expr| {
        matches!(
            part,
            Expr::WindowStart | Expr::WindowEnd | Expr::EventTime | Expr::Revision | Expr::Record | Expr::EventType
        )
    };
    expr.map(&|part| is_bound(part).then_some(Expr::Partition)) != *expr
}

/// Returns a weaker condition that is the same for all windows with the same records.
fn constant_terms(condition: &Expr, aggregate: &Aggregate) -> Option<Expr> {
    let is_constant = |column: &u32| aggregate.items.get(*column as usize).is_some_and(|item| !reads_bounds(item));
    match condition {
        _ if !reads_bounds(condition) && condition.columns().iter().all(is_constant) => Some(condition.clone()),
        Expr::And(a, b) => {
            let terms = [a, b].into_iter().filter_map(|side| constant_terms(side, aggregate));
            terms.reduce(|a, b| Expr::And(a.into(), b.into()))
        }
        Expr::Or(a, b) => Some(Expr::Or(constant_terms(a, aggregate)?.into(), constant_terms(b, aggregate)?.into())),
        _ => None,
    }
}

/// Returns a condition that a window's results must satisfy, if those that do not are unobservable.
pub fn skip_condition(plan: &Plan, id: NodeId) -> Option<Expr> {
    let node = &plan.nodes[id as usize];
    let Op::Window { aggregate: Some(aggregate), empty: None, .. } = &node.op else { return None };
    let traits = Traits::new(&plan.functions);
    if aggregate.holds_values() || aggregate.items.iter().any(|item| traits.can_hit(item)) {
        return None;
    }
    constant_terms(&readers_condition(plan, id, &traits, MAX_PROJECTIONS)?, aggregate)
}

/// Returns a condition over a node's columns without which all its readers drop a record, after at most some projections.
fn readers_condition(plan: &Plan, id: NodeId, traits: &Traits, projections: u32) -> Option<Expr> {
    let reads = |(_, reader): &(NodeId, &Node)| reader.inputs.contains(&id) && !matches!(reader.op, Op::Late { .. });
    let of_reader = |(next, reader): (NodeId, &Node)| match &reader.op {
        Op::Filter(condition) => {
            Some(normalized(condition).into_owned()).filter(|condition| !traits.can_hit(condition))
        }
        Op::Retype(_) => readers_condition(plan, next, traits, projections),
        Op::Project { items, .. } if !items.iter().any(|item| traits.can_hit(item)) => {
            let item =
                |part: &Expr| if let Expr::Column(column) = part { items.get(*column as usize).cloned() } else { None };
            Some(readers_condition(plan, next, traits, projections.checked_sub(1)?)?.map(&item))
        }
        _ => None,
    };
    let conditions = (0..).zip(&plan.nodes).filter(reads).map(of_reader).collect::<Option<Vec<_>>>()?;
    if conditions.len() > MAX_READERS {
        None
    } else {
        conditions.into_iter().reduce(|a, b| Expr::Or(a.into(), b.into()))
    }
}

impl Having {
    pub fn of(context: &OperatorContext) -> Option<Having> {
        let condition = skip_condition(context.plan(), context.node).filter(|_| context.tracer().is_none())?;
        Some(Having(context.kernel(&condition, context.layout())))
    }

    /// Returns the indices of the results that pass, in ascending order.
    pub fn select(&mut self, results: &Rows) -> Vec<u32> {
        self.0.select(results)
    }
}

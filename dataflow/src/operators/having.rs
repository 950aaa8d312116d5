//! The filter after a sliding window, evaluated inside the window. A key whose result fails it is skipped until its
//! window gains or loses a pane, so a long window with a short slide costs no time per key and slide.

use super::OperatorContext;
use crate::batch::Rows;
use crate::kernel::{Kernel, Traits};
use rarog_plan::plan::{Aggregate, Expr, Op};

pub struct Having(Kernel);

/// Returns whether an expression can differ between two windows with the same records.
fn reads_bounds(expr: &Expr) -> bool {
    let is_bound = |part: &Expr| {
        matches!(part, Expr::WindowStart | Expr::WindowEnd | Expr::EventTime | Expr::Revision | Expr::Record)
    };
    expr.map(&|part| is_bound(part).then_some(Expr::Partition)) != *expr
}

impl Having {
    /// Returns `None` unless the skipped results are unobservable.
    pub fn of(aggregate: &Aggregate, context: &OperatorContext) -> Option<Having> {
        let plan = context.plan();
        let mut readers = plan.nodes.iter().filter(|node| node.inputs.contains(&context.node));
        let reader = readers.next().filter(|reader| reader.stream == context.node().stream)?;
        let Op::Filter(condition) = &reader.op else { return None };
        let is_constant = |column: &u32| aggregate.items.get(*column as usize).is_some_and(|item| !reads_bounds(item));
        let traits = Traits::new(&plan.functions);
        let applies = readers.all(|reader| matches!(reader.op, Op::Late { .. }))
            && !reads_bounds(condition)
            && condition.columns().iter().all(is_constant)
            && !aggregate.items.iter().chain([condition]).any(|expr| traits.can_hit(expr))
            && context.tracer().is_none()
            // The watermark of a silent key advances to each window that fires.
            && plan.key_clock(context.node).is_none();
        applies.then(|| Having(context.kernel(condition, context.layout())))
    }

    /// Returns the indices of the results that pass, in ascending order.
    pub fn select(&mut self, results: &Rows) -> Vec<u32> {
        self.0.select(results)
    }
}

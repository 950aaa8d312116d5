//! `where`, `filter`, `having`: keeps the rows whose condition is true.

use crate::batch::{Chunk, Rows};
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use rarog_plan::plan::Expr;
use std::sync::Arc;

pub struct Filter {
    condition: Kernel,
}

impl Filter {
    /// Compiles the condition.
    pub fn new(condition: &Expr, context: &OperatorContext) -> Filter {
        Filter { condition: context.kernel(condition, context.input_layout(0)) }
    }
}

impl StatelessOperator for Filter {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = context.narrow(0, chunk, ports.pop().flatten()?, None)?;
        let selected = self.condition.select(&rows);
        context.limit_hits(chunk, &rows, &self.condition.limit_hits());
        rows.select(&selected)
    }
}

//! `select` and `emit`: each row becomes a new record of computed items.

use crate::batch::{Chunk, EventTypes, Rows};
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use rarog_plan::plan::Expr;
use std::sync::Arc;

pub struct Project {
    items: Vec<Kernel>,
    event: Option<Arc<str>>,
}

impl Project {
    /// Compiles the items; `event` is the new event type, if there is one.
    pub fn new(items: &[Expr], event: Option<Arc<str>>, context: &OperatorContext) -> Project {
        let layout = context.input_layout(0);
        let items = items.iter().map(|item| context.kernel(item, layout)).collect();
        Project { items, event }
    }
}

impl StatelessOperator for Project {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let mut columns = Vec::with_capacity(self.items.len());
        for item in &mut self.items {
            columns.push(item.eval_unparsed(&rows));
            context.limit_hits(chunk, &rows, &item.limit_hits());
        }
        let event = match &self.event {
            Some(event) => EventTypes::One(event.clone()),
            None => rows.event.clone(),
        };
        Some(Rows {
            pos: rows.pos,
            time: rows.time,
            event,
            columns,
            whole: None,
            released: rows.released,
            rank: rows.rank,
            tags: None,
        })
    }
}

//! `print` and `log`: write one line per record and pass the records through.

use crate::batch::{Chunk, Rows};
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use rarog_plan::plan::Expr;
use rarog_plan::value::text::to_text;
use std::sync::Arc;

/// `print(e…)`.
pub struct Print {
    items: Vec<Kernel>,
}

impl Print {
    /// Compiles the items. Without any, the whole record is printed.
    pub fn new(items: &[Expr], context: &OperatorContext) -> Print {
        let layout = context.input_layout(0);
        Print { items: items.iter().map(|item| context.kernel(item, layout)).collect() }
    }
}

impl StatelessOperator for Print {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let all = ports.pop().flatten()?;
        let Some(rows) = context.unmuted(&all) else { return Some(all) };
        let columns: Vec<_> = self.items.iter_mut().map(|item| item.eval(&rows)).collect();
        for row in 0..rows.len() {
            let line = if columns.is_empty() {
                to_text(&rows.record(context.input_layout(0), row))
            } else {
                columns.iter().map(|column| to_text(&column.get(row))).collect::<Vec<_>>().join(" ")
            };
            context.shared.host.print(line);
        }
        Some(all)
    }
}

/// `log(level:, message:, data:)`.
pub struct Log {
    level: Arc<str>,
    parts: Vec<Kernel>,
}

impl Log {
    /// Compiles message and data.
    pub fn new(level: Arc<str>, message: Option<&Expr>, data: Option<&Expr>, context: &OperatorContext) -> Log {
        let layout = context.input_layout(0);
        let parts = [message, data].into_iter().flatten();
        Log { level, parts: parts.map(|part| context.kernel(part, layout)).collect() }
    }
}

impl StatelessOperator for Log {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let all = ports.pop().flatten()?;
        let Some(rows) = context.unmuted(&all) else { return Some(all) };
        let columns: Vec<_> = self.parts.iter_mut().map(|part| part.eval(&rows)).collect();
        for row in 0..rows.len() {
            let line = if columns.is_empty() {
                to_text(&rows.record(context.input_layout(0), row))
            } else {
                columns.iter().map(|column| to_text(&column.get(row))).collect::<Vec<_>>().join(" ")
            };
            context.shared.host.program_log(&self.level, line);
        }
        Some(all)
    }
}

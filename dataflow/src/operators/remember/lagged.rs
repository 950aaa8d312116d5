//! The items of a `.remember` whose `prev` reads only the input. The previous values become columns, and the items kernels.

use crate::batch::Rows;
use crate::column::Column;
use crate::interface::OperatorContext;
use crate::kernel::{Kernel, Traits};
use rarog_plan::plan::{Expr, Remember};

/// The parts of [`Expr::Of`].
const ITEMS: u32 = 0;
const PREVIOUS: u32 = 1;

pub struct LaggedItems {
    inputs: usize,
    arguments: Vec<Kernel>,
    /// Over the input's columns, those of `arguments`, and those of the earlier items.
    items: Vec<Kernel>,
}

/// Returns whether a `.remember` can be evaluated a column at a time.
fn is_lagged(remember: &Remember, traits: &Traits) -> bool {
    let reads_state = |expr: &Expr| expr.map(&|part| matches!(part, Expr::Of(..)).then_some(Expr::EventTime)) != *expr;
    remember.trailing.is_empty()
        && !remember.previous.iter().any(reads_state)
        && !remember.expressions().any(|expr| traits.can_hit(expr) || expr.reads_record())
}

impl LaggedItems {
    pub fn new(remember: &Remember, context: &OperatorContext) -> Option<LaggedItems> {
        // With its own clock, a key has an operator of its own, and few rows at a time.
        if context.plan().key_clock(context.node).is_some() || !is_lagged(remember, &Traits::new(&context.functions)) {
            return None;
        }
        let layout = context.input_layout(0);
        let inputs = layout.columns.len() as u32;
        let column = |part: &Expr| match *part {
            Expr::Of(PREVIOUS, index) => Some(Expr::Column(inputs + index)),
            Expr::Of(ITEMS, index) => Some(Expr::Column(inputs + remember.previous.len() as u32 + index)),
            _ => None,
        };
        Some(LaggedItems {
            inputs: layout.columns.len(),
            arguments: remember.previous.iter().map(|argument| context.kernel(argument, layout)).collect(),
            items: remember.items.iter().map(|(_, item)| context.kernel(&item.map(&column), layout)).collect(),
        })
    }

    pub fn arguments(&mut self, rows: &Rows) -> Vec<Column> {
        self.arguments.iter_mut().map(|argument| argument.eval(rows)).collect()
    }

    pub fn items(&mut self, rows: &Rows, previous: impl Iterator<Item = Column>) -> Vec<Column> {
        let mut rows = rows.clone();
        rows.columns.truncate(self.inputs);
        rows.columns.extend(previous);
        let first = rows.columns.len();
        for item in &mut self.items {
            let column = item.eval(&rows);
            rows.columns.push(column);
        }
        rows.columns.split_off(first)
    }
}

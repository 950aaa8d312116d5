//! A compiled expression.

use crate::eval::Evaluation;
use crate::node::KernelNode;
use crate::scope::{Mask, RowScope};
use crate::{compile, select};
use rarog_columns::batch::Rows;
use rarog_columns::column::{Column, from_values};
use rarog_plan::eval::effort::EffortMeter;
use rarog_plan::eval::interpreter::Evaluator;
use rarog_plan::plan::{Expr, Function, Layout};
use rarog_plan::value::Value;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Returns whether the interpreter evaluates some part of an expression row by row.
pub fn is_interpreted(expr: &Expr, functions: &[Function]) -> bool {
    let compiler = compile::KernelCompiler::new(functions);
    compiler.node(expr);
    compiler.needs_interpreter.get()
}

/// A compiled expression.
pub struct Kernel {
    node: KernelNode,
    /// For the interpreter, which finds the rows with a value beyond a limit.
    expr: Expr,
    layout: Layout,
    evaluator: Evaluator<Arc<[Function]>>,
    hits: Vec<u32>,
}

impl Kernel {
    /// Compiles an expression over records of this layout.
    pub fn compile(expr: &Expr, layout: &Layout, functions: Arc<[Function]>) -> Kernel {
        let node = compile::KernelCompiler::new(&functions).node(expr);
        Kernel {
            node,
            expr: expr.clone(),
            layout: layout.clone(),
            evaluator: Evaluator::new(functions),
            hits: Vec::new(),
        }
    }

    /// Sets a cancellation flag. Soon after the flag is set, evaluation stops as if it had exceeded a limit.
    pub fn halted_by(self, halted: Arc<AtomicBool>) -> Kernel {
        Kernel { evaluator: self.evaluator.halted_by(halted), ..self }
    }

    /// Evaluates the expression for every row.
    pub fn eval(&mut self, rows: &Rows) -> Column {
        match self.eval_unparsed(rows) {
            Column::Json(json) => json.values().clone(),
            column => column,
        }
    }

    /// Like [`Kernel::eval`], but nested input values stay JSON text.
    pub fn eval_unparsed(&mut self, rows: &Rows) -> Column {
        let mut effort = EffortMeter::start();
        let (node, mut run) = self.run();
        let column = run.eval_unparsed(node, &RowScope::all(rows)).into_column(rows.len());
        if effort.has_exceeded() {
            return self.interpret(rows);
        }
        if self.hits.is_empty() {
            return column;
        }
        let mut values: Vec<Value> = (0..rows.len()).map(|row| column.get(row)).collect();
        for &row in &self.hits {
            values[row as usize] = Value::Null;
        }
        from_values(values)
    }

    /// Returns the indices of the rows for which the expression is true, in ascending order.
    pub fn select(&mut self, rows: &Rows) -> Vec<u32> {
        let mut effort = EffortMeter::start();
        let (node, mut run) = self.run();
        let mask = match run.holds(node, true, &RowScope::all(rows)) {
            _ if effort.has_exceeded() => {
                let values = self.interpret(rows);
                return (0..rows.len() as u32).filter(|row| values.get(*row as usize) == Value::Bool(true)).collect();
            }
            Mask::All(flag) if self.hits.is_empty() => {
                return if flag { (0..rows.len() as u32).collect() } else { Vec::new() };
            }
            mask => mask,
        };
        let mut mask = mask.into_flags(rows.len());
        for &row in &self.hits {
            mask[row as usize] = false;
        }
        select::indices(&mask)
    }

    #[cold]
    fn interpret(&mut self, rows: &Rows) -> Column {
        let expr = self.expr.clone();
        crate::eval::row::eval(&expr, &RowScope::all(rows), &mut self.run().1)
    }

    fn run(&mut self) -> (&KernelNode, Evaluation<'_>) {
        self.hits.clear();
        let Kernel { node, layout, evaluator, hits, .. } = self;
        (node, Evaluation { evaluator, layout, frame: Vec::new(), work_left: None, has_given_up: false, hits })
    }

    /// Returns the rows whose evaluation exceeded a limit in the last call, in ascending order.
    pub fn limit_hits(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.hits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_columns::batch::EventTypes;
    use rarog_plan::plan::{BinOp, UnOp};

    fn rows() -> Rows {
        Rows {
            pos: Arc::new(vec![0, 1, 2]),
            time: Arc::new(vec![0; 3]),
            event: EventTypes::One("A".into()),
            columns: vec![from_values(vec![Value::Bool(true), Value::Null, Value::Bool(false)])],
            whole: None,
            rank: None,
            tags: None,
            released: None,
        }
    }

    /// Chains of 1000 operators are allowed.
    #[test]
    fn long_chains_do_not_overflow_the_stack() {
        let leaf = || Box::new(Expr::Column(0));
        let one = || Box::new(Expr::Const(Value::Int(1)));
        type Link<'l> = &'l dyn Fn(Expr) -> Expr;
        let links: [(Link, Expr, Value); 5] = [
            (&|chain| Expr::Unary(UnOp::Not, Box::new(chain)), Expr::Column(0), Value::Bool(true)),
            (&|chain| Expr::And(Box::new(chain), leaf()), Expr::Column(0), Value::Bool(true)),
            (&|chain| Expr::Coalesce(leaf(), Box::new(chain)), Expr::Column(0), Value::Bool(true)),
            (&|chain| Expr::If(leaf(), Box::new(chain), leaf()), Expr::Column(0), Value::Bool(true)),
            (&|chain| Expr::Binary(BinOp::Add, Box::new(chain), one()), Expr::Const(Value::Int(0)), Value::Int(1000)),
        ];
        for (link, start, expected) in links {
            let chain = (0..1000).fold(start, |chain, _| link(chain));
            let mut kernel = Kernel::compile(&chain, &Layout::default(), Arc::new([]));
            assert_eq!(kernel.eval(&rows()).get(0), expected);
            assert_eq!(kernel.select(&rows()).len(), usize::from(expected == Value::Bool(true)));
        }
    }
}

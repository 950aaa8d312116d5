//! Explains which part of a condition failed, with the values involved.

use super::reader::{TraceReader, value_text};
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::describe::ExprNames;
use rarog_lang::plan::{Expr, UnOp};
use rarog_lang::value::Value;

/// Returns `None` if the condition is true.
pub fn failure(condition: &Expr, names: &ExprNames, eval: &dyn Fn(&Expr) -> Value) -> Option<String> {
    // A chain of `and` nests to the left, and can be long.
    let mut open = vec![condition];
    while let Some(part) = open.pop() {
        match part {
            Expr::And(a, b) => open.extend([&**b, a]),
            Expr::If(test, then, otherwise) => {
                open.push(if eval(test) == Value::Bool(true) { then } else { otherwise })
            }
            _ => match eval(part) {
                Value::Bool(true) => {}
                outcome => return Some(describe(part, &outcome, names, eval)),
            },
        }
    }
    None
}

fn describe(condition: &Expr, outcome: &Value, names: &ExprNames, eval: &dyn Fn(&Expr) -> Value) -> String {
    let mut open = vec![(condition, true)];
    let mut values = Vec::new();
    while let Some((part, is_test)) = open.pop() {
        let operands: Vec<&Expr> = match part {
            Expr::And(a, b) | Expr::Or(a, b) | Expr::Binary(_, a, b) | Expr::In(a, b) | Expr::Range(_, a, b) => {
                vec![a, b]
            }
            Expr::Unary(_, a) | Expr::IsNull(a) | Expr::Convert(_, a) => vec![a],
            Expr::Call(_, arguments) | Expr::CallFn(_, arguments) => arguments.iter().collect(),
            Expr::Const(_) | Expr::Lambda(..) => continue,
            _ => Vec::new(),
        };
        let value = (!is_test || operands.is_empty() && part != condition).then(|| eval(part));
        if let Some(value) = value.as_ref().filter(|_| !matches!(part, Expr::Range(..))) {
            let text = format!("{} is {}", names.expr(part), value_text(value));
            values.extend((!values.contains(&text)).then_some(text));
        }
        // Descend into a computed operand only if it is null, to find the missing value.
        if is_test || value == Some(Value::Null) {
            let is_logic = is_test && matches!(part, Expr::And(..) | Expr::Or(..) | Expr::Unary(UnOp::Not, _));
            open.extend(operands.into_iter().rev().map(|operand| (operand, is_logic)));
        }
    }
    let colon = if values.is_empty() { "" } else { ": " };
    format!("{} is {}{colon}{}", names.expr(condition), value_text(outcome), values.join(", "))
}

impl TraceReader<'_> {
    /// Explains a condition over the columns of a row.
    pub fn failure(&self, condition: &Expr, id: RowId) -> Option<String> {
        failure(condition, &self.names(id), &|expr| self.eval(expr, id))
    }

    /// Shows the value of a condition, also if it is true.
    pub fn evaluation(&self, condition: &Expr, id: RowId) -> String {
        let when_true = || describe(condition, &Value::Bool(true), &self.names(id), &|expr| self.eval(expr, id));
        self.failure(condition, id).unwrap_or_else(when_true)
    }

    fn names(&self, id: RowId) -> ExprNames<'_> {
        ExprNames { plan: self.plan, layout: Some(self.record(id).layout), aggregate: None, parts: None }
    }
}

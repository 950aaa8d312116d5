//! Expands expressions into evaluation tasks.

use super::bulk;
use super::machine::{EvalMachine, EvalTask};
use crate::plan::{BinOp, Builtin, Capture, Expr};
use crate::value::Value;
use std::borrow::Cow;

impl<'p> EvalMachine<'p> {
    /// Pushes the value of a leaf, or the tasks that evaluate a compound expression.
    pub(super) fn eval(&mut self, expr: &'p Expr) {
        if let Some(value) = self.leaf(expr).map(Cow::into_owned) {
            return self.push(value);
        }
        match expr {
            Expr::Unary(op, value) => self.tasks.extend([EvalTask::Unary(*op), EvalTask::Eval(value)]),
            Expr::Binary(op, left, right) => self.binary(*op, left, right),
            Expr::And(left, right) => self.tasks.extend([EvalTask::AndRight(right), EvalTask::Eval(left)]),
            Expr::Or(left, right) => self.tasks.extend([EvalTask::OrRight(right), EvalTask::Eval(left)]),
            Expr::Coalesce(left, right) => self.tasks.extend([EvalTask::OtherwiseOne(right), EvalTask::Eval(left)]),
            Expr::In(value, collection) => match &**collection {
                Expr::Range(included, from, to) => {
                    self.tasks.extend([
                        EvalTask::InRange(*included),
                        EvalTask::Eval(to),
                        EvalTask::Eval(from),
                        EvalTask::Eval(value),
                    ]);
                }
                _ => self.tasks.extend([EvalTask::In, EvalTask::Eval(collection), EvalTask::Eval(value)]),
            },
            Expr::IsNull(value) => self.tasks.extend([EvalTask::IsNull, EvalTask::Eval(value)]),
            Expr::Range(included, from, to) => {
                self.tasks.extend([EvalTask::Range(*included), EvalTask::Eval(to), EvalTask::Eval(from)]);
            }
            Expr::If(condition, then, otherwise) => {
                self.tasks.extend([EvalTask::Choose(then, otherwise), EvalTask::Eval(condition)]);
            }
            Expr::Array(items) => self.with_operands(EvalTask::Array(items.len()), items),
            Expr::Map(entries) => self.with_operands(EvalTask::Map(entries), entries.iter().map(|(_, value)| value)),
            Expr::Index(value, at) => self.tasks.extend([EvalTask::Index, EvalTask::Eval(at), EvalTask::Eval(value)]),
            Expr::Slice(value, from, to) => {
                let operands = [Some(value), from.as_ref(), to.as_ref()].into_iter().flatten().map(|expr| &**expr);
                self.with_operands(EvalTask::Slice(from.is_some(), to.is_some()), operands.collect::<Vec<_>>());
            }
            Expr::Member(value, key) => match self.record.member(expr) {
                Some(member) => self.push(member),
                None => self.tasks.extend([EvalTask::Member(key), EvalTask::Eval(value)]),
            },
            Expr::Call(function, args) => self.builtin(*function, args),
            Expr::CallFn(function, args) => self.with_operands(EvalTask::Call(*function), args),
            Expr::Apply(slots, body, args) => self.with_operands(EvalTask::Apply(slots, body), args),
            Expr::Convert(ty, value) => self.tasks.extend([EvalTask::Convert(ty), EvalTask::Eval(value)]),
            Expr::Captured(element, Capture::At(column, at)) => {
                self.tasks.extend([EvalTask::CapturedAt(*element, *column), EvalTask::Eval(at)]);
            }
            // All others are leaves.
            _ => self.push(Value::Null),
        }
    }

    fn binary(&mut self, op: BinOp, left: &'p Expr, right: &'p Expr) {
        let result = match (self.leaf(left), self.leaf(right)) {
            (Some(left), Some(right)) => Some(bulk::binary(op, &left, &right)),
            _ => None,
        };
        match result {
            Some(result) => self.push_charged(result),
            None => self.tasks.extend([EvalTask::Right(op, right), EvalTask::Eval(left)]),
        }
    }

    fn builtin(&mut self, function: Builtin, args: &'p [Expr]) {
        match (function, args) {
            (Builtin::Coalesce | Builtin::IfNull, [first, rest @ ..]) => {
                self.tasks.extend([EvalTask::Otherwise(rest), EvalTask::Eval(first)]);
            }
            (
                Builtin::MapFn | Builtin::FilterFn | Builtin::AnyFn | Builtin::AllFn,
                [items, Expr::Lambda(slots, body)],
            ) => {
                self.tasks.extend([EvalTask::StartEach(function, slots, body), EvalTask::Eval(items)]);
            }
            _ => self.with_operands(EvalTask::Builtin(function, args.len()), args),
        }
    }

    /// Evaluates the operands in order, then runs `task`.
    pub(super) fn with_operands<O>(&mut self, task: EvalTask<'p>, operands: O)
    where
        O: IntoIterator<Item = &'p Expr, IntoIter: DoubleEndedIterator>,
    {
        self.tasks.push(task);
        let mut operands = operands.into_iter();
        // Leading leaves are evaluated immediately.
        while let Some(operand) = operands.next() {
            match self.leaf(operand).map(Cow::into_owned) {
                Some(value) => self.push(value),
                None => {
                    self.tasks.extend(operands.rev().map(EvalTask::Eval));
                    self.tasks.push(EvalTask::Eval(operand));
                    return;
                }
            }
        }
    }
}

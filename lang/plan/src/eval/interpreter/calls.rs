//! Calls to user functions, which get their own frame, and to lambdas, which share the enclosing one.

use super::CALL_DEPTH;
use super::machine::{EvalMachine, EvalTask};
use crate::eval::access::position;
use crate::eval::convert::convert;
use crate::plan::{Body, Capture};
use crate::value::{Type, Value};

impl<'p> EvalMachine<'p> {
    /// Pushes a frame with the arguments from the stack, converted to the parameter types.
    pub(super) fn call(&mut self, function: u32) {
        let Some(callee) = self.functions.get(function as usize) else {
            return self.push(Value::Null);
        };
        self.limit_hit |= self.bases.len() as u32 >= CALL_DEPTH;
        if !self.take_step() {
            return;
        }
        self.bases.push(self.base);
        self.base = self.locals.len();
        let args = self.values.drain(self.values.len() - callee.params.len()..);
        self.locals.extend(args.zip(&callee.params).map(|(arg, (_, ty))| convert(ty, arg).unwrap_or_default()));
        self.locals.resize(self.base + callee.slots as usize, Value::Null);
        self.tasks.extend([EvalTask::EndCall(function), EvalTask::Stmts(&callee.body)]);
    }

    pub(super) fn end_call(&mut self, function: u32) {
        self.locals.truncate(self.base);
        self.base = self.bases.pop().expect("the call pushed a frame");
        let ret = &self.functions[function as usize].ret;
        if *ret != Type::Any {
            self.replace(|value| convert(ret, value).unwrap_or_default());
        }
    }

    pub(super) fn captured_at(&mut self, element: u32, column: u32) {
        let Value::Int(at) = self.pop() else { return self.push(Value::Null) };
        let at = match self.record.captured(element, &Capture::Count) {
            Value::Int(count) => position(at, count as usize),
            _ => None,
        };
        self.push(at.map_or(Value::Null, |at| self.record.captured_at(element, column, at)));
    }

    pub(super) fn apply(&mut self, slots: &'p [u32], body: &'p Body) {
        if !self.take_step() {
            return;
        }
        for slot in slots.iter().rev() {
            *self.slot(*slot) = self.pop();
        }
        self.tasks.push(EvalTask::EndApply);
        self.body(body);
    }

    /// Evaluates a lambda's body; its parameters are in their slots.
    pub(super) fn body(&mut self, body: &'p Body) {
        self.tasks.push(match body {
            Body::Expr(expr) => EvalTask::Eval(expr),
            Body::Block(stmts) => EvalTask::Stmts(stmts),
        });
    }
}

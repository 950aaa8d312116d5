//! The higher-order functions `map`, `filter`, `any` and `all`.

use super::machine::{EvalMachine, EvalTask};
use crate::eval::access::array;
use crate::eval::ops;
use crate::plan::{Body, Builtin};
use crate::value::Value;
use std::sync::Arc;

/// The iteration state of a higher-order function.
pub(super) struct ElementLoop {
    function: Builtin,
    items: Arc<Vec<Value>>,
    /// The number of elements started, including the current one.
    begun: usize,
    kept: Vec<Value>,
    /// The running result of `any` or `all`.
    verdict: Value,
}

impl ElementLoop {
    /// Records the lambda's result for the current element. Returns `false` to short-circuit.
    fn take(&mut self, value: Value) -> bool {
        match self.function {
            Builtin::MapFn => self.kept.push(value),
            Builtin::FilterFn if value == Value::Bool(true) => self.kept.push(self.items[self.begun - 1].clone()),
            Builtin::FilterFn => {}
            Builtin::AnyFn => self.verdict = ops::or(&self.verdict, &value),
            _ => self.verdict = ops::and(&self.verdict, &value),
        }
        let decided = self.function == Builtin::AnyFn;
        !matches!(self.function, Builtin::AnyFn | Builtin::AllFn) || self.verdict != Value::Bool(decided)
    }

    fn result(self) -> Value {
        match self.function {
            Builtin::MapFn => array(self.kept),
            Builtin::FilterFn => Value::Array(Arc::new(self.kept)),
            _ => self.verdict,
        }
    }
}

impl<'p> EvalMachine<'p> {
    pub(super) fn start_each(&mut self, function: Builtin, slots: &'p [u32], body: &'p Body) {
        let Value::Array(items) = self.pop() else { return self.push(Value::Null) };
        let verdict = Value::Bool(function == Builtin::AllFn);
        self.each.push(ElementLoop { function, items, begun: 0, kept: Vec::new(), verdict });
        self.begin_element(slots, body);
    }

    pub(super) fn next_each(&mut self, slots: &'p [u32], body: &'p Body) {
        let value = self.pop();
        let each = self.each.last_mut().expect("an element loop is active");
        if each.take(value) { self.begin_element(slots, body) } else { self.end_each() }
    }

    fn begin_element(&mut self, slots: &'p [u32], body: &'p Body) {
        let each = self.each.last_mut().expect("an element loop is active");
        let Some(item) = each.items.get(each.begun).cloned() else { return self.end_each() };
        each.begun += 1;
        if !self.take_step() {
            return;
        }
        if let Some(slot) = slots.first() {
            *self.slot(*slot) = item;
        }
        self.tasks.push(EvalTask::NextEach(slots, body));
        self.body(body);
    }

    fn end_each(&mut self) {
        let each = self.each.pop().expect("an element loop is active");
        self.push(each.result());
    }
}

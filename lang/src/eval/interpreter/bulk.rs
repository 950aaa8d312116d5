//! What working on large values costs: steps like loops, so that no program takes long without turns of loops.

use super::EvalMachine;
use crate::ast::BinOp;
use crate::eval::{builtin, ops};
use crate::plan::Builtin;
use crate::value::Value;
use std::sync::Arc;

/// So many bytes of a text, or elements of a collection, are worth a step.
const PER_STEP: usize = 16;
/// Less than this is small work.
const SMALL: usize = 1 << 14;
/// So much of a small value is as much work as a task.
const PER_TASK: usize = 16;
/// So many tasks, or values that are looked at one by one, come with a step.
pub(super) const TASKS_PER_STEP: usize = 256;

/// The size of a text.
pub(super) fn of_text(value: &Value) -> usize {
    if let Value::Str(text) = value { text.len() } else { 0 }
}

/// The size of a value that is looked through, or copied.
pub(super) fn of_all(value: &Value) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::Array(items) => items.len(),
        Value::Map(entries) => entries.len(),
        _ => 0,
    }
}

/// The size of an argument, as far as a function looks through it.
fn of_argument(function: Builtin, value: &Value) -> usize {
    use Builtin::*;
    match function {
        TypeOf | IsNull | IsInt | IsFloat | IsString | IsBool | IsArray | IsMap | Coalesce | IfNull => 0,
        Len | Get | First | Last => of_text(value),
        // They change what nobody else holds in place.
        Push | Pop | Set => match value {
            Value::Array(items) if Arc::strong_count(items) == 1 => 0,
            Value::Map(entries) if Arc::strong_count(entries) == 1 => 0,
            value => of_all(value),
        },
        _ => of_all(value),
    }
}

/// Is the result a part of the arguments, or one of them?
fn gives_what_it_has(function: Builtin) -> bool {
    use Builtin::*;
    matches!(function, Get | First | Last | Push | Pop | Set | Coalesce | IfNull | Min | Max | Clamp)
}

/// The value of an operator, and the size of what it looks through or copies.
#[inline]
pub(super) fn binary(op: BinOp, left: &Value, right: &Value) -> (Value, usize) {
    (ops::binary(op, left, right), of_all(left) + of_all(right))
}

impl EvalMachine<'_> {
    /// Leaves a value that was worth this.
    #[inline]
    pub(super) fn push_worth(&mut self, result: (Value, usize)) {
        let (value, size) = result;
        let value = if self.charge(size) { value } else { Value::Null };
        self.push(value);
    }

    /// Takes the steps that work on so much is worth. False at the limit.
    #[inline]
    pub(super) fn charge(&mut self, size: usize) -> bool {
        match size {
            0 => true,
            1..SMALL => self.work_off(size / PER_TASK),
            _ => self.take_steps(size / PER_STEP),
        }
    }

    /// Small work is done, as much as so many tasks. Much of it between two steps takes steps of its own.
    #[inline]
    pub(super) fn work_off(&mut self, tasks: usize) -> bool {
        self.worked += tasks;
        self.worked < TASKS_PER_STEP || {
            let steps = self.worked / TASKS_PER_STEP;
            self.take_steps(steps)
        }
    }

    /// Calls a function whose arguments wait, the first at this place, for the steps that these and the result are worth.
    pub(super) fn charged_call(&mut self, function: Builtin, first: usize) -> Value {
        let size = self.values[first..].iter().map(|value| of_argument(function, value)).sum();
        if !self.charge(size) {
            return Value::Null;
        }
        let result = builtin::call(function, &mut self.values[first..]);
        // What was put in is paid.
        let grown = if gives_what_it_has(function) { 0 } else { of_all(&result).saturating_sub(size) };
        if self.charge(grown) { result } else { Value::Null }
    }
}

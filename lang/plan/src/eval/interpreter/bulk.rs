//! Charges steps for operations on large values, so that the step limit also bounds programs without loops.

use super::EvalMachine;
use crate::eval::{builtin, ops};
use crate::plan::{BinOp, Builtin};
use crate::value::Value;
use std::sync::Arc;

/// The number of string bytes or collection elements that cost one step.
const PER_STEP: usize = 16;
/// Values below this size are charged in tasks rather than steps.
const SMALL: usize = 1 << 14;
/// The number of bytes or elements of a small value that cost one task.
const PER_TASK: usize = 16;
/// The number of tasks or visited values that one step covers.
pub(super) const TASKS_PER_STEP: usize = 256;

/// Returns the length of a string, or 0 for other values.
pub(super) fn string_size(value: &Value) -> usize {
    if let Value::Str(text) = value { text.len() } else { 0 }
}

/// Returns the cost of scanning or copying a value.
pub(super) fn shallow_size(value: &Value) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::Array(items) => items.len(),
        Value::Map(entries) => entries.len(),
        _ => 0,
    }
}

/// Returns how much of an argument the function scans or copies.
fn argument_cost(function: Builtin, value: &Value) -> usize {
    use Builtin::*;
    match function {
        TypeOf | IsNull | IsInt | IsFloat | IsString | IsBool | IsArray | IsMap | Coalesce | IfNull => 0,
        Len | Get | First | Last => string_size(value),
        // These functions modify an unshared collection in place.
        Push | Pop | Set => match value {
            Value::Array(items) if Arc::strong_count(items) == 1 => 0,
            Value::Map(entries) if Arc::strong_count(entries) == 1 => 0,
            value => shallow_size(value),
        },
        _ => shallow_size(value),
    }
}

/// Returns whether the result is an argument or part of one.
fn reuses_argument(function: Builtin) -> bool {
    use Builtin::*;
    matches!(function, Get | First | Last | Push | Pop | Set | Coalesce | IfNull | Min | Max | Clamp)
}

/// Applies an operator and returns the result with its cost.
#[inline]
pub(super) fn binary(op: BinOp, left: &Value, right: &Value) -> (Value, usize) {
    (ops::binary(op, left, right), shallow_size(left) + shallow_size(right))
}

impl EvalMachine<'_> {
    /// Charges the cost and pushes the value, or null if the limit is exceeded.
    #[inline]
    pub(super) fn push_charged(&mut self, result: (Value, usize)) {
        let (value, size) = result;
        let value = if self.charge(size) { value } else { Value::Null };
        self.push(value);
    }

    /// Charges for processing `size` bytes or elements. Returns `false` if the limit is exceeded.
    #[inline]
    pub(super) fn charge(&mut self, size: usize) -> bool {
        match size {
            0 => true,
            1..SMALL => self.charge_tasks(size / PER_TASK),
            _ => self.take_steps(size / PER_STEP),
        }
    }

    /// Charges for `tasks` tasks. They cost steps only if enough accumulate between two steps.
    #[inline]
    pub(super) fn charge_tasks(&mut self, tasks: usize) -> bool {
        self.tasks_since_step += tasks;
        self.tasks_since_step < TASKS_PER_STEP || {
            let steps = self.tasks_since_step / TASKS_PER_STEP;
            self.take_steps(steps)
        }
    }

    /// Calls a built-in with the stack values from index `first`, and charges for the arguments and the result.
    pub(super) fn charged_call(&mut self, function: Builtin, first: usize) -> Value {
        let size = self.values[first..].iter().map(|value| argument_cost(function, value)).sum();
        if !self.charge(size) {
            return Value::Null;
        }
        let Ok(result) = builtin::try_call(function, &mut self.values[first..]) else {
            self.limit_hit = true;
            return Value::Null;
        };
        // The arguments are already charged, so charge only for growth.
        let grown = if reuses_argument(function) { 0 } else { shallow_size(&result).saturating_sub(size) };
        if self.charge(grown) { result } else { Value::Null }
    }
}

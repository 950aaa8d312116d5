//! The argument of `time_avg`, `time_in` and `integral`.
//!
//! ```text
//! [time, value, ends, operand, is stated, operand, is stated, …]
//! ```
//! If the value is not one that the function takes, `ends` says whether the one before ends. A `where:` is a condition
//! around the value, or with `gaps: false` around the array.
//!
//! The operands are the fields of a value that has several. Each holds by itself, because they can arrive in separate
//! records. A record states an operand if that is not null, or if its flag is true.

use super::{AccumulatorKind, AggregateCall, Expr};
use crate::value::Value;

/// The number of parts before the operands.
pub const HELD_PREFIX: usize = 3;

/// Returns the operands of an evaluated argument, with `None` for those that its record does not state.
pub fn held_operands(argument: &Value) -> impl ExactSizeIterator<Item = Option<&Value>> {
    let parts = if let Value::Array(parts) = argument { parts.get(HELD_PREFIX..).unwrap_or_default() } else { &[] };
    let pairs = parts.as_chunks().0.iter();
    pairs.map(|[operand, flag]| (*operand != Value::Null || *flag == Value::Bool(true)).then_some(operand))
}

impl AccumulatorKind {
    /// Returns the value that holds from a record on, or `None` if its argument leaves the previous one in force. Null
    /// begins a gap.
    pub fn held_value(self, argument: &Value) -> Option<Value> {
        let Value::Array(parts) = argument else { return None };
        let has_operands = parts.len() > HELD_PREFIX;
        match (self, &parts[..]) {
            _ if has_operands && held_operands(argument).all(|operand| operand.is_none()) => None,
            (AccumulatorKind::TimedNumbers, [_, value @ (Value::Int(_) | Value::Float(_)), ..])
            | (AccumulatorKind::TimedFlags, [_, value @ Value::Bool(_), ..]) => Some(value.clone()),
            (_, [_, _, ends, ..]) if has_operands || *ends == Value::Bool(true) => Some(Value::Null),
            _ => None,
        }
    }
}

impl AggregateCall {
    /// Returns the `where:`, the value and the `gaps:` of a function that holds values.
    pub fn held_parts(&self) -> Option<(Option<&Expr>, &Expr, Option<bool>)> {
        fn unfiltered(expr: &Expr) -> (Option<&Expr>, &Expr) {
            match expr {
                Expr::If(filter, value, otherwise) if **otherwise == Expr::Const(Value::Null) => (Some(filter), value),
                _ => (None, expr),
            }
        }
        let (outer, Expr::Array(parts)) = unfiltered(self.argument.as_ref()?) else { return None };
        let (filter, value) = if outer.is_some() { (outer, parts.get(1)?) } else { unfiltered(parts.get(1)?) };
        let gaps = if let Some(Expr::Const(Value::Bool(gaps))) = parts.get(2) { Some(*gaps) } else { None };
        self.function.holds_values().then_some((filter, value, gaps))
    }

    /// Returns a held value that has operands, with [`Expr::Column`] in their place.
    pub fn value_of_operands(&self) -> Option<Expr> {
        let Some(Expr::Array(parts)) = &self.argument else { return None };
        if !self.function.holds_values() || parts.len() <= HELD_PREFIX {
            return None;
        }
        let operands = parts[HELD_PREFIX..].iter().step_by(2);
        Some(parts[1].map(&|part| Some(Expr::Column(operands.clone().position(|operand| operand == part)? as u32))))
    }
}

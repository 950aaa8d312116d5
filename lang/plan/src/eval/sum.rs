//! Summation for aggregates and for the `sum` and `avg` functions (docs/language/functions.md). Ints are summed exactly
//! in 128 bits, and floats with compensation. Partial sums can be merged.

use super::ops::finite;
use crate::value::Value;
use serde::{Deserialize, Serialize};

/// Compensated (Neumaier) sum of floats.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Compensated {
    sum: f64,
    rest: f64,
}

impl Compensated {
    /// Adds a number.
    #[inline]
    pub fn add(&mut self, value: f64) {
        let total = self.sum + value;
        let lost = if self.sum.abs() >= value.abs() { (self.sum - total) + value } else { (value - total) + self.sum };
        self.rest += lost;
        self.sum = total;
    }

    /// Merges another partial sum.
    #[inline]
    pub fn merge(&mut self, other: &Compensated) {
        self.add(other.sum);
        self.add(other.rest);
    }

    /// Returns `value - self`, including the compensation term.
    #[inline]
    pub fn distance(&self, value: f64) -> f64 {
        (value - self.sum) - self.rest
    }

    /// Returns `self - other`.
    #[inline]
    pub fn above(&self, other: &Compensated) -> f64 {
        (self.sum - other.sum) + (self.rest - other.rest)
    }

    /// Returns the sum, which is infinite or NaN after an overflow.
    #[inline]
    pub fn value(&self) -> f64 {
        self.sum + self.rest
    }
}

/// A running sum and count.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Sum {
    ints: i128,
    floats: Compensated,
    any_float: bool,
    count: u64,
}

impl Sum {
    #[inline]
    pub fn add_int(&mut self, value: i64) {
        self.ints += i128::from(value);
        self.count += 1;
    }

    #[inline]
    pub fn add_float(&mut self, value: f64) {
        self.floats.add(value);
        self.any_float = true;
        self.count += 1;
    }

    /// Adds a value, ignoring non-numbers.
    #[inline]
    pub fn add(&mut self, value: &Value) {
        match value {
            Value::Int(int) => self.add_int(*int),
            Value::Float(float) => self.add_float(*float),
            _ => {}
        }
    }

    /// Merges another partial sum.
    pub fn merge(&mut self, other: &Sum) {
        self.ints += other.ints;
        if other.any_float {
            self.floats.merge(&other.floats);
        }
        self.any_float |= other.any_float;
        self.count += other.count;
    }

    /// Returns the number of values added.
    pub fn count(&self) -> u64 {
        self.count
    }

    fn total(&self) -> f64 {
        let mut floats = self.floats;
        floats.add(self.ints as f64);
        floats.value()
    }

    /// Returns the sum. If all inputs were ints, it is an int, or null if it overflows i64.
    pub fn value(&self) -> Value {
        if self.any_float { finite(self.total()) } else { i64::try_from(self.ints).map_or(Value::Null, Value::Int) }
    }

    /// Returns the mean as a float, or null if empty.
    pub fn mean(&self) -> Value {
        if self.count == 0 { Value::Null } else { finite(self.total() / self.count as f64) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(values: &[Value]) -> Sum {
        values.iter().fold(Sum::default(), |mut sum, value| {
            sum.add(value);
            sum
        })
    }

    #[test]
    fn int_sum_survives_intermediate_overflow() {
        assert_eq!(sum(&[Value::Int(i64::MAX), Value::Int(5), Value::Int(-5)]).value(), Value::Int(i64::MAX));
        assert_eq!(sum(&[Value::Int(i64::MAX), Value::Int(1)]).value(), Value::Null);
        assert_eq!(sum(&[Value::Int(i64::MAX), Value::Int(i64::MAX)]).mean(), Value::Float(i64::MAX as f64));
        assert_eq!(sum(&[Value::Str("7".into()), Value::Bool(true), Value::Null]).value(), Value::Int(0));
        assert_eq!(sum(&[Value::Null]).mean(), Value::Null);
    }

    #[test]
    fn float_sums_compensate_and_merge() {
        assert_eq!(sum(&[1e100, 1.0, -1e100].map(Value::Float)).value(), Value::Float(1.0));
        let values: Vec<Value> = [1e16, 1.0, -1e16, 0.25].map(Value::Float).into();
        assert_eq!(sum(&values).value(), Value::Float(1.25));
        let mut left = sum(&values[..2]);
        left.merge(&sum(&values[2..]));
        assert_eq!((left.value(), left.count()), (Value::Float(1.25), 4));
        assert_eq!(sum(&[Value::Int(1), Value::Float(0.5)]).value(), Value::Float(1.5));
    }
}

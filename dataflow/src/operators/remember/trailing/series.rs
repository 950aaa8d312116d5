//! The values of one argument for the last records of a key. Most take 8 bytes.

use super::block_queue::BlockQueue;
use crate::state::heap_size::HeapSize;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// A word is the bits of a finite float, or one of these NaN patterns with a payload in the low 48 bits.
const INT: u64 = 0x7ff9 << 48;
const BOOL: u64 = 0x7ffa << 48;
const NULL: u64 = 0x7ffb << 48;
const TAG: u64 = 0xffff << 48;

/// Checkpoints store the variant index.
#[derive(Clone, Serialize, Deserialize)]
pub enum Series {
    /// A call without an argument needs only their number.
    Counted(usize),
    Words(BlockQueue<u64>),
    Values(VecDeque<Value>),
}

impl Default for Series {
    fn default() -> Series {
        Series::Counted(0)
    }
}

#[inline]
fn word(value: &Value) -> Option<u64> {
    match *value {
        Value::Float(float) if float.is_finite() => Some(float.to_bits()),
        Value::Int(int) if int << 16 >> 16 == int => Some(INT | int.cast_unsigned() & !TAG),
        Value::Bool(flag) => Some(BOOL | u64::from(flag)),
        Value::Null => Some(NULL),
        _ => None,
    }
}

#[inline]
fn value(word: u64) -> Value {
    match word & TAG {
        INT => Value::Int(word.cast_signed() << 16 >> 16),
        BOOL => Value::Bool(word & 1 == 1),
        NULL => Value::Null,
        _ => Value::Float(f64::from_bits(word)),
    }
}

impl HeapSize for Series {
    fn heap_bytes(&self) -> usize {
        match self {
            Series::Counted(_) => 0,
            Series::Words(words) => words.heap_bytes(),
            Series::Values(values) => values.heap_bytes(),
        }
    }
}

impl Series {
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Series::Counted(count) => *count,
            Series::Words(words) => words.len(),
            Series::Values(values) => values.len(),
        }
    }

    /// Appends the value of the argument, if there is one.
    #[inline]
    pub fn push(&mut self, new: Option<Value>) {
        match (&mut *self, new.as_ref().and_then(word), new) {
            (Series::Counted(count), _, None) => *count += 1,
            (Series::Words(words), Some(word), _) => words.push_back(word),
            (Series::Values(values), _, new) => values.push_back(new.unwrap_or_default()),
            (Series::Counted(0), Some(word), _) => *self = Series::Words(BlockQueue::from_iter([word])),
            (_, _, new) => {
                *self = Series::Values((0..self.len()).rev().map(|age| self.get(age)).chain(new).collect());
            }
        }
    }

    /// Returns the value that `age` newer ones follow.
    #[inline]
    pub fn get(&self, age: usize) -> Value {
        match self {
            Series::Counted(_) => Value::Null,
            Series::Words(words) => value(words.get(words.len() - 1 - age)),
            Series::Values(values) => values[values.len() - 1 - age].clone(),
        }
    }

    /// Returns whether the newest value may be something other than a number or null.
    #[inline]
    pub fn has_other_than_numbers(&self) -> bool {
        match self {
            Series::Counted(_) => false,
            Series::Words(words) => words.back().is_some_and(|word| word & TAG == BOOL),
            Series::Values(_) => true,
        }
    }

    /// Replaces the value before the last `count` with the newest of the older ones that is `wanted`. Returns whether
    /// there is one.
    pub fn move_up(&mut self, count: usize, wanted: impl Fn(&Value) -> bool) -> bool {
        let Series::Values(values) = self else { return false };
        let older = values.len() - count;
        let Some(found) = values.range(..older).rposition(wanted) else { return false };
        values.swap(found, older - 1);
        true
    }

    #[inline]
    pub fn keep_last(&mut self, count: usize) {
        match self {
            Series::Counted(own) => *own = count,
            Series::Words(words) => words.keep_last(count),
            Series::Values(values) => {
                values.drain(..values.len() - count);
                if values.capacity() > 4 * count + 8 {
                    values.shrink_to(2 * count);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_packing_and_unpacking() {
        let floats = [0.0, -0.0, f64::MAX, f64::MIN, 5e-324].map(Value::Float);
        let ints = [0, -1, (1 << 47) - 1, -(1 << 47)].map(Value::Int);
        let packed = [&floats[..], &ints, &[Value::Null, Value::Bool(true), Value::Bool(false)]].concat();
        for other in [Value::Int(1 << 47), Value::Int(i64::MIN), Value::Time(1), Value::Str("a".into())] {
            let mut series = Series::default();
            for value in &packed {
                series.push(Some(value.clone()));
            }
            assert!(matches!(series, Series::Words(_)));
            series.push(Some(other.clone()));
            let values: Vec<Value> = (0..series.len()).rev().map(|age| series.get(age)).collect();
            assert_eq!(format!("{values:?}"), format!("{:?}", [&packed[..], &[other]].concat()));
        }
    }
}

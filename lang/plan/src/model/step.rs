//! The steps of a model. Each reads and writes column-major matrices.

use super::kernel::{Binary, Real, Unary};
use super::trees::TreeEnsemble;
use std::collections::HashMap;

/// An index into the results of earlier steps.
pub type Register = usize;

#[derive(Debug)]
pub enum ModelStep {
    /// One value per column.
    Constant(Vec<f64>),
    /// Copies columns of registers.
    Columns(Vec<(Register, usize)>),
    Unary(Register, Unary),
    /// The columns of the narrower operand are repeated.
    Binary(Register, Register, Binary),
    /// Combines adjacent columns in groups of equal size, one group per output column.
    Reduce(Register, Binary),
    /// The index of the first column with the largest value.
    ArgMax(Register),
    Select {
        condition: Register,
        then: Register,
        otherwise: Register,
    },
    /// The weights of one output are adjacent.
    Linear {
        input: Register,
        weights: Vec<f64>,
    },
    /// Replaces a value with that of its column.
    Impute {
        input: Register,
        replaced: f64,
        values: Vec<f64>,
    },
    Encode(Register, Encoding),
    Trees(Register, TreeEnsemble),
}

/// Maps categories to numbers.
#[derive(Debug)]
pub struct Encoding {
    values: HashMap<u64, f64>,
    /// The value of unknown categories. With `None`, their rows are invalid.
    default: Option<f64>,
}

impl Encoding {
    pub fn new(pairs: impl Iterator<Item = (f64, f64)>, default: Option<f64>) -> Encoding {
        Encoding { values: pairs.map(|(category, value)| (Encoding::key(category), value)).collect(), default }
    }

    pub fn get(&self, category: f64) -> Option<f64> {
        self.values.get(&Encoding::key(category)).copied()
    }

    /// All NaNs have one key, and so do both zeros.
    fn key(category: f64) -> u64 {
        if category.is_nan() { u64::MAX } else { (category + 0.0).to_bits() }
    }
}

impl ModelStep {
    /// `valid` has one flag per row. With `missing`, imputers and trees treat NaN as a missing value.
    pub fn evaluate<T: Real>(&self, registers: &[Vec<T>], missing: bool, valid: &mut [bool], out: &mut [T]) {
        let rows = valid.len();
        let columns = |register: &Register| registers[*register].chunks_exact(rows);
        match self {
            ModelStep::Constant(values) => {
                for (out, value) in out.chunks_exact_mut(rows).zip(values) {
                    out.fill(T::narrow(*value));
                }
            }
            ModelStep::Columns(sources) => {
                for (out, (register, column)) in out.chunks_exact_mut(rows).zip(sources) {
                    out.copy_from_slice(&registers[*register][column * rows..][..rows]);
                }
            }
            ModelStep::Unary(input, operator) => operator.apply(&registers[*input], out),
            ModelStep::Binary(a, b, operator) => {
                for (out, (a, b)) in out.chunks_exact_mut(rows).zip(columns(a).cycle().zip(columns(b).cycle())) {
                    out.copy_from_slice(a);
                    operator.apply(out, b);
                }
            }
            ModelStep::Reduce(input, operator) => {
                let groups = registers[*input].chunks_exact(registers[*input].len() / out.len() * rows);
                for (out, group) in out.chunks_exact_mut(rows).zip(groups) {
                    out.copy_from_slice(&group[..rows]);
                    for column in group.chunks_exact(rows).skip(1) {
                        operator.apply(out, column);
                    }
                }
            }
            ModelStep::ArgMax(input) => {
                for (row, out) in out.iter_mut().enumerate() {
                    let values = columns(input).map(|column| column[row]).enumerate();
                    let largest = values.reduce(|largest, next| if next.1 > largest.1 { next } else { largest });
                    *out = T::narrow(largest.map_or(0.0, |(index, _)| index as f64));
                }
            }
            ModelStep::Select { condition, then, otherwise } => {
                let values = |register: &Register| registers[*register].iter().cycle();
                let choices = values(then).zip(values(otherwise));
                for ((out, condition), (then, otherwise)) in out.iter_mut().zip(values(condition)).zip(choices) {
                    *out = if condition.is_zero() { *otherwise } else { *then };
                }
            }
            ModelStep::Linear { input, weights } => multiply(&registers[*input], weights, rows, out),
            ModelStep::Impute { input, replaced, values } => {
                out.copy_from_slice(&registers[*input]);
                let replaces_nan = missing && replaced.is_nan();
                for (out, value) in out.chunks_exact_mut(rows).zip(values.iter().cycle()) {
                    for out in out.iter_mut().filter(|x| x.widen() == *replaced || (replaces_nan && x.is_nan())) {
                        *out = T::narrow(*value);
                    }
                }
            }
            ModelStep::Encode(input, encoding) => {
                for (index, (out, category)) in out.iter_mut().zip(&registers[*input]).enumerate() {
                    let value = encoding.get(category.widen()).or(encoding.default);
                    if value.is_none() {
                        valid[index % rows] = false;
                    }
                    *out = T::narrow(value.unwrap_or_default());
                }
            }
            ModelStep::Trees(input, trees) => {
                let input = &registers[*input];
                if missing && input.iter().any(|value| value.is_nan()) {
                    trees.evaluate::<T, true>(input, rows, out);
                } else {
                    trees.evaluate::<T, false>(input, rows, out);
                }
            }
        }
    }
}

fn multiply<T: Real>(input: &[T], weights: &[f64], rows: usize, out: &mut [T]) {
    out.fill(T::zero());
    for (out, weights) in out.chunks_exact_mut(rows).zip(weights.chunks_exact(input.len() / rows)) {
        for (column, weight) in input.chunks_exact(rows).zip(weights) {
            let weight = T::narrow(*weight);
            for (out, value) in out.iter_mut().zip(column) {
                *out = *out + *value * weight;
            }
        }
    }
}

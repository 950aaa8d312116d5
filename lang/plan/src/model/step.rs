//! The steps of a model. Each reads and writes column-major matrices.

use super::trees::TreeEnsemble;
use std::collections::HashMap;

/// An index into the results of earlier steps.
pub type Register = usize;

/// Takes an input column, a parameter and the output buffer.
pub type UnaryKernel = fn(&[f32], f32, &mut [f32]);
pub type BinaryKernel = fn(&[f32], &[f32], &mut [f32]);

#[derive(Debug)]
pub enum ModelStep {
    /// One value per column.
    Constant(Vec<f32>),
    /// Copies columns of registers.
    Columns(Vec<(Register, usize)>),
    Unary(Register, UnaryKernel, f32),
    /// A single-column operand is broadcast.
    Binary(Register, Register, BinaryKernel),
    /// Combines the columns into one.
    Reduce(Register, fn(f32, f32) -> f32),
    /// The weights of one output are adjacent.
    Linear {
        input: Register,
        weights: Vec<f32>,
    },
    /// Replaces integers with values, or with a default.
    Encode(Register, HashMap<i64, f32>, f32),
    Trees(Register, TreeEnsemble),
}

impl ModelStep {
    pub fn evaluate(&self, registers: &[Vec<f32>], rows: usize, out: &mut [f32]) {
        let columns = |register: &Register| registers[*register].chunks_exact(rows);
        match self {
            ModelStep::Constant(values) => {
                for (out, value) in out.chunks_exact_mut(rows).zip(values) {
                    out.fill(*value);
                }
            }
            ModelStep::Columns(sources) => {
                for (out, (register, column)) in out.chunks_exact_mut(rows).zip(sources) {
                    out.copy_from_slice(&registers[*register][column * rows..][..rows]);
                }
            }
            ModelStep::Unary(input, kernel, parameter) => kernel(&registers[*input], *parameter, out),
            ModelStep::Binary(a, b, kernel) => {
                let operands = columns(a).cycle().zip(columns(b).cycle());
                for (out, (a, b)) in out.chunks_exact_mut(rows).zip(operands) {
                    kernel(a, b, out);
                }
            }
            ModelStep::Reduce(input, combine) => {
                out.copy_from_slice(&registers[*input][..rows]);
                for column in columns(input).skip(1) {
                    for (out, value) in out.iter_mut().zip(column) {
                        *out = combine(*out, *value);
                    }
                }
            }
            ModelStep::Linear { input, weights } => {
                out.fill(0.0);
                for (out, weights) in out.chunks_exact_mut(rows).zip(weights.chunks_exact(columns(input).len())) {
                    for (column, weight) in columns(input).zip(weights) {
                        for (out, value) in out.iter_mut().zip(column) {
                            *out += value * weight;
                        }
                    }
                }
            }
            ModelStep::Encode(input, values, default) => {
                let encode = |key: &f32| *values.get(&(*key as i64)).unwrap_or(default);
                for (out, key) in out.iter_mut().zip(&registers[*input]) {
                    *out = encode(key);
                }
            }
            ModelStep::Trees(input, trees) => trees.evaluate(&registers[*input], rows, out),
        }
    }
}

/// Returns the kernel of an element-wise operator with one input, and the default of its `alpha`.
pub fn unary(operator: &str) -> Option<(UnaryKernel, f32)> {
    macro_rules! kernel {
        (|$x:ident, $alpha:pat_param| $value:expr) => {
            |input, $alpha, out| out.iter_mut().zip(input).for_each(|(out, &$x)| *out = $value)
        };
    }
    let kernel: UnaryKernel = match operator {
        "Relu" => kernel!(|x, _| if x < 0.0 { 0.0 } else { x }),
        "LeakyRelu" => kernel!(|x, alpha| if x < 0.0 { alpha * x } else { x }),
        "Elu" => kernel!(|x, alpha| if x < 0.0 { alpha * x.exp_m1() } else { x }),
        "Sigmoid" => kernel!(|x, _| 1.0 / (1.0 + (-x).exp())),
        "Tanh" => kernel!(|x, _| x.tanh()),
        "Exp" => kernel!(|x, _| x.exp()),
        "Log" => kernel!(|x, _| x.ln()),
        "Sqrt" => kernel!(|x, _| x.sqrt()),
        "Abs" => kernel!(|x, _| x.abs()),
        "Neg" => kernel!(|x, _| -x),
        "Reciprocal" => kernel!(|x, _| 1.0 / x),
        "Not" => kernel!(|x, _| f32::from(x == 0.0)),
        "Trunc" => kernel!(|x, _| x.trunc()),
        _ => return None,
    };
    Some((kernel, if operator == "LeakyRelu" { 0.01 } else { 1.0 }))
}

/// Returns the kernel of an element-wise operator with several inputs.
pub fn binary(operator: &str) -> Option<BinaryKernel> {
    macro_rules! kernel {
        (|$a:ident, $b:ident| $value:expr) => {
            |a, b, out| out.iter_mut().zip(a).zip(b).for_each(|((out, &$a), &$b)| *out = $value)
        };
    }
    Some(match operator {
        "Add" | "Sum" => kernel!(|a, b| a + b),
        "Sub" => kernel!(|a, b| a - b),
        "Mul" => kernel!(|a, b| a * b),
        "Div" => kernel!(|a, b| a / b),
        "Pow" => kernel!(|a, b| a.powf(b)),
        "Max" => kernel!(|a, b| a.max(b)),
        "Min" => kernel!(|a, b| a.min(b)),
        "Equal" => kernel!(|a, b| f32::from(a == b)),
        "Greater" => kernel!(|a, b| f32::from(a > b)),
        "Less" => kernel!(|a, b| f32::from(a < b)),
        _ => return None,
    })
}

//! Determines which inputs may be missing, by following NaN backwards from the result.
//!
//! Passing NaN to any other input could give a plausible but wrong score, because comparisons turn it into a number.

use super::kernel::{Binary, Unary};
use super::step::{ModelStep, Register};

/// What a model does with a missing value. If a value has several uses, the greatest variant applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingValue {
    /// It is unused, or treated as an unknown category.
    Tolerated,
    /// It is imputed, is a category of its own, or has a branch in trees.
    Handled,
    Rejected,
}

/// Returns the treatment of each input.
pub fn analyze(inputs: usize, steps: &[(ModelStep, usize)], result: Register) -> Vec<MissingValue> {
    use MissingValue::{Handled, Rejected, Tolerated};

    let mut registers = vec![vec![Tolerated; inputs]];
    registers.extend(steps.iter().map(|(_, width)| vec![Tolerated; *width]));
    registers[result].fill(Rejected);
    for (index, (step, _)) in steps.iter().enumerate().rev() {
        let (registers, later) = registers.split_at_mut(index + 1);
        let outputs = &later[0];
        match step {
            ModelStep::Constant(_) => {}
            ModelStep::Columns(sources) => {
                for ((register, column), output) in sources.iter().zip(outputs) {
                    raise(&mut registers[*register][*column..=*column], &[*output]);
                }
            }
            ModelStep::Unary(input, Unary::Not)
            | ModelStep::Reduce(input, _)
            | ModelStep::ArgMax(input)
            | ModelStep::Linear { input, .. } => registers[*input].fill(Rejected),
            ModelStep::Impute { input, replaced, .. } if replaced.is_nan() => raise(&mut registers[*input], &[Handled]),
            ModelStep::Unary(input, _) | ModelStep::Impute { input, .. } => raise(&mut registers[*input], outputs),
            ModelStep::Binary(a, b, operator) => {
                let keeps_nan = matches!(operator, Binary::Add | Binary::Sub | Binary::Mul | Binary::Div);
                for input in [a, b] {
                    raise(&mut registers[*input], if keeps_nan { outputs } else { &[Rejected] });
                }
            }
            ModelStep::Select { condition, then, otherwise } => {
                registers[*condition].fill(Rejected);
                raise(&mut registers[*then], outputs);
                raise(&mut registers[*otherwise], outputs);
            }
            ModelStep::Encode(input, encoding) => {
                raise(&mut registers[*input], &[if encoding.get(f64::NAN).is_some() { Handled } else { Tolerated }]);
            }
            ModelStep::Trees(input, trees) => {
                raise(&mut registers[*input], &[if trees.handles_missing { Handled } else { Rejected }]);
            }
        }
    }
    registers.swap_remove(0)
}

/// Records the uses of columns. The shorter slice is repeated.
fn raise(columns: &mut [MissingValue], uses: &[MissingValue]) {
    for index in 0..columns.len().max(uses.len()) {
        let column = &mut columns[index % columns.len()];
        *column = uses[index % uses.len()].max(*column);
    }
}

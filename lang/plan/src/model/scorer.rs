//! Converts columns of values to the inputs of a model, and evaluates it in blocks of rows.

use super::kernel::Real;
use super::step::ModelStep;
use super::{InputType, MissingValue, Model, ModelInput};
use crate::value::Value;

/// The maximum number of intermediate values in a block of rows.
const BLOCK_VALUES: usize = 1 << 20;
const BLOCK_ROWS: usize = 256;

/// The values of one input.
pub trait InputColumn {
    fn value(&self, row: usize) -> Value;

    /// A fast path for a column of floats without nulls.
    fn floats(&self) -> Option<&[f64]> {
        None
    }

    /// A fast path for a row that holds a string.
    fn text(&self, _row: usize) -> Option<&str> {
        None
    }
}

impl InputColumn for Vec<Value> {
    fn value(&self, row: usize) -> Value {
        self[row].clone()
    }
}

pub struct Scores {
    /// One column per output of the model. All values are finite.
    pub outputs: Vec<Vec<f64>>,
    /// Whether each row has a result.
    pub valid: Vec<bool>,
}

/// A model and the buffers for evaluating it.
pub struct Scorer {
    model: Model,
    missing: bool,
    floats: Vec<Vec<f32>>,
    doubles: Vec<Vec<f64>>,
}

impl Scorer {
    /// With `missing`, null is passed to the inputs that accept a missing value. Otherwise its row is invalid.
    pub fn new(model: Model, missing: bool) -> Scorer {
        Scorer { model, missing, floats: Vec::new(), doubles: Vec::new() }
    }

    /// Scores `rows` rows. There must be one column per input of the model.
    pub fn score(&mut self, columns: &[&dyn InputColumn], rows: usize) -> Scores {
        if self.model.is_double {
            score(&self.model, self.missing, columns, rows, &mut self.doubles)
        } else {
            score(&self.model, self.missing, columns, rows, &mut self.floats)
        }
    }
}

fn score<T: Real>(
    model: &Model,
    missing: bool,
    columns: &[&dyn InputColumn],
    rows: usize,
    registers: &mut Vec<Vec<T>>,
) -> Scores {
    let values_per_row = model.inputs.len() + model.steps.iter().map(|(_, width)| width).sum::<usize>();
    let block = (BLOCK_VALUES / values_per_row).clamp(1, BLOCK_ROWS);
    // A power transform imputes infinities and NaNs of its own, whether or not inputs are missing.
    let handles_nan = missing
        || model
            .steps
            .iter()
            .any(|(step, _)| matches!(step, ModelStep::Impute { replaced, .. } if replaced.is_infinite()));
    let mut outputs: Vec<Vec<f64>> = (0..model.outputs).map(|_| Vec::with_capacity(rows)).collect();
    let mut valid = vec![true; rows];
    registers.resize_with(model.steps.len() + 1, Vec::new);
    for (first, valid) in (0..).step_by(block).zip(valid.chunks_mut(block)) {
        let rows = valid.len();
        registers[0].resize(model.inputs.len() * rows, T::zero());
        for ((input, column), out) in model.inputs.iter().zip(columns).zip(registers[0].chunks_exact_mut(rows)) {
            if let (Some(floats), InputType::Float32, false) = (column.floats(), input.ty, model.is_double) {
                for (out, value) in out.iter_mut().zip(&floats[first..]) {
                    *out = T::narrow(*value);
                }
                require_finite(out, valid);
                continue;
            }
            for ((row, out), valid) in (first..).zip(out).zip(&mut *valid) {
                let number = convert(model, input, missing, *column, row);
                *valid &= number.is_some();
                *out = T::narrow(number.unwrap_or_default());
            }
        }
        for (index, (step, width)) in model.steps.iter().enumerate() {
            let (earlier, later) = registers.split_at_mut(index + 1);
            later[0].resize(width * rows, T::zero());
            step.evaluate(earlier, handles_nan, valid, &mut later[0]);
        }
        for (output, scores) in outputs.iter_mut().zip(registers[model.result].chunks_exact(rows)) {
            require_finite(scores, valid);
            output.extend(scores.iter().map(|score| if score.is_finite() { score.widen() } else { 0.0 }));
        }
    }
    Scores { outputs, valid }
}

fn require_finite<T: Real>(column: &[T], valid: &mut [bool]) {
    for (valid, number) in valid.iter_mut().zip(column) {
        *valid &= number.is_finite();
    }
}

/// Returns NaN for a missing value, and `None` for a value that the input does not accept.
fn convert(model: &Model, input: &ModelInput, missing: bool, column: &dyn InputColumn, row: usize) -> Option<f64> {
    let code = |text: &str| model.strings.get(text).copied().unwrap_or(-1.0);
    if let Some(text) = column.text(row) {
        return (input.ty == InputType::Str).then(|| code(text));
    }
    match (input.ty, column.value(row)) {
        (_, Value::Null) => (missing && input.missing != MissingValue::Rejected).then_some(f64::NAN),
        (InputType::Float32, Value::Float(value)) => Some(f64::from(value as f32)).filter(|value| value.is_finite()),
        (InputType::Float32, Value::Int(value)) => Some(f64::from(value as f32)),
        (InputType::Float64, Value::Float(value)) => Some(value),
        (InputType::Float64 | InputType::Int, Value::Int(value)) => Some(value as f64),
        (InputType::Int, Value::Float(value)) => (value.fract() == 0.0).then_some(value),
        (InputType::Bool, Value::Bool(value)) => Some(f64::from(value)),
        (InputType::Str, Value::Str(text)) => Some(code(&text)),
        _ => None,
    }
}

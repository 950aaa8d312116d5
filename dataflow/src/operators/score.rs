//! `.score`: adds the outputs of a model to each record.

use super::extended::extended;
use super::{OperatorContext, StatelessOperator};
use crate::batch::{Chunk, Rows};
use crate::column::{Column, Prim};
use crate::kernel::Kernel;
use rarog_plan::model::Model;
use rarog_plan::plan::{self, ColumnSource, ColumnSources};
use rarog_plan::value::Value;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub struct Score {
    model: Model,
    inputs: Vec<Kernel>,
    columns: ColumnSources,
    registers: Vec<Vec<f32>>,
}

impl Score {
    pub fn new(plan: &plan::Score, context: &OperatorContext) -> Result<Score, String> {
        let model = Model::from_url(&plan.model)
            .map_err(|error| format!("cannot use the model of {}: {error}", context.stream()))?;
        let inputs = plan.inputs.iter().map(|input| context.kernel(input, context.input_layout(0))).collect();
        Ok(Score { model, inputs, columns: plan.columns.clone(), registers: Vec::new() })
    }
}

/// Appends NaN for a value that is not a number.
fn append(column: &Column, rows: Range<usize>, numbers: &mut Vec<f32>) {
    match column {
        Column::Float(Prim { values, valid: None }) => numbers.extend(values[rows].iter().map(|value| *value as f32)),
        _ => numbers.extend(rows.map(|row| match column.get(row) {
            Value::Float(value) => value as f32,
            Value::Int(value) => value as f32,
            _ => f32::NAN,
        })),
    }
}

impl StatelessOperator for Score {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let inputs: Vec<Column> = self.inputs.iter_mut().map(|input| context.eval(input, chunk, &rows)).collect();
        let mut valid = vec![true; rows.len()];
        let mut outputs = vec![Vec::new(); self.model.outputs];
        let check = |valid: &mut [bool], numbers: &[f32]| {
            for column in numbers.chunks_exact(valid.len()) {
                for (valid, number) in valid.iter_mut().zip(column) {
                    *valid &= number.is_finite();
                }
            }
        };
        let block = self.model.block_rows();
        for (first, valid) in (0..).step_by(block).zip(valid.chunks_mut(block)) {
            let fill = |numbers: &mut Vec<f32>| {
                for column in &inputs {
                    append(column, first..first + valid.len(), numbers);
                }
                check(valid, numbers);
            };
            let scores = self.model.evaluate(fill, &mut self.registers);
            check(valid, scores);
            for (output, scores) in outputs.iter_mut().zip(scores.chunks_exact(valid.len())) {
                output.extend(scores.iter().map(|score| if score.is_finite() { f64::from(*score) } else { 0.0 }));
            }
        }
        let unscored = valid.iter().filter(|valid| !**valid).count();
        context.shared.counters.unscored.fetch_add(unscored as u64, Relaxed);
        let valid = (unscored > 0).then(|| Arc::new(valid));
        let column = |source: &ColumnSource| {
            let ColumnSource::Answer(output) = source else { unreachable!("it adds only outputs") };
            Column::Float(Prim {
                values: Arc::new(std::mem::take(&mut outputs[*output as usize])),
                valid: valid.clone(),
            })
        };
        Some(extended(rows, &self.columns, column, context))
    }
}

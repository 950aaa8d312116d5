//! `.score`: adds the outputs of a model to each record.

use super::extended::extended;
use crate::batch::{Chunk, Rows};
use crate::column::{Column, Prim};
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use rarog_plan::model::{InputColumn, Model, Scorer, Scores};
use rarog_plan::plan::{self, ColumnSource, ColumnSources};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub struct Score {
    scorer: Scorer,
    inputs: Vec<Kernel>,
    columns: ColumnSources,
}

impl Score {
    pub fn new(plan: &plan::Score, context: &OperatorContext) -> Result<Score, String> {
        let model = Model::from_url(&plan.model)
            .map_err(|error| format!("cannot use the model of {}: {error}", context.stream()))?;
        let inputs = plan.inputs.iter().map(|input| context.kernel(input, context.input_layout(0))).collect();
        Ok(Score { scorer: Scorer::new(model, plan.missing), inputs, columns: plan.columns.clone() })
    }
}

impl StatelessOperator for Score {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let inputs: Vec<Column> = self.inputs.iter_mut().map(|input| context.eval(input, chunk, &rows)).collect();
        let inputs: Vec<&dyn InputColumn> = inputs.iter().map(|input| input as &dyn InputColumn).collect();
        let Scores { mut outputs, valid } = self.scorer.score(&inputs, rows.len());
        let unscored = valid.iter().filter(|valid| !**valid).count();
        context.shared.env.counters.unscored.fetch_add(unscored as u64, Relaxed);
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

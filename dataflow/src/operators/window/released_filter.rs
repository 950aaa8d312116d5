//! `pattern`: keeps or drops all records of a released window together.

use crate::batch::{Chunk, EventTypes, Rows};
use crate::column::from_values;
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use rarog_plan::plan::{ColumnDef, Expr, Layout};
use rarog_plan::value::{Map, Type, Value};
use std::sync::Arc;

/// Stateless between chunks, because a window is released within one chunk.
pub struct ReleasedFilter {
    /// Evaluated on one row per window, whose only column is the list of its records.
    condition: Kernel,
}

impl ReleasedFilter {
    /// Compiles the condition, a lambda over the list.
    pub fn new(condition: &Expr, context: &OperatorContext) -> ReleasedFilter {
        let records = ColumnDef { name: "records".into(), ty: Type::Any, keep_null: false, hidden: false };
        let layout = Layout { columns: vec![records], open: false };
        let condition = match condition {
            Expr::Lambda(params, body) => Expr::Apply(params.clone(), body.clone(), vec![Expr::Column(0)]),
            other => other.clone(),
        };
        ReleasedFilter { condition: context.kernel(&condition, &layout) }
    }
}

/// A record as a map with its event type.
fn typed_record(rows: &Rows, layout: &Layout, row: usize) -> Value {
    let mut record = Map::new();
    record.insert("event_type".into(), Value::Str(rows.event.get(row).clone()));
    if let Value::Map(fields) = rows.record(layout, row) {
        record.extend(fields.iter().map(|(name, value)| (name.clone(), value.clone())));
    }
    Value::Map(Arc::new(record))
}

impl StatelessOperator for ReleasedFilter {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let layout = context.input_layout(0);
        let first: Vec<u32> = (0..rows.len()).filter(|row| rows.begins_window(*row)).map(|row| row as u32).collect();
        let of_window = |window: usize| {
            let end = first.get(window + 1).map_or(rows.len(), |next| *next as usize);
            first[window] as usize..end
        };
        let list = |window: usize| {
            let records = of_window(window).map(|row| typed_record(&rows, layout, row)).collect();
            Value::Array(Arc::new(records))
        };
        let windows = Rows {
            pos: Arc::new(first.iter().map(|row| rows.pos[*row as usize]).collect()),
            time: Arc::new(first.iter().map(|row| rows.result_time(*row as usize)).collect()),
            event: EventTypes::One(context.stream()),
            columns: vec![from_values((0..first.len()).map(list).collect())],
            whole: None,
            released: None,
            rank: None,
            tags: None,
        };
        let passed = self.condition.select(&windows);
        let selected: Vec<u32> =
            passed.iter().flat_map(|window| of_window(*window as usize)).map(|row| row as u32).collect();
        let hits = self.condition.limit_hits();
        context.limit_hits(chunk, &rows, &hits.iter().map(|window| first[*window as usize]).collect::<Vec<_>>());
        rows.select(&selected)
    }
}

//! The fallback for expressions that cannot be vectorized: the interpreter evaluates them row by row.

use crate::eval::Evaluation;
use crate::scope::RowScope;
use rarog_columns::batch::Rows;
use rarog_columns::batch::whole::Whole;
use rarog_columns::column::{Column, PATH_NAMES, from_values};
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{Expr, Layout};
use rarog_plan::value::Value;
use std::sync::Arc;

/// A row of a batch as the interpreter reads it.
pub struct RowRecord<'r> {
    pub rows: &'r Rows,
    pub layout: &'r Layout,
    pub row: usize,
    /// The values of [`Expr::Of`], by part.
    pub parts: &'r [&'r [Value]],
}

impl RecordAccess for RowRecord<'_> {
    #[inline]
    fn column(&self, column: u32) -> Value {
        self.rows.columns[column as usize].get(self.row)
    }
    fn member(&self, expr: &Expr) -> Option<Value> {
        fn split(expr: &Expr) -> Option<(&Expr, &Arc<str>)> {
            if let Expr::Member(inner, name) = expr { Some((inner, name)) } else { None }
        }
        let chain = || std::iter::successors(split(expr), |(inner, _)| split(inner)).take(PATH_NAMES);
        let (Expr::Column(column), _) = chain().last()? else { return None };
        let Column::Json(json) = &self.rows.columns[*column as usize] else { return None };
        Some(json.member(chain().map(|(_, name)| name))?.get(self.row))
    }
    #[inline]
    fn of(&self, part: u32, index: u32) -> Value {
        self.parts.get(part as usize).and_then(|values| values.get(index as usize)).cloned().unwrap_or_default()
    }
    fn record(&self) -> Value {
        match &self.rows.whole {
            Some(whole) => whole.get(self.row),
            None => Value::Map(Arc::new(Whole::fields(self.rows, self.layout, self.row))),
        }
    }
    fn time(&self) -> i64 {
        self.rows.time[self.row]
    }
    fn event_type(&self) -> Arc<str> {
        self.rows.event.get(self.row).clone()
    }
    fn revision(&self) -> u64 {
        self.rows.released.as_ref().map_or(0, |released| released[self.row].revision)
    }
    fn window(&self) -> Option<(i64, i64)> {
        self.rows.released.as_ref().map(|released| (released[self.row].start, released[self.row].end))
    }
}

/// Values of an expression over the rows of a scope.
pub fn eval(expr: &Expr, scope: &RowScope, run: &mut Evaluation) -> Column {
    let mut record = RowRecord { rows: scope.rows, layout: run.layout, row: 0, parts: &[] };
    let mut values = Vec::with_capacity(scope.len());
    for index in 0..scope.len() {
        let row = scope.row(index);
        record.row = row as usize;
        values.push(run.evaluator.eval(expr, &record));
        if run.evaluator.limit_hit() {
            run.evaluator.reset();
            run.hits.push(row);
        }
    }
    from_values(values)
}

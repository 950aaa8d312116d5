//! `remember`: adds fields that are computed from the previous record of the same key.

use super::expiring_keys::{ExpiringKeys, SavedExpiringKey};
use super::extended::extended;
use super::key::KeyEvaluator;
use super::{MAX_KEYS, Operator, OperatorContext};
use crate::batch::{Chunk, Rows, phase};
use crate::clock::{Watermark, WatermarkSpan};
use crate::column::{Column, from_values};
use crate::kernel::{RowRecord, ScalarExpr};
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::eval::interpreter::Evaluator;
use rarog_plan::plan::{self, ColumnSource, Expr, Function};
use rarog_plan::value::Value;
use std::sync::Arc;

pub struct Remember {
    plan: plan::Remember,
    keys: KeyEvaluator,
    evaluator: Evaluator<Arc<[Function]>>,
    /// The items and the arguments of `prev`, where they do not need the interpreter.
    scalar_items: Vec<Option<ScalarExpr>>,
    scalar_previous: Vec<Option<ScalarExpr>>,
    /// The values of [`plan::Remember::previous`] after each key's last record.
    values: ExpiringKeys<Vec<Value>>,
    watermark: Watermark,
}

impl Remember {
    pub fn new(remember: &plan::Remember, context: &OperatorContext) -> Remember {
        Remember {
            plan: remember.clone(),
            keys: KeyEvaluator::new(&remember.key, context),
            evaluator: context.evaluator(),
            scalar_items: remember.items.iter().map(|(_, item)| ScalarExpr::of(item)).collect(),
            scalar_previous: remember.previous.iter().map(ScalarExpr::of).collect(),
            values: ExpiringKeys::new(remember.ttl),
            watermark: context.watermark(),
        }
    }

    /// Returns a column for each item.
    fn items(&mut self, chunk: &Chunk, rows: &Rows, context: &OperatorContext) -> Vec<Column> {
        let keys = self.keys.of(rows);
        let layout = context.input_layout(0);
        let progress = self.watermark.over(chunk);
        let mut columns: Vec<Vec<Value>> = self.plan.items.iter().map(|_| Vec::with_capacity(rows.len())).collect();
        let mut items = Vec::new();
        let mut next = Vec::new();
        let mut hits = Vec::new();
        for row in 0..rows.len() {
            // A key whose own timestamps lag behind the stream is not silent.
            let time = rows.time[row].max(progress.before((rows.pos[row] >> phase::BITS) as usize));
            let previous = self.values.touch(&keys, row, time);
            let mut eval = |expr: &Expr, scalar: &Option<ScalarExpr>, record: &RowRecord| match scalar {
                Some(scalar) => scalar.eval(record),
                None => self.evaluator.eval(expr, record),
            };
            for ((_, item), scalar) in self.plan.items.iter().zip(&self.scalar_items) {
                let value = eval(item, scalar, &RowRecord { rows, layout, row, parts: &[&items, previous] });
                items.push(value);
            }
            let record = RowRecord { rows, layout, row, parts: &[&items, previous] };
            next.clear();
            next.reserve_exact(self.plan.previous.len());
            for (expr, scalar) in self.plan.previous.iter().zip(&self.scalar_previous) {
                next.push(eval(expr, scalar, &record));
            }
            std::mem::swap(previous, &mut next);
            for (column, value) in columns.iter_mut().zip(items.drain(..)) {
                column.push(value);
            }
            if self.evaluator.limit_hit() {
                self.evaluator.reset();
                hits.push(row as u32);
            }
        }
        context.limit_hits(chunk, rows, &hits);
        columns.into_iter().map(from_values).collect()
    }
}

impl Operator for Remember {
    fn state_version(&self) -> Option<u32> {
        Some(1)
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&self.watermark.saved());
        for (id, entry) in self.values.take_changed(into) {
            into.entry(id, &entry);
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        self.watermark.restore(from.common()?);
        from.each(|(key, active, mut values): SavedExpiringKey<Vec<Value>>| {
            if let Some(places) = from.accumulators() {
                let kept = |place: &Option<u32>| place.and_then(|place| values.get(place as usize).cloned());
                values = places.iter().map(|place| kept(place).unwrap_or_default()).collect();
            }
            self.values.restore((key, active, values));
            Ok(())
        })?;
        self.values.resume_from(from.resume_point().filter(|_| from.accumulators().is_none()));
        Ok(())
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten().map(|rows| {
            let items = self.items(chunk, &rows, context);
            let item = |source: &ColumnSource| match source {
                ColumnSource::Item(item) => items[*item as usize].clone(),
                _ => unreachable!("remember adds only its items"),
            };
            extended(rows, &self.plan.columns, item, context)
        });
        self.watermark.pass(chunk);
        self.values.expire(self.watermark.now(), rows.as_ref().map_or(0, Rows::len));
        if self.plan.ttl.is_none() && self.values.len() > MAX_KEYS {
            context.too_many_keys(".remember", "add .ttl(d) after it");
        }
        rows
    }

    fn due(&mut self) -> Option<i128> {
        self.values.due()
    }

    fn rewind(&mut self, watermark: i64) {
        self.watermark.rewind(watermark);
    }

    fn step_back(&mut self, span: WatermarkSpan) {
        self.watermark.step_back(span);
    }
}

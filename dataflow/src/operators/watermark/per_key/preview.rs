//! Fires windows, sequences and joins by a key's clock, without losing the records that may still come for that time.
//!
//! ```text
//!  records ──► operator ───────────────► fires by the key's timestamps ──┐
//!                 └─ copy: the preview ─► fires by its clock ────────────┴─► without what is already out
//! ```
//! A window that comes out differently the second time is a revision.

use super::parked;
use crate::batch::result_rank::ResultRank;
use crate::batch::{Released, Rows};
use crate::column::from_values;
use crate::interface::{Operator, OperatorContext};
use crate::state::heap_size::{heap_size, without_heap};
use crate::state::snapshot::SnapshotWriter;
use rarog_columns::key_hash::{combined, hash_values};
use rarog_plan::eval::interpreter::revision;
use rarog_plan::plan::{Expr, Op};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

/// A copy of a key's operator. It is not stored, because it can be made again.
pub struct Preview {
    pub operator: Box<dyn Operator + Send>,
    pub watermark: i64,
}

impl Preview {
    pub fn is_needed(op: &Op) -> bool {
        matches!(op, Op::Window { .. } | Op::Sequence(_) | Op::Join(_))
    }

    pub fn of(operator: &mut dyn Operator, watermark: i64, context: &OperatorContext) -> Option<Box<Preview>> {
        let parts = parked::parts(operator, watermark, &mut SnapshotWriter::default(), context);
        Some(Box::new(Preview { operator: parked::unparked(parts, context)?, watermark }))
    }
}

/// The results that the clock has fired, and the key's timestamps have not.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Provisional {
    /// The next due time of the preview, unless the operator has changed since.
    pub due: Option<i64>,
    /// The emitted results, keyed by a hash of their window or content.
    results: BTreeMap<u64, EmittedResult>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct EmittedResult {
    content: u64,
    revision: u64,
    /// The watermark at which it was fired.
    fired: i64,
}

without_heap!(EmittedResult);
heap_size!(Provisional { results });

/// Which operator has produced some results.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ResultStage {
    /// With its watermark.
    Preview(i64),
    Final,
}

/// How the results of an operator are compared.
struct ResultShape {
    /// Whether a result is a window, which can change. Otherwise it is a row.
    is_window: bool,
    has_aggregate: bool,
    revision_column: Option<usize>,
    lateness: i64,
}

impl ResultShape {
    fn of(context: &OperatorContext) -> ResultShape {
        let (items, is_window, lateness) = match &context.node().op {
            Op::Window { aggregate, releases_again, allowed_lateness, .. } => {
                (aggregate.as_ref().map(|of| &of.items), aggregate.is_some() || *releases_again, *allowed_lateness)
            }
            op => (None, op.produces_window_results(), 0),
        };
        ResultShape {
            is_window,
            has_aggregate: items.is_some() || !matches!(context.node().op, Op::Window { .. }),
            revision_column: items.and_then(|items| items.iter().position(|item| *item == Expr::Revision)),
            lateness,
        }
    }

    fn content(&self, rows: &Rows, range: Range<usize>) -> u64 {
        let of_row = |row: usize| {
            let columns = rows.columns.iter().enumerate().filter(|(index, _)| Some(*index) != self.revision_column);
            let values = columns.map(|(_, column)| column.get(row)).chain([Value::Time(rows.time[row])]);
            hash_values(&Vec::from_iter(values))
        };
        range.map(of_row).fold(0, combined)
    }
}

impl Provisional {
    /// Removes the results that are already out, and numbers those that have changed.
    pub fn new_results(&mut self, mut rows: Rows, stage: ResultStage, context: &OperatorContext) -> Option<Rows> {
        let shape = ResultShape::of(context);
        let mut kept = Vec::new();
        let mut copies: HashMap<u64, u64> = HashMap::new();
        let mut start = 0;
        while start < rows.len() {
            let window = rows.released.as_ref().map(|all| all[start]).filter(|_| shape.is_window);
            let is_alone = shape.has_aggregate || window.is_none();
            let end = (start + 1..rows.len()).find(|row| is_alone || rows.begins_window(*row)).unwrap_or(rows.len());
            let content = shape.content(&rows, start..end);
            let name = match window {
                Some(Released { start: begin, .. }) => combined(ResultRank::of(&rows, start).key, begin as u64),
                None => content,
            };
            let copy = copies.entry(name).or_default();
            let identity = combined(name, std::mem::replace(copy, *copy + 1));
            let earlier = self.results.get(&identity).copied();
            let is_new = earlier.is_none_or(|earlier| earlier.content != content);
            let own = window.map_or(0, |window| window.revision);
            let revision = earlier.map_or(own, |earlier| earlier.revision + u64::from(is_new));
            match (stage, earlier) {
                (ResultStage::Preview(fired), _) => {
                    _ = self.results.insert(identity, EmittedResult { content, revision, fired })
                }
                // Its own corrections continue the numbers.
                (ResultStage::Final, Some(earlier)) if shape.lateness > 0 => {
                    self.results.insert(identity, EmittedResult { content, revision, ..earlier });
                }
                (ResultStage::Final, _) => _ = self.results.remove(&identity),
            }
            if is_new {
                kept.extend(start as u32..end as u32);
            }
            if let (Some(released), true) = (&mut rows.released, revision != own) {
                Arc::make_mut(released)[start..end].iter_mut().for_each(|window| window.revision = revision);
            }
            start = end;
        }
        if let Some((column, released)) = shape.revision_column.zip(rows.released.as_ref()) {
            rows.columns[column] = from_values(released.iter().map(|window| revision(window.revision)).collect());
        }
        rows.select(&kept)
    }

    /// Forgets the results that cannot come again at the operator's watermark. Returns whether any are left.
    pub fn retain(&mut self, watermark: i64, context: &OperatorContext) -> bool {
        self.due = None;
        match &context.node().op {
            // A session that has grown fires later, and always does.
            Op::Window { .. } if !context.node().op.is_time_window() => {}
            op => {
                let lateness = if let Op::Window { allowed_lateness, .. } = op { *allowed_lateness } else { 0 };
                self.results.retain(|_, result| result.fired.saturating_add(lateness) > watermark);
            }
        }
        !self.results.is_empty()
    }
}

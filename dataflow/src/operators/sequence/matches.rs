//! Converts matches to output records. The values that items read from runs are collected in the columns of a synthetic
//! layout, so that kernels can compute the items for all matches of a chunk together.

use super::predicate::SequenceInterpreter;
use super::run_view::{RunView, whole_match};
use crate::batch::result_rank::{ResultRank, number_ties};
use crate::batch::whole::Whole;
use crate::batch::{EventTypes, Rows, phase};
use crate::column::{Column, from_values};
use crate::interface::OperatorContext;
use crate::interface::output::extra_weight;
use crate::kernel::Kernel;
use crate::state::heap_size::heap_size;
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{Capture, ColumnDef, Expr, Layout, Sequence};
use rarog_plan::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::sync::Arc;

/// A whole record takes this many times the memory of another element of a list.
const WHOLE_RECORD_WEIGHT: usize = 8;

/// A reported match, kept while it could contain the match of an open run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportedMatch {
    /// When it was reported, on the same counter as run creation.
    pub moment: u64,
    /// Numbers of its records, ascending.
    pub events: Vec<u64>,
}

heap_size!(ReportedMatch { events });

impl ReportedMatch {
    /// Returns whether the match contains all of `events`, which must be ascending.
    pub fn contains(&self, events: &[u64]) -> bool {
        let within = match (events.first(), events.last(), self.events.first(), self.events.last()) {
            (Some(first), Some(last), Some(own_first), Some(own_last)) => own_first <= first && last <= own_last,
            _ => false,
        };
        let mut own = self.events.iter();
        within && events.iter().all(|event| own.by_ref().find(|own| *own >= event) == Some(event))
    }
}

/// A value that items read from a match.
enum Leaf {
    /// A column of the last record of a slot.
    Last(usize, usize),
    /// Anything else.
    Other(Expr),
}

/// The field names for a match as a whole record.
pub struct MatchNames {
    /// The name of each slot, and whether it holds several records.
    pub slots: Vec<(Arc<str>, bool)>,
    pub keys: Vec<Arc<str>>,
}

/// Items of a sequence, compiled.
pub struct MatchItems {
    leaves: Vec<Leaf>,
    items: Vec<Kernel>,
    /// The field names, if matches are needed as whole records.
    whole: Option<MatchNames>,
    pos: Vec<u64>,
    time: Vec<i64>,
    rank: Vec<ResultRank>,
    values: Vec<Vec<Value>>,
    wholes: Vec<Value>,
    /// Matches whose evaluation ran into a limit.
    hits: Vec<u64>,
    extra_weight: usize,
    /// The number of the current chunk.
    pub chunk: u64,
}

/// The sort key of a match among results.
pub struct MatchPosition {
    pub pos: u64,
    pub time: i64,
    /// Order among results of one time.
    pub rank: ResultRank,
}

impl MatchItems {
    /// Compiles the items of a sequence.
    pub fn new(sequence: &Sequence, context: &OperatorContext) -> MatchItems {
        let found: RefCell<Vec<Expr>> = RefCell::default();
        let as_column = |expr: &Expr| {
            let mut found = found.borrow_mut();
            let known = found.iter().position(|leaf| leaf == expr);
            let column = known.unwrap_or_else(|| {
                found.push(expr.clone());
                found.len() - 1
            });
            Expr::Column(column as u32)
        };
        let lower = |expr: &Expr| match expr {
            Expr::Of(..)
            | Expr::Captured(..)
            | Expr::Key(_)
            | Expr::Partition
            | Expr::MatchStart
            | Expr::Aggregate(_) => Some(as_column(expr)),
            _ => None,
        };
        let lowered = |item: &Expr| if item.captures_by_local() { as_column(item) } else { item.map(&lower) };
        let lowered: Vec<Expr> = sequence.items.iter().map(lowered).collect();
        let leaves: Vec<Leaf> = found.into_inner().into_iter().map(leaf).collect();
        let column = |_| ColumnDef { name: "".into(), ty: Type::Any, keep_null: false, hidden: false };
        let layout = Layout { columns: leaves.iter().map(column).collect(), open: false };
        let compile = |item: &Expr| context.kernel(item, &layout);
        let names = || MatchNames {
            slots: sequence.parts().iter().map(|slot| (slot.name.clone(), slot.many)).collect(),
            keys: sequence.key.iter().map(|key| key.name.clone()).collect(),
        };
        MatchItems {
            items: lowered.iter().map(compile).collect(),
            values: leaves.iter().map(|_| Vec::new()).collect(),
            leaves,
            whole: sequence.whole.then(names),
            pos: Vec::new(),
            time: Vec::new(),
            rank: Vec::new(),
            wholes: Vec::new(),
            hits: Vec::new(),
            extra_weight: 0,
            chunk: 0,
        }
    }

    /// Adds a match.
    pub fn push(&mut self, place: MatchPosition, view: &RunView, interpreter: &mut SequenceInterpreter) {
        for (leaf, column) in self.leaves.iter().zip(&mut self.values) {
            column.push(match leaf {
                Leaf::Last(slot, index) => view.last(*slot, *index).clone(),
                Leaf::Other(Expr::Aggregate(result)) => view.aggregate(*result),
                Leaf::Other(expr) => {
                    let value = interpreter.eval(expr, view);
                    self.extra_weight += extra_weight(&value);
                    value
                }
            });
        }
        if let Some(names) = &self.whole {
            let whole = whole_match(view, names);
            if let Value::Map(fields) = &whole {
                self.extra_weight +=
                    fields.values().map(|value| 1 + WHOLE_RECORD_WEIGHT * extra_weight(value)).sum::<usize>();
            }
            self.wholes.push(whole);
        }
        if interpreter.limit_hit() || view.inner.borrow().limit_hit() {
            interpreter.reset();
            view.inner.borrow_mut().reset();
            self.hits.push(place.pos >> phase::BITS);
        }
        self.place(place);
    }

    /// Adds the result of a window of trends.
    pub fn push_summary(
        &mut self,
        place: MatchPosition,
        summary: &dyn RecordAccess,
        interpreter: &mut SequenceInterpreter,
    ) {
        for (leaf, column) in self.leaves.iter().zip(&mut self.values) {
            column.push(match leaf {
                Leaf::Last(slot, index) => summary.of(*slot as u32, *index as u32),
                Leaf::Other(expr) => interpreter.eval(expr, summary),
            });
        }
        self.place(place);
    }

    #[inline]
    fn place(&mut self, place: MatchPosition) {
        self.pos.push(place.pos);
        self.time.push(place.time);
        self.rank.push(place.rank);
    }

    /// The number of matches since the last call of [`MatchItems::rows`].
    pub fn len(&self) -> usize {
        self.pos.len()
    }

    /// The size of these matches, in rows of ordinary size.
    pub fn weight(&self) -> usize {
        self.pos.len() + self.extra_weight
    }

    /// The records of all matches since the last call, if there are any. A trace appends its column `parts`.
    pub fn rows(&mut self, parts: Option<Column>, context: &OperatorContext) -> Option<Rows> {
        if self.pos.is_empty() {
            return None;
        }
        self.extra_weight = 0;
        let whole = self.whole.is_some().then(|| Whole::Values(Arc::new(std::mem::take(&mut self.wholes))));
        let columns = self.values.iter_mut().map(|values| {
            let capacity = values.len();
            from_values(std::mem::replace(values, Vec::with_capacity(capacity)))
        });
        let mut rows = Rows {
            columns: columns.collect(),
            pos: Arc::new(std::mem::take(&mut self.pos)),
            time: Arc::new(std::mem::take(&mut self.time)),
            event: EventTypes::One(context.stream()),
            whole,
            released: None,
            rank: Some(Arc::new(std::mem::take(&mut self.rank))),
            tags: None,
        };
        for index in std::mem::take(&mut self.hits) {
            context.result_limit(self.chunk, index);
        }
        let mut columns = Vec::with_capacity(self.items.len());
        for item in &mut self.items {
            columns.push(item.eval(&rows));
            for row in item.limit_hits() {
                context.result_limit(self.chunk, rows.pos[row as usize] >> phase::BITS);
            }
        }
        columns.extend(parts);
        rows.columns = columns;
        Some(in_order(rows))
    }
}

fn leaf(expr: Expr) -> Leaf {
    match expr {
        Expr::Of(slot, column) | Expr::Captured(slot, Capture::Last(column)) => {
            Leaf::Last(slot as usize, column as usize)
        }
        other => Leaf::Other(other),
    }
}

/// Sorts results so that ties are in key order, as they are when several peers produce them.
fn in_order(rows: Rows) -> Rows {
    let Some(rank) = &rows.rank else { return rows };
    let key = |row: u32| (rows.pos[row as usize], rows.time[row as usize], rank[row as usize]);
    let mut order: Vec<u32> = (0..rows.len() as u32).collect();
    let mut rows = if order.is_sorted_by_key(|&row| key(row)) {
        rows
    } else {
        order.sort_by_key(|&row| key(row));
        rows.take(&order)
    };
    if let Some(rank) = &mut rows.rank {
        let rank: &mut Vec<ResultRank> = Arc::make_mut(rank);
        number_ties(&rows.pos, &rows.time, rank);
    }
    rows
}

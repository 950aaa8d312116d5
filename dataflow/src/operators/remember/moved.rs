//! Moves a `prev` that is read once out of the state, so that `push` and `set` change it in place.

use crate::kernel::RowRecord;
use rarog_plan::eval::interpreter::RecordAccess;
use rarog_plan::plan::{Expr, Remember};
use rarog_plan::value::Value;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// The part of [`Expr::Of`] that has the arguments of `prev`.
const PREVIOUS: u32 = 1;

/// Returns for each item the `prev` that only it reads, and only once.
pub fn movable(remember: &Remember) -> Vec<Option<u32>> {
    let reads = |expr: &Expr| {
        let places = RefCell::new(Vec::new());
        let has_lambda = Cell::new(false);
        expr.map(&|part| {
            match part {
                Expr::Of(PREVIOUS, place) => places.borrow_mut().push(*place),
                Expr::Lambda(..) => has_lambda.set(true),
                _ => {}
            }
            None
        });
        // A lambda can be called many times.
        places.into_inner().repeat(if has_lambda.get() { 2 } else { 1 })
    };
    let items = || remember.items.iter().map(|(_, item)| item);
    let all: Vec<u32> = items().chain(&remember.previous).flat_map(reads).collect();
    let is_movable = |place: &u32| remember.trailing.is_empty() && all.iter().filter(|of| *of == place).count() == 1;
    items().map(|item| reads(item).into_iter().find(is_movable)).collect()
}

/// A record that gives away the value of one `prev`.
pub struct MovingRecord<'r> {
    pub record: RowRecord<'r>,
    pub place: u32,
    pub value: Cell<Value>,
}

impl RecordAccess for MovingRecord<'_> {
    fn of(&self, part: u32, index: u32) -> Value {
        if (part, index) == (PREVIOUS, self.place) { self.value.take() } else { self.record.of(part, index) }
    }
    fn column(&self, column: u32) -> Value {
        self.record.column(column)
    }
    fn member(&self, expr: &Expr) -> Option<Value> {
        self.record.member(expr)
    }
    fn record(&self) -> Value {
        self.record.record()
    }
    fn time(&self) -> i64 {
        self.record.time()
    }
    fn event_type(&self) -> Arc<str> {
        self.record.event_type()
    }
    fn revision(&self) -> u64 {
        self.record.revision()
    }
    fn window(&self) -> Option<(i64, i64)> {
        self.record.window()
    }
}

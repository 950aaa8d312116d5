//! Runs the function of a `.process` over many rows at once.
//!
//! Its locals become the columns of a *frame*. An `if` splits the frame's rows, and a `for` has a frame with a row for each
//! element. Functions in which one iteration or arm affects a later one are left to the interpreter.

use crate::eval::lists::{Lists, work};
use crate::kernel::{Kernel, is_interpreted};
use crate::operand::Operand;
use crate::{Traits, operands};
use rarog_columns::batch::Rows;
use rarog_columns::column::{Column, gather};
use rarog_plan::eval::effort::EffortMeter;
use rarog_plan::eval::nesting::bounded;
use rarog_plan::plan::{Builtin, Expr, Function, Layout, Plan, Stmt};
use rarog_plan::value::{Map, Type, Value};
use std::sync::Arc;

/// The most work for one call. It is far below the step limit of a single row, and bounds the memory.
const MAX_WORK: usize = 1 << 21;
/// `split` can make a value of each byte.
const SPLIT_WORK: usize = 64;
const MAX_NESTING: u32 = 16;

/// A record, and the row that has emitted it.
pub type EmittedRecord = (u32, Map);

pub struct Emitter(Vec<EmitterStep>);

/// An expression over a frame.
struct FrameKernel {
    kernel: Kernel,
    /// The work for each value that it reads.
    weight: usize,
    columns: Vec<u32>,
}

enum EmitterStep {
    /// Appends a column.
    Set(FrameKernel),
    If(FrameKernel, [Vec<EmitterStep>; 2]),
    For(FrameKernel, Vec<EmitterStep>),
    Emit(Vec<EmittedField>),
    /// Ends the iteration, or the call outside a loop.
    Leave,
}

struct EmittedField {
    name: Arc<str>,
    value: FrameKernel,
    keeps_null: bool,
}

struct EmitterCompiler<'p> {
    functions: &'p Arc<[Function]>,
    traits: Traits,
    /// See [`Plan::max_emitted`].
    emitted: Vec<Option<u64>>,
}

/// The locals of a block.
#[derive(Clone)]
struct BlockScope {
    /// The slot of each column of the frame. The last of equal ones is current.
    slots: Vec<Option<u32>>,
    /// The columns that belong to enclosing blocks.
    outer: usize,
    is_in_loop: bool,
    nesting: u32,
}

impl BlockScope {
    fn inner(&self) -> BlockScope {
        BlockScope { outer: self.slots.len(), nesting: self.nesting + 1, ..self.clone() }
    }

    fn column(&self, slot: u32) -> Option<usize> {
        self.slots.iter().rposition(|own| *own == Some(slot))
    }
}

impl EmitterCompiler<'_> {
    fn block(&self, statements: &[Stmt], mut scope: BlockScope) -> Option<Vec<EmitterStep>> {
        if scope.nesting > MAX_NESTING {
            return None;
        }
        statements.iter().map(|statement| self.step(statement, &mut scope)).collect()
    }

    fn step(&self, statement: &Stmt, scope: &mut BlockScope) -> Option<EmitterStep> {
        Some(match statement {
            Stmt::Set(slot, ty, value) => {
                if scope.column(*slot).is_some_and(|column| column < scope.outer) || self.traits.builds(value) {
                    return None;
                }
                let value = self.kernel(&converted(ty, self.over_frame(value, scope)?))?;
                scope.slots.push(Some(*slot));
                EmitterStep::Set(value)
            }
            Stmt::If(arms, otherwise) => {
                let ((condition, body), later) = arms.split_first()?;
                let rest =
                    if later.is_empty() { otherwise } else { &vec![Stmt::If(later.to_vec(), otherwise.clone())] };
                let arms = [self.block(body, scope.inner())?, self.block(rest, scope.inner())?];
                EmitterStep::If(self.kernel(&self.over_frame(condition, scope)?)?, arms)
            }
            Stmt::For(slot, arrays, body) => {
                let is_split = matches!(arrays, Expr::Call(Builtin::Split, _));
                if scope.column(*slot).is_some() || self.traits.builds(arrays) && !is_split {
                    return None;
                }
                let mut arrays = self.kernel(&self.over_frame(arrays, scope)?)?;
                arrays.weight *= if is_split { SPLIT_WORK } else { 1 };
                let mut inner = BlockScope { is_in_loop: true, ..scope.inner() };
                inner.slots.push(Some(*slot));
                EmitterStep::For(arrays, self.block(body, inner)?)
            }
            Stmt::Emit(_, items) => {
                let field = |(name, item): &(Arc<str>, Expr)| {
                    let value = self.kernel(&self.over_frame(item, scope)?)?;
                    Some(EmittedField { name: name.clone(), value, keeps_null: *item == Expr::Const(Value::Null) })
                };
                EmitterStep::Emit(items.iter().map(field).collect::<Option<_>>()?)
            }
            Stmt::Continue => EmitterStep::Leave,
            Stmt::Return(None) if !scope.is_in_loop => EmitterStep::Leave,
            Stmt::Return(_) | Stmt::Break | Stmt::While(..) | Stmt::Expr(_) => return None,
        })
    }

    /// Replaces the locals with their columns.
    fn over_frame(&self, expr: &Expr, scope: &BlockScope) -> Option<Expr> {
        let fits = |part: &Expr| match part {
            Expr::Local(slot) => scope.column(*slot).is_some(),
            Expr::CallFn(function, _) => self.emitted.get(*function as usize) == Some(&Some(0)),
            Expr::Const(_) => true,
            // Other leaves read the record, which a function does not have.
            other => !parts(other)[1..].is_empty(),
        };
        if self.traits.can_hit(expr) || !parts(expr).into_iter().all(fits) {
            return None;
        }
        Some(expr.map(&|part| match part {
            Expr::Local(slot) => Some(Expr::Column(scope.column(*slot)? as u32)),
            _ => None,
        }))
    }

    fn kernel(&self, expr: &Expr) -> Option<FrameKernel> {
        if is_interpreted(expr, self.functions) {
            return None;
        }
        let kernel = Kernel::compile(expr, &Layout::default(), self.functions.clone());
        Some(FrameKernel { kernel, weight: parts(expr).len(), columns: expr.columns() })
    }
}

/// Returns an expression and all its operands.
fn parts(expr: &Expr) -> Vec<&Expr> {
    let mut all = vec![expr];
    let mut next = 0;
    while let Some(&part) = all.get(next) {
        operands(part, &mut all);
        next += 1;
    }
    all
}

fn converted(ty: &Type, expr: Expr) -> Expr {
    if *ty == Type::Any { expr } else { Expr::Convert(ty.clone(), expr.into()) }
}

impl Emitter {
    /// Returns `None` if the function needs the interpreter.
    pub fn new(plan: &Plan, functions: &Arc<[Function]>, function: u32, arguments: usize) -> Option<Emitter> {
        let Function { params, body, .. } =
            functions.get(function as usize).filter(|of| of.params.len() == arguments)?;
        let compiler = EmitterCompiler { functions, traits: Traits::new(functions), emitted: plan.max_emitted() };
        let parameter = |(column, (_, ty)): (u32, &(Arc<str>, Type))| {
            Some(EmitterStep::Set(compiler.kernel(&converted(ty, Expr::Column(column)))?))
        };
        let mut steps: Vec<EmitterStep> = (0..).zip(params).map(parameter).collect::<Option<_>>()?;
        let slots = std::iter::repeat_n(None, arguments).chain((0..arguments as u32).map(Some)).collect();
        steps.extend(compiler.block(body, BlockScope { slots, outer: 0, is_in_loop: false, nesting: 0 })?);
        Some(Emitter(steps))
    }

    /// Returns the records of rows whose columns are the arguments, in order. Returns `None` if that is too much work
    /// at once, if a value exceeds a limit, or if a loop is over something other than arrays.
    pub fn emit(&mut self, arguments: Rows) -> Option<Vec<EmittedRecord>> {
        let mut effort = EffortMeter::start();
        let records = EmitterRun { work_left: MAX_WORK }.all(&mut self.0, arguments);
        if effort.has_exceeded() { None } else { records }
    }
}

struct EmitterRun {
    work_left: usize,
}

impl EmitterRun {
    fn spend(&mut self, work: usize) -> Option<()> {
        self.work_left = self.work_left.checked_sub(work)?;
        Some(())
    }

    fn charge(&mut self, of: &FrameKernel, frame: &Rows) -> Option<()> {
        let read = |column: &u32| work(&Operand::Column(frame.columns[*column as usize].clone()), frame.len());
        self.spend(of.weight.saturating_mul(frame.len() + of.columns.iter().map(read).sum::<usize>()))
    }

    /// Runs a function or the body of a loop.
    fn all(&mut self, steps: &mut [EmitterStep], frame: Rows) -> Option<Vec<EmittedRecord>> {
        let mut records = Vec::new();
        let rows = (0..frame.len() as u32).collect();
        self.block(steps, frame, rows, &mut records)?;
        records.sort_by_key(|(row, _)| *row);
        Some(records)
    }

    /// `rows` names those of the frame, in ascending order. Returns those that reach the end of the block.
    fn block(
        &mut self,
        steps: &mut [EmitterStep],
        mut frame: Rows,
        mut rows: Vec<u32>,
        records: &mut Vec<EmittedRecord>,
    ) -> Option<Vec<u32>> {
        for step in steps {
            match step {
                _ if rows.is_empty() => break,
                EmitterStep::Set(value) => {
                    self.charge(value, &frame)?;
                    let column = value.kernel.eval_unparsed(&frame);
                    frame.columns.push(column);
                }
                EmitterStep::If(condition, arms) => {
                    self.charge(condition, &frame)?;
                    let taken = condition.kernel.select(&frame);
                    let others = (0..rows.len() as u32).filter(|row| taken.binary_search(row).is_err()).collect();
                    let mut kept = Vec::new();
                    for (arm, own) in arms.iter_mut().zip([taken, others]) {
                        kept.extend(self.block(arm, frame.take(&own), gather(&rows, &own), records)?);
                    }
                    if kept.len() < rows.len() {
                        kept.sort_unstable();
                        let place = |row: &u32| rows.partition_point(|other| other < row) as u32;
                        frame = frame.take(&Vec::from_iter(kept.iter().map(place)));
                        rows = kept;
                    }
                }
                EmitterStep::For(arrays, body) => {
                    let (inner, places) = self.elements(arrays, &frame)?;
                    let of_row = |(element, record): EmittedRecord| (rows[places[element as usize] as usize], record);
                    records.extend(self.all(body, inner)?.into_iter().map(of_row));
                }
                EmitterStep::Emit(fields) => records.extend(rows.iter().copied().zip(self.records(fields, &frame)?)),
                EmitterStep::Leave => rows.clear(),
            }
        }
        Some(rows)
    }

    /// Returns a frame with a row for each element, and the rows of `frame` that these belong to.
    fn elements(&mut self, arrays: &mut FrameKernel, frame: &Rows) -> Option<(Rows, Vec<u32>)> {
        self.charge(arrays, frame)?;
        let lists = Lists::of(&Operand::Column(arrays.kernel.eval_unparsed(frame)), frame.len());
        if lists.has_other_values {
            return None;
        }
        self.spend(lists.elements.len() * frame.columns.len())?;
        let repeated = |(place, range): (u32, Option<_>)| range.into_iter().flatten().map(move |_: usize| place);
        let places: Vec<u32> = (0..).zip(lists.ranges()).flat_map(repeated).collect();
        let mut inner = frame.take(&places);
        inner.columns.push(lists.elements);
        Some((inner, places))
    }

    fn records(&mut self, fields: &mut [EmittedField], frame: &Rows) -> Option<Vec<Map>> {
        let mut columns: Vec<Column> = Vec::new();
        for field in fields.iter_mut() {
            self.charge(&field.value, frame)?;
            columns.push(field.value.kernel.eval(frame));
        }
        let record = |row| {
            let mut record = Map::with_capacity_and_hasher(fields.len(), Default::default());
            for (field, column) in fields.iter().zip(&columns) {
                let value = column.get(row);
                if field.keeps_null || value != Value::Null {
                    record.insert(field.name.clone(), bounded(value));
                }
            }
            record
        };
        Some((0..frame.len()).map(record).collect())
    }
}

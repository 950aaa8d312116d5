//! The stack machine: a task stack, a value stack, and frames of locals.
//!
//! ```text
//! a + f(b) * 2      tasks (next one last)                    values
//!                   Eval(a + …)
//!                   Add  Eval(f(b) * 2)                      a
//!                   Add  Right(*, 2)  Call(f, 1)             a  b
//!                   Add  Right(*, 2)  EndCall  Stmts(body)   a
//! ```
//! Every expression pushes exactly one value, and every block pushes the value of its last statement. At the start of a
//! statement, the current function has no values on the stack, so `return`, `break` and `continue` only need to pop
//! tasks.

use super::each::ElementLoop;
use super::statements::LoopIter;
use super::{CANCEL_CHECK_STEPS, EvalBudget, RecordAccess, bulk};
use crate::eval::access::{array, index, map, member, range_array, range_contains, slice};
use crate::eval::convert::convert;
use crate::eval::effort::EffortMeter;
use crate::eval::nesting::bounded;
use crate::eval::ops;
use crate::plan::{AggregateCall, BinOp, Body, Builtin, Capture, Expr, Function, Stmt, UnOp};
use crate::value::{Map, Type, Value, range};
use std::borrow::Cow;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A pending operation. Its operands, if any, are on the value stack.
pub(super) enum EvalTask<'p> {
    Eval(&'p Expr),
    Unary(UnOp),
    Binary(BinOp),
    /// The left operand is on the stack.
    Right(BinOp, &'p Expr),
    AndRight(&'p Expr),
    And,
    OrRight(&'p Expr),
    Or,
    /// If the top value is null, replaces it with the first non-null of these.
    Otherwise(&'p [Expr]),
    OtherwiseOne(&'p Expr),
    In,
    InRange(bool),
    IsNull,
    Range(bool),
    /// The condition is on the stack.
    Choose(&'p Expr, &'p Expr),
    Array(usize),
    Map(&'p [(Arc<str>, Expr)]),
    Index,
    /// Whether the lower and upper bounds are present.
    Slice(bool, bool),
    Member(&'p str),
    Builtin(Builtin, usize),
    Call(u32),
    EndCall(u32),
    Convert(&'p Type),
    CapturedAt(u32, u32),
    /// The lambda's arguments are on the stack.
    Apply(&'p [u32], &'p Body),
    /// The unwind target for `return` in a lambda's block.
    EndApply,
    /// The array to iterate over is on the stack.
    StartEach(Builtin, &'p [u32], &'p Body),
    NextEach(&'p [u32], &'p Body),
    Stmts(&'p [Stmt]),
    /// Drops the previous statement's value and runs the rest.
    Then(&'p [Stmt]),
    Set(u32, &'p Type),
    /// Updates a slot in place with a call whose first argument is the slot's value. The arguments are on the stack.
    Update(u32, &'p Type, Builtin, usize),
    Arms(&'p [(Expr, Vec<Stmt>)], &'p [Stmt]),
    StartFor(u32, &'p [Stmt]),
    StartForRange(u32, &'p [Stmt], bool),
    NextFor(u32, &'p [Stmt]),
    While(&'p Expr, &'p [Stmt]),
    WhileBody(&'p Expr, &'p [Stmt]),
    Drop,
    Return,
    Emit(&'p Arc<str>, &'p [(Arc<str>, Expr)]),
}

/// Empty stacks, whose allocations are reused across evaluations.
#[derive(Default)]
pub(super) struct Stacks {
    tasks: Vec<EvalTask<'static>>,
    values: Vec<Value>,
    locals: Vec<Value>,
    bases: Vec<usize>,
    loops: Vec<LoopIter>,
    each: Vec<ElementLoop>,
}

/// The side effects of an evaluation.
pub(super) struct EvalOutcome {
    pub limit_hit: bool,
    pub emitted: Vec<(Arc<str>, Map)>,
}

/// The state of one evaluation.
pub(super) struct EvalMachine<'p> {
    pub(super) functions: &'p [Function],
    pub(super) record: &'p dyn RecordAccess,
    pub(super) tasks: Vec<EvalTask<'p>>,
    pub(super) values: Vec<Value>,
    /// The locals of all frames. The current frame starts at `base`.
    pub(super) locals: Vec<Value>,
    pub(super) base: usize,
    /// The bases of the callers' frames.
    pub(super) bases: Vec<usize>,
    pub(super) loops: Vec<LoopIter>,
    pub(super) each: Vec<ElementLoop>,
    /// The remaining step budget.
    pub(super) steps: u32,
    /// The work since the last step, in tasks.
    pub(super) tasks_since_step: usize,
    halted: Option<&'p AtomicBool>,
    pub(super) emitted: Vec<(Arc<str>, Map)>,
    pub(super) limit_hit: bool,
}

/// Converts a firing count to `_revision`, which is null for a first result.
pub fn revision(fired: u64) -> Value {
    if fired == 0 { Value::Null } else { Value::Int(i64::try_from(fired).unwrap_or(i64::MAX)) }
}

/// The value of an expression that only reads the record.
pub(super) fn read(expr: &Expr, record: &dyn RecordAccess) -> Option<Value> {
    let time = |ns: Option<i64>| ns.map_or(Value::Null, Value::Time);
    Some(match expr {
        Expr::Const(value) => value.clone(),
        Expr::Column(column) => record.column(*column),
        Expr::Of(input, column) => record.of(*input, *column),
        Expr::Record => record.record(),
        Expr::EventTime => Value::Time(record.time()),
        Expr::MatchStart => Value::Time(record.match_start()),
        Expr::EventType => Value::Str(record.event_type()),
        Expr::WindowStart => time(record.window().map(|(start, _)| start)),
        Expr::WindowEnd => time(record.window().map(|(_, end)| end)),
        Expr::Revision => revision(record.revision()),
        Expr::Aggregate(call) => record.aggregate(*call),
        Expr::Key(key) => record.key(*key),
        Expr::Partition => record.partition(),
        Expr::Captured(_, Capture::At(..)) => return None,
        Expr::Captured(element, capture) => record.captured(*element, capture),
        // A lambda has no value. Higher-order functions inspect the expression directly.
        Expr::Lambda(..) => Value::Null,
        _ => return None,
    })
}

/// Clears the task stack and changes its lifetime, keeping the allocation.
fn recycled<'b>(mut tasks: Vec<EvalTask<'_>>) -> Vec<EvalTask<'b>> {
    tasks.clear();
    tasks.into_iter().map(|_| unreachable!("the stack was cleared")).collect()
}

impl<'p> EvalMachine<'p> {
    pub(super) fn new(
        functions: &'p [Function],
        record: &'p dyn RecordAccess,
        budget: &'p EvalBudget,
        stacks: &mut Stacks,
    ) -> EvalMachine<'p> {
        EvalMachine {
            functions,
            record,
            tasks: recycled(take(&mut stacks.tasks)),
            values: take(&mut stacks.values),
            locals: take(&mut stacks.locals),
            base: 0,
            bases: take(&mut stacks.bases),
            loops: take(&mut stacks.loops),
            each: take(&mut stacks.each),
            steps: budget.steps,
            tasks_since_step: 0,
            halted: budget.halted.as_deref(),
            emitted: Vec::new(),
            limit_hit: false,
        }
    }

    pub(super) fn finish(mut self, stacks: &mut Stacks) -> EvalOutcome {
        self.values.clear();
        self.locals.clear();
        self.bases.clear();
        self.loops.clear();
        self.each.clear();
        *stacks = Stacks {
            tasks: recycled(self.tasks),
            values: self.values,
            locals: self.locals,
            bases: self.bases,
            loops: self.loops,
            each: self.each,
        };
        EvalOutcome { limit_hit: self.limit_hit, emitted: self.emitted }
    }

    /// Evaluates an expression.
    pub(super) fn run(&mut self, expr: &'p Expr) -> Value {
        self.tasks.push(EvalTask::Eval(expr));
        self.work()
    }

    /// Calls a function.
    pub(super) fn run_call(&mut self, function: u32, args: Vec<Value>) -> Value {
        let Some(callee) = self.functions.get(function as usize) else { return Value::Null };
        self.values.extend(args);
        self.values.resize(callee.params.len(), Value::Null);
        self.tasks.push(EvalTask::Call(function));
        self.work()
    }

    fn work(&mut self) -> Value {
        let mut effort = EffortMeter::start();
        while let Some(task) = self.tasks.pop() {
            self.step(task);
            self.charge_tasks(1 + effort.spent());
            if self.limit_hit {
                return Value::Null;
            }
        }
        let value = bounded(self.pop());
        self.limit_hit = effort.has_exceeded();
        value
    }

    pub(super) fn pop(&mut self) -> Value {
        self.values.pop().expect("a task's operands are on the stack")
    }

    pub(super) fn push(&mut self, value: Value) {
        self.values.push(value);
    }

    pub(super) fn local(&self, slot: u32) -> &Value {
        self.locals.get(self.base + slot as usize).unwrap_or(&Value::Null)
    }

    /// The slot of the current frame; frames outside of functions grow as they are used.
    pub(super) fn slot(&mut self, slot: u32) -> &mut Value {
        let at = self.base + slot as usize;
        if at >= self.locals.len() {
            self.locals.resize(at + 1, Value::Null);
        }
        &mut self.locals[at]
    }

    /// Charges one step for a call, loop iteration or lambda application. Returns `false` if the limit is exceeded or
    /// the evaluation is cancelled.
    pub(super) fn take_step(&mut self) -> bool {
        let check_cancel = self.steps.is_multiple_of(CANCEL_CHECK_STEPS);
        self.limit_hit |=
            self.steps == 0 || check_cancel && self.halted.is_some_and(|halted| halted.load(Ordering::Relaxed));
        self.steps = self.steps.saturating_sub(1);
        self.tasks_since_step = 0;
        !self.limit_hit
    }

    /// Charges several steps.
    pub(super) fn take_steps(&mut self, steps: usize) -> bool {
        let left = u32::try_from(steps).ok().and_then(|steps| self.steps.checked_sub(steps));
        self.steps = left.unwrap_or(0);
        self.tasks_since_step = 0;
        self.limit_hit |= left.is_none() || self.halted.is_some_and(|halted| halted.load(Ordering::Relaxed));
        !self.limit_hit
    }

    /// The value of an expression without operands.
    pub(super) fn leaf<'a>(&'a self, expr: &'a Expr) -> Option<Cow<'a, Value>> {
        match expr {
            Expr::Const(value) => Some(Cow::Borrowed(value)),
            Expr::Local(slot) => Some(Cow::Borrowed(self.local(*slot))),
            Expr::Captured(element, Capture::Aggregate(call)) if self.locals.len() > self.base => {
                let call = Capture::Aggregate(Box::new(self.with_locals(call)));
                Some(Cow::Owned(self.record.captured(*element, &call)))
            }
            expr => read(expr, self.record).map(Cow::Owned),
        }
    }

    /// Substitutes the enclosing locals into an aggregate's argument, which is evaluated without this frame.
    fn with_locals(&self, call: &AggregateCall) -> AggregateCall {
        let argument = call.argument.as_ref().map(|argument| self.bound(argument, &argument.outer_locals()));
        AggregateCall { argument, ..call.clone() }
    }

    fn bound(&self, expr: &Expr, outer: &[u32]) -> Expr {
        expr.map(&|part| match part {
            Expr::Local(slot) if outer.contains(slot) => Some(Expr::Const(self.local(*slot).clone())),
            Expr::Captured(element, Capture::At(column, at)) => {
                Some(Expr::Captured(*element, Capture::At(*column, Box::new(self.bound(at, outer)))))
            }
            _ => None,
        })
    }

    fn step(&mut self, task: EvalTask<'p>) {
        match task {
            EvalTask::Eval(expr) => self.eval(expr),
            EvalTask::Unary(op) => self.replace(|value| ops::unary(op, &value)),
            EvalTask::Binary(op) => {
                let right = self.pop();
                let left = self.pop();
                self.push_charged(bulk::binary(op, &left, &right));
            }
            EvalTask::Right(op, right) => self.right(op, right),
            EvalTask::AndRight(right) => match self.values.last() {
                Some(Value::Bool(false)) => {}
                _ => self.tasks.extend([EvalTask::And, EvalTask::Eval(right)]),
            },
            EvalTask::And => self.combine(|a, b| ops::and(&a, &b)),
            EvalTask::OrRight(right) => match self.values.last() {
                Some(Value::Bool(true)) => {}
                _ => self.tasks.extend([EvalTask::Or, EvalTask::Eval(right)]),
            },
            EvalTask::Or => self.combine(|a, b| ops::or(&a, &b)),
            EvalTask::Otherwise(rest) => self.otherwise(rest),
            EvalTask::OtherwiseOne(right) => {
                if self.values.pop_if(|value| *value == Value::Null).is_some() {
                    self.tasks.push(EvalTask::Eval(right));
                }
            }
            EvalTask::In => {
                let all = self.pop();
                let one = self.pop();
                let size = if matches!(all, Value::Map(_)) { 0 } else { bulk::shallow_size(&all) };
                let found = self.charge(size).then(|| ops::contains(&one, &all));
                self.push(found.unwrap_or_default());
            }
            EvalTask::InRange(included) => {
                let to = self.pop();
                let from = self.pop();
                self.replace(|value| range_contains(&value, &from, &to, included));
            }
            EvalTask::IsNull => self.replace(|value| Value::Bool(value == Value::Null)),
            EvalTask::Range(included) => {
                let to = self.pop();
                let from = self.pop();
                let array = range_array(range(&from, &to, included));
                let size = bulk::shallow_size(&array);
                self.push_charged((array, size));
            }
            EvalTask::Choose(then, otherwise) => {
                let chosen = if self.pop() == Value::Bool(true) { then } else { otherwise };
                self.tasks.push(EvalTask::Eval(chosen));
            }
            EvalTask::Index => {
                let at = self.pop();
                let value = self.pop();
                let found = self.charge(bulk::string_size(&value)).then(|| index(&value, &at));
                self.push(found.unwrap_or_default());
            }
            EvalTask::Member(key) => self.replace(|value| member(&value, key)),
            EvalTask::Convert(ty) => {
                let value = self.pop();
                let converted = self.charge(bulk::shallow_size(&value)).then(|| convert(ty, value));
                self.push(converted.flatten().unwrap_or_default());
            }
            task => self.step_compound(task),
        }
    }

    fn step_compound(&mut self, task: EvalTask<'p>) {
        match task {
            EvalTask::Array(len) => {
                let items = self.values.split_off(self.values.len() - len);
                self.push(array(items));
            }
            EvalTask::Map(entries) => {
                let values = self.values.drain(self.values.len() - entries.len()..);
                let map_value = map(entries.iter().map(|(key, _)| key.clone()).zip(values).collect());
                self.push(map_value);
            }
            EvalTask::Slice(lower, upper) => {
                let to = if upper { Some(self.pop()) } else { None };
                let from = if lower { Some(self.pop()) } else { None };
                let value = self.pop();
                let part = self.charge(bulk::shallow_size(&value)).then(|| slice(&value, from.as_ref(), to.as_ref()));
                self.push(part.unwrap_or_default());
            }
            EvalTask::Builtin(function, count) => {
                let first = self.values.len() - count;
                let result = self.charged_call(function, first);
                self.values.truncate(first);
                self.push(result);
            }
            EvalTask::Call(function) => self.call(function),
            EvalTask::EndCall(function) => self.end_call(function),
            EvalTask::CapturedAt(element, column) => self.captured_at(element, column),
            EvalTask::Apply(slots, body) => self.apply(slots, body),
            EvalTask::StartEach(function, slots, body) => self.start_each(function, slots, body),
            EvalTask::NextEach(slots, body) => self.next_each(slots, body),
            EvalTask::EndApply => {}
            task => self.step_statement(task),
        }
    }

    pub(super) fn replace(&mut self, change: impl FnOnce(Value) -> Value) {
        let value = self.pop();
        self.push(change(value));
    }

    fn combine(&mut self, change: impl FnOnce(Value, Value) -> Value) {
        let b = self.pop();
        let a = self.pop();
        self.push(change(a, b));
    }

    fn right(&mut self, op: BinOp, right: &'p Expr) {
        let left = self.pop();
        let result = self.leaf(right).map(|right| bulk::binary(op, &left, &right));
        match result {
            Some(result) => self.push_charged(result),
            None => {
                self.push(left);
                self.tasks.extend([EvalTask::Binary(op), EvalTask::Eval(right)]);
            }
        }
    }

    fn otherwise(&mut self, rest: &'p [Expr]) {
        if let Some((next, rest)) = rest.split_first()
            && self.values.pop_if(|value| *value == Value::Null).is_some()
        {
            self.tasks.extend([EvalTask::Otherwise(rest), EvalTask::Eval(next)]);
        }
    }
}

//! Statements: loops, `return`, `break`, `continue`, `emit`.

use super::machine::{EvalMachine, EvalTask};
use crate::eval::convert::convert;
use crate::eval::nesting::bounded;
use crate::plan::{Builtin, Expr, Stmt};
use crate::value::{Map, Type, Value, range};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The iterator of a `for` loop.
pub(super) enum LoopIter {
    Range(RangeInclusive<i64>),
    Array(Arc<Vec<Value>>, usize),
    Map(Arc<Map>, usize),
}

impl LoopIter {
    /// Iterates over an array, a map (as `[key, value]`) or an int (as `0..n`). Other values yield nothing.
    fn over(value: Value) -> LoopIter {
        match value {
            Value::Array(items) => LoopIter::Array(items, 0),
            Value::Map(map) => LoopIter::Map(map, 0),
            int => LoopIter::over_range(range(&Value::Int(0), &int, false)),
        }
    }

    fn over_range(range: Option<RangeInclusive<i64>>) -> LoopIter {
        // Non-integer bounds make the range empty.
        LoopIter::Range(range.unwrap_or(RangeInclusive::new(1, 0)))
    }

    fn next(&mut self) -> Option<Value> {
        match self {
            LoopIter::Range(range) => range.next().map(Value::Int),
            LoopIter::Array(items, at) => {
                *at += 1;
                items.get(*at - 1).cloned()
            }
            LoopIter::Map(map, at) => {
                *at += 1;
                let (key, value) = map.get_index(*at - 1)?;
                Some(Value::Array(Arc::new(vec![Value::Str(key.clone()), value.clone()])))
            }
        }
    }
}

impl<'p> EvalMachine<'p> {
    pub(super) fn step_statement(&mut self, task: EvalTask<'p>) {
        match task {
            EvalTask::Stmts(stmts) => self.stmts(stmts),
            EvalTask::Then(rest) => {
                self.pop();
                self.stmts(rest);
            }
            EvalTask::Set(slot, ty) => {
                let value = self.pop();
                *self.slot(slot) = convert(ty, value).unwrap_or_default();
                self.push(Value::Null);
            }
            EvalTask::Update(slot, ty, function, count) => self.update(slot, ty, function, count),
            EvalTask::Arms(arms, otherwise) => self.arms(arms, otherwise),
            EvalTask::StartFor(slot, body) => {
                let value = self.pop();
                self.start_for(slot, body, LoopIter::over(value));
            }
            EvalTask::StartForRange(slot, body, included) => {
                let to = self.pop();
                let from = self.pop();
                self.start_for(slot, body, LoopIter::over_range(range(&from, &to, included)));
            }
            EvalTask::NextFor(slot, body) => self.next_for(slot, body),
            EvalTask::While(condition, body) => {
                self.tasks.extend([EvalTask::WhileBody(condition, body), EvalTask::Eval(condition)]);
            }
            EvalTask::WhileBody(condition, body) => {
                if self.pop() != Value::Bool(true) {
                    self.push(Value::Null);
                } else if self.take_step() {
                    self.tasks.extend([EvalTask::While(condition, body), EvalTask::Drop, EvalTask::Stmts(body)]);
                }
            }
            EvalTask::Drop => drop(self.pop()),
            EvalTask::Return => {
                self.unwind(|task| matches!(task, EvalTask::EndCall(_) | EvalTask::EndApply | EvalTask::NextEach(..)));
            }
            EvalTask::Emit(event, items) => self.emit(event, items),
            _ => unreachable!("the other tasks are those of expressions"),
        }
    }

    fn stmts(&mut self, stmts: &'p [Stmt]) {
        let Some((stmt, rest)) = stmts.split_first() else { return self.push(Value::Null) };
        if !rest.is_empty() {
            self.tasks.push(EvalTask::Then(rest));
        }
        self.stmt(stmt);
    }

    fn stmt(&mut self, stmt: &'p Stmt) {
        match stmt {
            Stmt::Set(slot, ty, value) => self.set(*slot, ty, value),
            Stmt::If(arms, otherwise) => self.arms_from(arms, otherwise),
            Stmt::For(slot, Expr::Range(included, from, to), body) => {
                self.with_operands(EvalTask::StartForRange(*slot, body, *included), [&**from, &**to]);
            }
            Stmt::For(slot, Expr::Call(Builtin::RangeFn, args), body) if args.len() == 2 => {
                self.with_operands(EvalTask::StartForRange(*slot, body, false), args);
            }
            // `range(n)` is `0..n`.
            Stmt::For(slot, Expr::Call(Builtin::RangeFn, args), body) if args.len() == 1 => {
                self.push(Value::Int(0));
                self.with_operands(EvalTask::StartForRange(*slot, body, false), args);
            }
            Stmt::For(slot, over, body) => self.tasks.extend([EvalTask::StartFor(*slot, body), EvalTask::Eval(over)]),
            Stmt::While(condition, body) => self.tasks.push(EvalTask::While(condition, body)),
            Stmt::Return(Some(value)) => self.tasks.extend([EvalTask::Return, EvalTask::Eval(value)]),
            Stmt::Return(None) => {
                self.push(Value::Null);
                self.tasks.push(EvalTask::Return);
            }
            Stmt::Break => self.leave_loop(),
            Stmt::Continue => self.unwind(|task| matches!(task, EvalTask::NextFor(..) | EvalTask::While(..))),
            Stmt::Emit(event, items) => {
                self.with_operands(EvalTask::Emit(event, items), items.iter().map(|(_, item)| item));
            }
            Stmt::Expr(expr) => self.tasks.push(EvalTask::Eval(expr)),
        }
    }

    /// For `x := push(x, …)`, the slot releases its reference before the call, so that the value is updated in place.
    fn set(&mut self, slot: u32, ty: &'p Type, value: &'p Expr) {
        match value {
            Expr::Call(function @ (Builtin::Push | Builtin::Pop | Builtin::Set), args)
                if args.first() == Some(&Expr::Local(slot)) =>
            {
                self.with_operands(EvalTask::Update(slot, ty, *function, args.len()), args);
            }
            _ => self.tasks.extend([EvalTask::Set(slot, ty), EvalTask::Eval(value)]),
        }
    }

    fn update(&mut self, slot: u32, ty: &Type, function: Builtin, count: usize) {
        *self.slot(slot) = Value::Null;
        let first = self.values.len() - count;
        let result = self.charged_call(function, first);
        self.values.truncate(first);
        *self.slot(slot) = convert(ty, result).unwrap_or_default();
        self.push(Value::Null);
    }

    fn arms_from(&mut self, arms: &'p [(Expr, Vec<Stmt>)], otherwise: &'p [Stmt]) {
        match arms.first() {
            Some((condition, _)) => self.tasks.extend([EvalTask::Arms(arms, otherwise), EvalTask::Eval(condition)]),
            None => self.tasks.push(EvalTask::Stmts(otherwise)),
        }
    }

    /// The first arm's condition is on the stack.
    fn arms(&mut self, arms: &'p [(Expr, Vec<Stmt>)], otherwise: &'p [Stmt]) {
        if self.pop() == Value::Bool(true) {
            self.tasks.push(EvalTask::Stmts(&arms[0].1));
        } else {
            self.arms_from(&arms[1..], otherwise);
        }
    }

    fn start_for(&mut self, slot: u32, body: &'p [Stmt], iter: LoopIter) {
        self.loops.push(iter);
        self.next_for(slot, body);
    }

    fn next_for(&mut self, slot: u32, body: &'p [Stmt]) {
        let next = self.loops.last_mut().expect("a for loop is active").next();
        let Some(value) = next else {
            self.loops.pop();
            return self.push(Value::Null);
        };
        if self.take_step() {
            *self.slot(slot) = value;
            self.tasks.extend([EvalTask::NextFor(slot, body), EvalTask::Drop, EvalTask::Stmts(body)]);
        }
    }

    fn leave_loop(&mut self) {
        self.unwind(|task| matches!(task, EvalTask::NextFor(..) | EvalTask::While(..)));
        if let Some(EvalTask::NextFor(..)) = self.tasks.pop() {
            self.loops.pop();
        }
        self.push(Value::Null);
    }

    /// Pops tasks until `is_end` matches the top one, ending any loops on the way.
    fn unwind(&mut self, is_end: impl Fn(&EvalTask) -> bool) {
        while let Some(task) = self.tasks.last() {
            if is_end(task) {
                return;
            }
            if matches!(task, EvalTask::NextFor(..)) {
                self.loops.pop();
            }
            self.tasks.pop();
        }
    }

    fn emit(&mut self, event: &Arc<str>, items: &[(Arc<str>, Expr)]) {
        let values = self.values.drain(self.values.len() - items.len()..);
        let shown = items
            .iter()
            .zip(values)
            .filter(|((_, item), value)| *value != Value::Null || *item == Expr::Const(Value::Null));
        let fields = shown.map(|((name, _), value)| (name.clone(), bounded(value))).collect();
        self.emitted.push((event.clone(), fields));
        self.push(Value::Null);
    }
}

//! Inlines calls to user functions, so that their bodies are vectorized too.
//!
//! An `if` that only assigns becomes a list of conditional assignments, and any other continues with a copy of the
//! remaining statements in each arm. The body of a `for` over an array becomes conditional assignments too, with flags for
//! `break`, `continue` and `return`. Functions with other loops are called row by row.

use crate::compile::KernelCompiler;
use crate::node::{KernelNode, LoopNode};
use rarog_plan::plan::{Expr, Function, Stmt};
use rarog_plan::value::{Type, Value};

impl KernelCompiler {
    /// Inlines a call, or returns `None` if that is not possible.
    pub(super) fn inlined(&self, function: u32, args: &[Expr], depth: u32) -> Option<KernelNode> {
        let callee = self.functions.get(function as usize)?;
        let left = self.calls_left.get().checked_sub(1)?;
        if args.len() != callee.params.len() || self.traits.limited(function) {
            return None;
        }
        self.calls_left.set(left);
        let args = args.iter().zip(&callee.params).map(|(arg, (_, ty))| converted(ty, self.node_at(arg, depth)));
        let args = args.collect();
        let outer = self.needs_interpreter.replace(false);
        let (statements, slots) = flattened(callee);
        let free_slot = self.free_slot.replace(slots);
        let body = self.statements(&statements, depth);
        self.free_slot.set(free_slot);
        let unfit = self.needs_interpreter.replace(outer);
        let body = body.filter(|_| !unfit)?;
        Some(KernelNode::Inlined(args, Box::new(converted(&callee.ret, body))))
    }

    /// Compiles the trailing statements of a function to its return value.
    fn statements(&self, statements: &[Stmt], depth: u32) -> Option<KernelNode> {
        let Some((first, rest)) = statements.split_first() else { return Some(KernelNode::Const(Value::Null)) };
        let depth = depth.checked_sub(1)?;
        match first {
            Stmt::Return(Some(value)) => Some(self.node_at(value, depth)),
            Stmt::Return(None) => Some(KernelNode::Const(Value::Null)),
            Stmt::Expr(value) if rest.is_empty() => Some(self.node_at(value, depth)),
            // The value is unused and has no side effects.
            Stmt::Expr(_) => self.statements(rest, depth),
            Stmt::Set(slot, ty, value) => {
                let value = converted(ty, self.node_at(value, depth));
                Some(KernelNode::Let(*slot, Box::new([value, self.statements(rest, depth)?])))
            }
            Stmt::If(arms, otherwise) => self.arms(arms, otherwise, rest, depth),
            Stmt::For(slot, arrays, body) => self.for_loop(*slot, arrays, body, rest, depth),
            Stmt::While(..) | Stmt::Break | Stmt::Continue | Stmt::Emit(..) => None,
        }
    }

    fn for_loop(&self, slot: u32, arrays: &Expr, body: &[Stmt], rest: &[Stmt], depth: u32) -> Option<KernelNode> {
        if self.traits.builds(arrays) || !body.iter().all(fits_a_loop) {
            return None;
        }
        let mut flat = FlatStatements::starting_at(self.free_slot.get());
        let jumps = (!body.iter().all(only_assigns)).then(|| flat.declare_jumps());
        let declarations = std::mem::take(&mut flat.assignments);
        flat.iteration(body);
        // A collection that grows would be copied in each iteration.
        if flat.assignments.iter().any(|assignment| self.traits.builds(&assignment.value)) {
            return None;
        }
        let compiled = |assignment: Assignment| (assignment.slot, self.node_at(&assignment.expr(), depth));
        let body = flat.assignments.into_iter().map(compiled).collect();
        let returned = jumps.map(|jumps| {
            let result = vec![Stmt::Return(Some(Expr::Local(jumps.result)))];
            Stmt::If(vec![(Expr::Local(jumps.has_returned), result)], Vec::new())
        });
        let rest = self.statements(&[returned.as_slice(), rest].concat(), depth)?;
        let arrays = self.list(arrays, false, depth);
        let node = KernelNode::Loop(Box::new(LoopNode { arrays, slot, body, rest }));
        let declared = |node, (slot, value)| KernelNode::Let(slot, Box::new([value, node]));
        Some(declarations.into_iter().map(compiled).fold(node, declared))
    }

    fn arms(&self, arms: &[(Expr, Vec<Stmt>)], otherwise: &[Stmt], rest: &[Stmt], depth: u32) -> Option<KernelNode> {
        let depth = depth.checked_sub(1)?;
        let Some(((condition, body), arms)) = arms.split_first() else { return self.arm(otherwise, rest, depth) };
        let parts =
            [self.node_at(condition, depth), self.arm(body, rest, depth)?, self.arms(arms, otherwise, rest, depth)?];
        let second = self.short_circuit(&[], &parts[1..]);
        Some(KernelNode::If(Box::new(parts), second))
    }

    /// Compiles the body of an arm and the statements after its `if`.
    fn arm(&self, body: &[Stmt], rest: &[Stmt], depth: u32) -> Option<KernelNode> {
        match (body.last(), rest) {
            (None, _) => self.statements(rest, depth),
            (Some(Stmt::Return(_)), _) | (_, []) => self.statements(body, depth),
            _ => {
                self.calls_left.set(self.calls_left.get().checked_sub(1)?);
                self.statements(&[body, rest].concat(), depth)
            }
        }
    }
}

/// Sets a slot in the rows where the guard is true, or in all rows.
struct Assignment {
    slot: u32,
    guard: Option<Expr>,
    ty: Type,
    value: Expr,
}

impl Assignment {
    fn expr(self) -> Expr {
        let value = Expr::Convert(self.ty, self.value.into());
        match self.guard {
            Some(guard) => choice(&guard, value, Expr::Local(self.slot)),
            None => value,
        }
    }
}

/// Statements as a list of assignments.
struct FlatStatements {
    assignments: Vec<Assignment>,
    /// The slots in use, including those that hold the conditions of arms.
    slots: u32,
    jumps: Option<JumpSlots>,
}

/// The slots that stand for the control flow of a loop.
#[derive(Clone, Copy)]
struct JumpSlots {
    is_looping: u32,
    /// Whether the next statement of the iteration runs.
    is_iterating: u32,
    has_returned: u32,
    result: u32,
}

fn only_assigns(statement: &Stmt) -> bool {
    match statement {
        Stmt::Set(..) => true,
        Stmt::If(arms, otherwise) => arms.iter().flat_map(|(_, body)| body).chain(otherwise).all(only_assigns),
        _ => false,
    }
}

fn fits_a_loop(statement: &Stmt) -> bool {
    match statement {
        Stmt::Set(..) | Stmt::Break | Stmt::Continue | Stmt::Return(_) => true,
        Stmt::If(arms, otherwise) => arms.iter().flat_map(|(_, body)| body).chain(otherwise).all(fits_a_loop),
        Stmt::For(..) | Stmt::While(..) | Stmt::Emit(..) | Stmt::Expr(_) => false,
    }
}

fn choice(condition: &Expr, then: Expr, otherwise: Expr) -> Expr {
    Expr::If(condition.clone().into(), then.into(), otherwise.into())
}

fn flag(value: bool) -> Expr {
    Expr::Const(Value::Bool(value))
}

/// Returns a body in which no `if` only assigns, and the number of its slots.
fn flattened(function: &Function) -> (Vec<Stmt>, u32) {
    let mut statements = Vec::new();
    let mut flat = FlatStatements::starting_at(function.slots);
    for (index, statement) in function.body.iter().enumerate() {
        // The last statement determines the function's value.
        if matches!(statement, Stmt::If(..)) && index + 1 < function.body.len() && only_assigns(statement) {
            flat.add(statement, &flag(true));
            let set = |assignment: Assignment| Stmt::Set(assignment.slot, Type::Any, assignment.expr());
            statements.extend(flat.assignments.drain(..).map(set));
        } else {
            statements.push(statement.clone());
        }
    }
    (statements, flat.slots)
}

impl FlatStatements {
    fn starting_at(slots: u32) -> FlatStatements {
        FlatStatements { assignments: Vec::new(), slots, jumps: None }
    }

    fn declare_jumps(&mut self) -> JumpSlots {
        let jumps = JumpSlots {
            is_looping: self.local(flag(true)),
            is_iterating: self.local(flag(true)),
            has_returned: self.local(flag(false)),
            result: self.local(Expr::Const(Value::Null)),
        };
        *self.jumps.insert(jumps)
    }

    fn iteration(&mut self, body: &[Stmt]) {
        if let Some(jumps) = self.jumps {
            self.set(jumps.is_iterating, None, Expr::Local(jumps.is_looping));
        }
        for statement in body {
            self.add(statement, &flag(true));
        }
    }

    /// Adds the assignments of a statement that runs where `guard` is true, unless a jump has skipped it.
    fn add(&mut self, statement: &Stmt, guard: &Expr) {
        let guard = &match self.jumps {
            Some(jumps) => choice(guard, Expr::Local(jumps.is_iterating), flag(false)),
            None => guard.clone(),
        };
        match (statement, self.jumps) {
            (Stmt::Set(slot, ty, value), _) => {
                let guard = Some(guard.clone());
                self.assignments.push(Assignment { slot: *slot, guard, ty: ty.clone(), value: value.clone() });
            }
            (Stmt::If(arms, otherwise), _) => {
                let mut open = guard.clone();
                for (index, (condition, body)) in arms.iter().enumerate() {
                    let taken = Expr::Local(self.local(choice(&open, condition.clone(), flag(false))));
                    if index + 1 < arms.len() || !otherwise.is_empty() {
                        open = Expr::Local(self.local(choice(&taken, flag(false), open)));
                    }
                    for statement in body {
                        self.add(statement, &taken);
                    }
                }
                for statement in otherwise {
                    self.add(statement, &open);
                }
            }
            (Stmt::Break | Stmt::Continue | Stmt::Return(_), Some(jumps)) => {
                if let Stmt::Return(value) = statement {
                    self.set(jumps.result, Some(guard), value.clone().unwrap_or(Expr::Const(Value::Null)));
                    self.set(jumps.has_returned, Some(guard), flag(true));
                }
                if *statement != Stmt::Continue {
                    self.set(jumps.is_looping, Some(guard), flag(false));
                }
                self.set(jumps.is_iterating, Some(guard), flag(false));
            }
            _ => unreachable!("the statement only assigns or jumps"),
        }
    }

    fn set(&mut self, slot: u32, guard: Option<&Expr>, value: Expr) {
        self.assignments.push(Assignment { slot, guard: guard.cloned(), ty: Type::Any, value });
    }

    fn local(&mut self, value: Expr) -> u32 {
        self.set(self.slots, None, value);
        self.slots += 1;
        self.slots - 1
    }
}

fn converted(ty: &Type, node: KernelNode) -> KernelNode {
    if *ty == Type::Any { node } else { KernelNode::Convert(ty.clone(), Box::new(node)) }
}

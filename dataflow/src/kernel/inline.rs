//! Inlines calls to user functions, so that their bodies are vectorized too.
//!
//! Only loop-free functions made of `let`s, `if`s and expressions are inlined. In those, every path assigns a slot
//! before reading it, and no assignment has to be merged across branches. Other functions are called row by row.

use super::compile::KernelCompiler;
use super::node::KernelNode;
use rarog_plan::plan::{Expr, Stmt};
use rarog_plan::value::{Type, Value};

impl KernelCompiler<'_> {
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
        let body = self.statements(&callee.body, depth);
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
            Stmt::For(..) | Stmt::While(..) | Stmt::Break | Stmt::Continue | Stmt::Emit(..) => None,
        }
    }

    /// Compiles `if` arms. They must return, or be the last statement.
    fn arms(&self, arms: &[(Expr, Vec<Stmt>)], otherwise: &[Stmt], rest: &[Stmt], depth: u32) -> Option<KernelNode> {
        let depth = depth.checked_sub(1)?;
        let Some(((condition, body), arms)) = arms.split_first() else {
            return match (otherwise, rest) {
                ([], rest) => self.statements(rest, depth),
                (otherwise, []) => self.statements(otherwise, depth),
                (otherwise, _) if matches!(otherwise.last(), Some(Stmt::Return(_))) => {
                    self.statements(otherwise, depth)
                }
                _ => None,
            };
        };
        if !rest.is_empty() && !matches!(body.last(), Some(Stmt::Return(_))) {
            return None;
        }
        let parts =
            [self.node_at(condition, depth), self.statements(body, depth)?, self.arms(arms, otherwise, rest, depth)?];
        let second = self.short_circuit(&[], &parts[1..]);
        Some(KernelNode::If(Box::new(parts), second))
    }
}

fn converted(ty: &Type, node: KernelNode) -> KernelNode {
    if *ty == Type::Any { node } else { KernelNode::Convert(ty.clone(), Box::new(node)) }
}

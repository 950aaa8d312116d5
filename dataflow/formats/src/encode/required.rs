//! What a message must not have a null in. A null that the program writes as a literal is meant.

use rarog_plan::plan::{BinOp, Body, Builtin, Expr, NodeId, Plan, definitions};
use rarog_plan::value::Value;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;

const NOT_NULL: Expr = Expr::Const(Value::Bool(true));

/// The records that a sink gets from a node.
pub struct SentRecords<'p> {
    pub plan: &'p Plan,
    pub node: NodeId,
}

impl<'p> SentRecords<'p> {
    /// Returns an expression that is null if a null has emptied the body, or a text that is composed for it.
    pub fn required(&self, body: &Expr) -> Expr {
        let inner = |expr: &Expr| Box::new(self.required(expr));
        match body {
            Expr::Const(_) => NOT_NULL,
            Expr::Coalesce(value, default) => Expr::Coalesce(value.clone(), inner(default)),
            Expr::If(condition, yes, no) => Expr::If(condition.clone(), inner(yes), inner(no)),
            Expr::Array(items) => self.texts(items.iter()),
            Expr::Map(entries) => self.texts(entries.iter().map(|(_, value)| value)),
            Expr::Column(column) if self.definitions(*column).any(|of| self.may_give_literal(of)) => NOT_NULL,
            // The null of a function counts as its literal, unless it has read one.
            _ if self.may_give_literal(body) => {
                let is_null = |column| Expr::IsNull(Expr::Column(column).into());
                let are_null = Expr::Array(body.columns().into_iter().map(is_null).collect());
                let reads_null = Expr::In(Expr::Const(Value::Bool(true)).into(), are_null.into());
                Expr::If(reads_null.into(), body.clone().into(), NOT_NULL.into())
            }
            _ => body.clone(),
        }
    }

    /// Other members can be null, as a missing reading is.
    fn texts<'e>(&self, members: impl Iterator<Item = &'e Expr>) -> Expr {
        let is_text = |member: &&Expr| match member {
            Expr::Array(_) | Expr::Map(_) => true,
            Expr::Column(column) => self.definitions(*column).any(is_concatenation),
            _ => is_concatenation(member),
        };
        let with = |rest: Expr, member: &Expr| {
            Expr::If(Expr::IsNull(self.required(member).into()).into(), Expr::Const(Value::Null).into(), rest.into())
        };
        members.filter(is_text).fold(NOT_NULL, with)
    }

    /// Returns whether an expression or a function that it calls has a literal null. No operator passes one on.
    fn may_give_literal(&self, expr: &Expr) -> bool {
        if matches!(expr, Expr::Binary(..)) {
            return false;
        }
        let is_found = Cell::new(false);
        let called = RefCell::new(Vec::new());
        let visit = |part: &Expr| {
            match part {
                Expr::Const(Value::Null) => is_found.set(true),
                Expr::CallFn(function, _) => called.borrow_mut().push(*function),
                _ => {}
            }
            None
        };
        expr.map(&visit);
        let mut visited = HashSet::new();
        let next = || called.borrow_mut().pop();
        while let Some(function) = next() {
            if visited.insert(function) {
                let body = Body::Block(self.plan.functions[function as usize].body.clone());
                Expr::Lambda(Vec::new(), body.into()).map(&visit);
            }
        }
        is_found.get()
    }

    fn definitions(&self, column: u32) -> impl Iterator<Item = &'p Expr> {
        definitions(self.plan, self.node, column).into_iter().map(|(_, expr)| expr)
    }
}

fn is_concatenation(mut expr: &Expr) -> bool {
    while let Expr::Binary(BinOp::Add, left, right) = expr {
        if [left, right].iter().any(|side| matches!(***side, Expr::Const(Value::Str(_)))) {
            return true;
        }
        expr = left;
    }
    matches!(expr, Expr::Call(Builtin::Concat, _))
}

//! Compiles plan expressions to kernel nodes.
//!
//! Evaluation limits apply to the whole expression, so if two operands can hit a limit, the interpreter evaluates the
//! entire operator. Expressions that cannot hit a limit may be evaluated in any order, even for rows that do not need
//! them. Intermediate collections are built and consumed row by row, because a batch of them might not fit in memory.
//! Metered nodes are the exception to both rules; see [`crate::eval::lists`].

mod inline;

use crate::contains::ConstantSet;
use crate::node::{KernelLambda, KernelNode, ListNode, ListResult, ShortCircuit, SliceNode};
use crate::normalize::{normalized, normalized_function};
use crate::patterns::GroupSearch;
use crate::traits::{Traits, operands, takes_lambda};
use rarog_plan::eval::builtin::is_limited;
use rarog_plan::plan::{BinOp, Body, Builtin, Expr, Function};
use rarog_plan::value::{Type, Value};
use std::cell::Cell;
use std::collections::HashSet;
use std::sync::Arc;

/// Nodes are evaluated recursively, so deeper operands fall back to the non-recursive interpreter.
pub(super) const NODE_DEPTH: u32 = 200;
/// The maximum number of `coalesce` arguments that are compiled to nested nodes.
const COALESCE_ARGS: usize = 16;
/// The maximum number of inlined calls per expression.
const INLINED_CALLS: u32 = 64;
/// A longer separator would make the result of `join` much larger than its metered elements.
const MAX_SEPARATOR_BYTES: usize = 16;

/// Compiles expressions that may call these functions.
pub struct KernelCompiler {
    pub(super) functions: Vec<Function>,
    pub(super) traits: Traits,
    /// The remaining inlining budget.
    pub(super) calls_left: Cell<u32>,
    /// Whether the function being inlined has an expression that cannot be vectorized. The interpreter cannot take over
    /// within a body, because it would lack the locals.
    pub(super) needs_interpreter: Cell<bool>,
    /// The first slot that the function being inlined does not use.
    pub(super) free_slot: Cell<u32>,
}

impl KernelCompiler {
    /// Creates a compiler and analyzes the functions.
    pub fn new(functions: &[Function]) -> KernelCompiler {
        let functions: Vec<Function> = functions.iter().map(normalized_function).collect();
        KernelCompiler {
            traits: Traits::new(&functions),
            functions,
            calls_left: Cell::new(INLINED_CALLS),
            needs_interpreter: Cell::new(false),
            free_slot: Cell::new(0),
        }
    }

    /// Compiles an expression.
    pub fn node(&self, written: &Expr) -> KernelNode {
        let expr = normalized(written);
        let plain = self.node_at(if self.traits.can_hit(&expr) { written } else { &expr }, NODE_DEPTH);
        if !self.needs_interpreter.take() {
            return plain;
        }
        self.calls_left.set(INLINED_CALLS);
        self.traits.is_metered.set(true);
        let metered = if self.traits.can_hit(&expr) { self.row(&expr) } else { self.node_at(&expr, NODE_DEPTH) };
        self.traits.is_metered.set(false);
        if self.needs_interpreter.get() {
            plain
        } else {
            KernelNode::Metered(Box::new(metered), Box::new(written.clone()))
        }
    }

    /// Returns whether the arrays of an expression can be compiled to one column of elements.
    fn is_list(&self, expr: &Expr) -> bool {
        let is_mapped = matches!(expr, Expr::Call(Builtin::MapFn | Builtin::FilterFn, _));
        self.traits.is_metered.get() && (is_mapped || split(expr).is_some())
    }

    fn of_list(&self, arrays: &Expr, result: ListResult, depth: u32) -> KernelNode {
        KernelNode::List(Box::new(self.list(arrays, true, depth)), result)
    }

    /// Compiles an expression for arrays. The results of `any` and `all` are the verdicts of their lambda.
    pub(super) fn list(&self, expr: &Expr, is_outermost: bool, depth: u32) -> ListNode {
        if let Some((text, separator)) = split(expr)
            && !self.traits.builds(text)
        {
            return ListNode::Split(self.node_at(text, depth), separator.clone());
        }
        if let Expr::Call(function, args) = expr
            && let [arrays, Expr::Lambda(slots, body)] = &args[..]
            && let (&[slot], Body::Expr(body)) = (&slots[..], &**body)
            && (is_outermost || matches!(function, Builtin::MapFn | Builtin::FilterFn))
            && depth > 0
            && !self.traits.builds(arrays)
            && !self.traits.builds(body)
        {
            let list = Box::new(self.list(arrays, false, depth - 1));
            let lambda = KernelLambda { slot, body: self.node_at(body, depth - 1) };
            return if *function == Builtin::FilterFn {
                ListNode::Filter(list, lambda)
            } else {
                ListNode::Map(list, lambda)
            };
        }
        ListNode::Of(if is_outermost { self.row(expr) } else { self.node_at(expr, depth) })
    }

    /// An expression that is left to the interpreter.
    fn row(&self, expr: &Expr) -> KernelNode {
        self.needs_interpreter.set(true);
        KernelNode::Row(Box::new(expr.clone()))
    }

    pub(super) fn node_at(&self, expr: &Expr, depth: u32) -> KernelNode {
        if depth == 0 || self.several_can_hit(expr) || self.uses_built(expr) {
            return self.row(expr);
        }
        let node = |expr: &Expr| self.node_at(expr, depth - 1);
        let one = |a: &Expr| Box::new(node(a));
        let two = |a: &Expr, b: &Expr| Box::new([node(a), node(b)]);
        match expr {
            Expr::Const(value) => KernelNode::Const(value.clone()),
            Expr::Column(column) => KernelNode::Column(*column),
            Expr::Local(slot) => KernelNode::Local(*slot),
            Expr::EventTime => KernelNode::Time,
            Expr::EventType => KernelNode::EventType,
            Expr::WindowStart => KernelNode::Window(false),
            Expr::WindowEnd => KernelNode::Window(true),
            Expr::Revision => KernelNode::Revision,
            Expr::Unary(op, a) => KernelNode::Unary(*op, one(a)),
            Expr::Binary(op, a, b) => KernelNode::Binary(*op, two(a, b)),
            Expr::And(a, b) | Expr::Or(a, b) => {
                let sides = two(a, b);
                let second = self.short_circuit(&[b], &sides[1..]);
                KernelNode::Connect(matches!(expr, Expr::Or(..)), sides, second)
            }
            Expr::Coalesce(a, b) => {
                let sides = two(a, b);
                let second = self.short_circuit(&[b], &sides[1..]);
                KernelNode::Coalesce(sides, second)
            }
            Expr::IsNull(a) => KernelNode::IsNull(one(a)),
            Expr::If(c, a, b) => {
                let parts = Box::new([node(c), node(a), node(b)]);
                let second = self.short_circuit(&[a, b], &parts[1..]);
                KernelNode::If(parts, second)
            }
            Expr::In(a, b) => match &**b {
                Expr::Const(Value::Array(items)) => {
                    KernelNode::Among(one(a), Arc::new(ConstantSet::new(items.clone())))
                }
                Expr::Range(included, from, to) if !self.traits.can_hit(b) => {
                    KernelNode::Within(*included, Box::new([node(a), node(from), node(to)]))
                }
                _ => KernelNode::In(two(a, b)),
            },
            Expr::Call(function, args) => self.call(*function, args, expr, depth - 1),
            Expr::Member(a, key) => KernelNode::Member(one(a), key.clone()),
            Expr::Index(a, b) => match &**b {
                Expr::Const(Value::Str(key)) => KernelNode::Member(one(a), key.clone()),
                Expr::Const(Value::Int(index)) if self.is_list(a) => {
                    self.of_list(a, ListResult::Element(*index), depth - 1)
                }
                _ => KernelNode::Index(two(a, b)),
            },
            Expr::Slice(value, from, to) => KernelNode::Slice(Box::new(SliceNode {
                value: node(value),
                from: from.as_deref().map(node),
                to: to.as_deref().map(node),
            })),
            Expr::Array(items) if self.traits.is_metered.get() => KernelNode::Array(items.iter().map(node).collect()),
            Expr::Map(entries) if self.traits.is_metered.get() && has_distinct_keys(entries) => {
                KernelNode::Map(entries.iter().map(|(key, value)| (key.clone(), node(value))).collect())
            }
            Expr::Convert(Type::Any, a) => node(a),
            Expr::Convert(ty, a) => KernelNode::Convert(ty.clone(), one(a)),
            Expr::CallFn(function, args) => self.inlined(*function, args, depth - 1).unwrap_or_else(|| self.row(expr)),
            _ => self.row(expr),
        }
    }

    fn call(&self, function: Builtin, args: &[Expr], expr: &Expr, depth: u32) -> KernelNode {
        let node = |expr: &Expr| self.node_at(expr, depth);
        match (function, args) {
            (Builtin::Coalesce | Builtin::IfNull, [first, rest @ ..]) if args.len() <= COALESCE_ARGS => {
                let mut nodes = rest.iter().rev().map(|arg| (arg, node(arg)));
                let Some((arg, mut last)) = nodes.next() else { return node(first) };
                let mut later = vec![arg];
                for (arg, node) in nodes.chain([(first, node(first))]) {
                    let sides = Box::new([node, last]);
                    let second = self.short_circuit(&later, &sides[1..]);
                    last = KernelNode::Coalesce(sides, second);
                    later.push(arg);
                }
                last
            }
            _ if takes_lambda(function) && self.traits.is_metered.get() => {
                let is_array = matches!(function, Builtin::MapFn | Builtin::FilterFn);
                let result = if is_array { ListResult::Array } else { ListResult::Function(function) };
                self.of_list(expr, result, depth)
            }
            (Builtin::Len | Builtin::Sum | Builtin::Avg, [arrays]) if self.is_list(arrays) => {
                self.of_list(arrays, ListResult::Function(function), depth)
            }
            (Builtin::First | Builtin::Last, [arrays]) if self.is_list(arrays) => {
                self.of_list(arrays, ListResult::Element(if function == Builtin::First { 0 } else { -1 }), depth)
            }
            (Builtin::Get, [arrays, Expr::Const(Value::Int(index))]) if self.is_list(arrays) => {
                self.of_list(arrays, ListResult::Element(*index), depth)
            }
            (Builtin::Join, [arrays, Expr::Const(Value::Str(separator))])
                if self.is_list(arrays) && separator.len() <= MAX_SEPARATOR_BYTES =>
            {
                self.of_list(arrays, ListResult::Joined(separator.clone()), depth)
            }
            _ if takes_lambda(function)
                || is_limited(function)
                || self.traits.can_hit(expr) && matches!(function, Builtin::Coalesce | Builtin::IfNull) =>
            {
                self.row(expr)
            }
            (Builtin::Pow, [a, b]) => KernelNode::Binary(BinOp::Pow, Box::new([node(a), node(b)])),
            (Builtin::IsNull, [a]) => KernelNode::IsNull(Box::new(node(a))),
            (Builtin::Contains, [a, b]) => KernelNode::In(Box::new([node(b), node(a)])),
            _ => match GroupSearch::of(function, args) {
                Some(search) => KernelNode::Search(function, args.iter().map(node).collect(), Arc::new(search)),
                None => KernelNode::Call(function, args.iter().map(node).collect()),
            },
        }
    }

    /// Returns whether more than one operand can hit a limit.
    fn several_can_hit(&self, expr: &Expr) -> bool {
        let mut all = Vec::new();
        operands(expr, &mut all);
        all.into_iter().filter(|operand| self.traits.can_hit(operand)).count() > 1
    }

    /// Returns whether the expression consumes a collection that an operand builds. A column of those would waste
    /// memory.
    fn uses_built(&self, expr: &Expr) -> bool {
        if matches!(expr, Expr::If(..) | Expr::Coalesce(..) | Expr::Call(Builtin::Coalesce | Builtin::IfNull, _)) {
            return false;
        }
        let mut all = Vec::new();
        match expr {
            // The range is not built.
            Expr::In(value, range) if matches!(**range, Expr::Range(..)) && !self.traits.can_hit(range) => {
                all.push(&**value);
                operands(range, &mut all);
            }
            _ => operands(expr, &mut all),
        }
        all.into_iter().any(|operand| self.traits.builds(operand))
    }

    /// Decides on which rows short-circuited operands are evaluated.
    pub(super) fn short_circuit(&self, operands: &[&Expr], nodes: &[KernelNode]) -> ShortCircuit {
        if operands.iter().any(|operand| self.traits.can_hit(operand)) {
            ShortCircuit::Needed
        } else if nodes.iter().any(KernelNode::costly) {
            ShortCircuit::Useful
        } else {
            ShortCircuit::All
        }
    }
}

/// Returns the text and the separator of `split`, if that is a constant and not empty.
fn split(expr: &Expr) -> Option<(&Expr, &Arc<str>)> {
    let Expr::Call(Builtin::Split, args) = expr else { return None };
    let [text, Expr::Const(Value::Str(separator))] = &args[..] else { return None };
    (!separator.is_empty()).then_some((text, separator))
}

fn has_distinct_keys(entries: &[(Arc<str>, Expr)]) -> bool {
    entries.iter().map(|(key, _)| key).collect::<HashSet<_>>().len() == entries.len()
}

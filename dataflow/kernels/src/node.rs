//! The expression tree of a kernel: vectorized nodes, and interpreter fallbacks.

use crate::contains::ConstantSet;
use crate::patterns::GroupSearch;
use rarog_plan::plan::{BinOp, Builtin, Expr, UnOp};
use rarog_plan::value::{Type, Value};
use std::sync::Arc;

/// The rows on which a short-circuited operand is evaluated. This does not affect values, because hitting a limit is an
/// expression's only side effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortCircuit {
    /// All rows, because that is cheaper than selecting.
    All,
    /// Only the rows where it can change the result, because it is expensive.
    Useful,
    /// Exactly where the interpreter evaluates it: it may hit a limit.
    Needed,
}

#[derive(Clone, Debug)]
pub enum KernelNode {
    Const(Value),
    /// A column of the layout.
    Column(u32),
    /// Event time.
    Time,
    EventType,
    /// Start (true: end) of the window that released the record.
    Window(bool),
    /// The number of earlier firings of the record's window.
    Revision,
    /// A local slot of the enclosing inlined function.
    Local(u32),
    /// A binding: the slot, its value and the body.
    Let(u32, Box<[KernelNode; 2]>),
    /// A call: the arguments, which become the first slots, and the body.
    Inlined(Vec<KernelNode>, Box<KernelNode>),
    /// `- ~ not`
    Unary(UnOp, Box<KernelNode>),
    /// Comparisons, arithmetic, bits.
    Binary(BinOp, Box<[KernelNode; 2]>),
    /// `and` (absorbing false), `or` (absorbing true).
    Connect(bool, Box<[KernelNode; 2]>, ShortCircuit),
    /// `??`
    Coalesce(Box<[KernelNode; 2]>, ShortCircuit),
    /// `if c then a else b`
    If(Box<[KernelNode; 3]>, ShortCircuit),
    /// `is null`
    IsNull(Box<KernelNode>),
    /// `in`
    In(Box<[KernelNode; 2]>),
    /// `in` over a constant array.
    Among(Box<KernelNode>, Arc<ConstantSet>),
    /// `x in a..b` (true: b included).
    Within(bool, Box<[KernelNode; 3]>),
    /// A built-in function without a lambda.
    Call(Builtin, Vec<KernelNode>),
    /// A call whose regular expression is compiled.
    Search(Builtin, Vec<KernelNode>, Arc<GroupSearch>),
    /// `m.k`
    Member(Box<KernelNode>, Arc<str>),
    /// `a[i]`
    Index(Box<[KernelNode; 2]>),
    /// Conversion to a declared type.
    Convert(Type, Box<KernelNode>),
    Slice(Box<SliceNode>),
    /// Functions with a lambda, and those of `split`. Like the next three, they occur only in a [`KernelNode::Metered`].
    List(Box<ListNode>, ListResult),
    Loop(Box<LoopNode>),
    Array(Vec<KernelNode>),
    /// The keys are distinct.
    Map(Vec<(Arc<str>, KernelNode)>),
    /// A node with lambdas, loops or intermediate collections, and its source.
    Metered(Box<KernelNode>, Box<Expr>),
    /// Left to the interpreter, row by row.
    Row(Box<Expr>),
}

impl KernelNode {
    /// Returns whether evaluating all rows costs more than selecting the required ones.
    pub fn costly(&self) -> bool {
        match self {
            KernelNode::Const(_)
            | KernelNode::Column(_)
            | KernelNode::Time
            | KernelNode::Window(_)
            | KernelNode::Revision
            | KernelNode::Local(_) => false,
            KernelNode::Let(_, parts) => parts.iter().any(KernelNode::costly),
            KernelNode::Inlined(args, body) => body.costly() || args.iter().any(KernelNode::costly),
            KernelNode::Unary(_, a) | KernelNode::IsNull(a) | KernelNode::Among(a, _) => a.costly(),
            KernelNode::Binary(op, sides) => *op == BinOp::Pow || sides.iter().any(KernelNode::costly),
            KernelNode::Connect(_, sides, _) | KernelNode::Coalesce(sides, _) => sides.iter().any(KernelNode::costly),
            KernelNode::If(parts, _) => parts.iter().any(KernelNode::costly),
            KernelNode::EventType
            | KernelNode::In(_)
            | KernelNode::Within(..)
            | KernelNode::Member(..)
            | KernelNode::Index(_)
            | KernelNode::Search(..)
            | KernelNode::Slice(_)
            | KernelNode::List(..)
            | KernelNode::Loop(_)
            | KernelNode::Array(_)
            | KernelNode::Map(_)
            | KernelNode::Metered(..)
            | KernelNode::Row(_) => true,
            KernelNode::Convert(ty, a) => !matches!(ty, Type::Int | Type::Float | Type::Bool | Type::Any) || a.costly(),
            KernelNode::Call(function, args) => {
                !super::call::is_cheap(*function) || args.iter().any(KernelNode::costly)
            }
        }
    }
}

#[derive(Clone, Debug)]
pub struct SliceNode {
    pub value: KernelNode,
    pub from: Option<KernelNode>,
    pub to: Option<KernelNode>,
}

/// An expression whose values are arrays.
#[derive(Clone, Debug)]
pub enum ListNode {
    Of(KernelNode),
    /// `map`, and the first part of `any` and `all`.
    Map(Box<ListNode>, KernelLambda),
    Filter(Box<ListNode>, KernelLambda),
    /// With a separator that is not empty.
    Split(KernelNode, Arc<str>),
}

#[derive(Clone, Debug)]
pub struct KernelLambda {
    pub slot: u32,
    pub body: KernelNode,
}

/// What becomes of each array.
#[derive(Clone, Debug)]
pub enum ListResult {
    Array,
    /// `len`, `sum`, `avg`, `any` or `all`.
    Function(Builtin),
    Element(i64),
    /// `join` with this separator.
    Joined(Arc<str>),
}

#[derive(Clone, Debug)]
pub struct LoopNode {
    pub arrays: ListNode,
    /// The slot of the element.
    pub slot: u32,
    /// The assignments of one iteration.
    pub body: Vec<(u32, KernelNode)>,
    /// What follows the loop.
    pub rest: KernelNode,
}

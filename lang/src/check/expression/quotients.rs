//! E0801: a quotient where only an integer makes sense.
//!
//! Each expression that passes a number on is linked to the expressions that it comes from, also through fields, variables
//! and functions. The divisions that reach a place for an integer are truncated in a second pass, which reports them. So
//! the program gets one error for each, and a plan that a stored pipeline can run with.

use super::Expressions;
use crate::ast::{Arg, AstExpr, BinOp, ExprKind, Ident};
use crate::diagnostic::Diagnostic;
use crate::span::Span;
use crate::value::Type;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

/// Functions whose result is an int if their arguments are.
const PASSING: [&str; 13] =
    ["abs", "min", "max", "clamp", "sum", "pow", "first", "last", "prev", "coalesce", "if_null", "max_by", "min_by"];

/// The span of each `/`, and what its quotient is used as.
pub type IntegerQuotients = HashMap<Span, &'static str>;

/// The values that fields have been given, in order, each with the position from which it applies in its file.
type FieldValues = HashMap<Arc<str>, Vec<(Span, u32)>>;

#[derive(Debug, Default)]
pub struct QuotientFlow {
    /// The result of the pass before.
    truncated: IntegerQuotients,
    /// What an expression, a variable or the result of a function comes from. The last two are known by their names' spans.
    sources: HashMap<Span, Vec<Span>>,
    /// The `/` of each division.
    divisions: HashMap<Span, Span>,
    integers: Vec<(Span, &'static str)>,
    /// Of the current stream.
    fields: FieldValues,
    /// Of the streams that it reads.
    inherited: Vec<Rc<FieldValues>>,
    streams: HashMap<Arc<str>, Rc<FieldValues>>,
}

impl QuotientFlow {
    pub fn new(truncated: IntegerQuotients) -> QuotientFlow {
        QuotientFlow { truncated, ..QuotientFlow::default() }
    }

    /// Notes that a variable, a parameter or the result of a function can have this value.
    pub fn assign(&mut self, name: Span, value: Span) {
        self.sources.entry(name).or_default().push(value);
    }

    /// Notes that a field has this value after the position `from`.
    pub fn define_field(&mut self, name: &Arc<str>, value: Span, from: u32) {
        self.fields.entry(name.clone()).or_default().push((value, from));
    }

    pub fn need_integer(&mut self, value: Span, what: &'static str) {
        self.integers.push((value, what));
    }

    pub fn need_integer_field(&mut self, key: &Ident) {
        self.integers.extend(self.field(&key.name, key.span).map(|value| (value, "a key")));
    }

    /// Notes that the sides of the equalities in a condition are keys.
    pub fn need_integer_keys(&mut self, condition: &AstExpr) {
        let mut open = vec![condition];
        while let Some(part) = open.pop() {
            match &part.kind {
                ExprKind::And(_, a, b) => open.extend([&**a, b]),
                ExprKind::Binary(BinOp::Eq, _, a, b) => self.integers.extend([(a.span, "a key"), (b.span, "a key")]),
                _ => {}
            }
        }
    }

    pub fn begin_stream<'n>(&mut self, reads: impl IntoIterator<Item = &'n Arc<str>>) {
        self.fields.clear();
        self.inherited = reads.into_iter().filter_map(|name| self.streams.get(name).cloned()).collect();
    }

    pub fn end_stream(&mut self, name: &Arc<str>) {
        let own = std::mem::take(&mut self.fields);
        let fields = match &self.inherited[..] {
            [only] if own.is_empty() => only.clone(),
            inherited => {
                let all = inherited.iter().flat_map(|of| &**of).chain(&own);
                let last = all.map(|(name, values)| (name.clone(), Vec::from_iter(values.last().copied())));
                // Only the fields that may be quotients are kept, so that a long chain of streams stays small.
                let mut fields = FieldValues::from_iter(last);
                fields.retain(|_, values| values.iter().any(|(value, _)| self.sources.contains_key(value)));
                Rc::new(fields)
            }
        };
        self.streams.insert(name.clone(), fields);
    }

    fn field(&self, name: &str, at: Span) -> Option<Span> {
        let own = self.fields.get(name).and_then(|values| values.iter().rfind(|(_, from)| *from <= at.start));
        own.or_else(|| self.inherited.iter().find_map(|fields| fields.get(name)?.last())).map(|(value, _)| *value)
    }

    /// Returns the divisions whose quotients reach a place for an integer.
    pub fn integer_quotients(&self) -> IntegerQuotients {
        let mut found = IntegerQuotients::new();
        let mut seen = HashSet::new();
        let mut open = self.integers.clone();
        open.reverse();
        while let Some((value, what)) = open.pop() {
            if seen.insert(value) {
                found.extend(self.divisions.get(&value).map(|symbol| (*symbol, what)));
                open.extend(self.sources.get(&value).into_iter().flatten().map(|source| (*source, what)));
            }
        }
        found
    }
}

impl Expressions<'_> {
    /// Returns the operator for a `/` whose operands may both be ints.
    pub(super) fn integer_division(&mut self, symbol: Span, dividend: Span, divisor: Span) -> BinOp {
        let Some(what) = self.quotients.truncated.get(&symbol) else { return BinOp::Div };
        let message = format!("this quotient keeps its fraction, but it is used as {what}");
        let [a, b] = [dividend, divisor].map(|span| self.quoted(span));
        let help = format!(
            "write `to_int({a} / {b})` for the integer quotient, or `to_float({a}) / {b}` to keep the fraction"
        );
        self.report(Diagnostic::new("E0801", dividend.to(divisor), message).help(help));
        BinOp::TruncDiv
    }

    /// Links an expression, whose operands are linked already, to its sources.
    pub(super) fn trace_quotients(&mut self, expr: &AstExpr, ty: &Type) {
        if !matches!(ty, Type::Float | Type::Any) {
            return;
        }
        let sources = match &expr.kind {
            ExprKind::Binary(op, symbol, a, b) => {
                if *op == BinOp::Div {
                    self.quotients.divisions.insert(expr.span, *symbol);
                }
                vec![a.span, b.span]
            }
            ExprKind::Name(name) => match (self.frame.find(name), self.quotients.field(name, expr.span)) {
                (Some(local), _) => vec![local.span],
                (None, Some(value)) => vec![value],
                (None, None) => Vec::from_iter(self.declared.global(name).map(|global| global.name.span)),
            },
            ExprKind::Member(_, field) => Vec::from_iter(self.quotients.field(&field.name, expr.span)),
            ExprKind::Unary(_, _, operand) => vec![operand.span],
            ExprKind::Coalesce(_, a, b) | ExprKind::If(_, a, b) => vec![a.span, b.span],
            ExprKind::Call(name, args) => self.call_sources(name, None, args),
            ExprKind::Method(receiver, name, args) => self.call_sources(name, Some(receiver), args),
            _ => Vec::new(),
        };
        if !sources.is_empty() {
            self.quotients.sources.insert(expr.span, sources);
        }
    }

    fn call_sources(&self, name: &Ident, receiver: Option<&AstExpr>, args: &[Arg]) -> Vec<Span> {
        if let Some(function) = self.declared.function(&name.name) {
            return vec![function.ast.name.span];
        }
        let positional = receiver.into_iter().chain(args.iter().filter(|arg| arg.name.is_none()).map(|arg| &arg.value));
        let passed = if name.name.ends_with("_by") { 1 } else { usize::MAX };
        if PASSING.contains(&&*name.name) { positional.take(passed).map(|arg| arg.span).collect() } else { Vec::new() }
    }
}

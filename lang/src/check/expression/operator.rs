//! Type checking of unary and binary operators.

use super::Expressions;
use crate::ast::{AstExpr, BinOp, ExprKind, Ident, UnOp};
use crate::check::scope::{Resolution, Scope, TypedExpr};
use crate::check::types::{self, ValueKind};
use crate::diagnostic::Diagnostic;
use crate::plan::Expr;
use crate::span::Span;
use crate::value::Type;
use crate::value::Value;
use std::collections::HashSet;
use std::sync::Arc;

impl Expressions<'_> {
    /// `op operand`
    pub(super) fn unary(&mut self, op: UnOp, symbol: Span, operand: &AstExpr, scope: &mut dyn Scope) -> TypedExpr {
        if op == UnOp::BitNot {
            self.quotients.need_integer(operand.span, "a set of bits");
        }
        let operand = self.check(operand, scope);
        let Some(ty) = unary_type(op, &operand.ty) else {
            let name = match op {
                UnOp::Neg => "-",
                UnOp::BitNot => "~",
                UnOp::Not => "not",
            };
            let message = format!("`{name}` cannot be applied to {}", types::name(&operand.ty));
            self.report(Diagnostic::new("E0301", symbol, message));
            return self.error_expr();
        };
        self.folded(TypedExpr { expr: Expr::Unary(op, Box::new(operand.expr)), ty })
    }

    /// `left op right`
    pub(super) fn binary(
        &mut self,
        op: BinOp,
        symbol: Span,
        left: Resolution,
        left_ast: &AstExpr,
        right: &AstExpr,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let left = self.value_of(left, left_ast, scope);
        if matches!(op, BinOp::Eq | BinOp::Ne) {
            if right.kind == ExprKind::Null {
                return self.null_test(op == BinOp::Ne, left);
            }
            if left_ast.kind == ExprKind::Null {
                let right = self.check(right, scope);
                return self.null_test(op == BinOp::Ne, right);
            }
        }
        let operands = [left_ast.span, right.span];
        let right = self.check(right, scope);
        let op = match op {
            BinOp::Div if self.has_v5_rules() => BinOp::TruncDiv,
            BinOp::Div if may_be_ints(&left, &right) => self.integer_division(symbol, operands[0], operands[1]),
            BinOp::Rem | BinOp::BitOr | BinOp::BitXor | BinOp::BitAnd | BinOp::Shl | BinOp::Shr => {
                let what = if op == BinOp::Rem { "an operand of `%`" } else { "a set of bits" };
                for operand in operands {
                    self.quotients.need_integer(operand, what);
                }
                op
            }
            _ => op,
        };
        self.apply(op, symbol, left, right)
    }

    /// Checks the `a / b` of `to_int(a / b)`, which is exact for any two ints.
    pub(super) fn integer_quotient(
        &mut self,
        symbol: Span,
        a: &AstExpr,
        b: &AstExpr,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let left = self.check(a, scope);
        let right = self.check(b, scope);
        let is_exact = self.has_v5_rules() || may_be_ints(&left, &right);
        self.apply(if is_exact { BinOp::TruncDiv } else { BinOp::Div }, symbol, left, right)
    }

    fn apply(&mut self, op: BinOp, symbol: Span, left: TypedExpr, right: TypedExpr) -> TypedExpr {
        let Some(ty) = binary_type(op, &left.ty, &right.ty) else {
            self.not_applicable(symbol, op.symbol(), &left.ty, &right.ty);
            return self.error_expr();
        };
        self.folded(TypedExpr { expr: Expr::Binary(op, Box::new(left.expr), Box::new(right.expr)), ty })
    }

    /// `is [not] null`, `== null`, `!= null`
    pub(super) fn null_test(&mut self, negated: bool, operand: TypedExpr) -> TypedExpr {
        let test = Expr::IsNull(Box::new(operand.expr));
        let test = self.folded(TypedExpr { expr: test, ty: Type::Bool });
        if negated { self.folded(negation(test)) } else { test }
    }

    /// `and`, `or`
    pub(super) fn logic(
        &mut self,
        and: bool,
        symbol: Span,
        left: TypedExpr,
        right: &AstExpr,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let right = self.check(right, scope);
        let fits = |typed: &TypedExpr| types::is_unknown(&typed.ty) || typed.ty == Type::Bool;
        if !fits(&left) || !fits(&right) {
            self.not_applicable(symbol, if and { "and" } else { "or" }, &left.ty, &right.ty);
            return self.error_expr();
        }
        let left = Box::new(left.expr);
        let right = Box::new(right.expr);
        let expr = if and { Expr::And(left, right) } else { Expr::Or(left, right) };
        self.folded(TypedExpr { expr, ty: Type::Bool })
    }

    /// `left [not] in right`
    pub(super) fn contained(
        &mut self,
        negated: bool,
        symbol: Span,
        left: TypedExpr,
        right: &AstExpr,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let right = match &right.kind {
            ExprKind::Range(inclusive, symbol, from, to) if !self.has_v5_rules() => {
                self.range_of(&[Type::Int, Type::Float], *inclusive, *symbol, [from, to], scope)
            }
            ExprKind::Name(name) if let Some(range) = self.ranges.get(name).cloned() => {
                match self.check(right, scope) {
                    TypedExpr { expr: Expr::Const(_), ty } if !self.has_v5_rules() => TypedExpr { expr: range, ty },
                    other => other,
                }
            }
            _ => self.check(right, scope),
        };
        if !may_contain(&right.ty, &left.ty) {
            self.not_applicable(symbol, if negated { "not in" } else { "in" }, &left.ty, &right.ty);
            return self.error_expr();
        }
        let expr = Expr::In(Box::new(left.expr), Box::new(right.expr));
        let test = self.folded(TypedExpr { expr, ty: Type::Bool });
        if negated { self.folded(negation(test)) } else { test }
    }

    /// `a ?? b`
    pub(super) fn coalesce(&mut self, left: &AstExpr, right: &AstExpr, scope: &mut dyn Scope) -> TypedExpr {
        let left = self.check(left, scope);
        let right = self.check(right, scope);
        let ty = types::join(left.ty, right.ty);
        self.folded(TypedExpr { expr: Expr::Coalesce(Box::new(left.expr), Box::new(right.expr)), ty })
    }

    /// Checks `from..to` without folding it, because `for` can iterate over ranges that are too large for an array.
    pub(in crate::check) fn range(
        &mut self,
        inclusive: bool,
        symbol: Span,
        from: &AstExpr,
        to: &AstExpr,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        for bound in [from, to] {
            self.quotients.need_integer(bound.span, "the bound of a range");
        }
        self.range_of(&[Type::Int], inclusive, symbol, [from, to], scope)
    }

    /// Checks a range whose bounds can have these types.
    fn range_of(
        &mut self,
        allowed: &[Type],
        inclusive: bool,
        symbol: Span,
        bounds: [&AstExpr; 2],
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let [from, to] = bounds.map(|bound| self.check(bound, scope));
        let fits = |typed: &TypedExpr| types::is_unknown(&typed.ty) || allowed.contains(&typed.ty);
        if !fits(&from) || !fits(&to) {
            self.not_applicable(symbol, if inclusive { "..=" } else { ".." }, &from.ty, &to.ty);
            return self.error_expr();
        }
        let expr = Expr::Range(inclusive, Box::new(from.expr), Box::new(to.expr));
        TypedExpr { expr, ty: Type::Array(Box::new(Type::Int)) }
    }

    /// `if condition then a else b`
    pub(super) fn conditional(
        &mut self,
        condition: &AstExpr,
        then: &AstExpr,
        otherwise: &AstExpr,
        scope: &mut dyn Scope,
    ) -> TypedExpr {
        let condition = self.condition(condition, scope);
        let then = self.check(then, scope);
        let otherwise = self.check(otherwise, scope);
        let ty = types::join(then.ty, otherwise.ty);
        let expr = Expr::If(Box::new(condition.expr), Box::new(then.expr), Box::new(otherwise.expr));
        self.folded(TypedExpr { expr, ty })
    }

    /// `[a, b]`
    pub(super) fn array(&mut self, items: &[AstExpr], scope: &mut dyn Scope) -> TypedExpr {
        let items: Vec<TypedExpr> = items.iter().map(|item| self.check(item, scope)).collect();
        let ty = Type::Array(Box::new(types::join_all(items.iter().map(|item| item.ty.clone()))));
        self.folded(TypedExpr { expr: Expr::Array(items.into_iter().map(|item| item.expr).collect()), ty })
    }

    /// `f"a {b}"` is `"a " + (to_string(b) ?? "null")`.
    pub(super) fn template(&mut self, parts: &[AstExpr], scope: &mut dyn Scope) -> TypedExpr {
        let mut text = None;
        for part in parts {
            let part = Expr::Call(crate::plan::Builtin::ToString, vec![self.check(part, scope).expr]);
            let mut part = self.folded(TypedExpr { expr: part, ty: Type::Str }).expr;
            if !matches!(part, Expr::Const(Value::Str(_))) && !self.has_v5_rules() {
                let shown = Expr::Coalesce(part.into(), Expr::Const(Value::Str("null".into())).into());
                part = self.folded(TypedExpr { expr: shown, ty: Type::Str }).expr;
            }
            let expr = match text {
                Some(before) => Expr::Binary(BinOp::Add, Box::new(before), Box::new(part)),
                None => part,
            };
            text = Some(self.folded(TypedExpr { expr, ty: Type::Str }).expr);
        }
        TypedExpr { expr: text.unwrap_or_else(|| Expr::Const(Value::Str("".into()))), ty: Type::Str }
    }

    /// `{k: v}`
    pub(super) fn map(&mut self, entries: &[(Ident, AstExpr)], scope: &mut dyn Scope) -> TypedExpr {
        let mut keys: HashSet<&Arc<str>> = HashSet::new();
        let mut checked = Vec::new();
        let mut types = Vec::new();
        for (key, value) in entries {
            if !keys.insert(&key.name) {
                self.report(Diagnostic::new("E0217", key.span, format!("field {} is given twice", key.name)));
            }
            let value = self.check(value, scope);
            checked.push((key.name.clone(), value.expr));
            types.push(value.ty);
        }
        let ty = Type::Map(Box::new(Type::Str), Box::new(types::join_all(types)));
        self.folded(TypedExpr { expr: Expr::Map(checked), ty })
    }

    /// Reports an operand type mismatch (E0301).
    pub(super) fn not_applicable(&mut self, symbol: Span, operator: &str, left: &Type, right: &Type) {
        let message = format!("`{operator}` cannot be applied to {} and {}", types::name(left), types::name(right));
        let problem = Diagnostic::new("E0301", symbol, message);
        let kinds = [left, right].map(types::kind);
        let help = if operator == "+" && kinds.contains(&Some(ValueKind::Str)) {
            "`+` concatenates strings: convert the other operand with `to_string(…)`"
        } else if kinds.contains(&Some(ValueKind::Str)) && kinds.contains(&Some(ValueKind::Number)) {
            "convert a string to a number with `to_int(…)` or `to_float(…)`, or a number to a string with `to_string(…)`"
        } else if kinds.contains(&Some(ValueKind::Duration)) && kinds.contains(&Some(ValueKind::Number)) {
            "convert a duration to a number with `seconds(…)` or `millis(…)`"
        } else {
            self.report(problem);
            return;
        };
        self.report(problem.help(help));
    }
}

fn may_be_ints(left: &TypedExpr, right: &TypedExpr) -> bool {
    [left, right].iter().all(|operand| matches!(operand.ty, Type::Int | Type::Any))
}

fn negation(test: TypedExpr) -> TypedExpr {
    TypedExpr { expr: Expr::Unary(UnOp::Not, Box::new(test.expr)), ty: Type::Bool }
}

fn unary_type(op: UnOp, operand: &Type) -> Option<Type> {
    match (op, operand) {
        (UnOp::Not, Type::Any | Type::Null | Type::Bool) => Some(Type::Bool),
        (UnOp::BitNot, Type::Any | Type::Null | Type::Int) => Some(Type::Int),
        (UnOp::Neg, Type::Any | Type::Null) => Some(Type::Any),
        (UnOp::Neg, Type::Int | Type::Float | Type::Duration) => Some(operand.clone()),
        _ => None,
    }
}

/// Returns the result type of a binary operator, or `None` if the operand types can never match.
fn binary_type(op: BinOp, left: &Type, right: &Type) -> Option<Type> {
    let a = types::kind(left);
    let b = types::kind(right);
    match op {
        BinOp::Eq | BinOp::Ne => (a.is_none() || b.is_none() || a == b).then_some(Type::Bool),
        BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge => {
            let ordered =
                |kind: Option<ValueKind>| !matches!(kind, Some(ValueKind::Bool | ValueKind::Array | ValueKind::Map));
            (ordered(a) && ordered(b) && (a.is_none() || b.is_none() || a == b)).then_some(Type::Bool)
        }
        BinOp::BitOr | BinOp::BitXor | BinOp::BitAnd | BinOp::Shl | BinOp::Shr => {
            let fits = |ty: &Type| types::is_unknown(ty) || *ty == Type::Int;
            (fits(left) && fits(right)).then_some(Type::Int)
        }
        BinOp::Add | BinOp::Sub | BinOp::Mul | BinOp::Div | BinOp::TruncDiv | BinOp::Rem | BinOp::Pow => {
            arithmetic_type(op, left, right)
        }
    }
}

/// Returns the result type of an arithmetic operator. If an operand's type is unknown, the result is known only if all
/// valid combinations agree.
fn arithmetic_type(op: BinOp, left: &Type, right: &Type) -> Option<Type> {
    const CANDIDATES: [Type; 5] = [Type::Int, Type::Float, Type::Str, Type::Time, Type::Duration];
    let candidates = |ty: &Type| if types::is_unknown(ty) { CANDIDATES.to_vec() } else { vec![ty.clone()] };
    let mut results = Vec::new();
    for a in candidates(left) {
        for b in candidates(right) {
            results.extend(known_arithmetic_type(op, &a, &b));
        }
    }
    results.into_iter().reduce(types::join)
}

fn known_arithmetic_type(op: BinOp, left: &Type, right: &Type) -> Option<Type> {
    use Type::{Duration, Float, Int, Str, Time};
    Some(match (op, left, right) {
        (BinOp::Div, Int, Int) => Float,
        (_, Int, Int) => Int,
        (_, Int | Float, Int | Float) => Float,
        (BinOp::Add, Str, Str) => Str,
        (BinOp::Add | BinOp::Sub, Time, Duration) | (BinOp::Add, Duration, Time) => Time,
        (BinOp::Sub, Time, Time) => Duration,
        (BinOp::Add | BinOp::Sub | BinOp::Rem, Duration, Duration) => Duration,
        (BinOp::Mul | BinOp::Div | BinOp::TruncDiv, Duration, Int | Float) | (BinOp::Mul, Int | Float, Duration) => {
            Duration
        }
        (BinOp::Div | BinOp::TruncDiv, Duration, Duration) => Float,
        _ => return None,
    })
}

/// Returns whether `item in collection` can be true for these types.
pub(super) fn may_contain(collection: &Type, item: &Type) -> bool {
    let item_kind = types::kind(item);
    let same = |ty: &Type| {
        let kind = types::kind(ty);
        kind.is_none() || item_kind.is_none() || kind == item_kind
    };
    match collection {
        Type::Any | Type::Null => true,
        Type::Array(element) => same(element),
        Type::Str | Type::Record(..) => same(&Type::Str),
        Type::Map(key, _) => same(key) || same(&Type::Str),
        _ => false,
    }
}

//! Name resolution, type checking, constant folding and lowering of expressions.
//!
//! Names are resolved by a [`Scope`]. Left-associative chains (`a + b + …`, `x.f().g()…`) are walked iteratively, so
//! the parser's nesting limit also bounds the recursion depth.

mod arguments;
mod builtin;
mod call;
mod constant;
mod constant_arguments;
mod emitted;
mod fold;
mod frame;
mod lambda;
mod member;
mod name;
mod operator;
mod quotients;

#[cfg(test)]
pub(super) use builtin::signatures;

pub use arguments::{BoundArgs, Parameters};
pub(super) use builtin::is_function;
pub use builtin::names as function_names;
pub use call::{ProcessCall, earlier_value_help, misplaced_trailing};
pub use constant::Constant;
pub(super) use fold::{is_long_range, is_within};
pub use frame::Frame;
pub(super) use frame::{EmittedShape, Local, Reassignment};
pub use quotients::IntegerQuotients;

use super::connector::KnownConnectors;
use super::declared::{Declarations, FnType};
use super::name_log::NameMeaning;
use super::problems::Problems;
use super::rules::{ChangedRules, Rules};
use super::scope::{Resolution, Scope, TypedExpr};
use super::types;
use crate::ast::{AstExpr, ExprKind, TypeExpr};
use crate::diagnostic::Diagnostic;
use crate::limits::{CONSTANT_STEPS, PROGRAM_REGEX_BYTES};
use crate::plan::{self, Expr};
use crate::render::SourceText;
use crate::span::Span;
use crate::value::{Type, Value};
use std::collections::HashMap;
use std::sync::Arc;

/// Longer parts of the program are not quoted.
const QUOTED_BYTES: usize = 200;

/// The definition of a global.
#[derive(Clone, Debug)]
pub(super) enum Global {
    /// A constant.
    Value(Value, Type),
    /// A lambda, lowered to the plan function with this index.
    Lambda(u32, Arc<FnType>),
    /// The definition has an error. Its uses cause no further errors.
    Invalid,
}

/// The expression checker, with the state that all expressions of a program share.
#[derive(Debug)]
pub struct Expressions<'a> {
    pub(super) declared: &'a Declarations<'a>,
    pub(super) problems: Problems,
    /// The files of the program, for diagnostics that quote it.
    pub(super) sources: &'a [SourceText],
    /// Counts errors and uses of invalid items. Callers compare it before and after a check to detect failure.
    error_count: u64,
    pub(super) frame: Frame,
    depth: u32,
    /// Whether the current expression is only used for display.
    is_display_only: bool,
    pub(super) functions: Vec<plan::Function>,
    pub(super) globals: HashMap<Arc<str>, Global>,
    pub(super) connectors: Vec<plan::Connector>,
    pub(super) known: KnownConnectors<'a>,
    /// The source size of the lambdas inlined so far.
    inlined_bytes: u64,
    /// The remaining step budget for constant evaluation.
    constant_steps: u32,
    /// The remaining step budget for folding. Once it is exhausted, expressions are evaluated at run time.
    folding_steps: u32,
    /// A cache of compiled regular expressions and compilation errors.
    regexes: HashMap<Arc<str>, Result<regex::Regex, String>>,
    /// The remaining budget for compiled regular expressions.
    regex_bytes: usize,
    /// The globals that are ranges, which contain more than the elements of their values.
    pub(super) ranges: HashMap<Arc<str>, Expr>,
    /// How often a global has been read.
    pub(super) constants_read: u64,
    pub(super) quotients: quotients::QuotientFlow,
    emitted: emitted::EmittedTypes,
    pub(super) rules: Rules,
    pub(super) changed_rules: ChangedRules,
}

/// The output of [`Expressions`].
#[derive(Debug)]
pub struct Checked {
    /// All user functions.
    pub functions: Vec<plan::Function>,
    /// The declared connectors, and the cluster connectors that the program uses.
    pub connectors: Vec<plan::Connector>,
    pub problems: Problems,
}

impl<'a> Expressions<'a> {
    /// Lowers all functions, globals and connectors of `declared`.
    pub fn new(
        declared: &'a Declarations<'a>,
        sources: &'a [SourceText],
        known: KnownConnectors<'a>,
        problems: Problems,
    ) -> Self {
        Expressions::with_rules(declared, sources, known, problems, Rules::Current, IntegerQuotients::new())
    }

    pub(super) fn with_rules(
        declared: &'a Declarations<'a>,
        sources: &'a [SourceText],
        known: KnownConnectors<'a>,
        problems: Problems,
        rules: Rules,
        truncated: IntegerQuotients,
    ) -> Self {
        let mut expressions = Expressions {
            declared,
            problems,
            sources,
            error_count: 0,
            frame: Frame::default(),
            depth: 0,
            is_display_only: false,
            functions: Vec::new(),
            globals: HashMap::new(),
            connectors: Vec::new(),
            known,
            inlined_bytes: 0,
            constant_steps: CONSTANT_STEPS,
            regexes: HashMap::new(),
            regex_bytes: PROGRAM_REGEX_BYTES,
            folding_steps: CONSTANT_STEPS,
            ranges: HashMap::new(),
            constants_read: 0,
            quotients: quotients::QuotientFlow::new(truncated),
            emitted: emitted::EmittedTypes::default(),
            rules,
            changed_rules: ChangedRules::default(),
        };
        expressions.lower_functions_and_globals();
        expressions.lower_connectors();
        expressions.check_contexts();
        expressions
    }

    pub fn declared(&self) -> &'a Declarations<'a> {
        self.declared
    }

    /// Returns the functions, connectors and diagnostics. Call after the last expression has been checked.
    pub fn finish(self) -> Checked {
        Checked { functions: self.functions, connectors: self.connectors, problems: self.problems }
    }

    /// Returns the source text at `span`.
    pub(super) fn source_text(&self, span: Span) -> &'a str {
        let source = self.sources.get(usize::from(span.file));
        source.and_then(|source| source.text.get(span.start as usize..span.end as usize)).unwrap_or_default()
    }

    /// Returns the source text at `span` for a message, unless it is long.
    pub(super) fn quoted(&self, span: Span) -> &'a str {
        let text = self.source_text(span);
        if text.len() > QUOTED_BYTES || text.contains('\n') { "…" } else { text }
    }

    /// Records a diagnostic.
    pub fn report(&mut self, problem: Diagnostic) {
        let problem = match problem.code {
            "E0206" | "E0214" if self.is_display_only => {
                let message = format!("{}; it is shown as null", problem.message);
                Diagnostic { help: problem.help, ..Diagnostic::new("W0206", problem.span, message) }
            }
            _ => problem,
        };
        if problem.is_fatal() {
            self.error_count += 1;
        }
        self.problems.report(problem);
    }

    /// Returns a `help:` line that suggests the closest name in `known`.
    pub fn did_you_mean<N: AsRef<str>>(&self, name: &str, known: impl FnOnce() -> Vec<N>) -> Option<String> {
        self.problems.did_you_mean(name, known)
    }

    /// Returns the error count. Callers compare it before and after a check to avoid follow-on errors.
    pub fn error_count(&self) -> u64 {
        self.error_count
    }

    /// Returns the placeholder for an invalid expression: a null of type `Any`, which causes no follow-on errors.
    pub fn error_expr(&mut self) -> TypedExpr {
        self.error_count += 1;
        TypedExpr { expr: Expr::Const(Value::Null), ty: Type::Any }
    }

    /// Resolves a type annotation (E0209, E0902).
    pub fn resolve_type(&mut self, ty: &TypeExpr) -> Type {
        let (resolved, ok) = self.declared.resolve_type(ty, &mut self.problems);
        if !ok {
            self.error_count += 1;
        }
        resolved
    }

    /// Checks and lowers an expression that is used as a value.
    pub fn check(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> TypedExpr {
        let found = self.resolve(expr, scope);
        self.value_of(found, expr, scope)
    }

    /// Checks an expression that is only displayed. It cannot affect results, so unknown fields are null and only cause
    /// a warning.
    pub fn check_for_display(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> TypedExpr {
        let outer = std::mem::replace(&mut self.is_display_only, true);
        let shown = self.check(expr, scope);
        self.is_display_only = outer;
        shown
    }

    /// Checks a condition. Reports E0302 unless its type is bool or unknown.
    pub fn condition(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> TypedExpr {
        let condition = self.check(expr, scope);
        if types::is_unknown(&condition.ty) || condition.ty == Type::Bool {
            return condition;
        }
        let message = format!("the condition is {}, not bool", types::name(&condition.ty));
        let problem = Diagnostic::new("E0302", expr.span, message);
        self.report(problem.help("compare it with something, for example `… > 0` or `… is not null`"));
        self.error_expr()
    }

    /// Resolves an expression to a value or a scope object.
    pub fn resolve(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> Resolution {
        if self.depth == 0 {
            self.frame.restart();
        }
        self.depth += 1;
        let found = self.resolve_chain(expr, scope);
        self.depth -= 1;
        found
    }

    /// Converts a resolution to a value. `called` is the expression that was resolved.
    pub fn value_of(&mut self, found: Resolution, called: &AstExpr, scope: &mut dyn Scope) -> TypedExpr {
        match found {
            Resolution::Value(typed) => typed,
            Resolution::Object(object) => scope.object(object, called, self),
            Resolution::Invalid | Resolution::Unknown => self.error_expr(),
        }
    }

    fn resolve_chain(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> Resolution {
        let mut links = Vec::new();
        let mut leaf = expr;
        let mut found = loop {
            if let ExprKind::Method(receiver, name, args) = &leaf.kind
                && let Some(found) = self.scope_method(receiver, name, args, leaf.span, scope)
            {
                break found;
            }
            match left_side(&leaf.kind) {
                Some(left) => {
                    links.push(leaf);
                    leaf = left;
                }
                None => break self.leaf(leaf, scope),
            }
        };
        loop {
            if let Resolution::Value(typed) = &found {
                self.trace_quotients(leaf, &typed.ty);
            }
            let Some(link) = links.pop() else { return found };
            found = self.link(link, found, scope);
            leaf = link;
        }
    }

    /// Checks one link of a chain, whose left operand has resolved to `left`.
    fn link(&mut self, expr: &AstExpr, left: Resolution, scope: &mut dyn Scope) -> Resolution {
        let typed = match &expr.kind {
            ExprKind::Member(receiver, name) => {
                let found = self.member(left, receiver, name, scope);
                return self.log_name(name.span, NameMeaning::Member(receiver.span), found);
            }
            ExprKind::Index(receiver, bracket, index) => {
                return self.index(left, receiver, *bracket, index, scope);
            }
            ExprKind::Slice(receiver, bracket, from, to) => {
                let left = self.value_of(left, receiver, scope);
                self.slice(left, *bracket, from.as_deref(), to.as_deref(), scope)
            }
            ExprKind::Method(receiver, name, args) => {
                let left = self.value_of(left, receiver, scope);
                return self.call(name, Some(left), args, scope);
            }
            ExprKind::Binary(op, symbol, a, b) => self.binary(*op, *symbol, left, a, b, scope),
            ExprKind::And(symbol, a, b) => {
                let left = self.value_of(left, a, scope);
                self.logic(true, *symbol, left, b, scope)
            }
            ExprKind::Or(symbol, a, b) => {
                let left = self.value_of(left, a, scope);
                self.logic(false, *symbol, left, b, scope)
            }
            ExprKind::In(negated, symbol, a, b) => {
                let left = self.value_of(left, a, scope);
                self.contained(*negated, *symbol, left, b, scope)
            }
            ExprKind::IsNull(negated, _, a) => {
                let left = self.value_of(left, a, scope);
                self.null_test(*negated, left)
            }
            other => unreachable!("{other:?} has no left side that is walked in a loop"),
        };
        Resolution::Value(typed)
    }

    /// Checks an expression that is not a chain link.
    fn leaf(&mut self, expr: &AstExpr, scope: &mut dyn Scope) -> Resolution {
        let constant = |value: Value| TypedExpr { ty: types::of_value(&value), expr: Expr::Const(value) };
        Resolution::Value(match &expr.kind {
            ExprKind::Int(int) => constant(Value::Int(*int)),
            ExprKind::Float(float) => constant(Value::Float(*float)),
            ExprKind::Str(text) => constant(Value::Str(text.clone())),
            ExprKind::Duration(ns) => constant(Value::Duration(*ns)),
            ExprKind::Time(ns) => constant(Value::Time(*ns)),
            ExprKind::Bool(bool) => constant(Value::Bool(*bool)),
            ExprKind::Null => constant(Value::Null),
            ExprKind::Name(name) => {
                let name = crate::ast::Ident { name: name.clone(), span: expr.span };
                return self.name(&name, scope);
            }
            ExprKind::Call(name, args) => return self.call_by_name(name, args, expr.span, scope),
            ExprKind::Unary(op, symbol, operand) => self.unary(*op, *symbol, operand, scope),
            ExprKind::Coalesce(_, a, b) => self.coalesce(a, b, scope),
            ExprKind::Range(inclusive, symbol, from, to) => {
                let range = self.range(*inclusive, *symbol, from, to, scope);
                self.folded(range)
            }
            ExprKind::If(condition, then, otherwise) => self.conditional(condition, then, otherwise, scope),
            ExprKind::Template(parts) => self.template(parts, scope),
            ExprKind::Array(items) => self.array(items, scope),
            ExprKind::Map(entries) => self.map(entries, scope),
            ExprKind::Lambda(params, body) => self.misplaced_lambda(expr.span, params, body, scope),
            ExprKind::IsOther(what, operand) => {
                self.check(operand, scope);
                let problem = Diagnostic::new("E0902", *what, "`is` other than `is null` is not supported yet");
                self.report(problem.help("compare `type_of(…)` with the name of a type"));
                self.error_expr()
            }
            other => unreachable!("{other:?} has a left side"),
        })
    }
}

/// Returns the left operand of an expression that can be chained.
fn left_side(kind: &ExprKind) -> Option<&AstExpr> {
    match kind {
        ExprKind::Binary(_, _, left, _)
        | ExprKind::And(_, left, _)
        | ExprKind::Or(_, left, _)
        | ExprKind::In(_, _, left, _)
        | ExprKind::IsNull(_, _, left)
        | ExprKind::Member(left, _)
        | ExprKind::Method(left, _, _)
        | ExprKind::Index(left, _, _)
        | ExprKind::Slice(left, _, _, _) => Some(left),
        _ => None,
    }
}

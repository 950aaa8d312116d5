//! The interface between expressions and their context. The scope resolves names, and the expression checker checks
//! their use.
//!
//! A bare name resolves to the first of: a local or parameter (the expression checker's frame); [`Scope::name`] (a
//! declared field, alias, source, `match_*` or `window_*`); a global; [`Scope::open_field`] (a field of an undeclared
//! event).

use super::expression::Expressions;
use crate::ast::{Arg, AstExpr, Ident};
use crate::plan::Expr;
use crate::span::Span;
use crate::value::Type;
use std::sync::Arc;

/// A lowered expression with its static type. An invalid expression becomes a `null` of type `Any`, which causes no
/// follow-on errors.
#[derive(Clone, Debug, PartialEq)]
pub struct TypedExpr {
    pub expr: Expr,
    pub ty: Type,
}

/// A scope-defined handle to an alias, source, event type or captured record. It has members but is not a plain value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Object(pub u32);

/// The result of resolving a name or member.
#[derive(Clone, Debug, PartialEq)]
pub enum Resolution {
    Value(TypedExpr),
    Object(Object),
    /// The name is known but not allowed here. The scope has reported an error.
    Invalid,
    /// Not found in this scope.
    Unknown,
}

/// Resolves the names in an expression.
pub trait Scope {
    /// Resolves a declared field, alias, source, `match_*` or `window_*`, and records which columns are read.
    fn name(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution;

    /// Resolves an otherwise unknown name as a field of an open record.
    fn open_field(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution;

    /// Converts an object to a value: a map for a record, or an array of maps for a Kleene step. If `called` is a bare
    /// name, a declared field of that name takes precedence.
    fn object(&mut self, object: Object, called: &AstExpr, expressions: &mut Expressions) -> TypedExpr;

    /// `object.name`
    fn member(&mut self, object: Object, name: &Ident, expressions: &mut Expressions) -> Resolution;

    /// Resolves `object[index]` (Kleene elements). On [`Resolution::Unknown`], the object is indexed as a value.
    fn index(&mut self, object: Object, index: &AstExpr, expressions: &mut Expressions) -> Resolution;

    /// Resolves `name(args)` before the ordinary function lookup: aggregates, `prev(b)`, `count(b)`,
    /// `event_time(alias)`.
    fn call(&mut self, name: &Ident, args: &[Arg], span: Span, expressions: &mut Expressions) -> Option<Resolution>;

    /// Called when a member of an untyped column is read.
    fn reads_member(&mut self, _column: u32, _member: &Arc<str>) {}

    /// Returns a condition that is true if a column is null because the record says so, rather than lacks it.
    fn sent_null(&mut self, _column: u32) -> Option<Expr> {
        None
    }

    /// Returns whether a record is in scope. If so, `event_time()` and `event_type()` are allowed, and an unknown name
    /// is E0206 instead of E0207.
    fn has_record(&self) -> bool;

    /// Returns the names in scope, for suggestions.
    fn names(&self) -> Vec<Arc<str>>;
}

/// A scope without a record, for functions, globals and connector parameters.
pub struct EmptyScope;

impl Scope for EmptyScope {
    fn name(&mut self, _: &Ident, _: &mut Expressions) -> Resolution {
        Resolution::Unknown
    }
    fn open_field(&mut self, _: &Ident, _: &mut Expressions) -> Resolution {
        Resolution::Unknown
    }
    fn object(&mut self, _: Object, _: &AstExpr, _: &mut Expressions) -> TypedExpr {
        unreachable!("this scope has no objects")
    }
    fn member(&mut self, _: Object, _: &Ident, _: &mut Expressions) -> Resolution {
        Resolution::Unknown
    }
    fn index(&mut self, _: Object, _: &AstExpr, _: &mut Expressions) -> Resolution {
        Resolution::Unknown
    }
    fn call(&mut self, _: &Ident, _: &[Arg], _: Span, _: &mut Expressions) -> Option<Resolution> {
        None
    }
    fn has_record(&self) -> bool {
        false
    }
    fn names(&self) -> Vec<Arc<str>> {
        Vec::new()
    }
}

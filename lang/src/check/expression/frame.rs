//! Local variables and their run-time frame slots.
//!
//! Slots are never reused within a function or top-level expression, because a `let`-bound lambda is inlined at its
//! call sites, after its parameters have gone out of scope.

use crate::ast::Ident;
use crate::check::scope::TypedExpr;
use crate::plan::Body;
use crate::span::Span;
use crate::value::{Type, Value};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// Locals of a function, or of an expression outside functions.
#[derive(Debug, Default)]
pub struct Frame {
    locals: Vec<Local>,
    /// Indices into `locals` for each name, innermost last.
    by_name: HashMap<Arc<str>, Vec<usize>>,
    slots: u32,
    /// The loop nesting depth of the current statement.
    pub(in crate::check) loops: u32,
    /// Whether `emit` is allowed.
    pub(in crate::check) emits: bool,
    /// The first `emit` of each set of fields, which are sorted.
    pub(in crate::check) emitted: HashMap<Vec<Arc<str>>, EmittedShape>,
    /// The locals with the record's fields, in a function that `.process` calls.
    pub(in crate::check) record_fields: HashMap<Arc<str>, TypedExpr>,
    /// The function's name and declared return type, for checking `return`. `None` in a lambda.
    pub(in crate::check) result: Option<(Ident, Type)>,
}

#[derive(Clone, Debug)]
pub(in crate::check) struct EmittedShape {
    pub event: Arc<str>,
    /// For each field, its value if that is a constant.
    pub constants: Vec<Option<Value>>,
}

/// A parameter, `let`, `var`, `const`, loop variable or lambda parameter.
#[derive(Clone, Debug)]
pub struct Local {
    pub name: Arc<str>,
    /// The declaration's span.
    pub span: crate::span::Span,
    pub slot: u32,
    /// The inferred type.
    pub ty: Type,
    /// The declared type, to which assignments convert.
    pub declared: Type,
    pub reassignment: Reassignment,
    /// Set if the local is bound to a lambda.
    pub lambda: Option<Rc<BoundLambda>>,
}

/// Whether a local can be reassigned with `:=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reassignment {
    Allowed,
    /// Allowed, with a warning that the `let` at this span should be a `var`.
    Warned(Span),
    Forbidden,
}

/// A lambda bound by `let`.
#[derive(Debug)]
pub struct BoundLambda {
    /// The parameter slots.
    pub params: Vec<u32>,
    /// Lowered once.
    pub body: Body,
    /// The return type.
    pub ty: Type,
    /// The source size of the body, including the lambdas that it calls.
    pub bytes: u64,
}

impl Frame {
    /// The frame of a function with this name and result type.
    pub fn for_function(result: (Ident, Type)) -> Frame {
        Frame { emits: true, result: Some(result), ..Frame::default() }
    }

    /// Resets the frame for a new top-level expression.
    pub(super) fn restart(&mut self) {
        if self.locals.is_empty() && self.result.is_none() && !self.emits {
            self.slots = 0;
        }
    }

    /// Number of slots.
    pub fn slots(&self) -> u32 {
        self.slots
    }

    /// Starts a block. Pass the result to [`Frame::leave`].
    pub fn enter(&self) -> usize {
        self.locals.len()
    }

    /// Ends a block.
    pub fn leave(&mut self, block: usize) {
        for local in self.locals.drain(block..).rev() {
            if let Some(indices) = self.by_name.get_mut(&local.name) {
                indices.pop();
            }
        }
    }

    /// Allocates a slot.
    pub fn slot(&mut self) -> u32 {
        self.slots += 1;
        self.slots - 1
    }

    pub fn declare(&mut self, local: Local) {
        self.by_name.entry(local.name.clone()).or_default().push(self.locals.len());
        self.locals.push(local);
    }

    /// The innermost local of this name.
    pub fn find(&self, name: &str) -> Option<&Local> {
        self.by_name.get(name)?.last().map(|index| &self.locals[*index])
    }

    /// Returns the names of all locals, for suggestions.
    pub fn names(&self) -> impl Iterator<Item = Arc<str>> {
        self.locals.iter().map(|local| local.name.clone())
    }
}

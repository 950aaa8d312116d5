//! The checker: lowers the syntax tree to a plan and reports all diagnostics in one pass.
//!
//! ```text
//! items ─► Declarations (tables of names) ─► Expressions (functions, globals, connectors, every expression)
//!                                                ▲ calls back into a Scope, which resolves names
//!                                            streams, operators, patterns, joins ─► plan
//! ```
//! The checker evaluates no records. It folds constants with the same evaluator that runs programs.

mod connector;
pub mod declared;
mod dependency;
pub mod expression;
mod function;
pub mod name_log;
pub mod problems;
pub mod scope;
mod stream;
#[cfg(test)]
mod tests;
mod windows_paths;

pub use connector::{ConnectorOverride, KnownConnectors, registered as registered_connector};
pub use function::item_name;
pub use rarog_plan::{suggestion, types};
pub use stream::chain::{is_sequence_operator, operator_names};

use crate::ast::Item;
use crate::plan::Plan;
use crate::render::SourceText;
use crate::span::Span;
use crate::value::Type;
use declared::Declarations;
use expression::{Expressions, Global};
use problems::Problems;
use std::collections::HashMap;
use std::sync::Arc;

/// Checks a program. `items` are in source order with imports inlined. `line` formats a location for messages, as in
/// `line 3` or `line 3 of other.vpl`. `problems` holds the diagnostics reported so far. The plan is valid only if there
/// are no errors.
pub fn check(
    items: Vec<&Item>,
    sources: &[SourceText],
    line: &dyn Fn(Span) -> String,
    known: KnownConnectors<'_>,
    mut problems: Problems,
) -> (Plan, Problems) {
    let declared = Declarations::new(items, line, &mut problems);
    windows_paths::warn_on_windows_paths(sources, &mut problems);
    stream::check(Expressions::new(&declared, sources, known, problems))
}

/// Returns the types of the constants whose declarations have no error.
pub(crate) fn constant_types(items: Vec<&Item>, sources: &[SourceText]) -> HashMap<Arc<str>, Type> {
    let mut problems = Problems::default();
    let declared = Declarations::new(items, &|_| String::new(), &mut problems);
    let globals = Expressions::new(&declared, sources, KnownConnectors::default(), problems).globals;
    let ty = |(name, global)| if let Global::Value(_, ty) = global { Some((name, ty)) } else { None };
    globals.into_iter().filter_map(ty).collect()
}

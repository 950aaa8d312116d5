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
mod rules;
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
use expression::{Expressions, Global, IntegerQuotients};
use problems::Problems;
use rules::Rules;
use std::collections::HashMap;
use std::sync::Arc;
use stream::CheckedPlan;

/// A quotient can hide further ones that need an integer, behind the type errors that it causes.
const MAX_PASSES: usize = 4;

/// Checks a program. `items` are in source order with imports inlined. `line` formats a location for messages, as in
/// `line 3` or `line 3 of other.vpl`. `problems` holds the diagnostics reported so far.
///
/// The program is valid only if there are no errors. Otherwise it has a plan if 0.5.0 could have deployed it.
pub fn check(
    items: Vec<&Item>,
    sources: &[SourceText],
    line: &dyn Fn(Span) -> String,
    known: KnownConnectors<'_>,
    mut problems: Problems,
) -> (Option<Plan>, Problems) {
    let declared = Declarations::new(items, line, &mut problems);
    windows_paths::warn_on_windows_paths(sources, &mut problems);
    let pass = |rules, truncated: &IntegerQuotients| {
        let expressions =
            Expressions::with_rules(&declared, sources, known, problems.clone(), rules, truncated.clone());
        stream::check(expressions)
    };
    let mut truncated = IntegerQuotients::new();
    let mut checked = pass(Rules::Current, &truncated);
    for _ in 1..MAX_PASSES {
        if checked.quotients.keys().all(|span| truncated.contains_key(span)) {
            break;
        }
        truncated.extend(checked.quotients);
        checked = pass(Rules::Current, &truncated);
    }
    let CheckedPlan { mut plan, problems: found, changed_rules, .. } = checked;
    let is_edited = found.names.is_some();
    let earlier = [(Rules::V5, changed_rules.any), (Rules::V5Unrepaired, changed_rules.repairs)];
    let earlier = earlier.into_iter().filter(|(_, differs)| *differs && !is_edited);
    let earlier = earlier.map(|(rules, _)| pass(rules, &IntegerQuotients::new()));
    let mut earlier = earlier.take_while(|of| !of.problems.has_errors()).map(|of| of.plan);
    if !found.has_plan() {
        return (earlier.next(), found);
    }
    let nodes = plan.nodes.len();
    let without_settings = |plan: Plan| Plan { connectors: Vec::new(), subscriptions: Vec::new(), ..plan };
    plan.earlier = earlier.filter(|of| of.nodes.len() == nodes).map(without_settings).collect();
    (Some(plan), found)
}

/// Returns the types of the constants whose declarations have no error.
pub(crate) fn constant_types(items: Vec<&Item>, sources: &[SourceText]) -> HashMap<Arc<str>, Type> {
    let mut problems = Problems::default();
    let declared = Declarations::new(items, &|_| String::new(), &mut problems);
    let globals = Expressions::new(&declared, sources, KnownConnectors::default(), problems).globals;
    let ty = |(name, global)| if let Global::Value(_, ty) = global { Some((name, ty)) } else { None };
    globals.into_iter().filter_map(ty).collect()
}

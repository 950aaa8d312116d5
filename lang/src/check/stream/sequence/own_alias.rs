//! E0810: in a step's condition, its own alias is the event being tested, so `v > b.v` compares a field with itself.

use crate::ast::{AstExpr, ExprKind};
use crate::check::expression::Expressions;
use crate::check::stream::aggregate::call::{arity, is_aggregate};
use crate::check::stream::record::match_scope::CurrentStep;
use crate::check::stream::record::mentions::walk_while;
use crate::check::stream::source::time_notation::member_path;
use crate::diagnostic::Diagnostic;
use crate::span::Span;
use std::collections::HashSet;
use std::sync::Arc;

/// Members of a Kleene alias that are not fields.
const KLEENE_MEMBERS: [&str; 4] = ["first", "last", "len", "count"];

/// The pseudo field path for the event time.
const EVENT_TIME: &str = "event_time()";

/// The fields of the candidate event that one test in a condition reads.
#[derive(Default)]
struct OwnReads {
    /// Field paths that are written without an alias.
    unqualified: HashSet<Arc<str>>,
    /// The alias, field path and span of each qualified read.
    qualified: Vec<(Arc<str>, Arc<str>, Span)>,
}

/// Warns about each test in a condition that reads a field both with and without the step's own alias.
pub fn warn_on_self_comparison(condition: &AstExpr, own: &CurrentStep, expressions: &mut Expressions) {
    walk_while(condition, &mut |expr| {
        let is_test =
            !matches!(expr.kind, ExprKind::And(..) | ExprKind::Or(..) | ExprKind::Unary(..) | ExprKind::If(..));
        if is_test {
            let OwnReads { unqualified, qualified } = own_reads(expr, own, expressions);
            for (alias, path, span) in qualified.iter().filter(|(_, path, _)| unqualified.contains(path)) {
                expressions.report(warning(alias, path, *span, own.part.repeats));
            }
        }
        !is_test
    });
}

fn own_reads(test: &AstExpr, own: &CurrentStep, expressions: &Expressions) -> OwnReads {
    let own_name = |name: &str| own.part.names.iter().find(|own| ***own == *name).cloned();
    let is_field =
        |name: &str| own.part.shape.fields.contains_key(name) || expressions.declared().global(name).is_none();
    let mut reads = OwnReads::default();
    walk_while(test, &mut |expr| {
        let path = match &expr.kind {
            ExprKind::Name(name) => Some(name.clone()),
            ExprKind::Call(function, args) if &*function.name == "event_time" => {
                match args.first().map(|arg| &arg.value.kind) {
                    Some(ExprKind::Name(alias)) => Some(format!("{alias}.{EVENT_TIME}").into()),
                    _ => Some(EVENT_TIME.into()),
                }
            }
            // Aggregates read the captured elements, and a lambda has its own scope.
            ExprKind::Call(function, args) => return !is_aggregate(&function.name, arity(args)),
            ExprKind::Method(_, function, args) => return !is_aggregate(&function.name, arity(args) + 1),
            ExprKind::Lambda(..) => return false,
            _ => member_path(expr),
        };
        let Some(path) = path else { return true };
        let (root, rest) = path.split_once('.').unwrap_or((&*path, ""));
        let is_kleene_member =
            own.part.repeats && KLEENE_MEMBERS.iter().any(|name| rest.split('.').next() == Some(*name));
        match own_name(root) {
            Some(alias) if !is_kleene_member => reads.qualified.push((alias, rest.into(), expr.span)),
            None if is_field(root) => _ = reads.unqualified.insert(path.clone()),
            _ => {}
        }
        false
    });
    reads
}

fn warning(alias: &str, path: &str, span: Span, repeats: bool) -> Diagnostic {
    let (written, previous) = match path {
        EVENT_TIME => (format!("event_time({alias})"), format!("last(event_time({alias}))")),
        _ => (format!("{alias}.{path}"), format!("prev({alias}).{path}")),
    };
    let message = format!("{written} is the same as {path}: in its own condition, {alias} is the event being tested");
    let help = if repeats {
        format!(
            "the previous element is {previous}, which is null for the first one: write `count({alias}) == 0 or …` before the comparison"
        )
    } else {
        "to compare with an earlier event, use the alias of the step that captured it".into()
    };
    Diagnostic::new("E0810", span, message).help(help)
}

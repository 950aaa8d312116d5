//! Functions in a match's scope: aggregates over Kleene steps, `prev(b)` and `event_time(alias)`.

use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::{Expressions, is_function};
use crate::check::scope::{Resolution, TypedExpr};
use crate::check::stream::aggregate::call::{BoundCall, arity, find};
use crate::check::stream::record::match_scope::{MatchScope, PartForm, object};
use crate::diagnostic::Diagnostic;
use crate::plan::{Capture, Expr};
use crate::value::Type;

impl MatchScope<'_> {
    /// Returns the Kleene parts whose individual elements the arguments read.
    fn repeating(&self, args: &[Arg]) -> Vec<usize> {
        let mut names = Vec::new();
        for arg in args {
            crate::check::stream::record::mentions::elements(&arg.value, &mut names);
        }
        let mut parts: Vec<usize> =
            names.iter().filter_map(|name| self.find(name)).filter(|part| self.part(*part).repeats).collect();
        parts.sort_unstable();
        parts.dedup();
        parts
    }

    /// Checks an aggregate over a Kleene part.
    pub fn aggregate(&mut self, name: &Ident, args: &[Arg], expressions: &mut Expressions) -> Option<Resolution> {
        let first = args.first()?;
        let parts = self.repeating(args);
        let part = match (parts.as_slice(), self.over) {
            ([], _) if is_function(&name.name) => return None,
            ([], _) => {
                let message = "an aggregate takes one Kleene alias";
                let problem = Diagnostic::new("E0406", name.span, message);
                expressions.report(
                    problem.help("write `X+ as b`, and aggregate over b (`all X` on the first step takes one X)"),
                );
                return Some(Resolution::Invalid);
            }
            (_, Some(_)) => {
                let problem =
                    Diagnostic::new("E0509", name.span, format!("aggregate {} inside an aggregate", name.name));
                expressions.report(problem.help("aggregate in one stream, and aggregate its results in a second one"));
                return Some(Resolution::Invalid);
            }
            ([part], None) => *part,
            _ => {
                let problem = Diagnostic::new("E0406", name.span, "an aggregate takes one Kleene alias");
                expressions.report(problem.help("use an aggregate for each of them"));
                return Some(Resolution::Invalid);
            }
        };
        let whole = matches!(&first.value.kind, ExprKind::Name(_)) && &*name.name == "count";
        let slot = self.part(part).slot;
        if whole && args.len() == 1 {
            return Some(Resolution::Value(TypedExpr { expr: Expr::Captured(slot, Capture::Count), ty: Type::Int }));
        }
        let called = find(&name.name, arity(args))?;
        if called.function.holds_values() {
            let problem = Diagnostic::new("E0505", name.span, format!("{} needs a window", name.name));
            expressions.report(problem.help("use it in the .aggregate of a window"));
            return Some(Resolution::Invalid);
        }
        let call = BoundCall::new(called, name, args, expressions)?;
        self.over = Some(part);
        let checked = call.check(name, self, expressions);
        self.over = None;
        let Some((call, result)) = checked else { return Some(Resolution::Invalid) };
        Some(result.of(Expr::Captured(slot, Capture::Aggregate(Box::new(call)))))
    }

    pub fn previous(&mut self, name: &Ident, args: &[Arg], expressions: &mut Expressions) -> Resolution {
        let own = match (args, self.own) {
            ([arg], Some(_)) => match &arg.value.kind {
                ExprKind::Name(alias) => self.find(alias).filter(|part| self.is_own(*part) && self.part(*part).repeats),
                _ => None,
            },
            _ => None,
        };
        if let Some(own) = own {
            return Resolution::Object(object(own, PartForm::Previous));
        }
        let message = match args {
            [Arg { value: AstExpr { kind: ExprKind::Name(alias), .. }, .. }] => {
                format!("prev({alias}) outside the condition of Kleene step {alias}")
            }
            _ => "prev takes the alias of the Kleene step whose condition contains it".into(),
        };
        let problem = Diagnostic::new("E0406", name.span, message);
        expressions.report(problem.help("write it in that step: all X where f > prev(b).f as b"));
        Resolution::Invalid
    }

    pub fn time_of(&mut self, name: &Ident, args: &[Arg], expressions: &mut Expressions) -> Option<Resolution> {
        let [arg] = args else { return None };
        if let ExprKind::Name(alias) = &arg.value.kind
            && let Some(part) = self.find(alias)
        {
            let expr =
                if self.is_own(part) { Expr::EventTime } else { Expr::Captured(self.part(part).slot, Capture::Time) };
            return Some(Resolution::Value(TypedExpr { expr, ty: Type::Time }));
        }
        let problem = Diagnostic::new("E0301", name.span, "event_time takes an alias");
        expressions.report(problem.help("event_time() is the time of the match"));
        Some(Resolution::Invalid)
    }
}

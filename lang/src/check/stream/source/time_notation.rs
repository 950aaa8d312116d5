//! The timestamp parsing options of `.from`: `time_unit:`, `time_zone:`, `time_format:` and `repeated_hour:`.

use super::from::{Params, argument_span, take_text, text_of};
use super::message_form::Transport;
use crate::ast::{Arg, AstExpr, AstOp, ChainKind, ExprKind, StreamDecl};
use crate::check::stream::Streams;
use crate::check::stream::chain::Chain;
use crate::diagnostic::Diagnostic;
use crate::plan::RepeatedHour;
use crate::span::Span;
use crate::value::written_time::{TimeNotation, TimeReader, TimeUnit};
use crate::value::{Type, Value};
use rarog_connector_kinds::file::{WILDCARDS, path_glob};
use std::sync::Arc;

const TIME_PARAMETERS: [&str; 3] = ["time_unit", "time_zone", "time_format"];

impl Chain<'_, '_> {
    /// Removes the time options from `params`, because the connector does not use them.
    pub fn time_notation(&mut self, params: &mut Vec<(Arc<str>, Value)>, args: &[Arg]) -> TimeNotation {
        let [unit, zone, format] = TIME_PARAMETERS.map(|parameter| {
            let index = params.iter().position(|(name, _)| **name == *parameter)?;
            let Value::Str(text) = params.remove(index).1 else { return None };
            let arg = args.iter().find(|arg| arg.name.as_ref().is_some_and(|name| *name.name == *parameter))?;
            Some((text, arg.value.span))
        });
        let unit = unit.and_then(|(name, span)| self.time_unit(&name, span));
        let zone = zone.map(|(name, span)| self.expressions.time_zone("E0305", name, span));
        let notation = TimeNotation { unit, zone: zone.clone().flatten(), format: None };
        // Skip the format if the zone is invalid, to avoid a follow-on error about a missing zone.
        let Some((format, span)) = format.filter(|_| zone != Some(None)) else { return notation };
        let notation = TimeNotation { format: Some(format.clone()), ..notation };
        if let Err(reason) = TimeReader::try_from(notation.clone()) {
            let problem = Diagnostic::new(
                "E0305",
                span,
                format!("time_format {format:?} does not determine a timestamp: {reason}"),
            );
            self.expressions
                .report(problem.help("for example time_format: \"%d.%m.%Y %H:%M\", time_zone: \"Europe/Berlin\""));
        }
        notation
    }

    /// Removes `repeated_hour:` from `params`. It depends on the order of one file's records.
    pub fn repeated_hour(
        &mut self,
        connector: u32,
        params: &mut Params,
        times: &TimeNotation,
        args: &[Arg],
    ) -> Option<RepeatedHour> {
        let (name, span) = take_text(params, "repeated_hour").zip(argument_span(args, "repeated_hour"))?;
        let rule = match &*name {
            "first" => RepeatedHour::First,
            "in_order" => RepeatedHour::InOrder,
            "unique" => RepeatedHour::Unique,
            _ => {
                let help = "the rules are \"first\", \"in_order\" and \"unique\"";
                self.expressions.report_invalid_argument("repeated_hour", "a rule", help, span);
                return None;
            }
        };
        let path = text_of("path", params, &self.expressions.connectors[connector as usize]);
        let is_one_file = self.transport(connector) == Transport::File && !path_glob(&path).contains(WILDCARDS);
        if times.zone.is_none() && argument_span(args, "time_zone").is_none() {
            let problem = Diagnostic::new("E0304", span, "repeated_hour: applies only to local times");
            self.expressions.report(problem.help("add time_zone: to this .from, such as \"Europe/Berlin\""));
        } else if rule != RepeatedHour::First && self.ast.kind == ChainKind::Table {
            let problem = Diagnostic::new("E0304", span, "a table's rows have no order that this rule could use");
            self.expressions.report(problem.help("read the file in a stream, and let the table read that stream"));
        } else if rule != RepeatedHour::First && !is_one_file {
            let problem =
                Diagnostic::new("E0304", span, "this rule needs the order of a single file or standard input");
            self.expressions.report(problem.help("join the files with cat, or send times with their offset"));
        }
        Some(rule)
    }

    fn time_unit(&mut self, name: &str, span: Span) -> Option<TimeUnit> {
        let unit = TimeUnit::NAMES.iter().find(|(known, _)| *known == name).map(|(_, unit)| *unit);
        if unit.is_none() {
            let help = "the units are \"d\", \"s\", \"ms\", \"us\" and \"ns\"";
            self.expressions.report_invalid_argument("time_unit", "a unit", help, span);
        }
        unit
    }
}

impl Streams<'_, '_> {
    /// Reports E0217 if an earlier stream uses different time options for this event type. The options apply to all its
    /// records.
    pub fn check_time_notation_conflict(&mut self, ast: &StreamDecl, event: &Arc<str>, notation: &TimeNotation) {
        let this = (ast.name.name.clone(), notation.clone());
        let (stream, other) = self.time_notations.entry(event.clone()).or_insert(this);
        if other == notation {
            return;
        }
        let nothing = || "with no parameter".to_string();
        let message = format!(
            "the timestamps of {event} are parsed in two ways: {} here, and {} in the .from of stream {stream}",
            notation.parameters().unwrap_or_else(nothing),
            other.parameters().unwrap_or_else(nothing)
        );
        let from = ast.ops.iter().find_map(|op| match op {
            AstOp::Call(word, _) if &*word.name == "from" => Some(word.span),
            _ => None,
        });
        let problem = Diagnostic::new("E0217", from.unwrap_or(ast.name.span), message);
        self.expressions.report(problem.help("use the same settings in both, or give one of them its own event type"));
    }
}

/// Returns the dotted path of an expression of the form `a.b.c`.
pub fn member_path(expr: &AstExpr) -> Option<Arc<str>> {
    let (of, member) = match &expr.kind {
        ExprKind::Member(of, member) => (of, &member.name),
        ExprKind::Index(of, _, key) => match &key.kind {
            ExprKind::Str(key) => (of, key),
            _ => return None,
        },
        _ => return None,
    };
    match &of.kind {
        ExprKind::Name(name) => Some(format!("{name}.{member}").into()),
        _ => Some(format!("{}.{member}", member_path(of)?).into()),
    }
}

/// Returns whether `path` is a field, or may be nested in one, as in `meta.at`.
pub fn has_field<'f>(mut fields: impl Iterator<Item = (&'f Arc<str>, &'f Type)>, path: &str) -> bool {
    let root = path.split_once('.').map(|(root, _)| root);
    let holds = |ty: &Type| matches!(ty, Type::Any | Type::Map(..) | Type::Record(..));
    fields.any(|(name, ty)| **name == *path || (Some(&**name) == root && holds(ty)))
}

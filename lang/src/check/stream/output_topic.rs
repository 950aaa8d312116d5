//! The topic of an output: names of fields in braces stand for what each record has there.

use super::chain::Chain;
use super::template::{field_expression, next_field_but_variables};
use crate::ast::{Arg, Ident};
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::TopicPart;
use crate::span::Span;
use crate::value::{Type, Value};
use crate::variables::outside;
use std::sync::Arc;

const TOPIC: &str = "topic";

impl Chain<'_, '_> {
    /// The parts of the topic that a `.to` has, or its connector; none: it is the same for all records.
    pub(super) fn output_topic(
        &mut self,
        word: &Ident,
        args: &[Arg],
        (connector, params): (u32, &[(Arc<str>, Value)]),
    ) -> Vec<TopicPart> {
        if !self.expressions.has_parameter(connector, TOPIC) {
            return Vec::new();
        }
        let given = params.iter().chain(self.expressions.params_of(connector)).find(|(name, _)| &**name == TOPIC);
        let Some((_, Value::Str(text))) = given.cloned() else { return Vec::new() };
        let is_topic = |arg: &&Arg| arg.name.as_ref().is_some_and(|name| &*name.name == TOPIC);
        let span = args.iter().find(is_topic).map_or(word.span, |arg| arg.value.span);
        self.topic_parts(&text, span)
    }

    fn topic_parts(&mut self, text: &str, span: Span) -> Vec<TopicPart> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some(field) = next_field_but_variables(rest) {
            parts.push(TopicPart::Text(field.before.into()));
            let value = self.check(&field_expression(field.path, span));
            if matches!(value.ty, Type::Array(_) | Type::Map(..) | Type::Record(..)) {
                let message =
                    format!("{} is {}, which cannot be a part of a topic", field.path, types::name(&value.ty));
                let help = "use a string, a number, a bool or a timestamp";
                self.expressions.report(Diagnostic::new("E0301", span, message).help(help));
            }
            let (name, takes_rest) = (field.path.into(), field.takes_rest);
            parts.push(TopicPart::Field { name, value: value.expr, takes_rest });
            rest = field.after;
        }
        parts.push(TopicPart::Text(rest.into()));
        let has_brace = |part: &TopicPart| matches!(part, TopicPart::Text(text) if outside(text).contains(['{', '}']));
        if parts.iter().any(has_brace) {
            let help = "for example `alerts/{sensor}`, or `{path...}` for a value that has slashes";
            self.expressions.misfit(TOPIC, "field names in braces", help, span);
        }
        parts.retain(|part| !matches!(part, TopicPart::Text(text) if text.is_empty()));
        let is_same = parts.iter().all(|part| matches!(part, TopicPart::Text(_)));
        if is_same { Vec::new() } else { parts }
    }
}

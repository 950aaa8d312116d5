//! Checks a `.to` with `format: "prometheus"`. W0213: fields that it cannot write. W0214: samples that would collide.

use crate::ast::Arg;
use crate::check::stream::chain::Chain;
use crate::check::stream::source::from::argument_span;
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::{Payload, Series};
use crate::span::Span;
use crate::value::Type;

impl Chain<'_, '_> {
    pub(super) fn series(&mut self, payload: &Payload, span: Span, args: &[Arg]) -> Series {
        let has_body = payload.body.is_some();
        let measurement = self.measurement(args, has_body);
        let mut tags = self.field_list("tags", args, has_body);
        tags.sort_by_key(|tag| Series::label_name(tag));
        tags.dedup();
        let mut series = Series { measurement, tags, unwritten: Vec::new() };
        self.check_labels(&series, argument_span(args, "tags").unwrap_or(span));
        if let Some(name) = series.constant_measurement()
            && Series::metric_name(name, "x") != format!("{name}_x")
            && !name.is_empty()
        {
            let message = format!(
                "{name:?} is not a valid metric name, so series are named {}",
                Series::metric_name(name, "FIELD")
            );
            let problem = Diagnostic::new("W0213", argument_span(args, "measurement").unwrap_or(span), message);
            self.expressions.report(problem.help("use letters, digits and underscores"));
        }
        if !has_body {
            self.check_values(&mut series, span);
            self.check_keys(&series, span);
        }
        series
    }

    fn check_labels(&mut self, Series { tags, .. }: &Series, span: Span) {
        let names: Vec<String> = tags.iter().map(|tag| Series::label_name(tag)).collect();
        for (index, (tag, name)) in tags.iter().zip(&names).enumerate() {
            let (code, message) = if name.starts_with("__") {
                (
                    "E0305",
                    format!(
                        "the tag {tag} would be the label {name}, but Prometheus reserves names that begin with __"
                    ),
                )
            } else if names[..index].contains(name) {
                ("E0305", format!("two tags would be the label {name}"))
            } else if **tag != **name {
                ("W0213", format!("{tag} is not a valid label name, so it is written as {name}"))
            } else {
                continue;
            };
            self.expressions.report(Diagnostic::new(code, span, message).help("rename the field in .select or .emit"));
        }
    }

    fn check_values(&mut self, series: &mut Series, span: Span) {
        let shape = self.record.clone().into_shape();
        let mut untyped = Vec::new();
        let mut has_sample = shape.open;
        for (name, ty) in shape.fields.iter() {
            if !series.is_value(name) || Series::is_time(name) && matches!(ty, Type::Time | Type::Int | Type::Any) {
                continue;
            }
            match ty {
                Type::Int | Type::Float | Type::Bool | Type::Null => has_sample = true,
                Type::Any => untyped.push(&**name),
                _ => {
                    let message = format!("{name} is {}, so it is not written to Prometheus", types::name(ty));
                    let help = "list it in tags:, convert it to a number, or leave it out of the .select or .emit";
                    self.expressions.report(Diagnostic::new("W0213", span, message).help(help));
                    series.unwritten.push(name.clone());
                }
            }
        }
        let (message, help) = if shape.open || !untyped.is_empty() {
            let subject = if shape.open { "the fields".into() } else { untyped.join(", ") };
            (
                format!("no type is declared for {subject}: only numbers and booleans are written to Prometheus"),
                "declare the types in the event, or convert numbers with to_float(…)",
            )
        } else if !has_sample {
            (
                "no field is a number or a boolean, so nothing is written to Prometheus".into(),
                "add one, such as count()",
            )
        } else {
            return;
        };
        self.expressions.report(Diagnostic::new("W0213", span, message).help(help));
    }

    fn check_keys(&mut self, series: &Series, span: Span) {
        let fields = self.record.clone().into_shape().fields;
        let keys = self.order_key();
        // A tag that is not a key may be a key under another name.
        let has_other_tags = series.tags.iter().any(|tag| !keys.contains(tag));
        let is_missing =
            |key: &&std::sync::Arc<str>| series.is_value(key) && (fields.contains_key(*key) || !has_other_tags);
        if let Some(key) = keys.iter().find(is_missing) {
            let message =
                format!("{key} is not a tag, so all keys write to the same series, and Prometheus keeps one of them");
            self.expressions
                .report(Diagnostic::new("W0214", span, message).help(format!("emit {key}, and list it in tags:")));
        }
    }
}

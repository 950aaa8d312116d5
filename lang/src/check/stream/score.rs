//! Checks `.score`: loads the model and validates the inputs and outputs against it.

use super::chain::Chain;
use super::record::extension::AddedField;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::Parameters;
use crate::check::scope::TypedExpr;
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::model::{InputType, Model};
use crate::plan::{ColumnSource, ColumnSources, Op, Score};
use crate::span::Span;
use crate::value::{Type, Value};
use std::sync::Arc;

const PARAMETERS: Parameters =
    Parameters { names: &["model", "inputs", "outputs", "classes", "missing"], positional: 0, required: 3, given: 0 };

/// The maximum number of classes or inputs that a message lists.
const LISTED_NAMES: usize = 20;

impl Chain<'_, '_> {
    pub(super) fn score(&mut self, word: &Ident, args: &[Arg]) {
        let [Some(model), Some(inputs), Some(outputs), classes, missing] =
            self.expressions.bind(word, PARAMETERS, args).args[..]
        else {
            return self.invalidate_shape();
        };
        let read = self.model(&model.value);
        let values = self.model_inputs(&inputs.value);
        let names = self.field_names("outputs", &outputs.value, &[]);
        let (Some((url, model)), Some(values), Some(names)) = (read, values, names) else {
            return self.invalidate_shape();
        };
        self.check_model_inputs(&model, &values, inputs.value.span);
        let missing = match missing {
            Some(arg) => self.expressions.flag("missing", &arg.value) == Some(true),
            None => !self.expressions.has_v5_rules(),
        };
        let selected = match classes {
            Some(classes) => self.outputs_by_class(&model, names.len(), &classes.value),
            None => Some(self.outputs_by_position(&model, &names, outputs.value.span)),
        };
        let Some(selected) = selected else { return self.invalidate_shape() };
        let added = names.iter().zip(&selected).map(|(name, output)| AddedField {
            name: name.clone(),
            ty: Type::Float,
            source: ColumnSource::Answer(*output as u32),
            members: None,
        });
        self.extend(added.collect(), None, word.span);
        let classes = classes.map(|_| selected.iter().map(|output| model.classes[*output].clone()).collect());
        self.graph.nodes[self.record.node as usize].op = Op::Score(Score {
            model: url,
            inputs: values.into_iter().map(|(value, _)| value.expr).collect(),
            outputs: names,
            classes: classes.unwrap_or_default(),
            missing,
            columns: ColumnSources::default(),
        });
    }

    fn model(&mut self, value: &AstExpr) -> Option<(Arc<str>, Model)> {
        // An unreadable file is already reported.
        if matches!(&value.kind, ExprKind::Str(url) if url.is_empty()) {
            return None;
        }
        let url = self.expressions.text("model", value)?;
        let report = |reason| {
            self.expressions.report(Diagnostic::new("E0218", value.span, "cannot use this model").help(reason))
        };
        Model::from_url(&url).map_err(report).ok().map(|model| (url, model))
    }

    fn model_inputs(&mut self, list: &AstExpr) -> Option<Vec<(TypedExpr, Span)>> {
        let ExprKind::Array(items) = &list.kind else {
            self.expressions.report_invalid_argument(
                "inputs",
                "an array",
                "for example `[amount, hour(ts)]`",
                list.span,
            );
            return None;
        };
        Some(items.iter().map(|item| (self.check(item), item.span)).collect())
    }

    fn check_model_inputs(&mut self, model: &Model, values: &[(TypedExpr, Span)], span: Span) {
        if values.len() != model.inputs.len() {
            let what = format!("{} values for this model", model.inputs.len());
            let help = match model.inputs.iter().map(|input| input.name.as_deref()).collect::<Option<Vec<_>>>() {
                Some(names) => format!("list them in this order: {}", listed(&names)),
                None => "list them in the order of its training data".into(),
            };
            return self.expressions.report_invalid_argument("inputs", &what, &help, span);
        }
        for (input, (value, span)) in model.inputs.iter().zip(values) {
            let (fits, what, example) = match input.ty {
                InputType::Str => (value.ty == Type::Str, "a string", "to_string(x)"),
                InputType::Bool => (value.ty == Type::Bool, "true or false", "x == 1"),
                _ => (matches!(value.ty, Type::Int | Type::Float), "a number", "if x then 1 else 0"),
            };
            if !fits && !types::is_unknown(&value.ty) {
                let place = input.name.as_ref().map_or("here".into(), |name| format!("for the model's input {name}"));
                let help =
                    format!("this is a {}; encode it as in training, such as `{example}`", types::name(&value.ty));
                self.expressions.report_invalid_argument("inputs", &format!("{what} {place}"), &help, *span);
            }
        }
    }

    /// Returns the index of the output for each name.
    fn outputs_by_position(&mut self, model: &Model, names: &[Arc<str>], span: Span) -> Vec<usize> {
        let is_binary = model.is_classifier && model.outputs == 2;
        let first = model.outputs.saturating_sub(names.len());
        if names.len() == model.outputs || (is_binary && names.len() == 1) {
            self.check_class_names(model, names, first, span);
        } else {
            let mut help =
                if is_binary { "or one name, for the second class" } else { "one for each class or target, in order" }
                    .to_string();
            if !model.classes.is_empty() {
                help += &format!("; `classes:` selects among {}", listed(&model.classes));
            }
            self.expressions.report_invalid_argument(
                "outputs",
                &format!("{} names for this model", model.outputs),
                &help,
                span,
            );
        }
        (first..first + names.len()).collect()
    }

    /// Reports E0804 if an output is named after a class other than its own. `first` is the output of the first name.
    fn check_class_names(&mut self, model: &Model, names: &[Arc<str>], first: usize, span: Span) {
        let mut meant = Vec::new();
        let mut message = None;
        for (name, class) in names.iter().zip(model.classes.iter().skip(first)) {
            let mut candidates = std::iter::once(class).chain(&model.classes);
            let named = candidates.find(|class| class.eq_ignore_ascii_case(name)).unwrap_or(class);
            if named != class {
                message.get_or_insert_with(|| {
                    format!("output {name} would get the score of class {class:?}, not of {named:?}")
                });
            }
            meant.push(named);
        }
        if let Some(message) = message {
            let help = format!(
                "outputs are assigned by position; add `classes: [{}]` to select them by class",
                listed(&meant)
            );
            self.expressions.report(Diagnostic::new("E0804", span, message).help(help));
        }
    }

    /// Returns the index of the output for each item of `classes:`.
    fn outputs_by_class(&mut self, model: &Model, count: usize, list: &AstExpr) -> Option<Vec<usize>> {
        let help = if model.classes.is_empty() {
            "this model names no classes; leave `classes:` out".into()
        } else {
            format!("its classes are {}", listed(&model.classes))
        };
        let items = match &list.kind {
            ExprKind::Array(items) if items.len() == count && count > 0 => items,
            _ => {
                self.expressions.report_invalid_argument(
                    "classes",
                    "an array with one class per output",
                    &help,
                    list.span,
                );
                return None;
            }
        };
        let position = |value: &Value| match value {
            Value::Str(label) => model.classes.iter().position(|class| **class == **label),
            Value::Int(label) => model.classes.iter().position(|class| class.parse() == Ok(*label)),
            _ => None,
        };
        let mut selected = Vec::new();
        for item in items {
            let output = self.expressions.expect_constant("classes", item, "classes of the model", &help, position)?;
            if selected.contains(&output) {
                let message = format!("class {:?} is given twice", model.classes[output]);
                self.expressions.report(Diagnostic::new("E0217", item.span, message).help("leave it out"));
            }
            selected.push(output);
        }
        Some(selected)
    }
}

/// Quotes names for a message.
fn listed(names: &[impl AsRef<str>]) -> String {
    let quoted: Vec<String> = names.iter().take(LISTED_NAMES).map(|name| format!("{:?}", name.as_ref())).collect();
    quoted.join(", ") + if names.len() > LISTED_NAMES { ", …" } else { "" }
}

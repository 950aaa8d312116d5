//! Checks `.score`: loads the model and validates the inputs and outputs against it.

use super::chain::Chain;
use super::extension::AddedField;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::Parameters;
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::model::Model;
use crate::plan::{ColumnSource, ColumnSources, Expr, Op, Score};
use crate::value::Type;
use std::sync::Arc;

const PARAMETERS: Parameters =
    Parameters { names: &["model", "inputs", "outputs"], positional: 0, required: 3, given: 0 };

impl Chain<'_, '_> {
    pub(super) fn score(&mut self, word: &Ident, args: &[Arg]) {
        let [Some(model), Some(inputs), Some(outputs)] = self.expressions.bind(word, PARAMETERS, args).args[..] else {
            return self.invalidate_shape();
        };
        let read = self.model(&model.value);
        let values = self.model_inputs(&inputs.value);
        let (Some((url, model)), Some(values), Some(names)) =
            (read, values, self.field_names("outputs", &outputs.value, &[]))
        else {
            return self.invalidate_shape();
        };
        let is_binary = model.is_classifier && model.outputs == 2;
        if values.len() != model.inputs {
            let what = format!("{} values for this model", model.inputs);
            let help = "list them in the order of its training data";
            self.expressions.report_invalid_argument("inputs", &what, help, inputs.value.span);
        }
        if names.len() != model.outputs && !(is_binary && names.len() == 1) {
            let help =
                if is_binary { "or one name, for the second class" } else { "one for each class or target, in order" };
            self.expressions.report_invalid_argument(
                "outputs",
                &format!("{} names for this model", model.outputs),
                help,
                outputs.value.span,
            );
        }
        let added = names.iter().zip(model.outputs.saturating_sub(names.len()) as u32..).map(|(name, output)| {
            AddedField { name: name.clone(), ty: Type::Float, source: ColumnSource::Answer(output), members: None }
        });
        self.extend(added.collect(), None, word.span);
        let score = Score { model: url, inputs: values, outputs: names, columns: ColumnSources::default() };
        self.graph.nodes[self.record.node as usize].op = Op::Score(score);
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

    fn model_inputs(&mut self, list: &AstExpr) -> Option<Vec<Expr>> {
        let ExprKind::Array(items) = &list.kind else {
            self.expressions.report_invalid_argument(
                "inputs",
                "an array of numbers",
                "for example `[amount, hour(ts)]`",
                list.span,
            );
            return None;
        };
        let input = |item: &AstExpr| {
            let value = self.check(item);
            if !matches!(value.ty, Type::Int | Type::Float) && !types::is_unknown(&value.ty) {
                let help = format!(
                    "this is a {}; encode it as in training, such as `if x then 1 else 0`",
                    types::name(&value.ty)
                );
                self.expressions.report_invalid_argument("inputs", "numbers", &help, item.span);
            }
            value.expr
        };
        Some(items.iter().map(input).collect())
    }
}

//! Operators that forward or drop records: where, having, distinct, limit, print, log, alert, and hints.

use super::chain::{Chain, ChainStage, implicit_name};
use super::key_clocks::KeyClause;
use super::record::RecordScope;
use super::sink::template::{field_expression, next_field, unknown_placeholder};
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::{Expressions, Parameters};
use crate::check::scope::Scope;
use crate::check::suggestion::did_you_mean;
use crate::diagnostic::Diagnostic;
use crate::plan::{AlertPart, Expr, Key, Op};
use crate::span::Span;
use crate::value::Value;
use std::sync::Arc;

const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

impl Chain<'_, '_> {
    pub(super) fn filter(&mut self, word: &Ident, args: &[Arg]) {
        let bound = self.bind(word, &["condition"], 1, args);
        let Some(condition) = bound.args[0] else { return };
        self.keep(&condition.value, word.span);
    }

    /// Keeps the records for which a condition is true.
    pub(super) fn keep(&mut self, condition: &AstExpr, span: Span) {
        let condition = self.condition(condition);
        self.push_passthrough(Op::Filter(condition), span);
    }

    pub(super) fn having(&mut self, word: &Ident, args: &[Arg]) {
        if self.stage != ChainStage::Aggregated && !self.has_unknown_ops {
            let problem = Diagnostic::new("E0506", word.span, ".having needs an .aggregate before it");
            self.expressions.report(problem.help("use .where for a condition on records"));
        }
        self.filter(word, args);
    }

    pub(super) fn distinct(&mut self, word: &Ident, args: &[Arg]) {
        let mut by = Vec::new();
        let mut within = None;
        let mut on_full = None;
        for arg in args {
            match &arg.name {
                None => {
                    self.expressions.quotients.need_integer(arg.value.span, "a key");
                    by.push(self.check(&arg.value).expr);
                }
                Some(name) if &*name.name == "within" => {
                    within = self.expressions.positive_duration("within", &arg.value);
                }
                Some(name) if &*name.name == "on_full" => {
                    let what = "\"stop\" or \"forget\"";
                    on_full =
                        self.expressions.expect_constant(
                            "on_full",
                            &arg.value,
                            what,
                            "in quotes",
                            |value| match value {
                                Value::Str(text) => ["stop", "forget"].into_iter().find(|known| **known == **text),
                                _ => None,
                            },
                        );
                }
                Some(name) => {
                    let problem =
                        Diagnostic::new("E0304", name.span, format!("distinct has no parameter {}", name.name));
                    self.expressions.report(problem.help("it takes values, within: and on_full:"));
                }
            }
        }
        if by.is_empty() {
            self.graph.need_whole(self.record.node);
        }
        let per_window = self.stage == ChainStage::Windowed;
        // A window releases the records of one key at a time.
        let has_keys = self.partition.as_ref().is_some_and(|partition| partition.after_window || !per_window);
        let mut keys =
            Vec::from_iter(if has_keys { self.selection_keys() } else { Vec::new() }.into_iter().map(|key| key.value));
        let columns = &self.graph.layouts[self.graph.layout_of(self.record.node) as usize].columns;
        let is_of_record = |key: &Expr| key.columns().iter().all(|column| !columns[*column as usize].hidden);
        keys.retain(|key| if by.is_empty() { !is_of_record(key) } else { !by.contains(key) });
        if by.is_empty() && !keys.is_empty() {
            by.push(Expr::Record);
        }
        by.extend(keys.iter().cloned());
        if !(per_window && self.corrects && !self.follows("aggregate")) {
            if within.is_none() && !per_window && on_full.is_none() {
                let message = "distinct without within: its state grows with every new value";
                let help = "within: 1d expires old values; on_full: \"forget\" keeps only the last 1000000";
                self.expressions.report(Diagnostic::new("W0508", word.span, message).help(help));
            }
            if within.is_some() && on_full == Some("forget") {
                let problem = Diagnostic::new("W0518", word.span, "on_full: \"forget\" has no effect with within:");
                self.expressions.report(problem.help("remove it: within: already expires old values"));
            }
            let forgets = on_full == Some("forget") && within.is_none();
            return self.push_passthrough(
                Op::Distinct { by, within, per_window, corrected: None, forgets, keys: keys.len() },
                word.span,
            );
        }
        // A late record arrives on its own, after the window's earlier records, so the window must be part of the key.
        if by.is_empty() {
            by.push(Expr::Record);
        }
        by.extend([Expr::WindowStart, Expr::WindowEnd]);
        by.extend(self.window.iter().flat_map(|window| &window.keys).map(|(key, _)| key.value.clone()));
        self.push_passthrough(
            Op::Distinct { by, within: None, per_window: false, corrected: Some(0), forgets: false, keys: 0 },
            word.span,
        );
    }

    pub(super) fn limit(&mut self, word: &Ident, args: &[Arg]) {
        let bound = self.bind(word, &["n"], 1, args);
        let Some(n) = bound.args[0] else { return };
        let zero = matches!(n.value.kind, ExprKind::Int(0)).then_some(0);
        if let Some(n) = zero.or_else(|| self.expressions.positive_integer("limit", &n.value)) {
            self.keep_first(n, word.span);
        }
    }

    pub(super) fn first(&mut self, word: &Ident, args: &[Arg]) {
        if self.bind(word, &[], 0, args).ok {
            self.keep_first(1, word.span);
        }
    }

    fn keep_first(&mut self, n: u64, span: Span) {
        let key = self.selection_keys();
        self.push_passthrough(if key.is_empty() { Op::Limit(n) } else { Op::KeyedLimit { n, key } }, span);
    }

    /// Returns the keys of a `.distinct` or `.limit`.
    fn selection_keys(&mut self) -> Vec<Key> {
        if self.partition.is_none() || self.expressions.has_v5_rules() {
            return Vec::new();
        }
        self.state_keys().into_iter().map(|(key, _)| key).collect()
    }

    pub(super) fn print(&mut self, word: &Ident, args: &[Arg]) {
        let mut scope = RecordScope { graph: self.graph, record: &self.record };
        let items = print_items(self.expressions, &mut scope, args);
        if items.is_empty() {
            self.graph.need_whole(self.record.node);
        }
        self.push_passthrough(Op::Print(items), word.span);
    }

    pub(super) fn log(&mut self, word: &Ident, args: &[Arg]) {
        let mut scope = RecordScope { graph: self.graph, record: &self.record };
        let (level, message, data) = log_items(self.expressions, &mut scope, word, args);
        if message.is_none() && data.is_none() {
            self.graph.need_whole(self.record.node);
        }
        self.push_passthrough(Op::Log { level, message, data }, word.span);
    }

    pub(super) fn alert(&mut self, word: &Ident, args: &[Arg]) {
        let names = ["webhook", "message", "body", "headers", "proxy", "ca_file", "cert_file", "key_file"];
        let bound = self.bind_named(word, &names, args);
        let [url, message, body, headers] = [0, 1, 2, 3].map(|index| bound.args[index].map(|arg| &arg.value));
        let webhook = url.and_then(|url| self.expressions.text("webhook", url));
        let mut params = Vec::new();
        for (name, arg) in names.into_iter().zip(&bound.args).skip(4) {
            let Some(Arg { value, .. }) = arg else { continue };
            if url.is_none() {
                let problem = Diagnostic::new("E0304", value.span, format!("{name}: has no effect without webhook:"));
                self.expressions.report(problem.help("add the webhook, or remove this parameter"));
            }
            params.extend(self.expressions.text(name, value).map(|text| (name.into(), Value::Str(text))));
        }
        if let (Some(message), Some(_)) = (message, body) {
            let problem = Diagnostic::new("E0304", message.span, "message: is not sent, because body: replaces it");
            self.expressions.report(problem.help("put the text into the body: body: f\"{room} is warm\""));
        }
        let message = message.map(|message| match message.kind {
            ExprKind::Template(_) => vec![AlertPart::Field(self.check(message).expr)],
            _ => {
                let text = self.expressions.text("message", message);
                text.map(|text| self.message(&text, message.span)).unwrap_or_default()
            }
        });
        let payload = Box::new(self.request_payload(body, headers));
        self.push_passthrough(Op::Alert { webhook, params, message: message.unwrap_or_default(), payload }, word.span);
    }

    /// Parses an alert message with `{f}` placeholders.
    fn message(&mut self, text: &str, span: Span) -> Vec<AlertPart> {
        if let Some(inner) = unknown_placeholder(text) {
            let message = format!("{{{}}} is not a field, so it is sent literally", inner.escape_debug());
            let help = "only {field} and {alias.field} are replaced, without spaces; for expressions, write f\"…\"";
            self.expressions.report(Diagnostic::new("W0208", span, message).help(help));
        }
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(field) = next_field(rest) {
            if field.takes_rest {
                // `{f...}` is only a placeholder in topics. Here it is literal text.
                let end = rest.len() - field.after.len();
                parts.push(AlertPart::Text(rest[..end].into()));
            } else {
                parts.push(AlertPart::Text(field.before.into()));
                parts.push(AlertPart::Field(self.check(&field_expression(field.path, span)).expr));
            }
            rest = field.after;
        }
        parts.push(AlertPart::Text(rest.into()));
        parts.retain(|part| !matches!(part, AlertPart::Text(text) if text.is_empty()));
        parts
    }

    pub(super) fn watermark(&mut self, word: &Ident, args: &[Arg]) {
        let bound = self.bind_named(word, &["out_of_order", "idle", "per", "delay"], args);
        if let (Some(_), Some(delay)) = (bound.args[0], bound.args[3]) {
            self.expressions.report_invalid_argument(
                "watermark",
                "either out_of_order: or delay:",
                "they mean the same",
                delay.value.span,
            );
        }
        if let Some(value) = bound.args[0].or(bound.args[3]) {
            self.out_of_order = self.expressions.duration_or_zero("out_of_order", &value.value);
        }
        if let Some(value) = bound.args[1] {
            self.idle = self.expressions.duration_or_zero("idle", &value.value);
        }
        if let Some(value) = bound.args[2] {
            self.per = self.key_clause(&value.value);
        }
        if bound.ok && bound.args.iter().all(Option::is_none) {
            let what = "out_of_order:, idle: or per:";
            let help = "for example .watermark(out_of_order: 5s)";
            self.expressions.report_invalid_argument("watermark", what, help, word.span);
        }
    }

    /// `per:`, which names a field of the records.
    fn key_clause(&mut self, field: &AstExpr) -> Option<KeyClause> {
        let error_count = self.expressions.error_count();
        let found = self.check(field).expr;
        match (found, implicit_name(field)) {
            (Expr::Column(column), Some(name)) => {
                let at = (self.record.node, column);
                Some(KeyClause { field: name.name, at, span: field.span, idle: self.idle })
            }
            _ if self.expressions.error_count() != error_count => None,
            _ => {
                self.expressions.report_invalid_argument("per", "a field", "for example per: device", field.span);
                None
            }
        }
    }

    pub(super) fn allow_lateness(&mut self, word: &Ident, args: &[Arg]) {
        let bound = self.bind(word, &["d"], 1, args);
        let given = bound.args[0].and_then(|arg| self.expressions.duration_or_zero("allowed_lateness", &arg.value));
        if let Some(lateness) = given {
            self.allowed_lateness.get_or_insert((word.span, lateness));
        }
    }

    pub(super) fn context(&mut self, word: &Ident, args: &[Arg]) {
        let bound = self.bind(word, &["context"], 1, args);
        if let Some(arg) = bound.args[0] {
            self.context_name(&arg.value);
        }
    }

    /// Reports an unknown context (E0212).
    pub(super) fn context_name(&mut self, context: &AstExpr) {
        let ExprKind::Name(name) = &context.kind else {
            self.expressions.report_invalid_argument(
                "context",
                "the name of a context",
                "declare it: context c",
                context.span,
            );
            return;
        };
        if !self.expressions.declared().is_context(name) {
            let known: Vec<Arc<str>> = self.expressions.declared().context_names();
            let problem = Diagnostic::new("E0212", context.span, format!("unknown context {name}"));
            let declare = || format!("declare it: context {name}");
            self.expressions
                .report(problem.help(did_you_mean(name, known.iter().map(|name| &**name)).unwrap_or_else(declare)));
        }
    }
}

/// Checks the arguments of `print`.
pub(super) fn print_items(expressions: &mut Expressions, scope: &mut dyn Scope, args: &[Arg]) -> Vec<Expr> {
    let items = args.iter().map(|arg| expressions.check_for_display(&arg.value, scope).expr).collect();
    if let Some(named) = args.iter().find_map(|arg| arg.name.as_ref()) {
        let problem = Diagnostic::new("E0304", named.span, "print takes positional arguments");
        expressions.report(problem.help(format!("leave out `{}:`", named.name)));
    }
    items
}

/// Level, message and data of `log`.
pub(super) fn log_items(
    expressions: &mut Expressions,
    scope: &mut dyn Scope,
    word: &Ident,
    args: &[Arg],
) -> (Arc<str>, Option<Expr>, Option<Expr>) {
    let parameters = Parameters { names: &["level", "message", "data"], positional: 0, required: 0, given: 0 };
    let bound = expressions.bind(word, parameters, args);
    let level = bound.args[0].and_then(|level| {
        let what = format!("one of {}", LEVELS.join(", "));
        expressions.expect_constant("level", &level.value, &what, "in quotes", |value| match value {
            Value::Str(text) if LEVELS.contains(&&**text) => Some(text.clone()),
            _ => None,
        })
    });
    let message = bound.args[1].map(|message| expressions.check_for_display(&message.value, scope).expr);
    let data = bound.args[2].map(|data| expressions.check_for_display(&data.value, scope).expr);
    (level.unwrap_or_else(|| "info".into()), message, data)
}

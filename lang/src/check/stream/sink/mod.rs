//! Checks `.to`, and the endpoint parameters of both `.to` and `.from`.

mod file_name;
mod output_topic;
mod payload;
mod row_shape;
mod series;
pub(super) mod template;

use super::chain::Chain;
use super::source::from::argument;
use super::source::time_notation::member_path;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::connector_kind::{SettingType, accepts};
use crate::diagnostic::Diagnostic;
use crate::eval::builtin::patterns;
use crate::plan::{AT_LEAST_ONCE, DELIVERY, EXACTLY_ONCE, Expr, Op, Payload, PayloadFormat, emit_before};
use crate::value::Value;
use rarog_connector_kinds::websocket::WEBSOCKET;
use std::sync::Arc;

const TO: [&str; 26] = [
    "topic",
    "qos",
    "delivery",
    "client_id",
    "retain",
    "path",
    "paths",
    "format",
    "method",
    "body",
    "headers",
    "measurement",
    "tags",
    "unsigned",
    "ordered",
    "concurrency",
    "batch",
    "linger",
    "compression",
    "id_field",
    "table",
    "key",
    "key_format",
    "record_time",
    "create",
    "schema",
];
/// Parameters that are evaluated per record, rather than passed to the connector as constants.
const EXPRESSIONS: [&str; 9] =
    ["timestamp", "history", "partitioned_by", "body", "headers", "measurement", "tags", "unsigned", "key"];

type ConnectorParams = Vec<(Arc<str>, Value)>;

impl Chain<'_, '_> {
    pub(super) fn to(&mut self, word: &Ident, args: &[Arg]) {
        let Some((connector, mut params)) = self.endpoint(word, &TO, args) else {
            self.has_output = true;
            return;
        };
        let topic = self.output_topic(word, args, connector, &params);
        self.check_connector_supports(
            connector,
            &[
                DELIVERY,
                "paths",
                "headers",
                "ordered",
                "concurrency",
                "batch",
                "linger",
                "compression",
                "id_field",
                "table",
                "key",
                "key_format",
                "record_time",
                "create",
            ],
            args,
        );
        let mut payload = Box::new(self.payload(word, args, connector, &params));
        self.check_file_name(word, connector, &params, &payload);
        self.check_id_field(word, connector, &params, &payload);
        if self.expressions.has_parameter(connector, "create") {
            payload.row = Some(self.row_shape(argument(args, "key"), payload.body.as_ref()));
        } else {
            payload.key = argument(args, "key").map(|key| self.check(key).expr);
            let is_framed = self.has_registry(connector);
            self.check_key_format(args, payload.key.as_ref(), is_framed);
            payload.row = is_framed.then(|| self.row_shape(None, payload.body.as_ref())).filter(|row| !row.is_changes);
        }
        params.retain(|(name, _)| &**name != "schema");
        let emit = emit_before(&self.graph.nodes, self.record.node);
        let is_shown_by_emit = emit.is_some_and(|emit| self.graph.nodes[emit as usize].stream == self.stream);
        let output = !self.has_emit || payload.is_custom() && !is_shown_by_emit;
        self.output(Op::Send { connector, params, topic, payload, output }, word.span);
    }

    /// E0305: the id would replace a member of the JSON object.
    fn check_id_field(&mut self, word: &Ident, connector: u32, params: &ConnectorParams, payload: &Payload) {
        let mut all = params.iter().chain(self.expressions.params_of(connector));
        let Some((_, Value::Str(name))) = all.find(|(name, _)| &**name == "id_field").cloned() else { return };
        let is_taken = match (&payload.format, &payload.body) {
            (None | Some(PayloadFormat::Json), Some(Expr::Map(entries))) => entries.iter().any(|(of, _)| *of == name),
            (None | Some(PayloadFormat::Json), None) => {
                matches!(&*name, "event_type" | "timestamp")
                    || self.record.clone().into_shape().fields.contains_key(&name)
            }
            _ => false,
        };
        if is_taken {
            let problem = Diagnostic::new(
                "E0305",
                word.span,
                format!("id_field is {name}, but the output already has this field"),
            );
            self.expressions.report(problem.help("choose another name, such as \"rarog_id\""));
        }
    }

    /// W0209: keys are sent as text by default, which is probably not meant for these.
    fn check_key_format(&mut self, args: &[Arg], key: Option<&Expr>, has_registry: bool) {
        let is_relayed =
            |key: &AstExpr| matches!(&key.kind, ExprKind::Call(name, args) if args.is_empty() && &*name.name == "key");
        let (span, message, help) = match (argument(args, "key"), argument(args, "key_format")) {
            (None, Some(format)) => (format.span, "key_format: has no effect without key:", "add key:, or remove it"),
            (Some(own), None) if has_registry && matches!(key, Some(Expr::Map(_))) => (
                own.span,
                "the key is sent as JSON text, even if the subject TOPIC-key has a schema",
                "set key_format: \"registry\", which moves keys to other partitions, or key_format: \"text\"",
            ),
            (Some(own), None) if is_relayed(own) => (
                own.span,
                "key() is text, so a binary key changes and moves to another partition",
                "to keep the bytes, write key: key_hex(), key_format: \"hex\"; for text keys, add key_format: \"text\"",
            ),
            _ => return,
        };
        self.expressions.report(Diagnostic::new("W0209", span, message).help(help));
    }

    /// Reports E0304 for each of `parameters` that is set but not supported by the connector's kind.
    pub(super) fn check_connector_supports(&mut self, connector: u32, parameters: &[&str], args: &[Arg]) {
        for name in args.iter().filter_map(|arg| arg.name.as_ref()).filter(|name| parameters.contains(&&*name.name)) {
            if !self.expressions.has_parameter(connector, &name.name) {
                let message = format!("{} has no parameter {}", self.expressions.kind_of(connector), name.name);
                self.expressions.report(Diagnostic::new("E0304", name.span, message));
            }
        }
    }

    /// Returns the connector index and the constant parameters of a `.from` or `.to`.
    pub(super) fn endpoint(&mut self, word: &Ident, known: &[&str], args: &[Arg]) -> Option<(u32, ConnectorParams)> {
        let mut params: ConnectorParams = Vec::new();
        let mut connector = None;
        let mut named = false;
        for (index, arg) in args.iter().enumerate() {
            match &arg.name {
                None if index == 0 => {
                    named = true;
                    connector = self.connector_name(word, arg);
                }
                None => {
                    let problem = Diagnostic::new("E0304", arg.value.span, "name this parameter");
                    self.expressions.report(problem.help(format!("one of {}", known.join(", "))));
                }
                Some(name) if connector.is_some_and(|of| self.belongs_to_connector(of, &name.name, known)) => {
                    let message = format!("{} has no parameter {}", word.name, name.name);
                    self.expressions
                        .report(Diagnostic::new("E0304", name.span, message).help("set it on the connector"));
                }
                Some(name) => {
                    let is_constant = self.check_endpoint_param(word, name, known, &args[..index]);
                    let value = is_constant.then(|| self.endpoint_param(connector, &name.name, arg)).flatten();
                    params.extend(value.map(|value| (name.name.clone(), value)));
                }
            }
        }
        if !named {
            let problem = Diagnostic::new("E0303", word.span, format!("{} takes a connector first", word.name));
            self.expressions.report(problem.help(format!(".{}(C, topic: \"…\")", word.name)));
        }
        connector.map(|connector| (connector, params))
    }

    pub(super) fn connector_name(&mut self, word: &Ident, arg: &Arg) -> Option<u32> {
        let ExprKind::Name(name) = &arg.value.kind else {
            let what = "the name of a connector";
            let help = "declare it: connector C = mqtt(host: \"localhost\")";
            self.expressions.report_invalid_argument(&word.name, what, help, arg.value.span);
            return None;
        };
        self.expressions.connector(&Ident { name: name.clone(), span: arg.value.span })
    }

    /// Returns whether only the declaration of a connector can set this parameter.
    fn belongs_to_connector(&self, connector: u32, name: &str, known: &[&str]) -> bool {
        let Some(kind) = self.expressions.kind_info(connector) else { return false };
        // The headers of a WebSocket are those of its handshake.
        kind.parameter(name).is_some() && (!known.contains(&name) || kind.name == WEBSOCKET.name)
    }

    /// Checks the name of a parameter, and returns whether it takes a constant.
    fn check_endpoint_param(&mut self, word: &Ident, name: &Ident, known: &[&str], before: &[Arg]) -> bool {
        if !known.contains(&&*name.name) {
            let problem = Diagnostic::new("E0304", name.span, format!("{} has no parameter {}", word.name, name.name));
            let all = || format!("its parameters are {}", known.join(", "));
            let suggestion = self.expressions.did_you_mean(&name.name, || known.to_vec());
            self.expressions.report(problem.help(suggestion.unwrap_or_else(all)));
            return false;
        }
        if argument(before, &name.name).is_some() {
            let message = format!("parameter {} is given twice", name.name);
            self.expressions.report(Diagnostic::new("E0217", name.span, message));
        }
        !EXPRESSIONS.contains(&&*name.name)
    }

    fn endpoint_param(&mut self, connector: Option<u32>, name: &str, arg: &Arg) -> Option<Value> {
        let declared = connector.and_then(|of| self.expressions.kind_info(of)?.parameter(name));
        if name == "query" && declared.is_some_and(|declared| declared.takes == SettingType::Texts) {
            let help = "for example `[\"by\", \"duration\"]`";
            return self.expressions.expect_constant(name, &arg.value, "an array of names", help, |value| {
                accepts(SettingType::Texts, value).then(|| value.clone())
            });
        }
        if let ("each", ExprKind::Name(field)) = (name, &arg.value.kind)
            && self.expressions.declared().global(field).is_none()
        {
            return Some(Value::Str(field.clone()));
        }
        if let ("each", Some(path)) = (name, member_path(&arg.value)) {
            return Some(Value::Str(path));
        }
        self.constant_param(name, arg)
    }

    fn constant_param(&mut self, name: &str, arg: &Arg) -> Option<Value> {
        match name {
            "concurrency" => {
                self.expressions.positive_integer("concurrency", &arg.value).map(|most| Value::Int(most as i64))
            }
            "qos" => {
                self.expressions.expect_constant(
                    "qos",
                    &arg.value,
                    "0, 1 or 2",
                    "1: at least once",
                    |value| match value {
                        Value::Int(0..=2) => Some(value.clone()),
                        _ => None,
                    },
                )
            }
            DELIVERY => {
                let what = "\"at_least_once\" or \"exactly_once\"";
                let help = "exactly_once needs checkpoints";
                self.expressions.expect_constant(DELIVERY, &arg.value, what, help, |value| match value {
                    Value::Str(text) if matches!(&**text, AT_LEAST_ONCE | EXACTLY_ONCE) => Some(value.clone()),
                    _ => None,
                })
            }
            flag @ ("retain" | "retained" | "follow" | "rebirth" | "ordered" | "create" | "allow_get") => self
                .expressions
                .expect_constant(flag, &arg.value, "true or false", "without quotes", |value| match value {
                    Value::Bool(_) => Some(value.clone()),
                    _ => None,
                }),
            "start" => {
                let what = "\"latest\", \"earliest\" or a timestamp";
                let help = "for example `@2026-01-31T08:00:00Z`";
                self.expressions.expect_constant("start", &arg.value, what, help, |value| {
                    matches!(value, Value::Str(_) | Value::Time(_)).then(|| value.clone())
                })
            }
            span @ ("load" | "refresh" | "multiline_timeout") => {
                self.expressions.positive_duration(span, &arg.value).map(Value::Duration)
            }
            "multiline" => {
                let help = r#"it matches the first line of a record, as in r"^\d{4}-""#;
                self.expressions.expect_constant("multiline", &arg.value, "a regular expression", help, |value| {
                    matches!(value, Value::Str(text) if patterns::compile(text, patterns::REGEX_BYTES).is_ok())
                        .then(|| value.clone())
                })
            }
            "linger" => self.expressions.expect_constant(name, &arg.value, "a duration", "for example `1s`", |value| {
                matches!(value, Value::Duration(0..)).then(|| value.clone())
            }),
            "decimal" => {
                let help = "the decimal mark of CSV numbers";
                self.expressions.expect_constant("decimal", &arg.value, "\".\" or \",\"", help, |value| {
                    matches!(value, Value::Str(mark) if matches!(&**mark, "." | ",")).then(|| value.clone())
                })
            }
            "fields" => {
                let what = "an array of names";
                let help = "for example `[\"temperature\", \"humidity\"]`";
                self.expressions.expect_constant("fields", &arg.value, what, help, |value| match value {
                    Value::Array(names) if names.iter().all(|name| matches!(name, Value::Str(_))) => {
                        Some(value.clone())
                    }
                    _ => None,
                })
            }
            text => self.expressions.text(text, &arg.value).map(Value::Str),
        }
    }
}

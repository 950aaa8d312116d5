//! The payload of a `.to` or `.alert`: `body:`, `format:` and its parameters, and `headers:`.

use crate::ast::{Arg, AstExpr, AstOp, ExprKind, Ident};
use crate::check::stream::chain::Chain;
use crate::check::stream::source::from::{argument, argument_span};
use crate::check::stream::source::message_form::schema_help;
use crate::codec::{CodecInfo, CodecUse, Measurement};
use crate::diagnostic::Diagnostic;
use crate::plan::{Expr, Payload, PayloadFormat};
use crate::span::Span;
use crate::value::text::to_text;
use crate::value::{Type, Value};
use std::sync::Arc;

/// The output formats that need no codec.
const BUILT_IN: [&str; 4] = ["json", "text", "csv", "prometheus"];
/// The parameters of `.to` that only codecs take.
const CODEC_PARAMS: [&str; 4] = ["measurement", "tags", "unsigned", "schema"];
/// Headers that describe the connection or identify the output.
const RESERVED_HEADERS: [&str; 5] = ["connection", "content-length", "host", "rarog-id", "transfer-encoding"];

impl Chain<'_, '_> {
    pub fn payload(&mut self, word: &Ident, args: &[Arg], connector: u32, params: &[(Arc<str>, Value)]) -> Payload {
        let mut payload = self.request_payload(argument(args, "body"), argument(args, "headers"));
        if !self.expressions.has_parameter(connector, "ordered") {
            payload.order_key.clear();
        }
        let name = params.iter().find(|(name, _)| &**name == "format").map(|(_, value)| to_text(value));
        let span = argument_span(args, "format").unwrap_or(word.span);
        let codec = self.expressions.known.codecs.iter().find(|codec| Some(codec.name) == name.as_deref());
        let is_prometheus = name.as_deref() == Some("prometheus");
        self.check_codec_params(if is_prometheus { &["unsigned", "schema"] } else { &CODEC_PARAMS }, codec, args);
        let has_body = payload.body.is_some();
        payload.format = match (name.as_deref(), codec) {
            (None, _) => None,
            (Some(name), _) if self.uses_registry_schema(connector, name, args) => None,
            (Some("json" | "jsonl" | "ndjson"), _) => Some(PayloadFormat::Json),
            (Some("text"), _) => (has_body || self.has_text(span)).then_some(PayloadFormat::Text),
            (Some("prometheus"), _) => Some(PayloadFormat::Prometheus(self.series(&payload, span, args))),
            (Some("csv"), _) => {
                let is_file = self.expressions.kind_info(connector).is_some_and(|of| of.parameter("paths").is_some());
                let file = self.destination(connector, params).filter(|_| is_file);
                if file.is_none() && !has_body {
                    payload.body = self.csv_row(span);
                }
                if params.iter().chain(self.expressions.params_of(connector)).any(|(name, _)| &**name == "batch") {
                    Some(PayloadFormat::CsvRow)
                } else {
                    Some(PayloadFormat::Csv { file: file.map(|(_, path)| to_text(&path).into()) })
                }
            }
            (_, Some(codec)) if codec.writes => {
                let settings = self.encoder_settings(codec, has_body, span, args);
                self.with_schema(codec, settings, params, argument_span(args, "schema").unwrap_or(span))
                    .map(PayloadFormat::Codec)
            }
            (Some(other), _) => {
                let cause = match other {
                    "protobuf" => "is only for .from, or for Kafka with `registry` instead of `schema`",
                    _ if codec.is_some() || other == "hex" => "is only for .from",
                    _ => "is unknown",
                };
                let problem = Diagnostic::new("E0802", span, format!("format {other} {cause}"));
                let help = self.unknown_format_help(other, &BUILT_IN, |codec| codec.writes);
                self.expressions.report(problem.help(help));
                None
            }
        };
        payload
    }

    /// Checks the parameters that `.to` and `.alert` share.
    pub fn request_payload(&mut self, body: Option<&AstExpr>, headers: Option<&AstExpr>) -> Payload {
        let body = body.map(|body| self.check(body).expr);
        let headers = headers.map(|headers| self.headers(headers)).unwrap_or_default();
        Payload { body, format: None, headers, key: None, order_key: self.order_key(), row: None }
    }

    /// The names in the stream's last `.partition_by`. If a key is computed, all outputs stay in order.
    pub(super) fn order_key(&self) -> Vec<Arc<str>> {
        let keys = self.ast.ops.iter().rev().find_map(|op| match op {
            AstOp::Call(word, keys) if &*word.name == "partition_by" => Some(keys),
            _ => None,
        });
        let name = |key: &Arg| match (&key.name, &key.value.kind) {
            (Some(Ident { name, .. }), _) | (None, ExprKind::Name(name)) => Some(name.clone()),
            _ => None,
        };
        keys.and_then(|keys| keys.iter().map(name).collect()).unwrap_or_default()
    }

    /// Names must be constant, so that no record can add a header.
    fn headers(&mut self, headers: &AstExpr) -> Vec<(Arc<str>, Expr)> {
        let error_count = self.expressions.error_count();
        let entries: Vec<_> = match self.check(headers).expr {
            Expr::Map(entries) => entries,
            Expr::Const(Value::Map(map)) => {
                map.iter().map(|(name, of)| (name.clone(), Expr::Const(of.clone()))).collect()
            }
            _ if self.expressions.error_count() != error_count => Vec::new(),
            _ => {
                let help = "for example `{ \"Title\": f\"{room} is warm\" }`";
                self.expressions.report_invalid_argument("headers", "a map with constant names", help, headers.span);
                Vec::new()
            }
        };
        for (name, _) in &entries {
            let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
            let message = if name.is_empty() || !name.bytes().all(is_token) {
                format!("{name:?} is not a valid header name")
            } else if RESERVED_HEADERS.contains(&&*name.to_ascii_lowercase()) {
                format!("header {name} is set automatically; remove it")
            } else {
                continue;
            };
            self.expressions.report(Diagnostic::new("E0305", headers.span, message));
        }
        entries
    }

    /// Returns whether records can have a field `value` or a single field, and warns unless all of them do.
    fn has_text(&mut self, span: Span) -> bool {
        let shape = self.record.clone().into_shape();
        let fields: Vec<&str> = shape.fields.keys().map(|name| &**name).filter(|name| *name != "_revision").collect();
        if fields.contains(&"value") || fields.len() == 1 && !shape.open {
            return true;
        }
        let problem = if shape.open {
            let message = "the fields are not declared: a record with several fields and no `value` is sent as JSON";
            Diagnostic::new("W0205", span, message)
        } else {
            Diagnostic::new(
                "E0802",
                span,
                format!("format text needs a field `value`, but there are {}", fields.join(", ")),
            )
        };
        self.expressions.report(problem.help("say what to send: body: …"));
        shape.open
    }

    /// Returns the fields as an array, so that the columns of a headerless row do not depend on the sender's field
    /// order.
    fn csv_row(&mut self, span: Span) -> Option<Expr> {
        if self.record.shape.open {
            let message = "the fields are not declared, so the columns of the CSV rows can differ from row to row";
            self.expressions.report(Diagnostic::new("W0209", span, message).help("list the columns: body: [a, b]"));
        }
        if self.record.shape.open || self.record.matched.is_some() {
            return None;
        }
        let names: Vec<Arc<str>> = self.record.shape.fields.keys().cloned().collect();
        Some(Expr::Array(
            names.into_iter().map(|name| self.check(&AstExpr { kind: ExprKind::Name(name), span }).expr).collect(),
        ))
    }

    pub(super) fn measurement(&mut self, args: &[Arg], has_body: bool) -> Option<Measurement> {
        argument(args, "measurement").and_then(|value| match &value.kind {
            ExprKind::Name(name) if self.expressions.declared().global(name).is_none() => {
                Some(Measurement::Field(self.output_field(name, value.span, has_body)))
            }
            _ => self.expressions.text("measurement", value).map(Measurement::Constant),
        })
    }

    fn encoder_settings(&mut self, codec: &CodecInfo, has_body: bool, span: Span, args: &[Arg]) -> CodecUse {
        let measurement = self.measurement(args, has_body);
        let mut tags = self.field_list("tags", args, has_body);
        tags.sort();
        tags.dedup();
        let unsigned = self.field_list("unsigned", args, has_body);
        let settings = CodecUse { name: codec.name.into(), measurement, tags, unsigned, ..CodecUse::default() };
        if codec.parameters.contains(&"tags") && !has_body {
            self.warn_on_untyped_fields(&settings, span);
            let is_relayed =
                self.subscriptions.iter().any(|of| self.codec_of(&of.form).is_some_and(|of| of.name == codec.name));
            if is_relayed && argument(args, "tags").is_none() {
                let message = "the tags of the input are written as fields, and its unsigned integers as signed ones";
                let help = "list them, as in tags: [host], unsigned: [bytes]; tags: [] keeps them as fields";
                self.expressions.report(Diagnostic::new("W0209", span, message).help(help));
            }
        }
        settings
    }

    /// Adds the schema if the codec needs one. Returns `None` if it is missing, so that outputs are JSON.
    fn with_schema(
        &mut self,
        codec: &CodecInfo,
        settings: CodecUse,
        params: &[(Arc<str>, Value)],
        span: Span,
    ) -> Option<CodecUse> {
        if !codec.parameters.contains(&"schema") {
            return Some(settings);
        }
        let Some((_, Value::Str(schema))) = params.iter().find(|(name, _)| &**name == "schema") else {
            let problem = Diagnostic::new("E0802", span, format!("format {} needs schema:", codec.name));
            self.expressions.report(problem.help(schema_help(codec)));
            return None;
        };
        let settings = CodecUse { schema: Some(schema.clone()), ..settings };
        // An empty schema means that the file was unreadable, which is already reported.
        if let (false, Err(reason)) = (schema.is_empty(), (codec.check)(&settings)) {
            self.expressions.report(Diagnostic::new("E0305", span, reason));
        }
        Some(settings)
    }

    pub(super) fn field_list(&mut self, parameter: &str, args: &[Arg], has_body: bool) -> Vec<Arc<str>> {
        let Some(list) = argument(args, parameter) else { return Vec::new() };
        let name = |item: &AstExpr| match &item.kind {
            ExprKind::Name(name) | ExprKind::Str(name) => Some((name.clone(), item.span)),
            _ => None,
        };
        let names: Option<Vec<_>> =
            if let ExprKind::Array(items) = &list.kind { items.iter().map(name).collect() } else { None };
        if names.is_none() {
            self.expressions.report_invalid_argument(
                parameter,
                "an array of field names",
                "for example `[room, floor]`",
                list.span,
            );
        }
        names.into_iter().flatten().map(|(name, span)| self.output_field(&name, span, has_body)).collect()
    }

    /// E0206 unless the records can have this field. The fields of a body are not checked.
    fn output_field(&mut self, name: &Arc<str>, span: Span, has_body: bool) -> Arc<str> {
        let shape = self.record.clone().into_shape();
        if !has_body && !shape.open && !shape.fields.contains_key(name) {
            let suggestion = self.expressions.did_you_mean(name, || shape.fields.keys().collect());
            let problem = Diagnostic::new("E0206", span, format!("the output has no field {name}"));
            self.expressions
                .report(problem.help(suggestion.unwrap_or_else(|| "add it to the .select or .emit".into())));
        }
        name.clone()
    }

    /// W0209: the type of a field in InfluxDB is that of its first value.
    fn warn_on_untyped_fields(&mut self, settings: &CodecUse, span: Span) {
        let shape = self.record.clone().into_shape();
        let is_field = |name: &Arc<str>| {
            !settings.tags.contains(name)
                && !settings.unsigned.contains(name)
                && settings.measurement != Some(Measurement::Field(name.clone()))
        };
        let untyped = shape.fields.iter().filter(|(name, ty)| **ty == Type::Any && is_field(name));
        let untyped: Vec<&str> = untyped.map(|(name, _)| &**name).collect();
        let subject = match (shape.open, untyped.is_empty()) {
            (true, _) => "the fields".into(),
            (false, false) => untyped.join(", "),
            (false, true) => return,
        };
        let message = format!(
            "no type is declared for {subject}: 7 is written as an integer and 7.5 as a float, which conflict in InfluxDB"
        );
        let help = "declare numbers as float or int in the event, or convert them with to_float(…)";
        self.expressions.report(Diagnostic::new("W0209", span, message).help(help));
    }
}

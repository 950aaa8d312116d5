//! The `format:` of a `.from`, with the parameters that belong to it.

use super::from::{Params, argument_span, take_param, take_text, text_of};
use crate::ast::{Arg, Ident};
use crate::check::stream::chain::Chain;
use crate::check::suggestion::did_you_mean;
use crate::check::types;
use crate::codec::{CodecInfo, CodecUse, Framing};
use crate::diagnostic::Diagnostic;
use crate::plan::{MessageForm, MessageFormat, Subscription};
use crate::span::Span;
use crate::value::text::to_text;
use crate::value::{Type, Value};
use rarog_connector_kinds::websocket::WEBSOCKET;
use std::sync::Arc;

/// The formats that need no codec.
const BUILT_IN: [&str; 4] = ["json", "text", "csv", "hex"];
/// The parameters of `.from` that only codecs take.
const CODEC_PARAMS: [&str; 3] = ["schema", "message", "rebirth"];

pub fn schema_help(codec: &CodecInfo) -> String {
    let has_messages = codec.parameters.contains(&"message");
    let example = if has_messages { "schema: \"file.proto\", message: \"Name\"" } else { "schema: \"file.avsc\"" };
    format!("add {example}, or give a Kafka connector a registry")
}

/// The unit of data that a connector kind delivers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Messages,
    /// Messages that the connector splits itself, so it needs the format parameter.
    Bodies,
    /// Bytes, in a format that the connector parses itself.
    File,
    Lines,
}

impl Chain<'_, '_> {
    /// Removes the decoding parameters from `params` and returns the message form. Also returns the column names for a
    /// CSV file without a header.
    pub fn form(
        &mut self,
        connector: u32,
        params: &mut Params,
        word: &Ident,
        args: &[Arg],
    ) -> (MessageForm, Vec<Arc<str>>) {
        let each = take_text(params, "each");
        let fields = match take_param(params, "fields") {
            Some(Value::Array(fields)) => fields.iter().map(|field| to_text(field).into()).collect(),
            _ => Vec::new(),
        };
        let transport = self.transport(connector);
        let of = &self.expressions.connectors[connector as usize];
        let file_format = (transport == Transport::File).then(|| text_of("format", params, of));
        let connector_params = of.params.iter().filter(|_| matches!(transport, Transport::Bodies | Transport::File));
        let given =
            params.iter().chain(connector_params).find(|(name, _)| &**name == "format").map(|(_, of)| to_text(of));
        let span = argument_span(args, "format").unwrap_or(word.span);
        let codec = self.expressions.known.codecs.iter().find(|codec| Some(codec.name) == given.as_deref());
        self.check_codec_params(&CODEC_PARAMS, codec, args);
        let settings = CodecUse {
            schema: take_text(params, "schema"),
            message: take_text(params, "message"),
            rebirth: take_param(params, "rebirth") == Some(Value::Bool(true)),
            ..CodecUse::default()
        };
        let format = match (given.as_deref(), codec) {
            // The connector converts such payloads to JSON.
            (Some(name), _) if self.uses_registry_schema(connector, name, args) => Some(MessageFormat::Json),
            (_, Some(codec)) => Some(self.decoder_format(codec, settings, transport, span, args)),
            (Some("text"), _) => Some(MessageFormat::Text),
            (Some("hex"), _) => Some(MessageFormat::Hex),
            (None, _) => None,
            _ if transport == Transport::File => None,
            (Some("csv"), _) => Some(MessageFormat::Csv(fields.clone())),
            (Some("json"), _) => Some(MessageFormat::Json),
            (Some(other), _) => {
                let help = self.unknown_format_help(other, &BUILT_IN, |_| true);
                Some(self.refuse_format(span, format!("format {other} is unknown"), help))
            }
        };
        if format.is_some() && transport != Transport::Bodies {
            params.retain(|(name, _)| &**name != "format");
        }
        let is_csv_file = matches!(file_format.as_deref(), Some("" | "csv"));
        let is_csv = is_csv_file || matches!(format, Some(MessageFormat::Csv(_)));
        for name in ["fields", "decimal"] {
            if let Some(place) = argument_span(args, name).filter(|_| !is_csv) {
                let problem = Diagnostic::new("E0304", place, format!("{name}: requires format: \"csv\""));
                self.expressions.report(problem.help("add format: \"csv\""));
            }
        }
        let columns = if is_csv_file { fields } else { Vec::new() };
        if !columns.is_empty() && file_format.is_some_and(|name| name.is_empty()) {
            params.push(("format".into(), Value::Str("csv".into())));
        }
        (MessageForm { format: format.unwrap_or_default(), each }, columns)
    }

    /// E0304: only the verbatim lines of a file or of standard input can be joined.
    pub fn check_multiline(&mut self, of: &Subscription, args: &[Arg]) {
        let Some(span) = argument_span(args, "multiline") else {
            if let Some(span) = argument_span(args, "multiline_timeout") {
                let problem = Diagnostic::new("E0304", span, "multiline_timeout: requires multiline:");
                self.expressions.report(problem.help("add the pattern of a record's first line, or remove it"));
            }
            return;
        };
        let declared = self.expressions.declared().fields(&of.event);
        let has_text =
            declared.is_some_and(|fields| fields.iter().any(|(name, ty)| &**name == "value" && *ty == Type::Str));
        let is_file = self.transport(of.connector) == Transport::File && of.topic.is_none();
        if !(has_text && is_file && of.form.format == MessageFormat::Text) {
            let problem =
                Diagnostic::new("E0304", span, "multiline: applies only to the text of a file or of standard input");
            self.expressions
                .report(problem.help(format!("set format: \"text\", and declare event {}: value: str", of.event)));
        }
    }

    /// W0210: the schema lacks a declared field, or gives it a type that never fits.
    pub fn check_schema_fields(&mut self, of: &Subscription, args: &[Arg]) {
        let (MessageFormat::Codec(settings), Some(span)) = (&of.form.format, argument_span(args, "schema")) else {
            return;
        };
        let known = self
            .codec_of(&of.form)
            .filter(|_| of.form.each.is_none())
            .and_then(|codec| (codec.fields)(settings, &of.event));
        let (Some(known), Some(declared)) = (known, self.expressions.declared().fields(&of.event).cloned()) else {
            return;
        };
        let captured = of.captured_fields(&self.expressions.connectors);
        let event = &of.event;
        for (name, ty) in declared.iter().filter(|(name, _)| !captured.contains(name)) {
            let (message, help) = match known.iter().find(|field| *field.name == **name) {
                Some(field) if can_hold(ty, &field.ty) => continue,
                Some(field) => {
                    let [ty, own] = [ty, &field.ty].map(types::name);
                    let message = format!("{name} of {event} is declared {ty}, but the schema has {own}");
                    (message, format!("declare it as {own}; otherwise its records are dead letters"))
                }
                None => (
                    format!("the schema has no field {name}, so it is null in {event}"),
                    did_you_mean(name, known.iter().map(|field| field.name.as_str()))
                        .unwrap_or_else(|| "remove it from the event, or update the schema".into()),
                ),
            };
            self.expressions.report(Diagnostic::new("W0210", span, message).help(help));
        }
    }

    pub fn has_registry(&self, connector: u32) -> bool {
        self.expressions.params_of(connector).iter().any(|(name, _)| &**name == "registry")
    }

    /// Returns whether the schemas for a format come from the connector's registry.
    pub fn uses_registry_schema(&self, connector: u32, format: &str, args: &[Arg]) -> bool {
        matches!(format, "avro" | "protobuf") && self.has_registry(connector) && argument_span(args, "schema").is_none()
    }

    /// Returns whether payloads in this form cannot name their event type.
    pub fn has_fixed_type(&self, form: &MessageForm) -> bool {
        self.codec_of(form).is_some_and(|codec| !codec.names_event_type)
    }

    pub fn codec_of(&self, form: &MessageForm) -> Option<&CodecInfo> {
        let MessageFormat::Codec(used) = &form.format else { return None };
        self.expressions.known.codecs.iter().find(|codec| *codec.name == *used.name)
    }

    /// Reports E0304 for each of `parameters` that is set but not supported by the codec.
    pub fn check_codec_params(&mut self, parameters: &[&str], codec: Option<&CodecInfo>, args: &[Arg]) {
        for name in parameters.iter().filter(|name| !codec.is_some_and(|codec| codec.parameters.contains(name))) {
            let Some(span) = argument_span(args, name) else { continue };
            let takes = self.expressions.known.codecs.iter().find(|codec| codec.parameters.contains(name));
            let format = takes.map_or("…", |codec| codec.name);
            let problem = Diagnostic::new("E0304", span, format!("{name}: requires format: \"{format}\""));
            self.expressions.report(problem.help(format!("set format: \"{format}\", or remove {name}:")));
        }
    }

    pub fn unknown_format_help(&self, name: &str, built_in: &[&'static str], fits: fn(&&CodecInfo) -> bool) -> String {
        let codecs = self.expressions.known.codecs.iter().filter(fits).map(|codec| codec.name);
        let known: Vec<&str> = built_in.iter().copied().chain(codecs).collect();
        let suggestion = did_you_mean(name, known.iter().copied());
        suggestion.unwrap_or_else(|| format!("the formats are {}", known.join(", ")))
    }

    pub fn transport(&self, connector: u32) -> Transport {
        let kind = self.expressions.kind_info(connector).filter(|kind| kind.name != WEBSOCKET.name);
        match kind.map(|kind| (kind.topic, kind.parameter("format"))) {
            None | Some((Some(_), None)) => Transport::Messages,
            Some((Some(_), Some(_))) => Transport::Bodies,
            Some((None, Some(_))) => Transport::File,
            Some((None, None)) => Transport::Lines,
        }
    }

    fn decoder_format(
        &mut self,
        codec: &CodecInfo,
        settings: CodecUse,
        transport: Transport,
        span: Span,
        args: &[Arg],
    ) -> MessageFormat {
        let name = codec.name;
        if codec.parameters.contains(&"schema") && argument_span(args, "schema").is_none() {
            return self.refuse_format(span, format!("format {name} needs schema:"), schema_help(codec));
        }
        if transport == Transport::Lines && codec.framing != Framing::Lines {
            let help = "use a connector that delivers messages, such as mqtt or http".into();
            return self.refuse_format(span, format!("format {name} cannot be read from lines"), help);
        }
        if transport == Transport::File && codec.framing == Framing::Messages {
            let message = format!("a file cannot delimit {name} messages: only recorded lines are decoded");
            let help = "write each message as a line {\"@topic\": \"…\", \"@payload_hex\": \"…\"}; \
                        an Avro container file has its own schema, and needs no format:";
            self.expressions.report(Diagnostic::new("W0205", span, message).help(help));
        }
        let settings = CodecUse { name: name.into(), is_stateful: codec.is_stateful, ..settings };
        // An empty schema means that the file was unreadable, which is already reported.
        if let (false, Err(reason)) = (settings.schema.as_deref() == Some(""), (codec.check)(&settings)) {
            let span = argument_span(args, "message").or(argument_span(args, "schema")).unwrap_or(span);
            self.expressions.report(Diagnostic::new("E0305", span, reason));
        }
        MessageFormat::Codec(settings)
    }

    fn refuse_format(&mut self, span: Span, cause: String, help: String) -> MessageFormat {
        let problem = Diagnostic::new("E0802", span, cause);
        self.expressions.report(problem.help(help));
        MessageFormat::Json
    }
}

/// Returns whether a declared type accepts any values of a schema's type.
fn can_hold(declared: &Type, own: &Type) -> bool {
    match (declared, own) {
        (Type::Any, _) | (_, Type::Any) => true,
        (Type::Array(_), Type::Array(_)) | (Type::Map(..) | Type::Record(..), Type::Map(..)) => true,
        (Type::Array(_) | Type::Map(..) | Type::Record(..), _) | (_, Type::Array(_) | Type::Map(..)) => false,
        (_, Type::Bool) => *declared == Type::Bool,
        (_, Type::Time) => matches!(declared, Type::Time | Type::Str),
        _ => true,
    }
}

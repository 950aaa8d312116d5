//! `.from`: which messages of a connector a stream reads, and how they become records.

use super::computed_time::TimeSource;
use super::subscriptions::all_from;
use super::time_notation::has_field;
use crate::ast::{Arg, AstExpr, ChainKind, ExprKind, Ident, StreamDecl};
use crate::check::stream::Streams;
use crate::check::stream::chain::Chain;
use crate::check::suggestion::did_you_mean;
use crate::connector_kind::parameter_value;
use crate::diagnostic::Diagnostic;
use crate::plan::{Connector, Expr, MessageProperty, Op, Subscription, TableSubscription, UntypedMessage};
use crate::topic::{TopicPattern, TopicSyntax};
use crate::value::Value;
use crate::value::text::to_text;
use std::sync::Arc;

const FROM: [&str; 25] = [
    "topic",
    "qos",
    "client_id",
    "timestamp",
    "time_unit",
    "time_zone",
    "time_format",
    "repeated_hour",
    "path",
    "follow",
    "format",
    "fields",
    "decimal",
    "multiline",
    "multiline_timeout",
    "schema",
    "message",
    "rebirth",
    "each",
    "retained",
    "start",
    "history",
    "on_disconnect",
    "partitioned_by",
    "allow_get",
];
/// Additional `.from` parameters for tables.
const TABLE_PARAMS: [&str; 2] = ["load", "refresh"];
const QUERY_PARAMS: [&str; 2] = ["query", "table"];

pub type Params = Vec<(Arc<str>, Value)>;

impl Chain<'_, '_> {
    pub fn from(&mut self, word: &Ident, args: &[Arg]) {
        let Some(event) = self.event.clone() else {
            let problem = Diagnostic::new("E0404", word.span, ".from is not allowed here");
            self.expressions.report(problem.help("it applies to an event type: stream S = MyEvent .from(C, …)"));
            return;
        };
        let is_table = self.ast.kind == ChainKind::Table;
        let known = [&FROM[..], &QUERY_PARAMS, if is_table { &TABLE_PARAMS } else { &[] }].concat();
        let Some((connector, mut params)) = self.endpoint(word, &known, args) else { return };
        let table = is_table.then(|| TableSubscription {
            table: self.ast.name.name.clone(),
            load: take_duration(&mut params, "load"),
            refresh: take_duration(&mut params, "refresh"),
        });
        let time = argument(args, "timestamp").map(|value| self.time_source(&event, value));
        let TimeSource { field: time_field, computed: computed_time, by_arrival } = time.unwrap_or_default();
        if let Some(field) = &time_field {
            self.check_time_field(&event, field, args);
        }
        self.check_connector_supports(connector, &["follow", "start", "allow_get"], args);
        self.check_connector_supports(connector, if is_table { &[] } else { &QUERY_PARAMS }, args);
        if is_table {
            self.refuse_followed_table(connector, &params, word);
        }
        let times = self.time_notation(&mut params, args);
        let decimal = take_text(&mut params, "decimal").and_then(|mark| mark.chars().next());
        let multiline = take_text(&mut params, "multiline");
        let multiline_timeout = take_duration(&mut params, "multiline_timeout");
        let repeated_hour = self.repeated_hour(connector, &mut params, &times, args);
        let disconnect_is_gap = self.disconnect_is_gap(connector, &mut params, args);
        let (form, columns) = self.form(connector, &mut params, word, args);
        let without_retained = take_param(&mut params, "retained") == Some(Value::Bool(false));
        let (topic, has_wildcards) = self.topic(connector, &mut params, word, args);
        let untyped = match &topic {
            _ if !has_wildcards => UntypedMessage::OnlyEvent,
            _ if is_table || self.has_fixed_type(&form) => UntypedMessage::OwnEvent,
            Some(topic) if !topic.is_wildcard() => UntypedMessage::OwnEvent,
            Some(_) | None => UntypedMessage::LastPart,
        };
        let partitioned_by = self.partitioned_by(topic.as_ref(), args);
        let history = self.history(args, by_arrival, &form);
        let subscription = Subscription {
            connector,
            event,
            params,
            time_field,
            computed_time,
            by_arrival,
            times,
            idle: None,
            topic,
            untyped,
            without_retained,
            form,
            columns,
            decimal,
            multiline,
            multiline_timeout,
            repeated_hour,
            disconnect_is_gap,
            partitioned_by,
            table,
            history,
            history_of: None,
        };
        self.check_multiline(&subscription, args);
        self.check_schema_fields(&subscription, args);
        self.subscriptions.push(subscription);
        self.keep_subscribed(word);
    }

    fn partitioned_by(&mut self, topic: Option<&TopicPattern>, args: &[Arg]) -> Option<Arc<str>> {
        let value = argument(args, "partitioned_by")?;
        if self.ast.kind == ChainKind::Table {
            let problem = Diagnostic::new("E0304", value.span, "the .from of a table has no parameter partitioned_by");
            self.expressions.report(problem.help("remove it; one worker reads the rows of a table"));
            return None;
        }
        let field = match &value.kind {
            ExprKind::Name(name) if self.expressions.declared().global(name).is_none() => name.clone(),
            _ => self.expressions.text("partitioned_by", value)?,
        };
        let event = self.event.clone()?;
        let declared = self.expressions.declared().event(&event).filter(|declared| declared.complete);
        if let Some(declared) = declared
            && !has_field(self.record.shape.fields.iter(), &field)
            && !topic.is_some_and(|topic| topic.names().any(|name| **name == *field))
        {
            let known: Vec<&str> = declared.fields.iter().map(|(name, _)| &**name).collect();
            let problem = Diagnostic::new("E0206", value.span, format!("{event} has no field {field}"));
            let help = did_you_mean(&field, known).unwrap_or_else(|| "declare it in the event".into());
            self.expressions.report(problem.help(help));
        }
        Some(field)
    }

    /// Removes `on_disconnect:` from `params`.
    fn disconnect_is_gap(&mut self, connector: u32, params: &mut Params, args: &[Arg]) -> Option<bool> {
        let (value, span) = take_param(params, "on_disconnect").zip(argument_span(args, "on_disconnect"))?;
        let is_gap = match &*to_text(&value) {
            "gap" => true,
            "wait" => false,
            _ => {
                let help = "\"gap\" if events are lost while the connection is down, and \"wait\" if they are queued";
                self.expressions.report_invalid_argument("on_disconnect", "\"gap\" or \"wait\"", help, span);
                return None;
            }
        };
        let kind = self.expressions.connectors[connector as usize].kind.clone();
        if matches!(&*kind, "file" | "stdin" | "generator" | "postgres" | "database") {
            let problem =
                Diagnostic::new("E0304", span, format!("a {kind} source has no connection that loses events"));
            self.expressions.report(problem.help("remove on_disconnect:"));
        }
        Some(is_gap)
    }

    fn refuse_followed_table(&mut self, connector: u32, params: &Params, word: &Ident) {
        let mut settings = params.iter().chain(&self.expressions.connectors[connector as usize].params);
        if settings.find(|(name, _)| &**name == "follow").is_some_and(|(_, value)| to_text(value) == "true") {
            let message = "a table does not follow its file, but rereads it once it has stopped changing";
            let help = "follow the file in a stream and build the table from that stream, or set follow: false here";
            self.expressions.report(Diagnostic::new("E0827", word.span, message).help(help));
        }
    }

    /// Filters out records that only other readers of the event type subscribe to. One filter covers all `.from`
    /// clauses of the stream.
    fn keep_subscribed(&mut self, word: &Ident) {
        if !self.is_split || self.subscriptions.len() > 1 {
            return;
        }
        let always = || Box::new(Expr::Const(Value::Bool(true)));
        let mut condition: Option<Expr> = None;
        for (number, _) in (self.first_subscription..).zip(all_from(self.ast)) {
            let property = MessageProperty::Subscribed(number);
            let Some(subscribed) = self.graph.property(self.record.node, property) else { return };
            let subscribed = Expr::Coalesce(Box::new(subscribed.expr), always());
            condition = Some(match condition {
                Some(others) => Expr::Or(Box::new(others), Box::new(subscribed)),
                None => subscribed,
            });
        }
        if let Some(condition) = condition {
            self.push_passthrough(Op::Filter(condition), word.span);
        }
    }

    /// Returns the topic pattern or path, and whether the topic syntax has wildcards. The connector receives a
    /// topic pattern as a plain filter.
    fn topic(
        &mut self,
        connector: u32,
        params: &mut Params,
        word: &Ident,
        args: &[Arg],
    ) -> (Option<TopicPattern>, bool) {
        let of = &self.expressions.connectors[connector as usize];
        let kind = self.expressions.known.kinds.iter().find(|kind| *kind.name == *of.kind);
        let (parameter, syntax) =
            kind.map_or((Some("topic"), TopicSyntax::Mqtt), |kind| (kind.topic, kind.topic_syntax));
        let has_wildcards = syntax.has_levels();
        let syntax = parameter.map_or(TopicSyntax::Mqtt, |_| syntax);
        // A file has no topics, but its lines may record their original ones.
        let parameter = parameter.unwrap_or("topic");
        let text = match kind {
            Some(kind) => parameter_value(kind, parameter, params, of),
            None => text_of(parameter, params, of),
        };
        if text.is_empty() {
            return (None, has_wildcards);
        }
        match TopicPattern::parse_as(&text, syntax) {
            Ok(pattern) if syntax != TopicSyntax::Path && pattern.names().next().is_some() => {
                params.retain(|(name, _)| **name != *parameter);
                params.push((parameter.into(), Value::Str(pattern.filter().into())));
                (Some(pattern), has_wildcards)
            }
            Ok(pattern) => (Some(pattern), has_wildcards),
            Err(reason) => {
                let problem = Diagnostic::new("E0305", argument_span(args, parameter).unwrap_or(word.span), reason);
                self.expressions.report(problem.help("for example `topic: \"tele/{device}/SENSOR\"`"));
                (None, has_wildcards)
            }
        }
    }

    fn check_time_field(&mut self, event: &str, field: &Arc<str>, args: &[Arg]) {
        let Some(declared) = self.expressions.declared().event(event) else { return };
        if !declared.complete || has_field(self.record.shape.fields.iter(), field) {
            return;
        }
        let known: Vec<&str> = declared.fields.iter().map(|(name, _)| &**name).collect();
        let Some(place) = argument_span(args, "timestamp") else { return };
        let problem = Diagnostic::new("E0206", place, format!("{event} has no field {field}"));
        let help = did_you_mean(field, known).unwrap_or_else(|| "declare it in the event".into());
        self.expressions.report(problem.help(help));
    }
}

impl Streams<'_, '_> {
    /// E0217: the streams that read one file share its reader, so they cannot name its columns differently.
    pub fn check_column_conflict(&mut self, ast: &StreamDecl, new: &Subscription) {
        if new.table.is_some() || new.columns.is_empty() && new.decimal.is_none() && new.topic.is_some() {
            return;
        }
        let path = |of: &Subscription| text_of("path", &of.params, &self.expressions.connectors[of.connector as usize]);
        let is_shared =
            |of: &&Subscription| of.table.is_none() && of.connector == new.connector && path(of) == path(new);
        let others = || self.subscriptions.iter().filter(is_shared);
        let span =
            |name: &str| all_from(ast).filter_map(|args| argument_span(args, name)).last().unwrap_or(ast.name.span);
        let has_other_mark =
            |of: &Subscription| of.decimal.is_some() && of.decimal != new.decimal && of.topic == new.topic;
        let problem = if !new.columns.is_empty()
            && others().any(|of| !of.columns.is_empty() && of.columns != new.columns)
        {
            Diagnostic::new("E0217", span("fields"), "another .from gives the columns of this file other names")
                .help("use the same fields: in both, and rename them with .select")
        } else if new.decimal.is_some() && others().any(has_other_mark) {
            Diagnostic::new("E0217", span("decimal"), "another .from reads this input with another decimal mark")
                .help("use the same decimal: in both")
        } else if others().any(|of| of.multiline != new.multiline || of.multiline_timeout != new.multiline_timeout) {
            Diagnostic::new("E0217", span("multiline"), "another .from divides this input into other records")
                .help("use the same multiline: and multiline_timeout: in both")
        } else if others().any(|of| of.event == new.event && of.repeated_hour != new.repeated_hour) {
            Diagnostic::new("E0217", span("repeated_hour"), "another .from reads the repeated hour differently")
                .help("use the same repeated_hour: in both")
        } else {
            return;
        };
        self.expressions.report(problem);
    }
}

/// Returns the value of a named argument.
pub fn argument<'a>(args: &'a [Arg], name: &str) -> Option<&'a AstExpr> {
    args.iter().find(|arg| arg.name.as_ref().is_some_and(|of| *of.name == *name)).map(|arg| &arg.value)
}

/// Returns the span of a named argument's value.
pub fn argument_span(args: &[Arg], name: &str) -> Option<crate::span::Span> {
    argument(args, name).map(|value| value.span)
}

pub fn take_param(params: &mut Params, name: &str) -> Option<Value> {
    params.iter().position(|(of, _)| **of == *name).map(|place| params.remove(place).1)
}

pub fn take_text(params: &mut Params, name: &str) -> Option<Arc<str>> {
    match take_param(params, name) {
        Some(Value::Str(text)) => Some(text),
        _ => None,
    }
}

fn take_duration(params: &mut Params, name: &str) -> Option<i64> {
    match take_param(params, name) {
        Some(Value::Duration(ns)) => Some(ns),
        _ => None,
    }
}

pub fn text_of(name: &str, params: &Params, connector: &Connector) -> String {
    let mut given = params.iter().chain(&connector.params).filter(|(of, _)| **of == *name);
    given.next().map(|(_, value)| crate::value::text::to_text(value).to_string()).unwrap_or_default()
}

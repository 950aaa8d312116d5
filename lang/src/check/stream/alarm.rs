//! Checks `.alarm` and the fields of its commands.

use super::chain::Chain;
use super::record::extension::AddedField;
use super::source::NamedSource;
use super::source::from::argument;
use crate::ast::{Arg, AstExpr, AstOp, ExprKind, Ident, StreamDecl};
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::{
    Alarm, AlarmCommandFields, AlarmRecord, Builtin, ClockTerm, ColumnSource, ColumnSources, Expr, Key, Op,
};
use crate::span::Span;
use crate::value::{Type, Value};
use std::sync::Arc;

const PARAMETERS: [&str; 7] = ["when", "clear", "delay", "repeat", "silent", "commands", "record"];

/// Returns the name in the `commands:` of a stream's `.alarm`, and its span.
pub(super) fn commands_of(stream: &StreamDecl) -> Option<(&Arc<str>, Span)> {
    stream.ops.iter().find_map(|op| match op {
        AstOp::Call(word, args) if &*word.name == "alarm" => match argument(args, "commands")? {
            AstExpr { kind: ExprKind::Name(name), span } => Some((name, *span)),
            _ => None,
        },
        _ => None,
    })
}

impl Chain<'_, '_> {
    pub(super) fn alarm(&mut self, word: &Ident, args: &[Arg]) {
        let bound = self.bind_named(word, &PARAMETERS, args);
        let [when, clear, delay, repeat, silent, commands, record] =
            std::array::from_fn(|index| bound.args[index].map(|arg| &arg.value));
        if when.is_none() && bound.ok {
            self.require_when(word, clear.or(delay).or(record), silent.is_some());
        }
        let keys = self.state_keys();
        let key: Vec<Key> = keys.iter().map(|(key, _)| key.clone()).collect();
        self.reorder(word, &key);
        let source = commands.and_then(|name| self.command_source(name));
        let alarm = Alarm {
            key,
            when: when.map(|when| self.condition(when)),
            clear: clear.map(|clear| self.condition(clear)),
            delay: delay.and_then(|delay| self.expressions.duration_or_zero("delay", delay)).unwrap_or(0),
            repeat: repeat.and_then(|repeat| self.expressions.positive_duration("repeat", repeat)),
            silent: silent.and_then(|silent| self.expressions.positive_duration("silent", silent)),
            ttl: None,
            commands: source.as_ref().zip(commands).map(|(source, name)| self.command_fields(source, &keys, name.span)),
            record: match record {
                Some(record) => self.alarm_record(record).unwrap_or_default(),
                None if when.is_none() || self.expressions.has_v5_rules() => AlarmRecord::Latest,
                None => AlarmRecord::Decisive,
            },
            checks: None,
            columns: ColumnSources::default(),
        };
        if alarm.measures_time() {
            let message =
                "this condition relates event_time() to a field, so it can change at any instant, without a record";
            let help = "for a state that has lasted, write delay:, and for missing records silent:; to test the time of each \
                        record, compute a field first: .remember(age: event_time() - …) .alarm(when: age > 5m)";
            self.expressions.report(Diagnostic::new("E0828", word.span, message).help(help));
        }
        let types = [Type::Str, Type::Str, Type::Time, Type::Int];
        let added = Alarm::FIELDS.into_iter().zip(types).zip(0..).map(|((name, ty), position)| AddedField {
            name: name.into(),
            ty,
            source: ColumnSource::Item(position),
            members: None,
        });
        self.extend(added.collect(), source.map(|source| source.node), word.span);
        self.graph.nodes[self.record.node as usize].op = Op::Alarm(Box::new(alarm));
        self.expiring.push(self.record.node);
        self.given.remove("ttl");
    }

    fn alarm_record(&mut self, record: &AstExpr) -> Option<AlarmRecord> {
        let help = "\"decisive\", the default, emits the last record for which when: was not null";
        self.expressions.expect_constant("record", record, "\"latest\" or \"decisive\"", help, |value| match value {
            Value::Str(text) if &**text == "latest" => Some(AlarmRecord::Latest),
            Value::Str(text) if &**text == "decisive" => Some(AlarmRecord::Decisive),
            _ => None,
        })
    }

    /// Reports an alarm without `when:`, unless it only watches for silence.
    fn require_when(&mut self, word: &Ident, dependent: Option<&AstExpr>, has_silent: bool) {
        let problem = match dependent {
            Some(argument) => Diagnostic::new("E0303", argument.span, "clear:, delay: and record: need when:"),
            None if has_silent => return,
            None => Diagnostic::new("E0303", word.span, "alarm needs when: or silent:"),
        };
        self.expressions.report(problem.help("for example .alarm(when: celsius > 8.0) or .alarm(silent: 10m)"));
    }

    fn command_source(&mut self, name: &AstExpr) -> Option<NamedSource> {
        let source = self.commands.take();
        let is_shared = |term: &ClockTerm| term.input.is_some() && self.clock.iter().any(|own| own.input == term.input);
        if source.as_ref().is_some_and(|source| source.clock.iter().any(is_shared)) {
            let message = "the commands have the event type of the records, so their times advance the watermark";
            let problem = Diagnostic::new("W0517", name.span, message);
            self.expressions.report(problem.help("give the commands an event type of their own"));
        }
        if source.is_none() {
            let problem = Diagnostic::new("E0514", name.span, "commands: takes the name of a stream or an event type");
            self.expressions.report(problem.help("define it first: stream Buttons = Button .from(…)"));
        }
        source
    }

    fn command_fields(&mut self, source: &NamedSource, keys: &[(Key, Type)], span: Span) -> AlarmCommandFields {
        // An invalid command becomes a dead letter.
        self.graph.need_whole(source.node);
        let mut key = Vec::new();
        for (part, ty) in keys {
            key.push(self.required_command_field(source, &part.name, ty, span));
        }
        let command = self.required_command_field(source, &"command".into(), &Type::Str, span);
        let [duration, by] = ["duration", "by"]
            .map(|name| self.command_field(source, &name.into()).map_or(Expr::Const(Value::Null), |(value, _)| value));
        AlarmCommandFields { key, command, duration, by }
    }

    fn command_field(&mut self, source: &NamedSource, name: &Arc<str>) -> Option<(Expr, Type)> {
        let ty = source.shape.field_type(name)?;
        Some((Expr::Column(self.graph.column(source.node, name, &ty)?), ty))
    }

    fn required_command_field(&mut self, source: &NamedSource, name: &Arc<str>, wanted: &Type, span: Span) -> Expr {
        let is_number = |ty: &Type| matches!(ty, Type::Int | Type::Float);
        let can_equal = |ty: &Type| ty == wanted || *wanted == Type::Any || is_number(ty) && is_number(wanted);
        let (message, help) = match self.command_field(source, name) {
            // A key from a path or a form is a text, whatever the type of the alarm's key.
            Some((value, Type::Any)) => {
                return match wanted {
                    Type::Int => Expr::Call(Builtin::ToInt, vec![value]),
                    Type::Float => Expr::Call(Builtin::ToFloat, vec![value]),
                    Type::Str => Expr::Call(Builtin::ToString, vec![value]),
                    _ => value,
                };
            }
            Some((value, ty)) if can_equal(&ty) => return value,
            Some((_, ty)) => (
                format!("{name} of the commands is {}, but must be {}", types::name(&ty), types::name(wanted)),
                format!("declare it as {} in the event type of the commands", types::name(wanted)),
            ),
            None => (
                format!("the commands have no field {name}"),
                "a command has the fields of .partition_by, command, and optionally duration and by".into(),
            ),
        };
        self.expressions.report(Diagnostic::new("E0514", span, message).help(help));
        Expr::Const(Value::Null)
    }
}

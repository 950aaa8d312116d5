//! Evaluates `timestamp:` with an expression, before a record becomes a row.

use super::EARLY_BEFORE_NS;
use super::error::DecodeError;
use super::row_builder::{RowBuilder, ScannedRecord, decode_error, shown};
use super::tables::KeyId;
use super::time_text::TimeText;
use crate::reason::Reason;
use rarog_columns::json::token::JsonKind;
use rarog_columns::json::value::read_as;
use rarog_plan::eval::interpreter::{Evaluator, RecordAccess};
use rarog_plan::plan::{Expr, Function};
use rarog_plan::value::text::{to_text, write_json};
use rarog_plan::value::written_time::TimeProblem;
use rarog_plan::value::{Type, Value};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Debug)]
pub(super) struct TimeExpression {
    /// The fields that the expression reads as columns.
    pub fields: Vec<(KeyId, Type)>,
    pub value: Expr,
    pub text: Option<TimeText>,
    pub functions: Arc<[Function]>,
}

impl TimeExpression {
    pub fn reads(&self, key: KeyId) -> bool {
        self.fields.iter().any(|(field, _)| *field == key)
    }
}

struct TimeArguments(Vec<Value>);

impl RecordAccess for TimeArguments {
    fn column(&self, column: u32) -> Value {
        self.0[column as usize].clone()
    }
}

impl RowBuilder<'_> {
    /// Returns `None` if the record has none of the fields, like any record without a timestamp.
    #[inline(never)]
    pub(super) fn computed_time(&mut self, record: ScannedRecord<'_>) -> Result<Option<i64>, Box<DecodeError>> {
        self.time_of_texts(record).map_or_else(|| self.interpreted_time(record), |time| Ok(Some(time)))
    }

    /// Returns `None` unless the time is valid, needs no warning, and is made of strings without escapes.
    pub(super) fn time_of_texts(&mut self, record: ScannedRecord<'_>) -> Option<i64> {
        let expression = self.table(record)?.computed_time.as_ref()?;
        let times = self.time_reader(record.recipe.input);
        let texts = &self.texts;
        let field = |index: usize| {
            let token = record.tokens[record.recipe.time_arguments[index]? as usize];
            let is_text = token.kind == JsonKind::Text && matches!(expression.fields[index].1, Type::Str | Type::Any);
            is_text.then(|| texts.raw(token))
        };
        let buffers = &mut self.taken[record.recipe.input? as usize].time_buffers;
        let text = expression.text.as_ref()?.eval(field, buffers)?;
        times.text(text).ok().filter(|time| *time >= EARLY_BEFORE_NS)
    }

    fn interpreted_time(&self, record: ScannedRecord<'_>) -> Result<Option<i64>, Box<DecodeError>> {
        let Some((table, expression)) = self.table(record).and_then(|of| Some((of, of.computed_time.as_ref()?))) else {
            return Ok(None);
        };
        let times = self.time_reader(record.recipe.input);
        let texts = || {
            let tokens = record.recipe.time_arguments.iter();
            tokens.map(|token| token.map_or("null".into(), |token| self.texts.json(record.tokens[token as usize])))
        };
        let argument = |(json, (_, ty)): (Cow<'_, str>, &(KeyId, Type))| read_as(&json, ty, times).unwrap_or_default();
        let arguments = TimeArguments(texts().zip(&expression.fields).map(argument).collect());
        let value = Evaluator::new(expression.functions.clone()).eval(&expression.value, &arguments);
        let time = match &value {
            Value::Null if texts().all(|json| json == "null") => return Ok(None),
            Value::Time(time) => Ok(*time),
            Value::Str(text) => times.text(text),
            Value::Int(_) | Value::Float(_) => times.number(&to_text(&value)),
            _ => Err(TimeProblem::Kind),
        };
        let json = || {
            let mut json = String::new();
            write_json(&mut json, &value);
            json
        };
        if let Ok(time @ ..EARLY_BEFORE_NS) = time
            && self.checks_early_times(record.recipe.input)
            && !table.warned.early.swap(true, Ordering::Relaxed)
            && let Some(remedy) = self.early_time_remedy(&json(), times)
        {
            let time = to_text(&Value::Time(time));
            let event = &table.event;
            self.tables
                .advice
                .add(format!("timestamp: of {event} computes {}, which is read as {time}. {remedy}", shown(&json())));
        }
        time.map(Some).map_err(|problem| {
            let json = json();
            let inputs: Vec<String> = texts().map(|json| shown(&json)).collect();
            let event = &table.event;
            let inputs = inputs.join(" and ");
            let reason = times.explain(problem);
            decode_error(
                Reason::BadEventTime,
                format!("timestamp: of {event} computes {} from {inputs}: {reason}", shown(&json)),
            )
        })
    }
}

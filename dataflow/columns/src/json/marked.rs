//! Values that JSON has no type for, where a record with a schema is JSON text: nested, recorded or in a dead letter.
//!
//! ```text
//! {"@rarog:time":"2026-03-02T08:00:00Z"}
//! {"@rarog:local":"2026-04-01T00:00:00Z","raw":20544}
//! ```
//! `raw` is the value without its logical type. A field that is declared with a type that fits it reads it instead.

use super::entries::entries;
use super::token;
use super::value::{read, read_as, read_time};
use rarog_plan::value::time::{parse_duration, parse_rfc3339};
use rarog_plan::value::written_time::{TimeProblem, TimeReader};
use rarog_plan::value::{Type, Value};
use std::borrow::Cow;

/// The start of every marked value.
pub const MARK: &str = "{\"@rarog:";
pub const RAW: &str = "raw";
/// The member of a [`Mark::Count`] that has the name of its field.
pub const COUNTED_FIELD: &str = "field";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    Time,
    /// A time without a zone, written as if it were in UTC.
    Local,
    Duration,
    /// A decimal that its format represents as a record.
    Number,
    /// A duration or time of day that its format counts in some unit. It is that integer unless it is declared as a duration.
    Count,
}

impl Mark {
    pub fn key(self) -> &'static str {
        match self {
            Mark::Time => "@rarog:time",
            Mark::Local => "@rarog:local",
            Mark::Duration => "@rarog:duration",
            Mark::Number => "@rarog:number",
            Mark::Count => "@rarog:count",
        }
    }
}

pub struct MarkedValue<'t> {
    mark: Mark,
    /// The value as JSON.
    pub json: &'t str,
    pub raw: Option<&'t str>,
}

impl<'t> MarkedValue<'t> {
    /// Parses the marked value that valid JSON starts with, if it does.
    #[inline]
    pub fn parse(text: &'t str) -> Option<MarkedValue<'t>> {
        if !text.starts_with(MARK) {
            return None;
        }
        let mut members = entries(text).map(|(key, token)| (key, token.json(text)));
        let (key, json) = members.next()?;
        let marks = [Mark::Time, Mark::Local, Mark::Duration, Mark::Number, Mark::Count];
        let mark = marks.into_iter().find(|of| of.key() == key)?;
        let raw = members.next().filter(|(key, _)| *key == RAW).map(|(_, raw)| raw);
        Some(MarkedValue { mark, json, raw })
    }

    pub fn time(&self, times: &TimeReader) -> Result<i64, TimeProblem> {
        let ns = || parse_rfc3339(self.json.trim_matches('"').as_bytes());
        match self.mark {
            Mark::Time => ns().ok_or(TimeProblem::Range),
            Mark::Local => ns().and_then(|ns| times.local(ns)).ok_or(TimeProblem::Range),
            Mark::Count => read_time(self.plain(), times),
            Mark::Duration | Mark::Number => Err(TimeProblem::Kind),
        }
    }

    /// Returns the value of an undeclared field. A time beyond the range of timestamps is its text.
    pub fn value(&self, times: &TimeReader) -> Value {
        let typed = match self.mark {
            Mark::Time | Mark::Local => self.time(times).ok().map(Value::Time),
            Mark::Duration => parse_duration(self.json.trim_matches('"')).map(Value::Duration),
            Mark::Number | Mark::Count => None,
        };
        typed.unwrap_or_else(|| read(self.plain(), times))
    }

    /// Returns the JSON that shows the value of an undeclared field.
    fn plain(&self) -> &'t str {
        if self.mark == Mark::Count { self.raw.unwrap_or(self.json) } else { self.json }
    }

    /// Returns the value of a declared field, or `None` on a type mismatch.
    pub fn value_as(&self, ty: &Type, times: &TimeReader) -> Option<Value> {
        match (self.mark, ty) {
            (_, Type::Any) => Some(self.value(times)),
            (Mark::Time | Mark::Local, Type::Time) => Some(self.time(times).map_or(Value::Null, Value::Time)),
            (Mark::Number, Type::Int | Type::Float | Type::Str) | (Mark::Count, Type::Duration) => {
                read_as(self.json, ty, times)
            }
            _ => read_as(self.raw.unwrap_or(self.json), ty, times),
        }
    }
}

/// Replaces the marked values in JSON by plain ones, for people to read.
pub fn unmarked(json: &str) -> Cow<'_, str> {
    let mut plain = String::new();
    let mut copied = 0;
    for (start, _) in json.match_indices(MARK) {
        let rest = &json[start..];
        if start >= copied
            && let Some(marked) = MarkedValue::parse(rest)
            && let Some((_, after)) = token::value::<false>(rest.as_bytes(), rest.len(), 0)
        {
            plain += &json[copied..start];
            plain += marked.plain();
            copied = json.len() - after.len();
        }
    }
    if copied == 0 { json.into() } else { (plain + &json[copied..]).into() }
}

//! Writes the parts of a plan as the input of a hash.

use super::function_names;
use crate::codec::{CodecUse, Measurement};
use crate::identity::{Definition, StableId};
use crate::plan::{
    AccumulatorKind, AggregateCall, AggregateFn, BinOp, Body, Builtin, Calendar, Capture, ColumnDef, Expr, JoinKind,
    MatchSkip, MessageForm, MessageFormat, Period, SelectionStrategy, Slot, StepGroup, StepRules, Stmt, TimeNotation,
    TimeUnit, TrailingRange, TrendFn, UnOp, Window,
};
use crate::topic::{TopicLevel, TopicPattern};
use crate::value::{Map, Type, Value};
use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;

/// Something that an id can depend on.
pub trait IdPart {
    fn encode(&self, text: &mut String);
}

pub fn encoded(part: &impl IdPart) -> String {
    let mut text = String::new();
    part.encode(&mut text);
    text
}

/// Writes the items between two brackets, with commas.
fn list<T>(text: &mut String, open: &str, close: &str, items: impl IntoIterator<Item = T>, item: fn(T, &mut String)) {
    text.push_str(open);
    for (index, next) in items.into_iter().enumerate() {
        if index > 0 {
            text.push_str(", ");
        }
        item(next, text);
    }
    text.push_str(close);
}

/// Writes `name(a, b)`, or only the name if there are no values.
fn call(text: &mut String, name: &str, values: &[&dyn IdPart]) {
    text.push_str(name);
    if !values.is_empty() {
        list(text, "(", ")", values, |value, text| value.encode(text));
    }
}

/// Writes `name { a: 1, b: 2 }`.
fn record(text: &mut String, name: &str, fields: &[(&str, &dyn IdPart)]) {
    text.push_str(name);
    list(text, " { ", " }", fields, |(name, value), text| {
        text.push_str(name);
        text.push_str(": ");
        value.encode(text);
    });
}

/// Numbers, booleans and strings are written as the literals of Rust.
macro_rules! literals {
    ($($ty:ty),*) => {$(
        impl IdPart for $ty {
            fn encode(&self, text: &mut String) {
                // Writing to memory does not fail.
                _ = write!(text, "{self:?}");
            }
        }
    )*};
}

literals!(bool, u32, u64, usize, i64, f64, str, String, Range<usize>);

macro_rules! tuples {
    ($(($($ty:ident $index:tt),*)),*) => {$(
        impl<$($ty: IdPart),*> IdPart for ($($ty,)*) {
            fn encode(&self, text: &mut String) {
                call(text, "", &[$(&self.$index),*]);
            }
        }
    )*};
}

tuples!((A 0, B 1), (A 0, B 1, C 2), (A 0, B 1, C 2, D 3), (A 0, B 1, C 2, D 3, E 4, F 5, G 6));

macro_rules! pointers {
    ($($ty:ty),*) => {$(
        impl<T: IdPart + ?Sized> IdPart for $ty {
            fn encode(&self, text: &mut String) {
                (**self).encode(text);
            }
        }
    )*};
}

pointers!(&T, Box<T>, Arc<T>);

impl<T: IdPart> IdPart for Option<T> {
    fn encode(&self, text: &mut String) {
        match self {
            Some(value) => call(text, "Some", &[value]),
            None => call(text, "None", &[]),
        }
    }
}

impl<T: IdPart> IdPart for [T] {
    fn encode(&self, text: &mut String) {
        list(text, "[", "]", self, T::encode);
    }
}

impl<T: IdPart> IdPart for Vec<T> {
    fn encode(&self, text: &mut String) {
        self[..].encode(text);
    }
}

impl<T: IdPart, const N: usize> IdPart for [T; N] {
    fn encode(&self, text: &mut String) {
        self[..].encode(text);
    }
}

impl IdPart for Definition {
    fn encode(&self, text: &mut String) {
        call(text, "Definition", &[&self.0]);
    }
}

impl IdPart for TrendFn {
    fn encode(&self, text: &mut String) {
        text.push_str(match self {
            TrendFn::Count => "Count",
            TrendFn::Log2 => "Log2",
            TrendFn::Events => "Events",
            TrendFn::Sum => "Sum",
            TrendFn::PerTrend => "PerTrend",
            TrendFn::Mean => "Mean",
            TrendFn::Min => "Min",
            TrendFn::Max => "Max",
            TrendFn::WindowStart => "WindowStart",
            TrendFn::WindowEnd => "WindowEnd",
        });
    }
}

impl IdPart for Map {
    fn encode(&self, text: &mut String) {
        list(text, "{", "}", self, |(key, value), text| {
            key.encode(text);
            text.push_str(": ");
            value.encode(text);
        });
    }
}

impl IdPart for StableId {
    fn encode(&self, text: &mut String) {
        call(text, "StableId", &[&self.0, &self.1]);
    }
}

impl IdPart for Value {
    fn encode(&self, text: &mut String) {
        match self {
            Value::Null => call(text, "Null", &[]),
            Value::Bool(value) => call(text, "Bool", &[value]),
            Value::Int(value) => call(text, "Int", &[value]),
            Value::Float(value) => call(text, "Float", &[value]),
            Value::Str(value) => call(text, "Str", &[value]),
            Value::Time(ns) => call(text, "Time", &[ns]),
            Value::Duration(ns) => call(text, "Duration", &[ns]),
            Value::Array(items) => call(text, "Array", &[items]),
            Value::Map(map) => call(text, "Map", &[map]),
        }
    }
}

impl IdPart for Type {
    fn encode(&self, text: &mut String) {
        match self {
            Type::Any => call(text, "Any", &[]),
            Type::Null => call(text, "Null", &[]),
            Type::Bool => call(text, "Bool", &[]),
            Type::Int => call(text, "Int", &[]),
            Type::Float => call(text, "Float", &[]),
            Type::Str => call(text, "Str", &[]),
            Type::Time => call(text, "Time", &[]),
            Type::Duration => call(text, "Duration", &[]),
            Type::Array(element) => call(text, "Array", &[element]),
            Type::Map(key, value) => call(text, "Map", &[key, value]),
            Type::Record(name, fields) => call(text, "Record", &[name, fields]),
        }
    }
}

impl IdPart for Expr {
    fn encode(&self, text: &mut String) {
        match self {
            Expr::Const(value) => call(text, "Const", &[value]),
            Expr::Column(column) => call(text, "Column", &[column]),
            Expr::Of(part, column) => call(text, "Of", &[part, column]),
            Expr::Local(slot) => call(text, "Local", &[slot]),
            Expr::Record => call(text, "Record", &[]),
            Expr::EventTime => call(text, "EventTime", &[]),
            Expr::EventType => call(text, "EventType", &[]),
            Expr::WindowStart => call(text, "WindowStart", &[]),
            Expr::WindowEnd => call(text, "WindowEnd", &[]),
            Expr::Revision => call(text, "Revision", &[]),
            Expr::Aggregate(index) => call(text, "Aggregate", &[index]),
            Expr::Key(index) => call(text, "Key", &[index]),
            Expr::Partition => call(text, "Partition", &[]),
            Expr::Unary(operator, a) => call(text, "Unary", &[operator, a]),
            Expr::Binary(operator, a, b) => call(text, "Binary", &[operator, a, b]),
            Expr::And(a, b) => call(text, "And", &[a, b]),
            Expr::Or(a, b) => call(text, "Or", &[a, b]),
            Expr::Coalesce(a, b) => call(text, "Coalesce", &[a, b]),
            Expr::In(a, b) => call(text, "In", &[a, b]),
            Expr::IsNull(a) => call(text, "IsNull", &[a]),
            Expr::Range(is_closed, a, b) => call(text, "Range", &[is_closed, a, b]),
            Expr::If(condition, a, b) => call(text, "If", &[condition, a, b]),
            Expr::Array(items) => call(text, "Array", &[items]),
            Expr::Map(items) => call(text, "Map", &[items]),
            Expr::Index(a, index) => call(text, "Index", &[a, index]),
            Expr::Slice(a, from, to) => call(text, "Slice", &[a, from, to]),
            Expr::Member(a, name) => call(text, "Member", &[a, name]),
            Expr::Call(function, args) => call(text, "Call", &[function, args]),
            Expr::CallFn(function, args) => call(text, "CallFn", &[function, args]),
            Expr::Lambda(slots, body) => call(text, "Lambda", &[slots, body]),
            Expr::Apply(slots, body, args) => call(text, "Apply", &[slots, body, args]),
            Expr::Convert(ty, a) => call(text, "Convert", &[ty, a]),
            Expr::Captured(slot, capture) => call(text, "Captured", &[slot, capture]),
            Expr::MatchStart => call(text, "MatchStart", &[]),
        }
    }
}

impl IdPart for UnOp {
    fn encode(&self, text: &mut String) {
        text.push_str(match self {
            UnOp::Neg => "Neg",
            UnOp::BitNot => "BitNot",
            UnOp::Not => "Not",
        });
    }
}

impl IdPart for BinOp {
    fn encode(&self, text: &mut String) {
        text.push_str(function_names::operator(*self).0);
    }
}

impl IdPart for Builtin {
    fn encode(&self, text: &mut String) {
        text.push_str(function_names::builtin(*self).0);
    }
}

impl IdPart for Capture {
    fn encode(&self, text: &mut String) {
        match self {
            Capture::Count => call(text, "Count", &[]),
            Capture::Records => call(text, "Records", &[]),
            Capture::First(column) => call(text, "First", &[column]),
            Capture::Last(column) => call(text, "Last", &[column]),
            Capture::Previous(column) => call(text, "Previous", &[column]),
            Capture::At(column, index) => call(text, "At", &[column, index]),
            Capture::Time => call(text, "Time", &[]),
            Capture::Record => call(text, "Record", &[]),
            Capture::Aggregate(aggregate) => call(text, "Aggregate", &[aggregate]),
        }
    }
}

impl IdPart for Body {
    fn encode(&self, text: &mut String) {
        match self {
            Body::Expr(expr) => call(text, "Expr", &[expr]),
            Body::Block(statements) => call(text, "Block", &[statements]),
        }
    }
}

impl IdPart for Stmt {
    fn encode(&self, text: &mut String) {
        match self {
            Stmt::Set(slot, ty, value) => call(text, "Set", &[slot, ty, value]),
            Stmt::If(arms, otherwise) => call(text, "If", &[arms, otherwise]),
            Stmt::For(slot, items, body) => call(text, "For", &[slot, items, body]),
            Stmt::While(condition, body) => call(text, "While", &[condition, body]),
            Stmt::Return(value) => call(text, "Return", &[value]),
            Stmt::Break => call(text, "Break", &[]),
            Stmt::Continue => call(text, "Continue", &[]),
            Stmt::Emit(event, items) => call(text, "Emit", &[event, items]),
            Stmt::Expr(expr) => call(text, "Expr", &[expr]),
        }
    }
}

impl IdPart for AggregateCall {
    fn encode(&self, text: &mut String) {
        let AggregateCall { function, argument } = self;
        record(text, "AggregateCall", &[("function", function), ("argument", argument)]);
    }
}

impl IdPart for AggregateFn {
    fn encode(&self, text: &mut String) {
        let (name, _) = function_names::aggregate(*self);
        match self.properties().parameter {
            None => call(text, name, &[]),
            Some(_) => match self {
                AggregateFn::Ema(number) | AggregateFn::Percentile(number) => call(text, name, &[number]),
                AggregateFn::TopK(k) | AggregateFn::TopBy(k) => call(text, name, &[k]),
                AggregateFn::Integral(per) => call(text, name, &[per]),
                _ => unreachable!("the parameter of {name} must be part of its id"),
            },
        }
    }
}

impl IdPart for AccumulatorKind {
    fn encode(&self, text: &mut String) {
        match self {
            AccumulatorKind::Count => call(text, "Count", &[]),
            AccumulatorKind::Sum => call(text, "Sum", &[]),
            AccumulatorKind::Extreme(is_max) => call(text, "Extreme", &[is_max]),
            AccumulatorKind::Moments => call(text, "Moments", &[]),
            AccumulatorKind::Edge(is_last) => call(text, "Edge", &[is_last]),
            AccumulatorKind::EdgeWhere(is_last) => call(text, "EdgeWhere", &[is_last]),
            AccumulatorKind::Distinct => call(text, "Distinct", &[]),
            AccumulatorKind::Values => call(text, "Values", &[]),
            AccumulatorKind::Numbers => call(text, "Numbers", &[]),
            AccumulatorKind::Ranking { largest, k } => record(text, "Ranking", &[("largest", largest), ("k", k)]),
            AccumulatorKind::Sketch => call(text, "Sketch", &[]),
            AccumulatorKind::TimedNumbers => call(text, "TimedNumbers", &[]),
            AccumulatorKind::TimedFlags => call(text, "TimedFlags", &[]),
        }
    }
}

impl IdPart for TrailingRange {
    fn encode(&self, text: &mut String) {
        match self {
            TrailingRange::Duration(ns) => call(text, "Duration", &[ns]),
            TrailingRange::Records(count) => call(text, "Records", &[count]),
        }
    }
}

impl IdPart for Window {
    fn encode(&self, text: &mut String) {
        match self {
            Window::Time { size, slide } => record(text, "Time", &[("size", size), ("slide", slide)]),
            Window::Session { gap } => record(text, "Session", &[("gap", gap)]),
            Window::Count { size, slide } => record(text, "Count", &[("size", size), ("slide", slide)]),
            Window::Calendar(calendar) => call(text, "Calendar", &[calendar]),
            Window::LimitedSession { gap, max } => record(text, "LimitedSession", &[("gap", gap), ("max", max)]),
            Window::WhileSame { value, max } => record(text, "WhileSame", &[("value", value), ("max", max)]),
        }
    }
}

impl IdPart for Calendar {
    fn encode(&self, text: &mut String) {
        let Calendar { period, offset, time_zone } = self;
        record(text, "Calendar", &[("period", period), ("offset", offset), ("time_zone", time_zone)]);
    }
}

impl IdPart for Period {
    fn encode(&self, text: &mut String) {
        match self {
            Period::Time { size, slide } => record(text, "Time", &[("size", size), ("slide", slide)]),
            Period::Week => call(text, "Week", &[]),
            Period::Month => call(text, "Month", &[]),
            Period::Year => call(text, "Year", &[]),
        }
    }
}

impl IdPart for JoinKind {
    fn encode(&self, text: &mut String) {
        text.push_str(match self {
            JoinKind::Inner => "Inner",
            JoinKind::Left => "Left",
            JoinKind::Right => "Right",
            JoinKind::Full => "Full",
        });
    }
}

impl IdPart for SelectionStrategy {
    fn encode(&self, text: &mut String) {
        text.push_str(match self {
            SelectionStrategy::Next => "Next",
            SelectionStrategy::Strict => "Strict",
            SelectionStrategy::Any => "Any",
        });
    }
}

impl IdPart for MatchSkip {
    fn encode(&self, text: &mut String) {
        match self {
            MatchSkip::PastLast => call(text, "PastLast", &[]),
            MatchSkip::ToNext => call(text, "ToNext", &[]),
            MatchSkip::ToFirst(slot) => call(text, "ToFirst", &[slot]),
            MatchSkip::ToLast(slot) => call(text, "ToLast", &[slot]),
        }
    }
}

impl IdPart for Slot {
    fn encode(&self, text: &mut String) {
        let Slot { name, columns, whole, many } = self;
        record(text, "Slot", &[("name", name), ("columns", columns), ("whole", whole), ("many", many)]);
    }
}

impl IdPart for ColumnDef {
    fn encode(&self, text: &mut String) {
        let ColumnDef { name, ty, keep_null, hidden } = self;
        record(text, "ColumnDef", &[("name", name), ("ty", ty), ("keep_null", keep_null), ("hidden", hidden)]);
    }
}

impl IdPart for StepRules {
    fn encode(&self, text: &mut String) {
        let StepRules { max, follows, repeats, is_greedy, until } = self;
        record(
            text,
            "StepRules",
            &[("max", max), ("follows", follows), ("repeats", repeats), ("is_greedy", is_greedy), ("until", until)],
        );
    }
}

impl IdPart for StepGroup {
    fn encode(&self, text: &mut String) {
        let StepGroup { alternative, elements, min, many, rules } = self;
        record(
            text,
            "StepGroup",
            &[("alternative", alternative), ("elements", elements), ("min", min), ("many", many), ("rules", rules)],
        );
    }
}

impl IdPart for TimeNotation {
    fn encode(&self, text: &mut String) {
        let TimeNotation { unit, zone, format } = self;
        record(text, "TimeNotation", &[("unit", unit), ("zone", zone), ("format", format)]);
    }
}

impl IdPart for TimeUnit {
    fn encode(&self, text: &mut String) {
        text.push_str(match self {
            TimeUnit::Seconds => "Seconds",
            TimeUnit::Milliseconds => "Milliseconds",
            TimeUnit::Microseconds => "Microseconds",
            TimeUnit::Nanoseconds => "Nanoseconds",
            TimeUnit::Days => "Days",
        });
    }
}

impl IdPart for MessageForm {
    fn encode(&self, text: &mut String) {
        let MessageForm { format, each } = self;
        record(text, "MessageForm", &[("format", format), ("each", each)]);
    }
}

impl IdPart for MessageFormat {
    fn encode(&self, text: &mut String) {
        match self {
            MessageFormat::Json => call(text, "Json", &[]),
            MessageFormat::Text => call(text, "Text", &[]),
            MessageFormat::Csv(fields) => call(text, "Csv", &[fields]),
            MessageFormat::Hex => call(text, "Hex", &[]),
            MessageFormat::Codec(codec) => call(text, "Codec", &[codec]),
        }
    }
}

impl IdPart for CodecUse {
    fn encode(&self, text: &mut String) {
        let CodecUse { name, is_stateful, schema, message, rebirth, measurement, tags, unsigned } = self;
        let mut fields: Vec<(&str, &dyn IdPart)> = vec![
            ("name", name),
            ("is_stateful", is_stateful),
            ("schema", schema),
            ("message", message),
            ("rebirth", rebirth),
            ("measurement", measurement),
            ("tags", tags),
        ];
        if !unsigned.is_empty() {
            fields.push(("unsigned", unsigned));
        }
        record(text, "CodecUse", &fields);
    }
}

impl IdPart for Measurement {
    fn encode(&self, text: &mut String) {
        match self {
            Measurement::Constant(name) => call(text, "Constant", &[name]),
            Measurement::Field(name) => call(text, "Field", &[name]),
        }
    }
}

impl IdPart for TopicPattern {
    fn encode(&self, text: &mut String) {
        if self.syntax().is_mqtt() {
            return record(text, "TopicPattern", &[("shared", &self.shared), ("levels", &self.levels)]);
        }
        // Any other pattern is written as a literal path.
        let pattern = self.to_string();
        let path = format!("/{}", pattern.strip_prefix('/').unwrap_or(&pattern));
        let levels: Vec<TopicLevel> = path.split('/').map(|level| TopicLevel::Text(level.into())).collect();
        record(text, "TopicPattern", &[("shared", &""), ("levels", &levels)]);
    }
}

impl IdPart for TopicLevel {
    fn encode(&self, text: &mut String) {
        match self {
            TopicLevel::Text(level) => call(text, "Text", &[level]),
            TopicLevel::Any(name) => call(text, "Any", &[name]),
            TopicLevel::Rest(name) => call(text, "Rest", &[name]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::TopicSyntax;

    #[test]
    fn path_with_fields_is_written_as_a_literal_one() {
        let path = TopicPattern::parse_as("ack/{device}", TopicSyntax::Path).expect("every path is valid");
        assert_eq!(encoded(&path), encoded(&TopicPattern::from_path("/ack/{device}")));
    }

    /// The standard library writes these, so a new release of Rust could change them.
    #[test]
    fn literals_are_those_of_the_release() {
        assert_eq!(encoded(&vec![1.0, -0.0, 0.1, 1e16, 1e-7]), "[1.0, -0.0, 0.1, 1e16, 1e-7]");
        assert_eq!(encoded(&"'é€😀\"\\\n\t\0\u{7f}e\u{301}\u{200b}"), r#""'é€😀\"\\\n\t\0\u{7f}e\u{301}\u{200b}""#);
        assert_eq!(encoded(&(1_usize..3, true)), "(1..3, true)");
    }
}

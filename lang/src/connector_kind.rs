//! Descriptions of connector kinds, which the caller passes to the compiler. They are plain data and cannot open a
//! connector.

use crate::eval::text::to_text;
use crate::eval::time::parse_duration;
use crate::plan::Connector;
use crate::topic::TopicSyntax;
use crate::value::Value;
use std::sync::Arc;

/// A kind of connector.
#[derive(Clone, Debug)]
pub struct ConnectorKindInfo {
    pub name: &'static str,
    /// The accepted parameters.
    pub parameters: Vec<KindParameter>,
    /// At least one of these parameters is required, unless the list is empty.
    pub one_of: &'static [&'static str],
    /// Two parameters that must be given together.
    pub pair: Option<[&'static str; 2]>,
    /// The parameter that `explain` shows to describe what a `.from` reads.
    pub shown: Option<&'static str>,
    /// The parameter that selects the topics or path of a `.from`. With `None`, it reads everything.
    pub topic: Option<&'static str>,
    pub topic_syntax: TopicSyntax,
    /// Descriptions of the guarantees as a source. The first one that matches applies.
    pub source: Vec<ConditionalText>,
    /// Descriptions of the guarantees as a sink.
    pub sink: Vec<ConditionalText>,
}

/// A parameter of a connector kind.
#[derive(Clone, Debug)]
pub struct KindParameter {
    pub name: &'static str,
    pub takes: ParameterType,
    /// The default value as a string.
    pub default: &'static str,
}

/// A description that applies if parameters have certain values.
#[derive(Clone, Debug)]
pub struct ConditionalText {
    /// Parameter names and the required values, as strings.
    pub when: &'static [(&'static str, &'static str)],
    pub text: &'static str,
}

/// The type of a connector parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterType {
    /// A string.
    Text,
    /// A string or an array of strings.
    Texts,
    /// An integer in this inclusive range.
    Integer(i64, i64),
    /// A non-negative number.
    Number,
    /// A boolean.
    Flag,
    Duration,
    /// One of these strings. Any after the first two are synonyms.
    OneOf(&'static [&'static str]),
    /// Any constant.
    Any,
}

impl ParameterType {
    /// Returns a description of the type and a hint, for use in a type error.
    pub fn describe(self) -> (String, &'static str) {
        match self {
            ParameterType::Text => ("a string".into(), "write it in quotes"),
            ParameterType::Texts => ("a string".into(), "or an array of strings: [\"host:1883\", …]"),
            ParameterType::Integer(0, 2) => ("0, 1 or 2".into(), "1: at least once"),
            ParameterType::Integer(1, i64::MAX) => ("a positive integer".into(), "for example `1000`"),
            ParameterType::Integer(i64::MIN, i64::MAX) => ("an integer".into(), "for example `1`"),
            ParameterType::Integer(least, i64::MAX) => (format!("an integer of at least {least}"), "for example `1`"),
            ParameterType::Integer(least, most) => (format!("an integer from {least} to {most}"), "for example `1883`"),
            ParameterType::Number => ("a number that is not negative".into(), "for example `1000`"),
            ParameterType::Flag => ("true or false".into(), "without quotes"),
            ParameterType::Duration => ("a positive duration".into(), "for example `30s`"),
            ParameterType::OneOf(texts) => {
                let texts: Vec<String> = texts.iter().take(2).map(|text| format!("\"{text}\"")).collect();
                (texts.join(" or "), "write it in quotes")
            }
            ParameterType::Any => ("a constant".into(), "literals, globals and arithmetic"),
        }
    }

    /// Returns whether `value` has this type.
    pub fn accepts(self, value: &Value) -> bool {
        match (self, value) {
            (ParameterType::Any, _)
            | (ParameterType::Text | ParameterType::Texts, Value::Str(_))
            | (ParameterType::Flag, Value::Bool(_)) => true,
            (ParameterType::Texts, Value::Array(items)) => items.iter().all(|item| matches!(item, Value::Str(_))),
            (ParameterType::Integer(least, most), Value::Int(int)) => (least..=most).contains(int),
            (ParameterType::OneOf(texts), Value::Str(text)) => texts.contains(&&**text),
            (ParameterType::Number, Value::Int(int)) => *int >= 0,
            (ParameterType::Number, Value::Float(float)) => *float >= 0.0,
            (ParameterType::Duration, Value::Duration(ns) | Value::Int(ns)) => *ns >= 0,
            _ => false,
        }
    }

    /// Parses a parameter given as a string. Returns `None` if the value is invalid.
    pub fn read(self, text: &str) -> Option<Value> {
        let int = || text.parse().ok().map(Value::Int);
        let value = match self {
            ParameterType::Text | ParameterType::Texts | ParameterType::OneOf(_) | ParameterType::Any => {
                Some(Value::Str(text.into()))
            }
            ParameterType::Integer(..) => int(),
            ParameterType::Number => {
                int().or_else(|| text.parse().ok().filter(|float: &f64| float.is_finite()).map(Value::Float))
            }
            ParameterType::Flag => text.parse().ok().map(Value::Bool),
            ParameterType::Duration => parse_duration(text).map(Value::Duration),
        };
        value.filter(|value| self.accepts(value))
    }
}

impl ConnectorKindInfo {
    /// Looks up a parameter by name.
    pub fn parameter(&self, name: &str) -> Option<&KindParameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }

    /// Returns a description and an example of a required parameter that is not `given`.
    pub fn missing_parameter(&self, given: impl Fn(&str) -> bool) -> Option<(String, &'static str)> {
        if let Some([one, other]) = self.pair
            && given(one) != given(other)
        {
            let (one, other) = if given(one) { (one, other) } else { (other, one) };
            return Some((format!("{one} needs {other}"), other));
        }
        if self.one_of.is_empty() || self.one_of.iter().any(|name| given(name)) {
            return None;
        }
        let needed = match self.one_of {
            [one] => (*one).to_string(),
            [first @ .., last] => format!("{} or {last}", first.join(", ")),
            [] => String::new(),
        };
        Some((format!("{} needs {needed}", self.name), self.one_of[0]))
    }

    /// Returns a parameter's value as a string, taken from the `.from` or `.to`, else from the connector, else the
    /// default.
    pub fn value(&self, name: &str, endpoint_params: &[(Arc<str>, Value)], connector: &Connector) -> String {
        let of = |list: &[(Arc<str>, Value)]| {
            list.iter().find(|(param, _)| **param == *name).map(|(_, value)| to_text(value).to_string())
        };
        let default = || self.parameter(name).map(|parameter| parameter.default.to_string());
        of(endpoint_params).or_else(|| of(&connector.params)).or_else(default).unwrap_or_default()
    }

    /// Returns the first description that applies to a use of a connector.
    pub fn matching_text(
        &self,
        texts: &[ConditionalText],
        endpoint_params: &[(Arc<str>, Value)],
        connector: &Connector,
    ) -> Option<&'static str> {
        let applies = |text: &&ConditionalText| {
            text.when.iter().all(|(name, value)| self.value(name, endpoint_params, connector) == *value)
        };
        texts.iter().find(applies).map(|text| text.text)
    }
}

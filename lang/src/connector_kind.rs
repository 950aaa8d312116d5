//! Applies the declarations of connector kinds to the parameters in a program.

pub use rarog_connector_kinds::KINDS;
pub use rarog_connector_kinds::declaration::{Guarantee, KindDeclaration, Parameter, SettingType};

use crate::plan::Connector;
use crate::value::Value;
use crate::value::text::to_text;
use crate::value::time::parse_duration;
use std::sync::Arc;

/// Returns whether `value` has the type of a parameter.
pub fn accepts(takes: SettingType, value: &Value) -> bool {
    match (takes, value) {
        (SettingType::Any, _)
        | (SettingType::Text | SettingType::Texts, Value::Str(_))
        | (SettingType::Flag, Value::Bool(_)) => true,
        (SettingType::Texts, Value::Array(items)) => items.iter().all(|item| matches!(item, Value::Str(_))),
        (SettingType::Integer { min, max }, Value::Int(int)) => (min..=max).contains(int),
        (SettingType::OneOf(texts), Value::Str(text)) => texts.contains(&&**text),
        (SettingType::Number, Value::Int(int)) => *int >= 0,
        (SettingType::Number, Value::Float(float)) => *float >= 0.0,
        (SettingType::Duration, Value::Duration(ns) | Value::Int(ns)) => *ns >= 0,
        _ => false,
    }
}

/// Parses a parameter given as a string. Returns `None` if the value is invalid.
pub fn parse_parameter(takes: SettingType, text: &str) -> Option<Value> {
    let int = || text.parse().ok().map(Value::Int);
    let value = match takes {
        SettingType::Text | SettingType::Texts | SettingType::OneOf(_) | SettingType::Any => {
            Some(Value::Str(text.into()))
        }
        SettingType::Integer { .. } => int(),
        SettingType::Number => {
            int().or_else(|| text.parse().ok().filter(|float: &f64| float.is_finite()).map(Value::Float))
        }
        SettingType::Flag => text.parse().ok().map(Value::Bool),
        SettingType::Duration => parse_duration(text).map(Value::Duration),
    };
    value.filter(|value| accepts(takes, value))
}

/// Returns a parameter's value as a string, taken from the `.from` or `.to`, else from the connector, else the
/// default.
pub fn parameter_value(
    kind: &KindDeclaration,
    name: &str,
    endpoint_params: &[(Arc<str>, Value)],
    connector: &Connector,
) -> String {
    let of = |list: &[(Arc<str>, Value)]| {
        list.iter().find(|(param, _)| **param == *name).map(|(_, value)| to_text(value).to_string())
    };
    let default = || kind.parameter(name).map(|parameter| parameter.default.to_string());
    of(endpoint_params).or_else(|| of(&connector.params)).or_else(default).unwrap_or_default()
}

/// Returns the first guarantee that applies to a use of a connector.
pub fn matching_text(
    kind: &KindDeclaration,
    texts: &[Guarantee],
    endpoint_params: &[(Arc<str>, Value)],
    connector: &Connector,
) -> Option<&'static str> {
    let applies = |text: &&Guarantee| {
        text.when.iter().all(|(name, value)| parameter_value(kind, name, endpoint_params, connector) == *value)
    };
    texts.iter().find(applies).map(|text| text.text)
}

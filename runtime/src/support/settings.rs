//! Converts program constants to connector settings.

use crate::support::error::WiringError;
use rarog_connectors::connector::ConnectorKind;
use rarog_connectors::settings::{ConnectorSettings, NamedSettings, SettingValue};
use rarog_plan::plan::Connector;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::sync::Arc;

/// The parameters of a connector or use, as stored in a plan.
pub type Constants = [(Arc<str>, Value)];

/// Returns the kind and the settings of one use of a connector.
pub fn of_use(
    connector: &Connector,
    params: &Constants,
) -> Result<(&'static dyn ConnectorKind, ConnectorSettings), WiringError> {
    let kind = rarog_connectors::kind(&connector.kind)
        .ok_or_else(|| WiringError::UnknownKind { connector: connector.name.clone(), kind: connector.kind.clone() })?;
    // Setting a parameter to null at the use site also unsets the connector's value.
    let is_hidden = |name: &str| params.iter().any(|(of, value)| **of == *name && *value == Value::Null);
    let mut of_connector = named(&connector.params);
    of_connector.retain(|(name, _)| !is_hidden(name));
    let settings = ConnectorSettings {
        connector: connector.name.clone(),
        declaration: kind.declaration(),
        of_use: named(params),
        of_connector,
    };
    Ok((kind, settings))
}

pub(crate) fn named(constants: &Constants) -> NamedSettings {
    constants.iter().filter_map(|(name, value)| Some((name.clone(), setting(value)?))).collect()
}

fn setting(value: &Value) -> Option<SettingValue> {
    Some(match value {
        Value::Null => return None,
        Value::Bool(flag) => SettingValue::Flag(*flag),
        Value::Int(number) => SettingValue::Integer(*number),
        Value::Float(number) => SettingValue::Number(*number),
        Value::Str(text) => SettingValue::Text(text.to_string()),
        Value::Time(_) => SettingValue::Text(to_text(value).to_string()),
        Value::Duration(ns) => SettingValue::Duration(*ns),
        Value::Array(items) => SettingValue::List(items.iter().filter_map(setting).collect()),
        Value::Map(map) => {
            SettingValue::Map(map.iter().map(|(name, value)| (name.to_string(), to_text(value).to_string())).collect())
        }
    })
}

/// Converts a setting to a program constant.
pub fn constant(setting: &SettingValue) -> Value {
    match setting {
        SettingValue::Text(text) => Value::Str(text.as_str().into()),
        SettingValue::Integer(number) => Value::Int(*number),
        SettingValue::Number(number) => Value::Float(*number),
        SettingValue::Flag(flag) => Value::Bool(*flag),
        SettingValue::Duration(ns) => Value::Duration(*ns),
        SettingValue::List(items) => Value::Array(Arc::new(items.iter().map(constant).collect())),
        SettingValue::Fields(_) => Value::Null,
        SettingValue::Map(entries) => {
            let entry = |(name, text): &(String, String)| (name.as_str().into(), Value::Str(text.as_str().into()));
            Value::Map(Arc::new(entries.iter().map(entry).collect()))
        }
    }
}

//! Typed access to the parameters of a connector and of one `.from` or `.to` that uses it.
//!
//! Parameters of the use override the connector's. Registered connectors store all parameters as strings, so numbers
//! and durations are also parsed from strings. Invariant: an invalid parameter causes an error that names it. Ranges
//! come from the declaration.

use crate::declaration::{KindDeclaration, SettingType};
use crate::error::ConfigError;
use rarog_connector_kinds::duration;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// The internal flag that marks a `.from` as feeding a table. Its name is not a valid parameter name in programs.
pub const FOR_TABLE: &str = "for a table";

/// The internal flag of a `.from` whose messages are not JSON, and so must not be split.
pub const WHOLE_MESSAGES: &str = "whole messages";
/// The internal flag of a `.from` in a program that reads the headers of messages.
pub const READS_HEADERS: &str = "reads headers";
/// The internal flag of a `.from` in a program that reads the keys of messages.
pub const READS_KEY: &str = "reads the key";
/// The internal list of the fields that the program declares or reads in the events of an HTTP `.from`, as
/// `Event.field`.
pub const USED_FIELDS: &str = "the used fields";
/// An internal group number shared by `.from` uses that must stay in order, such as a table and the streams that look
/// it up.
pub const ORDERED_WITH: &str = "ordered with";
/// The internal flag of a `.to` whose outputs carry their path as their topic.
pub const PATH_PER_OUTPUT: &str = "a path per output";

/// The internal list of the fields that the records of a `.to` are known to have.
pub const FIELDS: &str = "the known fields";
/// The zone of the dates and local times that a `.to` writes.
pub const LOCAL_ZONE: &str = "the local zone";
/// The internal flag of a `.to` whose records are the changes of a table.
pub const CHANGES: &str = "changes of a table";

/// The static type of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldType {
    Bool,
    Int,
    Float,
    Text,
    Timestamp,
    Duration,
    Array(Box<FieldType>),
    Map(Box<FieldType>),
    Struct(Vec<(String, FieldType)>),
    /// A type that is unknown at compile time.
    Other,
}

/// The value of a parameter.
#[derive(Clone, Debug, PartialEq)]
pub enum SettingValue {
    Text(String),
    Integer(i64),
    /// A floating-point number.
    Number(f64),
    Flag(bool),
    /// Nanoseconds.
    Duration(i64),
    List(Vec<SettingValue>),
    Map(Vec<(String, String)>),
    /// The value of [`FIELDS`].
    Fields(Vec<(String, FieldType)>),
}

/// Names and values of parameters.
pub type NamedSettings = Vec<(Arc<str>, SettingValue)>;

/// The parameters of one use of a connector.
#[derive(Clone, Debug)]
pub struct ConnectorSettings {
    pub connector: Arc<str>,
    pub declaration: &'static KindDeclaration,
    /// The parameters of the `.from` or `.to`, which take precedence.
    pub of_use: NamedSettings,
    /// The parameters of the connector declaration.
    pub of_connector: NamedSettings,
}

impl ConnectorSettings {
    /// Creates the error for a missing, invalid or contradictory parameter.
    pub fn invalid(&self, reason: impl Display) -> ConfigError {
        ConfigError::Invalid { connector: self.connector.clone(), reason: reason.to_string() }
    }

    /// Creates the error for a use that this kind of connector does not support.
    pub fn unsupported(&self, reason: impl Display) -> ConfigError {
        ConfigError::Unsupported { connector: self.connector.clone(), reason: reason.to_string() }
    }

    /// Formats a warning about this connector.
    pub fn warning(&self, text: impl Display) -> String {
        format!("connector {}: {text}", self.connector)
    }

    /// Warns about each of `names` that the `.from` or `.to` sets although this kind ignores it.
    pub(crate) fn warn_of_unused(&self, names: &[&str], warnings: &mut Warnings) {
        for (name, _) in self.of_use.iter().filter(|(name, _)| names.contains(&&**name)) {
            warnings.add(self.warning(format_args!("{name} has no effect on {}; remove it", self.declaration.name)));
        }
    }

    /// Returns the raw value of a parameter.
    pub fn get(&self, name: &str) -> Option<&SettingValue> {
        let find = |list: &'_ NamedSettings| list.iter().position(|(of, _)| &**of == name);
        match find(&self.of_use) {
            Some(index) => Some(&self.of_use[index].1),
            None => Some(&self.of_connector[find(&self.of_connector)?].1),
        }
    }

    fn type_error(&self, name: &str, expected: &str) -> ConfigError {
        ConfigError::Parameter { connector: self.connector.clone(), name: name.into(), expected: expected.into() }
    }

    /// Like [`Self::text`], but ignores the connector declaration.
    pub fn text_of_use(&self, name: &str) -> Result<Option<String>, ConfigError> {
        let own = ConnectorSettings { of_connector: Vec::new(), ..self.clone() };
        own.text(name)
    }

    /// Returns a string parameter. Integers and booleans are converted.
    pub fn text(&self, name: &str) -> Result<Option<String>, ConfigError> {
        Ok(match self.get(name) {
            None => None,
            Some(SettingValue::Text(text)) => Some(text.clone()),
            Some(SettingValue::Integer(number)) => Some(number.to_string()),
            Some(SettingValue::Flag(flag)) => Some(flag.to_string()),
            Some(_) => return Err(self.type_error(name, "a string")),
        })
    }

    /// Returns a string, or a list of strings joined by commas.
    pub fn list(&self, name: &str) -> Result<Option<String>, ConfigError> {
        self.get(name).map(|_| Ok(self.texts(name)?.join(","))).transpose()
    }

    /// Returns the items of a list, or of a string that separates them with commas.
    pub(crate) fn items(&self, name: &str) -> Result<Vec<String>, ConfigError> {
        let list = self.list(name)?.unwrap_or_default();
        Ok(list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect())
    }

    /// Returns a string or a list of strings verbatim.
    pub(crate) fn texts(&self, name: &str) -> Result<Vec<String>, ConfigError> {
        let Some(SettingValue::List(items)) = self.get(name) else { return Ok(Vec::from_iter(self.text(name)?)) };
        let text = |item: &SettingValue| match item {
            SettingValue::Text(text) => Ok(text.clone()),
            _ => Err(self.type_error(name, "a string or a list of strings")),
        };
        items.iter().map(text).collect()
    }

    /// Returns an integer parameter, checked against its declared range.
    pub fn integer(&self, name: &str) -> Result<Option<i64>, ConfigError> {
        let number = match self.get(name) {
            None => return Ok(None),
            Some(SettingValue::Integer(number)) => Some(*number),
            Some(SettingValue::Text(text)) => text.trim().parse().ok(),
            Some(_) => None,
        };
        let (least, most) = match self.declaration.parameter(name).map(|parameter| parameter.takes) {
            Some(SettingType::Integer { min: least, max: most }) => (least, most),
            _ => (i64::MIN, i64::MAX),
        };
        let number = number.filter(|number| (least..=most).contains(number));
        number.map(Some).ok_or_else(|| self.type_error(name, &format!("an integer from {least} to {most}")))
    }

    /// Returns a non-negative number.
    pub fn number(&self, name: &str) -> Result<Option<f64>, ConfigError> {
        let number = match self.get(name) {
            None => return Ok(None),
            Some(SettingValue::Integer(number)) => Some(*number as f64),
            Some(SettingValue::Number(number)) => Some(*number),
            Some(SettingValue::Text(text)) => text.trim().parse().ok(),
            Some(_) => None,
        };
        let number = number.filter(|number: &f64| number.is_finite() && *number >= 0.0);
        number.map(Some).ok_or_else(|| self.type_error(name, "a number of at least 0"))
    }

    /// Returns a boolean parameter, `false` by default.
    pub fn flag(&self, name: &str) -> Result<bool, ConfigError> {
        match self.get(name) {
            None => Ok(false),
            Some(SettingValue::Flag(flag)) => Ok(*flag),
            Some(SettingValue::Text(text)) if matches!(&**text, "true" | "false") => Ok(&**text == "true"),
            Some(_) => Err(self.type_error(name, "true or false")),
        }
    }

    /// Returns a duration parameter. A bare number means seconds.
    pub fn duration(&self, name: &str) -> Result<Option<Duration>, ConfigError> {
        let duration = match self.get(name) {
            None => return Ok(None),
            Some(SettingValue::Duration(ns)) => u64::try_from(*ns).ok().map(Duration::from_nanos),
            Some(SettingValue::Integer(seconds)) => u64::try_from(*seconds).ok().map(Duration::from_secs),
            Some(SettingValue::Text(text)) => {
                text.trim().parse().ok().map(Duration::from_secs).or_else(|| duration::parse(text.trim()))
            }
            Some(_) => None,
        };
        duration.map(Some).ok_or_else(|| self.type_error(name, "a duration such as 30s, or a number of seconds"))
    }
}

/// Returns the first name in braces. Where fields are not substituted, that is literal text and rarely meant to be.
pub(crate) fn name_in_braces(text: &str) -> Option<&str> {
    let is_of_name = |char: char| matches!(char, '_' | '.') || char.is_ascii_alphanumeric();
    text.match_indices('{').find_map(|(at, _)| {
        let inner = &text[at + 1..];
        let end = inner.find(|char| !is_of_name(char)).unwrap_or(inner.len());
        (end > 0 && inner[end..].starts_with('}')).then_some(&inner[..end])
    })
}

/// Warnings for the user, without duplicates.
#[derive(Debug, Default)]
pub struct Warnings(Vec<String>);

impl Warnings {
    pub fn add(&mut self, text: String) {
        if !self.0.contains(&text) {
            self.0.push(text);
        }
    }

    /// Returns the warnings in the order in which they were added.
    pub fn into_vec(self) -> Vec<String> {
        self.0
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::declaration::{Parameter, TopicSyntax};

    static DECLARATION: KindDeclaration = KindDeclaration {
        name: "some",
        summary: "",
        parameters: &[
            Parameter {
                name: "port",
                takes: SettingType::Integer { min: 1, max: 65_535 },
                default: "",
                description: "",
            },
            Parameter { name: "qos", takes: SettingType::Integer { min: 0, max: 2 }, default: "", description: "" },
        ],
        one_of: &[],
        pair: None,
        shown: None,
        topic: None,
        topic_syntax: TopicSyntax::Path,
        source: &[],
        sink: &[],
    };

    /// Builds parameters from name-value pairs.
    pub fn named(list: &[(&str, SettingValue)]) -> NamedSettings {
        list.iter().map(|(name, value)| ((*name).into(), value.clone())).collect()
    }

    pub fn text(text: &str) -> SettingValue {
        SettingValue::Text(text.into())
    }

    fn settings(of_connector: NamedSettings, of_use: NamedSettings) -> ConnectorSettings {
        ConnectorSettings { connector: "c".into(), declaration: &DECLARATION, of_use, of_connector }
    }

    #[test]
    fn coerces_types_and_applies_overrides() {
        let own = named(&[
            ("port", text("1884")),
            ("topic", text("a")),
            ("keep_alive", SettingValue::Integer(20)),
            ("session_expiry", text("7d")),
            ("tls", text("true")),
            ("brokers", SettingValue::List(vec![text("x"), text("y:1")])),
            ("rate", SettingValue::Number(0.5)),
        ]);
        let settings = settings(own, named(&[("topic", text("b")), ("qos", SettingValue::Integer(0))]));
        assert_eq!(settings.integer("port"), Ok(Some(1884)));
        assert_eq!(settings.text("topic"), Ok(Some("b".into())));
        assert_eq!(settings.integer("qos"), Ok(Some(0)));
        assert_eq!(settings.text("username"), Ok(None));
        assert_eq!(settings.duration("keep_alive"), Ok(Some(Duration::from_secs(20))));
        assert_eq!(settings.duration("session_expiry"), Ok(Some(Duration::from_hours(7 * 24))));
        assert_eq!(settings.flag("tls"), Ok(true));
        assert_eq!(settings.list("brokers"), Ok(Some("x,y:1".into())));
        assert_eq!(settings.number("rate"), Ok(Some(0.5)));
    }

    #[test]
    fn errors_name_the_parameter() {
        let own = named(&[
            ("port", SettingValue::Integer(0)),
            ("tls", SettingValue::Integer(1)),
            ("keep_alive", text("soon")),
            ("rate", SettingValue::Integer(-1)),
            ("topic", SettingValue::List(Vec::new())),
        ]);
        let settings = settings(own, Vec::new());
        let errors = [
            settings.integer("port").expect_err("0 is no port").to_string(),
            settings.flag("tls").expect_err("1 is no flag").to_string(),
            settings.duration("keep_alive").expect_err("no duration").to_string(),
            settings.number("rate").expect_err("negative").to_string(),
            settings.text("topic").expect_err("no text").to_string(),
        ];
        for (error, name) in errors.iter().zip(["port", "tls", "keep_alive", "rate", "topic"]) {
            assert!(error.contains(name) && error.contains("connector c"), "{error}");
        }
    }
}

//! Topic patterns of `.from`, and the fields captured from topic levels.
//!
//! ```text
//! tele/{device}/SENSOR   tele/+/SENSOR   device: text
//! home/{floor}/{rest...} home/+/#        floor, rest: text
//! orders.{region}.>      orders.*.>      region: text (NATS)
//! /ack/{device}          /ack/+          device: text (HTTP)
//! ```

use crate::variables::{TextPart, parts, strip_variables};
use percent_encoding::percent_decode_str;
pub use rarog_connector_kinds::declaration::TopicSyntax;
use rarog_connector_kinds::http_path::{self, PathSegment, is_field_name};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

/// Topic prefix of marker messages, which a pipeline uses to find its position in a broker session. Markers are not
/// records.
pub const MARKER_TOPICS: &str = "rarog/marker/";

#[derive(Serialize, Deserialize)]
#[serde(remote = "TopicSyntax")]
enum SerializedSyntax {
    Mqtt,
    Nats,
    Kafka,
    Path,
}

/// Splits a pattern at the separators that are not in braces.
fn split(syntax: TopicSyntax, text: &str) -> impl Iterator<Item = &str> {
    let mut is_in_braces = false;
    text.split(move |char| {
        is_in_braces = syntax == TopicSyntax::Nats && (char == '{' || is_in_braces && char != '}');
        !is_in_braces && syntax.marks().0.starts_with(char)
    })
}

/// One level of a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TopicLevel {
    /// A literal level.
    Text(Arc<str>),
    /// Any level, `+`; with a name it is a field, `{name}`.
    Any(Option<Arc<str>>),
    /// All levels from here on, `#`; with a name they are a field, `{name...}`.
    Rest(Option<Arc<str>>),
}

/// The topics that a `.from` reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPattern {
    /// The `$share/GROUP/` prefix, or an empty string.
    pub(crate) shared: Arc<str>,
    pub(crate) levels: Vec<TopicLevel>,
    #[serde(default, with = "SerializedSyntax", skip_serializing_if = "TopicSyntax::is_mqtt")]
    syntax: TopicSyntax,
}

impl TopicPattern {
    /// Parses a pattern such as `tele/{device}/SENSOR`.
    pub fn parse(text: &str) -> Result<TopicPattern, String> {
        TopicPattern::parse_levels(text, TopicSyntax::Mqtt)
    }

    /// Parses a pattern in any syntax. Only MQTT patterns are validated here. Connectors validate the others.
    pub fn parse_as(text: &str, syntax: TopicSyntax) -> Result<TopicPattern, String> {
        let literal = || TopicPattern { shared: "".into(), levels: vec![TopicLevel::Text(text.into())], syntax };
        match syntax {
            TopicSyntax::Mqtt => TopicPattern::parse(text),
            TopicSyntax::Nats => Ok(TopicPattern::parse_levels(text, syntax).unwrap_or_else(|_| literal())),
            TopicSyntax::Kafka => Ok(literal()),
            TopicSyntax::Path if http_path::has_fields(text) => Ok(TopicPattern::from_path_with_fields(text)),
            TopicSyntax::Path => Ok(TopicPattern::from_path(text)),
        }
    }

    fn parse_levels(text: &str, syntax: TopicSyntax) -> Result<TopicPattern, String> {
        let group = text.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).filter(|_| syntax.is_mqtt());
        let plain = group.map_or(text, |(_, plain)| plain);
        let levels: Result<Vec<TopicLevel>, String> = split(syntax, plain).map(|text| level(text, syntax)).collect();
        let levels = levels?;
        let mut seen = HashSet::new();
        if let Some(twice) = levels.iter().filter_map(TopicLevel::name).find(|name| !seen.insert(*name)) {
            return Err(format!("{twice} names two topic levels"));
        }
        let is_rest = |level: &TopicLevel| matches!(level, TopicLevel::Rest(Some(_)));
        if levels.iter().rev().skip(1).any(is_rest) {
            return Err("{name...} matches the rest of the topic: nothing can follow it".into());
        }
        Ok(TopicPattern { shared: text[..text.len() - plain.len()].into(), levels, syntax })
    }

    /// Returns the pattern with its [variables](crate::variables) substituted.
    pub fn substitute(&self, fill_in: impl Fn(&str) -> Result<String, String>) -> Result<TopicPattern, String> {
        let mut levels = Vec::with_capacity(self.levels.len());
        let (separator, any, rest) = self.syntax.marks();
        for level in &self.levels {
            match level {
                TopicLevel::Text(text) => levels.extend(fill_in(text)?.split(separator).map(|level| match level {
                    text if self.syntax == TopicSyntax::Path => TopicLevel::Text(text.into()),
                    _ if level == any => TopicLevel::Any(None),
                    _ if level == rest => TopicLevel::Rest(None),
                    text => TopicLevel::Text(text.into()),
                })),
                known => levels.push(known.clone()),
            }
        }
        Ok(TopicPattern { levels, ..self.clone() })
    }

    /// Creates a pattern for one literal server path, adding a leading slash if it is missing.
    pub fn from_path(text: &str) -> TopicPattern {
        let levels = text.strip_prefix('/').unwrap_or(text).split('/').map(|level| TopicLevel::Text(level.into()));
        let levels = std::iter::once(TopicLevel::Text("".into())).chain(levels).collect();
        TopicPattern { shared: "".into(), levels, syntax: TopicSyntax::Mqtt }
    }

    fn from_path_with_fields(text: &str) -> TopicPattern {
        let segments = std::iter::once(PathSegment::Literal("")).chain(http_path::segments(text));
        let levels = segments.map(|segment| match segment {
            PathSegment::Literal(text) => TopicLevel::Text(text.into()),
            PathSegment::Field(name) => TopicLevel::Any(Some(name.into())),
            PathSegment::Rest(name) => TopicLevel::Rest(Some(name.into())),
        });
        TopicPattern { shared: "".into(), levels: levels.collect(), syntax: TopicSyntax::Path }
    }

    /// Returns the topic filter to subscribe with.
    pub fn filter(&self) -> String {
        let (separator, any, rest) = self.syntax.marks();
        let levels = self.levels.iter().map(|level| match level {
            TopicLevel::Text(text) => text,
            TopicLevel::Any(_) => any,
            TopicLevel::Rest(_) => rest,
        });
        format!("{}{}", self.shared, levels.collect::<Vec<_>>().join(separator))
    }

    /// Returns the pattern with a field for each wildcard: `a/+/#` becomes `a/{device}/{rest...}`.
    pub fn with_fields(&self) -> String {
        let mut open = 0;
        let levels = self.levels.iter().map(|level| match level {
            TopicLevel::Any(None) => {
                open += 1;
                let name = if open == 1 { "device".into() } else { format!("part{open}") };
                TopicLevel::Any(Some(name.into()))
            }
            TopicLevel::Rest(None) => TopicLevel::Rest(Some("rest".into())),
            known => known.clone(),
        });
        TopicPattern { levels: levels.collect(), ..self.clone() }.to_string()
    }

    /// Returns the names of the captured fields, in order.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.levels.iter().filter_map(TopicLevel::name)
    }

    /// Returns whether the pattern has wildcards and captures no field.
    pub fn is_wildcard(&self) -> bool {
        self.names().next().is_none() && !self.levels.iter().all(|level| matches!(level, TopicLevel::Text(_)))
    }

    /// Returns whether `topic` matches the pattern.
    pub fn matches(&self, topic: &str) -> bool {
        if let (TopicSyntax::Kafka, [TopicLevel::Text(pattern)]) = (self.syntax, &self.levels[..]) {
            return has_variable(pattern) || matches_glob(pattern, topic);
        }
        let reaches = !self.syntax.is_mqtt()
            || !topic.starts_with('$')
            || matches!(self.levels.first(), Some(TopicLevel::Text(_)));
        let mut actual = topic.split(self.syntax.marks().0);
        for level in &self.levels {
            match (level, actual.next()) {
                (TopicLevel::Any(_) | TopicLevel::Rest(_), Some("")) if self.syntax == TopicSyntax::Path => {
                    return false;
                }
                (TopicLevel::Rest(_), next) => return reaches && (next.is_some() || self.syntax.is_mqtt()),
                (TopicLevel::Any(_), Some(_)) => {}
                (TopicLevel::Text(text), Some(actual)) if **text == *actual || has_variable(text) => {}
                _ => return false,
            }
        }
        reaches && actual.next().is_none()
    }

    pub fn syntax(&self) -> TopicSyntax {
        self.syntax
    }

    /// Returns the fields captured from a matching topic. A `{rest...}` field is omitted if the topic ends before it.
    pub fn fields<'t>(&self, topic: &'t str) -> Vec<(Arc<str>, &'t str)> {
        let mut fields = Vec::new();
        let mut left = Some(topic);
        for level in &self.levels {
            let Some(here) = left else { break };
            let (first, remaining) = here
                .split_once(self.syntax.marks().0)
                .map_or((here, None), |(first, remaining)| (first, Some(remaining)));
            match level {
                TopicLevel::Any(Some(name)) => fields.push((name.clone(), first)),
                TopicLevel::Rest(Some(name)) => fields.push((name.clone(), here)),
                TopicLevel::Text(_) | TopicLevel::Any(None) | TopicLevel::Rest(None) => {}
            }
            left = remaining;
        }
        fields
    }

    /// Returns the value of a captured text, which is percent-encoded in a path.
    pub fn unescape<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.syntax == TopicSyntax::Path { percent_decode_str(text).decode_utf8_lossy() } else { text.into() }
    }
}

impl TopicLevel {
    fn name(&self) -> Option<&Arc<str>> {
        match self {
            TopicLevel::Any(name) | TopicLevel::Rest(name) => name.as_ref(),
            TopicLevel::Text(_) => None,
        }
    }
}

impl std::fmt::Display for TopicPattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (separator, any, rest) = self.syntax.marks();
        let levels = self.levels.iter().map(|level| match level {
            TopicLevel::Text(text) => text.to_string(),
            TopicLevel::Any(None) => any.into(),
            TopicLevel::Rest(None) => rest.into(),
            TopicLevel::Any(Some(name)) => format!("{{{name}}}"),
            TopicLevel::Rest(Some(name)) => format!("{{{name}...}}"),
        });
        write!(f, "{}{}", self.shared, levels.collect::<Vec<_>>().join(separator))
    }
}

/// Returns whether a level contains a variable. Until a connector substitutes it, the level matches any text.
fn has_variable(text: &str) -> bool {
    text.contains("${") && parts(text).iter().any(|part| matches!(part, TextPart::Variable(_)))
}

fn matches_glob(pattern: &str, text: &str) -> bool {
    let Some((start, tail)) = pattern.split_once('*') else { return pattern == text };
    let (middle, end) = tail.rsplit_once('*').unwrap_or(("", tail));
    let between = text.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    between
        .and_then(|between| middle.split('*').try_fold(between, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

fn level(text: &str, syntax: TopicSyntax) -> Result<TopicLevel, String> {
    let Some(inside) = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')) else {
        return match text {
            _ if text == syntax.marks().1 => Ok(TopicLevel::Any(None)),
            _ if text == syntax.marks().2 => Ok(TopicLevel::Rest(None)),
            _ if strip_variables(text).contains(['{', '}']) => {
                Err(format!("in `{text}` the braces cover only part of a level: {{name}} must be a whole level"))
            }
            _ => Ok(TopicLevel::Text(text.into())),
        };
    };
    let (name, is_rest) = inside.strip_suffix("...").map_or((inside, false), |name| (name, true));
    if !is_field_name(name) {
        return Err(format!("`{{{inside}}}` has to name a field, such as {{device}}"));
    }
    Ok(if is_rest { TopicLevel::Rest(Some(name.into())) } else { TopicLevel::Any(Some(name.into())) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> TopicPattern {
        TopicPattern::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn captures_levels_as_fields() {
        for (text, filter, topic, expected) in [
            ("tele/{device}/SENSOR", "tele/+/SENSOR", "tele/living room/SENSOR", &[("device", "living room")][..]),
            ("{a}/{b}", "+/+", "/x", &[("a", ""), ("b", "x")]),
            ("home/{floor}/{rest...}", "home/+/#", "home/1/a/b", &[("floor", "1"), ("rest", "a/b")]),
            ("home/{rest...}", "home/#", "home", &[]),
            ("home/{rest...}", "home/#", "home/", &[("rest", "")]),
            ("{all...}", "#", "a/b", &[("all", "a/b")]),
            ("+/{b}/#", "+/+/#", "a/b/c/d", &[("b", "b")]),
            ("$share/g/x/{d}", "$share/g/x/+", "x/1", &[("d", "1")]),
        ] {
            let pattern = pattern(text);
            assert_eq!((pattern.filter().as_str(), pattern.to_string().as_str()), (filter, text));
            assert!(pattern.matches(topic), "{text} {topic}");
            let fields = pattern.fields(topic);
            let fields: Vec<(&str, &str)> = fields.iter().map(|(name, value)| (&**name, *value)).collect();
            assert_eq!(fields, expected, "{text} {topic}");
        }
    }

    #[test]
    fn matching_follows_mqtt_spec() {
        for (text, topic, expected) in [
            ("a/b", "a/b", true),
            ("a/b", "a/b/c", false),
            ("a/b", "a", false),
            ("a/{x}", "a", false),
            ("a/{x}", "a/", true),
            ("a/{x...}", "a", true),
            ("a/#", "ab", false),
            ("{x...}", "$SYS/x", false),
            ("+/x", "$SYS/x", false),
            ("$SYS/{x}", "$SYS/x", true),
        ] {
            assert_eq!(pattern(text).matches(topic), expected, "{text} {topic}");
        }
        for (text, expected) in [("a/b", false), ("a/+", true), ("a/#", true), ("a/{b}", false), ("{a}/+", false)] {
            assert_eq!(pattern(text).is_wildcard(), expected, "{text}");
        }
    }

    #[test]
    fn paths_capture_decoded_segments() {
        let path = TopicPattern::parse_as("ack/{device}", TopicSyntax::Path).expect("every path is valid");
        assert!(path.matches("/ack/a%20b+c") && !path.matches("/ack/"));
        assert_eq!(path.unescape(path.fields("/ack/a%20b+c")[0].1), "a b+c");
    }

    #[test]
    fn substitutes_variables() {
        let pattern = pattern("${SITE}/a${N}/{device}");
        assert!(pattern.matches("plant/a1/x") && !pattern.matches("plant/a1"));
        let value = |text: &str| Ok(text.replace("${SITE}", "plant/+").replace("${N}", "1"));
        let filled = pattern.substitute(value).expect("all are known");
        assert_eq!((filled.to_string(), filled.filter()), ("plant/+/a1/{device}".into(), "plant/+/a1/+".into()));
        assert!(filled.matches("plant/hall/a1/x") && !filled.matches("plant/hall/a2/x"));
        assert_eq!(pattern.substitute(|_| Err("it is not set".into())), Err("it is not set".into()));
    }

    #[test]
    fn with_fields_names_wildcards() {
        for (text, expected) in [("a/+/b", "a/{device}/b"), ("+/+/#", "{device}/{part2}/{rest...}"), ("a/{b}", "a/{b}")]
        {
            assert_eq!(pattern(text).with_fields(), expected);
        }
    }

    #[test]
    fn invalid_pattern_messages() {
        for (text, expected) in [
            ("a/x{b}", "only part of a level"),
            ("a/{b", "only part of a level"),
            ("a/{}", "has to name a field"),
            ("a/{living room}", "has to name a field"),
            ("a/{1st}", "has to name a field"),
            ("{a}/{a}", "a names two topic levels"),
            ("{a...}/b", "nothing can follow it"),
        ] {
            let error = TopicPattern::parse(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}

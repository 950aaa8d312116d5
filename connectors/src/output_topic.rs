//! Topics built from VPL's topic templates. A field value cannot add levels or wildcards that its placeholder does not allow.
//!
//! The rules apply to every connector. They reject the topics over which a broker would close the connection, since such an
//! output would be retried forever.

use std::sync::Arc;

/// The bytes of a topic at the most.
const TOPIC_BYTES: usize = u16::MAX as usize;
/// The levels of a topic at the most: mosquitto takes no more.
const TOPIC_LEVELS: usize = 200;

/// A record's values do not form a valid topic. Its output becomes a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    #[error("a topic cannot contain {0:?}")]
    Character(char),
    #[error("`/` starts a new topic level; add `...` after the field name to allow that")]
    Separator,
    #[error("the topic is empty")]
    Empty,
    #[error("the topic has {bytes} bytes; the limit is {TOPIC_BYTES}")]
    TooLong { bytes: usize },
    #[error("the topic has {levels} levels; the limit is {TOPIC_LEVELS}")]
    TooDeep { levels: usize },
    #[error("topics that begin with `$` are reserved for the broker")]
    Reserved,
}

/// Builds a topic from literal text and field values.
#[derive(Debug, Default)]
pub struct OutputTopic {
    text: String,
    /// Does the topic begin with a value?
    begins_with_value: bool,
}

impl OutputTopic {
    /// Appends literal text.
    pub fn push_text(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// Appends a field value, which may contain `/` only if `takes_rest` is set.
    pub fn push_value(&mut self, value: &str, takes_rest: bool) -> Result<(), TopicError> {
        if let Some(char) = value.chars().find(|char| matches!(char, '+' | '#') || !is_text(*char)) {
            return Err(TopicError::Character(char));
        }
        if !takes_rest && value.contains('/') {
            return Err(TopicError::Separator);
        }
        self.begins_with_value |= self.text.is_empty();
        self.text.push_str(value);
        Ok(())
    }

    /// Validates and returns the topic.
    pub fn finish(self) -> Result<Arc<str>, TopicError> {
        let levels = self.text.split('/').count();
        match self.text.len() {
            0 => Err(TopicError::Empty),
            bytes if bytes > TOPIC_BYTES => Err(TopicError::TooLong { bytes }),
            _ if levels > TOPIC_LEVELS => Err(TopicError::TooDeep { levels }),
            // By some of them brokers are given orders.
            _ if self.begins_with_value && self.text.starts_with('$') => Err(TopicError::Reserved),
            _ => Ok(self.text.into()),
        }
    }
}

/// Brokers may close the connection over control characters, and over what Unicode says is no character.
fn is_text(char: char) -> bool {
    !char.is_control() && !matches!(char, '\u{FDD0}'..='\u{FDEF}') && u32::from(char) & 0xFFFE != 0xFFFE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(values: &[(&str, bool)]) -> Result<Arc<str>, TopicError> {
        let mut topic = OutputTopic::default();
        values.iter().try_for_each(|(value, takes_rest)| topic.push_value(value, *takes_rest))?;
        topic.finish()
    }

    #[test]
    fn values_stand_in_their_place() {
        let mut under = OutputTopic::default();
        under.push_text("$aws/things/");
        assert_eq!(under.push_value("küche 1", false), Ok(()));
        under.push_text("/");
        assert_eq!(under.push_value("a/$b", true), Ok(()));
        assert_eq!(under.finish().as_deref(), Ok("$aws/things/küche 1/a/$b"));
        assert_eq!(topic(&[("", false), ("a", false)]).as_deref(), Ok("a"));
    }

    #[test]
    fn what_makes_another_topic_or_none_is_refused() {
        let long = "x".repeat(TOPIC_BYTES + 1);
        let deep = "/".repeat(TOPIC_LEVELS);
        for (values, why) in [
            (&[("a+", true)][..], "'+'"),
            (&[("#", true)], "'#'"),
            (&[("a\0", true)], "'\\0'"),
            (&[("a\n", true)], "'\\n'"),
            (&[("\u{85}", true)], "\\u{85}"),
            (&[("\u{1FFFF}", true)], "\\u{1ffff}"),
            (&[("a/b", false)], "..."),
            (&[("", false)], "empty"),
            (&[("$SYS/x", true)], "$"),
            (&[("", false), ("$x", false)], "$"),
            (&[(&long, false)], "65536 bytes"),
            (&[(&deep, true)], "201 levels"),
        ] {
            let error = topic(values).expect_err(why).to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(topic(&[(&long[1..], false)]).is_ok() && topic(&[(&deep[1..], true)]).is_ok());
    }
}

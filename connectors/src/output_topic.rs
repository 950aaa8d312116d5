//! Topics, URL paths and file paths built from VPL's templates. A field value cannot add levels, wildcards, path segments or
//! query parameters that its placeholder does not allow.
//!
//! The rules for topics apply to every connector. They reject the topics over which a broker would close the connection, since
//! such an output would be retried forever.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::sync::Arc;

/// The maximum topic length.
const TOPIC_BYTES: usize = u16::MAX as usize;
/// The maximum number of topic levels that mosquitto accepts.
const TOPIC_LEVELS: usize = 200;

const KAFKA_TOPIC_BYTES: usize = 249;
/// A server closes the connection over a protocol line of more than 4 KiB.
const SUBJECT_BYTES: usize = 3072;

/// The length of a URL path with its query that servers commonly accept.
const URL_PATH_BYTES: usize = 8000;
/// `NAME_MAX` of common file systems.
const FILE_NAME_BYTES: usize = 255;
/// All but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// What a template builds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TemplateKind {
    #[default]
    Topic,
    /// A path with an optional query.
    Url,
    File,
    /// A NATS subject.
    Subject,
    KafkaTopic,
}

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
    #[error("`.` starts a new token of the subject; add `...` after the field name to allow that")]
    SubjectSeparator,
    #[error("names that begin with `$`, `__` or `_INBOX.` are reserved for the server")]
    ReservedName,
    #[error("a token of the subject is empty")]
    EmptyToken,
    #[error("the name has {bytes} bytes; the limit is {limit}")]
    NameTooLong { bytes: usize, limit: usize },
    #[error("a file name cannot contain {0:?}")]
    FileCharacter(char),
    #[error("`/` starts a directory; add `...` after the field name to allow that")]
    FileSeparator,
    #[error("a path segment cannot be empty, `.` or `..`")]
    Segment,
    #[error("a path or file name has {bytes} bytes; the limit is {limit}")]
    PathTooLong { bytes: usize, limit: usize },
}

/// Builds a topic from literal text and field values.
#[derive(Debug, Default)]
pub struct OutputTopic {
    kind: TemplateKind,
    text: String,
    /// The offset of the first value.
    first_value: Option<usize>,
    /// Whether the path of a URL ends with literal text.
    ends_with_text: bool,
}

impl OutputTopic {
    pub fn new(kind: TemplateKind) -> OutputTopic {
        OutputTopic { kind, ..OutputTopic::default() }
    }

    /// Appends literal text.
    pub fn push_text(&mut self, text: &str) {
        self.ends_with_text |= self.kind == TemplateKind::Url && !self.text.contains('?') && !text.starts_with('?');
        self.text.push_str(text);
    }

    /// Appends a field value, which may contain `/` only if `takes_rest` is set.
    pub fn push_value(&mut self, value: &str, takes_rest: bool) -> Result<(), TopicError> {
        self.first_value.get_or_insert(self.text.len());
        if self.kind == TemplateKind::Url {
            let is_query = self.text.contains('?');
            self.ends_with_text &= is_query;
            for (index, segment) in value.split(|char| takes_rest && !is_query && char == '/').enumerate() {
                self.text.extend((index > 0).then_some("/").into_iter().chain(utf8_percent_encode(segment, ENCODED)));
            }
            return Ok(());
        }
        if matches!(self.kind, TemplateKind::Subject | TemplateKind::KafkaTopic) {
            self.text.push_str(value);
            let adds_token = self.kind == TemplateKind::Subject && !takes_rest && value.contains('.');
            return if adds_token { Err(TopicError::SubjectSeparator) } else { Ok(()) };
        }
        let is_topic = self.kind == TemplateKind::Topic;
        if let Some(char) = value.chars().find(|char| is_topic && matches!(char, '+' | '#') || !is_text(*char)) {
            return Err(if is_topic { TopicError::Character(char) } else { TopicError::FileCharacter(char) });
        }
        if !takes_rest && value.contains('/') {
            return Err(if is_topic { TopicError::Separator } else { TopicError::FileSeparator });
        }
        self.text.push_str(value);
        Ok(())
    }

    /// Checks the segments from the first value on.
    fn finish_path(self) -> Result<Arc<str>, TopicError> {
        let (path, longest, limit) = match self.kind {
            TemplateKind::Url => (self.text.split('?').next().unwrap_or_default(), self.text.len(), URL_PATH_BYTES),
            _ => (&*self.text, self.text.split('/').map(str::len).max().unwrap_or(0), FILE_NAME_BYTES),
        };
        if longest > limit {
            return Err(TopicError::PathTooLong { bytes: longest, limit });
        }
        if let Some(first) = self.first_value.filter(|first| *first <= path.len()) {
            let variable = &path[path[..first].rfind('/').map_or(0, |slash| slash + 1)..];
            // A URL may end with a slash.
            let variable = variable.strip_suffix('/').filter(|_| self.ends_with_text).unwrap_or(variable);
            if variable.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
                return Err(TopicError::Segment);
            }
        }
        Ok(self.text.into())
    }

    /// Validates and returns the topic or path.
    pub fn finish(self) -> Result<Arc<str>, TopicError> {
        match self.kind {
            TemplateKind::Topic => {}
            TemplateKind::Url | TemplateKind::File => return self.finish_path(),
            // The subjects of the server's APIs, and the internal topics of a cluster.
            _ if self.first_value == Some(0) && ["$", "__", "_INBOX."].iter().any(|of| self.text.starts_with(of)) => {
                return Err(TopicError::ReservedName);
            }
            TemplateKind::Subject => return check_subject(&self.text).map(|()| self.text.into()),
            TemplateKind::KafkaTopic => return check_kafka_topic(&self.text).map(|()| self.text.into()),
        }
        let levels = self.text.split('/').count();
        match self.text.len() {
            0 => Err(TopicError::Empty),
            bytes if bytes > TOPIC_BYTES => Err(TopicError::TooLong { bytes }),
            _ if levels > TOPIC_LEVELS => Err(TopicError::TooDeep { levels }),
            // Some `$` topics control the broker.
            _ if self.first_value == Some(0) && self.text.starts_with('$') => Err(TopicError::Reserved),
            _ => Ok(self.text.into()),
        }
    }
}

fn check_name(name: &str, limit: usize, is_allowed: fn(char) -> bool) -> Result<(), TopicError> {
    match (name.len(), name.chars().find(|char| !is_allowed(*char))) {
        (0, _) => Err(TopicError::Empty),
        (_, Some(char)) => Err(TopicError::Character(char)),
        (bytes, _) if bytes > limit => Err(TopicError::NameTooLong { bytes, limit }),
        _ => Ok(()),
    }
}

pub(crate) fn check_kafka_topic(topic: &str) -> Result<(), TopicError> {
    check_name(topic, KAFKA_TOPIC_BYTES, |char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_' | '-'))
}

fn check_subject(subject: &str) -> Result<(), TopicError> {
    check_name(subject, SUBJECT_BYTES, |char| is_text(char) && !char.is_whitespace() && !matches!(char, '*' | '>'))?;
    if subject.split('.').any(str::is_empty) { Err(TopicError::EmptyToken) } else { Ok(()) }
}

/// Rejects control characters and Unicode noncharacters, which can make a broker disconnect.
fn is_text(char: char) -> bool {
    !char.is_control() && !matches!(char, '\u{FDD0}'..='\u{FDEF}') && u32::from(char) & 0xFFFE != 0xFFFE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(values: &[(&str, bool)]) -> Result<Arc<str>, TopicError> {
        let mut topic = OutputTopic::default();
        for (value, takes_rest) in values {
            topic.push_value(value, *takes_rest)?;
        }
        topic.finish()
    }

    #[test]
    fn substitutes_values() {
        let mut under = OutputTopic::default();
        under.push_text("$aws/things/");
        assert_eq!(under.push_value("küche 1", false), Ok(()));
        under.push_text("/");
        assert_eq!(under.push_value("a/$b", true), Ok(()));
        assert_eq!(under.finish().as_deref(), Ok("$aws/things/küche 1/a/$b"));
        assert_eq!(topic(&[("", false), ("a", false)]).as_deref(), Ok("a"));
    }

    #[test]
    fn rejects_injection_and_invalid_topics() {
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

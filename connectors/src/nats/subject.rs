//! Subjects and their filters, in which `*` is one token and `>` all further ones.

use crate::message::Message;
use std::collections::HashMap;
use std::sync::Arc;

/// Returns whether some subject matches both filters. A subject is a filter, too.
pub(super) fn overlaps(filter: &str, other: &str) -> bool {
    let mut tokens = filter.split('.');
    let mut others = other.split('.');
    loop {
        match (tokens.next(), others.next()) {
            (None, None) | (Some(">"), Some(_)) | (Some(_), Some(">")) => return true,
            (Some(token), Some(other)) if token == other || token == "*" || other == "*" => {}
            _ => return false,
        }
    }
}

pub(super) fn check_filter(filter: &str) -> Result<(), &'static str> {
    let tokens = || filter.split('.');
    match () {
        _ if tokens().any(str::is_empty) => Err("a token between its dots is empty"),
        _ if filter.contains(|char: char| char.is_whitespace() || char.is_control()) => Err("it contains whitespace"),
        _ if filter.contains(['{', '}']) => Err("{name} must be a whole token, and {name...} the last one"),
        _ if tokens().rev().skip(1).any(|token| token == ">") => Err("> must be the last token"),
        _ if tokens().any(|token| token.len() > 1 && token.contains(['*', '>'])) => Err("* and > must be whole tokens"),
        _ => Ok(()),
    }
}

/// Converts the messages of one subscription.
pub(super) struct Converter {
    /// The filters of earlier subscriptions, which deliver the messages that they match.
    earlier: Vec<String>,
    reads_headers: bool,
    /// Interned subject names. `None` if an earlier subscription delivers the subject.
    subjects: HashMap<Box<str>, Option<Arc<str>>>,
}

impl Converter {
    const SUBJECT_LIMIT: usize = 4096;

    pub fn new(earlier: &[String], reads_headers: bool) -> Converter {
        Converter { earlier: earlier.to_vec(), reads_headers, subjects: HashMap::new() }
    }

    pub fn convert(&mut self, message: async_nats::Message) -> Option<Message> {
        let subject = self.subjects.get(message.subject.as_str()).cloned().unwrap_or_else(|| {
            if self.subjects.len() >= Self::SUBJECT_LIMIT {
                self.subjects.clear();
            }
            let name = message.subject.as_str();
            let own = (!self.earlier.iter().any(|filter| overlaps(filter, name))).then(|| Arc::from(name));
            self.subjects.insert(name.into(), own.clone());
            own
        });
        let mut converted = Message::new(subject?, message.payload);
        for (name, values) in message.headers.iter().filter(|_| self.reads_headers).flat_map(|all| all.iter()) {
            let name: Arc<str> = AsRef::<str>::as_ref(name).into();
            converted.headers.extend(values.iter().map(|value| (name.clone(), value.as_str().to_owned().into())));
        }
        Some(converted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn wildcards_match_tokens() {
        let subjects = ["a", "a.b", "a.b.c", "x.b"];
        let matching = |filter| subjects.into_iter().filter(|subject| overlaps(filter, subject)).collect::<Vec<_>>();
        assert_eq!(matching("a.*"), ["a.b"]);
        assert_eq!(matching("a.>"), ["a.b", "a.b.c"]);
        assert_eq!(matching("*.b"), ["a.b", "x.b"]);
        assert!(overlaps("a.*", "*.b") && !overlaps("a.*.c", "a.b"));
        for (filter, reason) in [
            ("", "is empty"),
            ("a..b", "is empty"),
            ("a b", "whitespace"),
            ("a.>.b", "> must be the last token"),
            ("a*", "* and > must be whole tokens"),
            ("a.{b", "{name} must be a whole token"),
        ] {
            assert_fails(check_filter(filter), reason);
        }
    }
}

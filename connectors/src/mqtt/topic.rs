//! MQTT topic filter matching and overlap.
//!
//! All subscriptions of a connection share one queue, and a message does not identify the subscription that it matched.
//! If it matches two, a broker may send one copy or two.

/// The prefix of shared subscriptions: `$share/GROUP/FILTER`.
pub(super) const SHARED: &str = "$share/";

/// Returns whether a topic matches a filter.
///
/// `+` matches one level; `#` matches the remaining levels and their parent. A leading wildcard does not match topics
/// that start with `$`. The `$share/GROUP/` prefix of a filter is ignored.
pub fn matches(filter: &str, topic: &str) -> bool {
    let filter = strip_share(filter);
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut filter = filter.split('/');
    let mut topic = topic.split('/');
    loop {
        match (filter.next(), topic.next()) {
            (Some("#"), _) => return true,
            (Some("+"), Some(_)) => {}
            (Some(level), Some(of_topic)) if level == of_topic => {}
            (None, None) => return true,
            _ => return false,
        }
    }
}

/// Returns whether `wide` matches every topic that `narrow` matches. Shared subscriptions neither cover nor are
/// covered, because they receive only some messages. [`super::filter_tree`] implements the same rule.
#[cfg(test)]
pub(super) fn covers(wide: &str, narrow: &str) -> bool {
    if wide == narrow {
        return true;
    }
    if [wide, narrow].iter().any(|filter| filter.starts_with(SHARED)) {
        return false;
    }
    if narrow.starts_with('$') && wide.starts_with(['+', '#']) {
        return false;
    }
    let mut wide = wide.split('/');
    let mut narrow = narrow.split('/');
    loop {
        match (wide.next(), narrow.next()) {
            (Some("#"), _) => return true,
            (Some("+"), Some(level)) if level != "#" => {}
            (Some(level), Some(of_narrow)) if level == of_narrow => {}
            (None, None) => return true,
            _ => return false,
        }
    }
}

/// Returns whether any topic matches both filters. The filter tree implements the same rule.
pub fn overlap(a: &str, b: &str) -> bool {
    let a = strip_share(a);
    let b = strip_share(b);
    let reaches = |wild: &str, other: &str| !(other.starts_with('$') && wild.starts_with(['+', '#']));
    if !reaches(a, b) || !reaches(b, a) {
        return false;
    }
    let mut a = a.split('/');
    let mut b = b.split('/');
    loop {
        match (a.next(), b.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some("+"), Some(_)) | (Some(_), Some("+")) => {}
            (Some(of_a), Some(of_b)) if of_a == of_b => {}
            _ => return false,
        }
    }
}

/// Returns a filter that matches all expansions of a topic template. `{name...}` may expand to several levels.
pub(super) fn covering(template: &str) -> String {
    let mut levels = Vec::new();
    for level in template.split('/') {
        if level.contains("...}") {
            levels.push("#");
            break;
        }
        levels.push(if level.contains('{') { "+" } else { level });
    }
    levels.join("/")
}

/// Strips the `$share/GROUP/` prefix.
pub(super) fn strip_share(filter: &str) -> &str {
    let shared = filter.strip_prefix(SHARED).and_then(|rest| rest.split_once('/'));
    shared.map_or(filter, |(_, filter)| filter)
}

/// Returns whether the text is a valid topic filter.
pub fn is_filter(text: &str) -> bool {
    rumqttc::valid_filter(text) && !text.contains('\0') && text.len() <= usize::from(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_follows_spec() {
        for (filter, topic, expected) in [
            ("a/b", "a/b", true),
            ("a/b", "a/b/c", false),
            ("a/b", "a", false),
            ("a/+", "a/b", true),
            ("a/+", "a", false),
            ("a/+", "a/", true),
            ("a/+/c", "a/b/c", true),
            ("+/+", "/x", true),
            ("+", "/x", false),
            ("a/#", "a", true),
            ("a/#", "a/b/c", true),
            ("a/#", "ab", false),
            ("#", "a/b", true),
            ("#", "$SYS/x", false),
            ("+/x", "$SYS/x", false),
            ("$SYS/#", "$SYS/x", true),
            ("$share/g/a/+", "a/b", true),
            ("$share/g/a/+", "b/b", false),
        ] {
            assert_eq!(matches(filter, topic), expected, "{filter} {topic}");
        }
    }

    #[test]
    fn derives_filter_from_template() {
        for (template, filter) in [
            ("a/b", "a/b"),
            ("a/{x}/b", "a/+/b"),
            ("a/x{of.x}-{y}", "a/+"),
            ("{x}", "+"),
            ("a/{path...}/b", "a/#"),
            ("{path...}", "#"),
        ] {
            assert_eq!(covering(template), filter, "{template}");
        }
    }

    #[test]
    fn covers_and_overlap_agree_with_matches() {
        let filters = ["a", "a/b", "a/+", "a/#", "+/b", "+", "#", "a/b/c", "a/+/c", "$SYS/#", "$SYS/x", "+/+", "+/#"];
        let topics = ["a", "a/b", "a/c", "c/b", "b", "a/b/c", "a/x/c", "$SYS/x", "$SYS", "x/y", "a/", "/"];
        for a in filters {
            for b in filters {
                let both = topics.iter().filter(|topic| matches(a, topic) && matches(b, topic)).count();
                let of_b = topics.iter().filter(|topic| matches(b, topic)).count();
                // The topics distinguish all these filters. `covers` does not exploit that `+/#` is equivalent to `#`.
                assert_eq!(covers(a, b), both == of_b && (a, b) != ("+/#", "#"), "{a} covers {b}");
                assert_eq!(overlap(a, b), both > 0, "{a} and {b}");
            }
        }
        assert!(!covers("#", "$share/g/a") && !covers("$share/g/#", "a") && overlap("$share/g/a", "a"));
    }
}

//! The fields that a `file` source captures from the paths that match its glob.
//!
//! ```text
//! /var/log/{site}/{host}.log*   /var/log/oslo/web1.log.1   site: "oslo", host: "web1"
//! ```
//! Only the end of a path is matched, from the first level that has a field, so that a copy in another directory has the
//! same fields.

use rarog_connector_kinds::file::{WILDCARDS, path_fields};
use regex::Regex;
use std::sync::Arc;

/// What rotation appends to the name of a file.
const ROTATION_SUFFIX: &str = "(?:[._-][^/]*)?";

#[derive(Clone, Debug)]
pub struct PathPattern {
    names: Vec<Arc<str>>,
    /// One group for each name.
    regex: Regex,
}

/// Returns the names of the fields in a path.
pub fn field_names(path: &str) -> impl Iterator<Item = Arc<str>> {
    path_fields(path).map(|(name, _)| name.into())
}

impl PathPattern {
    /// Returns `None` if the path has neither fields nor wildcards.
    pub fn new(path: &str) -> Option<PathPattern> {
        let names: Vec<Arc<str>> = field_names(path).collect();
        if names.is_empty() && !path.contains(WILDCARDS) {
            return None;
        }
        let first = path_fields(path).next().map_or(0, |(_, field)| field.start);
        let mut from = path[..first].rfind('/').map_or(0, |slash| slash + 1);
        let mut regex = String::from("(?s)(?:^|/)");
        for (_, field) in path_fields(path) {
            regex += &glob_regex(&path[from..field.start]);
            regex += "([^/]*)";
            from = field.end;
        }
        let regex = Regex::new(&format!("{regex}{}{ROTATION_SUFFIX}$", glob_regex(&path[from..]))).ok()?;
        Some(PathPattern { names, regex })
    }

    pub fn has_fields(&self) -> bool {
        !self.names.is_empty()
    }

    pub fn has_field(&self, name: &str) -> bool {
        self.names.iter().any(|own| **own == *name)
    }

    /// Returns no fields if the path does not match.
    pub fn fields<'p>(&self, path: &'p str) -> Vec<(Arc<str>, &'p str)> {
        let Some(groups) = self.regex.captures(path) else { return Vec::new() };
        self.names.iter().cloned().zip(groups.iter().skip(1).flatten().map(|group| group.as_str())).collect()
    }
}

fn glob_regex(mut glob: &str) -> String {
    let mut regex = String::new();
    while let Some(next) = glob.chars().next() {
        let until = |close: char, skipped: usize| Some(skipped + glob.get(skipped..)?.find(close)? + 1);
        let (part, length) = match (next, until(']', 2), until('}', 2)) {
            _ if glob.starts_with("**/") => ("(?:.*/)?".into(), 3),
            ('*', ..) => ("[^/]*".into(), 1),
            ('?', ..) => ("[^/]".into(), 1),
            ('[', Some(length), _) => ("[^/]".into(), length),
            ('$', _, Some(length)) if glob.starts_with("${") => (".*".into(), length),
            _ => (regex::escape(&glob[..next.len_utf8()]), next.len_utf8()),
        };
        regex += &part;
        glob = &glob[length..];
    }
    regex
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_connector_kinds::file::path_glob;

    #[test]
    fn captures_fields_from_the_end_of_a_path() {
        for (pattern, glob, path, expected) in [
            ("logs/{host}.log", "logs/*.log", "logs/web1.example.log", "host=web1.example"),
            ("logs/{host}.log", "logs/*.log", "/copy/web1.log.1", "host=web1"),
            ("logs/{host}.log", "logs/*.log", "logs/web1.txt", ""),
            ("/l/{site}/{host}.log*", "/l/*/*.log*", "/l/oslo/a b.log2", "site=oslo host=a b"),
            ("${DIR}/{a}-{b}.csv", "${DIR}/*-*.csv", "/x/y/one-two-3.csv", "a=one-two b=3"),
            ("{app}/**/[0-9]?.log", "*/**/[0-9]?.log", "shop/12.log", "app=shop"),
            ("{a}{b}*(ü).log", "*(ü).log", "x(ü).log", "a=x b="),
            ("{1}/{a-b}/{}/*", "{1}/{a-b}/{}/*", "x/y/z/f", ""),
        ] {
            assert_eq!(path_glob(pattern), glob);
            let fields = PathPattern::new(pattern).expect("it is a glob").fields(path);
            let fields: Vec<String> = fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(fields.join(" "), expected, "{pattern}");
        }
        assert!(PathPattern::new("logs/${HOST}.log").is_none());
    }
}

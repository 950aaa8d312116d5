//! The documentation of operators and functions, taken from the headings and tables of the language reference.

use crate::diagnostic_codes::without_links;
use std::collections::HashMap;
use std::sync::LazyLock;

const REFERENCE: &str = include_str!("../../docs/language.md");

/// Documentation keyed by `.operator` or `function`.
static ENTRIES: LazyLock<HashMap<&str, String>> = LazyLock::new(|| {
    let paragraphs: Vec<&str> = REFERENCE.split("\n\n").collect();
    let sections = paragraphs.windows(2).filter_map(|pair| Some((pair[0].strip_prefix("### ")?, pair[1])));
    let cells = REFERENCE.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" | "));
    let rows = cells.map(|(forms, rest)| (forms, rest.split(" |").next().unwrap_or_default()));
    let mut entries = HashMap::new();
    for (forms, text) in sections.chain(rows) {
        for name in forms.split('`').skip(1).step_by(2).flat_map(names) {
            entries.entry(name).or_insert_with(|| format!("{forms}\n\n{}", without_links(text)));
        }
    }
    entries
});

/// Returns the names in `.window(…)`, `round(n)` or `abs sqrt get°`.
fn names(form: &str) -> Vec<&str> {
    let is_list = form.contains(' ')
        && form.chars().all(|letter| letter.is_ascii_lowercase() || "0123456789_° ".contains(letter));
    let called = form.split(' ').filter_map(|word| Some(word.split_once('(')?.0));
    let called = called.map(|name| &name[name.rfind('.').unwrap_or(0)..]);
    let listed = form.split(' ').filter(|_| is_list).map(|name| name.trim_end_matches('°'));
    called.chain(listed).collect()
}

pub fn of_operator(name: &str) -> Option<&'static str> {
    of_function(&format!(".{name}"))
}

pub fn of_function(name: &str) -> Option<&'static str> {
    ENTRIES.get(name).map(|text| &**text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_and_functions_are_documented() {
        assert!(of_operator("filter").is_some_and(|text| text.ends_with("drops the record.")));
        for name in
            ["window", "aggregate", "emit", "within", "lookup", "max_runs", "from", "to", "key", "score", "forecast"]
        {
            assert!(of_operator(name).is_some_and(|text| !text.contains("](")), "{name}");
        }
        for name in ["sqrt", "coalesce", "count", "parse_json", "distance", "count_trends"] {
            assert!(of_function(name).is_some_and(|text| text.contains(name)), "{name}");
        }
    }
}

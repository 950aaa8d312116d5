//! The documentation of operators, taken from the headings and tables of the language reference.

use crate::diagnostic_codes::without_links;
use std::collections::HashMap;
use std::sync::LazyLock;

const REFERENCE: &str = concat!(
    include_str!("../../docs/language/operators.md"),
    include_str!("../../docs/language/input-output.md"),
    include_str!("../../docs/language/time.md"),
    include_str!("../../docs/language/sequences.md"),
    include_str!("../../docs/language/trends.md"),
    include_str!("../../docs/language/tables.md"),
    "\n",
    include_str!("../../docs/language/alarms.md"),
);

static ENTRIES: LazyLock<HashMap<&str, String>> = LazyLock::new(|| {
    let paragraphs: Vec<&str> = REFERENCE.split("\n\n").collect();
    let sections =
        paragraphs.windows(2).filter_map(|pair| Some((pair[0].strip_prefix("##")?.split_once(' ')?.1, pair[1])));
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

/// Returns the operator names in `.group_by(keys) .aggregate(items)` or `A.times(3)`.
fn names(form: &str) -> impl Iterator<Item = &str> {
    form.split(' ').filter_map(|word| Some(word.split_once('(')?.0.rsplit_once('.')?.1))
}

pub fn of_operator(name: &str) -> Option<&'static str> {
    ENTRIES.get(name).map(|text| &**text)
}

/// Returns the form of an operator, such as `.limit(n)`.
pub fn signature(name: &str) -> Option<&'static str> {
    let forms = of_operator(name)?;
    let form = &forms[forms.find(&format!(".{name}("))?..];
    Some(&form[..form.find(['`', '\n'])?]).filter(|form| form.ends_with(')'))?.split(" .").next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_and_table_rows_document_operators() {
        assert!(of_operator("filter").is_some_and(|text| text.ends_with("drops the record.")));
        for name in
            ["window", "aggregate", "emit", "within", "lookup", "max_runs", "from", "to", "key", "score", "forecast"]
        {
            assert!(of_operator(name).is_some_and(|text| !text.contains("](")), "{name}");
        }
    }
}

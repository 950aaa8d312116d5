//! "Did you mean" suggestions: the VPL equivalent of a name from another system, or else the closest known name by edit
//! distance.

use crate::edit_distance::edit_distance;

/// Longer names are not compared: they are unlikely to be typos, and edit distance takes quadratic time.
const MAX_NAME_CHARS: usize = 64;
/// The maximum number of known names compared with an unknown one.
const MAX_CANDIDATES: usize = 2000;

/// Maps Flink, Esper, eKuiper and SQL names (lowercase, without underscores) to VPL names.
const FOREIGN_NAMES: &[(&str, &str)] = &[
    ("keyby", "partition_by"),
    ("groupby", "partition_by"),
    ("filter", "where"),
    ("map", "select"),
    ("tumbling", "window"),
    ("tumble", "window"),
    ("sliding", "window"),
    ("hopping", "window"),
    ("hop", "window"),
    ("session", "window"),
    ("timewindow", "window"),
    ("countwindow", "window"),
    ("batch", "window"),
    ("sink", "to"),
    ("sinkto", "to"),
    ("output", "to"),
    ("dedup", "distinct"),
    ("deduplicate", "distinct"),
    ("take", "limit"),
    ("length", "len"),
    ("size", "len"),
    ("strlen", "len"),
    ("substr", "substring"),
    ("ceiling", "ceil"),
    ("mean", "avg"),
    ("average", "avg"),
    ("std", "stddev"),
    ("double", "float"),
    ("real", "float"),
    ("decimal", "float"),
    ("number", "float"),
    ("f64", "float"),
    ("integer", "int"),
    ("long", "int"),
    ("bigint", "int"),
    ("i64", "int"),
    ("string", "str"),
    ("text", "str"),
    ("varchar", "str"),
    ("boolean", "bool"),
    ("datetime", "timestamp"),
    ("time", "timestamp"),
];

/// Returns the VPL equivalent of a name from another system, if it is in `known`.
fn translate_foreign<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let plain: String = name.chars().filter(|ch| *ch != '_').map(|ch| ch.to_ascii_lowercase()).collect();
    let own = FOREIGN_NAMES.iter().find(|(foreign, _)| *foreign == plain)?.1;
    known.iter().copied().find(|it| *it == own)
}

/// Returns the closest name in `known`, within an edit distance of a third of the length (at least 1). Ties go to the
/// first.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted: Vec<char> = name.chars().collect();
    if wanted.len() > MAX_NAME_CHARS {
        return None;
    }
    let limit = (wanted.len() / 3).max(1);
    let mut best: Option<(usize, &str)> = None;
    for candidate in known.into_iter().take(MAX_CANDIDATES) {
        let chars: Vec<char> = candidate.chars().take(MAX_NAME_CHARS + 1).collect();
        if chars.len() > MAX_NAME_CHARS || chars.len().abs_diff(wanted.len()) > limit || candidate == name {
            continue;
        }
        let distance = edit_distance(&wanted, &chars);
        // Do not suggest one single-character name for another.
        let shares_a_char = distance < wanted.len().max(chars.len());
        if distance <= limit && shares_a_char && best.is_none_or(|(least, _)| distance < least) {
            best = Some((distance, candidate));
        }
    }
    best.map(|(_, candidate)| candidate)
}

/// The `help:` line for an unknown name.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let known: Vec<&str> = known.into_iter().take(MAX_CANDIDATES).collect();
    let suggestion = translate_foreign(name, &known).or_else(|| nearest(name, known));
    suggestion.map(|suggestion| format!("did you mean `{suggestion}`?"))
}

/// The inverse of [`did_you_mean`].
pub fn suggested(help: &str) -> Option<&str> {
    help.strip_prefix("did you mean `")?.strip_suffix("`?")
}

/// Maximum number of names listed when there is no close match.
const MAX_LISTED_NAMES: usize = 10;

/// Describes an unknown name, with a suggestion or the list of known names.
pub fn unknown_name<'a>(kind: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    let hint = match (nearest(name, known.iter().copied()), known.len()) {
        (Some(matched), _) => format!("did you mean {matched}?"),
        (None, 0) => "there are none".into(),
        (None, 1) => format!("there is only {}", known[0]),
        (None, count) if count > MAX_LISTED_NAMES => format!("there are {count} others"),
        (None, _) => format!("there are {}", known.join(", ")),
    };
    format!("there is no {kind} {name}; {hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_closest_name() {
        let known = ["value", "room", "temperature", "id"];
        for (typed, suggestion) in [
            ("valeu", Some("value")),
            ("rom", Some("room")),
            ("Room", Some("room")),
            ("temprature", Some("temperature")),
            ("ip", Some("id")),
            ("x", None),
            ("humidity", None),
        ] {
            assert_eq!(nearest(typed, known), suggestion, "{typed}");
        }
    }

    #[test]
    fn translates_foreign_names() {
        assert_eq!(did_you_mean("keyBy", ["where", "partition_by"]).as_deref(), Some("did you mean `partition_by`?"));
        assert_eq!(did_you_mean("keyBy", ["where"]), None);
    }
}

//! How a field name is written in a program: as an identifier, or in backticks.

use std::borrow::Cow;

/// Reserved words, which cannot be identifiers in expressions.
const RESERVED: &[&str] = &["true", "false", "null", "and", "or", "not", "in", "is", "if", "then", "else"];

pub fn is_reserved(word: &str) -> bool {
    RESERVED.contains(&word)
}

/// Returns whether a program can have a field of this name. A final space marks the name of a hidden column.
pub fn is_valid(name: &str) -> bool {
    !name.is_empty() && !name.ends_with(' ')
}

/// Returns the name, in backticks if it needs them and can have them.
pub fn written(name: &str) -> Cow<'_, str> {
    let is_word = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
    let is_identifier = is_word && !is_reserved(name);
    if is_identifier || !is_valid(name) || name.contains(['`', '\n']) {
        name.into()
    } else {
        format!("`{name}`").into()
    }
}

/// Returns the name in `text`, which may be in backticks.
pub fn unquoted(text: &str) -> &str {
    text.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')).unwrap_or(text)
}
